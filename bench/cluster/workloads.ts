/** The tasks that `bench cluster` submits: leaves of a stored tree, or the inputs or rows of the user's circuit. */
import { randomInt, randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import { batchOf, checkTemplateRows } from '../../src/client/job/job.ts';
import {
  type CircuitInput,
  type Client,
  readTemplate,
  type SubmitOptions,
  type SubmittedTask,
} from '../../src/client/node.ts';
import { plural, readJsonFile, sha256Hex } from '../../src/common/index.ts';
import { element } from '../circuits/fixtures.ts';
import { type BenchContext, CleanUpError } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { Params } from '../harness/report.ts';

export interface Workload {
  readonly name: string;
  /** Most tasks in one batch. */
  readonly batchMax: number;
  /** Chooses the next task, and returns the function that submits it. */
  nextTask(): (user: Client, options: SubmitOptions) => Promise<SubmittedTask>;
  submitBatch(size: number, signal: AbortSignal): Promise<SubmittedTask>;
}

/** What a run proves. */
export interface Subject {
  readonly circuit: string;
  /** Undefined if the benchmark generates the inputs. */
  readonly inputDigest?: string;
  /** The sizes on which the rate depends. */
  readonly facts?: Params;
  /** The slowest workload comes first. */
  readonly workloads: readonly [Workload, ...Workload[]];
  readonly note: string;
}

/** The limits of a job's batches. */
const BATCH = { tasks: 500, bytes: 512 * 1024 };
const LEAVES_MAX = 2 ** 16;
/** Number of a file's rows that a run holds in memory. */
const ROWS_MAX = 5_000;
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
    nextTask() {
      const task = { ...request, ...itemOf(draw(1)[0]) };
      return (user, options) => user.submitMerkleTask(task, options);
    },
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

/** The user's requests for a registered circuit. */
export interface Requests {
  /** The first one stands for the fields that all of them have. */
  readonly items: readonly [Request, ...Request[]];
  readonly name: string;
  /** SHA-256 of the file of inputs, or of the template and the values of its rows. */
  readonly digest: string;
}

type Request = Parameters<typeof batchOf>[1][number];

/** Returns the workload of a registered circuit, whose tasks take the requests in turn. */
export function registeredSubject(client: Client, circuit: string, { items, name, digest }: Requests): Subject {
  let tasks = 0;
  const next = (): Request => items[tasks++ % items.length] ?? items[0];
  const itemBytes = items.reduce((most, item) => Math.max(most, JSON.stringify(item).length), 1);
  const request = { circuit_id: circuit, ...COMMON_FIELDS };
  const workload: Workload = {
    name: `your ${name}s`,
    batchMax: Math.min(BATCH.tasks, Math.ceil(BATCH.bytes / itemBytes)),
    nextTask() {
      const task = { ...request, ...next() };
      return (user, options) => user.submitProof(task, options);
    },
    submitBatch: (size, signal) =>
      client.submitProof({ ...request, ...batchOf(items[0], Array.from({ length: size }, next)) }, { signal }),
  };
  const note = `The tasks took ${plural(items.length, name)} in turn. Proofs of similar inputs share work, so the figures hold for inputs that differ as much as these.`;
  return { circuit, inputDigest: digest, workloads: [workload], note };
}

/** Whether there are requests, and none follows itself, in which case its proof would be unrealistically fast. */
const areVaried = (items: readonly Request[]): items is Requests['items'] =>
  items.length > 0 && !items.some((item, i) => isDeepStrictEqual(item, items[(i + 1) % items.length]));

/** Reads the file of `--input`. */
export async function readInputs(path = ''): Promise<Requests> {
  const parsed = await Promise.resolve(path)
    .then(readJsonFile)
    .catch(() => undefined);
  const items = Array.isArray(parsed) ? parsed.map((input: CircuitInput) => ({ input })) : [];
  if (!areVaried(items))
    throw usage('input', 'must be a file with a JSON array of two or more inputs, all different, of at most 64 MiB');
  return { items, name: 'input', digest: sha256Hex(await readFile(path)) };
}

/**
 * Reads the files of `--template` and `--rows`. Users do not arrive in the order of a file, whose neighbouring rows can
 * share most of their work. The result therefore has the requests of rows from all over the file, in random order.
 */
export async function readRows(templatePath: string, rowsPath: string, signal: AbortSignal): Promise<Requests> {
  const template = await readTemplate(templatePath);
  const rows = await checkTemplateRows(template, rowsPath, new Map(), { signal });
  const count = Math.min(rows.count, ROWS_MAX);
  const numbers = Array.from({ length: count }, (_, i) => Math.floor((i * rows.count) / count));
  const byText = new Map<string, Request>();
  for await (const { item } of rows.read(numbers)) byText.set(sha256Hex(JSON.stringify(item)), item);
  // The order of the digests is random, and the same in every run.
  const items = [...byText].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, item]) => item);
  if (!areVaried(items)) throw usage('rows', 'must have two or more rows that give different requests');
  return { items, name: 'row', digest: sha256Hex(sha256Hex(await readFile(templatePath)) + rows.digest) };
}
