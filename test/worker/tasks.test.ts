/** A worker's handling of assignments, revocations and circuit downloads, over gRPC with a fake prover. */
import assert from 'node:assert/strict';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { closingLines, healthLines } from '../../src/cli/shared/network/worker-view.ts';
import { toBytesBE, ZkraftError } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import type { Lease } from '../../src/common/rpc/index.ts';
import type { Worker } from '../../src/worker/index.ts';
import { FakeClock } from '../support/fake-clock.ts';
import type { FakeCoordinator } from '../support/fake-coordinator.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import {
  assignmentFor,
  type FakeProver,
  fakeCircuit,
  fakeProver,
  fakeStatement,
  gatedProver,
  memoryArtifacts,
  type StartOverrides,
} from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker } from './support.ts';

interface Fixture {
  readonly leader: FakeCoordinator;
  readonly prover: FakeProver;
  readonly worker: Worker;
}

async function setUp(overrides: Partial<StartOverrides> = {}, prover = fakeProver()): Promise<Fixture> {
  const leader = await coordinatorWithCircuit();
  const worker = await registeredWorker(leader, { prover, ...overrides });
  return { leader, prover, worker };
}

describe('assignments', () => {
  it('tasks are proved even if the circuit cache cannot be written', async () => {
    const artifacts = memoryArtifacts();
    artifacts.blobs.put = artifacts.blobs.write = (): Promise<never> =>
      Promise.reject(Object.assign(new Error('no space left'), { code: 'ENOSPC' }));
    const { leader } = await setUp({ artifacts });
    for (const proofs of [1, 2]) {
      leader.assign(assignmentFor('w1', circuit));
      await leader.until(() => leader.completions.length === proofs, 'the proof is reported');
    }
    assert.deepEqual(leader.failures, []);
  });

  it('for a task that finishes quickly, the worker sends the proof with its lease, but no start report', async () => {
    // The fake clock never advances, so the start report timer cannot fire.
    const { leader, prover } = await setUp({ clock: new FakeClock() });
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => leader.completions.length === 1, 'the proof was reported');
    const [completion] = leader.completions;
    assert.deepEqual(completion?.lease, assignment.lease);
    assert.equal(completion?.proof.length, 256);
    assert.deepEqual(
      completion?.publicSignals.map((signal) => Uint8Array.from(signal)),
      [toBytesBE(1234n), toBytesBE(0n)],
    );
    assert.deepEqual(prover.statements, [fakeStatement(4)]);
    const notices = leader.calls.filter(({ name }) => name === 'startTask' || name === 'acknowledgeTask');
    assert.deepEqual(notices, [], 'the proof should replace the acknowledgement and the start report');
  });

  it('a duplicate of a running or finished assignment is acknowledged but not proved again', async () => {
    const { prover, open: openGate } = gatedProver();
    const { leader } = await setUp({ clock: new FakeClock() }, prover);
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    leader.assign(assignment);
    await leader.until(() => leader.of('acknowledgeTask').length === 1, 'the duplicate is acknowledged');
    openGate();
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    await new Promise((resolve) => setTimeout(resolve, 50));
    leader.assign(assignment);
    await leader.until(() => leader.of('acknowledgeTask').length === 2, 'the duplicate is acknowledged');
    await new Promise((resolve) => setTimeout(resolve, 50));
    assert.equal(prover.statements.length, 1);
    assert.equal(leader.completions.length, 1);
  });

  it('for a slow task, the worker sends one start report and no separate acknowledgement', async () => {
    const { prover, open: openGate } = gatedProver();
    const clock = new FakeClock();
    const { leader } = await setUp({ clock }, prover);
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => prover.active === 1, 'proving has started');
    await clock.advance(1_000);
    await leader.until(() => leader.of('startTask').length === 1, 'the start report arrives');
    openGate();
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    const [notice] = leader.of<{ lease: Lease }>('startTask');
    assert.deepEqual(notice?.lease, assignment.lease);
    assert.deepEqual([leader.of('startTask').length, leader.of('acknowledgeTask').length], [1, 0]);
  });

  it('a task completes even if the coordinator never responds to the start report', async () => {
    const { prover, open: openGate } = gatedProver();
    const { leader } = await setUp({}, prover);
    leader.injectFault = (name) =>
      name === 'startTask' ? 'hang' : name === 'acknowledgeTask' ? new Error('lost') : undefined;
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.of('startTask').length === 1, 'the start report arrives');
    openGate();
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
  });

  it('assignments beyond the slots and the spare slot are acknowledged and queued', async () => {
    const { prover, open: openGate } = gatedProver();
    const { leader, worker } = await setUp({ concurrency: 2 }, prover);
    for (let i = 0; i < 3; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 3, 'the spare slot is in use');
    assert.match(healthLines(worker.state()).join('\n'), /State +active.*Slots +3 of 2 in use/s);
    for (let i = 0; i < 4; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(
      () => leader.of('acknowledgeTask').length >= 4 && prover.active === 3,
      'the queued tasks are acknowledged',
    );
    assert.deepEqual([worker.state().running, worker.state().queued], [3, 4]);
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 1, 'more heartbeats arrive');
    assert.equal(leader.heartbeats.at(-1)?.heldLeases.length, 7);
    openGate();
    await leader.until(() => leader.completions.length === 7, 'all proofs are reported');
    assert.equal(prover.activeMax, 3);
  });

  it('a worker does not acknowledge assignments that arrive while its task queue is full [mutant:worker-queue-unbounded]', async () => {
    const { prover } = gatedProver();
    const clock = new FakeClock();
    const { leader, worker } = await setUp({ concurrency: 1, queueMax: 2, clock }, prover);
    for (let i = 0; i < 6; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => prover.active === 2, 'proving has started');
    await clock.advance(1_000);
    await leader.until(() => leader.of('acknowledgeTask').length >= 2, 'the queued tasks are acknowledged');
    assert.deepEqual([leader.of('acknowledgeTask').length, worker.state().queued], [2, 2]);
    assert.equal(prover.statements.length, 2);
  });

  it('a worker offers the slots that its prover needs, and keeps its assignments when it needs fewer', async () => {
    const { prover, open } = gatedProver();
    const { leader, worker } = await setUp({ concurrency: 2, queueMax: 1 }, prover);
    const offer = async (slots: number): Promise<void> => {
      Object.assign(prover, { slots });
      await leader.until(() => leader.heartbeats.at(-1)?.slots === slots, `the worker offers ${slots} slots`);
    };
    const assign = (epoch: number): void => {
      const lease = { ...assignmentFor('w1', circuit).lease, epoch: BigInt(epoch) };
      leader.assign(assignmentFor('w1', circuit, undefined, lease));
    };
    await offer(9);
    for (let epoch = 1; epoch <= 6; epoch++) assign(epoch);
    await leader.until(() => prover.active === 6, 'six proofs are running');
    await offer(2);
    // The leader sent these before it learned of the change.
    for (const epoch of [7, 8]) assign(epoch);
    await leader.until(() => worker.state().queued === 2, 'the late assignments are queued');
    leader.endStreams();
    await leader.until(() => leader.of('registerWorker').length === 2, 'the worker has registered again');
    assert.equal(leader.of<{ slots: number }>('registerWorker')[1]?.slots, 8);
    open();
  });

  it("a worker passes each task's owner to the prover, and shows the shares of its GPU and its threads", async () => {
    const prover = Object.assign(fakeProver(), { backend: 'webgpu' });
    const { proveMerkle } = prover;
    prover.proveMerkle = async (...args) => ({ ...(await proveMerkle(...args)), backend: args[2]?.owner ?? '' });
    const { leader, worker } = await setUp({}, prover);
    for (const ownerTag of ['webgpu', 'wasm', 'webgpu', 'webgpu'])
      leader.assign({ ...assignmentFor('w1', circuit), ownerTag });
    await leader.until(() => worker.state().proofs_completed === 4, 'the proofs are accepted');
    assert.match(healthLines(worker.state()).join('\n'), /^Shares +GPU 75%, threads 25%$/m);
  });

  it("a worker's closing rate covers all of its proofs, and no idle time", async () => {
    const clock = new FakeClock();
    const { leader, prover, worker } = await setUp({ clock });
    prover.onProve = () => clock.advance(250);
    assert.doesNotMatch(closingLines(worker.state()).join('\n'), /Rate/);
    for (const proofs of [1, 2]) {
      leader.assign(assignmentFor('w1', circuit));
      await leader.until(() => leader.completions.length === proofs, 'the proof is reported');
      await clock.advance(500);
    }
    await leader.until(() => worker.state().proofs_completed === 2, 'the proofs are accepted');
    assert.match(closingLines(worker.state()).join('\n'), /^Rate +240 proofs\/min while working$/m);
  });

  it('an invalid assignment is reported as a failure and does not affect the next one', async () => {
    const { leader, prover } = await setUp();
    const poison = assignmentFor('w1', circuit, fakeStatement(3));
    leader.assign(poison);
    await leader.until(() => leader.failures.length === 1, 'the failure was reported');
    assert.equal(leader.failures[0]?.code, 'invalid_request');
    assert.deepEqual(leader.failures[0]?.lease, poison.lease);
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the next task is proved');
    assert.equal(prover.statements.length, 1);
  });

  it('a worker ignores an empty assignment, an assignment for another worker, and a message of an unknown kind', async () => {
    const { leader } = await setUp({ clock: new FakeClock() });
    leader.assign({ ...assignmentFor('w1', circuit), items: [] });
    leader.assign(assignmentFor('w2', circuit));
    leader.send(undefined);
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the valid assignment is proved');
    assert.deepEqual([leader.completions.length, leader.of('acknowledgeTask').length], [1, 0]);
    assert.equal(leader.failures.length, 0);
  });
});

