/**
 * Proves many rows on a network as one resumable job: a bounded pipeline of batches whose results stream to disk.
 *
 * The first batch determines the circuit version. All later batches request that version, so one verification key
 * covers the whole job even if the circuit's key is rotated. Each run compares the job's versions with the network's
 * current ones, so that old proofs are never reported as the answer to a request for current ones.
 */
import { randomUUID } from 'node:crypto';
import {
  type ErrorCode,
  type HashRows,
  hashRowsInBigInt,
  parseElement,
  parseTreeValue,
  setupLabel,
  ZkraftError,
} from '../../common/core/index.ts';
import { bindItems, itemHeaderOf, type MemberColumns, type Row, type RowTable } from '../../common/inputs/index.ts';
import { sha256Hex } from '../../common/node/index.ts';
import type { BatchItem, PathSelector, Tree, UsedTree } from '../api-types.ts';
import type { CallOptions, Client, SubmittedTask, TreeSource, WriteOptions } from '../types.ts';
import { checkInteger, type FieldElement, jsonOf, leafLines, Reference } from '../values.ts';
import { circuitOf, type JobCircuit, type Pipeline, provePass, type SharedFields, saveKey } from './pass.ts';
import { type FailedRow, JobDirectory, type JobFailure, RESTART } from './resumable-directory.ts';
import { checkRowNumbers, numberUsesOf } from './row-numbers.ts';
import { checkRows, type RowSource, type Rows } from './rows.ts';
import { bindTemplate, type RowRequest, type Template, TreeUse, templateColumns } from './template.ts';
import { TreePins } from './tree-pins.ts';

/**
 * Default number of rows per batch. This value is half of the smallest allowed `server.pending_tasks_max`, so that one
 * batch can be queued while another is being proved.
 */
const BATCH_ROWS = 500;
/** Default limit of the window: the batches that are submitted ahead of the results. It is 32,000 rows of the usual size. */
const BATCHES_MAX = 64;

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
  TreeSource &
  MemberColumns & {
    /**
     * The items in any order, or the path of a row file. Each has `external_hash`, and all select in the same way: by
     * `leaf`, by `row`, by `leaf_index` or, in a sparse tree, by `key`.
     *
     * With `column` or `hashColumns`, the file is a list of members, and `external_hash` is optional. If the request has
     * `leaves`, a column `leaf`, `row` or `leaf_index` takes precedence over those two fields.
     */
    readonly items: string | Iterable<BatchItem>;
    /** The external hash of all items, if they have none. Default: 0 with `column` or `hashColumns`, and otherwise none. */
    readonly external_hash?: FieldElement | undefined;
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
  /**
   * Receives the number of proved rows, including proofs that cannot be written until an earlier row has its result.
   * `failed` counts the rows that this run has failed to prove, and starts again from 0 when it retries them. It omits
   * the rows that an interrupted run cancelled.
   * `waitingReason` is the `waiting_reason` of the oldest unfinished batch, if something is holding it up.
   */
  readonly onProgress?: (progress: {
    readonly proved: number;
    /** Number of those proofs that are from earlier runs. */
    readonly kept: number;
    readonly total: number;
    readonly failed: number;
    readonly waitingReason?: string | undefined;
  }) => void;
  /**
   * Receives each row that fails in this run, once: at once if the gateway rejects it, and otherwise when its result is
   * written. The gateway sees a row when its batch is submitted, which is at most `batchesMax` batches ahead of the results.
   */
  readonly onRowFailed?: (failure: FailedRow) => void;
  /** Receives each of `JobSummary.warnings` as soon as it is known, and warnings about the file of rows. */
  readonly onWarning?: (message: string) => void;
  /** Accept other values in a column of `0x` addresses, with a warning. By default they are an error. */
  readonly allowNonAddresses?: boolean | undefined;
  /**
   * Receives a sentence that names the lines of a file which were read as a header or a title. `isCertain` says that there is
   * only a header, which has the names of the columns that the job uses. Default: a warning, unless `isCertain`.
   */
  readonly onSkipped?: (report: string, isCertain: boolean) => void;
  /** @internal Replaces the slower hashing with bigints. */
  readonly hashRows?: HashRows;
}

