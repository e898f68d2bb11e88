/**
 * Request and response types of the SDK. The corresponding JSON fields of the HTTP API are in snake_case (see
 * /openapi.json).
 *
 * Requests accept field elements as decimal strings, 0x-prefixed hexadecimal strings or bigints. Responses use decimal
 * strings. Timestamps are RFC 3339 in UTC.
 */
import type { Calldata, Groth16Proof, VerificationKey, ZkraftError } from '../common/core.ts';

export type { Calldata, Groth16Proof, VerificationKey };
export type TaskStatus = 'pending' | 'assigned' | 'in_progress' | 'completed' | 'failed' | 'cancelled';
export type TrustedSetup = 'single-party' | 'ceremony' | 'unknown';
/** The party or component to which a task's failure is attributed. */
export type Fault = 'input' | 'circuit' | 'worker' | 'infrastructure';

export type FieldElement = string | bigint;

/** Fields that must not be set. */
type Without<Name extends string> = { readonly [K in Name]?: undefined };

/** A tree that is sent with the request. */
export interface InlineTreeSource extends Without<'treeId' | 'version' | 'path'> {
  /** The tree's leaves in order: 1 to 1000 field elements. A zero leaf cannot be proved. */
  readonly leaves: readonly FieldElement[];
  /** Tree depth, 1 to 32. By default the gateway chooses a depth at which the tree can hold all leaves. */
  readonly depth?: number | undefined;
}

export interface StoredTreeSource extends Without<'leaves' | 'depth' | 'path'> {
  /** ID or name of a stored tree. The tree's `kind` must be `fixed`, and its `zeroValue` must be 0. */
  readonly treeId: string;
  /** The tree version to prove against. Defaults to the version that is current at submission. */
  readonly version?: number | undefined;
}

export type TreeSource = InlineTreeSource | StoredTreeSource;

/** The path of one leaf. `treePath`, `lookupLeaf` and the prover's `MerkleTree.path` return this shape. */
export interface MerklePath {
  readonly root: FieldElement;
  readonly leaf: FieldElement;
  readonly leafIndex: number;
  /** Sibling nodes, from the leaf upwards. */
  readonly siblings: readonly FieldElement[];
  /** The `index` field of a LeanIMT proof, which can differ from `leafIndex`. Present only for a lean tree. */
  readonly index?: number;
  readonly zeroValue?: FieldElement;
}

/** One proof of a batch, bound to its own external hash. */
export interface BatchItem {
  readonly leafIndex: number;
  readonly externalHash: FieldElement;
}

/** Fields common to single and batch submissions. */
interface SubmissionOptions {
  /** Priority from 0 (default) to 9. Among one owner's tasks, higher values are scheduled first. */
  readonly priority?: number | undefined;
  /**
   * An application-defined field element, such as a message hash. It becomes a public signal, so the proof is valid
   * only for this value. Default 0.
   */
  readonly externalHash?: FieldElement | undefined;
  /** Digest of the circuit version that the task must use. */
  readonly circuitVersion?: string | undefined;
  /** Whether to create a new task even if an identical one exists. */
  readonly fresh?: boolean;
  /** Key of 1 to 128 printable ASCII characters. Repeating a request with the same key returns the original task. */
  readonly idempotencyKey?: string;
}

export type MerkleTaskRequest = SubmissionOptions &
  (
    | (TreeSource & { readonly leafIndex: number })
    | ({ readonly path: MerklePath } & Without<'leaves' | 'depth' | 'treeId' | 'version' | 'leafIndex'>)
  );

/**
 * A batch of 1 to 1000 proofs, whose results are returned in request order. A leaf index may occur more than once. With
 * `leafIndices`, all proofs have the same public signals and are interchangeable. With `items`, each proof is bound to
 * its own external hash.
 */
export type MerkleBatchRequest = SubmissionOptions &
  TreeSource &
  (
    | ({ readonly leafIndices: readonly number[] } & Without<'items'>)
    | ({ readonly items: readonly BatchItem[] } & Without<'leafIndices' | 'externalHash'>)
  );

/** The value of an input signal. A `number` must be a safe integer. An object is a circom bus. */
export type SignalValue =
  | FieldElement
  | number
  | boolean
  | ArrayLike<SignalValue>
  | { readonly [field: string]: SignalValue };

/** circom's input JSON: the value of each input signal, by name. */
export type CircuitInput = Readonly<Record<string, SignalValue>>;

/** The required value of each public signal, in order, with null for a position that may have any value. */
export type ExpectedSignals = readonly (FieldElement | null)[];

/** One proof (`input`) or a batch of 1 to 1000 proofs (`inputs`) of a registered circuit. */
export type ProofRequest = Omit<SubmissionOptions, 'externalHash'> & { readonly circuitId: string } & (
    | ({
        readonly input: CircuitInput;
        readonly expectedPublicSignals?: ExpectedSignals | undefined;
      } & Without<'inputs'>)
    | ({
        readonly inputs: readonly CircuitInput[];
        readonly expectedPublicSignals?: readonly ExpectedSignals[] | undefined;
      } & Without<'input'>)
  );

/** A chain of proofs from the root of one version of a stored tree to the root of a later version. */
export interface TransitionRequest extends Omit<SubmissionOptions, 'externalHash'> {
  /** ID or name of a fixed tree with the zero value 0 and `publicLeaves`. */
  readonly treeId: string;
  readonly fromVersion: number;
  readonly toVersion: number;
}

/** The change that one proof of a transition chain covers, in the JSON form that `verifyTransition` accepts. */
export type TransitionLink = {
  readonly circuit_id: string;
  /** Number of leaves appended plus the number of updates applied before this link, since the empty tree. */
  readonly sequence: number;
  readonly old_root: string;
  readonly new_root: string;
} & (
  | { readonly type: 'append'; readonly start: number; readonly leaves: readonly string[] }
  | { readonly type: 'update'; readonly updates: readonly { readonly leaf_index: number; readonly leaf: string }[] }
);

