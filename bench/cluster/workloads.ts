/** The tasks that `bench cluster` submits: leaves of a stored tree, or the inputs of the user's circuit. */
import { randomInt, randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import type { CircuitInput, Client, SubmittedTask } from '../../src/client/index.ts';
import { plural, readJsonFile } from '../../src/common/index.ts';
import { element } from '../circuits/fixtures.ts';
import { type BenchContext, CleanUpError } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { Params } from '../harness/report.ts';

export interface Workload {
  readonly name: string;
  /** Most tasks in one batch. */
  readonly batchMax: number;
  submitTask(signal: AbortSignal): Promise<SubmittedTask>;
  submitBatch(size: number, signal: AbortSignal): Promise<SubmittedTask>;
}

/** What a run proves. */
export interface Subject {
  readonly circuit: string;
  /** The sizes on which the rate depends. */
  readonly facts?: Params;
  /** The slowest workload comes first. */
  readonly workloads: readonly [Workload, ...Workload[]];
  readonly note: string;
}

/** The limits of a job's batches. */
const BATCH = { tasks: 500, bytes: 512 * 1024 };
const LEAVES_MAX = 2 ** 16;
const CREATE_MS_MAX = 10_000;
const DELETE_MS_MAX = 20_000;
const COMMON_FIELDS = { fresh: true, metadata: { source: 'bench' } };

/**
 * Returns the signal for requests that create a task or a tree. The clean-up needs the IDs in their responses, so they
 * get some time to finish after `signal` aborts.
 */
export function creationSignal(signal: AbortSignal): AbortSignal {
  const late = new AbortController();
  const abortLater = () => setTimeout(() => late.abort(signal.reason), CREATE_MS_MAX).unref();
  signal.addEventListener('abort', abortLater, { once: true });
  return late.signal;
}

/**
 * Draws the leaves of a random batch. The gateway orders a batch so that consecutive items have the most similar paths.
 * The leaves of a small batch would be further apart than in a job, and share less work. A small batch is therefore drawn
 * from an equally small part of the tree.
 */
export function randomLeaves(size: number, leaves: number): number[] {
  const span = Math.ceil((leaves * size) / BATCH.tasks);
  const first = randomInt(leaves - span + 1);
  return Array.from({ length: size }, () => first + randomInt(span));
}

/** Runs `body` with the workloads of a new stored tree, and then deletes the tree. */
export async function withTree<Result>(
  client: Client,
  { circuit, depth }: { readonly circuit: string; readonly depth: number },
  { signal, onProgress }: Pick<BenchContext, 'signal' | 'onProgress'>,
  body: (subject: Subject) => Promise<Result>,
): Promise<Result> {
  const leaves = Math.min(LEAVES_MAX, 2 ** depth);
  const name = `bench-${randomUUID()}`;
  onProgress(0, `storing a tree of ${plural(leaves, 'leaf', 'leaves')}`);
  signal.throwIfAborted();
  const { tree_id } = await client.createTree({ name, depth }, { signal: creationSignal(signal) });
  let [items, adjacent] = [0, 0];
  const itemOf = (leaf_index = 0) => ({ leaf_index, external_hash: `${element(`external hash ${items++}`)}` });
  const request = { tree_id, ...COMMON_FIELDS };
  const workloadOf = (name: string, draw: (size: number) => number[]): Workload => ({
    name,
    batchMax: BATCH.tasks,
    submitTask: (signal) => client.submitMerkleTask({ ...request, ...itemOf(draw(1)[0]) }, { signal }),
    submitBatch: (size, signal) => client.submitMerkleBatch({ ...request, items: draw(size).map(itemOf) }, { signal }),
  });
  try {
    const values = Array.from({ length: leaves }, (_, i) => element(`leaf ${i}`));
    await client.importLeaves(tree_id, values, { signal });
    return await body({
      circuit,
      facts: { leaves },
      workloads: [
        workloadOf('random leaves', (size) => randomLeaves(size, leaves)),
        workloadOf('adjacent leaves', (size) => Array.from({ length: size }, () => adjacent++ % leaves)),
      ],
      note: `The stored tree had ${plural(leaves, 'leaf', 'leaves')}. Proofs share the work for the common part of their paths, so adjacent leaves are the best case, and random leaves of a larger tree are slower.`,
    });
  } finally {
    await client.deleteTree(tree_id, { signal: AbortSignal.timeout(DELETE_MS_MAX) }).catch((cause: unknown) => {
      const remedy = `cancel any tasks with the metadata source=bench, and run zkraft trees rm ${name}`;
      throw new CleanUpError('bench_failed', `the benchmark could not delete its tree ${name}`, { cause, remedy });
    });
  }
}

/** Returns the workload of a registered circuit, whose tasks take the inputs in turn. */
export function registeredSubject(client: Client, circuit: string, inputs: readonly CircuitInput[]): Subject {
  let tasks = 0;
  const nextInput = () => inputs[tasks++ % inputs.length] ?? {};
  const inputBytes = inputs.reduce((most, input) => Math.max(most, JSON.stringify(input).length), 1);
  const request = { circuit_id: circuit, ...COMMON_FIELDS };
  const workload: Workload = {
    name: 'your inputs',
    batchMax: Math.min(BATCH.tasks, Math.ceil(BATCH.bytes / inputBytes)),
    submitTask: (signal) => client.submitProof({ ...request, input: nextInput() }, { signal }),
    submitBatch: (size, signal) =>
      client.submitProof({ ...request, inputs: Array.from({ length: size }, nextInput) }, { signal }),
  };
  const note = `The tasks took the ${plural(inputs.length, 'input')} in turn. Proofs of similar inputs share work, so the rate holds for inputs that differ as much as these.`;
  return { circuit, workloads: [workload], note };
}

/** Reads the file of `--input`. Throws `usage` if an input follows itself, because its proof would be unrealistically fast. */
export async function readInputs(path = ''): Promise<CircuitInput[]> {
  const parsed = await Promise.resolve(path)
    .then(readJsonFile)
    .catch(() => undefined);
  const inputs: CircuitInput[] = Array.isArray(parsed) ? parsed : [];
  if (inputs.length === 0 || inputs.some((input, i) => isDeepStrictEqual(input, inputs[(i + 1) % inputs.length])))
    throw usage('input', 'must be a file with a JSON array of two or more inputs, all different, of at most 64 MiB');
  return inputs;
}