export interface JobSummary {
  readonly total: number;
  /** Number of rows that have a proof, including rows proved in earlier runs. */
  readonly proved: number;
  /** Number of proofs that were generated during this run. */
  readonly provedNow: number;
  /** Number of proofs from earlier runs: those in `out`, and those that their batches had on the network. */
  readonly kept: number;
  /** Numbers of the rows that failed, from 0. Running the job again retries them. */
  readonly failed: readonly number[];
  /** The first ten distinct reasons for which rows failed. */
  readonly failures: readonly JobFailure[];
  /**
   * Whether the next run accepts changes to the failed rows, and keeps the other proofs. It does if at least 16 other rows
   * remain, or at least two that are half of the job.
   */
  readonly isCorrectable: boolean;
  /** Undefined if the gateway accepted no row. */
  readonly circuit: JobCircuit | undefined;
  /**
   * Reasons for which a verifier may reject the proofs, such as a tree or key that changed after the job began, and each
   * tree that lacks an index which a row selects.
   */
  readonly warnings: readonly string[];
  /** The directory to which a restart moved the files of the earlier job. */
  readonly previousDir: string | undefined;
  /** The version that the job chose of each stored tree for which the request names no version or root, and the version of each tag. */
  readonly trees: readonly UsedTree[];
  /** Path of `results.jsonl`, which has one line per row in row order. */
  readonly resultsPath: string;
}

/** What distinguishes one kind of job from another. */
interface JobKind<Item> extends Pick<Pipeline<Item>, 'rows' | 'pathsPerRow' | 'rowVersionFields'> {
  /** The fields other than the rows and the shared fields that must stay the same between runs. */
  readonly identity: unknown;
  /** Another identity of the same job. */
  readonly equivalentIdentity?: unknown;
  /** The stored trees, by ID or name. */
  readonly trees: ReadonlyMap<string, TreeUse>;
  /** Returns the ID of the circuit, if it is known before the first batch. */
  circuitId(trees: readonly Tree[]): string | undefined;
  /** Rejects if the rows do not fit the trees. Each run calls it until the job has a batch. */
  check?(pins: TreePins): Promise<void>;
  submit(
    items: Item[],
    pins: TreePins,
    shared: SharedFields & { fresh: true },
    call: WriteOptions,
  ): Promise<SubmittedTask>;
}

/**
 * Proves a registered circuit once for each row, with one version of each tree and of the circuit, and writes
 * `results.jsonl` and `verification_key.json` to `request.out`. All rows are checked first; a bad row rejects with
 * `invalid_input` before anything is submitted or written.
 *
 * After the gateway has responded once, the job retries indefinitely if the gateway is unavailable or reports a rate
 * limit or the pending task limit. Failed rows do not reject the promise; see `JobSummary.failed`. But if the gateway
 * rejects every row, the promise rejects with the first row's error, and `out` holds no job. You may correct failed
 * rows between runs, if the other rows and the number of rows stay the same.
 *
 * If the template takes a leaf's index from `rowRef('#')`, the job first compares the rows with the tree's leaves, and rejects
 * with `invalid_input` if a member is at another index, as after a sync that keeps positions, or if a row's index holds
 * another member.
 *
 * A path with `tree_tag` uses the version that the tag has when the job starts. If the tag moves, a resumed job keeps that
 * version and warns.
 *
 * Rejects with `file_exists` if `out` holds a different job or verification key, with `circuit_retired` if the job's circuit version is
 * retired, and with `job_outdated` if the network lacks that version, or if every row was already proved and a tag has
 * moved, or a circuit or tree that the request does not pin has changed. The results are kept in each case; `restart` replaces them.
 *
 * @example
 * const template = {
 *   paths: { member: { tree_id: 'members', leaf: rowRef('commitment') } },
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
  const rows = await checkTemplateRows(template, request.rows, trees, options);
  const kind: JobKind<RowRequest> = {
    rows,
    identity: [circuit_id, template],
    trees,
    circuitId: () => circuit_id,
    pathsPerRow: Object.keys(template.paths ?? {}).length,
    rowVersionFields: Object.entries(template.paths ?? {})
      .filter(([, { version, root }]) => (version ?? root) instanceof Reference)
      .flatMap(([name]) => [`paths.${name}.version`, `paths.${name}.root`]),
    async check(pins) {
      const { signal, hashRows = hashRowsInBigInt } = options;
      for (const use of numberUsesOf(template)) {
        for await (const { item } of rows.read([0])) {
          const at = pins.apply(item.paths?.[use.path] as PathSelector);
          await checkRowNumbers(client, at, use, { table: rows.table, rowCount: rows.count, hashRows, signal });
        }
      }
    },
    submit(items, pins, shared, call) {
      const batch = batchOf(template, items, (path) => pins.apply(path));
      return client.submitProof({ circuit_id, ...shared, ...batch }, call);
    },
  };
  return await runJob(client, kind, request, options);
}

/** Checks every row against a template, and records the stored trees that the rows select in `trees`. */
export function checkTemplateRows(
  template: Template,
  source: RowSource,
  trees: Map<string, TreeUse>,
  options: JobOptions,
): Promise<Rows<RowRequest>> {
  const header = { selectors: templateColumns(template) };
  return checkRows(source, 'rows', (table) => bindTemplate(template, table, trees), { ...options, header });
}

