/**
 * Checks with real processes and production timers that a worker without work says why on its own host. The time that
 * each state takes to reach the log is printed, not asserted.
 */
import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { after, afterEach, before, type TestContext, test } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { isPortFree, type WorkerHealth } from '../../src/common/index.ts';
import { start, zkraft } from '../support/cli.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { send, type TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = temporaryDirectory('worker-states');
let cluster: ClusterUnderTest;
let client: Client;
let worker: TestProcess;
let cwd: string;

before(async () => {
  cluster = await ClusterUnderTest.start(4, '--workers', '0');
  client = createClient({ url: cluster.gatewayUrl });
});
afterEach(() => worker?.stop());
after(() => cluster?.remove());

const health = async () => (await (await fetch(`${worker.ready.http}/health`)).json()) as WorkerHealth;
const logged = (msg: string): Record<string, unknown>[] =>
  `${worker.stdout}\n${worker.stderr}`
    .split('\n')
    .filter((line) => line.endsWith(`"msg":"${msg}"}`))
    .map((line) => JSON.parse(line));

async function startWorker(name: string, flags: string[], event: string, env?: NodeJS.ProcessEnv): Promise<string> {
  cwd = join(root, name);
  mkdirSync(cwd);
  worker = await start(['worker', '--threads', '1', ...flags], env, { cwd }).untilReady([event]);
  return (await health()).worker_id;
}

const joinWorker = async (name: string, event = 'ready', env?: NodeJS.ProcessEnv): Promise<string> =>
  await startWorker(name, ['--join', (await client.createInvitation({})).token, '--metrics-port', '0'], event, env);

/** Runs `cause`, and checks the log, the endpoints and `zkraft status`. Returns the command of the remedy. */
async function expectState(t: TestContext, state: string, advice: RegExp, cause: () => unknown): Promise<string> {
  const startMs = Date.now();
  await cause();
  const find = () => logged(`the worker is ${state}`).find(({ time }) => Date.parse(String(time)) >= startMs);
  await until(() => find() !== undefined, `the log says ${state}`);
  const { time, level, reason, remedy, command } = find() ?? {};
  t.diagnostic(`${state} after ${(Date.parse(String(time)) - startMs) / 1_000} s`);
  assert.equal(level, state === 'drained' ? 'info' : 'warn');
  assert.match(`${reason} ${remedy} ${command}`, advice);
  assert.equal((await health()).state, state);
  assert.equal((await fetch(`${worker.ready.http}/ready`)).status, 503);
  assert.ok((await (await fetch(`${worker.ready.http}/metrics`)).text()).includes(`worker_state{state="${state}"} 1`));
  const status = await zkraft(['status'], {}, cwd);
  assert.equal(status.code, 4, status.stderr);
  assert.match(status.stdout, new RegExp(`^State +${state}\nReason .*^Remedy `, 'ms'));
  return String(command);
}

test('a worker and its leader show the same totals, and the log has a summary instead of single proofs', async () => {
  const id = await joinWorker('active');
  const { task_id: taskId } = await client.submitMerkleTask({ leaves: ['1', '2'], leaf_index: 1, depth: 4 });
  await until(
    async () =>
      (await client.getWorker(id)).usage?.proofs_completed === 1 && (await health()).reason === 'No tasks are waiting.',
  );
  const factsOf = async (...args: string[]) =>
    (await zkraft(args, {}, cwd)).stdout.match(/^(Worker|State|Reason|Threads|Proofs|Slots|Backend|Version) .*/gm);
  const local = await factsOf('status');
  assert.equal(local?.length, 8);
  assert.deepEqual(await factsOf('admin', 'workers', 'show', id, '--url', cluster.gatewayUrl), local);
  await worker.stop();
  await worker.closed;
  assert.equal(logged('worker summary').at(-1)?.proofs_completed, 1);
  assert.ok(!(worker.stdout + worker.stderr).includes(taskId));
});

for (const [state, method] of [
  ['drained', 'drainWorker'],
  ['quarantined', 'quarantineWorker'],
] as const) {
  test(`a ${state} worker says so, and its remedy works`, async (t) => {
    const id = await joinWorker(state);
    const command = await expectState(t, state, /An administrator/, () => client[method](id));
    await zkraft(command.split(' ').slice(1), { ZKRAFT_URL: cluster.gatewayUrl });
    await until(async () => (await fetch(`${worker.ready.http}/ready`)).ok);
  });
}

test('an incompatible worker says so, and is never ready', async (t) => {
  const patch = `import { RegisterWorkerRequest as type } from '${new URL('../../src/common/rpc/index.js', import.meta.url)}';
    import '${new URL('../support/unbundled.js', import.meta.url)}';
    const { encode } = type;
    type.encode = (request) => encode({ ...request, protocol: request.protocol + 1 });`;
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(patch)}` };
  await expectState(t, 'incompatible', /speaks protocol \d+, but .*upgrade the coordinators/, () =>
    joinWorker('newer', 'started', env),
  );
  await until(() => logged('preloaded a proving key').length > 0);
  assert.equal((await client.getWorker((await health()).worker_id)).state, 'incompatible');
  assert.doesNotMatch(worker.stdout, /"event":"ready"/);
});

test('a worker that has never joined says so, and starts although its default port is in use', async (t) => {
  if (!(await isPortFree(9090))) return t.skip('a coordinator may be listening on the default port');
  const occupant = createServer()
    .on('error', () => {})
    .listen(9464, '127.0.0.1');
  t.after(() => void occupant.close());
  await expectState(t, 'disconnected', /has not joined.*--data-dir.*--join-file/, () =>
    startWorker('new', [], 'started'),
  );
});

test('a worker says that it is disconnected when its coordinators freeze, and when they stop', async (t) => {
  const coordinators = (await cluster.healthy()).processes.filter(({ kind }) => kind === 'coordinator');
  const signalAll = (signal: NodeJS.Signals): void => {
    for (const { pid } of coordinators) send(pid as number, signal);
  };
  await joinWorker('cut-off');
  await expectState(t, 'disconnected', /does not respond.*firewall/, () => signalAll('SIGSTOP')).finally(() =>
    signalAll('SIGCONT'),
  );
  await cluster.healthy();
  await until(() => logged('the worker is idle').length + logged('the worker is active').length > 1);
  await expectState(t, 'disconnected', /has no leader/, () => cluster.stop());
});