describe('proving failures', () => {
  const cases: readonly [string, unknown, string][] = [
    ['an incorrect Merkle path', new ZkraftError('wrong_path', 'another root'), 'wrong_path'],
    ['a crashed prover thread', new ZkraftError('prover_crashed', 'died'), 'prover_crashed'],
    ['an abort that the worker did not request', new ZkraftError('prover_aborted', 'gone'), 'prover_crashed'],
    ['an unexpected exception', new TypeError('leaf 777 is odd'), 'internal'],
  ];
  for (const [cause, thrown, code] of cases) {
    it(`a worker reports ${cause} as ${code}`, async () => {
      const prover = fakeProver();
      prover.onProve = async () => {
        throw thrown;
      };
      const { leader, worker } = await setUp({}, prover);
      leader.assign(assignmentFor('w1', circuit));
      await leader.until(() => leader.failures.length === 1, 'the failure was reported');
      assert.equal(leader.failures[0]?.code, code);
      assert.equal(worker.state().running, 0);
    });
  }

  it('when a task exceeds its assigned timeout, the worker aborts the task, reports prover_timeout and frees the slot [mutant:assignment-time-unbounded]', async () => {
    const { prover } = gatedProver();
    const { leader, worker } = await setUp({ concurrency: 1 }, prover);
    leader.assign({ ...assignmentFor('w1', circuit), timeoutMs: 60n });
    await leader.until(() => leader.failures.length === 1, 'the failure was reported');
    assert.equal(leader.failures[0]?.code, 'prover_timeout');
    assert.deepEqual([worker.state().running, prover.active], [0, 0]);
  });

  it('a worker applies its own task timeout if that is shorter than the timeout in the assignment', async () => {
    const { prover } = gatedProver();
    const { leader } = await setUp({ 'worker.task_timeout': 60 }, prover);
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.failures.length === 1, 'the failure was reported');
    assert.equal(leader.failures[0]?.code, 'prover_timeout');
  });
});