/** Returns the fields of a batch that proves the requests of a template's rows. `pin` can change each path. */
export function batchOf(template: Template, items: readonly RowRequest[], pin = (path: PathSelector) => path) {
  const paths = items.map((item) => {
    const pinned = { ...item.paths };
    for (const name of Object.keys(pinned)) pinned[name] = pin(pinned[name] as PathSelector);
    return pinned;
  });
  return {
    inputs: items.map((item) => item.input),
    paths: template.paths && paths,
    expected_public_signals:
      template.expected_public_signals && items.map((item) => item.expected_public_signals ?? []),
  };
}

/**
 * Like `proveRows`, but proves leaves or keys of one tree with its built-in circuit. In a stored tree, selecting by `leaf`,
 * `row` or `key` needs the `leaves` scope. With `root`, every batch names that root, so the tree may change meanwhile.
 *
 * @example
 * await proveItems(client, { tree_id: 'tiers', items: 'members.csv', hashColumns: ['Wallet', 'Tier'], out: './job' });
 */
export async function proveItems(
  client: Client,
  request: ItemsJobRequest,
  options: JobOptions = {},
): Promise<JobSummary> {
  const { tree_id, version, tree_tag, leaves, depth, column, hashColumns, external_hash: shared } = request;
  const externalHash =
    shared === undefined ? undefined : parseTreeValue(shared, 'external_hash', 'invalid_external_hash');
  const selection = { column, hashColumns, externalHash };
  const root = request.root === undefined ? undefined : parseElement(request.root, 'root', 'invalid_request');
  const use = new TreeUse();
  const itemOptions = { ...selection, isForLeaves: leaves !== undefined };
  function bind(table: RowTable): (row: Row) => BatchItem {
    const convert = bindItems(table, itemOptions);
    return (row) => {
      const item = convert(row);
      use.add({ version, root, tree_tag, ...item });
      return item;
    };
  }
  const source = [tree_id, root ?? version, depth, leafLines(leaves ?? [], 0)];
  const identityWith = (fields: object) => [
    ...source,
    ...Object.entries(fields).filter(([, value]) => value !== undefined),
  ];
  const kind: JobKind<BatchItem> = {
    rows: await checkRows(request.items, 'items', bind, { ...options, header: itemHeaderOf(itemOptions) }),
    identity: identityWith({ ...selection, tree_tag }),
    // Items that select their own members ignore the columns of `leaves`, and 1.0.0-rc.3 did not record those.
    equivalentIdentity: leaves && identityWith({ externalHash }),
    trees: new Map(tree_id === undefined ? [] : [[tree_id, use]]),
    circuitId: ([tree]) => tree && `merkle-${tree.kind === 'sparse' ? 'sparse-' : ''}${tree.depth}`,
    pathsPerRow: 1,
    rowVersionFields: [],
    submit(items, pins, shared, call) {
      // The gateway rejects a root or a tag with `leaves` or with a version, which is safer than ignoring it.
      const tree = (
        tree_id === undefined ? { leaves, depth, root, tree_tag } : pins.apply({ tree_id, version, root, tree_tag })
      ) as TreeSource;
      return client.submitMerkleBatch({ ...tree, ...shared, items }, call);
    },
  };
  return await runJob(client, kind, request, options);
}

