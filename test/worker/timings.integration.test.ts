/** Tests the stages that a worker reports, on a simulated clock, and the IDs in its log. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { pino } from 'pino';
import type { ProveTimings } from '../../src/prover/types.ts';
import { WORKER_STAGES, type WorkerTimings } from '../../src/tasks/index.ts';
import { assignmentFor, fakeProver, fakeStatement, itemFor, loadFakeCircuit } from '../support/worker-fixtures.ts';
import { circuit, coordinatorWithCircuit, registeredWorker } from './support.ts';

const NONE: WorkerTimings = { queue: 0, download: 0, load: 0, witness: 0, proof: 0, verification: 0 };

/** Starts a worker on whose clock only `delays` pass. `timingsOf` gives the prover's figures for a leaf. */
async function setUp(delays: WorkerTimings, timingsOf?: (leafIndex: number) => Partial<ProveTimings>) {
  let nowMs = 0;
  const clock = { nowMs: () => nowMs, after: () => () => undefined };
  const leader = await coordinatorWithCircuit();
  leader.onChunk = (chunk, offset, digest) => {
    if (digest === circuit.zkeyDigest && offset === 0) nowMs += delays.download;
    return chunk;
  };
  const prover = fakeProver();
  const { proveMerkle } = prover;
  prover.proveMerkle = async (artifacts, statement, options) => {
    const { queue: queueMs, witness: witnessMs, proof: proveMs, verification: verifyMs } = delays;
    const leafIndex = 'path' in statement ? statement.path.leafIndex : 0;
    const timings = { queueMs, witnessMs, proveMs, verifyMs, ...timingsOf?.(leafIndex) };
    nowMs += Object.values(timings).reduce((sum, ms) => sum + ms);
    return { ...(await proveMerkle(artifacts, statement, options)), timings };
  };
  const lines: Record<string, unknown>[] = [];
  await registeredWorker(leader, {
    clock,
    prover,
    logger: pino({ level: 'debug' }, { write: (line) => void lines.push(JSON.parse(line)) }),
    loadCircuit: async (...args) => {
      nowMs += delays.load;
      return await loadFakeCircuit(...args);
    },
  });
  const prove = async (assignment = assignmentFor('w1', circuit)): Promise<void> => {
    const proofs = leader.completions.length + assignment.items.length;
    leader.assign(assignment);
    await leader.until(() => leader.completions.length === proofs, 'the proofs are reported');
  };
  return { leader, lines, prove };
}

for (const stage of WORKER_STAGES) {
  test(`a delay in the stage ${stage} is reported under that stage alone`, async () => {
    const delays = { ...NONE, [stage]: 700 };
    const { leader, prove } = await setUp(delays);
    await prove();
    await prove();
    // The second task finds the circuit loaded.
    assert.deepEqual(leader.reportTimings, [delays, { ...delays, download: 0, load: 0 }]);
  });
}

test("the prover's wait for its key is part of load", async () => {
  const { leader, prove } = await setUp({ ...NONE, queue: 20 }, () => ({ loadMs: 300 }));
  await prove();
  assert.deepEqual(leader.reportTimings, [{ ...NONE, queue: 20, load: 300 }]);
});

test('quick proofs are reported with their mean, also if they need several messages', async () => {
  const { leader, prove } = await setUp(NONE, (leafIndex) => ({ proveMs: 4 * leafIndex }));
  const assignment = assignmentFor('w1', circuit);
  const itemAt = (i: number) =>
    itemFor({ ...assignment.lease, taskId: randomUUID() }, fakeStatement(4, i < 30 ? 1 : 3));
  await prove({ ...assignment, items: Array.from({ length: 60 }, (_, i) => itemAt(i)) });
  assert.ok(leader.reportTimings.length > 1);
  // On average, a task waits for 176 ms of earlier proofs.
  for (const timings of leader.reportTimings) assert.deepEqual(timings, { ...NONE, queue: 176, proof: 8 });
});

test("each log line about a task has the task's ID and its trace ID, and one has the level info", async () => {
  const { lines, prove } = await setUp(NONE);
  const { items, ...assignment } = assignmentFor('w1', circuit);
  await prove({ ...assignment, items: items.map((item) => ({ ...item, traceId: 'ab'.repeat(16) })) });
  const aboutTask = lines.filter((line) => line.request_id !== undefined);
  assert.ok(aboutTask.some(({ level }) => level === 30));
  for (const line of aboutTask)
    assert.deepEqual([line.task_id, line.trace_id], [assignment.lease.taskId, 'ab'.repeat(16)]);
});