/** The fields of a link of a transition chain. */
interface LinkFields {
  readonly link?: TransitionLink;
  /** Transaction data that applies a completed link to the TransitionTree contract. */
  readonly calldata?: `0x${string}`;
}

/** The stored tree that a task uses, if any, and the tree version that was selected at submission. */
interface TreeReference {
  readonly treeId?: string;
  readonly version?: number;
}

export interface SubmittedTask extends TreeReference {
  readonly taskId: string;
  readonly status: TaskStatus;
  readonly message: string;
  readonly requestId: string;
  /** False if the gateway returned an existing task. */
  readonly created: boolean;
}

export interface CancelledTask {
  readonly taskId: string;
  /**
   * The task's status when the gateway recorded the cancellation request. The task soon becomes `cancelled`, unless it
   * finishes first.
   */
  readonly status: TaskStatus;
  readonly message: string;
  readonly requestId: string;
}

export interface Task extends TreeReference, LinkFields {
  readonly taskId: string;
  readonly status: TaskStatus;
  readonly circuitId: string;
  /** The proof, present when the status is `completed`. */
  readonly proof?: Groth16Proof;
  readonly publicSignals?: readonly string[];
  readonly merkleRoot?: string;
  readonly circuitType?: string;
  /** Digest that identifies the circuit and its keys. Pass this digest to `verificationKey`. */
  readonly circuitVersion?: string;
  readonly trustedSetup?: TrustedSetup;
  /** SHA-256 of the verification key. */
  readonly verificationKeyId?: string;
  /** Human-readable failure reason. `code` is the corresponding error code. */
  readonly error?: string;
  readonly code?: string;
  readonly fault?: Fault;
  /** The reason why no worker can run this pending task at present. */
  readonly waitingReason?: string;
  readonly attempt: number;
  readonly workerId?: string;
  readonly createdAt: string;
  readonly startedAt?: string;
  readonly completedAt?: string;
  /** Time at which cancellation was requested. */
  readonly cancelRequestedAt?: string;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  readonly resubmittedFrom?: string;
  /** The tree version at which a transition chain starts. `version` is the version at which the chain ends. */
  readonly fromVersion?: number;
  /** Number of items, if this task is a batch. `counts` gives the number of items in each status. */
  readonly size?: number;
  readonly counts?: Readonly<Record<TaskStatus, number>>;
  /** ID of the batch that contains this task, if any. `position` is the task's index in the batch request. */
  readonly batchId?: string;
  readonly position?: number;
  readonly requestId: string;
  /** The gateway's unmodified JSON response. */
  readonly raw: Readonly<Record<string, unknown>>;
}

/** The result of one item of a batch. */
export interface BatchResult extends LinkFields {
  /** Zero-based position of the item in the batch request. */
  readonly position: number;
  /** Leaf index of a Merkle task. Absent after the task's private input has been erased. */
  readonly leafIndex?: number;
  readonly externalHash?: string;
  /** ID of the individual task for this item. */
  readonly taskId: string;
  readonly status: TaskStatus;
  /** The proof, present when the status is `completed`. */
  readonly proof?: Groth16Proof;
  readonly publicSignals?: readonly string[];
  readonly error?: string;
  readonly code?: string;
  readonly fault?: Fault;
  readonly circuitVersion?: string;
}

/** A task list entry, which omits the proof. */
export interface TaskSummary extends TreeReference {
  readonly taskId: string;
  readonly status: TaskStatus;
  readonly circuitId: string;
  readonly circuitVersion?: string;
  readonly merkleRoot?: string;
  /** Leaf index of a Merkle task. Absent after the task's private input has been erased. */
  readonly leafIndex?: number;
  /** ID of the containing batch, if any. `position` is the task's index in the batch request. */
  readonly batchId?: string;
  readonly position?: number;
  readonly priority: number;
  readonly error?: string;
  readonly code?: string;
  readonly fault?: Fault;
  readonly attempt: number;
  readonly workerId?: string;
  readonly createdAt: string;
  readonly startedAt?: string;
  readonly completedAt?: string;
}

export interface TaskPage {
  /** Tasks, newest first. */
  readonly tasks: readonly TaskSummary[];
  /** Cursor for the next page. The cursor is defined whenever this page is full, so the next page may be empty. */
  readonly nextCursor: string | undefined;
}

export interface TasksOptions extends PageOptions {
  readonly status?: TaskStatus | undefined;
  /** ID of a batch. Lists only its items, in request order. */
  readonly batchId?: string | undefined;
}

export interface PageOptions extends CallOptions {
  /** Maximum number of entries per page, 1 to 100. Default 20. */
  readonly limit?: number;
  /** The `nextCursor` of the previous page. */
  readonly cursor?: string | undefined;
}

/** The caller, as the gateway sees it. */
export interface Identity {
  /** `none` if the gateway requires no API key. All callers then share the owner `anonymous`. */
  readonly authentication: 'none' | 'keys';
  readonly owner: string;
  /** The scopes of the API key. `admin` implies all others. */
  readonly scopes: readonly string[];
  /** Whether the caller may use `clusterStatus`, `drainWorker`, `releaseWorker` and the statistics of the network. */
  readonly isAdmin: boolean;
  /** The gateway's software version. */
  readonly version: string;
}

export interface StatisticsOptions extends CallOptions {
  /** The period that ends now. Default `15m`. The steps are 10 s, 1 min, 5 min and 15 min respectively. */
  readonly window?: '15m' | '1h' | '6h' | '24h' | undefined;
  /** Whether to cover all owners instead of the caller. Requires the `admin` scope. */
  readonly network?: boolean | undefined;
}

/** Figures for one step of time. Each item of a batch counts as one task. */
export interface StatisticsPoint {
  /** Start of the step. */
  readonly at: string;
  /** Number of tasks that completed during the step. `failed` and `cancelled` are analogous. */
  readonly completed: number;
  readonly failed: number;
  readonly cancelled: number;
  /** Mean time from submission to completion of the completed tasks. Null if there were none. */
  readonly latencyMeanMs: number | null;
  readonly latencyMaxMs: number | null;
  /** Highest sampled number of pending tasks. Null if no leader took a sample during the step. */
  readonly pending: number | null;
  /** Highest sampled number of assigned and in-progress tasks. */
  readonly running: number | null;
}

