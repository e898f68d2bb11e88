/** Interfaces and row types of the circuit registry. See docs/design/registry.md. */
import type { ArtifactStore, CircuitCost, CircuitRegistry, PinnedCircuit } from '../../prover/artifacts/types.ts';

/** A circuit's identity. A built-in circuit has no owner. */
export interface CircuitName {
  readonly owner?: string;
  readonly circuitId: string;
}

/** The properties of a version that the scheduler needs. */
export interface ScheduledVersion extends PinnedCircuit, CircuitName {
  readonly cost: CircuitCost;
  /** Time limit for one proving attempt, if the owner set one. */
  readonly timeoutMs?: number;
  readonly isSuspended: boolean;
}

export const CIRCUIT_STATUSES = ['ready', 'suspended', 'retired'] as const;

/** A circuit version: an immutable manifest and the version's current state. */
export interface CircuitVersion extends ScheduledVersion {
  /** A version that is both retired and suspended has the status `retired`. */
  readonly status: (typeof CIRCUIT_STATUSES)[number];
  readonly suspendedReason?: string;
  readonly isDefault: boolean;
  readonly createdAt: Date;
}

export interface VersionSummary
  extends Pick<CircuitVersion, 'owner' | 'circuitId' | 'digest' | 'status' | 'isDefault' | 'createdAt'> {
  readonly trustedSetup: PinnedCircuit['manifest']['trustedSetup'];
  readonly verificationKeyId: string;
}

/** The author of a change, for the audit log. */
export interface CircuitActor {
  readonly actor: string;
  readonly requestId: string;
  readonly keyId?: string | undefined;
}

/**
 * Versions of built-in and registered circuits. The inherited methods see only the default versions of built-in
 * circuits. Changes are idempotent, and the caller must check that the actor may make them.
 */
export interface CircuitStore extends CircuitRegistry {
  /**
   * Returns a version of a built-in circuit or of one of the owner's circuits. If `digest` is omitted, returns the
   * default version.
   */
  findVersion(owner: string | undefined, circuitId: string, digest?: string): Promise<CircuitVersion | undefined>;
  /** Returns versions of any owner and status by digest. Unknown digests are omitted. */
  byDigests(digests: readonly string[]): Promise<ReadonlyMap<string, CircuitVersion>>;
  /** Lists the default versions of the built-in circuits and the owner's circuits, in ID order. */
  listDefaults(owner: string, afterId: string | undefined, limit: number): Promise<readonly CircuitVersion[]>;
  /** Lists all versions of these circuits, newest first. */
  listVersions(circuits: readonly CircuitName[]): Promise<readonly VersionSummary[]>;
  /** Returns whether any built-in or registered circuit exists. */
  hasAny(): Promise<boolean>;
  /** Suspends every existing version of the circuit. */
  suspend(circuit: CircuitName, reason: string, by: CircuitActor): Promise<void>;
  resume(circuit: CircuitName, by: CircuitActor): Promise<void>;
  /** Makes a version the default. Rejects with `circuit_suspended` or `circuit_retired` unless the version is ready. */
  activate(version: CircuitVersion, by: CircuitActor): Promise<void>;
  /** Closes a version to new tasks. Rejects with `circuit_in_use` if the version is the default. */
  retire(version: CircuitVersion, by: CircuitActor): Promise<void>;
  /** Retires every version and cancels the circuit's unfinished registrations. */
  remove(circuit: CircuitName, by: CircuitActor): Promise<void>;
  /**
   * Allows the removal of the proving files of one version that was retired at least `graceMs` ago and that no
   * unfinished task or registration uses. Returns false if there is no such version.
   */
  releaseFiles(graceMs: number): Promise<boolean>;
}

/** Limits for each owner. The built-in circuits together count as one owner. */
export interface CircuitQuota {
  readonly ownerCircuitsMax: number;
  /** Includes retired versions, because their manifests and verification keys are never removed. */
  readonly ownerVersionsMax: number;
  readonly ownerRegistrationsMax: number;
}

