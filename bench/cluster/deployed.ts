/**
 * `zkraft bench cluster --url`: the latency and throughput of real tasks on a running network. It acts as an ordinary
 * client, so it injects no faults and registers nothing. docs/guides/bench.md describes the method.
 */
import { isDeepStrictEqual } from 'node:util';
import type { BatchResult, Client, SubmittedTask, TaskOrBatch, VerificationKey } from '../../src/client/index.ts';
import { plural } from '../../src/common/index.ts';
import { createProver } from '../../src/prover/internal.ts';
import { element } from '../circuits/fixtures.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import { duration, type Findings, formatNumber, type Row } from '../harness/report.ts';
import { interleave, significant, timingOf } from '../harness/statistics.ts';
import type { Options } from '../options.ts';
import { readInputs } from './proving.ts';

const RUNS = 5;
const SECONDS = 15;
const LEAVES_MAX = 256;
const BACKLOG = { first: 8, growthMax: 8, max: 20_000 };
/** A backlog that ends within a few times the latency of one task may not have occupied all workers. */
const LATENCIES_MIN = 10;
const BACKLOG_MS_MAX = 120 * 60_000;
const CANCEL_MS_MAX = 20_000;
const COMMON_FIELDS = { fresh: true, metadata: { source: 'bench' } };

interface Workload {
  readonly circuit: string;
  readonly note: string;
  /** Submits the inputs with these numbers: one as a task, and more as a batch. */
  submit(numbers: readonly number[]): Promise<SubmittedTask>;
}

export async function deployed(client: Client, options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  const { runs = RUNS, seconds = SECONDS, batch } = options;
  const { signal, onProgress } = context;
  const { circuit, note, submit } = await workloadOf(client, options, signal);
  const unfinished = new Set<string>();
  const completed: TaskOrBatch[] = [];
  let submitted = 0;

  /** Submits `count` tasks, and returns the time until all are proved. */
  async function prove(count: number, fraction: number, stage: string): Promise<number> {
    // The reason for the first wait tells if the network cannot prove at all. Later waits are the benchmark's own doing.
    const onUpdate = ({ waiting_reason: reason }: TaskOrBatch): void =>
      onProgress(fraction, reason && completed.length === 0 ? `${stage}: ${reason}` : stage);
    const wait = async (taskId: string): Promise<void> => {
      const timeout = count > 1 && { timeoutMs: BACKLOG_MS_MAX };
      const task = await client.waitForTask<TaskOrBatch>(taskId, { signal, onUpdate, ...timeout });
      unfinished.delete(taskId);
      if (task.status !== 'completed') throw notProved(task);
      completed.push(task);
    };
    const startMs = performance.now();
    // One submission and one wait run at a time, which suits the gateway's separate rate limits for the two.
    let waiting = Promise.resolve();
    let hasFailed = false;
    for (let left = count; left > 0 && !hasFailed; left -= batch) {
      signal.throwIfAborted();
      // A submission is never aborted, because its ID is needed to cancel it.
      const { task_id: taskId } = await submit(Array.from({ length: Math.min(batch, left) }, () => submitted++));
      unfinished.add(taskId);
      waiting = waiting.then(() => wait(taskId));
      waiting.catch(() => (hasFailed = true));
    }
    await waiting;
    return performance.now() - startMs;
  }

  try {
    const [singles = []] = await interleave([() => prove(1, 0, 'proving single tasks')], 1, runs);
    const latency = timingOf(singles);
    const targetMs = Math.max(1_000 * seconds, LATENCIES_MIN * latency.wall_ms);
    const rows: Row[] = [];
    let [elapsedMs, rate] = [0, 0];
    for (let count: number | undefined = options.tasks ?? BACKLOG.first; count !== undefined; ) {
      const name = plural(count, 'task');
      elapsedMs = await prove(count, 0.2 + (0.4 * elapsedMs) / targetMs, `proving a backlog of ${name}`);
      rate = significant((1_000 * count) / elapsedMs);
      rows.push({ name, figures: { proofs_per_s: rate, elapsed_ms: significant(elapsedMs) } });
      count = options.tasks === undefined ? nextBacklog(count, elapsedMs, targetMs) : undefined;
    }
    onProgress(0.9, 'verifying the proofs');
    const verified = await verifyAll(client, completed, signal);
    const [backlogTitle, singleTitle] = [`a backlog of ${circuit} tasks`, `a single ${circuit} task`];
    return {
      headline: { subject: backlogTitle, figure: `${formatNumber(rate)} proofs/s` },
      beside: { subject: singleTitle, figure: duration(latency.wall_ms) },
      results: [
        { title: backlogTitle, params: { circuit, batch }, rows },
        { title: singleTitle, params: { circuit, runs }, rows: [{ name: 'submission to proof', figures: latency }] },
      ],
      notes: [
        `The machine named above is the client. It verified all ${plural(verified, 'proof')}. Other tasks on the network lower the rate.`,
        note,
      ],
    };
  } finally {
    const deadline = AbortSignal.timeout(CANCEL_MS_MAX);
    for (const taskId of [...unfinished].reverse())
      await client.cancelTask(taskId, { signal: deadline }).catch(() => {});
  }
}

