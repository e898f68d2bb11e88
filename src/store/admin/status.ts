/** What the leader and the services report about themselves, and what the gateway's diagnosis reads. */
import type { ClusterMember } from '../../api/monitoring.ts';
import type { PoolStatus, WorkerStatus } from '../../api/workers.ts';
import type { ServiceExit } from '../../common/index.ts';
import type { CertificateExpiry } from '../../common/x509/index.ts';
import type { VersionWorkers } from '../circuits/preloads.ts';
import type { Preparation } from '../tasks/waiting-reasons.ts';

/** A Raft member as the leader sees it. The gateway adds what the member has reported. */
interface MemberStatus extends Omit<ClusterMember, 'software_version' | 'is_disk_full'> {
  /** Why the leader cannot connect to the member. Only the diagnosis reads it. */
  readonly link_problem?: string;
}

/** A circuit's ID and owner. The owner of a built-in circuit is empty. */
export interface OwnedCircuit {
  readonly id: string;
  readonly owner: string;
}

/** The number of failed attempts since the last proof, and the last of them. */
export interface FailedAttempts {
  readonly failures: number;
  readonly code: string;
  readonly circuit: OwnedCircuit;
  readonly task_id: string;
  readonly worker_id: string;
}

/** The leader's own work on a task: reading the queue, sending the input, verifying the proof and storing the result. */
export type LeaderStep = 'queue' | 'delivery' | 'verification' | 'results';

interface DelayedTask {
  readonly task_id: string;
  readonly worker_id: string;
  readonly ms: number;
}

/** The ways in which tasks currently do not become proofs, as src/coordinator/progress.ts observes them. */
export interface Symptoms {
  /** The stage that limits the rate of proofs, if the workers do not. */
  readonly saturated?: LeaderStage | undefined;
  readonly failing_step?: { readonly step: LeaderStep; readonly error: string } | undefined;
  /** A task that stays pending although a free worker may run it. */
  readonly unassigned?: DelayedTask | undefined;
  /** An attempt that should have started by now. */
  readonly unstarted?: DelayedTask | undefined;
  /** Present if all recent attempts have failed, and no single owner's circuits can be the cause. */
  readonly failing_network?: FailedAttempts | undefined;
  readonly failing_circuits?: readonly FailedAttempts[];
  /** Pending tasks that no worker may run, by circuit, task owner and pool. `needed_bytes` is null if no worker serves those. */
  readonly unschedulable?: readonly {
    readonly circuit: OwnedCircuit;
    readonly pool?: string | undefined;
    readonly needed_bytes: number | null;
  }[];
}

/** A part of the network through which every proof passes: the leader's main thread or verifier, Raft or PostgreSQL. */
export type LeaderStage = 'thread' | 'verification' | 'log' | 'database';

/** The leader's description of the cluster. The database stores it as JSON, and gateways pass it on. */
export interface PublishedStatus {
  readonly leader: string;
  readonly term: number;
  /** Whether a coordinator of an earlier release keeps the leader from ending expired tasks. */
  readonly lacks_deadlines?: boolean;
  /**
   * Time since the leader last failed to store this status, or the Raft membership last changed, or else since its first
   * status. Just after those events, a missing report or a coordinator without a vote is normal, so the diagnosis waits.
   */
  readonly steady_ms: number;
  readonly symptoms: Symptoms;
  readonly members: MemberStatus[];
  readonly workers: WorkerStatus[];
  readonly pools?: PoolStatus[];
  readonly worker_count: number;
  readonly ended_count: number;
  /** The deaths of the last hour. `latest` has those of a few workers that are still listed, with the time of the last. */
  readonly recent_deaths?: {
    readonly count: number;
    /** Number of workers that died. Default: `count`. */
    readonly workers?: number;
    /** Whether the leader's list is full, so that there may have been more. */
    readonly is_partial?: boolean;
    readonly tasks_retried: number;
    readonly latest: readonly { worker_id: string; ended_at: string; tasks_retried: number; count?: number }[];
  };
  /** What workers report about their backends. A worker that stopped after a failed test stays listed for some minutes. */
  readonly backend_problems: { worker_id: string; problem: 'test_failed' | 'gpu_stopped' }[];
}

export interface StoredStatus {
  readonly status: PublishedStatus;
  readonly services: readonly ServiceFacts[];
  readonly updatedAt: Date;
  readonly hasLeader: boolean;
}

/** What a coordinator or a gateway reports about itself. */
export interface ServiceReport {
  readonly role: 'coordinator' | 'gateway';
  readonly name: string;
  readonly certificates: readonly CertificateExpiry[];
  /** The address at which a coordinator serves workers. */
  readonly address?: string;
  readonly isLeader?: boolean;
  readonly lacksMasterKey?: boolean;
  /** The names in `coordinator.raft.peers`, and that of the leader which the coordinator follows. */
  readonly peers?: readonly string[];
  readonly leader?: string | undefined;
  /** Whether the disk of the Raft directory is too full to store entries. */
  readonly isDiskFull?: boolean | undefined;
  /** The error that keeps a leader from using the database, or with which a gateway's recent submissions failed. */
  readonly error?: string | undefined;
  /** The leader's list of the circuits that workers are downloading or loading for a task, by `WORKER/DIGEST`. */
  readonly preparations?: Record<string, Preparation> | undefined;
  /** The leader's counts of the workers that have each circuit version, by digest. */
  readonly versionWorkers?: Record<string, VersionWorkers> | undefined;
  /** What a gateway offers for validating circuits. */
  readonly validation?: ValidationCapacity;
}

export interface ValidationCapacity {
  /** The memory limit of one validation, or 0 if the gateway does not validate. */
  readonly memoryBytes: number;
  /** Space in the temporary directory that is free or holds the files of validations, if it can be measured. */
  readonly diskBytes?: number | undefined;
}

export interface ServiceFacts extends ServiceReport {
  readonly version: string;
  readonly ageMs: number;
  /** Time by which the service's clock was ahead of the database's. */
  readonly skewMs: number;
  /** The error with which the service last exited, unless it has run since. */
  readonly exit?: ServiceExit;
}

/** A file of a circuit version whose stored copy does not match its digest, or is missing. */
interface DamagedFile extends OwnedCircuit {
  /** The file's name in the manifest, or `manifest`. */
  readonly file: string;
  readonly version: string;
  /** Whether the version's key was verified against a powers-of-tau file. */
  readonly isVerified: boolean;
}

/** The input of the gateway's diagnosis. */
export interface HealthFacts {
  readonly hasLeader: boolean;
  /** The `capacityKey` of each kind of task that has an eligible worker. */
  readonly capacity: readonly string[];
  readonly services: readonly ServiceFacts[];
  /** Whether commits have been waiting for a synchronous standby. Only read if there is no leader. */
  readonly awaitsStandby: boolean;
  /** Whether any circuit of any owner accepts tasks. */
  readonly hasCircuit: boolean;
  /** The built-in circuits, and up to 100 registered ones that accept no tasks. */
  readonly circuits: readonly (OwnedCircuit & { readonly isSingleParty: boolean; readonly isSuspended: boolean })[];
  /** Up to 100 files, with those of default versions first. Empty without `withDetail`. */
  readonly damagedFiles: readonly DamagedFile[];
  /** The leader's last status, however old. */
  readonly status: PublishedStatus | null;
  /** The stored trees that only a built-in circuit can prove. Empty without `withDetail`. */
  readonly treeShapes: readonly { readonly depth: number; readonly isSparse: boolean }[];
}
