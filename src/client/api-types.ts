/**
 * The requests and responses of the HTTP API. Timestamps are RFC 3339 in UTC, and responses give field elements as
 * decimal strings.
 *
 * Generated from src/api by `npm run gen`. Do not edit.
 */
import type { CalldataJson, Groth16Proof } from '../common/core/index.ts';
import type { CircuitInput, FieldElement, HexString, Metadata } from './values.ts';

export interface NetworkUsageQuery {
  /** What a row stands for: worker (default), pool or circuit. */
  group_by?: 'worker' | 'pool' | 'circuit';
  /** A date or an RFC 3339 time, rounded down to a UTC day; by default, the start of the last day's month. */
  since?: string;
  /** The exclusive end, rounded up to a UTC day; by default, the end of today. */
  until?: string;
}

/** The totals of the period, most proving time first. They add up to the owners' usage. */
export interface NetworkUsage {
  success: true;
  /** What a row stands for: worker (default), pool or circuit. */
  group_by: 'worker' | 'pool' | 'circuit';
  /** Start of the first day (UTC). */
  since: string;
  /** End of the last day (UTC). */
  until: string;
  rows: readonly NetworkUsageRow[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface NetworkUsageRow {
  /**
   * A worker's ID, a pool, a built-in circuit or OWNER/ID; or (none) for workers without a pool, (merged)
   * for the least busy beyond the limits, and (earlier) for usage from before these accounts.
   */
  name: string;
  /** Accepted proofs. */
  proofs: number;
  /** Attempts that ended in an error, including those with a wrong input. */
  failed_attempts: number;
  /** As in the owners' usage, so including attempts without a proof. */
  proving_seconds: number;
  /** Time for which the workers were connected to a leader; absent for a circuit. */
  connected_seconds?: number;
}

export interface AuditQuery {
  /** Maximum number of entries per page, 1 to 100 (default 100). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
  /** An action, such as worker.drain, or a subject, such as worker. */
  action?: string;
  /** The name of an actor. */
  actor?: string;
  /** The earliest time, as a UTC date or a time such as 2026-03-01T14:00Z. */
  created_after?: string | Date;
  /** The end of that time range, which is not part of it. */
  created_before?: string | Date;
}

/** A page of entries, newest first. */
export interface AuditPage {
  success: true;
  entries: readonly AuditEntry[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface AuditEntry {
  id: string;
  /** Time of the action (UTC). */
  created_at: string;
  /** The owner, command or service that acted. */
  actor: string;
  /** ID of the actor's API key, if known. */
  key_id: null | string;
  /** SUBJECT.VERB, such as key.create. */
  action: string;
  /** ID or name of what was acted on. */
  target: string;
  /** Unknown if the action is still running, or if its end was not recorded. */
  outcome: 'succeeded' | 'failed' | 'cancelled' | 'unknown';
  /** The error code, if the action failed or was cancelled. */
  code: null | string;
  /** The action's X-Request-ID. */
  request_id: string;
  /** Further fields, which depend on the action. */
  detail: {};
}

export interface AddCircuitBody {
  /**
   * 1 to 63 characters from [A-Za-z0-9._-], starting with a letter or digit, but not with the prefix of a
   * built-in circuit, such as merkle-.
   */
  circuit_id: string;
  /**
   * The digests of complete uploads: zkey, and optionally wasm, r1cs and ptau; without wasm, the circuit
   * takes only witnesses.
   */
  files: {
    /** The SHA-256 of the uploaded proving key, as 64 lower-case hexadecimal digits. */
    zkey: string;
    /** The SHA-256 of the uploaded witness calculator, as 64 lower-case hexadecimal digits. */
    wasm?: string;
    /** The SHA-256 of the uploaded constraint system, as 64 lower-case hexadecimal digits. */
    r1cs?: string;
    /** The SHA-256 of the uploaded powers-of-tau file, as 64 lower-case hexadecimal digits. */
    ptau?: string;
  };
  /**
   * The signals of the main component in the order of the .sym file (outputs, public inputs, private
   * inputs), each with its array sizes, such as ["out", "grid[2][3]"].
   */
  signal_declarations?: readonly string[];
  /** The names of the public input signals. */
  public_inputs?: readonly string[];
  /**
   * A satisfiable input in circom's JSON format, which names the inputs, and with which time and memory are
   * measured.
   */
  sample_input?: CircuitInput;
  /** For a circuit without wasm, a valid .wtns file in base64, with which time and memory are measured. */
  sample_witness?: string;
  /** If true, an existing circuit keeps its default until the new version is activated. */
  stage?: boolean;
  /** The time limit for computing one witness, from 1s to 10m; by default derived from the circuit's cost. */
  timeout?: string;
}

export interface PlannedRegistration {
  /**
   * 1 to 63 characters from [A-Za-z0-9._-], starting with a letter or digit, but not with the prefix of a
   * built-in circuit, such as merkle-.
   */
  circuit_id: string;
  /** The files that will be uploaded, as far as they are known. */
  files: {
    zkey?: PlannedFile;
    wasm?: PlannedFile;
    r1cs?: PlannedFile;
    ptau?: PlannedFile;
  };
  /**
   * The signals of the main component in the order of the .sym file (outputs, public inputs, private
   * inputs), each with its array sizes, such as ["out", "grid[2][3]"].
   */
  signal_declarations?: readonly string[];
  /** The names of the public input signals. */
  public_inputs?: readonly string[];
  /**
   * A satisfiable input in circom's JSON format, which names the inputs, and with which time and memory are
   * measured.
   */
  sample_input?: CircuitInput;
  /** For a circuit without wasm, a valid .wtns file in base64, with which time and memory are measured. */
  sample_witness?: string;
  /** If true, an existing circuit keeps its default until the new version is activated. */
  stage?: boolean;
  /** The time limit for computing one witness, from 1s to 10m; by default derived from the circuit's cost. */
  timeout?: string;
  /** True to check POST /api/v1/circuits/{id}/keys, which uses only stage and the files zkey and ptau. */
  replaces_key?: boolean;
}

export interface PlannedFile {
  /** The file size. */
  bytes: number;
  /** The SHA-256 of the file, as 64 lower-case hexadecimal digits, if it is known. */
  digest?: string;
}

/**
 * The registration passed the checks. The fields are the limits with which only the contents of the files
 * can be compared.
 */
export interface RegistrationLimits {
  success: true;
  /** The largest memory limit of a validator. */
  validation_memory_bytes_max: number;
  /** The limit on the wires of a circuit without wasm. */
  witness_wires_max: number;
  /** The most memory that a worker offers to your tasks; absent if there is no worker. */
  worker_memory_bytes?: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The circuit version. */
export interface CircuitResponse {
  success: true;
  /** One version of a circuit. */
  circuit: Circuit;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** One version of a circuit. */
export interface Circuit {
  circuit_id: string;
  circuit_type: string;
  /** Whether every owner can use the circuit. */
  built_in: boolean;
  /** SHA-256 of the version's manifest, which lists its files. */
  circuit_version: string;
  /** Only a ready version accepts new tasks. */
  status: CircuitStatus;
  /** Whether tasks without a circuit_version use this version. */
  is_default: boolean;
  /**
   * Origin of the circuit keys; with single-party, the party that generated the keys could have retained the
   * secrets needed to forge proofs.
   */
  trusted_setup: TrustedSetup;
  /**
   * The key's powers-of-tau file: the name of a public Hermez or ppot_0080 file that zkraft recognizes, or
   * unrecognized for any other file, whose creator may be able to forge proofs; absent if zkraft has seen no
   * such file for the key.
   */
  ptau_file?: string;
  /** SHA-256 of the verification key. */
  verification_key_id: string;
  /** Time at which the version was added (UTC). */
  created_at: string;
  /** Number of workers that have its key loaded; null without a leader. */
  workers_loaded: null | number;
  /** Present while workers are asked to load the version; null until the leader has counted them. */
  preload?: null | CircuitPreload;
  suspended_reason?: string;
  depth?: number;
  proof_system: string;
  curve: string;
  /** made-here (generated by zkraft), verified (against the r1cs and powers-of-tau files) or unverified. */
  setup_check: string;
  /** Number of contributions that the proving key records. */
  contributions?: number;
  /** SHA-256 of the powers-of-tau file against which the key was verified. */
  ptau_digest?: string;
  /** The smallest public Hermez file from which a ceremony for this circuit can start. */
  ceremony_ptau: {
    /** The circuit needs at least 2^power powers of tau. */
    power: number;
    name: string;
    /** One address of the file; any copy with the same hash is as good. */
    url: string;
    /** BLAKE2b-512 of the file, in hexadecimal. */
    blake2b: string;
    /** A ppot_0080 file from another host, from which a ceremony can start instead; absent above the power 24. */
    alternative?: {
      name: string;
      url: string;
      /** SHA-256 of the file, in hexadecimal. */
      sha256: string;
    };
  };
  /** The signals of a complete input; absent for a built-in circuit, and if they are unknown. */
  inputs?: {
    /** Absent if the registration did not supply the name. */
    name?: string;
    /** Number of values. */
    length: number;
    /** Declared sizes of an array, if known. */
    dimensions?: readonly number[];
    public: boolean;
  }[];
  /** Names of the public signals, in order; public[N] if the name is unknown. */
  public_signals: readonly string[];
  signals: {
    position: number;
    name: string;
    /** Whether the coordinator checks this signal against the submitted input; a witness binds every signal. */
    bound: boolean;
  }[];
  constraints: number;
  /**
   * Whether zkraft's field routines replaced those of the witness calculator when the circuit was
   * registered; off means that zkp.rewrite_calculators was false on the gateway, and none that the circuit
   * has no calculator. Each worker follows its own value of that setting.
   */
  calculator_rewrite: 'applied' | 'unrecognized' | 'off' | 'none';
  cost: {
    /** True if measured with a sample input, as CPU time; false if estimated from the circuit's size. */
    measured: boolean;
    witness_ms: number;
    /** Proving time on one thread. */
    prove_ms: number;
    load_ms: number;
    /** Memory for the loaded key, once per worker. */
    key_bytes: number;
    /** Memory for each running proof. */
    proof_bytes: number;
    /** The part of proof_bytes that the witness calculator uses. */
    witness_bytes: number;
  };
  /** Time limit for computing one witness, if one was set. */
  timeout_ms?: number;
  /** The pool of your tasks that name none, if you have set one. */
  pool?: string;
  /** The files of the version; without wasm, it takes only witnesses. */
  files: {
    zkey: StoredFile;
    wasm?: StoredFile;
    r1cs?: StoredFile;
  };
  /** The same value as circuit_version. */
  manifest_id: string;
  verification_key_url: string;
  /** All versions of the circuit, newest first. */
  versions: readonly CircuitVersion[];
}

/** Only a ready version accepts new tasks. */
export type CircuitStatus = 'ready' | 'suspended' | 'retired';

/**
 * Origin of the circuit keys; with single-party, the party that generated the keys could have retained the
 * secrets needed to forge proofs.
 */
export type TrustedSetup = 'single-party' | 'ceremony' | 'unknown';

export interface CircuitPreload {
  /** Workers that have yet to load it. */
  workers_pending: number;
  /** Pending workers whose last attempt failed. */
  workers_failed: number;
  /** Workers that will load it only for its first task. */
  workers_without_room: number;
}

export interface StoredFile {
  /** SHA-256 of the file. */
  digest: string;
  bytes: number;
}

export interface CircuitVersion {
  /** SHA-256 of the version's manifest, which lists its files. */
  circuit_version: string;
  /** Only a ready version accepts new tasks. */
  status: CircuitStatus;
  /** Whether tasks without a circuit_version use this version. */
  is_default: boolean;
  /**
   * Origin of the circuit keys; with single-party, the party that generated the keys could have retained the
   * secrets needed to forge proofs.
   */
  trusted_setup: TrustedSetup;
  /**
   * The key's powers-of-tau file: the name of a public Hermez or ppot_0080 file that zkraft recognizes, or
   * unrecognized for any other file, whose creator may be able to forge proofs; absent if zkraft has seen no
   * such file for the key.
   */
  ptau_file?: string;
  /** SHA-256 of the verification key. */
  verification_key_id: string;
  /** Time at which the version was added (UTC). */
  created_at: string;
  /** Number of workers that have its key loaded; null without a leader. */
  workers_loaded: null | number;
  /** Present while workers are asked to load the version; null until the leader has counted them. */
  preload?: null | CircuitPreload;
}

/** The default version of each circuit, in ID order. */
export interface CircuitPage {
  success: true;
  circuits: readonly Circuit[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface SetCircuitKeyBody {
  /** The SHA-256 of the uploaded proving key, as 64 lower-case hexadecimal digits. */
  zkey: string;
  /** The SHA-256 of the uploaded powers-of-tau file, as 64 lower-case hexadecimal digits. */
  ptau: string;
  /** If true, an existing circuit keeps its default until the new version is activated. */
  stage?: boolean;
}

/** The current state of the registration. */
export type Registration = ReadyRegistration | FailedRegistration | UndecidedRegistration;

export interface RegistrationFields {
  success: true;
  registration_id: string;
  circuit_id: string;
  /** The current step, for display. */
  stage: string;
  /** The completed fraction of the current step. */
  progress: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** A registration whose files passed validation. */
export type ReadyRegistration = RegistrationFields & {
  status: 'ready';
  /** The resulting version, if the status is ready. */
  circuit_version: string;
  error?: undefined;
  code?: undefined;
};

/** A registration whose files were rejected. */
export type FailedRegistration = RegistrationFields & {
  status: 'failed';
  circuit_version?: undefined;
  /** Human-readable failure reason. */
  error: string;
  /** Error code of the failure. */
  code: string;
};

/** A registration that is unfinished or was cancelled. */
export type UndecidedRegistration = RegistrationFields & {
  status: 'pending' | 'validating' | 'cancelled';
  circuit_version?: undefined;
  error?: undefined;
  code?: undefined;
};

export interface CircuitSettings {
  /** The pool of your later tasks that name none, or null for any worker. */
  pool: null | string;
}

/** The end of a task, a batch or an item of a batch; an event contains no proof. */
export type TaskEvent =
  | TaskCompletedEvent
  | TaskFailedEvent
  | TaskCancelledEvent
  | BatchCompletedEvent
  | BatchFailedEvent
  | BatchCancelledEvent
  | ItemCompletedEvent
  | ItemFailedEvent
  | ItemCancelledEvent;

export type TaskCompletedEvent = EventFields & {
  type: 'task.completed';
  data: {
    task_id: string;
    status: 'completed';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    code?: undefined;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export interface EventFields {
  /** Opaque position in the stream; pass it as after to resume. */
  id: string;
  /** Time of the event (UTC). */
  timestamp: string;
}

export type TaskFailedEvent = EventFields & {
  type: 'task.failed';
  data: {
    task_id: string;
    status: 'failed';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    /** Error code of a task or item that ended without a proof. */
    code: string;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type TaskCancelledEvent = EventFields & {
  type: 'task.cancelled';
  data: {
    task_id: string;
    status: 'cancelled';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    /** Error code of a task or item that ended without a proof. */
    code?: string;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type BatchCompletedEvent = EventFields & {
  type: 'batch.completed';
  data: {
    task_id: string;
    status: 'completed';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    code?: undefined;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type BatchFailedEvent = EventFields & {
  type: 'batch.failed';
  data: {
    task_id: string;
    status: 'failed';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    code?: undefined;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type BatchCancelledEvent = EventFields & {
  type: 'batch.cancelled';
  data: {
    task_id: string;
    status: 'cancelled';
    circuit_id: string;
    batch_id?: undefined;
    position?: undefined;
    code?: undefined;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type ItemCompletedEvent = EventFields & {
  type: 'item.completed';
  data: {
    task_id: string;
    status: 'completed';
    circuit_id: string;
    batch_id: string;
    /** Zero-based position in the batch. */
    position: number;
    code?: undefined;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type ItemFailedEvent = EventFields & {
  type: 'item.failed';
  data: {
    task_id: string;
    status: 'failed';
    circuit_id: string;
    batch_id: string;
    /** Zero-based position in the batch. */
    position: number;
    /** Error code of a task or item that ended without a proof. */
    code: string;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export type ItemCancelledEvent = EventFields & {
  type: 'item.cancelled';
  data: {
    task_id: string;
    status: 'cancelled';
    circuit_id: string;
    batch_id: string;
    /** Zero-based position in the batch. */
    position: number;
    /** Error code of a task or item that ended without a proof. */
    code?: string;
    /** The metadata of the submission, if it had any. */
    metadata?: Metadata;
  };
};

export interface NewApiKey {
  /** The owner of what is submitted with the key: 1 to 64 letters, digits, dots, underscores or hyphens. */
  name: string;
  /** The permissions of the key; by default, all except admin and access. */
  scopes?: readonly Scope[];
  /** The lifetime of the key, such as 90d or 12h; by default, unlimited. */
  expires_in?: string;
}

/** One of submit, read, cancel, trees, leaves, circuits, webhooks, admin, access. */
export type Scope = 'submit' | 'read' | 'cancel' | 'trees' | 'leaves' | 'circuits' | 'webhooks' | 'admin' | 'access';

/** The new key. */
export interface CreatedApiKey {
  success: true;
  /** The secret to send as Authorization: Bearer KEY, which cannot be retrieved again. */
  key: string;
  /** Whether the owner had no stored key, circuit or tree before this request. */
  new_owner: boolean;
  id: string;
  /** The owner that the key authenticates. */
  name: string;
  scopes: readonly Scope[];
  /** Time of creation (UTC). */
  created_at: string;
  /** Null if the key does not expire. */
  expires_at: null | string;
  /** Null unless the key is revoked. */
  revoked_at: null | string;
  /** Updated at most once a minute; null if the key was never used. */
  last_used_at: null | string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface KeysQuery {
  /** Maximum number of keys per page, 1 to 1000 (default 100). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
}

/** A page of keys, oldest first, without their secrets. */
export interface KeyPage {
  success: true;
  keys: readonly ApiKey[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface ApiKey {
  id: string;
  /** The owner that the key authenticates. */
  name: string;
  scopes: readonly Scope[];
  /** Time of creation (UTC). */
  created_at: string;
  /** Null if the key does not expire. */
  expires_at: null | string;
  /** Null unless the key is revoked. */
  revoked_at: null | string;
  /** Updated at most once a minute; null if the key was never used. */
  last_used_at: null | string;
}

/** The status that the leader published last. */
export interface ClusterStatus {
  success: true;
  /** Name of the leader that published the status; null if none has. */
  leader: null | string;
  /** Raft term of that leader. */
  term: number;
  /** Time of publication (UTC). */
  updated_at: null | string;
  /** True if the status is absent or over 6 s old: there is no leader, or it cannot reach the database. */
  is_stale: boolean;
  /** Number of coordinators that can still be lost without losing the majority; 0 if the status is stale. */
  failures_tolerated: number;
  members: readonly ClusterMember[];
  /** The first 1,000 workers that have not ended, in order of ID, and then the 20 that ended last. */
  workers: readonly ClusterWorker[];
  /** The pools, by name, as of the leader's last count of the queue. */
  pools: readonly Pool[];
  /** Number of workers, including those that are not listed. */
  worker_count: number;
  /** How many of those are dead or stopped. */
  ended_count: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface ClusterMember {
  name: string;
  role: 'voter' | 'learner';
  is_leader: boolean;
  /** Whether the leader has heard from the member within the heartbeat timeout. */
  is_active: boolean;
  /** Number of the leader's log entries that the member lacks. */
  lag_entries: number;
  raft_address: string;
  /** Release that the member reported last, if any. */
  software_version: null | string;
  /** Whether the disk of the member's Raft directory is too full to store entries. */
  is_disk_full: boolean;
}

export interface ClusterWorker {
  worker_id: string;
  /** The name in the worker's certificate, or its ID without mutual TLS; quarantine applies to the identity. */
  identity: string;
  /**
   * The first of dead, stopped, quarantined, incompatible, drained, stopping, paused (its test proof fails)
   * and ejected that applies, or else its liveness.
   */
  state: WorkerState;
  /** A sentence that explains the state, or why an active worker is idle; null while it is working. */
  reason: null | string;
  /**
   * A stopped worker has shut down, and a dead one ended without doing so; an unregistered one has no
   * session and no recorded end.
   */
  liveness: WorkerLiveness;
  /** Null unless it is dead or stopped. */
  ended_at: null | string;
  /** Tasks that its end requeued; null if ended_at is. */
  tasks_retried: null | number;
  /** Null unless it has returned. */
  last_end?: null | WorkerEnd;
  /** Deaths in the last hour. */
  recent_deaths?: number;
  host: string;
  software_version: string;
  backends: readonly string[];
  /** The kernel tier that computes the proofs, such as fma2 or avx2; absent if not reported. */
  kernel?: string;
  /**
   * The worker's own tuning notes, which are not faults: excess_threads, short_of_cpu, memory_near_offer,
   * unused_native; empty unless it is connected.
   */
  notes: readonly string[];
  /** Number of assignments that the worker can hold. */
  slots: number;
  /** The only owners whose tasks the worker receives; null for a shared worker. */
  owners: null | readonly string[];
  /** The invitation's limit on the tasks that a worker holds at once; null if it has none. */
  slots_max: null | number;
  /** The worker's pool; null if it has none. */
  pool?: null | string;
  /** Whether the worker receives only the tasks of its pool. */
  pool_only?: boolean;
  /** Occupied slots; one more than slots while the spare slot is in use. */
  used: number;
  /** Proofs that this leader accepted from the worker in about the last minute. */
  proofs_last_minute: number;
  /** Time for which one proof occupied a slot, in the worker's latest circuit; null until measured. */
  speed: null | WorkerSpeed;
  drained: boolean;
  quarantined: boolean;
  /** Every restriction on the worker, in brief; null if it is eligible for tasks. */
  unschedulable_reason: null | string;
  /** Invalid proofs that the worker has sent since it was last released. */
  bad_proofs: number;
  /** Circuits that the worker had on disk when it registered. */
  cached_circuits: number;
  /** Identifies the worker's registration; null if it is not registered. */
  session_id: null | number;
  /** Null unless the worker joined with a token, or is connected with a client certificate. */
  certificate_expires_at: null | string;
}

/**
 * The first of dead, stopped, quarantined, incompatible, drained, stopping, paused (its test proof fails)
 * and ejected that applies, or else its liveness.
 */
export type WorkerState =
  | 'active'
  | 'suspect'
  | 'dead'
  | 'unregistered'
  | 'ejected'
  | 'paused'
  | 'stopping'
  | 'stopped'
  | 'drained'
  | 'incompatible'
  | 'quarantined';

/**
 * A stopped worker has shut down, and a dead one ended without doing so; an unregistered one has no
 * session and no recorded end.
 */
export type WorkerLiveness = 'active' | 'suspect' | 'dead' | 'stopped' | 'unregistered';

export interface WorkerEnd {
  state: 'dead' | 'stopped';
  ended_at: string;
  tasks_retried: number;
}

export interface WorkerSpeed {
  circuit_id: string;
  ms_per_proof: number;
}

export interface Pool {
  name: string;
  /** Its workers that can receive tasks. */
  workers: number;
  /** Their slots. */
  slots: number;
  /** How many of those are occupied. */
  used: number;
  /** Pending tasks that name the pool. */
  pending: number;
  /** The pool's value of the metric coordinator_workers_wanted. */
  workers_wanted: number;
}

export interface SubmissionCountsQuery {
  /** Filter by circuit ID, such as merkle-8. */
  circuit_id?: string;
}

/** The number of submissions in each status. */
export interface SubmissionCounts {
  success: true;
  counts: {
    /** Submissions that are waiting or running. */
    unfinished: number;
    /** Completed submissions. */
    completed: number;
    /** Failed submissions. */
    failed: number;
    /** Cancelled submissions. */
    cancelled: number;
  };
  /** Counting stops at this number, so an equal count means at least that many. */
  count_max: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The event history. */
export interface TaskHistory {
  success: true;
  task_id: string;
  /** Events, oldest first. */
  events: readonly TaskHistoryEvent[];
  /** Tasks resubmitted from this task. */
  resubmitted_as: readonly string[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface TaskHistoryEvent {
  /** Time of the event (UTC). */
  at: string;
  kind: 'submitted' | 'assigned' | 'started' | 'retry_scheduled' | 'preempted' | 'completed' | 'failed' | 'cancelled';
  /** The attempt to which the event belongs; 0 before the first assignment. */
  attempt: number;
  worker_id?: string;
  /** Why the attempt or the task ended without a proof. */
  error?: string;
  /** Error code of that reason. */
  code?: string;
}

/** The caller. */
export interface Identity {
  success: true;
  /** Keys if a key admitted the caller; otherwise auth.mode, and the owner is anonymous. */
  authentication: 'none' | 'keys' | 'local';
  /** Owner of the caller's tasks, trees and circuits. */
  owner: string;
  /** Admin implies all other scopes except access. */
  scopes: readonly Scope[];
  /** Whether the caller has the admin scope. */
  is_admin: boolean;
  /** Whether the gateway accepts tasks for development keys. */
  allows_single_party_keys: boolean;
  /** The gateway's software version. */
  version: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface StatisticsQuery {
  /** The period that ends now: 15m (default), 1h, 6h or 24h, in steps of 10 s, 1, 5 or 15 min. */
  window?: '15m' | '1h' | '6h' | '24h';
}

/** The time series. Each item of a batch counts as one task. */
export interface Statistics {
  success: true;
  /** The outcomes of the whole window. */
  total: {
    /** Tasks that completed. */
    completed: number;
    /** Tasks that failed. */
    failed: number;
    /** Tasks that were cancelled. */
    cancelled: number;
    /** Mean time from submission to completion; null if no task completed. */
    latency_mean_ms: null | number;
    /** Median of that time, to within 5% and 1 ms. */
    latency_p50_ms: null | number;
    /** 95th percentile of that time, to within 5% and 1 ms. */
    latency_p95_ms: null | number;
    /** 99th percentile of that time, to within 5% and 1 ms. */
    latency_p99_ms: null | number;
    /** Maximum of that time. */
    latency_max_ms: null | number;
  };
  /** Length of one step. */
  step_seconds: number;
  /** One point per step, oldest first; the last step is still in progress. */
  points: readonly StatisticsPoint[];
  /** The current length of the queue; null if there is no leader. */
  queue: null | {
    /** Pending tasks. */
    pending: number;
    /** Assigned and in-progress tasks. */
    running: number;
  };
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface StatisticsPoint {
  /** Start of the step (UTC). */
  at: string;
  /** Tasks that completed. */
  completed: number;
  /** Tasks that failed. */
  failed: number;
  /** Tasks that were cancelled. */
  cancelled: number;
  /** Mean time from submission to completion; null if no task completed. */
  latency_mean_ms: null | number;
  /** Median of that time, to within 5% and 1 ms. */
  latency_p50_ms: null | number;
  /** 95th percentile of that time, to within 5% and 1 ms. */
  latency_p95_ms: null | number;
  /** 99th percentile of that time, to within 5% and 1 ms. */
  latency_p99_ms: null | number;
  /** Maximum of that time. */
  latency_max_ms: null | number;
  /** Highest sampled number of pending tasks; null if no leader took a sample. */
  pending: null | number;
  /** Highest sampled number of assigned and in-progress tasks. */
  running: null | number;
}

export interface SubmissionsQuery {
  /** Maximum number of submissions per page, 1 to 100 (default 20). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
  /** Filter by status, one of unfinished, completed, failed, cancelled. */
  status?: 'unfinished' | 'completed' | 'failed' | 'cancelled';
  /** The earliest submission time, as a UTC date or a time such as 2026-03-01T14:00Z. */
  created_after?: string | Date;
  /** The end of that time range, which is not part of it. */
  created_before?: string | Date;
  /** Filter by circuit ID, such as merkle-8. */
  circuit_id?: string;
  /** Filter by circuit version, or at least its first 4 digits. */
  circuit_version?: string;
  /** Filter by the ID or name of a stored tree; a deleted tree needs its ID. */
  tree_id?: string;
  /** Filter by metadata: metadata.KEY=VALUE in the URL; with several keys, an entry must match all of them. */
  metadata?: Metadata;
}

/** A page of submissions. */
export interface SubmissionPage {
  success: true;
  submissions: readonly Submission[];
  /** Cursor for the next page; with filters or results, this page may not be full, and the next may be empty. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface Submission {
  task_id: string;
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  circuit_type: string;
  /** For a transition chain, the circuit of the first link. */
  circuit_id: string;
  /** SHA-256 of the circuit's manifest, which identifies the circuit and its keys. */
  circuit_version: string;
  /** Merkle root, in decimal (Merkle tasks only). */
  merkle_root?: string;
  /** External hash, in decimal; for a batch, see the results. */
  external_hash?: string;
  /** Index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention. */
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  /** ID of the batch that contains this task (batch items only). */
  batch_id?: string;
  /** Zero-based position of this task in the batch request (batch items only). */
  position?: number;
  /** The metadata of the submission, if it had any. */
  metadata?: Metadata;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  /** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
  fault?: Fault;
  /** Number of proving attempts so far. */
  attempt: number;
  worker_id?: string;
  priority: number;
  /** Submission time (UTC). */
  created_at: string;
  /** The deadline, if there is one (UTC). */
  expires_at?: string;
  /** The pool whose workers alone receive it, if there is one. */
  pool?: string;
  /** Approximate time at which the latest proving attempt started (UTC). */
  started_at?: string;
  /** Time at which the task reached a final status (UTC). */
  completed_at?: string;
  /**
   * In a failed or cancelled task, the IDs of the tasks that its owner or an operator resubmitted from it,
   * oldest first.
   */
  resubmitted_as?: readonly string[];
  /** Present only for a batch. */
  progress?: {
    /** Number of items. */
    size: number;
    /** Completed items. */
    completed: number;
    /** Failed items. */
    failed: number;
    /** Cancelled items. */
    cancelled: number;
  };
}

/** Task status; completed, failed and cancelled are final. */
export type TaskStatus = 'pending' | 'assigned' | 'in_progress' | 'completed' | 'failed' | 'cancelled';

/**
 * A version of a stored tree from which paths were read; only the response to a submission has name and
 * root, and a repeated submission lacks them once the version is no longer retained.
 */
export interface UsedTree {
  tree_id: string;
  /** Name of the tree, if it has one. */
  name?: string;
  version: number;
  /** Root of that version, in decimal. */
  root?: string;
}

/** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
export type Fault = 'input' | 'circuit' | 'worker' | 'infrastructure' | 'unknown';

export interface OwnersQuery {
  /** The first UTC day, as YYYY-MM-DD (default: the first day of the month of "to"). */
  from?: string;
  /** The last UTC day, as YYYY-MM-DD (default: today). */
  to?: string;
  /** Maximum number of owners per page, 1 to 100 (default 20). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
}

/** A page of owners. */
export interface OwnerPage {
  success: true;
  from: string;
  to: string;
  owners: readonly OwnerUsage[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** An owner's settings, its totals for a period, and its current storage. */
export interface OwnerUsage {
  owner: string;
  /** Whether the owner's tasks go only to workers whose invitation names the owner (default false). */
  dedicated_workers: boolean;
  /** An integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion. */
  weight: number;
  /** The limit on pending proofs, 0 to 1000000000, or null for server.pending_tasks_max. */
  pending_proofs_max: number | null;
  /** The limit on proofs per UTC day, 0 to 1000000000, or null for server.daily_proofs_max. */
  daily_proofs_max: number | null;
  /** Accepted proofs; each item of a batch counts. */
  proofs: number;
  /** Failed tasks. */
  failed: number;
  /** Cancelled tasks. */
  cancelled: number;
  /** Time for which the tasks occupied worker slots, including attempts without a proof. */
  proving_seconds: number;
  /** Current size of the stored trees, with their retained versions. */
  tree_bytes: number;
  /** Current size of the uploads and circuit files. */
  file_bytes: number;
  /** Current size of the tasks, with their inputs, results and idempotency keys. */
  task_bytes: number;
  /** Current size of the audit rows, events, webhook deliveries and registrations. */
  log_bytes: number;
}

export interface OwnerChanges {
  /** Whether the owner's tasks go only to workers whose invitation names the owner (default false). */
  dedicated_workers?: boolean;
  /** An integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion. */
  weight?: number;
  /** The limit on pending proofs, 0 to 1000000000, or null for server.pending_tasks_max. */
  pending_proofs_max?: number | null;
  /** The limit on proofs per UTC day, 0 to 1000000000, or null for server.daily_proofs_max. */
  daily_proofs_max?: number | null;
}

/** The owner's settings after the change. */
export interface OwnerSettings {
  success: true;
  owner: string;
  /** Whether the owner's tasks go only to workers whose invitation names the owner (default false). */
  dedicated_workers: boolean;
  /** An integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion. */
  weight: number;
  /** The limit on pending proofs, 0 to 1000000000, or null for server.pending_tasks_max. */
  pending_proofs_max: number | null;
  /** The limit on proofs per UTC day, 0 to 1000000000, or null for server.daily_proofs_max. */
  daily_proofs_max: number | null;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface UsageQuery {
  /** The first UTC day, as YYYY-MM-DD (default: the first day of the month of "to"). */
  from?: string;
  /** The last UTC day, as YYYY-MM-DD (default: today). */
  to?: string;
}

/** The totals for the period and for each day. */
export interface Usage {
  success: true;
  from: string;
  to: string;
  owner: string;
  /** Whether the owner's tasks go only to workers whose invitation names the owner (default false). */
  dedicated_workers: boolean;
  /** An integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion. */
  weight: number;
  /** The limit on pending proofs, 0 to 1000000000, or null for server.pending_tasks_max. */
  pending_proofs_max: number | null;
  /** The limit on proofs per UTC day, 0 to 1000000000, or null for server.daily_proofs_max. */
  daily_proofs_max: number | null;
  /** Accepted proofs; each item of a batch counts. */
  proofs: number;
  /** Failed tasks. */
  failed: number;
  /** Cancelled tasks. */
  cancelled: number;
  /** Time for which the tasks occupied worker slots, including attempts without a proof. */
  proving_seconds: number;
  /** Current size of the stored trees, with their retained versions. */
  tree_bytes: number;
  /** Current size of the uploads and circuit files. */
  file_bytes: number;
  /** Current size of the tasks, with their inputs, results and idempotency keys. */
  task_bytes: number;
  /** Current size of the audit rows, events, webhook deliveries and registrations. */
  log_bytes: number;
  /** The limit on the sum of the four sizes. */
  storage_bytes_max: number;
  /** The days on which a task finished, oldest first. */
  days: {
    day: string;
    /** Accepted proofs; each item of a batch counts. */
    proofs: number;
    /** Failed tasks. */
    failed: number;
    /** Cancelled tasks. */
    cancelled: number;
    /** Time for which the tasks occupied worker slots, including attempts without a proof. */
    proving_seconds: number;
  }[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface HealthChecks {
  status: string;
  service: string;
  version: string;
  /** Result of each dependency check: ok or an error code. */
  checks: CheckResults;
}

/** Result of each dependency check: ok or an error code. */
export type CheckResults = Record<string, string>;

export interface Health {
  status: string;
  service: string;
  version: string;
  /** Result of each dependency check: ok or an error code. */
  checks: CheckResults;
  /** Whether the network can prove tasks; false if any problem is an error. */
  can_prove: boolean;
  /**
   * True if the network generates the keys of any tree depth on first use, as zkraft dev does without
   * --depths.
   */
  generates_keys?: boolean;
  /**
   * The diagnosis, errors first; without the admin scope, only errors and no_worker, with details only for
   * the database.
   */
  problems: readonly Problem[];
}

export interface Problem {
  /** Kind of problem. */
  code:
    | 'gateway_unavailable'
    | 'database_unavailable'
    | 'no_majority'
    | 'coordinator_unreachable'
    | 'no_worker'
    | 'invitation_quarantined'
    | 'no_master_key'
    | 'no_circuit_key'
    | 'circuit_suspended'
    | 'circuit_file_damaged'
    | 'certificate_expiring'
    | 'certificate_expired'
    | 'clock_skew'
    | 'disk_full'
    | 'coordinator_not_voter'
    | 'coordinator_no_database'
    | 'mixed_releases'
    | 'submissions_failing'
    | 'tasks_stalled'
    | 'tasks_unschedulable'
    | 'attempts_failing'
    | 'worker_died'
    | 'worker_excluded'
    | 'worker_test_failed'
    | 'gpu_stopped'
    | 'network_saturated';
  /** With an error, the network cannot prove or cannot be reached; a note reports a past event. */
  severity: 'error' | 'warning' | 'note';
  /** What is wrong, in a few words. */
  summary: string;
  /** The components that are affected. */
  detail?: string;
  /** What to do. */
  remedy: string;
  /** The shell command to which the remedy refers. */
  command?: string;
}

export interface Unavailable {
  success: false;
  error: string;
  /** What to do, for people. */
  remedy?: string;
  code:
    | 'database_unavailable'
    | 'schema_outdated'
    | 'overloaded'
    | 'encryption_key_missing'
    | 'encryption_key_wrong'
    | 'data_corrupt'
    | 'circuit_unavailable'
    | 'shutting_down';
  /** X-Request-ID, as in the logs. */
  request_id: string;
  status?: string;
  service?: string;
  version?: string;
  /** Result of each dependency check: ok or an error code. */
  checks?: CheckResults;
  /** Whether the network can prove tasks; false if any problem is an error. */
  can_prove?: boolean;
  /**
   * True if the network generates the keys of any tree depth on first use, as zkraft dev does without
   * --depths.
   */
  generates_keys?: boolean;
  /**
   * The diagnosis, errors first; without the admin scope, only errors and no_worker, with details only for
   * the database.
   */
  problems?: readonly Problem[];
}

export interface ProveBody {
  /** The ID of one of your registered circuits; GET /api/v1/circuits lists them. */
  circuit_id: string;
  /**
   * circom's input JSON: an object that maps signal names to values; write an integer of 2^53 or more as a
   * string.
   */
  input?: CircuitInput;
  /** 1 to 1000 inputs to prove as a batch, instead of input; results follow this order. */
  inputs?: readonly CircuitInput[];
  /**
   * A .wtns file in base64, instead of input; all of its public signals are bound. It may have 32,768 wires,
   * or up to 62,500 with a higher server.body_limit_bytes.
   */
  witness?: string;
  /**
   * Up to 16 Merkle paths by name; with inputs, a list with one such object per input. In input and
   * expected_public_signals, the string $NAME.FIELD stands for a field of a path: root, siblings, version or
   * length; leaf, leaf_index, path_indices, zero_value or index (lean trees); or, in a sparse tree, key,
   * exists, value, old_key, old_value, is_old0 or fnc. Requires the leaves scope.
   */
  paths?: Readonly<Record<string, PathSelector>> | readonly Readonly<Record<string, PathSelector>>[];
  /**
   * The required value of each public signal (outputs first) as a decimal or 0x-prefixed hexadecimal string,
   * a reference to a path, or null for a free position; with inputs, one such list per input.
   */
  expected_public_signals?: readonly unknown[] | string;
  /**
   * The required version of the circuit and its keys: a circuit_version from GET /api/v1/circuits, or at
   * least its first 4 digits; if omitted, the default version.
   */
  circuit_version?: string;
  /** An integer from 0 (default) to 9; among your own tasks, higher priorities are scheduled first. */
  priority?: number;
  /**
   * The pool whose workers alone receive the tasks; by default, the circuit's pool, or any worker; the name
   * has 1 to 64 letters, digits, dots, underscores or hyphens, and begins with a letter or digit.
   */
  pool?: string;
  /** If true, create a new task even if an identical task exists. */
  fresh?: boolean;
  /**
   * An object of up to 16 strings of your own, such as an order ID, that status, lists and events return; it
   * is not encrypted, and submissions with different metadata are different tasks.
   */
  metadata?: Metadata;
  /** An RFC 3339 time at which each unfinished task or item fails with deadline_exceeded; by default, none. */
  expires_at?: string;
  /** A duration with a unit, such as 30s, from now to the deadline. */
  expires_in?: string;
}

/**
 * A Merkle path in a stored tree, selected by one of leaf_index, leaf (the first leaf with that value),
 * row and, in a sparse tree, key.
 */
export interface PathSelector {
  /** The tree_id or the name of a tree. */
  tree_id: string;
  /** A retained version; by default, the version that is current when the gateway resolves the request. */
  version?: number;
  /** A root, which selects the newest retained version that has it, instead of version. */
  root?: FieldElement;
  /** A tag of the tree, which selects the version that it names. */
  tree_tag?: string;
  /** Zero-based index of the leaf to prove, less than the number of leaves. */
  leaf_index?: number;
  /**
   * A leaf as a decimal or 0x-prefixed hexadecimal string, which selects the first leaf with that value,
   * instead of leaf_index.
   */
  leaf?: FieldElement;
  /**
   * Instead of leaf, the array of 1 to 16 values whose Poseidon hash is the leaf, such as an address and an
   * amount.
   */
  row?: readonly FieldElement[];
  /**
   * A key of a sparse tree must be a field element written as a decimal or 0x-prefixed hexadecimal string,
   * such as "7" or "0x1f".
   */
  key?: FieldElement;
  /** The length, 1 to 256, to which siblings and path_indices are padded with zeros. */
  pad_to?: number;
}

export interface ResubmitBody {
  /** An integer from 0 (lowest) to 9. */
  priority?: number;
  /** The new deadline, or null for none. */
  expires_at?: null | string;
  /** A duration with a unit, such as 30s, from now to the deadline. */
  expires_in?: string;
  /** The new task's pool, or null for that of its circuit, if it has one. */
  pool?: null | string;
}

export interface TaskTerms {
  /** An integer from 0 (lowest) to 9. */
  priority?: number;
  /** The new deadline, or null for none. */
  expires_at?: null | string;
  /** A duration with a unit, such as 30s, from now to the deadline. */
  expires_in?: string;
}

export interface TransitionRequest {
  /** The tree_id or the name of a tree. */
  tree_id: string;
  /** The retained version at whose root the chain starts. */
  from_version: number;
  /** A later version, at whose root the chain ends, unless tree_tag selects it. */
  to_version?: number;
  /** A tag of the tree, which selects the version that it names. */
  tree_tag?: string;
  /**
   * A version of a merkle-append or merkle-update circuit, or at least its first 4 digits, to use for all
   * links of that type; by default, each link uses the cheapest circuit that the tree allows.
   */
  circuit_version?: string;
  /** An integer from 0 (default) to 9; among your own tasks, higher priorities are scheduled first. */
  priority?: number;
  /**
   * The pool whose workers alone receive the tasks; by default, the circuit's pool, or any worker; the name
   * has 1 to 64 letters, digits, dots, underscores or hyphens, and begins with a letter or digit.
   */
  pool?: string;
  /** If true, create a new task even if an identical task exists. */
  fresh?: boolean;
  /**
   * An object of up to 16 strings of your own, such as an order ID, that status, lists and events return; it
   * is not encrypted, and submissions with different metadata are different tasks.
   */
  metadata?: Metadata;
}

/** The proof and its public signals in the order that the verifier contract expects. */
export interface TaskCalldata {
  success: true;
  task_id: string;
  circuit_id: string;
  /** The version whose verifier accepts the proof. */
  circuit_version: string;
  /** The arguments of verifyProof, [a, b, c, publicSignals], as nested arrays of 0x strings. */
  arguments: CalldataJson;
  /** The same arguments as snarkjs zkey export soliditycalldata prints them. */
  calldata: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The task that a cancellation, a change or a resubmission affects. */
export interface ControlResponse {
  success: true;
  task_id: string;
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  message: string;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  resubmitted_from?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface TasksQuery {
  /** Maximum number of tasks per page, 1 to 1000 (default 20). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
  /** Which tasks come first: newest (default) or oldest. */
  order?: 'newest' | 'oldest';
  /** Result adds each task's proof, public signals, timings and cost. */
  include?: 'result';
  /** Filter by status, one of pending, assigned, in_progress, completed, failed, cancelled. */
  status?: TaskStatus;
  /** The task_id of a batch; lists only its items, always in request order. */
  batch_id?: string;
  /** With batch_id, true also lists the failed and cancelled items that were resubmitted. */
  include_replaced?: boolean;
  /** The earliest submission time, as a UTC date or a time such as 2026-03-01T14:00Z. */
  created_after?: string | Date;
  /** The end of that time range, which is not part of it. */
  created_before?: string | Date;
  /** Filter by circuit ID, such as merkle-8. */
  circuit_id?: string;
  /** Filter by circuit version, or at least its first 4 digits. */
  circuit_version?: string;
  /** Filter by the ID or name of a stored tree; a deleted tree needs its ID. */
  tree_id?: string;
  /** Filter by metadata: metadata.KEY=VALUE in the URL; with several keys, an entry must match all of them. */
  metadata?: Metadata;
}

/** A page of results, possibly empty. */
export interface ResultsPage {
  success: true;
  task_id: string;
  /** Total number of items in the batch. */
  size: number;
  results: readonly BatchResult[];
  /** Value of the "after" query parameter for the next page; absent on the last page. */
  next_after?: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The outcome of one finished item of a batch. */
export type BatchResult = CompletedResult | FailedResult | CancelledResult;

export interface BatchResultFields {
  /** Zero-based position of this item in the batch request. */
  position: number;
  circuit_type: string;
  /** For a transition chain, the circuit of the first link. */
  circuit_id: string;
  /** SHA-256 of the circuit's manifest, which identifies the circuit and its keys. */
  circuit_version: string;
  /** Merkle root, in decimal (Merkle tasks only). */
  merkle_root?: string;
  /** External hash, in decimal; for a batch, see the results. */
  external_hash?: string;
  /** Index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention. */
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  /** ID of the individual task for this item. */
  task_id: string;
  /** The change that a link of a transition chain proves, as verifyTransition accepts it. */
  link?: TransitionLink;
  /** Transaction data that applies a completed link to the TransitionTree contract, in 0x hexadecimal. */
  calldata?: HexString;
  /** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
  fault?: Fault;
}

/** An item whose proof the network has verified. */
export type CompletedResult = BatchResultFields & {
  status: 'completed';
  /** The proof, in snarkjs proof.json format. */
  proof: Groth16Proof;
  /** The public signals, in snarkjs public.json format. */
  public_signals: readonly string[];
  /** The same values by name, such as root or out[1]; public[N] if the circuit's name for one is unknown. */
  named_public_signals: Readonly<Record<string, string>>;
  error?: undefined;
  code?: undefined;
};

/** An item that the network could not prove. */
export type FailedResult = BatchResultFields & {
  status: 'failed';
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error: string;
  /** Error code of the failure. */
  code: string;
};

/** An item that was cancelled before it had a proof. */
export type CancelledResult = BatchResultFields & {
  status: 'cancelled';
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
};

/** The change that a link of a transition chain proves, as verifyTransition accepts it. */
export type TransitionLink = AppendLink | UpdateLink;

export interface TransitionLinkFields {
  circuit_id: string;
  /** Number of leaves appended and updates applied before this link. */
  sequence: number;
  old_root: string;
  new_root: string;
}

/** A link that appends leaves. */
export type AppendLink = TransitionLinkFields & {
  type: 'append';
  /** Index of the first appended leaf. */
  start: number;
  /** The appended leaves. */
  leaves: readonly string[];
  updates?: undefined;
};

/** A link that updates leaves. */
export type UpdateLink = TransitionLinkFields & {
  type: 'update';
  start?: undefined;
  leaves?: undefined;
  updates: {
    leaf_index: number;
    leaf: string;
  }[];
};

/**
 * A new task was created. If it has finished within wait, the response also has the fields of GET
 * /api/v1/tasks/{id}.
 */
export interface SubmitResponse {
  success: true;
  task_id: string;
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  proof?: Groth16Proof;
  public_signals?: readonly string[];
  named_public_signals?: Readonly<Record<string, string>>;
  link?: TransitionLink;
  calldata?: HexString;
  circuit_type?: string;
  circuit_id?: string;
  circuit_version?: string;
  merkle_root?: string;
  external_hash?: string;
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  from_version?: number;
  trusted_setup?: TrustedSetup;
  ptau_file?: string;
  verification_key_id?: string;
  verification_key_url?: string;
  error?: string;
  code?: string;
  fault?: Fault;
  waiting_reason?: string;
  attempt?: number;
  worker_id?: string;
  priority?: number;
  created_at?: string;
  expires_at?: string;
  pool?: string;
  started_at?: string;
  completed_at?: string;
  resubmitted_as?: readonly string[];
  timings_ms?: TaskTimings;
  proving_seconds?: number;
  submission_request_id?: string;
  trace_id?: string;
  cancel_requested_at?: string;
  resubmitted_from?: string;
  metadata?: Metadata;
  batch_id?: string;
  position?: number;
  size?: number;
  counts?: {
    pending: number;
    assigned: number;
    in_progress: number;
    completed: number;
    failed: number;
    cancelled: number;
  };
  proofs_per_second?: number;
  estimated_completion_at?: string;
  message: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface TaskTimings {
  /** Waiting for a worker or in its queue, and earlier attempts. */
  queue: number;
  /** Waiting for the worker to download the circuit's files. */
  download: number;
  /** Waiting for the worker to load the proving key. */
  load: number;
  /** Generating the witness. */
  witness: number;
  /** Computing the proof. */
  proof: number;
  /** Verifying the proof on the worker and on the leader. */
  verification: number;
  /** Delivering the task and its result, and all the time of a worker that reports no stages. */
  other: number;
  /** The sum of the others, from submission to completion. */
  total: number;
}

/** The current state of the task or batch. */
export type TaskOrBatch = CompletedTask | FailedTask | CancelledTask | UnfinishedTask | Batch;

export interface TaskOrBatchFields {
  success: true;
  task_id: string;
  /** The change that a link of a transition chain proves, as verifyTransition accepts it. */
  link?: TransitionLink;
  /** Transaction data that applies a completed link to the TransitionTree contract, in 0x hexadecimal. */
  calldata?: HexString;
  circuit_type: string;
  /** For a transition chain, the circuit of the first link. */
  circuit_id: string;
  /** SHA-256 of the circuit's manifest, which identifies the circuit and its keys. */
  circuit_version: string;
  /** Merkle root, in decimal (Merkle tasks only). */
  merkle_root?: string;
  /** External hash, in decimal; for a batch, see the results. */
  external_hash?: string;
  /** Index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention. */
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  /** Tree version at which a transition chain starts. */
  from_version?: number;
  /**
   * Origin of the circuit keys; with single-party, the party that generated the keys could have retained the
   * secrets needed to forge proofs.
   */
  trusted_setup?: TrustedSetup;
  /**
   * The key's powers-of-tau file: the name of a public Hermez or ppot_0080 file that zkraft recognizes, or
   * unrecognized for any other file, whose creator may be able to forge proofs; absent if zkraft has seen no
   * such file for the key.
   */
  ptau_file?: string;
  /** SHA-256 of the verification key for this proof. */
  verification_key_id?: string;
  /** Path of that key, valid after a key rotation. */
  verification_key_url?: string;
  /** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
  fault?: Fault;
  /** Human-readable reason why the task has not started, or why the batch is not advancing. */
  waiting_reason?: string;
  /** Number of proving attempts so far. */
  attempt: number;
  worker_id?: string;
  priority: number;
  /** Submission time (UTC). */
  created_at: string;
  /** The deadline, if there is one (UTC). */
  expires_at?: string;
  /** The pool whose workers alone receive it, if there is one. */
  pool?: string;
  /** Approximate time at which the latest proving attempt started (UTC). */
  started_at?: string;
  /** Time at which the task reached a final status (UTC). */
  completed_at?: string;
  /**
   * In a failed or cancelled task, the IDs of the tasks that its owner or an operator resubmitted from it,
   * oldest first.
   */
  resubmitted_as?: readonly string[];
  /** The stages of a completed task, in milliseconds; tasks that a worker reported together have their mean. */
  timings_ms?: TaskTimings;
  /** What a finished task or batch has added to its owner's usage. */
  proving_seconds?: number;
  /** X-Request-ID of the submission. */
  submission_request_id: string;
  /** Trace ID in the submission's W3C traceparent header. */
  trace_id?: string;
  /** Time at which the owner or an operator requested cancellation (UTC). */
  cancel_requested_at?: string;
  /** ID of the failed or cancelled task from which this task was resubmitted. */
  resubmitted_from?: string;
  /** The metadata of the submission, if it had any. */
  metadata?: Metadata;
  /** ID of the batch that contains this task (batch items only). */
  batch_id?: string;
  /** Zero-based position of this task in the batch request (batch items only). */
  position?: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** A task whose proof the network has verified. */
export type CompletedTask = TaskOrBatchFields & {
  status: 'completed';
  /** The proof, in snarkjs proof.json format. */
  proof: Groth16Proof;
  /** The public signals, in snarkjs public.json format. */
  public_signals: readonly string[];
  /** The same values by name, such as root or out[1]; public[N] if the circuit's name for one is unknown. */
  named_public_signals: Readonly<Record<string, string>>;
  error?: undefined;
  code?: undefined;
  size?: undefined;
  counts?: undefined;
  proofs_per_second?: undefined;
  estimated_completion_at?: undefined;
};

/** A task that the network could not prove. */
export type FailedTask = TaskOrBatchFields & {
  status: 'failed';
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error: string;
  /** Error code of the failure. */
  code: string;
  size?: undefined;
  counts?: undefined;
  proofs_per_second?: undefined;
  estimated_completion_at?: undefined;
};

/** A task that was cancelled before it had a proof. */
export type CancelledTask = TaskOrBatchFields & {
  status: 'cancelled';
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  size?: undefined;
  counts?: undefined;
  proofs_per_second?: undefined;
  estimated_completion_at?: undefined;
};

/** A task that is waiting or running. */
export type UnfinishedTask = TaskOrBatchFields & {
  status: 'pending' | 'assigned' | 'in_progress';
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  size?: undefined;
  counts?: undefined;
  proofs_per_second?: undefined;
  estimated_completion_at?: undefined;
};

/** A batch or a transition chain, whose proofs are in its results. */
export type Batch = TaskOrBatchFields & {
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  proof?: undefined;
  public_signals?: undefined;
  named_public_signals?: undefined;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  /** Number of items (batches only). */
  size: number;
  /** Number of items in each status (batches only). */
  counts: {
    pending: number;
    assigned: number;
    in_progress: number;
    completed: number;
    failed: number;
    cancelled: number;
  };
  /** Recent rate of an unfinished batch or chain; present only while it is advancing. */
  proofs_per_second?: number;
  /** Time at which the batch or chain ends if it keeps proofs_per_second (UTC). */
  estimated_completion_at?: string;
};

/** An entry of a task list, which omits the proof. */
export interface TaskSummary {
  task_id: string;
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  circuit_type: string;
  /** For a transition chain, the circuit of the first link. */
  circuit_id: string;
  /** SHA-256 of the circuit's manifest, which identifies the circuit and its keys. */
  circuit_version: string;
  /** Merkle root, in decimal (Merkle tasks only). */
  merkle_root?: string;
  /** External hash, in decimal; for a batch, see the results. */
  external_hash?: string;
  /** Index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention. */
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  /** ID of the batch that contains this task (batch items only). */
  batch_id?: string;
  /** Zero-based position of this task in the batch request (batch items only). */
  position?: number;
  /** The metadata of the submission, if it had any. */
  metadata?: Metadata;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  /** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
  fault?: Fault;
  /** Number of proving attempts so far. */
  attempt: number;
  worker_id?: string;
  priority: number;
  /** Submission time (UTC). */
  created_at: string;
  /** The deadline, if there is one (UTC). */
  expires_at?: string;
  /** The pool whose workers alone receive it, if there is one. */
  pool?: string;
  /** Approximate time at which the latest proving attempt started (UTC). */
  started_at?: string;
  /** Time at which the task reached a final status (UTC). */
  completed_at?: string;
  /**
   * In a failed or cancelled task, the IDs of the tasks that its owner or an operator resubmitted from it,
   * oldest first.
   */
  resubmitted_as?: readonly string[];
}

/** A page of tasks. */
export interface TaskPage {
  success: true;
  tasks: readonly ListedTask[];
  /** Cursor for the next page; with filters or results, this page may not be full, and the next may be empty. */
  next_cursor?: string;
  /**
   * Present if your tasks of the time range include deleted ones, whatever the other filters: the submission
   * time from which none is missing; with order=oldest, it ignores the time before the cursor, so check
   * every page (UTC).
   */
  complete_from?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** A TaskSummary, which has the other fields only with include=result. */
export interface ListedTask {
  task_id: string;
  /** Task status; completed, failed and cancelled are final. */
  status: TaskStatus;
  circuit_type: string;
  /** For a transition chain, the circuit of the first link. */
  circuit_id: string;
  /** SHA-256 of the circuit's manifest, which identifies the circuit and its keys. */
  circuit_version: string;
  /** Merkle root, in decimal (Merkle tasks only). */
  merkle_root?: string;
  /** External hash, in decimal; for a batch, see the results. */
  external_hash?: string;
  /** Index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention. */
  leaf_index?: number;
  /** ID of the stored tree, if the task uses one. */
  tree_id?: string;
  /** Version of the stored tree, fixed at submission; for a transition chain and its links, to_version. */
  version?: number;
  /** For a request with paths, each tree version that it uses. */
  trees?: readonly UsedTree[];
  /** ID of the batch that contains this task (batch items only). */
  batch_id?: string;
  /** Zero-based position of this task in the batch request (batch items only). */
  position?: number;
  /** The metadata of the submission, if it had any. */
  metadata?: Metadata;
  /** Human-readable failure reason. */
  error?: string;
  /** Error code of the failure. */
  code?: string;
  /** The party or component to which a failure is attributed; unknown if it can be the witness or the prover. */
  fault?: Fault;
  /** Number of proving attempts so far. */
  attempt: number;
  worker_id?: string;
  priority: number;
  /** Submission time (UTC). */
  created_at: string;
  /** The deadline, if there is one (UTC). */
  expires_at?: string;
  /** The pool whose workers alone receive it, if there is one. */
  pool?: string;
  /** Approximate time at which the latest proving attempt started (UTC). */
  started_at?: string;
  /** Time at which the task reached a final status (UTC). */
  completed_at?: string;
  /**
   * In a failed or cancelled task, the IDs of the tasks that its owner or an operator resubmitted from it,
   * oldest first.
   */
  resubmitted_as?: readonly string[];
  /** The proof, in snarkjs proof.json format. */
  proof?: Groth16Proof;
  /** The public signals, in snarkjs public.json format. */
  public_signals?: readonly string[];
  /** The same values by name, such as root or out[1]; public[N] if the circuit's name for one is unknown. */
  named_public_signals?: Readonly<Record<string, string>>;
  /** The change that a link of a transition chain proves, as verifyTransition accepts it. */
  link?: TransitionLink;
  /** Transaction data that applies a completed link to the TransitionTree contract, in 0x hexadecimal. */
  calldata?: HexString;
  /** The stages of a completed task, in milliseconds; tasks that a worker reported together have their mean. */
  timings_ms?: TaskTimings;
  /** What a finished task or batch has added to its owner's usage. */
  proving_seconds?: number;
  /** X-Request-ID of the submission. */
  submission_request_id?: string;
  /** Trace ID in the submission's W3C traceparent header. */
  trace_id?: string;
}

/**
 * fixed (default) matches @zk-kit/imt and fixed-merkle-tree, lean matches @zk-kit/lean-imt, and sparse
 * matches @iden3/js-merkletree and circomlibjs.
 */
export type TreeKind = 'fixed' | 'lean' | 'sparse';

export interface NewTree {
  /**
   * A name that is unique among your trees: 1 to 64 letters, digits, dots, underscores or hyphens, starting
   * with a letter or digit.
   */
  name?: string;
  /**
   * fixed (default) matches @zk-kit/imt and fixed-merkle-tree, lean matches @zk-kit/lean-imt, and sparse
   * matches @iden3/js-merkletree and circomlibjs.
   */
  kind?: TreeKind;
  /**
   * Depth of a fixed tree, 1 to 32 (default 20), or of a sparse tree, 2 to 254, whose keys must differ in
   * their low depth - 1 bits; a sparse tree without it has depth 64, and accepts only keys below 2^63.
   */
  depth?: number;
  /**
   * The field element at empty and removed positions of a fixed tree, as a string (default "0", which the
   * built-in circuits require).
   */
  zero_value?: FieldElement;
  /**
   * If the leaves are hashes of rows, the number of values in each row, 1 to 16; by default, the first
   * append of rows sets it.
   */
  row_length?: number;
  /**
   * Whether the owner declares the leaves to be public (default false), which transition proofs require; any
   * key with the read scope can read the leaves in those proofs.
   */
  public_leaves?: boolean;
  /** Whether each change also submits its transition chain (default false); implies public_leaves. */
  prove_transitions?: boolean;
  /**
   * 1 to 32 versions of merkle-append and merkle-update circuits that transition proofs may use, or null for
   * the default versions of all such circuits.
   */
  circuit_versions?: readonly string[] | null;
}

export interface ChangeEntriesBody {
  /**
   * Objects of the form {key, value} to insert or replace; set and delete together have at most 4096 keys,
   * all different.
   */
  set?: readonly SparseEntry[];
  /** Up to 4096 keys to delete; an absent key is ignored. */
  delete?: readonly FieldElement[];
  /**
   * Whether giving a key a value that it has lost also needs restore_members (default false); imports set
   * it.
   */
  protect_values?: boolean;
  /** A version number; the change is rejected with HTTP 409 unless the tree is at this version. */
  expected_version?: number;
  /** A root, as a decimal or 0x-prefixed string; the change fails with 409 unless the tree has it now. */
  expected_root?: FieldElement;
  /**
   * A root, as a decimal or 0x-prefixed string; the change is rejected with HTTP 422 unless it gives the
   * tree this root.
   */
  resulting_root?: FieldElement;
  /**
   * An opaque string of at most 256 bytes to store with the new version, such as a position in the source of
   * the leaves (default: the cursor of the previous or the restored version).
   */
  cursor?: string;
  /**
   * True for each change of a sync but the last, and false for the last; the versions in between have no
   * paths, and accept only a rollback or the next step. In any other change, false means the same as no
   * value.
   */
  syncing?: boolean;
  /**
   * The sync_base of the tree; required, with syncing and expected_version, in each step that continues or
   * ends a sync.
   */
  sync_base?: number;
  /**
   * Declares that the leaves are hashes of rows of this many values, 1 to 16; a tree with a row_length
   * accepts no leaf but the zero value without it, and only an update or a truncation within a sync of
   * several steps can replace that length.
   */
  row_length?: number;
  /**
   * Whether the result may have a leaf at more positions than before (default false); for a sync, the last
   * change decides.
   */
  allow_duplicates?: boolean;
  /**
   * Must be true if the change would bring back a leaf or a key that has left a complete version, or if a
   * rollback would change the entries of a sparse tree; each step of a sync needs it for itself.
   */
  restore_members?: boolean;
  /**
   * Must be true if an append would fill an index that held another member in a complete version, or if an
   * update within a sync would do that to a leaf which the sync has appended.
   */
  reuse_positions?: boolean;
}

export interface SparseEntry {
  /**
   * A key of a sparse tree must be a field element written as a decimal or 0x-prefixed hexadecimal string,
   * such as "7" or "0x1f".
   */
  key: FieldElement;
  /**
   * A value must be a field element written as a decimal or 0x-prefixed hexadecimal string, such as "7" or
   * "0x1f".
   */
  value: FieldElement;
}

/** The Merkle path of the leaf or the key. */
export type LookupResult = TreePath | SparsePath;

export interface LookupResultFields {
  success: true;
  tree_id: string;
  version: number;
  root: string;
  /**
   * Siblings from the leaf upwards, without absent ones in a lean tree; in a sparse tree, from the root
   * downwards and padded with zeros to its depth.
   */
  siblings: readonly string[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The Merkle path of a leaf. */
export type TreePath = LookupResultFields & {
  kind: 'fixed' | 'lean';
  /** Value of a removed leaf, in decimal; 0 for a lean or sparse tree. */
  zero_value: string;
  leaf: string;
  leaf_index: number;
  /** For each sibling, 1 if the sibling is on the left and 0 otherwise. */
  path_indices: readonly number[];
  /** path_indices as an integer, as in a LeanIMT proof (lean trees only). */
  index?: number;
  /** In a lookup of a leaf or a row, all its positions in ascending order, up to 4096. */
  leaf_indices?: readonly number[];
  key?: undefined;
  exists?: undefined;
  value?: undefined;
  old_key?: undefined;
  old_value?: undefined;
  is_old0?: undefined;
  fnc?: undefined;
};

/** The path that shows the presence or absence of a key, as the inputs of circomlib's SMTVerifier. */
export type SparsePath = LookupResultFields & {
  kind: 'sparse';
  zero_value?: undefined;
  leaf?: undefined;
  leaf_index?: undefined;
  path_indices?: undefined;
  index?: undefined;
  leaf_indices?: undefined;
  key: string;
  /** Whether the tree has the key. */
  exists: boolean;
  /** The value of the key, or 0 if the key is absent. */
  value: string;
  /** The key of the other entry at which the path of an absent key ends, or 0. */
  old_key: string;
  /** The value of that entry, or 0. */
  old_value: string;
  /** 1 if the path ends at an empty subtree, otherwise 0. */
  is_old0: number;
  /** The function of SMTVerifier: 0 for presence and 1 for absence. */
  fnc: number;
};

export interface PreviewBody {
  /** Up to 32768 leaves that a change would write. */
  leaves?: readonly FieldElement[];
  /** The index from which the leaves would be appended; omit it for the leaves of updates. */
  start?: number;
  /** Instead of leaves, up to 4096 entries that a change with protect_values would set. */
  set?: readonly SparseEntry[];
}

/** The consent that the change would need. */
export interface ChangePreview {
  success: true;
  /** Number of members that would need restore_members. */
  returning_members: number;
  /** Number of indices that would need reuse_positions. */
  reused_positions: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface RollbackBody {
  /** The number of the retained version to restore, unless tag selects it. */
  to_version?: number;
  /** A tag of the tree, which selects the version that it names. */
  tag?: string;
  /** A version number; the change is rejected with HTTP 409 unless the tree is at this version. */
  expected_version?: number;
  /** A root, as a decimal or 0x-prefixed string; the change fails with 409 unless the tree has it now. */
  expected_root?: FieldElement;
  /**
   * A root, as a decimal or 0x-prefixed string; the change is rejected with HTTP 422 unless it gives the
   * tree this root.
   */
  resulting_root?: FieldElement;
  /**
   * An opaque string of at most 256 bytes to store with the new version, such as a position in the source of
   * the leaves (default: the cursor of the previous or the restored version).
   */
  cursor?: string;
  /**
   * True for each change of a sync but the last, and false for the last; the versions in between have no
   * paths, and accept only a rollback or the next step. In any other change, false means the same as no
   * value.
   */
  syncing?: boolean;
  /**
   * The sync_base of the tree; required, with syncing and expected_version, in each step that continues or
   * ends a sync.
   */
  sync_base?: number;
  /**
   * Declares that the leaves are hashes of rows of this many values, 1 to 16; a tree with a row_length
   * accepts no leaf but the zero value without it, and only an update or a truncation within a sync of
   * several steps can replace that length.
   */
  row_length?: number;
  /**
   * Whether the result may have a leaf at more positions than before (default false); for a sync, the last
   * change decides.
   */
  allow_duplicates?: boolean;
  /**
   * Must be true if the change would bring back a leaf or a key that has left a complete version, or if a
   * rollback would change the entries of a sparse tree; each step of a sync needs it for itself.
   */
  restore_members?: boolean;
  /**
   * Must be true if an append would fill an index that held another member in a complete version, or if an
   * update within a sync would do that to a leaf which the sync has appended.
   */
  reuse_positions?: boolean;
}

export interface TagBody {
  /** A retained version number (default: the current version). */
  version?: number;
  /**
   * A root, as a decimal or 0x-prefixed string; selects the newest retained version with this root, in place
   * of version.
   */
  root?: FieldElement;
}

export interface PageQuery {
  /** Maximum number of entries per page, 1 to 100 (default 20). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
}

/** A page of trees. */
export interface TreePage {
  success: true;
  trees: readonly Tree[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** A stored tree at one version. */
export interface Tree {
  tree_id: string;
  /** Null for an unnamed tree. */
  name: string | null;
  /**
   * fixed (default) matches @zk-kit/imt and fixed-merkle-tree, lean matches @zk-kit/lean-imt, and sparse
   * matches @iden3/js-merkletree and circomlibjs.
   */
  kind: TreeKind;
  /** Tree depth; the depth of a lean tree grows with its size. */
  depth: number;
  /** Value of a removed leaf, in decimal; 0 for a lean or sparse tree. */
  zero_value: string;
  /** Whether the leaves are declared public, which transition proofs require. */
  public_leaves: boolean;
  /** Whether each change also submits its transition chain. */
  prove_transitions: boolean;
  /**
   * 1 to 32 versions of merkle-append and merkle-update circuits that transition proofs may use, or null for
   * the default versions of all such circuits.
   */
  circuit_versions: readonly string[] | null;
  /** Number of leaves, including removed leaves, or of entries in a sparse tree. */
  size: number;
  /** Number of leaves that are not the zero value, once counted (fixed and lean trees only). */
  member_count?: number;
  /** Number of values in each of the rows whose hashes are the leaves, or null if no request has set it. */
  row_length: number | null;
  version: number;
  /**
   * Merkle root, in decimal; null without the leaves scope if it equals the only leaf of a lean tree, and in
   * a list if it is damaged.
   */
  root: string | null;
  /**
   * Number of leaves appended or truncated, updates applied and keys set or deleted since the empty tree; a
   * rollback restores it.
   */
  sequence: number;
  /** The cursor that the changes up to this version have set, or null if none has. */
  cursor: string | null;
  /** Only in an intermediate version of a sync or an import: the last version before it. */
  sync_base?: number;
  /**
   * With prove_transitions, the chain that was submitted with this version; a version that changes no leaf
   * has none.
   */
  transition_task_id?: string;
  /** With prove_transitions, whether a chain that covers this version has completed. */
  proved?: boolean;
  /** The version that each tag names. */
  tags: Readonly<Record<string, number>>;
  /** This version and all later ones are retained; an earlier one is retained only by a tag. */
  oldest_version: number;
  /**
   * None if no member has ever left the tree, recorded if the gateway knows all that have, and unknown if
   * some may have left in versions that were pruned before 1.0.0-rc.6.
   */
  departures: 'none' | 'recorded' | 'unknown';
  /** Bytes that the tree counts against server.storage_bytes_max. */
  storage_bytes: number;
  /** Time at which the tree was created (UTC). */
  created_at: string;
}

export interface UpdateLeavesBody {
  /** 1 to 4096 objects of the form {leaf_index, leaf}, applied in order, or none to change only the cursor. */
  updates?: readonly LeafUpdate[];
  /**
   * Instead of updates, objects of the form {leaf} or {row}; each member is removed from all its positions,
   * of which a request may have 4096.
   */
  remove?: readonly Member[];
  /** With updates and the leaves scope, whether the response has empty_indices and remaining_indices. */
  report_replaced?: boolean;
  /** A version number; the change is rejected with HTTP 409 unless the tree is at this version. */
  expected_version?: number;
  /** A root, as a decimal or 0x-prefixed string; the change fails with 409 unless the tree has it now. */
  expected_root?: FieldElement;
  /**
   * A root, as a decimal or 0x-prefixed string; the change is rejected with HTTP 422 unless it gives the
   * tree this root.
   */
  resulting_root?: FieldElement;
  /**
   * An opaque string of at most 256 bytes to store with the new version, such as a position in the source of
   * the leaves (default: the cursor of the previous or the restored version).
   */
  cursor?: string;
  /**
   * True for each change of a sync but the last, and false for the last; the versions in between have no
   * paths, and accept only a rollback or the next step. In any other change, false means the same as no
   * value.
   */
  syncing?: boolean;
  /**
   * The sync_base of the tree; required, with syncing and expected_version, in each step that continues or
   * ends a sync.
   */
  sync_base?: number;
  /**
   * Declares that the leaves are hashes of rows of this many values, 1 to 16; a tree with a row_length
   * accepts no leaf but the zero value without it, and only an update or a truncation within a sync of
   * several steps can replace that length.
   */
  row_length?: number;
  /**
   * Whether the result may have a leaf at more positions than before (default false); for a sync, the last
   * change decides.
   */
  allow_duplicates?: boolean;
  /**
   * Must be true if the change would bring back a leaf or a key that has left a complete version, or if a
   * rollback would change the entries of a sparse tree; each step of a sync needs it for itself.
   */
  restore_members?: boolean;
  /**
   * Must be true if an append would fill an index that held another member in a complete version, or if an
   * update within a sync would do that to a leaf which the sync has appended.
   */
  reuse_positions?: boolean;
}

export interface LeafUpdate {
  /** A zero-based leaf index, less than the size of the tree. */
  leaf_index: number;
  /**
   * A leaf must be a field element written as a decimal or 0x-prefixed hexadecimal string, such as "7" or
   * "0x1f".
   */
  leaf: FieldElement;
}

export interface Member {
  /**
   * A leaf must be a field element written as a decimal or 0x-prefixed hexadecimal string, such as "7" or
   * "0x1f".
   */
  leaf?: FieldElement;
  /**
   * Instead of leaf, the array of 1 to 16 values whose Poseidon hash is the leaf, such as an address and an
   * amount.
   */
  row?: readonly FieldElement[];
}

/** The version. */
export interface TreeVersionDetails {
  success: true;
  /** Number of leaves, including removed leaves, or of entries in a sparse tree. */
  size: number;
  /** Number of leaves that are not the zero value, once counted (fixed and lean trees only). */
  member_count?: number;
  /** Number of values in each of the rows whose hashes are the leaves, or null if no request has set it. */
  row_length: number | null;
  version: number;
  /**
   * Merkle root, in decimal; null without the leaves scope if it equals the only leaf of a lean tree, and in
   * a list if it is damaged.
   */
  root: string | null;
  /**
   * Number of leaves appended or truncated, updates applied and keys set or deleted since the empty tree; a
   * rollback restores it.
   */
  sequence: number;
  /** The cursor that the changes up to this version have set, or null if none has. */
  cursor: string | null;
  /** Only in an intermediate version of a sync or an import: the last version before it. */
  sync_base?: number;
  /**
   * With prove_transitions, the chain that was submitted with this version; a version that changes no leaf
   * has none.
   */
  transition_task_id?: string;
  /** With prove_transitions, whether a chain that covers this version has completed. */
  proved?: boolean;
  /** The tags that name the version. */
  tags: readonly string[];
  /** Time at which the version was created (UTC). */
  created_at: string;
  /** The change that created a version. */
  change: TreeChange;
  /** The updates in request order, if an update created the version. */
  updates?: {
    leaf_index: number;
    leaf: string;
  }[];
  /** The entries that were set, if a change of entries created the version. */
  set?: {
    key: string;
    value: string;
  }[];
  /** The keys that the same change deleted. */
  delete?: readonly string[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The change that created a version. */
export type TreeChange = CreateChange | AppendChange | UpdateChange | TruncateChange | EntriesChange | RollbackChange;

/** The creation of the empty tree. */
export interface CreateChange {
  type: 'create';
  start?: undefined;
  count?: undefined;
  removed?: undefined;
  to_version?: undefined;
}

/** An append. */
export interface AppendChange {
  type: 'append';
  /** Index of the first appended leaf. */
  start: number;
  /**
   * Number of appended or truncated leaves, of updates, or of keys in set and delete; 0 if only the cursor
   * changed.
   */
  count: number;
  removed?: undefined;
  to_version?: undefined;
}

/** A list of updates. */
export interface UpdateChange {
  type: 'update';
  start?: undefined;
  /**
   * Number of appended or truncated leaves, of updates, or of keys in set and delete; 0 if only the cursor
   * changed.
   */
  count: number;
  /** Only if an update writes nothing but the zero value: the number of members that it removed. */
  removed?: number;
  to_version?: undefined;
}

/** A truncation. */
export interface TruncateChange {
  type: 'truncate';
  start?: undefined;
  /**
   * Number of appended or truncated leaves, of updates, or of keys in set and delete; 0 if only the cursor
   * changed.
   */
  count: number;
  removed?: undefined;
  to_version?: undefined;
}

/** A change of a sparse tree. */
export interface EntriesChange {
  type: 'entries';
  start?: undefined;
  /**
   * Number of appended or truncated leaves, of updates, or of keys in set and delete; 0 if only the cursor
   * changed.
   */
  count: number;
  removed?: undefined;
  to_version?: undefined;
}

/** A rollback. */
export interface RollbackChange {
  type: 'rollback';
  start?: undefined;
  count?: undefined;
  removed?: undefined;
  /** The version that a rollback restored. */
  to_version: number;
}

/** A page of versions. */
export interface TreeVersionPage {
  success: true;
  versions: readonly TreeVersion[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface TreeVersion {
  /** Number of leaves, including removed leaves, or of entries in a sparse tree. */
  size: number;
  /** Number of leaves that are not the zero value, once counted (fixed and lean trees only). */
  member_count?: number;
  /** Number of values in each of the rows whose hashes are the leaves, or null if no request has set it. */
  row_length: number | null;
  version: number;
  /**
   * Merkle root, in decimal; null without the leaves scope if it equals the only leaf of a lean tree, and in
   * a list if it is damaged.
   */
  root: string | null;
  /**
   * Number of leaves appended or truncated, updates applied and keys set or deleted since the empty tree; a
   * rollback restores it.
   */
  sequence: number;
  /** The cursor that the changes up to this version have set, or null if none has. */
  cursor: string | null;
  /** Only in an intermediate version of a sync or an import: the last version before it. */
  sync_base?: number;
  /**
   * With prove_transitions, the chain that was submitted with this version; a version that changes no leaf
   * has none.
   */
  transition_task_id?: string;
  /** With prove_transitions, whether a chain that covers this version has completed. */
  proved?: boolean;
  /** The tags that name the version. */
  tags: readonly string[];
  /** Time at which the version was created (UTC). */
  created_at: string;
  /** The change that created a version. */
  change: TreeChange;
}

/** The new or existing upload. */
export interface Upload {
  success: true;
  upload_id: string;
  /** The size of every part except the last, which is fixed for this upload. */
  part_bytes: number;
  /** The parts to send, numbered from 0. */
  missing_parts: readonly number[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface WebhookSettings {
  /** The endpoint: an http:// or https:// URL of at most 2048 characters, without credentials. */
  url: string;
  /**
   * An object of up to 16 headers for every request, such as authorization, with at most 8192 bytes in
   * total; the values are stored encrypted and never returned, and a change replaces all headers.
   */
  headers?: Readonly<Record<string, string>>;
  /** Allows headers or a query with an http:// URL beyond loopback. */
  allow_plaintext?: boolean;
  /** The event types to deliver; by default, all task.* and batch.* types. */
  event_types?: readonly EventType[];
  /** A note of at most 256 printable characters. */
  description?: string;
  /** If false, events are not delivered, now or later. */
  enabled?: boolean;
  /** The signing secret: whsec_ followed by 24 to 64 bytes in base64. */
  secret?: string;
}

/**
 * One of task.completed, task.failed, task.cancelled, batch.completed, batch.failed, batch.cancelled,
 * item.completed, item.failed, item.cancelled.
 */
export type EventType =
  | 'task.completed'
  | 'task.failed'
  | 'task.cancelled'
  | 'batch.completed'
  | 'batch.failed'
  | 'batch.cancelled'
  | 'item.completed'
  | 'item.failed'
  | 'item.cancelled';

export interface DeliveriesQuery {
  /** Maximum number of deliveries per page, 1 to 100 (default 20). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
  /** Filter by status, one of pending, succeeded, failed. */
  status?: DeliveryStatus;
}

/** Filter by status, one of pending, succeeded, failed. */
export type DeliveryStatus = 'pending' | 'succeeded' | 'failed';

/** A page of deliveries, newest first. */
export interface DeliveryPage {
  success: true;
  deliveries: readonly Delivery[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** One message for one webhook, with its attempts. */
export interface Delivery {
  /** The value of the webhook-id header. */
  delivery_id: string;
  webhook_id: string;
  status: DeliveryStatus;
  /** The request body. */
  event: TaskEvent | WebhookTest;
  attempt_count: number;
  /** The latest 40 attempts, oldest first; an attempt without an error succeeded. */
  attempts: readonly DeliveryAttempt[];
  /** Earliest time of the next attempt (UTC). */
  next_attempt_at?: string;
  /** Creation time (UTC). */
  created_at: string;
}

export interface DeliveryAttempt {
  /** Start of the attempt (UTC). */
  at: string;
  duration_ms: number;
  http_status?: number;
  /** The reason for a failure. */
  error?: string;
}

/** The queued delivery. */
export interface DeliveryResponse {
  success: true;
  /** The value of the webhook-id header. */
  delivery_id: string;
  webhook_id: string;
  status: DeliveryStatus;
  /** The request body. */
  event: TaskEvent | WebhookTest;
  attempt_count: number;
  /** The latest 40 attempts, oldest first; an attempt without an error succeeded. */
  attempts: readonly DeliveryAttempt[];
  /** Earliest time of the next attempt (UTC). */
  next_attempt_at?: string;
  /** Creation time (UTC). */
  created_at: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** All your webhooks, oldest first. */
export interface WebhookList {
  success: true;
  webhooks: readonly Webhook[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface Webhook {
  webhook_id: string;
  url: string;
  /** The names of your headers, in lower case. */
  header_names: readonly string[];
  event_types: readonly EventType[];
  description: string;
  enabled: boolean;
  /** Present if the gateway will not deliver, with the reason. */
  warning?: string;
  /** Time until which the previous secret also signs requests (UTC). */
  previous_secret_expires_at?: string;
  /** Creation time (UTC). */
  created_at: string;
}

/** The request body of a test delivery. */
export interface WebhookTest {
  type: 'webhook.test';
  /** Time at which the test was requested (UTC). */
  timestamp: string;
  data: {
    webhook_id: string;
  };
}

export interface WebhookChanges {
  /** The endpoint: an http:// or https:// URL of at most 2048 characters, without credentials. */
  url?: string;
  /**
   * An object of up to 16 headers for every request, such as authorization, with at most 8192 bytes in
   * total; the values are stored encrypted and never returned, and a change replaces all headers.
   */
  headers?: Readonly<Record<string, string>>;
  /** Allows headers or a query with an http:// URL beyond loopback. */
  allow_plaintext?: boolean;
  /** The event types to deliver; by default, all task.* and batch.* types. */
  event_types?: readonly EventType[];
  /** A note of at most 256 printable characters. */
  description?: string;
  /** If false, events are not delivered, now or later. */
  enabled?: boolean;
  /** The signing secret: whsec_ followed by 24 to 64 bytes in base64. */
  secret?: string;
}

/** The invitations that have not expired or still have ephemeral workers, oldest first. */
export interface InvitationList {
  success: true;
  /** At most 1,000 invitations, which is the limit of a cluster. */
  invitations: readonly Invitation[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface Invitation {
  id: string;
  /** Number of workers that can join now. */
  uses_left: number;
  /** Whether a worker that leaves is forgotten, and frees its place. */
  ephemeral: boolean;
  /** Number of workers that hold a place; null unless the invitation is ephemeral. */
  workers: null | number;
  /** Whether no worker can join until the worker ID `invitation.ID` is released. */
  quarantined: boolean;
  /** The only owners whose tasks the worker receives; null for a shared worker. */
  owners: null | readonly string[];
  /** The invitation's limit on the tasks that a worker holds at once; null if it has none. */
  slots: null | number;
  /** The worker's pool; null if it has none. */
  pool: null | string;
  /** Whether the worker receives only the tasks of its pool. */
  pool_only: boolean;
  /** Whether the Helm chart made the invitation, and will cancel it. */
  from_chart: boolean;
  /** Time after which no worker can join; null if there is none. */
  expires_at: null | string;
}

export interface NewInvitation {
  /** How many workers may join, or if ephemeral, be present at once, 1 (default) to 10000. */
  uses?: number;
  /** The time for which the token is valid, from 1ms to 365d (default 1h, or no limit if ephemeral). */
  ttl?: string;
  /** Whether a worker that leaves or dies is forgotten and frees its place, as an autoscaled group needs. */
  ephemeral?: boolean;
  /**
   * 1 to 16 different owners, whose tasks are the only ones that the workers receive; by default, all owners
   * without dedicated workers.
   */
  owners?: readonly string[];
  /** How many tasks each worker may hold at once, 1 to 1024; by default, no limit. */
  slots?: number;
  /**
   * The pool to which the workers belong, which is created if it is new; the name has 1 to 64 letters,
   * digits, dots, underscores or hyphens, and begins with a letter or digit.
   */
  pool?: string;
  /** Whether the workers receive only the tasks of that pool, and not those that name none. */
  pool_only?: boolean;
  /**
   * Up to 16 addresses (host:port) at which workers reach the coordinators; by default, their advertised
   * addresses.
   */
  addresses?: readonly string[];
}

/** The invitation and its join token. */
export interface CreatedInvitation {
  success: true;
  invitation: Invitation;
  /** The secret join token, which cannot be retrieved again. */
  token: string;
  /** The addresses in the token. */
  addresses: readonly string[];
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface WorkersQuery {
  /** Maximum number of workers per page, 1 to 1000 (default 100). */
  limit?: number;
  /** The next_cursor value of the previous page; omit for the first page. */
  cursor?: string;
  /** List only the dead and stopped workers, or only the others. */
  ended?: boolean;
}

/** A page of workers, in order of ID. */
export interface WorkerPage {
  success: true;
  workers: readonly ClusterWorker[];
  /** Cursor for the next page; absent on the last page. */
  next_cursor?: string;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The worker is revoked. */
export interface RevokedWorker {
  success: true;
  worker_id: string;
  /** The worker's invitation; null if it no longer existed. */
  cancelled_invitation_id: null | string;
  /** 1, or the number of all workers of the invitation if it was ephemeral. */
  revoked_workers: number;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

/** The current state of the worker. */
export interface WorkerResponse {
  success: true;
  worker_id: string;
  worker: WorkerDetails;
  /** X-Request-ID, as in the logs. */
  request_id: string;
}

export interface WorkerDetails {
  worker_id: string;
  /** The name in the worker's certificate, or its ID without mutual TLS; quarantine applies to the identity. */
  identity: string;
  /**
   * The first of dead, stopped, quarantined, incompatible, drained, stopping, paused (its test proof fails)
   * and ejected that applies, or else its liveness.
   */
  state: WorkerState;
  /** A sentence that explains the state, or why an active worker is idle; null while it is working. */
  reason: null | string;
  /**
   * A stopped worker has shut down, and a dead one ended without doing so; an unregistered one has no
   * session and no recorded end.
   */
  liveness: WorkerLiveness;
  /** Null unless it is dead or stopped. */
  ended_at: null | string;
  /** Tasks that its end requeued; null if ended_at is. */
  tasks_retried: null | number;
  /** Null unless it has returned. */
  last_end?: null | WorkerEnd;
  /** Deaths in the last hour. */
  recent_deaths?: number;
  host: string;
  software_version: string;
  backends: readonly string[];
  /** The kernel tier that computes the proofs, such as fma2 or avx2; absent if not reported. */
  kernel?: string;
  /**
   * The worker's own tuning notes, which are not faults: excess_threads, short_of_cpu, memory_near_offer,
   * unused_native; empty unless it is connected.
   */
  notes: readonly string[];
  /** Number of assignments that the worker can hold. */
  slots: number;
  /** The only owners whose tasks the worker receives; null for a shared worker. */
  owners: null | readonly string[];
  /** The invitation's limit on the tasks that a worker holds at once; null if it has none. */
  slots_max: null | number;
  /** The worker's pool; null if it has none. */
  pool?: null | string;
  /** Whether the worker receives only the tasks of its pool. */
  pool_only?: boolean;
  /** Occupied slots; one more than slots while the spare slot is in use. */
  used: number;
  /** Proofs that this leader accepted from the worker in about the last minute. */
  proofs_last_minute: number;
  /** Time for which one proof occupied a slot, in the worker's latest circuit; null until measured. */
  speed: null | WorkerSpeed;
  drained: boolean;
  quarantined: boolean;
  /** Every restriction on the worker, in brief; null if it is eligible for tasks. */
  unschedulable_reason: null | string;
  /** Invalid proofs that the worker has sent since it was last released. */
  bad_proofs: number;
  /** Circuits that the worker had on disk when it registered. */
  cached_circuits: number;
  /** Identifies the worker's registration; null if it is not registered. */
  session_id: null | number;
  /** Null unless the worker joined with a token, or is connected with a client certificate. */
  certificate_expires_at: null | string;
  /** What to do about the reason; null if no action is needed. */
  remedy: null | string;
  /** A command line that belongs to the remedy; null if there is none. */
  command: null | string;
  /** Memory that the worker offers for keys and running proofs. */
  memory_bytes: number;
  /**
   * The worker's own figures from its last heartbeat, which the leader does not check; null unless it is
   * connected.
   */
  usage: null | {
    /** Threads that can compute. */
    threads: number;
    /** Threads that are computing. */
    busy_threads: number;
    /** CPUs that the worker's affinity and quota allow, rounded up. */
    cpus: number;
    /**
     * CPU time that the worker got, as a percentage of what it needed; the lowest measurement of the last
     * minute, if there is one.
     */
    cpu_percent?: number;
    /** Memory reserved for loaded keys and running proofs. */
    memory_used_bytes: number;
    /** Proofs that were accepted since the worker's process started. */
    proofs_completed: number;
    /** Attempts that failed in that time, including those with a wrong input. */
    proofs_failed: number;
    /** The rate over up to 5 minutes, or 0 after 15 s without work. */
    proofs_per_minute: number;
    /** Time since the worker's process started. */
    uptime_seconds: number;
  };
  /** Up to 10,000 tasks that are assigned to the worker or, if the ID names an identity, to its workers. */
  leases: {
    task_id: string;
    /** ID of the request that submitted the task. */
    request_id: string;
    attempt: number;
    /** The lease epoch. */
    epoch: number;
    /** Whether the worker has started to prove the task. */
    started: boolean;
  }[];
}

export interface MerkleBody {
  /**
   * The leaves of the tree in order, as an array of 1 to 1000 strings; for a larger tree, create a stored
   * tree (POST /api/v1/trees) and send its tree_id.
   */
  leaves?: readonly FieldElement[];
  /**
   * The ID or name of a stored fixed-depth tree whose zero value is 0 or of a sparse tree, instead of
   * leaves.
   */
  tree_id?: string;
  /** The version of the stored tree; defaults to the current version at the time of submission. */
  version?: number;
  /** A root, which selects the newest retained version that has it, instead of version. */
  root?: FieldElement;
  /** A tag of the tree, which selects the version that it names. */
  tree_tag?: string;
  /**
   * A Merkle path to prove, instead of leaves and leaf_index; the output of zkraft trees path and of GET
   * /api/v1/trees/{id}/path is accepted unchanged.
   */
  path?: MerklePath;
  /** Zero-based index of the leaf to prove, less than the number of leaves. */
  leaf_index?: number;
  /**
   * A leaf as a decimal or 0x-prefixed hexadecimal string, which selects the first leaf with that value,
   * instead of leaf_index.
   */
  leaf?: FieldElement;
  /**
   * Instead of leaf, the array of 1 to 16 values whose Poseidon hash is the leaf, such as an address and an
   * amount.
   */
  row?: readonly FieldElement[];
  /**
   * A key of a sparse tree must be a field element written as a decimal or 0x-prefixed hexadecimal string,
   * such as "7" or "0x1f".
   */
  key?: FieldElement;
  /**
   * 1 to 1000 leaf indices to prove as a batch with one external hash, instead of leaf_index; results follow
   * this order, which does not affect the proving time, and duplicates are allowed.
   */
  leaf_indices?: readonly number[];
  /**
   * 1 to 1000 items to prove as a batch, instead of leaf_indices; each has its own external hash, and a
   * leaf_index, a leaf, a row or, for a sparse tree, a key.
   */
  items?: readonly BatchItem[];
  /**
   * Tree depth, 1 to 32, or up to 254 for a sparse tree; defaults to 8 if the leaves fit, otherwise to the
   * smallest of the depths 8, 16, 20 and 32 at which the leaves fit; a stored tree or a path determines its
   * own depth.
   */
  depth?: number;
  /**
   * A field element as a decimal or 0x-prefixed hexadecimal string, below r (the order of the BN254 scalar
   * field); the value, such as a message hash, becomes a public signal, so the proof is valid only for this
   * value (required in items; otherwise the default is 0).
   */
  external_hash?: FieldElement;
  /**
   * The required version of the circuit and its keys: a circuit_version from GET /api/v1/circuits, or at
   * least its first 4 digits; if omitted, the default version.
   */
  circuit_version?: string;
  /** An integer from 0 (default) to 9; among your own tasks, higher priorities are scheduled first. */
  priority?: number;
  /**
   * The pool whose workers alone receive the tasks; by default, the circuit's pool, or any worker; the name
   * has 1 to 64 letters, digits, dots, underscores or hyphens, and begins with a letter or digit.
   */
  pool?: string;
  /** If true, create a new task even if an identical task exists. */
  fresh?: boolean;
  /**
   * An object of up to 16 strings of your own, such as an order ID, that status, lists and events return; it
   * is not encrypted, and submissions with different metadata are different tasks.
   */
  metadata?: Metadata;
  /** An RFC 3339 time at which each unfinished task or item fails with deadline_exceeded; by default, none. */
  expires_at?: string;
  /** A duration with a unit, such as 30s, from now to the deadline. */
  expires_in?: string;
}

/**
 * A Merkle path to prove, instead of leaves and leaf_index; the output of zkraft trees path and of GET
 * /api/v1/trees/{id}/path is accepted unchanged.
 */
export interface MerklePath {
  /** A field element as a decimal or 0x-prefixed hexadecimal string. */
  root: FieldElement;
  /**
   * A leaf must be a field element written as a decimal or 0x-prefixed hexadecimal string, such as "7" or
   * "0x1f".
   */
  leaf: FieldElement;
  /** Zero-based index of the leaf to prove, less than the number of leaves. */
  leaf_index: number;
  /** Sibling nodes from the leaf upwards. */
  siblings: readonly FieldElement[];
}

export interface BatchItem {
  /** Zero-based index of the leaf to prove, less than the number of leaves. */
  leaf_index?: number;
  /**
   * A leaf as a decimal or 0x-prefixed hexadecimal string, which selects the first leaf with that value,
   * instead of leaf_index.
   */
  leaf?: FieldElement;
  /**
   * Instead of leaf, the array of 1 to 16 values whose Poseidon hash is the leaf, such as an address and an
   * amount.
   */
  row?: readonly FieldElement[];
  /**
   * A key of a sparse tree must be a field element written as a decimal or 0x-prefixed hexadecimal string,
   * such as "7" or "0x1f".
   */
  key?: FieldElement;
  /**
   * A field element as a decimal or 0x-prefixed hexadecimal string, below r (the order of the BN254 scalar
   * field); the value, such as a message hash, becomes a public signal, so the proof is valid only for this
   * value (required in items; otherwise the default is 0).
   */
  external_hash: FieldElement;
}
