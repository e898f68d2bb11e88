/**
 * The methods of the SDK and their options.
 *
 * Requests and results are the JSON of the HTTP API, in snake_case (see api-types.ts). Options that only the client
 * interprets, such as `signal` and `timeoutMs`, are in camelCase.
 */
import type { Calldata, VerificationKey, ZkraftError } from '../common/core/index.ts';
import type { EntrySource, LeafReader, Wording } from '../common/inputs/core.ts';
import type {
  AddCircuitBody,
  ApiKey,
  AuditPage,
  AuditQuery,
  Batch,
  BatchResult,
  CancelledTask,
  ChangeEntriesBody,
  ChangePreview,
  Circuit,
  CircuitPreload,
  CircuitSettings,
  ClusterStatus,
  CompletedTask,
  ControlResponse,
  CreatedApiKey,
  CreatedInvitation,
  DeliveriesQuery,
  Delivery,
  DeliveryPage,
  EventType,
  FailedTask,
  Health,
  Identity,
  Invitation,
  KeyPage,
  KeysQuery,
  LeafUpdate,
  ListedTask,
  Member,
  MerkleBody,
  NetworkUsage,
  NetworkUsageQuery,
  NewApiKey,
  NewInvitation,
  NewTree,
  OwnerChanges,
  OwnerPage,
  OwnerSettings,
  OwnersQuery,
  PageQuery,
  PathSelector,
  PlannedRegistration,
  ProveBody,
  Registration,
  RegistrationLimits,
  ResubmitBody,
  RevokedWorker,
  SetCircuitKeyBody,
  SparsePath,
  Statistics,
  StatisticsQuery,
  SubmissionCounts,
  SubmissionCountsQuery,
  SubmissionPage,
  SubmissionsQuery,
  SubmitResponse,
  TaskEvent,
  TaskHistory,
  TaskOrBatch,
  TaskPage,
  TasksQuery,
  TaskTerms,
  TransitionRequest,
  Tree,
  TreePage,
  TreePath,
  TreeVersionDetails,
  TreeVersionPage,
  UnfinishedTask,
  UpdateLeavesBody,
  Usage,
  UsageQuery,
  Webhook,
  WebhookChanges,
  WebhookSettings,
  WorkerDetails,
  WorkerPage,
  WorkersQuery,
} from './api-types.ts';
import type { FieldElement, Reference, WitnessFile } from './values.ts';

/** Of the fields `Alternatives` of `Body`, requires `Needed`, allows `Allowed` and forbids the others. */
type Choice<
  Body,
  Alternatives extends keyof Body,
  Needed extends Alternatives,
  Allowed extends Alternatives = never,
> = Required<Pick<Body, Needed>> &
  Pick<Body, Allowed> & { [Field in Exclude<Alternatives, Needed | Allowed>]?: undefined };

type SourceField = 'leaves' | 'depth' | 'tree_id' | 'version' | 'root' | 'tree_tag' | 'path';
type SelectionField = 'leaf_index' | 'leaf' | 'row' | 'leaf_indices' | 'key' | 'items' | 'external_hash';
type MerkleOptions = Omit<MerkleBody, SourceField | SelectionField>;

/** A tree that is sent with the request, or a stored tree. `root` selects the newest retained version with that root, and `tree_tag` the version that the tag names at submission. */
export type TreeSource =
  | Choice<MerkleBody, SourceField, 'leaves', 'depth'>
  | Choice<MerkleBody, SourceField, 'tree_id', 'version'>
  | Choice<MerkleBody, SourceField, 'tree_id', 'root'>
  | Choice<MerkleBody, SourceField, 'tree_id', 'tree_tag'>;

/**
 * One proof of membership. `leaf` selects the first leaf with that value, and `row` the first that is the hash of that
 * row, or the call rejects with `leaf_not_found` (`invalid_leaf` for the zero value). In a stored tree, both need the `leaves` scope. `path` accepts the results of `treePath`, `lookupLeaf` and the prover's
 * `pathToJson` unchanged. With `key`, the proof shows that the key is present in a sparse tree or absent from it. That
 * proof publishes the key and its value, and needs the `leaves` scope.
 */
export type MerkleTaskRequest = MerkleOptions &
  (
    | (TreeSource & Choice<MerkleBody, SelectionField, 'leaf_index', 'external_hash'>)
    | (TreeSource & Choice<MerkleBody, SelectionField, 'leaf', 'external_hash'>)
    | (TreeSource & Choice<MerkleBody, SelectionField, 'row', 'external_hash'>)
    | Choice<MerkleBody, SourceField | SelectionField, 'path', 'external_hash'>
    | Choice<MerkleBody, SourceField | SelectionField, 'tree_id' | 'key', 'version' | 'external_hash'>
    | Choice<MerkleBody, SourceField | SelectionField, 'tree_id' | 'key', 'root' | 'external_hash'>
    | Choice<MerkleBody, SourceField | SelectionField, 'tree_id' | 'key', 'tree_tag' | 'external_hash'>
  );

/**
 * A batch of proofs, whose results are returned in request order. With `leaf_indices`, all proofs have the same public
 * signals and are interchangeable. With `items`, each proof is bound to its own external hash. An item has a
 * `leaf_index`, a `leaf`, a `row` or, in a sparse tree, a `key`. The order does not affect the proving time.
 */
export type MerkleBatchRequest = MerkleOptions &
  TreeSource &
  (Choice<MerkleBody, SelectionField, 'leaf_indices', 'external_hash'> | Choice<MerkleBody, SelectionField, 'items'>);

/** The required value of each public signal, in order, with null for a position that may have any value. */
export type ExpectedSignals = readonly (FieldElement | Reference | null)[];

/** Up to 16 Merkle paths by name, whose fields `ref` puts into an input. They need the `leaves` scope. */
export type NamedPaths = Readonly<Record<string, PathSelector>>;

type InputField = 'input' | 'inputs' | 'witness';

type ProofOf<Field extends InputField, Expected, Paths> = Omit<
  ProveBody,
  InputField | 'expected_public_signals' | 'paths'
> &
  Choice<Omit<ProveBody, 'witness'> & { witness?: WitnessFile }, InputField, Field> & {
    expected_public_signals?: Expected;
    paths?: Paths;
  };

/** One proof of a registered circuit, from its input or from a witness that was computed elsewhere. */
export type CircuitTaskRequest =
  | ProofOf<'input', ExpectedSignals, NamedPaths>
  | ProofOf<'witness', ExpectedSignals, undefined>;
/** A batch of proofs of a registered circuit. `expected_public_signals` and `paths` have one entry for each input. */
export type CircuitBatchRequest = ProofOf<'inputs', readonly ExpectedSignals[], readonly NamedPaths[]>;

