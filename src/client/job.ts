/**
 * Proves many items on a network as one resumable job: a bounded pipeline of batches whose results stream to disk.
 *
 * A batch's idempotency key consists of the job's ID, the pass, and the batch's offset and size. A resumed job
 * repeats the submissions whose results are incomplete, and the gateway responds with the existing batches.
 *
 * The first batch determines the circuit version. All later batches request that version, so one verification key
 * covers the whole job even if the circuit's key is rotated.
 */
import { randomUUID } from 'node:crypto';
import { sha256Hex, ZkraftError } from '../common/index.ts';
import type { BatchItem, TaskOrBatch } from './api-types.ts';
import { JobDirectory, type JobItem, type JobPass, type JobResult, parseItem, readItems } from './job-files.ts';
import { cancelled } from './transport.ts';
import type { Client, TreeSource } from './types.ts';
import { checkInteger, leafLines } from './values.ts';

/**
 * Default number of items per batch. This value is half of the smallest allowed `server.pending_tasks_max`, so that one
 * batch can be queued while another is being proved.
 */
const BATCH_ITEMS = 500;
const BATCHES_MAX = 8;
/** Maximum time that an aborted job spends on cancelling its batches. */
const CANCEL_MS = 10_000;

/** Returns the `field` of the gateway's error for an item whose leaf cannot be proved. */
const itemField = (position: number): string => `items[${position}].leaf_index`;

export type JobRequest = TreeSource & {
  /** The items, or the path of an item file (see `readItems`). */
  readonly items: string | Iterable<BatchItem>;
  /** The output directory. If the directory holds an earlier run of the same job, `proveItems` resumes that job. */
  readonly out: string;
  readonly priority?: number | undefined;
  /** Digest of the circuit version that the job must use. */
  readonly circuit_version?: string | undefined;
};

export interface JobOptions {
  /** Aborting stops the job and cancels its unfinished batches. The job can still be resumed. */
  readonly signal?: AbortSignal;
  /** Items per batch, 1 to 1000. Default 500. A resumed job keeps its original batch size. */
  readonly batchItems?: number;
  /** Maximum number of submitted batches whose results are not yet written, 1 to 100. Default 8. */
  readonly batchesMax?: number;
  readonly onProgress?: (progress: { readonly proved: number; readonly total: number }) => void;
}

export interface JobSummary {
  readonly total: number;
  /** Number of items that have a proof, including items proved in earlier runs. */
  readonly proved: number;
  /** Positions of the items that failed. Running the job again retries them. */
  readonly failed: readonly number[];
  /** The Merkle root of the proofs, or undefined if the gateway rejected every item. */
  readonly root: string | undefined;
  /** ID of the stored tree, if the job uses a stored tree. `version` is the tree version that all proofs use. */
  readonly tree_id?: string;
  readonly version?: number;
  /** Path of `results.jsonl`, which has one line per item in item order. */
  readonly resultsPath: string;
}

/**
 * Proves all items against one tree version and writes `results.jsonl` and `verification_key.json` to `request.out`.
 * After the gateway has responded once, the job retries indefinitely if the gateway is unavailable or reports a rate
 * limit or the pending task limit. Failed items do not reject the promise; see `JobSummary.failed`.
 */
