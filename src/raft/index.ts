/** Raft consensus: the `ReplicatedLog` interface and its implementation. See README.md. */

export { type DirectoryReport, inspectDirectory, type LockedDirectory, lockDirectory } from './admin/offline.ts';
export { type RecoveryResult, recoverDirectory, swapDirectory } from './admin/recover.ts';
export { createRaftAdminService } from './admin/service.ts';
export * as raftCore from './core/index.ts';
export * from './node/index.ts';
export { createRaftMetrics, RAFT_METRICS, type RaftMetrics } from './node/metrics.ts';
export * from './replicated-log.ts';
export * from './storage/index.ts';
export * from './transport/index.ts';
