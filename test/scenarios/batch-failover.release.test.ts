/** Kills a worker and then the leader during a large batch, while a client streams the results. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type BatchResult, createClient, type VerificationKey } from '../../src/client/index.ts';
import { createProver } from '../../src/prover/index.ts';
import { naiveLevels, oraclePoseidon } from '../support/merkle-circuits.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { type Network, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { until } from './probes.ts';

const SIZE = 1_000;
const DEPTH = 10;
const LEAVES = Array.from({ length: 1_000 }, (_, i) => BigInt(i + 1) ** 3n);
const EXTERNAL_HASH = 7n;
/** Sampling interval for verification with snarkjs: one proof in this many. Every proof is also verified by zkraft. */
const BY_SNARKJS_ONE_IN = 10;
const TIMEOUT_MS = 15 * 60_000;

/** A lease on one task or on a chunk (several tasks of a batch), reconstructed from the task event history. */
interface Lease {
  readonly worker: string;
  readonly tasks: number;
  /** Number of this lease's tasks that were later reassigned. */
  readonly retried: number;
}

/** Query that groups assignments by the log entry that granted the lease. */
const LEASES = `
SELECT worker_id AS worker, count(*)::int AS tasks,
       count(*) FILTER (WHERE EXISTS (
         SELECT FROM task_history later
         WHERE later.task_id = task_history.task_id AND later.kind = 'assigned' AND later.attempt > task_history.attempt
       ))::int AS retried
FROM task_history WHERE kind = 'assigned' GROUP BY generation, log_index, worker_id ORDER BY generation, log_index`;

describe('batch during worker and leader failures', () => {
  it('when a worker and then the leader are killed, every batch item completes exactly once and at most one chunk is retried', async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const options = { report, depths: [DEPTH], coordinators: RELAXED_TIMEOUTS, workers: { 'zkp-backend': 'wasm' } };
    const { results, leases, causes, completions, elapsedMs, states, loggedErrors } = await withNetwork(
      options,
      proveThroughKills,
    );
    assert.deepEqual(
      results.map(({ position, leaf_index: leafIndex, status }) => [position, leafIndex, status]),
      Array.from({ length: SIZE }, (_, i) => [i, i, 'completed']),
    );
    assert.deepEqual(completions, { tasks: SIZE, events: SIZE }, 'a proof was accepted twice');
    const lost = leases.filter(({ retried }) => retried > 0);
    report(`${SIZE} proofs in ${(elapsedMs / 1_000).toFixed(1)} s, under ${leases.length} leases`);
    report(`tasks per lease: ${leases.map(({ tasks }) => tasks).join(' ')}`);
    report(
      `retried: ${lost.map(({ worker, tasks, retried }) => `${retried} of ${tasks} of ${worker}`).join(', ') || 'none'}`,
    );
    assert.ok(leases.length < SIZE / 3, 'the leases must average more than three batch items each');
    assert.ok(lost.length <= 1, `more than the killed worker's chunk was retried: ${JSON.stringify(causes)}`);
    assert.deepEqual(states.violations, []);
    assert.deepEqual(loggedErrors, []);
  });
});

async function proveThroughKills(network: Network) {
  const startedMs = performance.now();
  const client = createClient({ url: network.gatewayUrl, retry: { retriesMax: 100, capMs: 1_000 } });
  const leafIndices = Array.from({ length: SIZE }, (_, i) => i);
  const request = { leaves: LEAVES, leaf_indices: leafIndices, depth: DEPTH, external_hash: EXTERNAL_HASH };
  const { task_id: taskId } = await client.submitMerkleBatch(request);
  const reading = readAll(client.batchResults(taskId, { timeoutMs: TIMEOUT_MS }));
  reading.catch(() => {});
  const done = async (): Promise<number> => {
    const [row] = await network.query<{ completed: number }>('SELECT completed FROM batches WHERE id = $1', [taskId]);
    return row?.completed ?? 0;
  };
  await until('a third of the batch is completed', async () => (await done()) >= SIZE / 3, TIMEOUT_MS);
  await network.component('worker-1').kill();
  await network.component('worker-1').start();
  await until('half of the batch is completed', async () => (await done()) >= SIZE / 2, TIMEOUT_MS);
  const healths = await network.health();
  const leader = COORDINATORS[healths.findIndex((node) => node?.raft.is_leader === true)];
  assert.ok(leader, 'the cluster has no leader');
  await network.component(leader).kill();
  await network.component(leader).start();
  const results = await reading;
  const elapsedMs = performance.now() - startedMs;
  await verifyAll(results, await client.verificationKey(`merkle-${DEPTH}`));
  const [completions] = await network.query<{ tasks: number; events: number }>(
    `SELECT count(DISTINCT task_id)::int AS tasks, count(*)::int AS events FROM task_history WHERE kind = 'completed'`,
  );
  const causes = await network.query(
    `SELECT DISTINCT worker_id, message FROM task_history WHERE kind = 'retry_scheduled'`,
  );
  return { results, elapsedMs, completions, causes, leases: await network.query<Lease>(LEASES) };
}

/** Verifies each proof against the root computed by circomlibjs and the requested external hash. */
async function verifyAll(results: readonly BatchResult[], key: VerificationKey): Promise<void> {
  const root = naiveLevels(await oraclePoseidon(), LEAVES, DEPTH).at(-1)?.[0];
  const publicSignals = [String(root), String(EXTERNAL_HASH)];
  const claims = results.map(({ proof, public_signals: signals, leaf_index: leafIndex }) => {
    assert.ok(proof, `leaf ${leafIndex} has no proof`);
    assert.deepEqual(signals, publicSignals, `leaf ${leafIndex}`);
    return { proof, publicSignals };
  });
  await using verifier = await createProver({ backend: 'wasm', threads: 1 });
  assert.deepEqual(await verifier.verifyBatch(key as never, claims as never), []);
  for (const { proof } of claims.filter((_, i) => i % BY_SNARKJS_ONE_IN === 0)) {
    assert.ok(await snarkjsVerify(key as never, publicSignals, proof as never));
  }
}

async function readAll(results: AsyncIterable<BatchResult>): Promise<BatchResult[]> {
  const read: BatchResult[] = [];
  for await (const result of results) read.push(result);
  return read;
}
