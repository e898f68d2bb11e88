/** Runs `zkraft dev` on the embedded database under load and through crashes, and restarts it on the other databases. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient, type Tree } from '../../src/client/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { binDirectories } from '../../src/deploy/postgres-programs.ts';
import { Tab } from '../console/tab.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { type DevProcess, MAIN, startDev, zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const EMBEDDED = ['--database', 'embedded'];
const EXAMPLE = join(PACKAGE_ROOT, 'examples/allocation');

const linesOf = (count: number, line = (i: number) => `${i}`): string =>
  Array.from({ length: count }, (_, i) => `${line(i + 1)}\n`).join('');
const clientOf = ({ gatewayUrl }: DevProcess) => createClient({ url: gatewayUrl, retry: { retriesMax: 0 } });

async function run(cwd: string, command: string): Promise<string> {
  const { code, stdout, stderr } = await zkraft(command.split(' '), {}, cwd);
  assert.equal(code, 0, `zkraft ${command}: ${stdout}${stderr}`);
  return stdout;
}

it('an import, a job, a slow export and the console share the embedded database', {
  skip: skipWithoutBrowser,
}, async (t) => {
  const cwd = temporaryDirectory('embedded');
  const dev = await startDev(join(cwd, '.zkraft'), EMBEDDED, [4]);
  const browser = await launchBrowser();
  t.after(() => Promise.all([browser.close(), dev.stop()]));
  const leaves = linesOf(2 ** 18, (i) => `${10n ** 70n + BigInt(i)}`);
  writeFileSync(join(cwd, 'leaves.txt'), leaves);
  writeFileSync(join(cwd, 'rows.csv'), `address,amount,salt\n${linesOf(500, (i) => `${i},${i},${i}`)}`);
  await run(cwd, 'trees import earlier --depth 20 --leaves leaves.txt');
  await run(cwd, 'trees import allocation --depth 16 --leaves rows.csv --hash-columns address,amount,salt');
  await run(cwd, `circuits add claim --circom ${EXAMPLE}/claim.circom`);
  const tabs = await Promise.all(
    ['', 'tasks', 'trees'].map((path) => Tab.open(browser, `${dev.gatewayUrl}/#/${path}`)),
  );
  // Until its first health request returns, a page shows "Checking the network…", which must not count as a fault.
  await Promise.all(tabs.map((tab) => tab.see('The network can prove.', tab.card('Health'))));

  let isBusy = true;
  const job = run(cwd, `submit --circuit claim --template ${EXAMPLE}/template.json --rows rows.csv --out claims`);
  const imported = run(cwd, 'trees import large --depth 20 --leaves leaves.txt');
  const work = Promise.all([job, imported]).finally(() => {
    isBusy = false;
  });
  const readSlowly = async (): Promise<string> => {
    const [response] = await once(get(`${dev.gatewayUrl}/api/v1/trees/earlier/leaves`), 'response');
    let text = '';
    for await (const chunk of response as IncomingMessage) {
      text += chunk;
      if (isBusy) await sleep(250);
    }
    return text;
  };
  const banners = new Set<string>();
  const watchBanners = async (): Promise<void> => {
    for (; isBusy; await sleep(500)) {
      for (const tab of tabs) for (const text of await tab.card('Health').allInnerTexts()) banners.add(text);
    }
  };
  const [exported] = await Promise.all([readSlowly(), watchBanners(), work]);

  assert.ok(exported === leaves, 'the export differs from the imported file');
  const [earlier, large] = await Promise.all(['earlier', 'large'].map((name) => clientOf(dev).getTree(name)));
  assert.deepEqual([large?.size, large?.root], [2 ** 18, earlier?.root]);
  const results = readFileSync(join(cwd, 'claims/results.jsonl'), 'utf8').trim().split('\n');
  assert.equal(results.filter((line) => JSON.parse(line).calldata).length, 500);
  // The commands retry, so only the gateway's metrics and log show a failed request.
  const metrics = await (await fetch(`${dev.gatewayUrl}/metrics`)).text();
  assert.match(metrics, /status\w*="2/);
  assert.deepEqual(
    {
      banners: [...banners],
      console: tabs.flatMap(({ errors }) => errors),
      failed: metrics.match(/^.*status\w*="5.*/gm),
      log: dev.stderr,
    },
    { banners: ['The network can prove.'], console: [], failed: null, log: '' },
  );
});

