/** Worker shutdown, and the health and metrics endpoints. */
import assert from 'node:assert/strict';
import { beforeEach, describe, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { type Lease, quarantineError, type RegisterWorkerRequest } from '../../src/common/rpc/index.ts';
import { WORKER_METRICS, type Worker } from '../../src/worker/index.ts';
import { FakeClock } from '../support/fake-clock.ts';
import type { FakeCoordinator } from '../support/fake-coordinator.ts';
import { freePort } from '../support/free-port.ts';
import { assignmentFor, fakeProver, gatedProver, type StartOverrides } from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker, startWorker } from './support.ts';

const HOUR_MS = 3_600_000;
let leader: FakeCoordinator;

beforeEach(async () => {
  leader = await coordinatorWithCircuit();
});

const worker = (overrides: Partial<StartOverrides> = {}) => registeredWorker(leader, overrides);

describe('worker shutdown', () => {
  it('a draining worker finishes its running tasks, and returns queued and newly assigned tasks to the leader', async () => {
    const { prover, open } = gatedProver();
    const started = await worker({ prover, concurrency: 1, 'worker.drain_timeout': HOUR_MS, flushMs: HOUR_MS });
    const [running, spare, queued, late] = [0, 1, 2, 3].map(() => assignmentFor('w1', circuit));
    assert.ok(running && spare && queued && late);
    leader.assign(running);
    leader.assign(spare);
    leader.assign(queued);
    await leader.until(
      () => prover.active === 2 && started.state().queued === 1,
      'two tasks are running and one is queued',
    );
    const closed = started.close();
    await leader.until(() => leader.heartbeats.at(-1)?.draining === true, 'a heartbeat announces the drain');
    leader.assign(late);
    await leader.until(() => leader.failures.length === 2, 'the queued and the late task are released');
    assert.deepEqual(
      leader.failures.map(({ code, lease }) => [code, lease]),
      [queued, late].map(({ lease }) => ['shutting_down', lease]),
      'only the queued and the late task should be released',
    );
    open();
    await closed;
    assert.deepEqual(
      leader.completions.map(({ lease }) => lease),
      [running.lease, spare.lease],
      'the running tasks should be reported',
    );
    const acknowledged = leader.of<{ lease: Lease }>('acknowledgeTask').map(({ lease }) => lease.taskId);
    assert.ok(!acknowledged.includes(late.lease?.taskId ?? ''), 'the late assignment should not be acknowledged');
    assert.equal(prover.statements.length, 2);
    await started.done;
    await leader.until(() => leader.streams === 0, 'the stream ended');
  });

  it('a draining worker sends a heartbeat immediately after reconnecting', async () => {
    const { prover, open } = gatedProver();
    // The fake clock never advances by a full heartbeat interval, so no periodic heartbeat is sent.
    const clock = new FakeClock();
    leader.heartbeatIntervalMs = 60_000;
    const started = await worker({ prover, clock });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    const closed = started.close();
    await leader.until(() => leader.heartbeats.at(-1)?.draining === true, 'a heartbeat announces the drain');
    const { length } = leader.heartbeats;
    leader.endStreams();
    await leader.until(() => !started.state().connected, 'the worker is disconnected');
    await clock.advance(100);
    await leader.until(() => leader.heartbeats.length > length, 'a heartbeat arrives on the new connection');
    assert.equal(leader.heartbeats.at(-1)?.draining, true);
    open();
    await closed;
  });

  it('a draining worker returns a task that waits for its circuit', async () => {
    leader.injectFault = (name) => (name === 'fetchArtifact' ? new ZkraftError('overloaded', 'busy') : undefined);
    const started = await worker({ clock: new FakeClock() });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.of('fetchArtifact').length > 0, 'the download has started');
    void started.close();
    await leader.until(() => leader.failures[0]?.code === 'shutting_down', 'the task is returned');
  });

  it('a draining worker keeps its proof for the next leader, and announces the drain before it can be assigned tasks', async () => {
    const { prover, open } = gatedProver();
    const started = await worker({ prover, 'worker.drain_timeout': HOUR_MS, flushMs: 0 });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    const closed = started.close();
    leader.stop();
    await leader.until(() => !started.state().connected, 'the worker is disconnected');
    open();
    await leader.until(() => /accept 1 result/.test(started.state().reason ?? ''), 'the proof waits');
    const calls: string[] = [];
    leader.injectFault = (name) => void calls.push(name);
    leader.term += 1n;
    await leader.start();
    await closed;
    assert.deepEqual([leader.completions.length, ...calls.slice(0, 2)], [1, 'registerWorker', 'sendHeartbeat']);
  });

  it('a worker aborts a task that is still running at the drain timeout and reports shutting_down for that task', async () => {
    const { prover } = gatedProver();
    const started = await worker({ prover, 'worker.drain_timeout': 50, flushMs: HOUR_MS });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    await started.close();
    assert.equal(prover.active, 0);
    assert.equal(leader.failures[0]?.code, 'shutting_down');
  });

  it('Worker.abort stops a draining worker without waiting for the drain and flush timeouts', async () => {
    const { prover } = gatedProver();
    const started = await worker({ prover, 'worker.drain_timeout': HOUR_MS, flushMs: HOUR_MS });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    const closed = started.close();
    await leader.until(() => leader.heartbeats.at(-1)?.draining === true, 'a heartbeat announces the drain');
    await started.abort();
    await closed;
    assert.equal(prover.active, 0);
  });

  it('Worker.close returns even if a report cannot be delivered because the coordinator is unavailable', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const started = await worker({ flushMs: 100 });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => started.state().reports_pending === 1, 'a report was pending');
    leader.stop();
    await started.close();
    assert.equal(started.state().reports_pending, 1);
  });

  it('Worker.close returns a running task to the leader even if the prover ignores the abort signal', async () => {
    const clock = new FakeClock();
    const prover = fakeProver();
    prover.onProve = () => new Promise(() => undefined);
    const started = await worker({ prover, clock, 'worker.drain_timeout': 1_000, flushMs: HOUR_MS });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    let settled = false;
    const closed = started.close().then(() => {
      settled = true;
    });
    while (!settled) await clock.advance(1_000, 5);
    await closed;
    assert.equal(leader.failures[0]?.code, 'shutting_down');
  });

  for (const isConnected of [true, false]) {
    it(`an idle worker that stops ${isConnected ? 'as' : 'after'} its leader fails tells the next leader`, async () => {
      const started = await worker({ flushMs: HOUR_MS, previousProcessDied: true });
      const saidDied: unknown[] = [];
      leader.injectFault = (name, request) => {
        if (name === 'registerWorker') saidDied.push((request as RegisterWorkerRequest).previousProcessDied);
        return undefined;
      };
      leader.stop();
      if (!isConnected) await leader.until(() => !started.state().connected, 'the worker has lost the leader');
      const closed = started.close();
      await leader.until(() => !started.state().connected, 'the worker has lost the leader');
      await leader.start();
      await closed;
      assert.equal(leader.heartbeats.at(-1)?.draining, true);
      assert.deepEqual(saidDied, [undefined], 'only its first registration describes the previous process');
    });
  }

  it('a worker that has never registered or is quarantined does not wait for a leader to stop', async () => {
    const quarantined = await worker({ flushMs: HOUR_MS });
    leader.injectFault = () => quarantineError('w1');
    await leader.until(() => quarantined.state().state === 'quarantined', 'the worker is quarantined');
    await quarantined.close();
    leader.stop();
    const unregistered = await startWorker({ coordinatorAddresses: [leader.address], flushMs: HOUR_MS });
    await unregistered.close();
  });

  it('closing a worker is idempotent', async () => {
    const started = await worker();
    await Promise.all([started.close(), started.close()]);
    await started[Symbol.asyncDispose]();
  });
});

