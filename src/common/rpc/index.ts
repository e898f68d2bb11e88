/** Generated gRPC messages and stubs, and error conversion for gRPC. See ../README.md. */
export * from './channel-sockets.ts';
export * from './connections.ts';
export * from './errors.ts';
export * as raftAdmin from './gen/zkraft/raft/v1/admin.ts';
export * as raftPeer from './gen/zkraft/raft/v1/raft.ts';
export {
  type JoinRequest,
  type JoinResponse,
  JoinServiceClient,
  type JoinServiceServer,
  JoinServiceService,
  type LeaveResponse,
  type RenewCertificateResponse,
  type WorkerCertificate,
} from './gen/zkraft/v1/join.ts';
export * from './gen/zkraft/v1/worker.ts';
export * from './http2.ts';
export * from './own-user.ts';
export * from './worker-key.ts';

/**
 * Size limit of a report, which is enough for a whole chunk of Merkle proofs. The whole message stays in the leader's
 * memory until its last proof is verified. A report of one proof can be larger.
 */
export const REPORT_BYTES_MAX = 64 * 1024;
/** The limit of a leader that does not know `held_chunks`. */
export const SMALL_REPORT_BYTES_MAX = 16 * 1024;
/** Maximum number of tasks in an assignment, and of proofs in a report. */
export const CHUNK_SIZE_MAX = 128;

/**
 * Leased tasks that any worker may hold, with those in its spare slot. A worker that lists its leases one by one lists
 * up to 1,000, among them a few that have just ended.
 */
export const WORKER_LEASES_BASE = 980;
/** Maximum leased tasks of a worker that lists its leases by chunk. It earns those beyond the base with verified proofs. */
export const WORKER_LEASES_MAX = 16_384;

/** Number of the worker protocol, whose rules of change are in proto/zkraft/v1/worker.proto. */
export const WORKER_PROTOCOL = 2;
/** Lowest protocol number that a coordinator serves. It stays the same within a major version. */
export const FIRST_WORKER_PROTOCOL = 2;