export interface Statistics {
  readonly stepSeconds: number;
  /** One point for each step, oldest first. The last step is still in progress. */
  readonly points: readonly StatisticsPoint[];
  /** The latest sample of the queue, normally about a second old. Null if there is none from the last minute. */
  readonly queue: { readonly pending: number; readonly running: number } | null;
}

export interface SubmissionsOptions extends PageOptions {
  /** `unfinished` selects the pending, assigned and in-progress tasks and batches. */
  readonly status?: 'unfinished' | 'completed' | 'failed' | 'cancelled' | undefined;
  readonly circuitId?: string | undefined;
}

/** A single task or a whole batch. */
export interface Submission extends TaskSummary {
  /** Present for a batch: the number of items, and of finished items by outcome. */
  readonly progress?: {
    readonly size: number;
    readonly completed: number;
    readonly failed: number;
    readonly cancelled: number;
  };
}

export interface SubmissionPage {
  /** Submissions, newest first. */
  readonly submissions: readonly Submission[];
  readonly nextCursor: string | undefined;
}

export interface TaskHistoryEvent {
  readonly at: string;
  readonly kind: 'submitted' | 'assigned' | 'started' | 'retry_scheduled' | 'completed' | 'failed' | 'cancelled';
  /** The attempt to which the event belongs, from 1. It is 0 before the first assignment. */
  readonly attempt: number;
  readonly workerId?: string;
  /** Why the attempt or the task ended without a proof. `code` is the corresponding error code. */
  readonly error?: string;
  readonly code?: string;
}

export interface TaskHistory {
  readonly taskId: string;
  /** Events, oldest first. */
  readonly events: readonly TaskHistoryEvent[];
  /** IDs of the tasks that were resubmitted from this task, oldest first. */
  readonly resubmittedAs: readonly string[];
}

/** A coordinator in the Raft cluster. */
export interface ClusterMember {
  readonly name: string;
  readonly role: 'voter' | 'learner';
  readonly isLeader: boolean;
  /** Whether the leader has heard from the member within the heartbeat timeout. */
  readonly isActive: boolean;
  /** Number of the leader's log entries that the member lacks. */
  readonly lagEntries: number;
  readonly raftAddress: string;
}

export interface ClusterWorker {
  readonly workerId: string;
  /** `unregistered` is a worker that has left but is still drained, quarantined or known for invalid proofs. */
  readonly liveness: 'active' | 'suspect' | 'dead' | 'unregistered';
  readonly host: string;
  readonly softwareVersion: string;
  readonly backends: readonly string[];
  readonly slots: number;
  /** Number of occupied slots. */
  readonly used: number;
  /** Number of proofs that the current leader accepted from the worker in about the last minute. */
  readonly proofsLastMinute: number;
  /** The time for which one proof occupied a slot, in the worker's latest circuit. Null until it has been measured. */
  readonly speed: { readonly circuitId: string; readonly msPerProof: number } | null;
  readonly drained: boolean;
  readonly quarantined: boolean;
  /** Why the worker receives no tasks. Null if it is eligible. */
  readonly unschedulableReason: string | null;
  /** A change that an administrator has requested and the leader has not yet applied. */
  readonly requested: 'drain' | 'release' | null;
}

/** The status that the leader publishes about once a second. */
export interface ClusterStatus {
  /** Name of the leader that published the status. Null if no leader has published one. */
  readonly leader: string | null;
  readonly term: number;
  readonly updatedAt: string | null;
  /** True if the status is more than 5 s old or absent: there is no leader, or it cannot reach the database. */
  readonly isStale: boolean;
  readonly members: readonly ClusterMember[];
  /** The first 1,000 workers in order of ID. */
  readonly workers: readonly ClusterWorker[];
  readonly workerCount: number;
}

/** The methods with which the console and other monitoring tools observe a network. */
export interface MonitoringClient {
  /** Describes the caller. Any valid key may call it. Rejects with `unauthenticated` if a key is missing or invalid. */
  identity(options?: CallOptions): Promise<Identity>;
  /** Returns time series of throughput, latency and queue length. */
  statistics(options?: StatisticsOptions): Promise<Statistics>;
  /** Lists one page of the caller's single tasks and batches. Use `tasks({ batchId })` for the items of a batch. */
  submissions(options?: SubmissionsOptions): Promise<SubmissionPage>;
  /** Returns the event history of a single task or batch item. A batch has none: its ID gets `task_not_found`. */
  taskHistory(taskId: string, options?: CallOptions): Promise<TaskHistory>;
  /** Returns the Raft members and the workers. Requires the `admin` scope. */
  clusterStatus(options?: CallOptions): Promise<ClusterStatus>;
  /**
   * Requests that the leader stop assigning tasks to a worker, and resolves when the request is stored. Requires the
   * `admin` scope. Rejects with `worker_not_found` unless `clusterStatus` lists the worker.
   */
  drainWorker(workerId: string, options?: CallOptions): Promise<void>;
  /** Requests that the leader lift a drain or quarantine, in the same way as `drainWorker`. */
  releaseWorker(workerId: string, options?: CallOptions): Promise<void>;
}

/** The subject of an event is a single task, a whole batch or one item of a batch. */
export type EventType = `${'task' | 'batch' | 'item'}.${'completed' | 'failed' | 'cancelled'}`;

/** The end of a task, batch or item. It contains no proof: use `getTask` or `batchResults`. */
export interface TaskEvent {
  /** Opaque position in the stream. Pass it as `after` to resume. */
  readonly id: string;
  readonly type: EventType;
  readonly timestamp: string;
  /** ID of the task or item. For a `batch.*` event, the ID of the batch. */
  readonly taskId: string;
  readonly status: 'completed' | 'failed' | 'cancelled';
  readonly circuitId: string;
  /** For an item, its batch and its zero-based position in that batch. */
  readonly batchId: string | undefined;
  readonly position: number | undefined;
  /** Error code of a task or item that ended without a proof. */
  readonly code: string | undefined;
  /** The event as the gateway sent it. */
  readonly raw: Readonly<Record<string, unknown>>;
}

