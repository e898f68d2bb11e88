/**
 * Stops parts of a real cluster while every page of the console is open in its own tab, and checks what the pages and
 * `zkraft status` report.
 * The delay until the last page shows the problem is printed, not asserted.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import type { Scope } from '../../src/common/index.ts';
import { openStore } from '../../src/store/index.ts';
import { until, untilLeader } from '../scenarios/probes.ts';
import { createApiKey } from '../store/support.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { zkraft } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { COORDINATORS, type ComponentName, WORKERS } from '../support/network/components.ts';
import { DEPTH, type Network, withNetwork } from '../support/network/network.ts';
import { Tab } from './tab.ts';

const NO_MAJORITY = 'The coordinators have no majority';
const NO_DATABASE = 'The database is unavailable';
const NO_GATEWAY = 'The gateway is unreachable';
const UNDO = { pause: 'resume', kill: 'start', stop: 'start' } as const;

/** What is stopped, how, and the summary that must appear. The leader is the survivor of two `followers`. */
type Outage = readonly [
  target: 'followers' | 'leader-and-follower' | 'postgres' | 'gateway',
  fault: keyof typeof UNDO,
  summary: string,
];
const OUTAGES: readonly Outage[] = [
  ['followers', 'pause', NO_MAJORITY],
  ['postgres', 'stop', NO_DATABASE],
  ['leader-and-follower', 'kill', NO_MAJORITY],
  ['postgres', 'pause', NO_DATABASE],
  ['gateway', 'pause', NO_GATEWAY],
  ['gateway', 'kill', NO_GATEWAY],
];

const banner = (tab: Tab) => tab.card('Health');
const seeEverywhere = (tabs: readonly Tab[], text: string) =>
  Promise.all(tabs.map((tab) => tab.see(text, banner(tab))));
const queueFigures = (tab: Tab) => tab.page.locator('.figures > :has(dt:text-matches(" now$")) dd').allInnerTexts();

async function createKey(network: Network, scope: Scope): Promise<string> {
  const store = await openStore({ encryptionKeys, connectionString: network.connectionString });
  const key = await createApiKey(store, 'ann', [scope]);
  await store.close();
  return key;
}

async function leaderFirst(network: Network): Promise<ComponentName[]> {
  const leader = await untilLeader(network);
  return [leader, ...COORDINATORS.filter((name) => name !== leader)];
}