export async function proveItems(client: Client, request: JobRequest, options: JobOptions = {}): Promise<JobSummary> {
  const { signal, batchItems = BATCH_ITEMS, batchesMax = BATCHES_MAX, onProgress } = options;
  checkInteger(batchItems, 'batchItems', 1, 1000);
  checkInteger(batchesMax, 'batchesMax', 1, 100);
  const items =
    typeof request.items === 'string'
      ? await readItems(request.items)
      : Array.from(request.items, (item, i) => parseItem(item.leaf_index, item.external_hash, `items[${i}]`));
  if (items.length === 0) throw new ZkraftError('invalid_request', 'items must not be empty', { field: 'items' });

  // Validate the request before `job.json` is written, so that the caller can correct an invalid request and reuse the
  // directory.
  const { source, size } = await resolveSource(client, request, signal);
  const outside = items.findIndex(({ leaf_index }) => leaf_index >= size);
  if (outside >= 0) {
    const message = `leaf_index of item ${outside} must be below the tree's size of ${size}`;
    throw new ZkraftError('invalid_leaf_index', message, { field: 'items' });
  }
  const job = await JobDirectory.open(request.out, items, {
    tree: source.tree_id ?? sha256Hex(JSON.stringify([source.depth, leafLines(source.leaves, 0)])),
    ...(request.version === undefined ? {} : { version: request.version }),
  });
  try {
    if (job.pins.key !== undefined) await job.pin({ key: request.circuit_version ?? job.pins.key });
    const version = source.version === undefined ? undefined : { version: source.version };
    await job.pin({ job_id: randomUUID(), batch_items: batchItems, ...version, ...job.pins });
    const tree =
      source.tree_id === undefined ? undefined : { tree_id: source.tree_id, version: Number(job.pins.version) };
    const shared = { ...(tree ?? source), priority: request.priority, circuit_version: request.circuit_version };
    const report = (): void => onProgress?.({ proved: job.proved, total: items.length });
    report();
    await job.run((pass) => provePass({ client, job, items, shared, batchesMax, signal, report }, pass));
    const { proved, failed, resultsPath } = job;
    return { total: items.length, proved, failed, root: job.pins.root?.toString(), ...tree, resultsPath };
  } finally {
    job.close();
  }
}

/**
 * Returns the tree source and the tree's size. Always sends a request with the client's default retry limit, so that a
 * wrong URL is reported promptly.
 */
async function resolveSource(
  client: Client,
  request: TreeSource,
  signal: AbortSignal | undefined,
): Promise<{ source: TreeSource; size: number }> {
  if (request.tree_id === undefined) {
    await client.circuits({ signal });
    return { source: { leaves: request.leaves, depth: request.depth }, size: request.leaves.length };
  }
  const { tree_id, version, size } = await client.getTree(request.tree_id, { signal });
  if (request.version !== undefined) checkInteger(request.version, 'version', 0, version);
  return { source: { tree_id, version }, size };
}

interface Pipeline {
  readonly client: Client;
  readonly job: JobDirectory;
  readonly items: readonly JobItem[];
  /** The request fields that all batches have in common. */
  readonly shared: TreeSource & Pick<JobRequest, 'priority' | 'circuit_version'>;
  readonly batchesMax: number;
  readonly signal: AbortSignal | undefined;
  readonly report: () => void;
}

interface Batch {
  /** Task ID of the batch, or undefined if the gateway rejected every item of the batch. */
  readonly taskId: string | undefined;
  /** The failures of the items that the gateway rejected, by position in the job. */
  readonly rejected: ReadonlyMap<number, JobResult>;
}