/** The public part of a request to add a version. */
export interface RegistrationRequest {
  readonly circuit: CircuitName;
  /** Digests of the actor's uploads. */
  readonly files: { readonly zkey: string; readonly wasm?: string; readonly r1cs?: string; readonly ptau?: string };
  /** When only the proving key is replaced, the digest of the version on which the new version is based. */
  readonly baseDigest?: string;
  readonly publicInputNames?: readonly string[];
  /** Whether to keep the current default version. Ignored if the circuit has no default version. */
  readonly isStaged: boolean;
  readonly timeoutMs?: number;
}

export interface NewRegistration {
  readonly request: RegistrationRequest;
  /** Private JSON text. The store encrypts it, and erases it when the registration finishes. */
  readonly sampleInput?: string;
  /** Text that identifies all inputs of the validation, except the circuit's name and the sample input. */
  readonly identity: string;
  readonly by: CircuitActor;
}

export const REGISTRATION_STATUSES = ['pending', 'validating', 'ready', 'failed', 'cancelled'] as const;

export interface Registration {
  readonly id: string;
  readonly circuitId: string;
  readonly status: (typeof REGISTRATION_STATUSES)[number];
  readonly stage: string;
  /** Completed fraction of the stage, from 0 to 1. */
  readonly progress: number;
  readonly error?: { readonly code: string; readonly message: string };
  /** Digest of the resulting version, once the status is `ready`. */
  readonly digest?: string;
}

/** A registration that one validator holds. Every write checks `leaseId`, so a previous holder changes nothing. */
export interface RegistrationLease {
  readonly id: string;
  readonly leaseId: string;
  /** Number of this attempt, from 1. */
  readonly attempt: number;
  readonly request: RegistrationRequest;
  readonly by: CircuitActor;
  readSampleInput(): Promise<string | undefined>;
}

/** The queue of validation jobs. All times come from the database's clock. */
export interface RegistrationStore {
  /**
   * Queues a registration, or returns an identical unfinished one. If an identical validation has already produced a
   * version that is not retired, and none of the version's files has been uploaded again, applies the request to that
   * version and returns a ready registration. `admit` runs only if a new validation is needed. Can reject with
   * `circuit_limit_exceeded`.
   */
  submit(registration: NewRegistration, quota: CircuitQuota, admit: () => Promise<unknown>): Promise<Registration>;
  find(actor: string, id: string): Promise<Registration | undefined>;
  /** Cancels the actor's registration unless it has finished, and returns its current state. */
  cancel(id: string, by: CircuitActor): Promise<Registration | undefined>;
  /** Leases a registration that is pending or whose lease has expired. */
  lease(leaseMs: number): Promise<RegistrationLease | undefined>;
  /** Extends a lease and records progress. Returns false if the lease was lost or the registration was cancelled. */
  renew(lease: RegistrationLease, leaseMs: number, stage: string, progress: number): Promise<boolean>;
  /** Returns a registration to the queue without counting the attempt. */
  release(lease: RegistrationLease): Promise<void>;
  /**
   * Atomically adds the version and finishes the registration. The version's blobs must already be stored. Returns
   * false if the lease was lost.
   */
  complete(lease: RegistrationLease, version: PinnedCircuit, cost: CircuitCost): Promise<boolean>;
  fail(lease: RegistrationLease, error: NonNullable<Registration['error']>): Promise<void>;
  /**
   * Fails registrations that are still unfinished `retentionMs` after submission, and deletes registrations that
   * finished at least `retentionMs` ago. Processes a bounded number of rows, and returns true if more may remain.
   */
  prune(retentionMs: number): Promise<boolean>;
}

/** The artifact store of a network. Extends `ArtifactStore` with circuit owners, versions and registrations. */
export interface NetworkArtifacts extends ArtifactStore {
  readonly circuits: CircuitStore;
  readonly registrations: RegistrationStore;
}
