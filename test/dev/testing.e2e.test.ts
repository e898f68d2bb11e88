/** Tests `zkraft/testing` and keys on first use. test/package/testing.release.test.ts uses the package and other test runners. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { startNetwork, type TestNetwork } from '../../src/testing/index.ts';
import { zkraft } from '../support/cli.ts';
import { TestProcess } from '../support/network/process.ts';
import { findProcesses } from '../support/open-ports.ts';
import { until } from '../support/polling.ts';
import { putEmbeddedDatabase } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dataDir = temporaryDirectory('testing');
const tmp = temporaryDirectory('tmp');
const remains = () => [...findProcesses(tmp), ...readdirSync(tmp)];

describe('a test network', () => {
  let network: TestNetwork;

  before(async () => {
    await putEmbeddedDatabase(join(dataDir, 'postgres'));
    await putMerkleKeys(join(dataDir, 'artifacts'), [4, 8]);
    const hostile = { ZKRAFT_CONFIG: '/absent.yaml', ZKRAFT_AUTH_MODE: 'keys', ZKRAFT_SERVER_TYPO: '1' };
    Object.assign(process.env, hostile);
    network = await startNetwork({ dataDir, settings: { 'zkp.merkle_tree_depth': 4 } }).finally(() => {
      for (const name of Object.keys(hostile)) delete process.env[name];
    });
  });
  after(async () => {
    await network?.stop();
  });

  it('is ready and has no problem, although it has no keys', async () => {
    const { can_prove, problems, generates_keys } = await network.client.health();
    assert.deepEqual([can_prove, problems, generates_keys], [true, [], true]);
    assert.deepEqual(await network.client.circuits(), []);
    assert.equal((await fetch(`${network.url}/ready`)).status, 200);
    const created = await zkraft(['trees', 'create', 'members', '--url', network.url]);
    assert.doesNotMatch(created.stderr, /no keys/);
  });

  it('publishes the keys that a task or a download needs, and no others', async () => {
    const { client } = network;
    assert.equal((await client.prove({ leaves: [1n, 2n], leaf_index: 1 })).circuit_id, 'merkle-4');
    assert.equal((await client.verificationKey('merkle-8')).protocol, 'groth16');
    for (const id of ['merkle-99', 'merkle-append-20-256', 'range'])
      await assert.rejects(client.getCircuit(id), { code: 'circuit_not_found' });
    await assert.rejects(client.deleteCircuit('merkle-3'), { code: 'circuit_not_found' });
    assert.deepEqual(
      (await client.circuits()).map(({ circuit_id }) => circuit_id),
      ['merkle-4', 'merkle-8'],
    );
  });

  it('tells a waiting user that it generates keys, and stops meanwhile', async () => {
    const args = ['submit', '--url', network.url, '--leaves', 'examples/leaves.json', '--index', '1', '--depth', '32'];
    const submit = new TestProcess('submit', [join(PACKAGE_ROOT, 'dist/src/cli/main.js'), ...args]);
    await until(() => submit.hasExited || submit.stderr.includes('\n'));
    await submit.kill();
    assert.match(submit.stderr, /^Waiting: the network is generating the development keys of merkle-32 .*\d%/);
    assert.match((await network.client.health()).problems[0]?.detail ?? '', /keys of merkle-32/);
    // These requests outnumber the owner's slots, which they must not hold while they wait.
    const body = JSON.stringify({ leaves: ['1'], leaf_index: 0, depth: 31 });
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
    let hasEnded = false;
    for (let i = 0; i < 30; i++)
      void Promise.allSettled([fetch(`${network.url}/api/v1/tasks/merkle`, init)]).then(() => (hasEnded = true));
    await assert.rejects(network.client.prove({ leaves: [1n], leaf_index: 0, depth: 30 }, { timeoutMs: 4_000 }), {
      code: 'request_timeout',
      message: /generating the development keys/,
    });
    await network.client.tasks();
    assert.equal(hasEnded, false);
    await network[Symbol.asyncDispose]();
    assert.deepEqual(findProcesses(dataDir), []);
    assert.ok(readdirSync(dataDir).includes('artifacts'));
  });
});

describe('a start that does not finish', () => {
  const hasStarted = () => until(() => readdirSync(tmp).length > 0);
  before(() => void Object.assign(process.env, { TMPDIR: tmp }));

  it('rejects with the error of zkraft dev', async () => {
    const start = startNetwork({ settings: { 'worker.concurrency': 'many' } });
    await assert.rejects(start, { code: 'config_invalid', field: 'worker.concurrency' });
    await assert.rejects(startNetwork({ signal: AbortSignal.abort() }), { code: 'cancelled' });
  });

  it("leaves nothing if the network's process is killed", async () => {
    const start = startNetwork();
    await hasStarted();
    process.kill(Number.parseInt(findProcesses(tmp)[0] ?? '', 10), 'SIGKILL');
    await assert.rejects(start, { code: 'cluster_failed', message: /exited with SIGKILL/ });
    assert.deepEqual(remains(), []);
  });

  it('leaves nothing if the caller is killed', async () => {
    const caller = new TestProcess('caller', ['-e', "require('zkraft/testing').startNetwork()"], { cwd: PACKAGE_ROOT });
    await hasStarted();
    await caller.kill();
    await until(() => remains().length === 0);
  });
});