describe('lease revocation', () => {
  for (const how of ['cancelled', 'dropped', 'not kept'] as const) {
    it(`running and queued tasks stop without a report when their leases are ${how} by the leader`, async () => {
      const { prover } = gatedProver();
      const { leader, worker } = await setUp({ concurrency: 1 }, prover);
      const assignments = [0, 1, 2].map(() => assignmentFor('w1', circuit));
      for (const assignment of assignments) leader.assign(assignment);
      await leader.until(
        () => prover.active === 2 && worker.state().queued === 1,
        'two tasks are running and one is queued',
      );
      if (how === 'dropped') leader.drop = assignments.map(({ lease }) => lease);
      else if (how === 'cancelled') {
        for (const { lease } of assignments) leader.send({ $case: 'cancellation', value: { lease, reason: 'user' } });
      } else {
        leader.keep = () => [];
        leader.endStreams();
      }
      await leader.until(() => prover.active === 0 && worker.state().queued === 0, 'all tasks have stopped');
      await leader.until(() => leader.heartbeats.at(-1)?.heldLeases.length === 0, 'heartbeats list no leases');
      assert.deepEqual([leader.completions.length, leader.failures.length], [0, 0]);
    });
  }

  it('cancelling one lease does not stop another attempt at the same task', async () => {
    const { prover } = gatedProver();
    const { leader } = await setUp({ concurrency: 2 }, prover);
    const first = assignmentFor('w1', circuit);
    const second = assignmentFor('w1', circuit, fakeStatement(4), {
      ...first.lease,
      attempt: 2,
      epoch: first.lease.epoch + 50n,
    });
    leader.assign(first);
    leader.assign(second);
    await leader.until(() => prover.active === 2, 'both were running');
    leader.send({ $case: 'cancellation', value: { lease: first.lease, reason: 'expired' } });
    await leader.until(() => prover.active === 1, 'one attempt has stopped');
    const before = leader.heartbeats.length;
    await leader.until(() => leader.heartbeats.length > before + 1, 'more heartbeats arrive');
    assert.deepEqual(leader.heartbeats.at(-1)?.heldLeases, [second.lease]);
  });
});

