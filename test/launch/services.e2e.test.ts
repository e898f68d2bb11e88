/**
 * Runs a gateway, a coordinator and workers as separate processes, and tests their observability: task event history,
 * request IDs in logs and the health routes.
 */

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { readLocalWorker } from '../../src/cli/shared/network/local-worker.ts';
import { createClient } from '../../src/client/index.ts';
import { encodeJoinToken, PACKAGE_ROOT } from '../../src/common/index.ts';
import { LOCAL_GATEWAY, start, startService, zkraft } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import { NATIVE_SKIP, NATIVE_TIER_NAMES } from '../support/kernels.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { type DedicatedPostgres, startDedicatedPostgres } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const DEPTH = '4';
/** The true warnings that a busy or restricted test machine can cause. */
const ABOUT_THE_MACHINE = /stalled|not acknowledge|not respond|accepted again|open files/;

let postgres: DedicatedPostgres;
let databaseUrl: string;
let coordinator: TestProcess;
let gateway: TestProcess;
const dir = temporaryDirectory('processes');
const workers = new Map<string, TestProcess>();

/** Services that do not prove accept the native tier on any machine. */
const env = () => ({ DATABASE_URL: databaseUrl, ZKRAFT_KERNEL: 'native' });
const logOf = (name: string): string => join(dir, `${name}.log`);
const logging = (name: string): string[] => ['--logging-format', 'json', '--logging-output', logOf(name)];

async function startCoordinator(grpcPort: string): Promise<TestProcess> {
  const ports = ['--coordinator-grpc-port', grpcPort, '--coordinator-http-port', '0'];
  const times = ['--coordinator-heartbeat-timeout', '8s'];
  const raftFlags = ['--coordinator-raft-raft-dir', join(dir, 'raft'), '--coordinator-raft-raft-port', '0'];
  return await startService('coordinator', [...ports, ...times, ...raftFlags, ...logging('coordinator')], env());
}

async function startWorker(id: string, workerEnv: NodeJS.ProcessEnv = {}): Promise<TestProcess> {
  const where = ['--worker-coordinator-address', coordinator.ready.grpc as string, '--data-dir', join(dir, id)];
  const args = ['--worker-id', id, '--threads', '1', '--metrics-port', '0', ...where, ...logging(id)];
  const worker = await startService('worker', [...args, '--backend', 'wasm', '--logging-level', 'debug'], workerEnv);
  workers.set(id, worker);
  return worker;
}

/** Returns the entries of a process's log that have the given request ID. */
function logged(name: string, requestId: string): Record<string, unknown>[] {
  if (!existsSync(logOf(name))) return [];
  return readFileSync(logOf(name), 'utf8')
    .split('\n')
    .filter((line) => line.endsWith('}'))
    .map((line) => JSON.parse(line) as Record<string, unknown>)
    .filter((line) => line.request_id === requestId);
}
const messages = (name: string, requestId: string): unknown[] => logged(name, requestId).map(({ msg }) => msg);

before(async () => {
  postgres = await startDedicatedPostgres();
  databaseUrl = await postgres.createDatabase();
  await putMerkleKeys(join(dir, 'keys', 'artifacts'), [Number(DEPTH)]);
  const setup = await zkraft(['setup', '--depth', DEPTH, '--publish', '--data-dir', join(dir, 'keys')], env());
  assert.equal(setup.code, 0, setup.stdout + setup.stderr);
  coordinator = await startCoordinator(String(await freePort()));
  gateway = await startService('gateway', [...LOCAL_GATEWAY, ...logging('gateway')], env());
});
after(async () => {
  await Promise.all([...workers.values(), gateway, coordinator].map((service) => service?.stop()));
  await postgres?.stop();
});

