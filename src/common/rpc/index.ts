/** Generated gRPC messages and stubs, and error conversion for gRPC. See ../README.md. */
export * from './channel-sockets.ts';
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
export * from './worker-key.ts';

/** Number of the worker protocol, whose rules of change are in proto/zkraft/v1/worker.proto. */
export const WORKER_PROTOCOL = 1;