describe('circuit downloads', () => {
  it('concurrent tasks share one circuit download, which is then cached', async () => {
    const artifacts = memoryArtifacts();
    const { leader } = await setUp({ artifacts }, fakeProver());
    for (let i = 0; i < 4; i += 1) leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 4, 'all tasks are proved');
    assert.equal(leader.of('fetchArtifact').length, 4, 'manifest, vkey, wasm and zkey once each; no r1cs');
    assert.deepEqual(artifacts.stored.get(circuit.zkeyDigest), circuit.blobs.get(circuit.zkeyDigest));
  });

  it("a finished task's circuit is removed from a full cache to make room for another circuit", async () => {
    const artifacts = memoryArtifacts();
    const { leader } = await setUp({ artifacts, 'worker.cache_bytes_max': 300_000 });
    const other = fakeCircuit(9);
    for (const [digest, blob] of other.blobs) leader.blobs.set(digest, blob);
    for (const [i, used] of [circuit, other, circuit].entries()) {
      leader.assign(assignmentFor('w1', used));
      await leader.until(() => leader.completions.length > i, 'the proof is reported');
      const keys = [circuit.zkeyDigest, other.zkeyDigest].filter((digest) => artifacts.stored.has(digest));
      assert.deepEqual(keys, [used.zkeyDigest]);
    }
  });

  it('a cached circuit is not downloaded', async () => {
    const artifacts = memoryArtifacts();
    for (const [digest, blob] of circuit.blobs) artifacts.stored.set(digest, blob);
    const { leader } = await setUp({ artifacts });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    assert.equal(leader.of('fetchArtifact').length, 0);
  });

  it('a circuit download resumes after an interruption and restarts after corruption', async () => {
    const { leader } = await setUp();
    leader.chunkBytes = 32 * 1024;
    let cuts = 0;
    let corrupted = 0;
    leader.onChunk = (chunk, offset, digest) => {
      if (digest !== circuit.zkeyDigest) return chunk;
      if (offset === 64 * 1024 && cuts++ === 0) return 'cut';
      if (offset === 96 * 1024 && corrupted++ === 0) return chunk.map((byte, i) => (i === 7 ? byte ^ 4 : byte));
      return chunk;
    };
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    const offsets = leader
      .of<{ digest: Uint8Array; offset: bigint }>('fetchArtifact')
      .filter(({ digest }) => Buffer.from(digest).toString('hex') === circuit.zkeyDigest)
      .map(({ offset }) => Number(offset));
    assert.deepEqual(offsets, [0, 64 * 1024, 0]);
  });

  it('a task for an unknown circuit fails with download_failed, and later tasks still run', async () => {
    const { leader } = await setUp();
    leader.assign(assignmentFor('w1', fakeCircuit(9)));
    await leader.until(() => leader.failures.length === 1, 'the failure was reported');
    assert.equal(leader.failures[0]?.code, 'download_failed');
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the next task is proved');
  });

  it('a task fails with invalid_request if the downloaded manifest is not for the circuit that the assignment names', async () => {
    const { leader } = await setUp();
    leader.assign(assignmentFor('w1', { ...circuit, circuitId: 'merkle-20', depth: 20 }));
    await leader.until(() => leader.failures.length === 1, 'the failure was reported');
    assert.equal(leader.failures[0]?.code, 'invalid_request');
  });

  it('a corrupt file in the circuit cache is downloaded again', async () => {
    const artifacts = memoryArtifacts();
    for (const [digest, blob] of circuit.blobs) artifacts.stored.set(digest, blob);
    artifacts.stored.set(circuit.zkeyDigest, new Uint8Array(10));
    const { leader } = await setUp({ artifacts });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
    assert.equal(leader.of('fetchArtifact').length, 1);
    assert.deepEqual(artifacts.stored.get(circuit.zkeyDigest), circuit.blobs.get(circuit.zkeyDigest));
  });

  it('a worker starts even if a cached manifest is unreadable', async () => {
    const artifacts = memoryArtifacts();
    artifacts.stored.set(circuit.digest, new Uint8Array(10));
    const { leader } = await setUp({ artifacts });
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the proof is reported');
  });

  it('cancelling a task during its circuit download does not fail the next task', async () => {
    const { leader, worker } = await setUp();
    let stalled = false;
    leader.injectFault = (name) => {
      if (name === 'fetchArtifact') stalled = true;
      return undefined;
    };
    leader.onChunk = () => 'cut';
    const assignment = assignmentFor('w1', circuit);
    leader.assign(assignment);
    await leader.until(() => stalled, 'the download began');
    leader.send({ $case: 'cancellation', value: { lease: assignment.lease, reason: 'user' } });
    await leader.until(() => worker.state().running === 0, 'the task has stopped');
    leader.onChunk = (chunk) => chunk;
    leader.assign(assignmentFor('w1', circuit));
    await leader.until(() => leader.completions.length === 1, 'the next task is proved');
  });
});