export interface EventOptions extends Pick<CallOptions, 'signal'> {
  /** ID of the last event that the caller has processed. By default, the stream starts with the next event. */
  readonly after?: string | undefined;
  /** The event types to receive. Default: all. */
  readonly types?: readonly EventType[] | undefined;
  /** Maximum number of consecutive reconnections. Default: unlimited. */
  readonly retriesMax?: number;
  /**
   * Callback for each successful connection. The stream yields every event after `position`, so state that the caller
   * reads from now on misses no change.
   */
  readonly onOpen?: (position: string) => void;
  /** Callback before each reconnection. If it throws, the stream ends with that error. */
  readonly onDisconnect?: (error: ZkraftError) => void;
}

export interface WebhookSettings {
  /** The endpoint: an HTTP(S) URL without credentials. */
  readonly url: string;
  /** Default: all `task.*` and `batch.*` types. */
  readonly eventTypes?: readonly EventType[] | undefined;
  readonly description?: string | undefined;
  /** Default true. Events that occur while a webhook is disabled are never delivered to it. */
  readonly enabled?: boolean | undefined;
  /** Signing secret: `whsec_` followed by 24 to 64 bytes in base64. By default, the gateway generates one. */
  readonly secret?: string | undefined;
}

export type WebhookChanges = { readonly [Field in keyof WebhookSettings]?: WebhookSettings[Field] | undefined };

export interface Webhook {
  readonly webhookId: string;
  readonly url: string;
  readonly eventTypes: readonly EventType[];
  readonly description: string;
  readonly enabled: boolean;
  /** After a rotation, the time until which requests are also signed with the previous secret. */
  readonly previousSecretExpiresAt: string | undefined;
  readonly createdAt: string;
  readonly raw: Readonly<Record<string, unknown>>;
}

export interface WebhookWithSecret extends Webhook {
  readonly secret: string;
}

/** One message for one webhook, with its attempts. */
export interface Delivery {
  /** The value of the `webhook-id` header in every attempt. */
  readonly deliveryId: string;
  readonly webhookId: string;
  readonly status: 'pending' | 'succeeded' | 'failed';
  /** The request body. */
  readonly event: { readonly type: EventType | 'webhook.test'; readonly data: Readonly<Record<string, unknown>> };
  readonly attemptCount: number;
  /** The latest 40 attempts, oldest first. An attempt without `error` succeeded. */
  readonly attempts: readonly {
    readonly at: string;
    readonly durationMs: number;
    readonly httpStatus: number | undefined;
    readonly error: string | undefined;
  }[];
  readonly nextAttemptAt: string | undefined;
  readonly createdAt: string;
  readonly raw: Readonly<Record<string, unknown>>;
}

export interface DeliveryPage {
  /** Deliveries, newest first. */
  readonly deliveries: readonly Delivery[];
  readonly nextCursor: string | undefined;
}

/** The event stream, which needs the `read` scope, and webhooks, which need the `webhooks` scope. */
export interface NotificationClient {
  /**
   * Yields the caller's events in order, each once, until `signal` aborts (`cancelled`) or the caller leaves the loop.
   * Reconnects and resumes after a connection failure or an outage. Rejects with `events_expired` if the gateway can no
   * longer resume at the stream's position, and with `unauthenticated` if the API key is revoked.
   */
  events(options?: EventOptions): AsyncGenerator<TaskEvent, void>;
  /**
   * Creates a webhook for the events from now on. Requests follow the Standard Webhooks specification. No other method
   * returns this secret. Rejects with `storage_quota_exceeded` if the caller has too many webhooks.
   */
  createWebhook(
    settings: WebhookSettings & { readonly idempotencyKey?: string },
    options?: CallOptions,
  ): Promise<WebhookWithSecret>;
  /** Lists all the caller's webhooks, oldest first. */
  webhooks(options?: CallOptions): Promise<Webhook[]>;
  getWebhook(webhookId: string, options?: CallOptions): Promise<Webhook>;
  /** Changes the given fields. Pending deliveries use the new URL and secret. */
  updateWebhook(webhookId: string, changes: WebhookChanges, options?: CallOptions): Promise<Webhook>;
  /** Sets a new random secret. For 24 hours, requests are signed with both the new and the previous secret. */
  rotateWebhookSecret(webhookId: string, options?: CallOptions): Promise<WebhookWithSecret>;
  /** Deletes a webhook. Its pending deliveries are not sent. */
  deleteWebhook(webhookId: string, options?: CallOptions): Promise<void>;
  /** Queues a message of type `webhook.test`. Rejects with `webhook_disabled` if the webhook is disabled. */
  testWebhook(webhookId: string, options?: CallOptions): Promise<Delivery>;
  webhookDeliveries(
    webhookId: string,
    options?: PageOptions & { readonly status?: Delivery['status'] | undefined },
  ): Promise<DeliveryPage>;
  /** Queues an immediate attempt, whatever the delivery's status. Rejects with `delivery_not_found`. */
  retryDelivery(webhookId: string, deliveryId: string, options?: CallOptions): Promise<Delivery>;
}

export type CircuitStatus = 'ready' | 'suspended' | 'retired';
export type CircuitFileName = 'zkey' | 'wasm' | 'r1cs' | 'vkey';

export interface CircuitVersion {
  /** Digest of the version's immutable manifest. */
  readonly circuitVersion: string;
  readonly status: CircuitStatus;
  /** Whether this version is used for tasks that do not specify a circuit version. */
  readonly isDefault: boolean;
  /**
   * Origin of the keys. With `single-party`, the party that generated the keys could have kept the secrets needed to
   * forge proofs.
   */
  readonly trustedSetup: TrustedSetup;
  /** SHA-256 of the verification key. */
  readonly verificationKeyId: string;
  readonly createdAt: string;
}

