/**
 * Interfaces and row types of the store.
 *
 * The gateway inserts and reads tasks. The coordinator leader reads ready tasks and writes the state that the Raft log
 * has committed. Each such write carries its log index, so that a deposed leader cannot overwrite newer data.
 */
import type { ByteChunks, ManifestFile } from '../prover/artifacts/types.ts';
import type { TransitionLink } from '../prover/index.ts';
import type { FailureHistory, Fault, TaskPayload } from '../tasks/index.ts';
import type { ScheduledVersion } from './circuits/types.ts';
import type { NewBatch, NewTask, TreeReference } from './tasks/submission-types.ts';

export const TASK_STATUSES = ['pending', 'assigned', 'in_progress', 'completed', 'failed', 'cancelled'] as const;
export type TaskStatus = (typeof TASK_STATUSES)[number];
export const TERMINAL: readonly TaskStatus[] = ['completed', 'failed', 'cancelled'];
export const isTerminal = (status: TaskStatus): boolean => TERMINAL.includes(status);

export interface TaskRow {
  readonly id: string;
  readonly owner: string;
  readonly status: TaskStatus;
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly payload: TaskPayload;
  /**
   * The private input. Only `find`, `waitTerminal`, `list` and `batchResults` return it, and they omit an input that is
   * erased, cannot be decrypted or exceeds about 2 KB.
   */
  readonly input?: Uint8Array;
  readonly tree?: TreeReference;
  readonly priority: number;
  readonly attempt: number;
  readonly workerId: string | undefined;
  /** Groth16 proof of a completed task, in the 256-byte encoding of worker.proto. */
  readonly proof: Uint8Array | undefined;
  /** Concatenated public signals of a completed task, 32 bytes each. */
  readonly publicSignals: Uint8Array | undefined;
  /** The roots and leaves that a link of a transition chain publishes. */
  readonly link?: TransitionLink;
  readonly errorCode: string | undefined;
  readonly errorMessage: string | undefined;
  /** Cause of the last attempt's failure, for a failed task. */
  readonly fault?: Fault;
  /** Reason why no worker can run a pending task. Only `find` and `waitTerminal` set this field. */
  readonly waitingReason?: string;
  readonly requestId: string;
  readonly createdAt: Date;
  readonly startedAt: Date | undefined;
  readonly completedAt: Date | undefined;
  /**
   * Time of the first cancellation request. The task can still complete or fail until the leader commits the
   * cancellation to the Raft log.
   */
  readonly cancelRequestedAt: Date | undefined;
  readonly cancelRequestedBy: string | undefined;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  readonly resubmittedFrom: string | undefined;
  readonly batchItem?: BatchPosition;
}

/** Result of a cancellation request. `finished` means that the task was already in a terminal state. */
export interface CancelOutcome {
  readonly task: TaskRow;
  readonly outcome: 'requested' | 'already_requested' | 'finished';
}

export interface ResubmitOptions {
  /** ID of the caller's API key, for the audit log. */
  readonly keyId?: string | undefined;
  /** An admission check that runs only if a new task is needed. If the check rejects, the store creates no task. */
  readonly admit?: (original: TaskRow) => Promise<void>;
}

/**
 * Result of a resubmission. `duplicate` means that an unfinished or completed replacement already exists. `rejected`
 * means that the task has neither failed nor been cancelled.
 */
export interface ResubmitOutcome {
  /** The new or existing replacement, or the original task if the request was rejected. */
  readonly task: TaskRow;
  readonly outcome: 'created' | 'duplicate' | 'rejected';
}

/** A task without its proof and public signals, for listings. */
export type TaskSummary = Omit<TaskRow, 'proof' | 'publicSignals' | 'link'>;

export interface TaskListQuery {
  readonly status?: TaskStatus;
  /** If set, the list contains only the items of this batch, in request order. */
  readonly batchId?: string;
  /** The last task of the previous page. */
  readonly after?: { readonly createdAt: Date; readonly id: string };
  /** Page size, from 1 to 100. */
  readonly limit: number;
}

