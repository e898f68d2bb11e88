/** Tests that a finished proof survives outages, leader changes and transport errors. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ZkraftError } from '../../src/common/index.ts';
import type { RegisterWorkerRequest } from '../../src/common/rpc/index.ts';
import { FakeClock } from '../support/fake-clock.ts';
import { type FakeCoordinator, notLeader } from '../support/fake-coordinator.ts';
import { until } from '../support/polling.ts';
import { assignmentFor, fakeProver, gatedProver, type StartOverrides } from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker } from './support.ts';

const children: ChildProcess[] = [];
let leader: FakeCoordinator;

beforeEach(async () => {
  leader = await coordinatorWithCircuit();
});
afterEach(() => {
  for (const child of children.splice(0)) child.kill('SIGKILL');
});

const worker = (overrides: Partial<StartOverrides> = {}) => registeredWorker(leader, { flushMs: 0, ...overrides });

describe('proof reports', () => {
  it('a proof is reported after a ten-minute coordinator outage', async () => {
    const clock = new FakeClock();
    const { prover, open } = gatedProver();
    leader.heartbeatIntervalMs = 60_000;
    const started = await worker({ clock, prover, backoff: { initialMs: 100, capMs: 60_000 } });
    const assignment = { ...assignmentFor('w1', circuit), timeoutMs: 0n };
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    leader.stop();
    open();
    await leader.until(() => started.state().reports_pending === 1, 'the proof is finished');
    // Advance the fake clock by ten minutes, pausing in real time at each step so that connection attempts can fail.
    for (let s = 0; s < 600; s += 10) await clock.advance(10_000, 1);
    assert.equal(started.state().reports_pending, 1);
    await leader.start();
    await until(async () => {
      await clock.advance(10_000);
      return leader.completions.length > 0;
    }, 'the proof is reported');
    assert.deepEqual(leader.completions[0]?.lease, assignment.lease);
    const [, again] = leader.of<RegisterWorkerRequest>('registerWorker');
    assert.deepEqual(again?.heldLeases, [assignment.lease]);
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
  });

  it('a worker resends a proof to the next leader if the previous leader crashes before acknowledging the proof', async () => {
    const next = await coordinatorWithCircuit();
    leader.injectFault = (name) => (name === 'reportCompletion' ? 'hang' : undefined);
    const started = await worker({ coordinatorAddresses: [leader.address, next.address] });
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    leader.stop();
    await next.until(() => next.completions.length === 1, 'the next leader receives the proof');
    assert.deepEqual(next.completions[0]?.lease, assignment.lease);
    assert.deepEqual(next.of<RegisterWorkerRequest>('registerWorker')[0]?.heldLeases, [assignment.lease]);
    await next.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
  });

  it('a proof is resent after the task stream ends with a non-retryable error', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? 'hang' : undefined);
    const started = await worker();
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    leader.injectFault = () => undefined;
    leader.endStreams(new ZkraftError('foreign_cluster', 'the database belongs to another cluster'));
    await leader.until(() => leader.completions.length === 2, 'the proof is reported again');
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
  });

  it('a proof is resent to the new leader after a redirect', async () => {
    const next = await coordinatorWithCircuit();
    leader.injectFault = (name) => (name === 'reportCompletion' ? notLeader(next.address) : undefined);
    await worker();
    leader.assign(assignmentFor('w1', circuit));
    await next.until(() => next.completions.length === 1, 'the next leader receives the proof');
    assert.equal(next.completions[0]?.lease?.workerId, 'w1');
  });

  it('a proof is resent after transient, authentication and transport errors', async () => {
    const faults = [
      new ZkraftError('overloaded', 'busy'),
      new ZkraftError('no_leader', 'election'),
      new ZkraftError('outcome_unknown', 'deposed meanwhile'),
      new ZkraftError('database_unavailable', 'unavailable'),
      new ZkraftError('unauthenticated', 'token'),
      new ZkraftError('internal', 'fault'),
      Object.assign(new Error('proxy'), { code: 3, details: 'from a proxy' }),
      Object.assign(new Error('proxy'), { code: 12, details: 'no such method' }),
    ];
    leader.injectFault = (name) => (name === 'reportCompletion' ? faults.shift() : undefined);
    const started = await worker();
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 9, 'the report is sent nine times');
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
  });

  for (const code of ['stale_lease', 'proof_invalid', 'task_cancelled'] as const) {
    it(`a proof rejected with ${code} is discarded and not resent`, async () => {
      leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError(code, 'no') : undefined);
      const started = await worker();
      leader.assign(assignmentFor('w1', circuit));
      await leader.until(() => leader.completions.length === 1, 'the proof is reported');
      await leader.until(() => started.state().reports_pending === 0, 'the report is discarded');
      const before = leader.heartbeats.length;
      await leader.until(() => leader.heartbeats.length > before + 2, 'more heartbeats arrive');
      assert.equal(leader.completions.length, 1);
      assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, []);
    });
  }

  it('a worker keeps resending a finished proof even after a heartbeat response tells it to drop the lease', async () => {
    let rejecting = true;
    leader.injectFault = (name) =>
      name === 'reportCompletion' && rejecting ? new ZkraftError('overloaded', 'busy') : undefined;
    await worker();
    const { lease, ...assignment } = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length > 0, 'the proof is reported');
    leader.drop = [lease];
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 2, 'more heartbeats arrive');
    rejecting = false;
    const sent = leader.completions.length;
    await leader.until(() => leader.completions.length > sent, 'the proof is reported again');
  });

  it('heartbeats list the lease of an unacknowledged proof', async () => {
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    await worker();
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length > 1, 'the proof is reported');
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 1, 'more heartbeats arrive');
    assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, [assignment.lease]);
  });

  it('unacknowledged proofs do not occupy slots or cause listener leak warnings', async () => {
    const warnings: string[] = [];
    const recordWarning = ({ name }: Error): void => void warnings.push(name);
    process.on('warning', recordWarning);
    leader.injectFault = (name) => (name === 'reportCompletion' ? new ZkraftError('overloaded', 'busy') : undefined);
    const started = await worker({ concurrency: 1 });
    for (let i = 0; i < 15; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => started.state().reports_pending === 15, 'all tasks are proved');
    await leader.until(() => leader.completions.length > 30, 'the reports are being retried');
    leader.injectFault = () => undefined;
    await leader.until(() => started.state().reports_pending === 0, 'all reports are acknowledged');
    process.off('warning', recordWarning);
    assert.deepEqual(warnings, []);
  });
});

describe('failure reports', () => {
  it('a worker resends a failure report until the leader acknowledges the report', async () => {
    const prover = fakeProver();
    prover.onProve = async () => {
      throw new ZkraftError('wrong_path', 'another root');
    };
    const faults = [new ZkraftError('overloaded', 'busy'), new ZkraftError('no_leader', 'election')];
    leader.injectFault = (name) => (name === 'reportFailure' ? faults.shift() : undefined);
    const started = await worker({ prover });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.failures.length === 3, 'the report is sent three times');
    await leader.until(() => started.state().reports_pending === 0, 'the report is acknowledged');
  });
});

describe('shutdown', () => {
  it('a closed worker leaves no handle that keeps its process alive', async () => {
    const script = fileURLToPath(new URL('../support/worker-child.js', import.meta.url));
    const child = spawn(process.execPath, [script, 'w9', leader.address], { stdio: 'inherit' });
    children.push(child);
    await leader.until(() => leader.streams === 1, 'the child was registered');
    leader.assign(assignmentFor('w9', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    const ended = new Promise((resolve) => child.once('exit', (code, signal) => resolve({ code, signal })));
    child.kill('SIGTERM');
    assert.deepEqual(await ended, { code: 0, signal: null });
  });
});