/** One version of a circuit. */
export interface Circuit extends CircuitVersion {
  readonly circuitId: string;
  readonly circuitType: string;
  readonly depth?: number;
  readonly proofSystem: string;
  readonly curve: string;
  /**
   * How the key's origin was established: `made-here` (generated by zkraft), `verified` (checked against the r1cs and
   * ptau files) or `unverified`.
   */
  readonly setupCheck: string;
  /** Number of phase 2 contributions that the key lists. */
  readonly contributions?: number;
  /** SHA-256 of the powers-of-tau file against which the key was verified. */
  readonly ptauDigest?: string;
  readonly suspendedReason?: string;
  /** Time limit for each proof, if a limit was set at registration. */
  readonly timeoutMs?: number;
  /** Names of the public signals, in order. */
  readonly publicSignals: readonly string[];
  readonly constraints: number;
  readonly manifestId: string;
  /**
   * The public signals. If `bound` is true, the coordinator checks that the signal's value in each proof matches the
   * submitted input.
   */
  readonly signals: readonly { readonly position: number; readonly name: string; readonly bound: boolean }[];
  /** All versions of the circuit, newest first. */
  readonly versions: readonly CircuitVersion[];
  /** SHA-256 and size of each file. */
  readonly files: { readonly [Name in 'zkey' | 'wasm' | 'r1cs']?: { readonly digest: string; readonly bytes: number } };
  readonly cost: CircuitCost;
  /** The gateway's unmodified JSON. */
  readonly raw: Readonly<Record<string, unknown>>;
}

export interface CircuitCost {
  /**
   * Whether the figures come from a proof of the sample input. Otherwise the figures are estimated from the circuit's
   * size.
   */
  readonly measured: boolean;
  readonly witnessMs: number;
  /** Proving time on one thread. */
  readonly proveMs: number;
  readonly loadMs: number;
  /** Memory used by the loaded proving key. All proofs on a worker share one copy of the key. */
  readonly keyBytes: number;
  /** Additional memory used by each proof while it is being generated. */
  readonly proofBytes: number;
}

/** The contents of a file. The client of `zkraft/client/node` also accepts a file path. */
export type CircuitFile = Blob | Uint8Array | string;

export interface NewCircuitKey {
  readonly circuitId: string;
  readonly zkey: CircuitFile;
  /** The powers-of-tau file against which snarkjs verifies the key. */
  readonly ptau: CircuitFile;
  /** Whether to add the version without making it the default. */
  readonly stage?: boolean | undefined;
}

export interface NewCircuit extends Omit<NewCircuitKey, 'ptau'> {
  /** circom's witness calculator. */
  readonly wasm: CircuitFile;
  readonly r1cs?: CircuitFile | undefined;
  /** The powers-of-tau file against which snarkjs verifies the key. Requires `r1cs`. */
  readonly ptau?: CircuitFile | undefined;
  /** Names of the public inputs. Required only if their positions cannot be derived from the witness calculator. */
  readonly publicInputs?: readonly string[] | undefined;
  /**
   * An input that satisfies the circuit. During validation, the network proves this input to test the files and to
   * measure time and memory.
   */
  readonly sampleInput?: CircuitInput | undefined;
  /** Time limit for each proof. By default, the limit is derived from the circuit's cost. */
  readonly timeoutMs?: number | undefined;
}

export interface RegisterProgress {
  readonly phase: 'hashing' | 'uploading' | 'validating';
  /** The file that is being hashed or uploaded, such as `zkey`, or the stage of the validation. */
  readonly step: string;
  /** Completed fraction, 0 to 1. */
  readonly fraction: number;
  /** Present in the `validating` phase. */
  readonly registrationId?: string;
}

export interface RegisterOptions extends CallOptions {
  readonly onProgress?: (progress: RegisterProgress) => void;
}

/** A request to validate uploaded files and add them as a circuit version. */
export interface Registration {
  readonly registrationId: string;
  readonly status: 'pending' | 'validating' | 'ready' | 'failed' | 'cancelled';
  readonly stage?: string;
  readonly progress: number;
  readonly circuitId: string;
  /** The new version, present when the status is `ready`. */
  readonly circuitVersion?: string;
  readonly error?: string;
  readonly code?: string;
  /** The gateway's unmodified JSON. */
  readonly raw: Readonly<Record<string, unknown>>;
}

/**
 * The methods for circuits. An omitted `version` means the default version. Changing a registered circuit requires the
 * `circuits` scope. Changing a built-in circuit requires the `admin` scope.
 */
