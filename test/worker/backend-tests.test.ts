/** When a worker tests its backend, and what it reports meanwhile, over gRPC with a fake prover and a fake clock. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { healthLines } from '../../src/cli/shared/network/worker-view.ts';
import { type ErrorCode, untilAborted, ZkraftError } from '../../src/common/index.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { assignmentFor, fakeProver, fakeStatement, gate } from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker } from './support.ts';

const BROKEN = new ZkraftError('backend_unavailable', 'no device');

async function setUp() {
  const [leader, prover, clock, long] = [await coordinatorWithCircuit(), fakeProver(), new FakeClock(), gate()];
  const outcomes: (ErrorCode | 'proof' | 'long proof')[] = [];
  prover.onProve = async ({ path }, options) => {
    const outcome = outcomes[path.leafIndex] ?? assert.fail();
    if (outcome === 'long proof') await long.wait(options);
    else if (outcome !== 'proof') throw new ZkraftError(outcome, 'injected');
  };
  /** Unless the backend is broken, a test runs until `pass` is called. */
  const backend = { isBroken: false, tests: [] as AbortSignal[], pass: () => {} };
  const testBackend = async (signal: AbortSignal): Promise<void> => {
    backend.tests.push(signal);
    if (backend.isBroken) throw BROKEN;
    await untilAborted(new Promise<void>((resolve) => (backend.pass = resolve)), signal);
  };
  leader.heartbeatIntervalMs = 10_000;
  const limits = { concurrency: 1, httpPort: 0, 'worker.drain_timeout': 1e6 };
  const worker = await registeredWorker(leader, { prover, clock, testBackend, ...limits });
  const assign = (outcome: (typeof outcomes)[number]) => {
    const assignment = assignmentFor('w1', circuit, fakeStatement(4, outcomes.push(outcome) - 1));
    leader.assign({ ...assignment, ...(outcome === 'long proof' && { timeoutMs: 600_000n }) });
    return assignment.lease;
  };
  /** Assigns tasks, and waits until the prover has begun them. */
  const run = async (...list: typeof outcomes) => {
    const leases = list.map(assign);
    await leader.until(() => prover.statements.length === outcomes.length, 'the tasks have begun');
    await clock.advance(0);
    return leases;
  };
  const failures = async (count: number): Promise<string[]> => {
    await leader.until(() => leader.failures.length >= count && worker.state().reports_pending === 0, 'the reports');
    return leader.failures.map(({ code }) => code);
  };
  return { leader, prover, clock, long, backend, worker, assign, run, failures };
}

it('a worker with a broken backend blames no task, tells the leader and stops [mutant:untested-failure]', async () => {
  const { leader, clock, backend, worker, run, failures } = await setUp();
  backend.isBroken = true;
  await run('prover_crashed', 'wtns_invalid', 'self_check_failed', 'zkey_invalid', 'internal');
  await run('witness_or_prover_failed', 'out_of_memory', 'disk_full');
  await clock.advance(13_000);
  assert.deepEqual(await failures(8), Array(8).fill('shutting_down'));
  await assert.rejects(worker.done, BROKEN);
  assert.equal(leader.heartbeats.at(-1)?.backendProblem, 'test_failed');
});

it('concurrent failures share a test, and a failure during a test waits for the next, which is spaced while a proof runs', async () => {
  const { clock, long, backend, run, failures } = await setUp();
  await run('long proof', 'prover_crashed', 'prover_crashed', 'prover_crashed');
  await clock.advance(1_100);
  await run('wtns_invalid');
  backend.pass();
  assert.deepEqual(await failures(3), Array(3).fill('prover_crashed'));
  await clock.advance(9_900);
  assert.equal(backend.tests.length, 1);
  long.open();
  await clock.advance(1_100);
  backend.pass();
  assert.equal((await failures(4))[3], 'wtns_invalid');
  await run('wtns_invalid');
  await clock.advance(100);
  assert.equal(backend.tests.length, 3, 'an idle worker delayed its test');
  backend.pass();
  await failures(5);
  await clock.advance(60_000);
  assert.equal(backend.tests.length, 3);
});

it('a withheld failure keeps its lease but no slot, can be revoked, and is excused before its deadline', async () => {
  const { leader, clock, worker, run, failures } = await setUp();
  const [revoked, ...held] = await run('wtns_invalid', 'wtns_invalid', 'wtns_invalid');
  leader.send({ $case: 'cancellation', value: { lease: revoked, reason: 'preempted' } });
  await run('proof', 'unsatisfied_constraint');
  assert.deepEqual(await failures(1), ['unsatisfied_constraint']);
  assert.deepEqual([leader.completions.length, worker.state().running], [1, 0]);
  await clock.advance(10_000);
  await leader.until(() => leader.heartbeats.length > 0, 'a heartbeat');
  assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, held);
  await clock.advance(45_000);
  assert.deepEqual((await failures(3)).slice(1), ['task_skipped', 'task_skipped']);
});

it('a test that fails only beside a running proof, or briefly, pauses the worker and blames no task', async () => {
  const { leader, prover, clock, long, backend, worker, assign, run, failures } = await setUp();
  backend.isBroken = true;
  await run('long proof', 'wtns_invalid');
  await clock.advance(30_000);
  assign('proof');
  await leader.until(() => worker.state().running === 2, 'the next task has arrived');
  long.open();
  await clock.advance(8_000);
  const { status } = await fetch(`${worker.httpUrl}/ready`);
  assert.deepEqual([worker.state().state, status, prover.statements.length], ['paused', 503, 2]);
  await leader.until(() => leader.heartbeats.at(-1)?.backendProblem === 'test_failed', 'the leader knows');
  backend.isBroken = false;
  await clock.advance(2_000);
  backend.pass();
  assert.deepEqual(await failures(1), ['task_skipped']);
  await leader.until(() => leader.heartbeats.at(-1)?.backendProblem === undefined, 'the leader knows of the repair');
  await leader.until(() => leader.completions.length === 2 && worker.state().state === 'active', 'both proofs');
});

it('a shutdown aborts the test, and returns the tasks that wait for it', async () => {
  const { clock, backend, worker, run, failures } = await setUp();
  await run('prover_crashed');
  await clock.advance(100);
  await Promise.all([worker.close(), worker.done]);
  assert.deepEqual([await failures(1), backend.tests[0]?.aborted], [['shutting_down'], true]);
});

it('a timeout is reported at once, and starts a test', async () => {
  const { clock, backend, run, failures } = await setUp();
  await run('prover_timeout');
  assert.deepEqual(await failures(1), ['prover_timeout']);
  await clock.advance(100);
  assert.equal(backend.tests.length, 1);
});

it('a worker shows a stopped GPU to its operator and to the leader', async () => {
  const { leader, prover, clock, worker } = await setUp();
  Object.assign(prover, { gpuFailure: 'SIGSEGV' });
  assert.match(healthLines(worker.state()).join('\n'), /active\nWarning +The worker's GPU has stopped.*SIGSEGV/s);
  await clock.advance(10_000);
  await leader.until(() => leader.heartbeats.at(-1)?.backendProblem === 'gpu_stopped', 'the heartbeat');
});
