/**
 * Proves many rows on a network as one resumable job: a bounded pipeline of batches whose results stream to disk.
 *
 * A batch's idempotency key consists of the job's ID, the pass, and the batch's offset and size. A resumed job
 * repeats the submissions whose results are incomplete, and the gateway responds with the existing batches.
 *
 * The first batch determines the circuit version. All later batches request that version, so one verification key
 * covers the whole job even if the circuit's key is rotated. Each run compares the job's versions with the network's
 * current ones, so that old proofs are never reported as the answer to a request for current ones.
 */
import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { type ErrorCode, pickSetupStatus, setupLabel, untilAborted, ZkraftError } from '../common/core/index.ts';
import { checkSynced, type Row, type RowTable } from '../common/inputs/index.ts';
import { sha256Hex } from '../common/node/index.ts';
import type { BatchItem, Circuit, PathSelector, ProveBody, TaskOrBatch, Tree, UsedTree } from './api-types.ts';
import { JobDirectory, type JobFailure, type JobPass, type JobResult, RESTART } from './job-files.ts';
import {
  bindItems,
  bindTemplate,
  checkRows,
  type RowRequest,
  type RowSource,
  type Rows,
  type Template,
  TreeUse,
} from './job-rows.ts';
import { cancelled } from './transport.ts';
import type { CallOptions, Client, SubmittedTask, TreeSource, WriteOptions } from './types.ts';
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
/** Default limit of the window: the batches that are submitted ahead of the results. It is 32,000 rows of the usual size. */
const BATCHES_MAX = 64;
/**
 * The window has this many batches, and one more for each that ended in the last `RECENT_MS`. A large fleet thus doubles
 * it in each round, and a small one does not get hours of work that the owner's other tasks would wait behind.
 */
const BATCHES_MIN = 8;
const RECENT_MS = 60_000;
/** Maximum number of submissions in progress. The client, the gateway and PostgreSQL can each work on one. */
const SUBMISSIONS_MAX = 3;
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
  /**
   * Whether to prove every row with the current versions, whatever `out` holds. Once the gateway has accepted the
   * request, the files of the earlier job move to `out/previous-N`. Omit this field to resume the new job.
   */
  readonly restart?: boolean | undefined;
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
  /**
   * Aborting stops the job and cancels its unfinished batches. After the first call of `onProgress`, that includes the
   * batches of an earlier run that was killed. The job can still be resumed.
   */
  readonly signal?: AbortSignal;
  /** Maximum rows per batch, 1 to 1000. Default 500. A resumed job keeps its original batch size. */
  readonly batchRows?: number;
  /** Maximum number of submitted batches whose results are not yet written, 1 to 100. Default 64. A slow network gets fewer. */
  readonly batchesMax?: number;
  readonly onProgress?: (progress: { readonly proved: number; readonly total: number }) => void;
  /** Receives each of `JobSummary.warnings` as soon as it is known, and warnings about mistyped addresses in the rows. */
  readonly onWarning?: (message: string) => void;
}

/** The circuit version of all proofs of a job, as recorded in `job.json`. */
export type JobCircuit = Pick<
  Circuit,
  'circuit_id' | 'circuit_version' | 'trusted_setup' | 'ptau_file' | 'verification_key_id'
>;

