/** Checks with real processes and production timers how the workers of an autoscaled group come and go. */
import assert from 'node:assert/strict';
import { setMaxListeners } from 'node:events';
import { existsSync, mkdtempSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { snarkjsCli } from '../../bench/prover/snarkjs-curve.ts';
import { type Client, createClient } from '../../src/client/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { JoinedIdentity } from '../../src/worker/index.ts';
import { start, zkraft } from '../support/cli.ts';
import { hostileCircuit } from '../support/hostile-calculators.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { send } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = temporaryDirectory('elastic');
let cluster: ClusterUnderTest;
let client: Client;

before(async () => {
  cluster = await ClusterUnderTest.start(4, '--workers', '0');
  client = createClient({ url: cluster.gatewayUrl });
  // The circuit's own cost would give its leases only the shortest deadline, of 60 s.
  const { zkey, wasm } = await hostileCircuit('honest');
  await client.addCircuit({ circuit_id: 'product', zkey, wasm, timeout: '2m' });
});
after(() => cluster?.remove());

const admin = (...args: string[]) => zkraft(['admin', 'workers', ...args, '--url', cluster.gatewayUrl]);
const presentIn = async (id: string) => (await client.invitations()).find((listed) => listed.id === id)?.workers;

async function invite(uses = 1): Promise<{ token: string; id: string }> {
  const { token, invitation } = JSON.parse(
    (await admin('invite', '--ephemeral', '--uses', String(uses), '--json')).stdout,
  );
  return { token, id: invitation.id };
}

function startWorker(t: TestContext, token: string, ...flags: string[]) {
  const args = ['worker', '--join', token, '--threads', '1', '--metrics-port', '0', ...flags];
  const worker = start(args, {}, { cwd: mkdtempSync(join(root, 'worker-')) });
  t.after(() => worker.kill());
  return worker;
}

/** Starts a worker whose prover sleeps for 65 s before it runs snarkjs, and sends it SIGTERM during a proof. */
async function stopDuringProof(t: TestContext, token: string, a: string) {
  const marker = join(root, `slow-${a}`);
  const script = 'if [ -e "$0" ]; then touch "$0.started"; sleep 65; fi; exec "$@"';
  const snarkjs = [process.execPath, snarkjsCli(), 'groth16', 'prove', '{zkey}', '{wtns}', '{proof}', '{public}'];
  const command = JSON.stringify(['sh', '-c', script, marker, ...snarkjs]);
  const worker = await startWorker(t, token, '--backend', 'command', '--zkp-command', command).untilReady();
  writeFileSync(marker, '');
  const { task_id: taskId } = await client.submitProof({ circuit_id: 'product', input: { a, b: '7' } });
  await until(() => existsSync(`${marker}.started`));
  worker.signal('SIGTERM');
  await until(() => /waits for 1 running proof/.test(worker.stdout + worker.stderr));
  return { worker, taskId };
}

test('a worker that gets SIGTERM during a proof of over 60 s delivers it to the next leader, and is then replaced', async (t) => {
  const { token, id } = await invite();
  const { worker, taskId } = await stopDuringProof(t, token, '1');
  const replacement = startWorker(t, token);
  await until(() => /has no free place/.test(replacement.stdout + replacement.stderr));
  assert.match((await admin('invitations')).stdout, new RegExp(`${id} +0 +never .*ephemeral, 1 worker present`));
  await sleep(15_000);
  send((await cluster.leader()).pid, 'SIGKILL');
  assert.equal(await worker.exited, 0, worker.tail());
  assert.match(worker.stdout + worker.stderr, /"proofs_completed":1/);
  assert.equal((await client.waitForTask(taskId)).status, 'completed');
  await replacement.untilReady();
  assert.equal(await replacement.stop(), 0);
  assert.deepEqual([await presentIn(id), (await client.workers({ ended: false })).workers], [0, []]);
});

test('a second signal stops a draining worker at once', async (t) => {
  const { token, id } = await invite();
  const { worker } = await stopDuringProof(t, token, '2');
  // A signal within a second of the first counts as a duplicate.
  await sleep(1_500);
  assert.equal(await worker.stop(), 130);
  await client.cancelInvitation(id);
});

test('a frozen worker is forgotten, joins again when it wakes, and exits when its invitation is cancelled', async (t) => {
  const { token, id } = await invite();
  const worker = await startWorker(t, token).untilReady();
  worker.signal('SIGSTOP');
  await until(async () => await sleep(1_000, (await presentIn(id)) === 0));
  worker.signal('SIGCONT');
  assert.equal((await client.prove({ leaves: ['3'], leaf_index: 0, depth: 4 })).status, 'completed');
  await admin('uninvite', id);
  assert.equal(await worker.exited, 2);
});

const joinWith = (token: string, timeoutMs: number, signal?: AbortSignal) =>
  JoinedIdentity.open({
    dir: mkdtempSync(join(root, 'pod-')),
    token,
    name: 'pod',
    logger: silentLogger,
    timeoutMs,
    signal,
  });

test('the joins of one invitation are limited, although each has another key', async () => {
  const { token } = await invite();
  await assert.rejects(async () => {
    for (let i = 0; i < 500; i++) await (await joinWith(token, 0))?.close();
  }, /limit of 32 Raft entries/);
});

test('1,000 workers join at once, and are forgotten because they never register', async (t) => {
  const { token, id } = await invite(1_000);
  const stop = new AbortController();
  setMaxListeners(0, stop.signal);
  t.after(() => stop.abort());
  // By default, a worker gives up after a minute without a response. Here one thread makes the TLS handshakes of all
  // workers, which can take longer than that.
  const timeoutMs = 300_000;
  const startMs = performance.now();
  const joined = await Promise.all(Array.from({ length: 1_000 }, () => joinWith(token, timeoutMs, stop.signal)));
  t.diagnostic(`joined in ${Math.round(performance.now() - startMs)} ms`);
  assert.equal(new Set(joined.map((identity) => identity?.workerId)).size, 1_000);
  await until(async () => await sleep(1_000, (await presentIn(id)) === 0));
  assert.deepEqual((await client.workers({ ended: false })).workers, []);
});