/**
 * The response to a submission. `created` is false if the gateway returned an existing task. `finished` is the task or
 * batch, if it has finished within `SubmitOptions.waitMs`.
 */
export type SubmittedTask = SubmitResponse & { created: boolean; finished?: FinishedTask | Batch };

export type FinishedTask = CompletedTask | FailedTask | CancelledTask;
/** A single task or an item of a batch. `status` determines whether it has `proof` and `public_signals`, or `error`. */
export type Task = FinishedTask | UnfinishedTask;

export interface StatisticsOptions extends StatisticsQuery, CallOptions {
  /** Whether to cover all owners instead of the caller. Requires the `admin` scope. */
  readonly network?: boolean | undefined;
}

/** The methods with which the console and other monitoring tools observe a network. */
export interface MonitoringClient {
  /** Describes the caller. Any valid key may call it. Rejects with `unauthenticated` if a key is missing or invalid. */
  identity(options?: CallOptions): Promise<Identity>;
  /**
   * Diagnoses the network: `can_prove` and `problems` describe all of it, and `healthy` only the gateway and its database.
   * The call asks every gateway, returns the best answer, and adds a warning for each gateway that is unusable. If none
   * responds within 6 s, `can_prove` is null. The call rejects only if its signal aborts.
   */
  health(options?: CallOptions): Promise<GatewayHealth>;
  /** Returns time series of throughput, latency percentiles and queue length, and the totals of the window. */
  statistics(options?: StatisticsOptions): Promise<Statistics>;
  /** Lists one page of the caller's single tasks and batches. Use `tasks({ batch_id })` for the items of a batch. */
  submissions(options?: SubmissionsQuery & CallOptions): Promise<SubmissionPage>;
  /** Counts the entries of `submissions` in each status. A count stops at the response's `count_max`. */
  submissionCounts(options?: SubmissionCountsQuery & CallOptions): Promise<SubmissionCounts>;
  /**
   * Returns the ID of the caller's task or batch that starts with `prefix`, which has at least 8 characters. A whole ID is
   * returned without a request. Rejects with `task_not_found`, or with `invalid_task_id` if the prefix is ambiguous.
   */
  resolveTaskId(prefix: string, options?: CallOptions): Promise<string>;
  /** Returns the event history of a single task or batch item. A batch has none: its ID gets `task_not_found`. */
  taskHistory(taskId: string, options?: CallOptions): Promise<TaskHistory>;
  /** Returns the Raft members, the workers and the pools. Requires the `admin` scope. */
  clusterStatus(options?: CallOptions): Promise<ClusterStatus>;
  /** Returns the proofs and the proving time of each worker, pool or circuit, for whole UTC days. Requires the `admin` scope. */
  networkUsage(options?: NetworkUsageQuery & CallOptions): Promise<NetworkUsage>;
}

/**
 * The methods for API keys, the audit log, workers and invitations. They need the `admin` scope, unless they name another.
 *
 * The leader handles the methods for workers and invitations, and a change resolves after its Raft commit. They reject
 * with `no_leader` if the request had no effect, and with `outcome_unknown` if it may still take effect. The gateway
 * already waits for an election, so they retry only once by default.
 */
export interface AdminClient {
  /**
   * Creates an API key for any owner, and returns its secret. Needs the `access` scope, and also `admin` to grant
   * `admin`. The request is sent at most once, because each request creates a key.
   */
  createKey(key: NewApiKey, options?: CallOptions): Promise<CreatedApiKey>;
  /** Lists one page of the API keys of all owners, without their secrets. */
  keys(options?: KeysQuery & CallOptions): Promise<KeyPage>;
  /** Revokes a key by its ID or the first 4 or more characters of its ID. Rejects with `key_not_found`. */
  revokeKey(keyId: string, options?: CallOptions): Promise<ApiKey>;
  /** Lists a page of the audit log, newest first: the administrative entries, and those of the caller's owner. */
  auditLog(options?: AuditQuery & CallOptions): Promise<AuditPage>;
  /** Lists a page of workers. Unlike `clusterStatus`, this method reaches all workers, but needs a leader. */
  workers(options?: WorkersQuery & CallOptions): Promise<WorkerPage>;
  /** Rejects with `worker_not_found`, as do `drainWorker` and `releaseWorker`. */
  getWorker(workerId: string, options?: CallOptions): Promise<WorkerDetails>;
  /** Stops assigning tasks to a worker, even if it registers again. The worker finishes its current tasks. */
  drainWorker(workerId: string, options?: CallOptions): Promise<WorkerDetails>;
  /** Revokes a worker's leases and blocks its ID, which need not be registered. */
  quarantineWorker(workerId: string, options?: CallOptions): Promise<WorkerDetails>;
  /** Lifts a drain or quarantine, and resets the worker's count of invalid proofs. */
  releaseWorker(workerId: string, options?: CallOptions): Promise<WorkerDetails>;
  /**
   * Permanently removes a worker and its invitation, and if that is ephemeral, all its other workers. Rejects with
   * `worker_not_found` unless the worker joined with a token.
   */
  revokeWorker(workerId: string, options?: CallOptions): Promise<RevokedWorker>;
  /**
   * Creates a secret join token. Needs the `access` scope. Rejects with `joining_disabled` if the coordinators have no
   * worker CA. The request is sent at most once, because each request creates an invitation.
   */
  createInvitation(invitation?: NewInvitation, options?: CallOptions): Promise<CreatedInvitation>;
  /** Lists the invitations that have not expired or still have ephemeral workers, oldest first. */
  invitations(options?: CallOptions): Promise<readonly Invitation[]>;
  /** Cancels an invitation, and revokes its workers if it is ephemeral. Rejects with `invitation_not_found`. */
  cancelInvitation(invitationId: string, options?: CallOptions): Promise<void>;
  /** Removes a pool of workers. Rejects with `pool_not_found` or `pool_in_use`. */
  removePool(name: string, options?: CallOptions): Promise<void>;
}

