/**
 * Votes through the page of the Semaphore tutorial, in Chromium, on Semaphore's contract. Each visitor's browser uses a
 * proxy, which records every request of the page and its workers, to any host.
 */
import assert from 'node:assert/strict';
import { cpSync, renameSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, it, type TestContext } from 'node:test';
import { Identity } from '@semaphore-protocol/identity';
import type { Browser, Page } from 'playwright-core';
import { createPublicClient, type Hex, http, parseAbiItem } from 'viem';
import { Contract, compileSemaphore } from '../../examples/chain.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { AXE, INSPECT, VIEWPORTS } from '../console/tab.ts';
import { Application } from '../package/application.ts';
import { outcome, startPoll, TUTORIAL_COMMANDS, vote } from '../readme/poll.ts';
import { Anvil } from '../support/anvil.ts';
import { benchCircuit } from '../support/bench-circuits.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { FREE_PORTS } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { TestProcess } from '../support/network/process.ts';

const PROOF_VALIDATED = parseAbiItem(
  'event ProofValidated(uint256 indexed group, uint256 depth, uint256 indexed root, uint256 nullifier, uint256 message, uint256 indexed scope, uint256[8] points)',
);
const ACCEPTED = /^The contract accepted your vote in block \d+\.$/;
const NOT_A_MEMBER = /^This key does not belong to a member/;