/** Returns the size of the next backlog, or undefined if the last one took long enough. */
export function nextBacklog(count: number, elapsedMs: number, targetMs: number): number | undefined {
  if (elapsedMs >= targetMs || count >= BACKLOG.max) return undefined;
  // Aim beyond the target, because a larger backlog is usually proved at a higher rate.
  return Math.min(BACKLOG.max, Math.ceil(count * Math.min(BACKLOG.growthMax, (1.5 * targetMs) / elapsedMs)));
}

async function workloadOf(client: Client, options: Options<'cluster'>, signal: AbortSignal): Promise<Workload> {
  const found =
    options.circuit === undefined
      ? (await client.circuits({ signal }))
          .filter(({ circuit_type, status }) => circuit_type === 'merkle' && status === 'ready')
          .sort((a, b) => Math.abs((a.depth ?? 0) - 20) - Math.abs((b.depth ?? 0) - 20))[0]
      : await client.getCircuit(options.circuit, undefined, { signal });
  if (found?.circuit_type === 'merkle') {
    if (options.input !== undefined) throw usage('input', 'requires --circuit with the ID of a registered circuit');
    const { circuit_id: circuit, depth = 1 } = found;
    const leaves = Array.from({ length: Math.min(LEAVES_MAX, 2 ** depth) }, (_, i) => `${element(`leaf ${i}`)}`);
    const itemOf = (i = 0) => ({ leaf_index: i % leaves.length, external_hash: `${element(`external hash ${i}`)}` });
    const request = { leaves, depth, ...COMMON_FIELDS };
    return {
      circuit,
      note: 'A backlog proves adjacent leaves of one tree, whose proofs share much of their work.',
      submit: (numbers) =>
        numbers.length === 1
          ? client.submitMerkleTask({ ...request, ...itemOf(numbers[0]) })
          : client.submitMerkleBatch({ ...request, items: numbers.map(itemOf) }),
    };
  }
  if (found?.circuit_type !== 'custom')
    throw usage('circuit', 'must name a registered circuit or a Merkle membership circuit; see zkraft circuits ls');
  const inputs = options.input === undefined ? [] : await readInputs(options.input);
  const inputOf = (i = 0) => inputs[i % inputs.length] ?? {};
  // A proof that follows one of the same input is unrealistically fast.
  if (inputs.length === 0 || inputs.some((input, i) => isDeepStrictEqual(input, inputOf(i + 1))))
    throw usage('input', 'must be a file with a JSON array of two or more inputs, all different');
  const request = { circuit_id: found.circuit_id, ...COMMON_FIELDS };
  return {
    circuit: found.circuit_id,
    note: `The tasks take the ${plural(inputs.length, 'input')} in turn.`,
    submit: (numbers) =>
      client.submitProof(
        numbers.length === 1
          ? { ...request, input: inputOf(numbers[0]) }
          : { ...request, inputs: numbers.map(inputOf) },
      ),
  };
}

const notProved = ({ task_id, status, error }: TaskOrBatch | BatchResult) =>
  failure(`task ${task_id} was not proved: ${error ?? status}`);

/** Returns the number of proofs. Rejects with `bench_failed` if one is missing or invalid. */
async function verifyAll(client: Client, tasks: readonly TaskOrBatch[], signal: AbortSignal): Promise<number> {
  await using prover = await createProver({ threads: 1 });
  const keys = new Map<string, VerificationKey>();
  let verified = 0;
  for (const task of tasks) {
    const { task_id: taskId, circuit_id: id, circuit_version: version } = task;
    const key = keys.get(version) ?? (await client.verificationKey(id, version, { signal }));
    keys.set(version, key);
    const claims = [];
    for await (const item of task.size === undefined ? [task] : client.batchResults(taskId, { signal })) {
      if (item.status !== 'completed') throw notProved(item);
      claims.push({ proof: item.proof, publicSignals: item.public_signals });
    }
    if ((await prover.verifyBatch(key, claims, { signal })).length > 0)
      throw failure(`task ${taskId} has an invalid proof`);
    verified += claims.length;
  }
  return verified;
}
