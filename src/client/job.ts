/**
 * Proves many rows on a network as one resumable job: a bounded pipeline of batches whose results stream to disk.
 *
 * A batch's idempotency key consists of the job's ID, the pass, and the batch's offset and size. A resumed job
 * repeats the submissions whose results are incomplete, and the gateway responds with the existing batches.
 *
 * The first batch determines the circuit version. All later batches request that version, so one verification key
 * covers the whole job even if the circuit's key is rotated.
 */
import { randomUUID } from 'node:crypto';
import { sha256Hex, ZkraftError } from '../common/index.ts';
import type { BatchItem, PathSelector, ProveBody, TaskOrBatch, Tree, UsedTree } from './api-types.ts';
import { JobDirectory, type JobPass, type JobResult } from './job-files.ts';
import {
  bindItems,
  bindTemplate,
  checkRows,
  type RowRequest,
  type RowSource,
  type Rows,
  type Template,
} from './job-rows.ts';
import { cancelled } from './transport.ts';
import type { Client, SubmittedTask, TreeSource, WriteOptions } from './types.ts';
import { checkInteger, jsonOf, leafLines } from './values.ts';

/**
 * Default number of rows per batch. This value is half of the smallest allowed `server.pending_tasks_max`, so that one
 * batch can be queued while another is being proved.
 */
const BATCH_ROWS = 500;
/**
 * Maximum JSON size of a batch of several rows. Any such batch is within the gateway's limits on the size of a body,
 * on its number of values and on the encoded inputs, whatever the gateway's settings.
 */
const BATCH_BYTES_MAX = 512 * 1024;
/** Size that each path adds to a row, for the values that the gateway puts in place of its references. */
const PATH_BYTES = 512;
const BATCHES_MAX = 8;
/** Number of rows that the gateway must reject before the job attributes an error to the template. */
const SAMPLE_ROWS = 10;
/** Maximum time that an aborted job spends on cancelling its batches. */
const CANCEL_MS = 10_000;

/** How the gateway's errors name an item of a batch, and what each list is called in a template. */
const ITEM_FIELD = /\b(inputs|paths|expected_public_signals|items)\[(\d+)\]/g;
const TEMPLATE_FIELDS: Readonly<Record<string, string>> = { inputs: 'input', items: 'item' };

type SharedFields = Pick<ProveBody, 'priority' | 'circuit_version' | 'metadata'>;

interface JobRequest extends SharedFields {
  /** The output directory. If the directory holds an earlier run of the same job, that job is resumed. */
  readonly out: string;
}

export interface RowsJobRequest extends JobRequest {
  readonly circuit_id: string;
  /** The request of each row, in which `rowRef` stands for a value of the row. `readTemplate` reads one from a file. */
  readonly template: Template;
  readonly rows: RowSource;
}

export type ItemsJobRequest = JobRequest &
  TreeSource & {
    /** The items, or the path of a row file with the columns `external_hash` and either `leaf_index` or `key`. */
    readonly items: string | Iterable<BatchItem>;
  };

export interface JobOptions {
  /** Aborting stops the job and cancels its unfinished batches. The job can still be resumed. */
  readonly signal?: AbortSignal;
  /** Maximum rows per batch, 1 to 1000. Default 500. A resumed job keeps its original batch size. */
  readonly batchRows?: number;
  /** Maximum number of submitted batches whose results are not yet written, 1 to 100. Default 8. */
  readonly batchesMax?: number;
  readonly onProgress?: (progress: { readonly proved: number; readonly total: number }) => void;
}

export interface JobSummary {
  readonly total: number;
  /** Number of rows that have a proof, including rows proved in earlier runs. */
  readonly proved: number;
  /** Numbers of the rows that failed, from 0. Running the job again retries them. */
  readonly failed: readonly number[];
  /** The version that the job chose of each stored tree for which the request names no version or root. */
  readonly trees: readonly UsedTree[];
  /** Path of `results.jsonl`, which has one line per row in row order. */
  readonly resultsPath: string;
}

/** Replaces a tree's name with its ID, and adds the job's version of the tree unless a version or root is named. */
type Pin = <At extends Pick<PathSelector, 'tree_id' | 'version' | 'root'>>(at: At) => At;

/** What distinguishes one kind of job from another. */
interface JobKind<Item> {
  readonly rows: Rows<Item>;
  /** The fields other than the rows and the shared fields that must stay the same between runs. */
  readonly identity: unknown;
  /** The ID or name of each stored tree, with true if the job chooses the tree's version. */
  readonly trees: ReadonlyMap<string, boolean>;
  readonly pathsPerRow: number;
  submit(items: Item[], pin: Pin, shared: SharedFields & { fresh: true }, call: WriteOptions): Promise<SubmittedTask>;
}