it('the embedded database keeps every acknowledged task and tree change through ten SIGKILLs', async (t) => {
  const dir = temporaryDirectory('embedded');
  const unlimited = ['--rate-limit-enabled', 'false'];
  let dev = await startDev(dir, [...EMBEDDED, ...unlimited], [4]);
  t.after(() => dev.stop());
  await clientOf(dev).createTree({ name: 'members', depth: 20 });
  const taskIds: string[] = [];
  const versions: Tree[] = [];
  let nextLeaf = 1n;
  for (let round = 0; round < 10; round++) {
    const client = clientOf(dev);
    let isKilled = false;
    const repeat = async (request: () => Promise<unknown>): Promise<void> => {
      while (!isKilled) await request().catch((error) => assert.ok(isKilled, error));
    };
    const submit = async () => {
      taskIds.push((await client.submitMerkleTask({ leaves: [nextLeaf++], leaf_index: 0, depth: 4 })).task_id);
    };
    const append = async () =>
      versions.push(
        await client.appendLeaves(
          'members',
          Array.from({ length: 300 }, () => nextLeaf++),
        ),
      );
    const kill = async (): Promise<void> => {
      const count = versions.length;
      await until(() => versions.length >= count + 5);
      // The last round is long enough for a checkpoint.
      await sleep(round === 9 ? 16_000 : 173 * round);
      isKilled = true;
      await dev.kill();
    };
    await Promise.all([repeat(submit), repeat(submit), repeat(append), kill()]);
    dev = await startDev(dir, unlimited, [4]);
    assert.equal(dev.ready.database, 'embedded');
    for (const id of taskIds) await clientOf(dev).getTask(id);
    for (const { version, root, size } of versions) {
      assert.equal((await clientOf(dev).treePath('members', size - 1, { version })).root, root);
    }
  }
  for (const id of taskIds) assert.equal((await clientOf(dev).waitForTask(id)).status, 'completed');
  t.diagnostic(`${taskIds.length} tasks and ${versions.length} tree changes were acknowledged`);
  assert.equal(await dev.stop(), 0);
  assert.match(await run(dir, 'admin migrate status'), /initial_schema/);
});

it('zkraft dev still has its tasks after SIGINT and a restart', async (t) => {
  const dir = temporaryDirectory('server');
  const request = { leaves: [1n, 2n], leaf_index: 1, depth: 4 };
  let dev = await startDev(dir, ['--database', 'server'], [4]);
  t.after(() => dev.stop());
  const { task_id: taskId } = await clientOf(dev).submitMerkleTask(request);
  await dev.stop('SIGINT');
  dev = await startDev(dir, [], [4]);
  assert.equal((await clientOf(dev).submitMerkleTask(request)).task_id, taskId);
  assert.equal((await clientOf(dev).waitForTask(taskId)).status, 'completed');
});

it('--database-url keeps its data across a restart, hides the password, and is refused to another directory', async (t) => {
  const postgres = await startTestPostgres();
  const url = (await postgres.createDatabase({ migrated: false })).replace('@', ':hunter2@');
  const [dir, otherDir] = [temporaryDirectory('external'), temporaryDirectory('external')];
  const startIn = (dataDir: string, database = url) => startDev(dataDir, ['--database-url', database], [4]);
  let dev = await startIn(dir);
  t.after(() => dev.stop().finally(postgres.stop));
  const { task_id: taskId } = await clientOf(dev).prove({ leaves: [1n, 2n], leaf_index: 1, depth: 4 });
  await dev.kill();
  await (await startIn(otherDir, await postgres.createDatabase())).stop();
  await assert.rejects(startIn(otherDir), /belongs to another network/);
  dev = await startIn(dir);
  assert.match(await run(dir, `tasks show ${taskId}`), /completed/);
  assert.doesNotMatch(dev.stdout + dev.stderr + readFileSync(join(dir, 'dev.json')), /hunter2/);
  await assert.rejects(run(dir, 'admin migrate status'), /repeat this command with --database-url URL/);
});

const skip = spawnSync('unshare', ['-rm', 'true']).status !== 0 && 'needs unshare and user namespaces';

it('with only Node, the demo uses the embedded database, and cluster up says how to install a server', { skip }, () => {
  const cwd = temporaryDirectory('only-node');
  const demoData = join(PACKAGE_ROOT, '.zkraft');
  mkdirSync(demoData, { recursive: true });
  /** Runs Node without PostgreSQL or PATH, and with an empty directory for the demo. */
  const node = (access: 'rw' | 'ro', ...args: string[]) => {
    const script = [
      ...binDirectories(['postgres']).map((bin) => `mount --bind /dev/null '${bin}/postgres'`),
      `mount -t tmpfs -o ${access},mode=700 none '${demoData}'`,
      'PATH= exec "$0" "$@"',
    ];
    return spawnSync('unshare', ['-rm', 'sh', '-ec', script.join('\n'), process.execPath, ...args], {
      cwd,
      encoding: 'utf8',
    });
  };
  const demo = join(PACKAGE_ROOT, 'dist/scripts/demo.js');
  const passed = node('rw', demo);
  assert.equal(passed.status, 0, passed.stderr);
  assert.match(passed.stdout, /database: embedded.*VERIFIED/s);
  const failed = node('ro', demo);
  assert.equal(failed.status, 1);
  assert.match(failed.stderr, /^\nThe demo failed: cannot create data\.dir .*\n$/);
  const cluster = node('rw', MAIN, 'cluster', 'up');
  assert.match(cluster.stderr, /needs a PostgreSQL server.*install PostgreSQL 14 or later \(\w/);
  assert.deepEqual([cluster.status, readdirSync(cwd)], [4, []]);
});