export interface EventOptions extends Pick<CallOptions, 'signal'>, TraceOptions {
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

export type WebhookWithSecret = Webhook & { secret: string };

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
  createWebhook(settings: WebhookSettings, options?: WriteOptions): Promise<WebhookWithSecret>;
  /** Lists all the caller's webhooks, oldest first. */
  webhooks(options?: CallOptions): Promise<readonly Webhook[]>;
  /** Returns a webhook without its secret and header values. Rejects with `webhook_not_found`. */
  getWebhook(webhookId: string, options?: CallOptions): Promise<Webhook>;
  /** Changes the given fields. Pending deliveries use the new URL, headers and secret. */
  updateWebhook(webhookId: string, changes: WebhookChanges, options?: CallOptions): Promise<Webhook>;
  /** Sets a new random secret. For 24 hours, requests are signed with both the new and the previous secret. */
  rotateWebhookSecret(webhookId: string, options?: CallOptions): Promise<WebhookWithSecret>;
  /** Deletes a webhook. Its pending deliveries are not sent. */
  deleteWebhook(webhookId: string, options?: CallOptions): Promise<void>;
  /** Queues a message of type `webhook.test`. Rejects with `webhook_disabled` if the webhook is disabled. */
  testWebhook(webhookId: string, options?: CallOptions): Promise<Delivery>;
  /** Lists one page of a webhook's deliveries, with their attempts. */
  webhookDeliveries(webhookId: string, options?: DeliveriesQuery & CallOptions): Promise<DeliveryPage>;
  /** Queues an immediate attempt, whatever the delivery's status. Rejects with `delivery_not_found`. */
  retryDelivery(webhookId: string, deliveryId: string, options?: CallOptions): Promise<Delivery>;
}

export type CircuitFileName = 'zkey' | 'wasm' | 'r1cs' | 'vkey' | 'wire_names' | 'manifest';

/**
 * The contents of a file. The client of `zkraft/client/node` also accepts a file path. By path, a key, calculator or r1cs
 * file can be compressed with gzip or Brotli, and a key can be any of ZK Email's chunks. The client uploads the plain file.
 */
export type CircuitFile = Blob | Uint8Array | string;

export interface NewCircuitKey extends Omit<SetCircuitKeyBody, 'zkey' | 'ptau'> {
  readonly circuit_id: string;
  readonly zkey: CircuitFile;
  /** The powers-of-tau file against which the network verifies the key. */
  readonly ptau: CircuitFile;
}

export interface NewCircuit extends Omit<AddCircuitBody, 'files' | 'sample_witness'> {
  readonly zkey: CircuitFile;
  /** The witness calculator of circom 2. Without it, the circuit takes only witnesses. */
  readonly wasm?: CircuitFile | undefined;
  /** For a circuit without `wasm`, a valid witness with which validation measures time and memory. */
  readonly sample_witness?: WitnessFile | undefined;
  readonly r1cs?: CircuitFile | undefined;
  /** circom's symbol file, from which the client derives `signal_declarations`. The file is not uploaded. */
  readonly sym?: CircuitFile | undefined;
  /** The powers-of-tau file against which the network verifies the key. Requires `r1cs`. */
  readonly ptau?: CircuitFile | undefined;
}

export interface RegisterProgress {
  readonly phase: 'unpacking' | 'hashing' | 'uploading' | 'validating';
  /** The file that is being unpacked, hashed or uploaded, such as `zkey`, or the stage of the validation. */
  readonly step: string;
  /** Completed fraction, 0 to 1. */
  readonly fraction: number;
  /** Present in the `validating` phase. */
  readonly registrationId?: string;
}

export interface RegisterOptions extends CallOptions {
  readonly onProgress?: (progress: RegisterProgress) => void;
}

export interface ActivateOptions extends CallOptions {
  /**
   * If true, first asks the workers that serve the circuit to load the version, and waits until each has loaded it or has
   * no room for it.
   */
  readonly wait?: boolean | undefined;
  /**
   * The version to replace, or at least its first 4 digits. If a third version is the default, the call rejects with
   * `circuit_in_use`. With `wait`, it defaults to the version that is the default when the wait begins.
   */
  readonly expected_default?: string | undefined;
  /** Limit on the wait, after which the call rejects with `request_timeout`, without activating. Default: 30 minutes. */
  readonly timeoutMs?: number | undefined;
  /** Receives the workers' progress after each poll of the wait. */
  readonly onProgress?: (progress: CircuitPreload & { readonly workers_loaded: number }) => void;
}

/**
 * The methods for circuits. An omitted `version` means the default version. Changing a registered circuit requires the
 * `circuits` scope. Changing a built-in circuit requires the `admin` scope.
 */
export interface CircuitClient {
  /**
   * Calls `checkRegistration`, uploads the files, waits for their validation and returns the version, or rejects with the reason for which
   * validation failed. Repeating the call sends only the parts that the gateway lacks. Aborting cancels the validation
   * and keeps the uploaded parts.
   *
   * Adding a version again, or a key that was staged or replaced, changes neither the default nor a retirement. The
   * result's `is_default` and `status` show that, and `activateCircuitVersion` makes the version the default.
   *
   * If a proxy refuses a part as too large, that file's upload starts again with smaller parts. Rejects with
   * `body_too_large` if the gateway cannot store smaller ones.
   */
  addCircuit(circuit: NewCircuit, options?: RegisterOptions): Promise<Circuit>;
  /**
   * Adds a circuit version with a new proving key. The network must already have the circuit's r1cs file. Uploading,
   * validation and aborting work as in `addCircuit`.
   */
  setCircuitKey(key: NewCircuitKey, options?: RegisterOptions): Promise<Circuit>;
  /**
   * Rejects if the network would refuse a registration because of its fields or the sizes of its files, and otherwise
   * returns the network's other limits.
   */
  checkRegistration(planned: PlannedRegistration, options?: CallOptions): Promise<RegistrationLimits>;
  /**
   * Publishes the first keys of a built-in circuit: the manifest that `zkraft setup` wrote, and every file that it lists,
   * under any names. Returns the circuit's default version, which differs if the network already had keys. Publishing
   * the same files again repairs damaged copies of them. Requires the `admin` and `access` scopes.
   */
  publishCircuit(
    keys: {
      readonly circuit_id: string;
      readonly manifest: CircuitFile;
      readonly files: Readonly<Record<string, CircuitFile>>;
    },
    options?: RegisterOptions,
  ): Promise<Circuit>;
  /** Deletes the uploaded parts of a file before they expire, to free quota. Registered versions keep their files. */
  discardUpload(file: CircuitFile, options?: CallOptions): Promise<void>;
  /** Returns the progress or the result of a validation. Rejects with `registration_not_found` a day after its end. */
  getRegistration(registrationId: string, options?: CallOptions): Promise<Registration>;
  /** Cancels a validation. A registration that has already finished is returned unchanged. */
  cancelRegistration(registrationId: string, options?: CallOptions): Promise<Registration>;
  /** Lists the built-in circuits and all the caller's circuits. */
  circuits(options?: CallOptions): Promise<readonly Circuit[]>;
  /** Returns one version of a circuit, with its signals and cost. Rejects with `circuit_not_found`. */
  getCircuit(circuitId: string, version?: string, options?: CallOptions): Promise<Circuit>;
  /** Makes the gateway reject new tasks for the circuit. Pending tasks wait until the circuit is resumed. */
  suspendCircuit(circuitId: string, options?: CallOptions & { readonly reason?: string | undefined }): Promise<Circuit>;
  /**
   * Resumes all suspended versions of a circuit. To resume the pending tasks of a removed circuit, set
   * `options.version` to any version of that circuit.
   */
  resumeCircuit(circuitId: string, options?: CallOptions & { readonly version?: string | undefined }): Promise<Circuit>;
  /**
   * Makes a version the default. The files of a retired version must have been added again within the last day.
   *
   * @example
   * await client.activateCircuitVersion('range', staged.circuit_version, { wait: true });
   */
  activateCircuitVersion(circuitId: string, version: string, options?: ActivateOptions): Promise<Circuit>;
  /** Asks the workers that serve a circuit to load a version, without waiting for them. Rejects as an activation does. */
  preloadCircuitVersion(circuitId: string, version: string, options?: CallOptions): Promise<Circuit>;
  /** Makes the gateway reject new tasks for a version. Tasks that were already accepted still finish. */
  retireCircuitVersion(circuitId: string, version: string, options?: CallOptions): Promise<Circuit>;
  /** Sets the pool of your later tasks for a circuit, which may be built in. Rejects with `pool_not_found`. */
  setCircuit(circuitId: string, settings: CircuitSettings, options?: CallOptions): Promise<Circuit>;
  /** Removes a circuit. Its verification keys remain available by version. */
  deleteCircuit(circuitId: string, options?: CallOptions): Promise<void>;
  /**
   * Returns a verification key. To verify a task's proof, pass the task's `circuit_version`, because the default version
   * can change.
   */
  verificationKey(circuitId: string, version?: string, options?: CallOptions): Promise<VerificationKey>;
  /**
   * Returns the source of the `Groth16Verifier` contract, which is generated from snarkjs's template and licensed under
   * GPL-3.0. Rejects with `verifier_unavailable` unless the circuit has 1 to 243 public signals. The contract of a
   * `single-party` key can be deployed only on the chain IDs 31337 and 1337, unless `options.allowSinglePartyKeys` is true.
   */
  solidityVerifier(
    circuitId: string,
    version?: string,
    options?: CallOptions & { readonly allowSinglePartyKeys?: boolean | undefined },
  ): Promise<string>;
  /** Yields the bytes of a file without checking its digest. `exportCircuit` of `zkraft/client/node` checks digests. */
  circuitFile(
    circuitId: string,
    name: CircuitFileName,
    version?: string,
    options?: CallOptions,
  ): AsyncIterableIterator<Uint8Array>;
}