/**
 * Proves a registered circuit once for each row, with one version of each tree and of the circuit, and writes
 * `results.jsonl` and `verification_key.json` to `request.out`. All rows are checked first; a bad row rejects with
 * `invalid_input` before anything is submitted or written.
 *
 * After the gateway has responded once, the job retries indefinitely if the gateway is unavailable or reports a rate
 * limit or the pending task limit. Failed rows do not reject the promise; see `JobSummary.failed`.
 *
 * @example
 * const template = {
 *   paths: { member: { tree_id: 'members', leaf_index: rowRef('#') } },
 *   input: { secret: rowRef('secret'), siblings: ref('member', 'siblings') },
 * };
 * await proveRows(client, { circuit_id: 'claim', template, rows: 'members.csv', out: './job' });
 */
export async function proveRows(
  client: Client,
  request: RowsJobRequest,
  options: JobOptions = {},
): Promise<JobSummary> {
  const { circuit_id, template } = request;
  const trees = new Map<string, boolean>();
  const kind: JobKind<RowRequest> = {
    rows: await checkRows(request.rows, 'rows', (table) => bindTemplate(template, table, trees), options.signal),
    identity: [circuit_id, template],
    trees,
    pathsPerRow: Object.keys(template.paths ?? {}).length,
    submit(items, pin, shared, call) {
      const paths = items.map(({ paths = {} }) =>
        Object.fromEntries(Object.entries(paths).map(([name, path]) => [name, pin(path)])),
      );
      const batch = {
        inputs: items.map((item) => item.input),
        paths: template.paths && paths,
        expected_public_signals:
          template.expected_public_signals && items.map((item) => item.expected_public_signals ?? []),
      };
      return client.submitProof({ circuit_id, ...shared, ...batch }, call);
    },
  };
  return await runJob(client, kind, request, options);
}

/** Like `proveRows`, but proves leaves or keys of one tree with its built-in circuit. Only keys need the `leaves` scope. */
export async function proveItems(
  client: Client,
  request: ItemsJobRequest,
  options: JobOptions = {},
): Promise<JobSummary> {
  const { tree_id, version, leaves, depth } = request;
  const kind: JobKind<BatchItem> = {
    rows: await checkRows(request.items, 'items', bindItems, options.signal),
    identity: [tree_id, version, depth, leafLines(leaves ?? [], 0)],
    trees: new Map(tree_id === undefined ? [] : [[tree_id, version === undefined]]),
    pathsPerRow: 1,
    submit(items, pin, shared, call) {
      const source: TreeSource = tree_id === undefined ? { leaves, depth } : pin({ tree_id, version });
      return client.submitMerkleBatch({ ...source, ...shared, items }, call);
    },
  };
  return await runJob(client, kind, request, options);
}

async function runJob<Item>(client: Client, kind: JobKind<Item>, request: JobRequest, options: JobOptions) {
  const { signal, batchRows = BATCH_ROWS, batchesMax = BATCHES_MAX, onProgress } = options;
  checkInteger(batchRows, 'batchRows', 1, 1000);
  checkInteger(batchesMax, 'batchesMax', 1, 100);
  const { count: total, digest } = kind.rows;
  // Unlike the later requests, this one has a retry limit, so that a wrong URL is reported promptly.
  await client.identity({ signal });
  const current = new Map<string, Tree>();
  for (const name of kind.trees.keys()) current.set(name, await client.getTree(name, { signal }));

  const job = await JobDirectory.open(request.out, total, {
    rows: digest,
    request: sha256Hex(jsonOf(kind.identity)),
    metadata: sha256Hex(jsonOf(Object.entries(request.metadata ?? {}).sort())),
    ...Object.fromEntries([...current].map(([name, { tree_id }]) => [`tree ${name}`, tree_id])),
  });
  try {
    if (job.pins.key !== undefined) await job.pin({ key: request.circuit_version ?? job.pins.key });
    await job.pin({ job_id: randomUUID(), batch_rows: batchRows, ...job.pins });
    const trees = new Map<string, UsedTree>();
    for (const [name, { tree_id, version, root }] of current) {
      if (!kind.trees.get(name)) continue;
      const chosen = JSON.stringify({ tree_id, version, root: root ?? undefined });
      await job.pin({ [tree_id]: chosen, ...job.pins });
      trees.set(tree_id, JSON.parse(String(job.pins[tree_id])));
    }
    const pin: Pin = (at) => {
      const { tree_id } = current.get(at.tree_id) as Tree;
      return {
        ...at,
        tree_id,
        version: at.version ?? (at.root === undefined ? trees.get(tree_id)?.version : undefined),
      };
    };
    const report = (): void => onProgress?.({ proved: job.proved, total });
    report();
    await job
      .run((pass) => provePass({ client, job, kind, pin, request, batchesMax, signal, report }, pass))
      .catch(async (thrown: unknown) => {
        const hasTasks = job.pins.key !== undefined;
        if (!hasTasks && !signal?.aborted) await job.discard();
        const { code, message, field = 'version' } = ZkraftError.from(thrown);
        if (!hasTasks || code !== 'tree_version_not_found') throw thrown;
        const remedy = `A job cannot change its tree version. The results so far are in ${job.resultsPath}; start a new job in another directory, and raise trees.version_retention if jobs take longer than that`;
        throw new ZkraftError(code, `${message}. ${remedy}`, { field });
      });
    const { proved, failed, resultsPath } = job;
    return { total, proved, failed, trees: [...trees.values()], resultsPath };
  } finally {
    job.close();
  }
}