it('a healthy start, drain, release, proof and stop log no warning', async () => {
  const client = createClient({ url: gateway.ready.http as string });
  await until(async () => (await fetch(`${coordinator.ready.http}/ready`)).ok, 'the coordinator leads');
  const worker = await startWorker('healthy');
  await client.drainWorker('healthy');
  await until(() => readFileSync(logOf('healthy'), 'utf8').includes('"state":"drained"'), 'the worker is drained');
  const { task_id: taskId } = await client.submitMerkleTask({
    leaves: ['1', '2'],
    leaf_index: 1,
    depth: Number(DEPTH),
  });
  await client.releaseWorker('healthy');
  assert.equal((await client.waitForTask(taskId)).status, 'completed');
  await worker.stop();
  workers.delete('healthy');
  const lines = ['gateway', 'coordinator', 'healthy'].flatMap((name) => readFileSync(logOf(name), 'utf8').split('\n'));
  const warnings = lines.filter((line) => /^{"level":"(warn|error|fatal)"/.test(line));
  assert.deepEqual(
    warnings.filter((line) => !ABOUT_THE_MACHINE.test(line)),
    [],
  );
});

describe('a task retried after its worker was killed', () => {
  const requestId = 'retried-task-1';
  let taskId: string;

  before(async () => {
    const first = await startWorker('first', {
      NODE_OPTIONS: `--import ${new URL('./die-on-task.mjs', import.meta.url)}`,
    });
    const response = await fetch(`${gateway.ready.http}/api/v1/tasks/merkle`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'x-request-id': requestId },
      body: JSON.stringify({
        leaves: JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8')),
        leaf_index: 3,
        depth: Number(DEPTH),
      }),
    });
    assert.equal(response.status, 202);
    taskId = ((await response.json()) as { task_id: string }).task_id;
    await until(() => messages('first', requestId).includes('task accepted'), 'the first worker has the task');
    await first.stop('SIGKILL');
    workers.delete('first');
    await startWorker('second', NATIVE_SKIP ? {} : { ZKRAFT_KERNEL: 'native' });
    await until(async () => {
      const result = await fetch(`${gateway.ready.http}/api/v1/tasks/${taskId}?wait=5s`);
      return ((await result.json()) as { status: string }).status === 'completed';
    }, 'the second worker completes the task');
    await until(
      () => messages('second', requestId).includes('the coordinator acknowledged the task result'),
      'the worker has the response',
    );
  });

  it('with zkp.kernel native in every service, only the worker has loaded the addon', { skip: NATIVE_SKIP }, () => {
    const hasAddon = (service?: TestProcess) =>
      readFileSync(`/proc/${service?.pid}/maps`, 'utf8').includes('native.node');
    assert.deepEqual([gateway, coordinator, workers.get('second')].map(hasAddon), [false, false, true]);
  });

  it('each worker names its tier, and the one that could use native says so once', { skip: NATIVE_SKIP }, async () => {
    const mentions = (name: string) => readFileSync(logOf(name), 'utf8').match(/"kernel":"\w+"|--zkp-kernel native/g);
    assert.deepEqual(['first', 'second'].map(mentions), [
      ['"kernel":"fma2"', '--zkp-kernel native'],
      [`"kernel":"${NATIVE_TIER_NAMES[0]}"`],
    ]);
    const listed = await zkraft(['admin', 'workers', 'ls', '--url', gateway.ready.http as string]);
    assert.match(listed.stdout, new RegExp(`^second .* wasm \\(${NATIVE_TIER_NAMES[0]}\\) `, 'm'), listed.stderr);
    assert.match(listed.stdout, /^second .*\nfirst +dead .* wasm \(fma2\) .* lost at \S+Z, 1 task retried/m);
    const client = createClient({ url: gateway.ready.http as string });
    const idsOf = async (ended: boolean) => (await client.workers({ ended })).workers.map(({ worker_id: id }) => id);
    assert.deepEqual([await idsOf(true), await idsOf(false)], [['first', 'healthy'], ['second']]);
  });

  it('zkraft admin tasks show prints the submitter and each attempt with its worker, time and failure reason', async () => {
    const result = await zkraft(['admin', 'tasks', 'show', taskId], env());
    assert.equal(result.code, 0, result.stdout + result.stderr);
    const at = String.raw`\d{4}-\d\d-\d\dT[\d:.]+Z`;
    assert.match(result.stdout, new RegExp(`${at} +submitted .*by anonymous, request ${requestId}`));
    assert.match(result.stdout, /assigned +1 +first/);
    assert.match(result.stdout, /retry_scheduled +1 +first .*lease_expired/);
    assert.match(result.stdout, /assigned +2 +second/);
    assert.match(result.stdout, new RegExp(`${at} +completed +2 +second`));
  });

  it('zkraft admin tasks show --json lists the events in chronological order', async () => {
    const result = await zkraft(['admin', 'tasks', 'show', taskId, '--json'], env());
    const { task, events } = result.json() as {
      task: Record<string, unknown>;
      events: {
        at: string;
        kind: string;
        attempt: number;
        worker_id: string;
        code: string | null;
        message: string | null;
      }[];
    };
    assert.deepEqual(
      [task.owner, task.request_id, task.status, task.attempt],
      ['anonymous', requestId, 'completed', 2],
    );
    const transitions = events.filter(({ kind }) => kind !== 'started');
    assert.deepEqual(
      transitions.map(({ kind, attempt, worker_id, code }) => [kind, attempt, worker_id, code]),
      [
        ['assigned', 1, 'first', null],
        ['retry_scheduled', 1, 'first', 'lease_expired'],
        ['assigned', 2, 'second', null],
        ['completed', 2, 'second', null],
      ],
    );
    assert.match(transitions[1]?.message ?? '', /no heartbeat for 8 s/);
    const times = events.map(({ at }) => Date.parse(at));
    assert.deepEqual(
      times,
      [...times].sort((a, b) => a - b),
    );
    assert.ok(times.every((time) => time >= performance.timeOrigin && time <= Date.now()));
  });

  it('the gateway, coordinator and workers all log a task with the request ID of its submission', async () => {
    const expected: Record<string, string[]> = {
      gateway: ['task submitted'],
      coordinator: ['task leased', 'task retry scheduled', 'proof verified and accepted'],
      first: ['task accepted'],
      second: [
        'task accepted',
        'generating a proof',
        'proof generated',
        'the coordinator acknowledged the task result',
      ],
    };
    for (const [name, events] of Object.entries(expected)) {
      const output = messages(name, requestId);
      assert.deepEqual(
        events.filter((event) => !output.includes(event)),
        [],
        `${name} logged: ${output.join(', ')}`,
      );
    }
    const leased = logged('coordinator', requestId).filter(({ msg }) => msg === 'task leased');
    assert.deepEqual(
      leased.map(({ worker_id, attempt, task_id }) => [worker_id, attempt, task_id]),
      [
        ['first', 1, taskId],
        ['second', 2, taskId],
      ],
    );
    const again = logged('coordinator', requestId).find(({ msg }) => msg === 'task retry scheduled');
    assert.equal(again?.code, 'lease_expired');
  });
});