export type GatewayHealth = Partial<Omit<Health, 'can_prove'>> &
  Pick<Health, 'status' | 'checks' | 'problems'> & {
    healthy: boolean;
    /** Whether the network can prove, or null if that is unknown because no gateway responds. */
    can_prove: boolean | null;
  };

/** Headers for every request of a call. An invalid value rejects the call with `invalid_request`, before anything is sent. */
export interface TraceOptions {
  /**
   * The `X-Request-ID`, of 1 to 64 ASCII letters, digits, dots, hyphens or underscores. The logs have it, and a task keeps
   * it as `submission_request_id`. By default, the gateway gives each request a random one.
   */
  readonly requestId?: string | undefined;
  /** The `traceparent` of the caller's span, as W3C Trace Context defines it. A task keeps its `trace_id`. */
  readonly traceparent?: string | undefined;
}

export interface CallOptions extends TraceOptions {
  /** Aborting rejects the call with `cancelled`. The request may still take effect. */
  readonly signal?: AbortSignal | undefined;
  /** Override of the client's `retry.retriesMax` for each request of this call. */
  readonly retriesMax?: number;
  /** @internal Called with the error of each attempt that the client will repeat. */
  readonly onFailure?: (error: ZkraftError) => void;
}

export interface WriteOptions extends CallOptions {
  /**
   * Key of 1 to 128 printable ASCII characters by which the gateway recognizes a repeated request. Without it, only the
   * automatic retries of one call are safe. Supply a key if the application may repeat the call.
   */
  readonly idempotencyKey?: string | undefined;
}

export interface SubmitOptions extends WriteOptions {
  /**
   * Time in milliseconds, at most 30 seconds, for which the gateway holds its response until the task has finished. The
   * result then has `finished`. It needs the `read` scope. The client skips the wait if it is busy.
   * If `signal` aborts during the wait, the call looks for the task for up to 1 second, and resolves if it finds it. It does
   * not send the submission again.
   */
  readonly waitMs?: number | undefined;
  /** @internal See `Request.recoveryMs`. */
  readonly recoveryMs?: number | undefined;
}

export interface WaitOptions<T = Task> extends Pick<CallOptions, 'signal'>, TraceOptions {
  /**
   * Maximum time in milliseconds to wait for the task to finish. A timeout does not cancel the task. Default 10
   * minutes.
   */
  readonly timeoutMs?: number;
  /**
   * Callback invoked with the task after the first poll, and whenever a later poll returns a different status,
   * attempt number or waiting reason. A batch is then polled every 2 seconds, and a change of its `counts` or
   * `proofs_per_second` is reported too.
   */
  readonly onUpdate?: (task: T) => void;
}

export type ProveOptions = WriteOptions & WaitOptions;

export interface ResultsOptions extends Pick<CallOptions, 'signal'>, TraceOptions {
  /** Maximum time in milliseconds to read all results. A timeout does not cancel the batch. Default 1 hour. */
  readonly timeoutMs?: number;
  /** The `position` of the last result already received. Set this option to resume an interrupted read. */
  readonly after?: number;
  /**
   * Callback invoked with the batch's status about every 2 seconds, at the cost of one request each time. Use its `counts`,
   * `proofs_per_second` and `estimated_completion_at` to show progress. The number of results does not show it, because
   * one unfinished item holds back the results after it.
   */
  readonly onUpdate?: (batch: Batch) => void;
}

