/** Interfaces and row types for statistics, the list of submissions and the cluster's status. */
import type { AuditContext, TaskSummary } from './types.ts';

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