it('every page and zkraft status name an outage', { skip: skipWithoutBrowser }, async (t) => {
  const options = {
    report: (line: string) => t.diagnostic(line),
    gateway: { 'auth-mode': 'keys' },
    // The default timeouts, on which the delays depend.
    coordinators: {
      'coordinator-raft-heartbeat-timeout': '1s',
      'coordinator-raft-election-timeout': '1s',
      'coordinator-heartbeat-timeout': '30s',
      'logging-level': 'info',
    },
    workers: { 'zkp-backend': 'wasm' },
  };
  await withNetwork(options, async (network) => {
    const url = network.gatewayUrl;
    const [admin, reader] = [await createKey(network, 'admin'), await createKey(network, 'read')];
    const client = createClient({ url, apiKey: admin });
    const status = (key: string, ...flags: string[]) =>
      zkraft(['status', '--url', url, ...flags], { ZKRAFT_API_KEY: key });
    const submit = () => client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 1, depth: DEPTH, fresh: true });
    const { task_id: taskId } = await submit();
    await client.createTree({ name: 'members', depth: DEPTH });
    const paths = [
      '/',
      '/workers',
      '/tasks',
      `/tasks/${taskId}`,
      '/trees',
      '/trees/members',
      '/circuits',
      `/circuits/merkle-${DEPTH}`,
    ];
    const browser = await launchBrowser();
    try {
      async function open(path: string, key: string): Promise<Tab> {
        const tab = await Tab.open(browser, `${url}/#${path}`);
        await tab.page.getByLabel('API key').fill(key);
        await tab.click('Sign in');
        await tab.page.getByRole('navigation').waitFor();
        return tab;
      }
      const pages = await Promise.all([...paths.map((path) => open(path, admin)), open('/', reader)]);
      const [overview, workers, readersOverview] = [pages[0], pages[1], pages.at(-1)] as [Tab, Tab, Tab];
      const signIn = await Tab.open(browser, url);
      const tabs = [...pages, signIn];
      async function untilRecovered(): Promise<void> {
        await Promise.all(tabs.map((tab) => banner(tab).and(tab.page.locator('.good')).waitFor()));
        for (const tab of pages) await tab.page.locator('.stale, .loading').first().waitFor({ state: 'detached' });
        for (const tab of [overview, readersOverview])
          await until('the queue is empty', async () => (await queueFigures(tab)).join() === '0,0');
      }
      await untilRecovered();

      for (const [target, fault, summary] of OUTAGES) {
        let hasRecovered = false;
        await t.test(`${fault} ${target}: ${summary}`, async (t) => {
          const order = await leaderFirst(network);
          const names = { followers: order.slice(1), 'leader-and-follower': order.slice(0, 2) }[target as string] ?? [
            target as ComponentName,
          ];
          const startMs = performance.now();
          await Promise.all(names.map((name) => network.component(name)[fault]()));
          if (summary === NO_MAJORITY) await submit();
          const verdict = summary === NO_GATEWAY ? 'The state of the network is unknown.' : 'The network cannot prove.';
          await seeEverywhere(tabs, `${verdict} ${summary}.`);
          t.diagnostic(`${fault} ${target}: on all pages after ${Math.round(performance.now() - startMs)} ms`);

          for (const tab of [overview, readersOverview])
            assert.deepEqual(await queueFigures(tab), ['Unknown', 'Unknown']);
          assert.doesNotMatch(await workers.card('Current workers').innerText(), /Active|0 \/ 1|0 proofs/);
          for (const tab of pages) assert.equal(await tab.page.locator('.side-status .dot.bad').count(), 1);
          for (const tab of summary === NO_MAJORITY ? [overview, workers] : pages) {
            assert.notEqual(await tab.page.locator('.stale').count(), 0, tab.page.url());
          }
          const circuit = pages[paths.length - 1] as Tab;
          if (summary !== NO_MAJORITY) await circuit.page.locator('h1 + .badge:text("Unknown")').waitFor();
          const [text, json] = await Promise.all([status(admin), status(reader, '--json')]);
          assert.deepEqual(
            [text.code, json.code, json.json().can_prove],
            [4, 4, summary === NO_GATEWAY ? null : false],
          );
          assert.match(text.stdout, new RegExp(`^${verdict}\\s+Error +${summary}.*^Remedy `, 'ms'));
          assert.doesNotMatch(text.stdout, /0 pending/);
          assert.equal(JSON.parse(json.stdout).problems[0].summary, summary);
          assert.doesNotMatch(json.stdout + (await banner(readersOverview).innerText()), /coordinator-\d/);
          if (summary === NO_MAJORITY) await overview.see(`Start ${names.toSorted().join(' and ')}.`);
          if (fault !== 'pause') await overview.inspect(`outage-${target}`);
          if (summary === NO_DATABASE) {
            // The key cannot be checked now, so the console cannot get past its first request.
            await readersOverview.page.reload();
            await seeEverywhere([readersOverview], summary);
            if (fault === 'stop') await signIn.inspect('outage-sign-in');
          }

          await Promise.all(names.map((name) => network.component(name)[UNDO[fault]]()));
          await untilRecovered();
          hasRecovered = true;
        });
        assert.ok(
          hasRecovered,
          `a step failed; the overview shows:\n${await overview.page.locator('body').innerText()}`,
        );
      }

      await t.test('the printed remedy ends an outage of the workers', async () => {
        for (const id of WORKERS) await client.drainWorker(id);
        await seeEverywhere(tabs, 'No worker is available');
        await overview.inspect('outage-workers');
        const { code, stdout } = await status(admin);
        const [, command = ''] = /^ +zkraft (.*)$/m.exec(stdout) ?? [];
        assert.deepEqual([code, command], [4, 'admin workers release worker-1']);
        await zkraft([...command.split(' '), '--url', url], { ZKRAFT_API_KEY: admin });
        await untilRecovered();
      });

      await t.test('the loss of the leader alone is a warning', async (t) => {
        const [leader] = (await leaderFirst(network)) as [ComponentName];
        await network.component(leader).kill();
        let errors = 0;
        await until('a new leader reports', async () => {
          const { can_prove: canProve, problems } = await client.health();
          if (!canProve) errors += 1;
          return problems.some(({ code }) => code === 'coordinator_unreachable');
        });
        // A busy machine can make an election slow, so this is not asserted.
        t.diagnostic(`diagnoses with an error during the election: ${errors}`);
        await overview.see('The network can prove. A coordinator is unreachable.');
        await overview.inspect('warning');
        assert.equal((await status(admin)).code, 0);
        await network.component(leader).start();
        await untilRecovered();
        await overview.inspect('healthy');
      });
    } finally {
      await browser.close();
    }
    return {};
  });
});