async function runJob<Item>(client: Client, kind: JobKind<Item>, request: JobRequest, options: JobOptions) {
  const { signal, batchRows = BATCH_ROWS, batchesMax = BATCHES_MAX, onProgress, onRowFailed } = options;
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
  const job = await JobDirectory.open(request.out, total, identity, {
    restart: request.restart ?? false,
    equivalentRequest: kind.equivalentIdentity === undefined ? undefined : sha256Hex(jsonOf(kind.equivalentIdentity)),
    key,
    rows: kind.rows,
    onRowFailed,
    signal,
  });
  const wasFinished = job.proved === total;
  try {
    const started = circuitOf(job);
    // The request may give only a prefix of the job's version.
    const { circuit_version: prefix = '' } = request;
    if (started?.circuit_version.startsWith(prefix) === false) await job.pin({ circuit_version: prefix });
    await job.pin({ job_id: randomUUID(), batch_rows: batchRows, ...job.pins });
    const trees = new TreePins(client, current);
    try {
      await trees.record(job, kind.trees, { signal });
      if (started === undefined) await kind.check?.(trees);
    } catch (thrown) {
      if (started === undefined && !signal?.aborted) await job.discard();
      throw thrown;
    }
    const warnings = new Set<string>();
    const warn = (message: string): void => {
      if (!warnings.has(message)) options.onWarning?.(message);
      warnings.add(message);
    };
    const call = { signal, retriesMax: Number.POSITIVE_INFINITY };
    const checkVersions = async (): Promise<void> => {
      const changes = await describeChanges(client, job, request, trees, call);
      if (changes === undefined) return;
      if (wasFinished) throw stopped(job, 'job_outdated', changes);
      warn(`the job keeps the versions with which it began, but ${changes}`);
    };
    if (started) {
      await checkVersions();
      // An earlier run wrote verification_key.json, but the user may have deleted that file since, so write it again.
      await saveKey(client, job, started, call);
    }
    for (const [name, use] of kind.trees) {
      const tree = current.get(name) as Tree;
      if (typeof use.selector !== 'object') continue;
      const version = trees.apply({ tree_id: name, ...use.selector }).version as number;
      // If the version is gone, the submissions report it.
      const used =
        version === tree.version
          ? tree
          : await client.treeVersion(tree.tree_id, version, { signal }).catch(() => undefined);
      const difference = used && use.compare(name, used.size);
      if (difference) warn(`${difference} and ${RESTART}`);
    }
    const report: Pipeline<Item>['report'] =
      onProgress && ((counts, waitingReason) => onProgress({ total, waitingReason, ...counts }));
    report?.({ proved: job.proved, kept: job.proved, failed: 0 });
    const submit: Pipeline<Item>['submit'] = (items, shared, call) => kind.submit(items, trees, shared, call);
    await job
      .run((pass) => provePass({ ...kind, client, job, submit, request, batchesMax, signal, report, warn }, pass))
      .catch(async (thrown: unknown) => {
        const hasTasks = circuitOf(job) !== undefined;
        if (!hasTasks && !signal?.aborted) await job.discard();
        const { code, message, field = 'version' } = ZkraftError.from(thrown);
        if (code === 'circuit_retired') await checkVersions();
        if (!hasTasks || code !== 'tree_version_not_found') throw thrown;
        const choice = field.endsWith('root') ? 'name a retained root and ' : '';
        const remedy = `A job cannot change its tree version, so ${choice}${RESTART}. To retain a version during a long job, tag it`;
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
    const { proved, provedNow, failed, failures, isCorrectable, resultsPath, previousDir } = job;
    const counts = { total, proved, provedNow, kept: proved - provedNow, failed, failures, isCorrectable };
    return { ...counts, circuit, trees: trees.used, warnings: [...warnings], resultsPath, previousDir };
  } finally {
    job.close();
  }
}

function exportAdvice({ circuit_id }: JobCircuit, version?: string): string {
  const flag = version ? ` --circuit-version ${version}` : '';
  return `A verifier of the old key rejects the new proofs, so export it again: zkraft circuits verifier ${circuit_id}${flag} > Verifier.sol`;
}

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
  trees: TreePins,
  call: CallOptions,
): Promise<string | undefined> {
  const circuit = circuitOf(job);
  if (circuit === undefined) return undefined;
  const { circuit_id: id, circuit_version: version } = circuit;
  const ifExists = (error: ZkraftError) => (error.code === 'circuit_not_found' ? undefined : Promise.reject(error));
  const own = await client.getCircuit(id, version, call).catch(ifExists);
  const latest = own?.is_default ? own : await client.getCircuit(id, undefined, call).catch(ifExists);
  const keyAdvice = latest?.verification_key_id === circuit.verification_key_id ? '' : `. ${exportAdvice(circuit)}`;
  const isPinned = request.circuit_version !== undefined;
  if (own === undefined || own.status === 'retired') {
    const state = own ? 'retired' : 'not on this network';
    const adding = latest ? '' : `add ${id} to the network, then `;
    const unpinning = isPinned ? 'omit --circuit-version and ' : '';
    const reason = `that version of ${id} is ${state}. To use the current versions, ${adding}${unpinning}${RESTART}${keyAdvice}`;
    throw stopped(job, own ? 'circuit_retired' : 'job_outdated', reason);
  }
  const isReplaced = !isPinned && !own.is_default;
  const changes = isReplaced ? [`the default version of ${id} is now ${latest?.circuit_version.slice(0, 8)}`] : [];
  changes.push(...(await trees.describeChanges(call)));
  if (changes.length === 0) return undefined;
  return `${changes.join(', and ')}. To use the current versions, ${RESTART}${isReplaced ? keyAdvice : ''}`;
}