export interface CircuitClient {
  /**
   * Uploads the files, waits for their validation and returns the ready version, or rejects with the reason for which
   * validation failed. Repeating the call sends only the parts that the gateway lacks. Aborting cancels the validation
   * and keeps the uploaded parts. The client of `zkraft/client` reads each file into memory to hash it; use
   * `zkraft/client/node` for large files.
   */
  addCircuit(circuit: NewCircuit, options?: RegisterOptions): Promise<Circuit>;
  /**
   * Adds a circuit version with a new proving key. The network must already have the circuit's r1cs file. Uploading,
   * validation and aborting work as in `addCircuit`.
   */
  setCircuitKey(key: NewCircuitKey, options?: RegisterOptions): Promise<Circuit>;
  /** Deletes the uploaded parts of a file before they expire, to free quota. Registered versions keep their files. */
  discardUpload(file: CircuitFile, options?: CallOptions): Promise<void>;
  getRegistration(registrationId: string, options?: CallOptions): Promise<Registration>;
  cancelRegistration(registrationId: string, options?: CallOptions): Promise<Registration>;
  /** Lists the built-in circuits and all the caller's circuits. */
  circuits(options?: CallOptions): Promise<readonly Circuit[]>;
  getCircuit(circuitId: string, version?: string, options?: CallOptions): Promise<Circuit>;
  /** Makes the gateway reject new tasks for the circuit. Pending tasks wait until the circuit is resumed. */
  suspendCircuit(circuitId: string, options?: CallOptions & { readonly reason?: string | undefined }): Promise<Circuit>;
  /**
   * Resumes all suspended versions of a circuit. To resume the pending tasks of a removed circuit, set
   * `options.version` to any version of that circuit.
   */
  resumeCircuit(circuitId: string, options?: CallOptions & { readonly version?: string | undefined }): Promise<Circuit>;
  /** Makes a version the default. */
  activateCircuitVersion(circuitId: string, version: string, options?: CallOptions): Promise<Circuit>;
  /** Makes the gateway reject new tasks for a version. Tasks that were already accepted still finish. */
  retireCircuitVersion(circuitId: string, version: string, options?: CallOptions): Promise<Circuit>;
  /** Removes a circuit. Its verification keys remain available by version. */
  deleteCircuit(circuitId: string, options?: CallOptions): Promise<void>;
  /**
   * Returns a verification key. To verify a task's proof, pass the task's `circuitVersion`, because the default version
   * can change.
   */
  verificationKey(circuitId: string, version?: string, options?: CallOptions): Promise<VerificationKey>;
  /**
   * Returns the source of the `Groth16Verifier` contract, which is generated from snarkjs's template and licensed under
   * GPL-3.0.
   */
  solidityVerifier(circuitId: string, version?: string, options?: CallOptions): Promise<string>;
  /** Yields the bytes of a file without checking its digest. `exportCircuit` of `zkraft/client/node` checks digests. */
  circuitFile(
    circuitId: string,
    name: CircuitFileName,
    version?: string,
    options?: CallOptions,
  ): AsyncIterableIterator<Uint8Array>;
}

export interface GatewayHealth {
  readonly healthy: boolean;
  readonly status: string;
  readonly version: string | undefined;
  /** Result of each dependency check: `ok` or an error code. */
  readonly checks: Readonly<Record<string, string>>;
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /** Override of the client's `retry.retriesMax` for each request of this call. */
  readonly retriesMax?: number;
}

export interface WaitOptions extends Pick<CallOptions, 'signal'> {
  /**
   * Maximum time in milliseconds to wait for the task to finish. A timeout does not cancel the task. Default 10
   * minutes.
   */
  readonly timeoutMs?: number;
  /**
   * Callback invoked with the task after the first poll, and whenever a later poll returns a different status,
   * attempt number or waiting reason.
   */
  readonly onUpdate?: (task: Task) => void;
}

export interface ResultsOptions extends Pick<CallOptions, 'signal'> {
  /** Maximum time in milliseconds to read all results. A timeout does not cancel the batch. Default 1 hour. */
  readonly timeoutMs?: number;
  /** The `position` of the last result already received. Set this option to resume an interrupted read. */
  readonly after?: number;
}

export interface RetryOptions {
  /**
   * Maximum retries after the first attempt. Default 5. With the default backoff, five retries take at least 3 seconds.
   */
  readonly retriesMax?: number;
  /**
   * Backoff delay in milliseconds before the first retry. The delay doubles with each retry, up to `capMs`, and random
   * jitter shortens each delay by up to half. Default 200.
   */
  readonly initialMs?: number;
  /**
   * Upper limit of the backoff delay in milliseconds. A Retry-After header can require a longer delay. Default 5000.
   */
  readonly capMs?: number;
}

export interface ClientOptions {
  /** Gateway URL, such as https://prove.example:8080. It may include a path prefix. */
  readonly url: string;
  readonly apiKey?: string;
  /** Replacement for the global `fetch`. */
  readonly fetch?: typeof globalThis.fetch;
  /** Timeout of each HTTP attempt, in milliseconds. Long polls use a separate timeout. Default 30 seconds. */
  readonly timeoutMs?: number;
  readonly retry?: RetryOptions;
  /** Maximum size of a response body. Default 8 MiB. */
  readonly responseBytesMax?: number;
}

export interface NewTree {
  /** A name that is unique among the owner's trees: 1 to 64 letters, digits, dots, hyphens and underscores. */
  readonly name?: string | undefined;
  /**
   * The kind of tree. `fixed` (default) is compatible with @zk-kit/imt using Poseidon, and `lean` is compatible with
   * @zk-kit/lean-imt.
   */
  readonly kind?: 'fixed' | 'lean' | undefined;
  /** Depth of a fixed tree, 1 to 32. Default 20. */
  readonly depth?: number | undefined;
  /** Value of the empty and removed leaves of a fixed tree. Default 0, which the built-in circuit requires. */
  readonly zeroValue?: FieldElement | undefined;
  /** Declares that the leaves are not secret, which transition proofs require. */
  readonly publicLeaves?: boolean | undefined;
  /** Whether each change also submits its transition chain. Implies `publicLeaves`. */
  readonly proveTransitions?: boolean | undefined;
  /** The circuit versions that transition proofs may use. By default, the default version of every available circuit. */
  readonly circuitVersions?: readonly string[] | undefined;
}

/** A stored tree at one version. */
export interface Tree {
  readonly treeId: string;
  readonly name: string | null;
  readonly kind: 'fixed' | 'lean';
  readonly depth: number;
  readonly zeroValue: string;
  readonly publicLeaves: boolean;
  readonly proveTransitions: boolean;
  /** The circuit versions that transition proofs may use, or null for all default versions. */
  readonly circuitVersions: readonly string[] | null;
  /** Number of leaves appended plus the number of updates applied, since the empty tree. */
  readonly sequence: number;
  /** With `proveTransitions`, the chain that was submitted with this version. Version 0 has none. */
  readonly transitionTaskId?: string;
  /** With `proveTransitions`, whether a chain that covers this version has completed. */
  readonly proved?: boolean;
  /** Number of appended leaves, including removed leaves. */
  readonly size: number;
  readonly version: number;
  /** The oldest version that is still retained. */
  readonly oldestVersion: number;
  /**
   * The Merkle root, or null in a list if the stored root is damaged. The root of a lean tree with one leaf equals
   * that leaf, so for such a tree this field is null unless the API key has the `leaves` scope.
   */
  readonly root: string | null;
  readonly storageBytes: number;
  readonly createdAt: string;
  /** The gateway's unmodified JSON. */
  readonly raw: Readonly<Record<string, unknown>>;
}