interface Pipeline<Item> {
  readonly client: Client;
  readonly job: JobDirectory;
  readonly kind: JobKind<Item>;
  readonly pin: Pin;
  readonly request: JobRequest;
  readonly batchesMax: number;
  readonly signal: AbortSignal | undefined;
  readonly report: () => void;
}

/** Consecutive rows of a pass. `offset` is the place of the first one in `JobPass.rows`. */
interface Group<Item> {
  readonly offset: number;
  readonly members: { readonly row: number; readonly item: Item }[];
}

interface Batch {
  readonly offset: number;
  readonly size: number;
  /** Task ID of the batch, or undefined if the gateway rejected every row of the batch. */
  readonly taskId: string | undefined;
  /** The failures of the rows that the gateway rejected, by row number. */
  readonly rejected: ReadonlyMap<number, JobResult>;
}

/** Divides a pass into batches, and yields those that lack results. Every run divides a pass in the same way. */
async function* groupsOf<Item>({ job, kind }: Pipeline<Item>, pass: JobPass): AsyncGenerator<Group<Item>, void> {
  let group: Group<Item> = { offset: 0, members: [] };
  let bytes = 0;
  for await (const member of kind.rows.read(pass.rows)) {
    const rowBytes = jsonOf(member.item).length + kind.pathsPerRow * PATH_BYTES;
    const size = group.members.length;
    if (size === job.pins.batch_rows || (size > 0 && bytes + rowBytes > BATCH_BYTES_MAX)) {
      if (group.offset + size > pass.done) yield group;
      group = { offset: group.offset + size, members: [] };
      bytes = 0;
    }
    group.members.push(member);
    bytes += rowBytes;
  }
  yield group;
}

/** Describes the gateway's rejection of one item of a batch in the terms of the template. Rethrows any other error. */
function rejectionOf(thrown: unknown) {
  const { code, message, field = '' } = ZkraftError.from(thrown);
  const [item] = field.matchAll(ITEM_FIELD);
  if (item?.index !== 0) throw thrown;
  const rename = (text: string): string => text.replaceAll(ITEM_FIELD, (_, list) => TEMPLATE_FIELDS[list] ?? list);
  return { index: Number(item[2]), code, error: rename(message), field: rename(field) };
}