async function provePass(pipeline: Pipeline, pass: JobPass): Promise<void> {
  const { client, job, items, shared, batchesMax, signal, report } = pipeline;
  const batchItems = Number(job.pins.batch_items);
  const retriesMax = Number.POSITIVE_INFINITY;
  // Submissions do not use the caller's signal: an aborted job needs their responses to cancel the batches.
  const submitting = new AbortController();
  const aborted = new Promise<never>((_, reject) => {
    if (signal?.aborted) reject(cancelled(signal));
    signal?.addEventListener('abort', () => reject(cancelled(signal)), { signal: submitting.signal });
  });
  aborted.catch(() => {});

  async function submit(offset: number, previous: Promise<unknown> | undefined): Promise<Batch> {
    // Submit one batch at a time, so that the network proves the batches in the order in which the job reads them.
    await previous;
    const positions = pass.positions.slice(offset, offset + batchItems);
    const rejected = new Map<number, JobResult>();
    while (positions.length > 0) {
      if (signal?.aborted) throw cancelled(signal);
      const idempotencyKey = `${job.pins.job_id}-${pass.name}-${offset}-${positions.length}`;
      const circuit_version = job.pins.key?.toString() ?? shared.circuit_version;
      const request = {
        ...shared,
        // A repeated submission must equal the original request. If the job's first batch was submitted without a
        // circuit version, omit the version again for that batch.
        circuit_version: idempotencyKey === job.pins.unversioned_batch ? undefined : circuit_version,
        items: positions.map((position) => items[position] as JobItem),
        // Without `fresh`, two jobs could share a batch, and one job could then cancel the other's items.
        fresh: true,
      };
      try {
        const call = { signal: submitting.signal, retriesMax, idempotencyKey };
        const { task_id: taskId } = await client.submitMerkleBatch(request, call);
        if (job.pins.key === undefined) {
          await pinKey(taskId, circuit_version === undefined ? { unversioned_batch: idempotencyKey } : {});
        }
        return { taskId, rejected };
      } catch (thrown) {
        // One item that cannot be proved, such as a removed leaf, makes the gateway reject the whole batch. Record that
        // item as failed and submit the others. The tree version is pinned, so a resumed job repeats the same steps.
        const { code, message, field } = ZkraftError.from(thrown);
        const index = positions.findIndex((_, i) => field === itemField(i));
        const position = positions[index];
        if (position === undefined || (code !== 'invalid_leaf' && code !== 'invalid_leaf_index')) throw thrown;
        positions.splice(index, 1);
        rejected.set(position, { code, error: message.replace(itemField(index), itemField(position)) });
      }
    }
    return { taskId: undefined, rejected };
  }

  /**
   * Saves the verification key of the job's first batch, and records that batch's circuit version and `pins` in
   * `job.json`.
   */
  async function pinKey(taskId: string, pins: Readonly<Record<string, string>>): Promise<void> {
    const call = { signal: submitting.signal, retriesMax };
    const { circuit_id, circuit_version } = await client.getTask<TaskOrBatch>(taskId, call);
    await job.writeJson('verification_key.json', await client.verificationKey(circuit_id, circuit_version, call));
    await job.pin({ key: circuit_version, ...pins });
  }

  /**
   * Yields the results of a batch from position `first`, after checking that the batch has the job's Merkle root and
   * circuit version.
   */
  async function* resultsOf(taskId: string, first: number): AsyncGenerator<JobResult, undefined> {
    const { merkle_root = '', circuit_version } = await client.getTask<TaskOrBatch>(taskId, { signal, retriesMax });
    await job.pin({ root: merkle_root, key: circuit_version });
    let next = first;
    const after = first === 0 ? {} : { after: first - 1 };
    for await (const result of client.batchResults(taskId, { signal, timeoutMs: Number.POSITIVE_INFINITY, ...after })) {
      if (result.position !== next++) return;
      yield { ...result, taskId: result.task_id, publicSignals: result.public_signals };
    }
  }

  async function collect({ taskId, rejected }: Batch, offset: number): Promise<void> {
    const from = Math.max(offset, pass.done);
    const received = pass.positions.slice(offset, from).filter((position) => !rejected.has(position)).length;
    const results = taskId === undefined ? undefined : resultsOf(taskId, received);
    for (const position of pass.positions.slice(from, offset + batchItems)) {
      const result = rejected.get(position) ?? (await results?.next())?.value;
      pass.append(result ?? { code: 'task_not_found', error: `batch ${taskId} has no result for this item` });
      report();
    }
  }

  async function cancel(batch: Promise<Batch>): Promise<void> {
    const { taskId } = await batch;
    if (taskId !== undefined) await client.cancelTask(taskId, { signal: submitting.signal });
  }

  const batches: Promise<Batch>[] = [];
  try {
    let nextOffset = pass.done - (pass.done % batchItems);
    for (let offset = nextOffset; offset < pass.positions.length; offset += batchItems) {
      for (; batches.length < batchesMax && nextOffset < pass.positions.length; nextOffset += batchItems) {
        const batch = submit(nextOffset, batches.at(-1));
        batch.catch(() => {});
        batches.push(batch);
      }
      await collect(await Promise.race([aborted, batches[0] as Promise<Batch>]), offset);
      batches.shift();
    }
  } finally {
    if (signal?.aborted) {
      const timer = setTimeout(() => submitting.abort(), CANCEL_MS);
      await Promise.allSettled(batches.map(cancel));
      clearTimeout(timer);
    }
    submitting.abort();
  }
}