export interface TreePage {
  readonly trees: readonly Tree[];
  readonly nextCursor: string | undefined;
}

export interface LeafUpdate {
  readonly leafIndex: number;
  readonly leaf: FieldElement;
}

export interface TreeVersion
  extends Pick<Tree, 'version' | 'root' | 'size' | 'sequence' | 'transitionTaskId' | 'proved' | 'createdAt' | 'raw'> {
  readonly change:
    | { readonly type: 'create' }
    | { readonly type: 'append'; readonly start: number; readonly count: number }
    | { readonly type: 'update'; readonly count: number };
  /** The leaf updates, in the order in which they were applied. Only `treeVersion` returns this field. */
  readonly updates?: readonly LeafUpdate[];
}

export interface TreeVersionPage {
  /** Versions, newest first. */
  readonly versions: readonly TreeVersion[];
  readonly nextCursor: string | undefined;
}

export interface TreePath extends MerklePath, Pick<Tree, 'version' | 'raw'> {
  readonly root: string;
  readonly leaf: string;
  readonly siblings: readonly string[];
  /** For each sibling, 0 if the sibling is on the right and 1 if it is on the left. */
  readonly pathIndices: readonly number[];
}

export interface ChangeOptions extends CallOptions {
  /** The version that the tree must have. Otherwise the change is rejected with `tree_version_conflict`. */
  readonly expectedVersion?: number | undefined;
  /**
   * Key that the gateway uses to recognize a repeated change. By default, each call generates a random key, which makes
   * only the automatic retries of that call safe. Supply a key if the application may repeat the call.
   */
  readonly idempotencyKey?: string | undefined;
}

export interface VersionOptions extends CallOptions {
  /** The tree version to read, which must still be retained. Defaults to the current version. */
  readonly version?: number | undefined;
}

export interface LeavesOptions extends VersionOptions {
  /** Index of the first leaf. Default 0. */
  readonly start?: number;
  /** Maximum number of leaves to read. By default, the client reads to the end of the tree. */
  readonly count?: number;
}

/** Leaves in order. An entry may be an array of leaves, which avoids the cost of one iteration step per leaf. */
export type LeafSource =
  | Iterable<FieldElement | readonly FieldElement[]>
  | AsyncIterable<FieldElement | readonly FieldElement[]>;

export interface ImportOptions extends CallOptions {
  /** Index at which the source's first leaf is stored. The index must not exceed the tree's size. Default 0. */
  readonly start?: number | undefined;
  /**
   * Number of leaves in the source, if known. If this count exceeds the tree's capacity from `start` onwards, the
   * import fails before it changes the tree.
   */
  readonly count?: number;
  /** Maximum leaves per append, 1 to 2^18. Default 2^16. */
  readonly appendLeavesMax?: number | undefined;
  /** Callback that receives the number of source leaves that the tree is known to hold. */
  readonly onProgress?: (progress: { readonly imported: number; readonly tree: Tree }) => void;
}

export interface ImportResult {
  readonly tree: Tree;
  readonly appended: number;
  /** Number of source leaves that the tree already held. */
  readonly skipped: number;
}

/**
 * The methods for stored trees. A `tree` argument is a tree's ID or name. Each append, update or removal request
 * atomically creates one version.
 */
export interface TreeClient {
  createTree(tree?: NewTree, options?: Omit<ChangeOptions, 'expectedVersion'>): Promise<Tree>;
  getTree(tree: string, options?: CallOptions): Promise<Tree>;
  /** Sets the circuit versions that later transition chains may use. Null allows all default versions. */
  setTreeCircuits(tree: string, circuitVersions: readonly string[] | null, options?: CallOptions): Promise<Tree>;
  /** Lists one page of the caller's trees. */
  trees(options?: PageOptions): Promise<TreePage>;
  /** Deletes a tree and all its versions. Rejects with `tree_in_use` while the tree has unfinished tasks. */
  deleteTree(tree: string, options?: CallOptions): Promise<void>;
  /** Appends 1 to 2^18 leaves. */
  appendLeaves(tree: string, leaves: readonly FieldElement[], options?: ChangeOptions): Promise<Tree>;
  /** Applies 1 to 4096 updates in order. */
  updateLeaves(tree: string, updates: readonly LeafUpdate[], options?: ChangeOptions): Promise<Tree>;
  /** Sets 1 to 4096 leaves to the tree's zero value. All other leaves keep their indices. */
  removeLeaves(tree: string, leafIndices: readonly number[], options?: ChangeOptions): Promise<Tree>;
  /**
   * Stores the leaves from index `options.start` onwards as a series of appends, and retries each append for long
   * enough to tolerate a gateway restart. If the tree already has leaves at those indices, the client compares them
   * with the source and skips them, so repeating the call resumes the import. The comparison requires the `leaves`
   * scope. Rejects with `tree_version_conflict` at the first leaf that differs. After any error, including an invalid
   * leaf, the earlier appends remain.
   */
  importLeaves(tree: string, leaves: LeafSource, options?: ImportOptions): Promise<ImportResult>;
  /** Yields the leaves of one version in order, in arrays of up to 2^16. The result is a valid `LeafSource`. */
  treeLeaves(tree: string, options?: LeavesOptions): AsyncIterableIterator<string[]>;
  /** Lists one page of the tree's versions and their roots, newest first. */
  treeVersions(tree: string, options?: PageOptions): Promise<TreeVersionPage>;
  /** Returns one version together with its updates. */
  treeVersion(tree: string, version: number, options?: CallOptions): Promise<TreeVersion>;
  treePath(tree: string, leafIndex: number, options?: VersionOptions): Promise<TreePath>;
  /** Returns the path of the first matching leaf in the current version, or rejects with `leaf_not_found`. */
  lookupLeaf(tree: string, leaf: FieldElement, options?: CallOptions): Promise<TreePath>;
}