describe('/livez, /health and /ready', () => {
  const statuses = async (service: Pick<TestProcess, 'ready'>): Promise<number[]> =>
    await Promise.all(
      ['/livez', '/health', '/ready'].map(async (path) => (await fetch(`${service.ready.http}${path}`)).status),
    );
  const becomes = async (service: TestProcess, expected: readonly number[], description: string): Promise<void> => {
    await until(async () => String(await statuses(service)) === String(expected), `${description} returns ${expected}`);
  };
  const READY = [200, 200, 200];
  const NOT_READY = [200, 503, 503];
  let worker: TestProcess;
  before(async () => {
    worker = workers.get('second') ?? (await startWorker('second'));
  });

  it("zkraft status in a worker's directory shows that worker, or that it was killed", async () => {
    const running = await zkraft(['status'], {}, join(dir, 'second'));
    assert.equal(running.code, 0, running.stderr);
    assert.match(
      running.stdout,
      /^Worker +second\nState +active$.*^Threads +0 of 1 busy\nProofs +1 completed, 0 failed$/ms,
    );
    const killed = await zkraft(['worker', 'status', '--data-dir', join(dir, 'first'), '--json']);
    assert.deepEqual([killed.code, killed.json().state], [4, 'dead']);
  });

  it('/livez, /health and /ready return 200 from every service in a healthy network', async () => {
    for (const service of [gateway, coordinator, worker]) await becomes(service, READY, 'each service');
  });

  it('a worker that is joining is live but not ready, and zkraft status shows its step instead of an earlier error', async (t) => {
    const [port, addresses] = [await freePort(), [`127.0.0.1:${await freePort()}`]];
    const token = encodeJoinToken({
      secret: 'A'.repeat(43),
      caFingerprint: '0'.repeat(64),
      addresses,
      serverNames: [],
    });
    const dataDir = join(dir, 'joining');
    const args = ['worker', '--join', token, '--data-dir', dataDir, '--metrics-port'];
    const reason = async () => (await readLocalWorker(dataDir, t.signal)).reason ?? '';
    const failed = await zkraft([...args, new URL(worker.ready.http as string).port]);
    assert.doesNotMatch(failed.stderr, /testing the backend/);
    assert.match(await reason(), /exited at .* is in use/);

    const joining = start([...args, `${port}`]);
    t.after(() => joining.stop());
    const probe = () => statuses({ ready: { http: `http://127.0.0.1:${port}` } });
    await until(async () => joining.hasExited || (await reason()).includes('last attempt'));
    assert.deepEqual(await probe(), NOT_READY);
    // A second worker in the directory fails before its test, and leaves the record to the first.
    const second = await zkraft([...args, '0']);
    assert.match(second.stderr, /already_running/);
    assert.doesNotMatch(second.stderr, /testing the backend/);
    const status = await zkraft(['status', '--dir', dataDir]);
    assert.equal(status.code, 4);
    assert.match(status.stdout, /^State +starting\nReason +The worker is joining the network; .*refuses/s);
    assert.match(joining.stderr, /^[^\n]*the worker is starting.*testing the backend.*joining the network/s);

    await joining.stop('SIGKILL');
    assert.match(await reason(), /ended without shutting down at about .*, while it was joining/);
  });

  it('the health routes report the gateway and coordinator as live but not ready during a database outage', async () => {
    await postgres.kill();
    await becomes(gateway, NOT_READY, 'gateway');
    await becomes(coordinator, NOT_READY, 'coordinator');
    assert.deepEqual(await statuses(worker), READY);
    await postgres.restart();
    await becomes(gateway, READY, 'gateway');
    await becomes(coordinator, READY, 'coordinator');
  });

  it('the health routes report the worker as live but not ready, and the gateway as ready, while the coordinator is stopped', async () => {
    const port = coordinator.ready.grpc?.split(':').at(-1) as string;
    await coordinator.stop();
    await becomes(worker, NOT_READY, 'worker');
    assert.deepEqual(await statuses(gateway), READY);
    coordinator = await startCoordinator(port);
    await becomes(coordinator, READY, 'coordinator');
    await becomes(worker, READY, 'worker');
  });
});