export interface RetryOptions {
  /**
   * Maximum retries after the first attempt. Default 5. With the default backoff, five retries take at least 3 seconds.
   * Waiting for a rate limit does not count as a retry, but with 0, a rate-limited request fails at once.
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
  /**
   * Gateway URL, such as https://prove.example:8080, or the URLs of several gateways of one network, all HTTP or all HTTPS.
   * A URL may include a path prefix. The client uses the first gateway that responds, until it fails, freezes or loses
   * its database. Requests then continue on another one, which does not count as a retry.
   */
  readonly url: string | readonly string[];
  /** The API key, if the gateway requires one. It is sent as a bearer token. */
  readonly apiKey?: string;
  /**
   * Allows an http:// URL beyond loopback, although others on the network can then read and alter the API key, private
   * inputs and leaves. A web page does not need it for its own origin. Default false.
   */
  readonly allowPlaintext?: boolean | undefined;
  /** Replacement for the global `fetch`. */
  readonly fetch?: typeof globalThis.fetch;
  /**
   * Timeout of each HTTP attempt, in milliseconds. Long polls use a separate timeout. Default 30 seconds.
   *
   * The client queues its requests to stay within the gateway's rate limit. A call that has a `timeoutMs` of its own, such
   * as `prove`, waits for its turn until then. Other calls wait for as long as all their attempts could take, which is
   * 3 minutes by default, and then reject with `rate_limited`.
   */
  readonly timeoutMs?: number;
  readonly retry?: RetryOptions;
  /** Maximum size of a response body, in bytes. Default 8 MiB. */
  readonly responseBytesMax?: number;
  /**
   * Called about every two seconds while a call waits for `zkraft dev` to generate the keys of a built-in circuit, with
   * a description of the progress. The first 10 minutes of such a wait do not count as retries, unless `retriesMax` is 0.
   */
  readonly onPreparing?: ((progress: string) => void) | undefined;
  /** @internal The signal of each call that has none of its own. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * The options of every change. It rejects with `tree_version_conflict` unless `expected_version` and `expected_root` hold
 * before it, and with `tree_root_mismatch` unless `resulting_root` holds after it. It rejects with
 * `change_restores_members` if it would bring back a leaf or a key that has left the tree, unless `restore_members` is set,
 * and with `change_reuses_positions` if it would append a member at an index that held another, unless `reuse_positions` is
 * set. The `details` of both errors have the counts `returning_members` and `reused_positions`.
 */
export type ChangeOptions = WriteOptions & Omit<UpdateLeavesBody, 'updates' | 'remove' | 'report_replaced'>;

/** Up to 32,768 leaves, which count as appended if the first has the index `start`, or up to 4096 entries. */
export type PreviewedChange =
  | { readonly leaves: readonly FieldElement[]; readonly start?: number | undefined }
  | Required<Pick<ChangeEntriesBody, 'set'>>;

export type UpdateOptions = ChangeOptions & Pick<UpdateLeavesBody, 'report_replaced'>;

/** The tree after an update. The two lists are present only with `report_replaced` and the `leaves` scope. */
export interface UpdatedTree extends Tree {
  /** The cleared positions that held no member. */
  readonly empty_indices?: readonly number[];
  /** Up to 4096 other positions at which the replaced members remain. */
  readonly remaining_indices?: readonly number[];
}

export interface VersionOptions extends CallOptions {
  /** The tree version to read, which must still be retained. Defaults to the current version. */
  readonly version?: number | undefined;
  /** Selects the version that this tag names, in place of `version`. */
  readonly tag?: string | undefined;
}

export interface PathOptions extends VersionOptions {
  /** Selects the newest retained version with this root, in place of `version`. */
  readonly root?: FieldElement | undefined;
}

export interface LeavesOptions extends VersionOptions {
  /** Position of the first leaf or entry. Default 0. */
  readonly start?: number;
  /** Maximum number of leaves or entries to read. By default, the client reads to the end of the tree. */
  readonly count?: number;
}

/** Leaves in order. An entry may be an array of leaves, which avoids the cost of one iteration step per leaf. */
export type LeafSource =
  | Iterable<FieldElement | readonly FieldElement[]>
  | AsyncIterable<FieldElement | readonly FieldElement[]>;

/** How a source differs from a tree, in rows. */
export interface SyncChanges {
  readonly added: number;
  /** Leaves that take the place of a leaf which the source lacks, or keys with another value. */
  readonly changed: number;
  /** Members that get another index. Always 0 for a sparse tree and with `keepPositions`. */
  readonly moved: number;
  readonly removed: number;
  /** Leaves or keys that have left the tree and would return, and keys that would get a value back. 0 for a stream, and without the `leaves` scope. */
  readonly returning_members: number;
  /** Indices beyond the tree's size that held a member, and would get another. 0 for a stream, and without the `leaves` scope. */
  readonly reused_positions: number;
  /** Whether the source adds members to a tree whose `departures` are `unknown`, so that more could return than are counted. */
  readonly unknown_departures: boolean;
  /** Whether the changes need consent, because of `returning_members`, `reused_positions` or `unknown_departures`. */
  readonly may_restore: boolean;
  /**
   * The places of up to five rows of each kind, as text: the index of a leaf (in the old tree, if it is removed), or the
   * place of an entry in the source. A removed entry has no place, and its key is private.
   */
  readonly places: Readonly<Record<'added' | 'changed' | 'moved' | 'removed', readonly string[]>>;
}

/** What a sync has changed since the last complete version, including the work of interrupted runs. */
export interface SyncResult extends SyncChanges {
  readonly previous_version: number;
  readonly previous_root: string | null;
}

export interface ImportOptions extends CallOptions {
  /** @internal */
  readonly wording?: Wording;
  /**
   * Make the tree hold exactly the source's members. By default, the result has the root and the size of a new import. If
   * that would give a member another index, the call rejects with `invalid_request`, unless `keepPositions` or `moveMembers`
   * is set. Leaves must be an array or a `LeafFile`. After an interruption, sync again, from any source. Requires the
   * `leaves` scope. Rejects with `invalid_request` for a tree that follows a contract or proves its transitions, and with
   * `tree_version_conflict` if another client changes the tree. Only an empty array empties the tree; any other source
   * without rows rejects with `file_invalid`.
   */
  readonly sync?: boolean | undefined;
  /**
   * With `sync`: a leaf that is in the source and in the tree keeps its index, a leaf that is only in the tree is removed,
   * and the others are appended in the source's order. Rows with the zero value are ignored. A cleared index is not filled, so
   * the call rejects with `tree_full` once all have been used.
   */
  readonly keepPositions?: boolean | undefined;
  /** With `sync`: give the tree the source's order, even if members get another index, and with it perhaps another nullifier. */
  readonly moveMembers?: boolean | undefined;
  /**
   * Called at most once, before the first change: if a sync changes, moves or removes any row, or if a sync or an import needs
   * consent (`may_restore`) that the options do not give. If it returns true, the call gives that consent. Otherwise, it
   * rejects with `cancelled` and changes nothing. Without this option, the call proceeds, unless it lacks consent; it then
   * rejects with `invalid_request`.
   */
  readonly confirm?: ((changes: SyncChanges) => boolean | Promise<boolean>) | undefined;
  /**
   * Allow members that have left the tree to return. For a stream, or without the `leaves` scope, `confirm` cannot be asked
   * about them, and only this option prevents the rejection with `change_restores_members`.
   */
  readonly restore_members?: boolean | undefined;
  /** Allow appends at indices that held other members. Like `restore_members`, it prevents `change_reuses_positions`. */
  readonly reuse_positions?: boolean | undefined;
  /**
   * Declares that the leaves are hashes of rows of this many values, 1 to 16. A tree with a `row_length` accepts new members
   * only with this option, or from a `LeafFile` with `hashColumns`.
   */
  readonly rowLength?: number | undefined;
  /** Accept a tree that has leaves after the source's last leaf, or other entries. A stored key gets the source's value. */
  readonly merge?: boolean | undefined;
  /**
   * Store a leaf more than once. By default, the import rejects with `duplicate_leaf` if a new leaf is already in the tree,
   * or earlier in the source. The zero value may repeat.
   */
  readonly allowDuplicates?: boolean | undefined;
  /** Called while stored leaves or entries are downloaded before the first change, with their number so far and in all. */
  readonly onCompare?: ((compared: number, total: number) => void) | undefined;
  /** Index at which the source's first leaf is stored. The index must not exceed the tree's size. Default 0. */
  readonly start?: number | undefined;
  /**
   * Number of leaves in the source, if known. If this count exceeds the tree's capacity from `start` onwards, the
   * import fails before it changes the tree.
   */
  readonly count?: number;
  /** If `tree` describes a tree, fail instead of importing into an existing tree of that name. */
  readonly mustCreate?: boolean | undefined;
  /** Maximum leaves per append, 1 to 2^18. Default 2^16. The client halves an append that is refused as too large. */
  readonly appendLeavesMax?: number | undefined;
  /**
   * The root that the tree must have after the import. For an array or a `LeafFile`, the client computes the root before
   * it changes anything, which requires the `leaves` scope if `start` is not 0. An array is hashed in BigInt arithmetic,
   * at about 2,500 leaves per second. For any other source, and with `keepPositions`, only the gateway checks the root,
   * at the last change.
   */
  readonly resulting_root?: FieldElement | undefined;
  /**
   * Called before the first append and after each one. `imported` is the number of source leaves that the tree is known
   * to hold, and `count` is the number of leaves in the source, if known.
   */
  readonly onProgress?: (progress: {
    readonly imported: number;
    readonly count: number | undefined;
    readonly tree: Tree;
  }) => void;
}

export interface ImportResult {
  readonly tree: Tree;
  readonly appended: number;
  /** Number of source leaves that the tree already held. */
  readonly skipped: number;
  /** Set with the option `sync`. */
  readonly sync?: SyncResult;
  /** Set if a file has rows with the zero value, or if hashes of rows were added to a tree that had no `row_length`. */
  readonly warning?: string;
}

export interface EntryImportOptions
  extends CallOptions,
    Pick<
      ImportOptions,
      'mustCreate' | 'sync' | 'confirm' | 'restore_members' | 'reuse_positions' | 'merge' | 'onCompare' | 'onProgress'
    > {
  /** @internal */
  readonly wording?: Wording;
  /** The root that the tree must have after the import. The gateway checks it at the last change. */
  readonly resulting_root?: FieldElement | undefined;
}

export interface EntryImportResult {
  readonly tree: Tree;
  /** Number of entries that were sent to the gateway. */
  readonly written: number;
  /** Number of entries that were not sent, because the tree already held them. */
  readonly skipped: number;
  /** Number of rows of the source that repeat both the key and the value of another row. */
  readonly repeated: number;
  /** Set with the option `sync`. */
  readonly sync?: SyncResult;
  /** Set if some keys are longer than the bits that the tree's depth separates, so that later keys could collide. */
  readonly warning?: string;
}

/**
 * The methods for stored trees. A `tree` argument is a tree's ID or name; an unknown one is rejected with
 * `tree_not_found`. Each change atomically creates one version. The methods for leaves reject a sparse tree with
 * `wrong_tree_kind`, as do those for entries any other tree.
 */
export interface TreeClient {
  /** Creates an empty tree, by default a fixed tree of depth 20. Rejects with `tree_name_taken` or `invalid_depth`. */
  createTree(tree?: NewTree, options?: WriteOptions): Promise<Tree>;
  /** Returns a tree's current size, version and root, or those of the version that `options.tag` names. */
  getTree(tree: string, options?: Omit<VersionOptions, 'version'>): Promise<Tree>;
  /**
   * Names a version, by default the current one, and retains it for as long as it has the tag. Moves the tag if it exists,
   * and returns the tree at the tagged version. A tree has at most 100 tags.
   *
   * @example
   * const { root } = await client.tagTree('allocation', 'live');
   */
  tagTree(tree: string, tag: string, options?: Omit<PathOptions, 'tag'>): Promise<Tree>;
  /** Deletes a tag. Rejects with `tree_version_not_found` if the tree has no such tag. */
  untagTree(tree: string, tag: string, options?: CallOptions): Promise<void>;
  /** Sets the circuit versions that later transition chains may use. Null allows all default versions. */
  setTreeCircuits(tree: string, circuitVersions: readonly string[] | null, options?: CallOptions): Promise<Tree>;
  /** Lists one page of the caller's trees. */
  trees(options?: PageQuery & CallOptions): Promise<TreePage>;
  /**
   * Deletes a tree and all its versions. Rejects with `tree_in_use` while the tree has unfinished tasks, and with
   * `tree_has_tags` if it has a tag, unless `options.delete_tagged` is set.
   */
  deleteTree(
    tree: string,
    options?: CallOptions & Pick<ChangeOptions, 'expected_version'> & { readonly delete_tagged?: boolean | undefined },
  ): Promise<void>;
  /** Appends 1 to 2^18 leaves, or none to change only `options.cursor`. Rejects with `invalid_leaf`, `duplicate_leaf` or `tree_full`. */
  appendLeaves(tree: string, leaves: readonly FieldElement[], options?: ChangeOptions): Promise<Tree>;
  /** Applies 1 to 4096 updates in order, or none to change only `options.cursor`. Rejects with `duplicate_leaf`. */
  updateLeaves(tree: string, updates: readonly LeafUpdate[], options?: UpdateOptions): Promise<UpdatedTree>;
  /**
   * Removes members, each named by its `leaf` or its `row`, from all their positions, which may be 4096 together. Requires
   * the `leaves` scope. Rejects with `leaf_not_found`, and changes nothing, if one of them is not a member.
   *
   * @example
   * const { removed_indices } = await client.removeMembers('allowlist', [{ row: [wallet, '2'] }]);
   */
  removeMembers(
    tree: string,
    members: readonly Member[],
    options?: ChangeOptions,
  ): Promise<Tree & { removed_indices: readonly number[] }>;
  /**
   * Sets 1 to 4096 positions to the tree's zero value. All other leaves keep their indices. A member that is also at
   * another position stays in the tree, so revoke one with `removeMembers`.
   */
  removeLeaves(tree: string, leafIndices: readonly number[], options?: UpdateOptions): Promise<UpdatedTree>;
  /**
   * Drops the last `count` leaves, which reduces the size. Rejects with `invalid_request` if the tree has fewer leaves or
   * has `prove_transitions`.
   */
  truncateTree(tree: string, count: number, options?: ChangeOptions): Promise<Tree>;
  /**
   * Inserts or replaces the entries of `set` and deletes the keys of `delete`: up to 4096 keys in all, or none to change only
   * `options.cursor`. Rejects with `invalid_entry` if a key occurs twice, and with `key_collision` if two keys of the
   * tree would have the same low `depth - 1` bits. With `options.protect_values`, giving a key a value that it has lost also
   * requires `options.restore_members`.
   */
  changeEntries(
    tree: string,
    changes: Pick<ChangeEntriesBody, 'set' | 'delete'>,
    options?: ChangeOptions & Pick<ChangeEntriesBody, 'protect_values'>,
  ): Promise<Tree>;
  /**
   * Creates a version with the leaves, size, root and, unless `options.cursor` is given, cursor of the retained version
   * `to`. Rejects with `tree_version_not_found`, or with `invalid_request` for a tree with `prove_transitions`. Without
   * `options.restore_members`, rejects with `rollback_restores_members` if it would bring back a member or change an entry.
   */
  rollbackTree(tree: string, to: number | { readonly tag: string }, options?: ChangeOptions): Promise<Tree>;
  /**
   * Counts the members that would return and the indices that would be used again, compared with the last complete version.
   * Entries are counted as with `protect_values`. Changes nothing, and requires the `leaves` scope.
   */
  previewChange(tree: string, change: PreviewedChange, options?: CallOptions): Promise<ChangePreview>;
  /**
   * Stores the leaves from index `options.start` onwards as a series of appends, and retries each append for long
   * enough to tolerate a gateway restart. If the tree already has leaves at those indices, the client compares them
   * with the source and skips them, so repeating the call resumes the import. The comparison requires the `leaves`
   * scope. Rejects with `tree_version_conflict` if a leaf differs or the tree has more leaves, and with
   * `duplicate_leaf` if it would repeat a leaf; see the options `sync`, `merge` and `allowDuplicates`.
   *
   * Until the last append, the new versions have `sync_base`, and reject tasks and other changes with `tree_syncing`. After
   * an interruption, repeat the call, or abandon the import with a rollback to `sync_base`. A source that lacks a leaf of the
   * unfinished import rejects with `tree_syncing`. If a change or a leaf is refused, the client does that rollback itself.
   * In a tree that proves its transitions, each append is complete by itself, and remains after an error.
   *
   * A `LeafFile` with `hashColumns`, or the option `rowLength`, sets the tree's `row_length`. If the tree has another one,
   * the call rejects with `invalid_leaf`, unless it is a sync.
   *
   * An array, or a `LeafFile` of `zkraft/prover` (which selects, hashes and orders columns), is validated before the first
   * change. A sync holds it in memory, at about 40 bytes per leaf. Any other source is validated as it is read.
   *
   * If `tree` describes a tree, the client creates it after that validation, unless a tree of that name exists. Rejects
   * with `invalid_request` if the existing tree has another kind, depth or zero value. A refused import leaves no new tree
   * empty, and a file without rows rejects with `file_invalid` instead of creating one.
   */
  importLeaves(tree: string | NewTree, leaves: LeafSource | LeafReader, options?: ImportOptions): Promise<ImportResult>;
  /**
   * Sets up to 2^22 entries of a sparse tree, as a series of changes with the retries of `importLeaves`. If the tree has
   * other keys or values, the call rejects with `tree_version_conflict`, unless `options.sync` or `options.merge` is set.
   * An unfinished import is hidden, resumed and abandoned as in `importLeaves`, and `tree` can describe a new tree in the
   * same way. Setting a deleted key, or a value that was replaced, requires `options.confirm` or `options.restore_members`.
   *
   * The source, such as an array or an `EntryFile` of `zkraft/prover`, is sorted in memory and validated before the first
   * change. Rejects with `invalid_entry` (also for a key with two values), `key_collision`, `tree_full`,
   * `wrong_tree_kind` or `tree_root_mismatch`. If the gateway finds such an error, the client returns the tree to its last
   * complete version. Rejects with `tree_version_conflict` if another client changes the source's keys during the import.
   */
  importEntries(tree: string | NewTree, entries: EntrySource, options?: EntryImportOptions): Promise<EntryImportResult>;
  /** Yields the leaves of one version in order, in arrays of up to 2^16. The result is a valid `LeafSource`. */
  treeLeaves(tree: string, options?: LeavesOptions): AsyncIterableIterator<string[]>;
  /** Yields the entries of one version in path order (by bit 0 of the key, then bit 1), in arrays of up to 2^15. */
  treeEntries(tree: string, options?: LeavesOptions): AsyncIterableIterator<{ key: string; value: string }[]>;
  /** Lists one page of the tree's versions and their roots, newest first. */
  treeVersions(tree: string, options?: PageQuery & CallOptions): Promise<TreeVersionPage>;
  /** Returns one version together with its updates, or with its `set` and `delete`. */
  treeVersion(tree: string, version: number, options?: CallOptions): Promise<TreeVersionDetails>;
  /**
   * Returns the Merkle path of the leaf at an index from 0. Rejects with `invalid_leaf_index` if there is no such leaf.
   */
  treePath(tree: string, leafIndex: number, options?: PathOptions): Promise<TreePath>;
  /**
   * Finds a member by its leaf or its row in the selected version. Returns its positions, up to 4096, and the path of the
   * first. Rejects with `leaf_not_found`, or with `invalid_leaf` for a row whose length is not the tree's `row_length`.
   */
  lookupLeaf(
    tree: string,
    member: FieldElement | Member,
    options?: PathOptions,
  ): Promise<TreePath & { leaf_indices: readonly number[] }>;
  /** Returns the path of a key, whether it is present or absent. The path of an absent key can reveal another entry. */
  lookupKey(tree: string, key: FieldElement, options?: PathOptions): Promise<SparsePath>;
}

/** The methods for usage, weights and quotas. A malformed day or setting is rejected with `invalid_request`. */
export interface OwnerClient {
  /**
   * Returns the caller's usage. Tasks still count after they are deleted. The limits are those in effect, and a
   * `daily_proofs_max` of null means no limit.
   */
  usage(options?: UsageQuery & CallOptions): Promise<Usage>;
  /** Lists one page of all owners by name. Requires the `admin` scope. */
  owners(options?: OwnersQuery & CallOptions): Promise<OwnerPage>;
  /**
   * Changes the given settings of an owner, and returns all of its settings. Requires the `access` scope for
   * `dedicated_workers`, and the `admin` scope for the others.
   */
  updateOwner(owner: string, changes: OwnerChanges, options?: CallOptions): Promise<OwnerSettings>;
}

/** The methods for tasks and batches. An unknown ID, or that of another owner, is rejected with `task_not_found`. */
export interface TaskClient {
  /**
   * Submits one task, waits for it and returns it with its proof. Rejects with a `TaskError` if the task fails or is
   * cancelled, with `request_timeout` after `timeoutMs`, and with `cancelled` if `signal` aborts. Neither a timeout nor
   * an abort cancels the task, and a repeated call is sure to wait for the same task only with the same `idempotencyKey`.
   * Without `onUpdate`, a proof that is ready within 5 seconds normally takes one request.
   *
   * @example
   * const { proof, public_signals } = await client.prove({ circuit_id: 'multiplier', input: { a: 3, b: 11 } });
   */
  prove(request: MerkleTaskRequest | CircuitTaskRequest, options?: ProveOptions): Promise<CompletedTask>;
  /**
   * Submits a task to prove membership of one leaf. Unless `fresh` is set, returns an identical task that has
   * completed. To get the same unfinished task again, repeat the call with the same `idempotencyKey`.
   */
  submitMerkleTask(request: MerkleTaskRequest, options?: SubmitOptions): Promise<SubmittedTask>;
  /**
   * Submits a batch that proves the membership of several leaves of one tree, with one proof per leaf. Use
   * `batchResults` to stream the proofs, or `waitForTask` to wait for the whole batch.
   */
  submitMerkleBatch(request: MerkleBatchRequest, options?: SubmitOptions): Promise<SubmittedTask>;
  /**
   * Submits a task or batch for a registered circuit. The operator and the workers can read the private inputs. With
   * `paths`, a value can be a `ref`, and the response has the version and root of each tree. Rejects with
   * `invalid_input` if a value is a string that begins with `$`, and with `wtns_invalid` if `witness` is malformed, too
   * large or for another number of wires. A witness that violates a constraint fails the task with `wtns_invalid`,
   * or with `witness_or_prover_failed` on a worker with an external prover.
   */
  submitProof(request: CircuitTaskRequest | CircuitBatchRequest, options?: SubmitOptions): Promise<SubmittedTask>;
  /**
   * Submits a transition chain, which is a batch. `batchResults` yields the links in order, each with `link` and
   * `calldata`. To retry a failed link, pass its `task_id` to `resubmitTask` and read the results again. Rejects with
   * `invalid_request`, `tree_version_not_found`, `circuit_unavailable` or `chain_too_long`.
   */
  submitTransition(request: TransitionRequest, options?: WriteOptions): Promise<SubmittedTask>;
  /**
   * Yields the results of a batch in request order. An item's result is yielded when that item and all earlier items
   * have finished. Throws `request_timeout` after `timeoutMs`.
   */
  batchResults(taskId: string, options?: ResultsOptions): AsyncIterableIterator<BatchResult>;
  /**
   * Returns the current state of a task. The ID may also be that of a batch, which has `counts` and never a `proof`: use
   * `getTask<Batch>` for a batch, and `getTask<TaskOrBatch>` for an ID of unknown origin.
   */
  getTask<T extends TaskOrBatch = Task>(taskId: string, options?: CallOptions): Promise<NoInfer<T>>;
  /**
   * Like `getTask`, but finds the task or batch by the `idempotencyKey` of its submission, so that the input need not be
   * sent again. A submission that is still in progress gives `task_not_found`, and can be stored later.
   */
  getTaskByKey<T extends TaskOrBatch = Task>(idempotencyKey: string, options?: CallOptions): Promise<NoInfer<T>>;
  /** Lists one page of the caller's tasks, newest first. */
  tasks(options?: TasksQuery & CallOptions): Promise<TaskPage>;
  /**
   * Yields all the caller's tasks that match the filters. It reads one page at a time, of `limit` tasks (default 1,000).
   * To learn whether tasks of the time range have been deleted, read `complete_from` in the pages of `tasks` instead.
   *
   * ```ts
   * for await (const task of client.allTasks({ created_after: '2026-03-01', order: 'oldest', include: 'result' }))
   *   console.log(task.task_id, task.proving_seconds);
   * ```
   */
  allTasks(options?: TasksQuery & CallOptions): AsyncIterableIterator<ListedTask>;
  /**
   * Waits until the task is completed, failed or cancelled, and resolves in all three cases. Rejects with
   * `request_timeout` after `timeoutMs`. For a batch, pass a type argument as for `getTask`.
   */
  waitForTask<T extends TaskOrBatch = Task>(
    taskId: string,
    options?: WaitOptions<NoInfer<T>>,
  ): Promise<NoInfer<Exclude<T, UnfinishedTask>>>;
  /**
   * Requests cancellation of a task, which soon becomes `cancelled` unless it finishes first. Rejects with `task_ended`
   * if the task has already finished.
   */
  cancelTask(taskId: string, options?: CallOptions): Promise<ControlResponse>;
  /**
   * Changes the priority or the deadline of an unfinished task, or of all unfinished items of a batch. Rejects with
   * `task_ended` if the task has finished or its deadline has passed.
   */
  setTask(taskId: string, terms: TaskTerms, options?: CallOptions): Promise<ControlResponse>;
  /**
   * Creates a new task from a failed or cancelled one, with its priority, pool and deadline unless `options` gives others. Repeating
   * the call returns the same new task. Rejects with `task_not_failed` if the original task has any other status, and with
   * `deadline_required` if it would keep a deadline that has passed.
   */
  resubmitTask(taskId: string, options?: ResubmitBody & CallOptions): Promise<ControlResponse & { created: boolean }>;
  /** Erases a task or batch, including its private input and its proofs. Rejects with `task_not_finished`. */
  deleteTask(taskId: string, options?: CallOptions): Promise<void>;
  /**
   * Returns the proof of a task or batch item as the arguments of a Solidity verifier. Rejects with
   * `task_not_completed`.
   */
  taskCalldata(taskId: string, options?: CallOptions): Promise<Calldata>;
}

/**
 * A gateway client. Every method reports failure with a `ZkraftError`: `gateway_unavailable` or `request_timeout` once
 * the retries are used up, `unauthenticated` or `forbidden` if the API key is invalid or lacks a scope, and otherwise
 * the gateway's code. A method that lists one page takes the previous page's `next_cursor` as `cursor`.
 */
export interface Client
  extends TaskClient,
    AdminClient,
    TreeClient,
    CircuitClient,
    MonitoringClient,
    NotificationClient,
    OwnerClient {
  /** @internal Returns a client with the same options and connections, whose requests do not queue behind this one's. */
  fork(): Client;
}