/** The task fields returned on submission. */
export type SubmittedTask = Pick<TaskRow, 'id' | 'owner' | 'status' | 'circuitId' | 'tree'>;

export interface InsertOutcome {
  readonly task: SubmittedTask;
  /** False if the request duplicated an existing task. */
  readonly created: boolean;
}

/**
 * The fields that the scheduler needs to lease a task. The input is read later, when the task is sent to a worker.
 */
export interface ReadyTask {
  readonly id: string;
  readonly owner: string;
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly payload: TaskPayload;
  /** Keyed hash of the owner, circuit and group, in hexadecimal. Tasks with equal keys can share proving work. */
  readonly groupKey: string;
  /** Size of the encrypted input. */
  readonly inputBytes: number;
  readonly failures?: FailureHistory | undefined;
  readonly priority: number;
  readonly attempt: number;
  readonly requestId: string;
  readonly createdAt: Date;
  /** The task's batch and position within that batch. Absent for a task outside a batch. */
  readonly batchItem?: BatchPosition;
}

/** A position in the ready queue of one owner and priority, which is ordered by `created_at` and then `id`. */
export type ReadyKey = Pick<ReadyTask, 'owner' | 'priority' | 'createdAt' | 'id'>;

/**
 * Returns the `after` argument that makes `readyTasks` read all queues of an owner from the start. The list has one
 * position for each priority, highest priority first.
 */
export const readyFromStart = (owner: string): readonly ReadyKey[] =>
  [9, 8, 7, 6, 5, 4, 3, 2, 1, 0].map((priority) => ({
    owner,
    priority,
    createdAt: new Date(0),
    id: '00000000-0000-0000-0000-000000000000',
  }));

export interface ReadyOwners {
  /** The owners that have pending tasks. */
  readonly owners: readonly string[];
  /** The weights other than 1, by owner. */
  readonly weights: ReadonlyMap<string, number>;
}

/** A task that is assigned or in progress according to the database. */
export interface LeasedTask {
  readonly id: string;
  readonly attempt: number;
  /** Log index of the entry that granted the lease. */
  readonly leaseEpoch: number;
  readonly requestId: string;
}

/** A cancellation request for an unfinished task. */
export interface CancelRequest {
  readonly taskId: string;
  /** Request ID of the task's submission. */
  readonly requestId: string;
  readonly attempt: number;
  readonly by: string;
  /** Request ID of the cancellation. */
  readonly cancelRequestId: string;
}

/** An entry in a task's event history. `logIndex` is the index of the Raft log entry that produced the event. */
export interface TaskEvent {
  readonly taskId: string;
  readonly logIndex: number;
  readonly kind: string;
  readonly atMs: number;
  readonly attempt: number;
  readonly workerId: string | null;
  readonly code: string | null;
  readonly message: string | null;
  /** Request ID of the task's submission. */
  readonly requestId: string;
}

/** A task's state as of log index `fenceIndex`. These values overwrite the matching columns of the task's row. */
export interface TaskProjection {
  readonly taskId: string;
  readonly fenceIndex: number;
  readonly status: TaskStatus;
  readonly attempt: number;
  /**
   * ID of the worker that holds the lease, or that held the lease when the task completed or failed. Null if the task
   * is pending or cancelled.
   */
  readonly workerId: string | null;
  /** Index of the Raft log entry that granted the lease. Stored as null unless the task is assigned or in progress. */
  readonly leaseEpoch: number | null;
  /** End of the retry backoff, in Unix milliseconds on the leader's clock. */
  readonly notBeforeMs: number | null;
  readonly startedAtMs: number | null;
  /** Time at which the task finished. Null for an unfinished task, and never null for a completed task. */
  readonly completedAtMs: number | null;
  /** The proof. This field and `publicSignals` are non-null if and only if the task is completed. */
  readonly proof: Uint8Array | null;
  readonly publicSignals: Uint8Array | null;
  /** Proving time of a completed task, which is added to the owner's usage. Default 0. */
  readonly provingMs?: number | undefined;
  /** Error code. Required for a failed task, and null for a completed one. */
  readonly errorCode: string | null;
  readonly errorMessage: string | null;
  /** If absent, the stored history is kept. */
  readonly failures?: FailureHistory | undefined;
}