export interface JobSummary {
  readonly total: number;
  /** Number of rows that have a proof, including rows proved in earlier runs. */
  readonly proved: number;
  /** Number of proofs that this run added to the results. */
  readonly provedNow: number;
  /** Number of proofs that earlier runs had written. */
  readonly kept: number;
  /** Numbers of the rows that failed, from 0. Running the job again retries them. */
  readonly failed: readonly number[];
  /** The first ten distinct reasons for which rows failed. */
  readonly failures: readonly JobFailure[];
  /** Undefined if the gateway accepted no row. */
  readonly circuit: JobCircuit | undefined;
  /**
   * Reasons for which a verifier may reject the proofs, such as a tree or key that changed after the job began, and each
   * tree that has more or fewer leaves or keys than the rows select.
   */
  readonly warnings: readonly string[];
  /** The directory to which a restart moved the files of the earlier job. */
  readonly previousDir: string | undefined;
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
  /** The stored trees, by ID or name. */
  readonly trees: ReadonlyMap<string, TreeUse>;
  /** Returns the ID of the circuit, if it is known before the first batch. */
  circuitId(trees: readonly Tree[]): string | undefined;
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
 * Rejects with `file_exists` if `out` holds a different job or verification key, with `circuit_retired` if the job's circuit version is
 * retired, and with `job_outdated` if the network lacks that version, or if every row was already proved and a circuit or
 * tree that the request does not pin has changed. The results are kept in each case; `restart` replaces them.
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
  const trees = new Map<string, TreeUse>();
  const kind: JobKind<RowRequest> = {
    rows: await checkRows(request.rows, 'rows', (table) => bindTemplate(template, table, trees), options),
    identity: [circuit_id, template],
    trees,
    circuitId: () => circuit_id,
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
  const use = new TreeUse();
  function bind(table: RowTable): (row: Row) => BatchItem {
    const convert = bindItems(table);
    return (row) => {
      const item = convert(row);
      use.add({ version, ...item });
      return item;
    };
  }
  const kind: JobKind<BatchItem> = {
    rows: await checkRows(request.items, 'items', bind, options),
    identity: [tree_id, version, depth, leafLines(leaves ?? [], 0)],
    trees: new Map(tree_id === undefined ? [] : [[tree_id, use]]),
    circuitId: ([tree]) => tree && `merkle-${tree.kind === 'sparse' ? 'sparse-' : ''}${tree.depth}`,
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

  const identity = {
    rows: digest,
    request: sha256Hex(jsonOf(kind.identity)),
    metadata: sha256Hex(jsonOf(Object.entries(request.metadata ?? {}).sort())),
    ...Object.fromEntries([...current].map(([name, { tree_id }]) => [`tree ${name}`, tree_id])),
  };
  async function key(): Promise<object | undefined> {
    const id = kind.circuitId([...current.values()]);
    return id === undefined ? undefined : await client.verificationKey(id, request.circuit_version, { signal });
  }
  const job = await JobDirectory.open(request.out, total, identity, { restart: request.restart ?? false, key });
  try {
    const started = circuitOf(job);
    // The request may give only a prefix of the job's version.
    const { circuit_version: prefix = '' } = request;
    if (started?.circuit_version.startsWith(prefix) === false) await job.pin({ circuit_version: prefix });
    await job.pin({ job_id: randomUUID(), batch_rows: batchRows, ...job.pins });
    const trees = new Map<string, UsedTree>();
    for (const [name, { tree_id, version, root }] of current) {
      if (!kind.trees.get(name)?.isChosen) continue;
      if (job.pins[tree_id] === undefined) checkSynced(current.get(name) as Tree);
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
    const warnings = new Set<string>();
    const warn = (message: string): void => {
      if (!warnings.has(message)) options.onWarning?.(message);
      warnings.add(message);
    };
    const call = { signal, retriesMax: Number.POSITIVE_INFINITY };
    const checkVersions = async (): Promise<void> => {
      const changes = await describeChanges(client, job, request, [...trees.values()], call);
      if (changes === undefined) return;
      if (job.proved === total && job.provedNow === 0) throw stopped(job, 'job_outdated', changes);
      warn(`the job keeps the versions with which it began, but ${changes}`);
    };
    if (started) {
      await checkVersions();
      // An earlier run wrote verification_key.json, but the user may have deleted that file since, so write it again.
      await saveKey(client, job, started, call);
    }
    for (const [name, use] of kind.trees) {
      const tree = current.get(name) as Tree;
      const version = use.version === 'chosen' ? trees.get(tree.tree_id)?.version : use.version;
      if (typeof version !== 'number') continue;
      // If the version is gone, the submissions report it.
      const used =
        version === tree.version
          ? tree
          : await client.treeVersion(tree.tree_id, version, { signal }).catch(() => undefined);
      const difference = used && use.compare(name, { kind: tree.kind, size: used.size });
      if (difference) warn(`${difference}. Then ${RESTART}`);
    }
    const report = (): void => onProgress?.({ proved: job.proved, total });
    report();
    await job
      .run((pass) => provePass({ client, job, kind, pin, request, batchesMax, signal, report }, pass))
      .catch(async (thrown: unknown) => {
        const hasTasks = circuitOf(job) !== undefined;
        if (!hasTasks && !signal?.aborted) await job.discard();
        const { code, message, field = 'version' } = ZkraftError.from(thrown);
        if (code === 'circuit_retired') await checkVersions();
        if (!hasTasks || code !== 'tree_version_not_found') throw thrown;
        const remedy = `A job cannot change its tree version, so ${RESTART}. Raise trees.version_retention if jobs take longer than that`;
        throw stopped(job, code, `${message}. ${remedy}`, field);
      });
    await checkVersions();
    const circuit = circuitOf(job);
    const previousKey = job.previousPins.verification_key_id;
    if (circuit && previousKey !== undefined && previousKey !== circuit.verification_key_id) {
      warn(
        `these proofs have another key than the previous results. ${exportAdvice(circuit, request.circuit_version)}`,
      );
    }
    const { proved, provedNow, failed, failures, resultsPath, previousDir } = job;
    const counts = { total, proved, provedNow, kept: proved - provedNow, failed, failures };
    return { ...counts, circuit, trees: [...trees.values()], warnings: [...warnings], resultsPath, previousDir };
  } finally {
    job.close();
  }
}

function pickCircuit(circuit: JobCircuit): JobCircuit {
  const { circuit_id, circuit_version, verification_key_id } = circuit;
  return { circuit_id, circuit_version, ...pickSetupStatus(circuit), verification_key_id };
}

const circuitOf = ({ pins }: JobDirectory): JobCircuit | undefined =>
  pins.circuit_version === undefined ? undefined : pickCircuit(pins as JobCircuit);

async function saveKey(client: Client, job: JobDirectory, circuit: JobCircuit, call: CallOptions): Promise<void> {
  await job.saveKey(await client.verificationKey(circuit.circuit_id, circuit.circuit_version, call));
}

const exportAdvice = ({ circuit_id }: JobCircuit, version?: string): string =>
  `A verifier of the old key rejects the new proofs, so export it again: zkraft circuits verifier ${circuit_id}${version ? ` --circuit-version ${version}` : ''} > Verifier.sol`;

/** Creates the error of a job that has tasks but cannot succeed. */
function stopped(job: JobDirectory, code: ErrorCode, reason: string, field = 'out'): ZkraftError {
  const { proved, provedNow, pins, resultsPath } = job;
  const version = `${String(pins.circuit_version).slice(0, 8)} (setup: ${setupLabel(pins as JobCircuit)})`;
  const counts = `${provedNow} proved now, ${proved - provedNow} kept from version ${version} in ${resultsPath}`;
  return new ZkraftError(code, `${counts}, but ${reason}`, { field });
}

/**
 * Says how the versions that the job chose differ from the current ones, and what to do. Returns undefined if they do
 * not differ. Rejects if the job's circuit version is retired or unknown to the network.
 */
async function describeChanges(
  client: Client,
  job: JobDirectory,
  request: JobRequest,
  trees: readonly UsedTree[],
  call: CallOptions,
): Promise<string | undefined> {
  const circuit = circuitOf(job);
  if (circuit === undefined) return undefined;
  const { circuit_id: id, circuit_version: version } = circuit;
  const ifExists = (error: ZkraftError) =>
    error.code === 'circuit_not_found' || error.code === 'tree_not_found' ? undefined : Promise.reject(error);
  const own = await client.getCircuit(id, version, call).catch(ifExists);
  const latest = own?.is_default ? own : await client.getCircuit(id, undefined, call).catch(ifExists);
  const keyAdvice = latest?.verification_key_id === circuit.verification_key_id ? '' : `. ${exportAdvice(circuit)}`;
  const isPinned = request.circuit_version !== undefined;
  if (own === undefined || own.status === 'retired') {
    const steps = `${latest ? '' : `add ${id} to the network, then `}${isPinned ? 'omit --circuit-version and ' : ''}`;
    const reason = `that version of ${id} is ${own ? 'retired' : 'not on this network'}. To use the current versions, ${steps}${RESTART}${keyAdvice}`;
    throw stopped(job, own ? 'circuit_retired' : 'job_outdated', reason);
  }
  const isReplaced = !isPinned && !own.is_default;
  const changes = isReplaced ? [`the default version of ${id} is now ${latest?.circuit_version.slice(0, 8)}`] : [];
  for (const used of trees) {
    const tree = await client.getTree(used.tree_id, call).catch(ifExists);
    if (tree === undefined) changes.push(`tree ${used.tree_id} was deleted`);
    // A later version with the same root, as after a rollback, has the same paths.
    else if (tree.root && used.root ? tree.root !== used.root : tree.version !== used.version) {
      changes.push(`tree ${tree.name ?? tree.tree_id} has changed from version ${used.version} to ${tree.version}`);
    }
  }
  if (changes.length === 0) return undefined;
  return `${changes.join(', and ')}. To use the current versions, ${RESTART}${isReplaced ? keyAdvice : ''}`;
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
interface RowSlice<Item> {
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
async function* slicesOf<Item>({ job, kind }: Pipeline<Item>, pass: JobPass): AsyncGenerator<RowSlice<Item>, void> {
  let slice: RowSlice<Item> = { offset: 0, members: [] };
  let bytes = 0;
  for await (const member of kind.rows.read(pass.rows)) {
    const rowBytes = jsonOf(member.item).length + kind.pathsPerRow * PATH_BYTES;
    const size = slice.members.length;
    if (size === job.pins.batch_rows || (size > 0 && bytes + rowBytes > BATCH_BYTES_MAX)) {
      if (slice.offset + size > pass.done) yield slice;
      slice = { offset: slice.offset + size, members: [] };
      bytes = 0;
    }
    slice.members.push(member);
    bytes += rowBytes;
  }
  yield slice;
}

/** Describes the gateway's rejection of one item of a batch in the terms of the template. Rethrows any other error. */
export function rejectionOf(thrown: unknown) {
  const rejection = ZkraftError.from(thrown);
  const { code, field = '' } = rejection;
  const [item] = field.matchAll(ITEM_FIELD);
  if (item?.index !== 0) throw thrown;
  const rename = (text: string): string => text.replaceAll(ITEM_FIELD, (_, list) => TEMPLATE_FIELDS[list] ?? list);
  const { message } = rejection.withField(rename(field));
  return { index: Number(item[2]), code, error: message, field: rename(field) };
}

async function provePass<Item>(pipeline: Pipeline<Item>, pass: JobPass): Promise<void> {
  const { client, job, kind, pin, request, batchesMax, signal, report } = pipeline;
  const retriesMax = Number.POSITIVE_INFINITY;
  // Submissions do not use the caller's signal: an aborted job needs their responses to cancel the batches.
  const submitting = new AbortController();
  setMaxListeners(0, submitting.signal);
  /** The codes and fields of the errors that are known to affect only some rows. */
  const rowFaults = new Set<string>();
  /** Whether an earlier run may have submitted the next batch. That is ruled out once the gateway has created one. */
  let isRepeating = circuitOf(job) !== undefined;

  const circuitVersion = () => circuitOf(job)?.circuit_version ?? request.circuit_version;

  function send(items: Item[], idempotencyKey: string): Promise<SubmittedTask> {
    if (signal?.aborted && !isRepeating) throw cancelled(signal);
    const shared = {
      priority: request.priority,
      metadata: request.metadata,
      // A repeated submission must equal the original request. If the job's first batch was submitted without a
      // circuit version, or with a prefix of one, submit that batch in the same way again.
      circuit_version:
        idempotencyKey === job.pins.unversioned_batch ? job.pins.version_prefix?.toString() : circuitVersion(),
      // Without `fresh`, two jobs could share a batch, and one job could then cancel the other's rows.
      fresh: true as const,
    };
    return kind.submit(items, pin, shared, { signal: submitting.signal, retriesMax, idempotencyKey });
  }

  async function submit({ offset, members }: RowSlice<Item>): Promise<Batch> {
    const batch = { offset, size: members.length, rejected: new Map<number, JobResult>() };
    for (let first = members[0]; first !== undefined; first = members[0]) {
      const idempotencyKey = `${job.pins.job_id}-${pass.name}-${offset}-${members.length}`;
      const items = members.map(({ item }) => item);
      try {
        return { ...batch, taskId: await sendBatch(items, idempotencyKey, first.row) };
      } catch (thrown) {
        // One row that cannot be proved, such as an absent leaf, makes the gateway reject the whole batch. Record that
        // row as failed and submit the others. The tree versions are pinned, so a resumed job repeats the same steps.
        const { index, code, error, field } = rejectionOf(thrown);
        const [member] = members.splice(index, 1);
        if (member === undefined) throw thrown;
        // The gateway reports the first item that fails a check, so an error of every row is reported for item 0.
        if (index === 0 && !rowFaults.has(code + field) && (await rejectsOtherRows(member.item))) {
          const remedy =
            circuitOf(job) === undefined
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

  /** Submits a batch that begins with `row`, and returns its task ID. The first batch pins the circuit version. */
  async function sendBatch(items: Item[], idempotencyKey: string, row: number): Promise<string> {
    const { task_id: taskId, created } = await send(items, idempotencyKey);
    if (created) isRepeating = false;
    const pinned = circuitOf(job);
    if (pinned && idempotencyKey !== job.pins.unversioned_batch) return taskId;
    const call = { signal: submitting.signal, retriesMax };
    const { circuit_id, circuit_version } = await client.getTask<TaskOrBatch>(taskId, call);
    if (pinned === undefined) {
      const described = await client.getCircuit(circuit_id, circuit_version, call);
      const circuit = pickCircuit({ ...described, circuit_id, circuit_version });
      await saveKey(client, job, circuit, call);
      const unversioned = request.circuit_version !== circuit_version && {
        unversioned_batch: idempotencyKey,
        ...(request.circuit_version && { version_prefix: request.circuit_version }),
      };
      await job.pin({ ...circuit, accepted_row: row, ...unversioned });
    } else if (circuit_version !== pinned.circuit_version) {
      // The network no longer had the first batch, and created it again with a later default version.
      await client.cancelTask(taskId, call).catch(() => {});
      return await sendBatch(items, `${idempotencyKey}-pinned`, row);
    }
    return taskId;
  }

  /** Yields the results of a batch from position `first`. */
  async function* resultsOf(taskId: string, first: number): AsyncGenerator<JobResult, undefined> {
    let next = first;
    const after = first === 0 ? {} : { after: first - 1 };
    for await (const result of client.batchResults(taskId, { signal, timeoutMs: Number.POSITIVE_INFINITY, ...after })) {
      if (result.position !== next) return;
      next += 1;
      yield { taskId: result.task_id, publicSignals: result.public_signals, ...result };
    }
  }

  async function collect({ offset, size, taskId, rejected }: Batch): Promise<void> {
    await job.replacePrevious();
    const from = Math.max(offset, pass.done);
    const received = pass.rows.slice(offset, from).filter((row) => !rejected.has(row)).length;
    const results = taskId === undefined ? undefined : resultsOf(taskId, received);
    for (const row of pass.rows.slice(from, offset + size)) {
      const result = rejected.get(row) ?? (await results?.next())?.value;
      pass.append(result ?? { code: 'task_not_found', error: `batch ${taskId} has no result for this row` });
      report();
    }
  }

  async function cancel(batch: Promise<Batch | undefined>): Promise<void> {
    const taskId = (await batch)?.taskId;
    if (taskId !== undefined) await client.cancelTask(taskId, { signal: submitting.signal });
  }

  const slices = slicesOf(pipeline, pass);
  /** The window, oldest first. A place after the last batch of the pass resolves to undefined. */
  const batches: Promise<Batch | undefined>[] = [];
  let lastTurn: Promise<unknown> = Promise.resolve();

  /**
   * Adds a place to the window. Its rows are read only in its turn, so the window holds few rows in memory. Turns are
   * taken in order, so fewer than `SUBMISSIONS_MAX` batches can overtake one that waits for a quota or has been refused.
   */
  function extendWindow(): void {
    const previous = batches.at(-1);
    const earlier = batches.at(-SUBMISSIONS_MAX);
    const turn = lastTurn.then(async () => {
      // Until a batch has determined the circuit version, submit one at a time.
      await (circuitOf(job) === undefined ? previous : earlier);
      return await slices.next();
    });
    lastTurn = turn;
    const batch = turn.then(({ done, value }) => (done ? undefined : submit(value)));
    batch.catch(() => {});
    batches.push(batch);
  }

  try {
    for (let endsMs: number[] = []; ; batches.shift()) {
      while (batches.length < Math.min(batchesMax, BATCHES_MIN + endsMs.length)) extendWindow();
      const oldest = await untilAborted(batches[0] as Promise<Batch | undefined>, signal, () =>
        cancelled(signal as AbortSignal),
      );
      if (oldest === undefined) return;
      await collect(oldest);
      const nowMs = performance.now();
      endsMs = [...endsMs.slice(-batchesMax).filter((endMs) => nowMs - endMs < RECENT_MS), nowMs];
    }
  } finally {
    if (signal?.aborted) {
      // A killed run may have had a wider window. Only a repeated submission gives the IDs of its other batches.
      while (isRepeating && batches.length < batchesMax) extendWindow();
      const timer = setTimeout(() => submitting.abort(), CANCEL_MS);
      await Promise.allSettled(batches.map(cancel));
      clearTimeout(timer);
    }
    submitting.abort();
    await slices.return();
  }
}