/** A period of UTC days, each in the form YYYY-MM-DD. Both ends are included. */
export interface UsageOptions extends CallOptions {
  /** Default: the first day of the month of `to`. */
  readonly from?: string | undefined;
  /** Default: today. */
  readonly to?: string | undefined;
}

export interface UsageTotals {
  /** Number of accepted proofs. Each item of a batch counts. */
  readonly proofs: number;
  /** Number of failed tasks. */
  readonly failed: number;
  /** Time for which the accepted proofs occupied worker slots. */
  readonly provingSeconds: number;
}

/** The operator's settings for an owner. A limit of null means that the gateway's default applies. */
export interface OwnerSettings {
  readonly owner: string;
  /** From 1 to 1,000. Owners with pending tasks share proving time in proportion to their weights. */
  readonly weight: number;
  readonly pendingProofsMax: number | null;
  /** Limit on the proofs accepted in one UTC day plus the unfinished tasks. */
  readonly dailyProofsMax: number | null;
  /** The gateway's JSON. */
  readonly raw: Readonly<Record<string, unknown>>;
}

/** An owner's settings, its totals for a period, and its current storage. */
export interface OwnerUsage extends OwnerSettings, UsageTotals {
  /** Size of the stored trees, with their retained versions. */
  readonly treeBytes: number;
  /** Size of the uploads and circuit files. */
  readonly fileBytes: number;
}

/** The caller's usage. The limits are those in effect, and a `dailyProofsMax` of null means no limit. */
export interface Usage extends OwnerUsage {
  readonly from: string;
  readonly to: string;
  /** The days on which a task completed or failed, oldest first. */
  readonly days: readonly (UsageTotals & { readonly day: string })[];
}

export interface OwnerPage {
  readonly from: string;
  readonly to: string;
  readonly owners: readonly OwnerUsage[];
  /** The `cursor` of the next page. Absent on the last page. */
  readonly nextCursor?: string;
}

/** The methods for usage, weights and quotas. A malformed day or setting is rejected with `invalid_request`. */
export interface OwnerClient {
  /** Returns the caller's usage. Tasks still count after they are deleted. */
  usage(options?: UsageOptions): Promise<Usage>;
  /** Lists one page of all owners by name, with `limit` from 1 to 100 (default 20). Requires the `admin` scope. */
  owners(options?: UsageOptions & { readonly limit?: number; readonly cursor?: string }): Promise<OwnerPage>;
  /** Changes the given settings of an owner, and returns all of its settings. Requires the `admin` scope. */
  updateOwner(
    owner: string,
    changes: { readonly [Name in 'weight' | 'pendingProofsMax' | 'dailyProofsMax']?: OwnerSettings[Name] | undefined },
    options?: CallOptions,
  ): Promise<OwnerSettings>;
}

/** A gateway client. Every method reports failure with a `ZkraftError`. */
export interface Client extends TreeClient, CircuitClient, MonitoringClient, NotificationClient, OwnerClient {
  /**
   * Submits a task to prove membership of one leaf. An identical request returns the existing task, unless `fresh` is
   * set or that task failed or was cancelled.
   */
  submitMerkleTask(request: MerkleTaskRequest, options?: CallOptions): Promise<SubmittedTask>;
  /**
   * Submits a batch that proves the membership of several leaves of one tree, with one proof per leaf. Use
   * `batchResults` to stream the proofs, or `waitForTask` to wait for the whole batch.
   */
  submitMerkleBatch(request: MerkleBatchRequest, options?: CallOptions): Promise<SubmittedTask>;
  /** Submits a task or batch for a registered circuit. The operator and the workers can read the private inputs. */
  submitProof(request: ProofRequest, options?: CallOptions): Promise<SubmittedTask>;
  /**
   * Submits a transition chain, which is a batch. `batchResults` yields the links in order, each with `link` and
   * `calldata`. To retry a failed link, pass its `taskId` to `resubmitTask` and read the results again. Rejects with
   * `invalid_request`, `tree_version_not_found`, `circuit_unavailable` or `chain_too_long`.
   */
  submitTransition(request: TransitionRequest, options?: CallOptions): Promise<SubmittedTask>;
  /**
   * Yields the results of a batch in request order. An item's result is yielded when that item and all earlier items
   * have finished. Throws `request_timeout` after `timeoutMs`.
   */
  batchResults(taskId: string, options?: ResultsOptions): AsyncIterableIterator<BatchResult>;
  getTask(taskId: string, options?: CallOptions): Promise<Task>;
  /** Lists one page of the caller's tasks. */
  tasks(options?: TasksOptions): Promise<TaskPage>;
  /** Waits until the task is completed, failed or cancelled. Rejects with `request_timeout` after `timeoutMs`. */
  waitForTask(taskId: string, options?: WaitOptions): Promise<Task>;
  /** Requests cancellation of a task. Rejects with `task_ended` if the task has already finished. */
  cancelTask(taskId: string, options?: CallOptions): Promise<CancelledTask>;
  /**
   * Creates a new task from a failed or cancelled one. Repeating the call returns the same new task. Rejects with
   * `task_not_failed` if the original task has any other status.
   */
  resubmitTask(taskId: string, options?: CallOptions): Promise<SubmittedTask>;
  /** Erases a finished task or batch, including its private input and its proofs. */
  deleteTask(taskId: string, options?: CallOptions): Promise<void>;
  /** Returns the proof of a completed task or batch item as the arguments of a Solidity verifier. */
  taskCalldata(taskId: string, options?: CallOptions): Promise<Calldata>;
  /**
   * Returns the gateway's health. If the gateway reports that it is unhealthy, resolves with `healthy: false`. Rejects
   * if the gateway is unreachable.
   */
  health(options?: CallOptions): Promise<GatewayHealth>;
}