export interface ClusterRow {
  readonly clusterId: string;
  readonly epoch: number;
  /** Highest log index whose effects are in the database. */
  readonly cursor: number;
}

/** Task operations for the gateway. Methods can reject with `database_unavailable` or `overloaded`. */
export interface TaskStore extends Pick<OperatorStore, 'taskHistory'> {
  /**
   * Inserts a task, or returns its existing duplicate. Can reject with `idempotency_conflict` or
   * `cancellation_pending`.
   */
  insert(task: NewTask): Promise<InsertOutcome>;
  /** Lists the owner's tasks, newest first, with keyset pagination on (created_at, id). */
  list(owner: string, query: TaskListQuery): Promise<readonly TaskSummary[]>;
  /** Returns the task, or undefined if it does not exist or belongs to another owner. */
  find(owner: string, id: string): Promise<TaskRow | undefined>;
  /** Records a cancellation request for the leader to process. Returns undefined if the owner has no such task. */
  requestCancel(owner: string, id: string, requestId: string): Promise<CancelOutcome | undefined>;
  /**
   * Creates a copy of a failed or cancelled task. The copy of a link takes that link's position in its chain, and
   * reopens the chain if it had finished. Returns undefined if the owner has no such task. Rejects with
   * `task_input_erased` or `data_corrupt` if the input is no longer available, and with `circuit_suspended` or
   * `circuit_retired` unless the task's circuit version is ready.
   */
  resubmit(
    owner: string,
    id: string,
    requestId: string,
    options?: ResubmitOptions,
  ): Promise<ResubmitOutcome | undefined>;
  /**
   * Returns the ID of the task or batch that an idempotency key is bound to, if any. Rejects with
   * `idempotency_conflict` if the key was used for a different request.
   */
  findByIdempotencyKey(owner: string, key: string, requestHash: Uint8Array): Promise<string | undefined>;
  /**
   * Deletes a finished task or batch with its inputs, proofs, events and idempotency keys, and writes an audit row.
   * Returns false, deleting nothing, for an unknown ID, an unfinished task or batch, or an item of a batch.
   */
  deleteFinished(owner: string, id: string, requestId: string, keyId?: string): Promise<boolean>;
  /**
   * Erases a bounded number of inputs whose tasks finished at least `retentionMs` ago by the database's clock. Returns
   * true if more such inputs may remain.
   */
  eraseInputs(retentionMs: number): Promise<boolean>;
  /**
   * Deletes a bounded number of tasks and batches that finished at least `retentionMs` ago, and of audit rows about
   * tasks that are as old. Returns true if more may remain.
   */
  pruneFinished(retentionMs: number): Promise<boolean>;
  /** Returns the existing task that `task` duplicates by content, unless that task is being cancelled. */
  findSameTask(task: NewTask): Promise<SubmittedTask | undefined>;
  /** Counts the owner's pending tasks, stopping at `atMost`. */
  countPendingOf(owner: string, atMost: number): Promise<number>;
  /** Waits until the task is terminal or `timeoutMs` elapses, and returns its current row. */
  waitTerminal(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<TaskRow | undefined>;
}

export interface ReadyFilter {
  readonly nowMs?: number;
  readonly except?: readonly string[];
  readonly exceptCircuits?: readonly string[];
}

/** Operations for the coordinator leader. */
export interface SchedulingStore extends Pick<StoreHealth, 'checkEncryptionKey'> {
  readonly leaderStatus: StatusStore;
  /**
   * Returns ready tasks in queue order.
   *
   * - `after`: one position for each owner and priority to read. Only tasks that follow the position are returned.
   * - `limit`: maximum number of tasks per position.
   * - `options.nowMs`: tasks whose retry backoff has not ended by this time are omitted. Default: the current time.
   * - `options.except`: IDs of tasks to omit.
   * - `options.exceptCircuits`: digests of the circuits whose tasks are omitted.
   *
   * Tasks with a cancellation request are always omitted.
   */
  readyTasks(after: readonly ReadyKey[], limit: number, options?: ReadyFilter): Promise<readonly ReadyTask[]>;
  /** Finds the owners with pending tasks. The cost grows with the number of those owners, not with their backlogs. */
  readyOwners(): Promise<ReadyOwners>;
  /**
   * Lists assigned and in-progress tasks in ID order, so that the leader can find tasks that are leased in the database
   * but have no lease in the Raft state.
   */
  leasedTasks(afterId: string | undefined, limit: number): Promise<readonly LeasedTask[]>;
  /**
   * Returns decrypted inputs by task ID, omitting erased and corrupt inputs. Concurrent calls share a query. Can reject
   * with `encryption_key_missing` or `encryption_key_wrong`.
   */
  inputs(taskIds: readonly string[]): Promise<ReadonlyMap<string, Uint8Array>>;
  /**
   * Calls `listener` with the owners of newly inserted tasks. Several inserts may result in one call. Each time the
   * notification connection is established, the owners are undefined, because notifications may have been lost. Returns
   * a function that unsubscribes.
   */
  onInserted(listener: (owners: ReadonlySet<string> | undefined) => void): () => void;
  /** Lists unfinished tasks that have a cancellation request, in ID order. */
  cancelRequests(afterId: string | undefined, limit: number): Promise<readonly CancelRequest[]>;
  /** Subscribes to cancellation requests, in the same way as `onInserted`. */
  onCancelRequested(listener: () => void): () => void;
  /**
   * Claims the database for this cluster and terminates any session in which a previous leader writes task changes.
   * Rejects with `foreign_cluster` if the database belongs to another cluster that is not listed in `predecessors`.
   */
  claimCluster(clusterId: string, predecessors?: readonly string[]): Promise<ClusterRow>;
  /**
   * Atomically writes task rows and their events, and advances `ClusterRow.cursor` from `expectedCursor` to `cursor`. A
   * row is skipped if the stored task is terminal or was written in the same epoch with an equal or higher
   * `fenceIndex`. Returns false, writing nothing, if the stored cursor is not `expectedCursor`. Rejects with
   * `foreign_cluster` if the stored cluster ID or epoch differs from `cluster`.
   */
  project(
    cluster: { readonly clusterId: string; readonly epoch: number },
    expectedCursor: number,
    cursor: number,
    rows: readonly TaskProjection[],
    events?: readonly TaskEvent[],
  ): Promise<boolean>;
  /** Returns circuit versions of any owner and status by digest. Unknown digests are omitted. */
  circuitVersions(digests: readonly string[]): Promise<ReadonlyMap<string, ScheduledVersion>>;
  /** Suspends one circuit version and writes an audit row. Does nothing if the version is already suspended. */
  suspendCircuit(digest: string, reason: string): Promise<void>;
  /**
   * Stores, for each task kind, the most memory in bytes that any one worker offers. Does nothing if another cluster
   * owns the database.
   */
  publishCapacity(clusterId: string, capacity: Readonly<Record<string, number>>): Promise<void>;
  /** Counts pending tasks by circuit digest. The cost does not grow with the number of finished tasks. */
  countPendingByCircuit(): Promise<ReadonlyMap<string, number>>;
}

/** Filter for an operator's task listing, which covers all owners and is ordered newest first. */
export interface TaskFilter {
  readonly status?: TaskStatus;
  readonly owner?: string;
  readonly requestId?: string;
  /** The last task of the previous page. Only earlier tasks are listed. */
  readonly before?: { readonly createdAt: Date; readonly id: string };
  readonly limit: number;
}

export interface TaskHistory {
  readonly task: TaskRow;
  readonly cancelRequestId: string | undefined;
  /** Events in log order. */
  readonly events: readonly TaskEvent[];
  /** IDs of the tasks resubmitted from `task`, oldest first. */
  readonly resubmittedAs: readonly string[];
}

/** Operator access to the tasks of all owners. `by` is the name recorded as the requester of an operation. */
export interface OperatorStore {
  listTasks(filter: TaskFilter): Promise<readonly TaskRow[]>;
  taskHistory(id: string): Promise<TaskHistory | undefined>;
  cancelAny(id: string, by: string, requestId: string): Promise<CancelOutcome | undefined>;
  cancelAnyBatch(id: string, by: string, requestId: string): Promise<BatchCancelOutcome | undefined>;
  resubmitAny(id: string, by: string, requestId: string): Promise<ResubmitOutcome | undefined>;
}

/** A Raft member, as the API describes it. */
export interface MemberStatus {
  readonly name: string;
  readonly role: 'voter' | 'learner';
  readonly is_leader: boolean;
  readonly is_active: boolean;
  readonly lag_entries: number;
  readonly raft_address: string;
}

/** A worker, as the API describes it. */
export interface WorkerStatus {
  readonly worker_id: string;
  readonly liveness: string;
  readonly host: string;
  readonly software_version: string;
  readonly backends: string[];
  readonly slots: number;
  readonly used: number;
  readonly proofs_last_minute: number;
  readonly speed: { readonly circuit_id: string; readonly ms_per_proof: number } | null;
  readonly drained: boolean;
  readonly quarantined: boolean;
  readonly unschedulable_reason: string | null;
}

/** The leader's description of the cluster. The database stores it as JSON, and gateways pass it on. */
export interface PublishedStatus {
  readonly leader: string;
  readonly term: number;
  readonly members: MemberStatus[];
  readonly workers: WorkerStatus[];
  readonly worker_count: number;
}

export interface WorkerRequest {
  /** A number that changes when a later request for the same worker replaces this one. */
  readonly id: number;
  readonly workerId: string;
  readonly action: 'drain' | 'release';
}

export interface StoredStatus {
  readonly status: PublishedStatus;
  readonly updatedAt: Date;
  /** Age by the database's clock. */
  readonly ageMs: number;
  readonly requests: readonly WorkerRequest[];
}

export interface StatisticsRow {
  readonly at: Date;
  readonly completed: number;
  readonly failed: number;
  readonly cancelled: number;
  readonly latency_mean_ms: number | null;
  readonly latency_max_ms: number | null;
  readonly pending: number | null;
  readonly running: number | null;
}

export interface SubmissionQuery {
  readonly status?: 'unfinished' | 'completed' | 'failed' | 'cancelled' | undefined;
  readonly circuitId?: string | undefined;
  /** The last submission of the previous page. */
  readonly after?: { readonly createdAt: Date; readonly id: string } | undefined;
  readonly limit: number;
}

/** A single task, or a batch. A batch has `progress`, and the payload and tree of its first item. */
export interface SubmissionRow extends TaskSummary {
  readonly progress?: Readonly<Record<'size' | 'completed' | 'failed' | 'cancelled', number>>;
}

/** The leader's side of monitoring. */
export interface StatusStore {
  /**
   * Stores the status, unless another cluster owns the database or a leader of a later term has stored one. Returns
   * the worker requests to apply.
   */
  publishStatus(clusterId: string, status: PublishedStatus): Promise<readonly WorkerRequest[]>;
  /** Deletes worker requests that the leader has applied. */
  finishWorkerRequests(ids: readonly number[]): Promise<void>;
  /** Records the number of unfinished tasks of each owner, and deletes expired statistics. */
  sampleQueue(): Promise<void>;
}

/** The gateway's side of monitoring. An undefined `owner` selects the whole network. */
export interface MonitoringStore {
  /** Returns `steps` rows, oldest first. The last row covers the present. `stepSeconds` must be a multiple of 10. */
  statistics(owner: string | undefined, stepSeconds: number, steps: number): Promise<readonly StatisticsRow[]>;
  /** Returns the latest sample of the queue, or undefined if it is more than about a minute old. */
  queue(owner: string | undefined): Promise<{ readonly pending: number; readonly running: number } | undefined>;
  /** Lists the owner's single tasks and batches, newest first. */
  submissions(owner: string, query: SubmissionQuery): Promise<readonly SubmissionRow[]>;
  clusterStatus(): Promise<StoredStatus | undefined>;
  /** Stores a request for the leader, which replaces any earlier request for the worker, and writes an audit row. */
  requestWorkerChange(workerId: string, action: WorkerRequest['action'], by: AuditContext): Promise<void>;
}

/** Health check. `ping` rejects with `database_unavailable` if the database is unreachable or read-only. */
export interface StoreHealth {
  ping(): Promise<void>;
  /**
   * Rejects with `encryption_key_missing` or `encryption_key_wrong` if the database uses a master key that this process
   * does not have. A successful result is cached for up to 2 s.
   */
  checkEncryptionKey(): Promise<void>;
}

/**
 * API key format: `zkr_` followed by 32 bytes in base64url. The fixed format makes leaked keys recognizable and
 * malformed ones cheap to reject.
 */
export const KEY_PATTERN = /^zkr_[A-Za-z0-9_-]{43}$/;

/**
 * API key permissions. `admin` implies all other scopes. No scope grants access to another owner's tasks, trees or
 * circuits.
 */
export const SCOPES = ['submit', 'read', 'cancel', 'trees', 'leaves', 'circuits', 'webhooks', 'admin'] as const;
export type Scope = (typeof SCOPES)[number];

/** Owner of everything that is submitted while authentication is disabled. No API key can have this name. */
export const ANONYMOUS_OWNER = 'anonymous';

/** Metadata of an API key. The key itself and its hash are not included. */
export interface ApiKeyRow {
  readonly id: string;
  /** Key name, which is also the owner of the tasks submitted with the key. */
  readonly name: string;
  readonly scopes: readonly Scope[];
  readonly createdAt: Date;
  readonly expiresAt: Date | undefined;
  readonly revokedAt: Date | undefined;
  /** Approximate time of last use, updated at most once a minute. */
  readonly lastUsedAt: Date | undefined;
}

export interface NewApiKey {
  /** Key name: 1 to 64 characters from [A-Za-z0-9._-]. */
  readonly name: string;
  /** SHA-256 of the key, 32 bytes. */
  readonly hash: Uint8Array;
  readonly scopes: readonly Scope[];
  readonly expiresInMs?: number;
}

/** The actor and request to record in an audit row. */
export interface AuditContext {
  readonly actor: string;
  readonly requestId: string;
}

/** Storage for the gateway's API keys. All times come from the database's clock. */
export interface ApiKeyStore {
  /** Stores a key. Rejects with `invalid_request` if the name, scopes or expiry are invalid. */
  create(key: NewApiKey, by: AuditContext): Promise<ApiKeyRow>;
  /** Lists the keys that follow `after`, oldest first, including revoked keys. */
  list(after: ApiKeyRow | undefined, limit: number): Promise<readonly ApiKeyRow[]>;
  /**
   * Revokes a key by its ID or an ID prefix of at least 4 characters. Idempotent. Rejects with `key_not_found`, or with
   * `invalid_request` if the prefix is malformed or ambiguous.
   */
  revoke(idOrPrefix: string, by: AuditContext): Promise<ApiKeyRow>;
  /** Returns the key with this hash, or undefined if the key is unknown, expired or revoked. */
  findLive(hash: Uint8Array): Promise<ApiKeyRow | undefined>;
  /** Updates the key's `lastUsedAt`, at most once a minute. */
  recordUse(id: string): Promise<void>;
}

/** The operator's settings for one owner. A limit of null means that the gateway's default applies. */
export interface OwnerSettings {
  /** The owner's share of proving time relative to other owners, from 1 to 1,000. */
  readonly weight: number;
  readonly pendingProofsMax: number | null;
  readonly dailyProofsMax: number | null;
}

/** Settings to change. A setting that is absent or undefined keeps its value. */
export type OwnerChanges = { readonly [Name in keyof OwnerSettings]?: OwnerSettings[Name] | undefined };

export interface UsageTotals {
  /** Number of accepted proofs. */
  readonly proofs: number;
  /** Number of failed tasks. */
  readonly failed: number;
  /** Time that workers spent on the accepted proofs. */
  readonly provingMs: number;
}

/** An inclusive range of UTC days, each in the form YYYY-MM-DD. */
export interface DayRange {
  readonly from: string;
  readonly to: string;
}

/** An owner's settings, its usage in a range of days, and its current storage. */
export interface OwnerUsage extends OwnerSettings, UsageTotals {
  readonly owner: string;
  readonly treeBytes: number;
  /** Size of the owner's uploads and circuit files. */
  readonly fileBytes: number;
}

/** The limits that apply to an owner's submissions. */
export interface OwnerQuota extends Omit<OwnerSettings, 'weight'> {
  /** The proofs accepted today (UTC) plus the unfinished tasks. 0 if `dailyProofsMax` is null. */
  readonly dailyProofs: number;
}

/** Settings and usage of owners. Any name is an owner, whether or not it has an API key or tasks. */
export interface OwnerStore {
  usage(owner: string, days: DayRange): Promise<OwnerUsage>;
  /** Returns the totals of each day on which a task of the owner completed or failed, oldest first. */
  dailyUsage(owner: string, days: DayRange): Promise<readonly (UsageTotals & { readonly day: string })[]>;
  /** Lists the owners that follow `after` by name and have an API key, settings, usage, trees or files. */
  list(days: DayRange, after: string | undefined, limit: number): Promise<readonly OwnerUsage[]>;
  /** Changes the given settings and writes an audit row. */
  update(owner: string, changes: OwnerChanges, by: AuditContext): Promise<OwnerSettings>;
  /** Returns the owner's limits. `defaultDailyMax` applies if the owner has no daily limit of its own. */
  quota(owner: string, defaultDailyMax: number | null): Promise<OwnerQuota>;
}

/** Maximum number of items in a batch. */
export const BATCH_SIZE_MAX = 1_000;
/** Maximum number of links in a transition chain. Any one update of a tree fits, whatever the size of the circuit. */
export const CHAIN_LINKS_MAX = 5_000;

export interface BatchPosition {
  readonly batchId: string;
  /** Zero-based position of the item in the request. */
  readonly position: number;
}

export type BatchStatus = 'pending' | 'in_progress' | 'completed' | 'failed' | 'cancelled';

/**
 * A batch: one request for several proofs. Each item is an independent task.
 *
 * A batch finishes when all of its items have finished. The final status is `completed` if every item completed,
 * `failed` if any item failed, and `cancelled` otherwise.
 */
export interface BatchRow
  extends Pick<
    TaskRow,
    | 'id'
    | 'owner'
    | 'circuitId'
    | 'circuitDigest'
    | 'tree'
    | 'requestId'
    | 'createdAt'
    | 'startedAt'
    | 'completedAt'
    | 'fault'
    | 'waitingReason'
  > {
  /** Payload of the first item. */
  readonly payload: TaskPayload;
  /** The tree version at which a transition chain starts. */
  readonly fromVersion?: number;
  readonly status: BatchStatus;
  readonly size: number;
  /** Number of items in each status. The counts add up to `size`. */
  readonly counts: Readonly<Record<TaskStatus, number>>;
  /** Highest attempt number of any item. */
  readonly attempt: number;
  /** The first failed item in request order. */
  readonly failure: { readonly position: number; readonly code: string; readonly message: string } | undefined;
  readonly cancelRequestedAt: Date | undefined;
}

export interface BatchCancelOutcome {
  readonly batch: BatchRow;
  readonly outcome: CancelOutcome['outcome'];
}

export interface ResultsQuery {
  /** Position of the last item of the previous page, or undefined for the first page. */
  readonly after: number | undefined;
  /** Page size, from 1 to `BATCH_SIZE_MAX`. */
  readonly limit: number;
  /** Maximum time to wait for the first result before returning an empty page. */
  readonly waitMs: number;
}

export interface ResultsPage {
  /** Finished items in request order, stopping before the first unfinished one. */
  readonly items: readonly TaskRow[];
  readonly size: number;
}

/**
 * Batch operations for the gateway. Methods that take a batch ID return undefined if the owner has no such batch. All
 * methods can reject with `database_unavailable` or `overloaded`.
 */
export interface BatchStore {
  /** Inserts a batch and its items atomically, or returns the existing batch for a duplicate request. */
  insertBatch(batch: NewBatch): Promise<{ readonly batch: BatchRow; readonly created: boolean }>;
  /** Returns the existing batch that `batch` duplicates by content, unless that batch is being cancelled. */
  findSameBatch(batch: NewBatch): Promise<BatchRow | undefined>;
  findBatch(owner: string, id: string): Promise<BatchRow | undefined>;
  /** Waits until the batch finishes or `timeoutMs` elapses, and returns its current state. */
  waitBatch(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<BatchRow | undefined>;
  batchResults(owner: string, id: string, query: ResultsQuery, signal?: AbortSignal): Promise<ResultsPage | undefined>;
  /** Requests cancellation of all unfinished items. */
  cancelBatch(owner: string, id: string, requestId: string): Promise<BatchCancelOutcome | undefined>;
}

export * from './circuits/types.ts';
export * from './notifications/types.ts';
export * from './tasks/submission-types.ts';
export * from './trees/types.ts';

/** Size of every part of an upload except the last. S3 requires at least 5 MiB per part and at most 10,000 parts. */
export const UPLOAD_PART_BYTES = 8 * 2 ** 20;

export interface Upload {
  readonly id: string;
  /** The parts that are not yet stored, numbered from 0. */
  readonly missingParts: number[];
}

/**
 * Resumable uploads of circuit files. An upload expires 24 hours after its last use. Methods reject with
 * `upload_not_found` if the owner has no such upload, and with `storage_unavailable` if S3 fails.
 */
export interface UploadStore {
  /**
   * Creates an upload, or returns the owner's upload with the same digest. Can reject with `storage_quota_exceeded`.
   */
  start(owner: string, file: ManifestFile, ownerBytesMax: number): Promise<Upload>;
  /** Stores a part, unless it is already stored. `chunks` must yield exactly `bytes` bytes, or throw. */
  writePart(owner: string, id: string, part: number, bytes: number, chunks: ByteChunks): Promise<void>;
  remove(owner: string, id: string): Promise<void>;
  /**
   * Returns an upload's digest and size. Rejects with `upload_incomplete` if a part is missing. `field` is the request
   * field to report in an error.
   */
  requireComplete(owner: string, digest: string, field?: string): Promise<ManifestFile>;
  /**
   * Streams an upload to a local file, verifies the digest and then makes the upload a blob. This method is idempotent.
   * The blob exists as long as the upload or a row of `circuit_files` refers to the blob. If the digest is wrong,
   * discards the upload and rejects with `upload_digest_mismatch`.
   */
  commit(owner: string, digest: string, toPath: string, signal?: AbortSignal): Promise<ManifestFile>;
  /** Deletes some expired uploads and unreferenced blobs. Returns whether more may remain. */
  removeUnused(): Promise<boolean>;
}