describe('worker HTTP endpoints', () => {
  const get = async (started: Worker, path: string): Promise<{ status: number; text: string }> => {
    const response = await fetch(`${started.httpUrl}${path}`);
    return { status: response.status, text: await response.text() };
  };
  const statuses = async (started: Worker): Promise<number[]> =>
    Promise.all(['/livez', '/health', '/ready'].map(async (path) => (await get(started, path)).status));

  it('/health and /ready return 503 while the worker is disconnected from the coordinator, but /livez returns 200', async () => {
    const started = await worker({ httpPort: 0, concurrency: 2 });
    await leader.until(() => started.state().connected, 'the worker is connected');
    assert.deepEqual(await statuses(started), [200, 200, 200]);
    const health = JSON.parse((await get(started, '/health')).text) as Record<string, unknown>;
    assert.deepEqual(
      [health.status, health.worker_id, health.coordinator, health.slots],
      ['ok', 'w1', leader.address, 2],
    );
    leader.stop();
    await leader.until(() => !started.state().connected, 'the worker is disconnected');
    assert.deepEqual(await statuses(started), [200, 503, 503]);
    await leader.start();
    await leader.until(() => started.state().connected, 'the worker has registered again');
    assert.deepEqual(await statuses(started), [200, 200, 200]);
  });

  it("the endpoints follow the leader's view, and an incompatible worker never announces that it is ready", async () => {
    leader.condition = { state: 'incompatible', reason: 'Too old.', remedy: 'Upgrade.', command: '' };
    const started = await worker({ httpPort: 0 });
    for (const state of ['incompatible', 'drained']) {
      leader.condition = { ...leader.condition, state };
      await leader.until(() => started.state().state === state, `the worker is ${state}`);
      assert.deepEqual(await statuses(started), [200, 200, 503]);
      const { status, reason, remedy, draining } = JSON.parse((await get(started, '/health')).text);
      assert.deepEqual([status, reason, remedy, draining], [state, 'Too old.', 'Upgrade.', state === 'drained']);
      assert.deepEqual((await get(started, '/metrics')).text.match(/^worker_state.* 1$/gm), [
        `worker_state{state="${state}"} 1`,
      ]);
      if (state === 'incompatible') assert.equal(await Promise.race([started.ready, 'not ready']), 'not ready');
    }
    await started.ready;
  });

  it('an idle worker tells the leader of its notes, and that it stops', async () => {
    const started = await worker({ hasUnusedNative: true });
    await started.ready;
    await started.close();
    const last = leader.heartbeats.at(-1);
    assert.deepEqual([last?.draining, last?.usage?.notes.at(-1)], [true, 'unused_native']);
  });

  it('/ready returns 503 as soon as the worker starts draining, while /health still returns 200', async () => {
    const { prover, open } = gatedProver();
    const started = await worker({ prover, httpPort: 0, 'worker.drain_timeout': HOUR_MS });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 1, 'proving has started');
    const closed = started.close();
    assert.deepEqual(await statuses(started), [200, 200, 503]);
    open();
    await closed;
  });

  it('/metrics exposes exactly the declared worker metrics and counts tasks by circuit and outcome', async () => {
    const prover = fakeProver();
    const started = await worker({ prover, httpPort: 0, concurrency: 2 });
    leader.assign(assignmentFor('w1', circuit));
    leader.assign(assignmentFor('w1', { ...circuit, depth: circuit.depth + 1 }));
    await leader.until(
      () => leader.completions.length === 1 && leader.failures.length === 1,
      'both tasks are reported',
    );
    await leader.until(() => started.state().reports_pending === 0, 'all reports are acknowledged');
    const { proofs_completed, proofs_failed, backend } = JSON.parse((await get(started, '/')).text);
    assert.deepEqual([proofs_completed, proofs_failed, backend], [1, 1, 'snarkjs']);
    await leader.until(() => leader.heartbeats.at(-1)?.usage?.proofsCompleted === 1n, 'the leader has the total');
    const { text } = await get(started, '/metrics');
    const declared = new Set(Object.keys(WORKER_METRICS));
    const shown = new Set([...text.matchAll(/^# TYPE (worker_\w+) /gm)].map(([, name]) => name as string));
    assert.deepEqual([...shown].sort(), [...declared].sort());
    for (const line of [
      'worker_tasks_total{circuit="merkle-4",backend="snarkjs",outcome="completed"} 1',
      'worker_tasks_total{circuit="merkle-4",backend="snarkjs",outcome="failed"} 1',
      'worker_connected 1',
      'worker_slots 2',
      `worker_info{backend="snarkjs",kernel="",version="${started.state().version}"} 1`,
      `worker_memory_offered_bytes ${started.state().memory_bytes}`,
      'worker_note{note="unused_native"} 0',
      'worker_state{state="active"} 1',
      'worker_reports_pending 0',
    ]) {
      assert.ok(text.includes(line), line);
    }
    assert.match(text, /worker_stage_duration_seconds_count\{stage="prove"\} 1/);
    assert.match(text, /nodejs_eventloop_lag_seconds/);
  });

  it('workers that start together move from a default port that is in use, but not from a configured one', async () => {
    const httpPort = await freePort();
    const both = await Promise.all(['w1', 'w2'].map((id) => worker({ id, httpPort, mayMoveHttpPort: true })));
    assert.deepEqual(both.map(({ httpUrl }) => httpUrl?.endsWith(`:${httpPort}`)).sort(), [false, true]);
    for (const started of both) assert.equal((await get(started, '/livez')).status, 200);
    await assert.rejects(worker({ httpPort }), { code: 'port_in_use' });
  });

  it('a worker with metrics disabled serves only the health endpoints', async () => {
    const started = await worker({ httpPort: 0, 'metrics.enabled': false });
    assert.equal((await get(started, '/metrics')).status, 404);
    assert.equal((await get(started, '/livez')).status, 200);
  });
});