async function provePass<Item>(pipeline: Pipeline<Item>, pass: JobPass): Promise<void> {
  const { client, job, kind, pin, request, batchesMax, signal, report } = pipeline;
  const retriesMax = Number.POSITIVE_INFINITY;
  // Submissions do not use the caller's signal: an aborted job needs their responses to cancel the batches.
  const submitting = new AbortController();
  const aborted = new Promise<never>((_, reject) => {
    if (signal?.aborted) reject(cancelled(signal));
    signal?.addEventListener('abort', () => reject(cancelled(signal)), { signal: submitting.signal });
  });
  aborted.catch(() => {});
  /** The codes and fields of the errors that are known to affect only some rows. */
  const rowFaults = new Set<string>();

  const circuitVersion = () => job.pins.key?.toString() ?? request.circuit_version;

  function send(items: Item[], idempotencyKey: string): Promise<SubmittedTask> {
    if (signal?.aborted) throw cancelled(signal);
    const shared = {
      priority: request.priority,
      metadata: request.metadata,
      // A repeated submission must equal the original request. If the job's first batch was submitted without a
      // circuit version, omit the version again for that batch.
      circuit_version: idempotencyKey === job.pins.unversioned_batch ? undefined : circuitVersion(),
      // Without `fresh`, two jobs could share a batch, and one job could then cancel the other's rows.
      fresh: true as const,
    };
    return kind.submit(items, pin, shared, { signal: submitting.signal, retriesMax, idempotencyKey });
  }

  async function submit({ offset, members }: Group<Item>, previous: Promise<unknown> | undefined): Promise<Batch> {
    // Submit one batch at a time, so that the network proves the batches in the order in which the job reads them.
    await previous;
    const batch = { offset, size: members.length, rejected: new Map<number, JobResult>() };
    for (let first = members[0]; first !== undefined; first = members[0]) {
      const idempotencyKey = `${job.pins.job_id}-${pass.name}-${offset}-${members.length}`;
      const items = members.map(({ item }) => item);
      try {
        const { task_id: taskId } = await send(items, idempotencyKey);
        if (job.pins.key === undefined) await pinKey(taskId, idempotencyKey, first.row);
        return { ...batch, taskId };
      } catch (thrown) {
        // One row that cannot be proved, such as an absent leaf, makes the gateway reject the whole batch. Record that
        // row as failed and submit the others. The tree versions are pinned, so a resumed job repeats the same steps.
        const { index, code, error, field } = rejectionOf(thrown);
        const [member] = members.splice(index, 1);
        if (member === undefined) throw thrown;
        // The gateway reports the first item that fails a check, so an error of every row is reported for item 0.
        if (index === 0 && !rowFaults.has(code + field) && (await rejectsOtherRows(member.item))) {
          const remedy =
            job.pins.key === undefined
              ? ' (the job proved nothing; check the template, the columns and the trees)'
              : '';
          throw new ZkraftError(
            code,
            `the gateway rejected row ${member.row} and a sample of the other rows: ${error}${remedy}`,
            { field },
          );
        }
        rowFaults.add(code + field);
        batch.rejected.set(member.row, { code, error });
      }
    }
    return { ...batch, taskId: undefined };
  }

  /**
   * Returns whether the gateway also rejects a row that it accepted earlier or, if there is none, evenly spaced rows of
   * the job. Each row is sent ahead of `rejected`, so that the request fails either way and creates no task.
   */
  async function rejectsOtherRows(rejected: Item): Promise<boolean> {
    const spacing = (kind.rows.count - 1) / (SAMPLE_ROWS - 1);
    const spaced = new Set(Array.from({ length: SAMPLE_ROWS }, (_, i) => Math.round(i * spacing)));
    const sample = job.pins.accepted_row === undefined ? [...spaced] : [Number(job.pins.accepted_row)];
    for await (const { item } of kind.rows.read(sample)) {
      const rejection = await send([item, rejected], randomUUID()).then(() => undefined, rejectionOf);
      if (rejection?.index !== 0) return false;
    }
    return true;
  }

  /** Saves the verification key of the job's first batch, and records that batch in `job.json`. */
  async function pinKey(taskId: string, idempotencyKey: string, row: number): Promise<void> {
    const call = { signal: submitting.signal, retriesMax };
    const { circuit_id, circuit_version } = await client.getTask<TaskOrBatch>(taskId, call);
    await job.writeJson('verification_key.json', await client.verificationKey(circuit_id, circuit_version, call));
    const unversioned = circuitVersion() === undefined && { unversioned_batch: idempotencyKey };
    await job.pin({ key: circuit_version, accepted_row: row, ...unversioned });
  }

  /** Yields the results of a batch from position `first`. */
  async function* resultsOf(taskId: string, first: number): AsyncGenerator<JobResult, undefined> {
    let next = first;
    const after = first === 0 ? {} : { after: first - 1 };
    for await (const result of client.batchResults(taskId, { signal, timeoutMs: Number.POSITIVE_INFINITY, ...after })) {
      if (result.position !== next++) return;
      yield { ...result, taskId: result.task_id, publicSignals: result.public_signals };
    }
  }

  async function collect({ offset, size, taskId, rejected }: Batch): Promise<void> {
    const from = Math.max(offset, pass.done);
    const received = pass.rows.slice(offset, from).filter((row) => !rejected.has(row)).length;
    const results = taskId === undefined ? undefined : resultsOf(taskId, received);
    for (const row of pass.rows.slice(from, offset + size)) {
      const result = rejected.get(row) ?? (await results?.next())?.value;
      pass.append(result ?? { code: 'task_not_found', error: `batch ${taskId} has no result for this row` });
      report();
    }
  }

  async function cancel(batch: Promise<Batch>): Promise<void> {
    const { taskId } = await batch;
    if (taskId !== undefined) await client.cancelTask(taskId, { signal: submitting.signal });
  }

  const batches: Promise<Batch>[] = [];
  async function collectOldest(): Promise<void> {
    await collect(await Promise.race([aborted, batches[0] as Promise<Batch>]));
    batches.shift();
  }

  try {
    for await (const group of groupsOf(pipeline, pass)) {
      const batch = submit(group, batches.at(-1));
      batch.catch(() => {});
      if (batches.push(batch) === batchesMax) await collectOldest();
    }
    while (batches.length > 0) await collectOldest();
  } finally {
    if (signal?.aborted) {
      const timer = setTimeout(() => submitting.abort(), CANCEL_MS);
      await Promise.allSettled(batches.map(cancel));
      clearTimeout(timer);
    }
    submitting.abort();
  }
}