describe("the Semaphore tutorial's page", { skip: skipWithoutBrowser }, () => {
  const app = new Application();
  /** The last member, in the second block. Her path has 4 siblings, and Alice's has 13. */
  const erin = new Identity();
  let chain: Anvil;
  let network: TestProcess;
  let poll: Awaited<ReturnType<typeof startPoll>>;
  let semaphore: Contract;
  let browser: Browser;

  /** Repeats the tutorial's commands that follow and export the group. */
  async function publish(): Promise<void> {
    const environment = `export PATH="$PWD/node_modules/.bin:$PATH" ETH_RPC_URL=${chain.url} SEMAPHORE=${semaphore.address}`;
    const commands = TUTORIAL_COMMANDS.join('').match(/^zkraft trees (follow|export) .*$/gm) ?? [];
    await app.run('sh', ['-ec', [environment, ...commands].join('\n')]);
  }

  async function acceptedVotes() {
    const filter = { address: semaphore.address as Hex, event: PROOF_VALIDATED, fromBlock: 0n, strict: true } as const;
    return (await createPublicClient({ transport: http(chain.url) }).getLogs(filter)).map(({ args }) => args);
  }

  /** Opens the page in a new profile. `loading` has the requests until the page is idle, and `requests` the later ones. */
  async function visit(t: TestContext) {
    const requests: string[] = [];
    const proxy = createServer(async (incoming, response) => {
      const { method, url = '', headers } = incoming;
      const body = await text(incoming);
      requests.push(`${method} ${url} ${JSON.stringify(headers)} ${body}`);
      if (new URL(url).hostname !== '127.0.0.1') return void response.destroy();
      request(url, { method, headers }, (reply) => reply.pipe(response.writeHead(reply.statusCode ?? 0, reply.headers)))
        .on('error', () => response.destroy())
        .end(body);
    }).on('connect', ({ url }, socket) => {
      // Chromium itself asks the first service about every form, and may connect to its search engine at any time.
      if (url !== 'content-autofill.googleapis.com:443' && url !== 'www.google.com:443')
        requests.push(`CONNECT ${url}`);
      socket.destroy();
    });
    const { url: server } = await listen(proxy);
    const page = await browser.newPage({ proxy: { server, bypass: '<-loopback>' } });
    t.after(() => page.close().then(() => proxy.close().closeAllConnections()));
    await page.goto(poll.url);
    const message = await outcome(page);
    return { page, message, loading: requests.splice(0), requests };
  }

  /** Checks accessibility and layout. If ZKRAFT_SCREENSHOTS names a directory, saves screenshots there. */
  async function inspect(page: Page, view: string): Promise<void> {
    await page.evaluate(AXE);
    for (const [width, viewport] of Object.entries(VIEWPORTS)) {
      for (const colorScheme of ['light', 'dark'] as const) {
        const name = `poll-${view}-${width}-${colorScheme}`;
        await page.setViewportSize(viewport);
        await page.emulateMedia({ colorScheme });
        const directory = process.env.ZKRAFT_SCREENSHOTS;
        if (directory) await page.screenshot({ path: join(directory, `${name}.png`) });
        assert.deepEqual({ name, ...(await page.evaluate<object>(INSPECT)) }, { name, findings: [], overflow: 0 });
      }
    }
  }

  before(async () => {
    [chain, browser] = await Promise.all([Anvil.start(), launchBrowser()]);
    const libraries = [
      '@semaphore-protocol/contracts',
      '@semaphore-protocol/identity',
      '@zk-kit/lean-imt',
      '@zk-kit/lean-imt.sol',
    ];
    await app.link([...libraries, 'esbuild', 'poseidon-lite', 'poseidon-solidity', 'solc', 'viem'], ['tsx']);
    await app.run('npm', ['pkg', 'set', 'type=module']);
    cpSync(join(PACKAGE_ROOT, 'examples'), app.path('examples'), { recursive: true });
    const dev = [app.path('node_modules/.bin/zkraft'), 'dev', '--database=embedded', '--json', ...FREE_PORTS];
    network = await new TestProcess('zkraft dev', dev, { cwd: app.directory }).untilReady();
    // readme/tutorials.release.test.ts also runs the download.
    const commands = TUTORIAL_COMMANDS.map((block) =>
      block.startsWith('npm pack') ? 'echo "$SEMAPHORE" > address\n' : block,
    );
    poll = await startPoll(app, chain, commands);
    const files = await benchCircuit('semaphore-20');
    for (const type of ['zkey', 'wasm'] as const) cpSync(files[type], app.path(`poll/semaphore-20.${type}`));

    semaphore = new Contract(chain, await app.run('cat', ['address']), compileSemaphore().abi);
    const others = Array.from({ length: 4096 + 3 }, (_, i) => BigInt(i + 1));
    for (let at = 0; at < others.length; at += 200) await semaphore.send('addMembers', 0, others.slice(at, at + 200));
    await semaphore.send('addMember', 0, erin.commitment);
    await publish();
  });
  after(async () => {
    poll?.stop();
    await Promise.all([browser?.close(), network?.stop(), chain?.stop()]);
    app.remove();
  });

  it('members in different blocks make the same requests until the vote, and the contract accepts both', async (t) => {
    /** Returns a visitor's requests in steps. Only the downloads within a step run concurrently, in any order. */
    async function record(key: string, choice: 'Yes' | 'No', answer: RegExp) {
      const { page, loading, requests } = await visit(t);
      assert.match(await vote(page, key, choice), answer);
      const { secretScalar, commitment } = Identity.import(key);
      for (const secret of [key, ...[secretScalar, commitment].flatMap((n) => [n.toString(), n.toString(16)])])
        assert.ok(!requests.join().includes(secret));
      const isBlock = (line: string) => line.includes('/group/blocks/');
      const [first, end] = [requests.findIndex(isBlock), requests.findLastIndex(isBlock) + 1];
      // The vote, which includes the preflight of its first request, is all that follows the last block.
      const voting = requests.slice(end);
      for (const line of voting) assert.equal(line.split(' ')[1], `${chain.url}/`);
      const calls = voting.flatMap((line) => /"method":"(\w+)"/.exec(line)?.[1] ?? []).slice(0, 3);
      assert.deepEqual(calls, answer === ACCEPTED ? ['eth_accounts', 'eth_call', 'eth_sendTransaction'] : []);
      return { loading: loading.sort(), root: requests.slice(0, first), blocks: requests.slice(first, end).sort() };
    }

    const alice = await record(poll.keyOf('Alice'), 'Yes', ACCEPTED);
    assert.deepEqual(await record(erin.export(), 'No', ACCEPTED), alice);
    assert.deepEqual(await record(poll.keyOf('Bob'), 'Yes', NOT_A_MEMBER), alice);
    assert.deepEqual(await record(new Identity().export(), 'No', NOT_A_MEMBER), alice);

    const root = await semaphore.call('getMerkleTreeRoot', 0);
    const urlsOf = (lines: string[]) => lines.map((line) => line.split(' ')[1] ?? '');
    assert.deepEqual(urlsOf(alice.root), [`${chain.url}/`, `${chain.url}/`, `${poll.url}group/roots/${root}.json`]);
    assert.equal(alice.blocks.length, 2);
    assert.ok(urlsOf(alice.loading).includes(`${poll.url}semaphore-20.zkey`));
    for (const url of urlsOf(alice.loading)) assert.ok(url.startsWith(poll.url), url);
    assert.deepEqual(
      (await acceptedVotes()).map(({ depth, root, message }) => ({ depth, root, message })),
      [1n, 0n].map((message) => ({ depth: 20n, root, message })),
    );
  });

  it('a cancelled vote is not sent, the next one is accepted, and a third is refused', async (t) => {
    const { page } = await visit(t);
    const { length } = await acceptedVotes();
    await page.evaluate(`new MutationObserver((_, observer) => {
      if (!document.querySelector('#status').textContent.startsWith('Proving')) return;
      document.querySelector('#cancel').click();
      observer.disconnect();
    }).observe(document.querySelector('#status'), { childList: true })`);
    assert.equal(await vote(page, poll.keyOf('Carol')), 'Cancelled. Your vote was not sent.');
    assert.match(await vote(page, poll.keyOf('Carol')), ACCEPTED);
    assert.equal(await page.getByLabel('private key').inputValue(), '');
    await inspect(page, 'accepted');
    assert.match(await vote(page, poll.keyOf('Carol'), 'No'), /^You have already voted in this poll/);
    await inspect(page, 'refused');
    assert.equal((await acceptedVotes()).length, length + 1);
  });

  it('explains an export that lags behind the contract, and works when the export has caught up', async (t) => {
    const { page } = await visit(t);
    const frank = new Identity();
    await semaphore.send('addMember', 0, frank.commitment);
    assert.match(await vote(page, frank.export()), /this site's copy is not up to date/);
    await publish();
    assert.match(await vote(page, frank.export()), ACCEPTED);
  });

  it('names a file of the circuit that is missing', async (t) => {
    renameSync(app.path('poll/semaphore-20.zkey'), app.path('moved'));
    t.after(() => renameSync(app.path('moved'), app.path('poll/semaphore-20.zkey')));
    const { page, message } = await visit(t);
    assert.match(message, /^The page cannot start: semaphore-20.zkey cannot be downloaded \(status 404\)/);
    assert.ok(await page.getByRole('button', { name: 'Vote' }).isDisabled());
  });

  it('explains a malformed key, and a chain node that has stopped', async (t) => {
    const { page } = await visit(t);
    for (const key of ['Dave,', ' ', '!']) assert.match(await vote(page, key), /^This is not a private key/);
    await chain.stop();
    assert.match(await vote(page, poll.keyOf('Dave')), /^The chain node does not answer/);
  });
});