describe('worker logging', () => {
  it('a worker logs a task with its ID and its request ID, and logs neither leaf values nor the worker token', async () => {
    const dir = temporaryDirectory('log');
    const file = join(dir, 'worker.log');
    const secret = 918273645546372819n;
    const logger = createLogger({ level: 'trace', format: 'json', output: file });
    const { leader, worker, prover } = await setUp({ logger, access: () => ({ workerToken: 'hush-hush-token' }) });
    const valid = assignmentFor('w1', circuit, fakeStatement(4, 1, secret));
    leader.assign(valid);
    prover.onProve = async ({ path }) => {
      if (path.leafIndex === 2) throw new TypeError(`cannot convert ${path.leaf}`);
    };
    leader.assign(assignmentFor('w1', circuit, fakeStatement(4, 2, secret)));
    await leader.until(
      () => leader.completions.length === 1 && leader.failures.length === 1,
      'both tasks are reported',
    );
    await worker.close();
    const text = await readFile(file, 'utf8');
    await rm(dir, { recursive: true });
    const lines = text
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as Record<string, unknown>);
    const taskLines = lines.filter(({ task_id }) => task_id === valid.lease.taskId);
    assert.ok(lines.some(({ exception, frames }) => exception === 'TypeError' && /onProve/.test(String(frames))));
    assert.ok(taskLines.length >= 4, 'accepted, proving, proved, acknowledged');
    assert.ok(taskLines.every(({ request_id }) => request_id === 'req-1'));
    for (const hidden of [String(secret), secret.toString(16), 'hush-hush-token']) assert.ok(!text.includes(hidden));
  });
});
