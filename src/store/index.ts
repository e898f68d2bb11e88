/** PostgreSQL storage for tasks, trees, circuits, notifications, API keys and the audit log. See README.md. */
export type { InvitationStatus, PoolStatus, WorkerStatus } from '../api/workers.ts';
export type { AccountStore, Presence } from './admin/accounts.ts';
export {
  ANONYMOUS_OWNER,
  type ApiKeyRow,
  type ApiKeyStore,
  apiKeyJson,
  KEY_PATTERN,
  newApiKey,
} from './admin/api-keys.ts';
export type { AuditLog } from './admin/audit-log.ts';
export type { MonitoringStore, StatusStore, SubmissionRow } from './admin/monitoring.ts';
export type { DayRange, OwnerQuota, OwnerStore } from './admin/owners.ts';
export { type OwnerPools, type PoolStore, poolNotFound, type StoredPool } from './admin/pools.ts';
export { type Pruned, prune } from './admin/prune.ts';
export type * from './admin/status.ts';
export * from './admin/worker-requests.ts';
export { advisoryLockKey } from './advisory-locks.ts';
export { type AuditContext, writeAudit } from './audit.ts';
export { S3_SOCKETS_MAX, S3Bucket, type S3Options } from './circuits/blobs/index.ts';
export { UPLOAD_PART_BYTES, type UploadStore } from './circuits/blobs/uploads.ts';
export type { PreloadRequest, VersionWorkers } from './circuits/preloads.ts';
export type { NewRegistration, Registration, RegistrationLease, RegistrationStore } from './circuits/registrations.ts';
export {
  type CircuitName,
  type CircuitStore,
  type CircuitVersion,
  type ScheduledVersion,
  statusError,
  type VersionSummary,
} from './circuits/versions.ts';
export { DatabaseClock } from './clock.ts';
export { MAINTENANCE_CONNECTION, PROBE_CONNECTION, withConnection } from './connection.ts';
export {
  type DatabaseOptions,
  EMBEDDED_ROLE,
  EMBEDDED_WAIT_MS,
  type Host,
  isEmbedded,
  parseDatabaseOptions,
} from './connection-options.ts';
export { checkMasterKeys, generateMasterKey, masterKeyId, noMasterKey } from './encryption.ts';
export { type AppliedMigration, createSchema, migrate, readSchemaVersion, whyUnusable } from './migrations/index.ts';
export { type EventStore, mayHaveMore, type OwnerEvent } from './notifications/events.ts';
export type { DeliveryLease } from './notifications/queue.ts';
export type { DeliveryRow, WebhookRow, WebhookSettings, WebhookStore } from './notifications/webhooks.ts';
export { SCHEMA } from './session.ts';
export { onlyRow, type Run, raw, runOn, sql } from './sql.ts';
export { AUDIT_BYTES, storageQuotaExceeded, submissionBytes } from './storage.ts';
export {
  type NetworkArtifacts,
  type NotificationStore,
  openStore,
  type Store,
  type StoreClock,
  type StoreHealth,
  type StoreOptions,
} from './store.ts';
export { type BatchRow, type BatchStore, CHAIN_LINKS_MAX, type ItemResult } from './tasks/batches.ts';
export type { TaskHistory } from './tasks/control.ts';
export type { ListPosition } from './tasks/lists.ts';
export {
  type LaneKey,
  laneName,
  type ReadyFilter,
  type ReadyKey,
  type ReadyTask,
  readyFromStart,
} from './tasks/ready.ts';
export type { TaskEvent, TaskRow, TaskSummary } from './tasks/rows.ts';
export {
  type CancelRequest,
  type ClusterRow,
  type LeasedTask,
  NO_CLUSTER,
  type PendingCount,
  PROJECTION_CONNECTION,
  PROJECTION_ROWS_MAX,
  type ReadyLanes,
  readCluster,
  type SchedulingStore,
  type TaskProjection,
} from './tasks/scheduling.ts';
export type { ListQuery } from './tasks/search.ts';
export type { Metadata, NewBatch, NewBatchItem, NewTask, Submission, TreeReference } from './tasks/submission-types.ts';
export type { RequeueSelection } from './tasks/successors.ts';
export type { SubmittedTask, TaskStore } from './tasks/tasks.ts';
export { chainHasNoDeadline, type Deadline, type Expiries } from './tasks/terms.ts';
export type { TracedTask } from './tasks/traced.ts';
export type { BlockingSession } from './tasks/trial-submission.ts';
export { capacityKey } from './tasks/waiting-reasons.ts';
export { TREE_WRITERS_MAX, type TreeStore } from './trees/index.ts';
export { memberLeaves } from './trees/members.ts';
export {
  type ChainPlanner,
  type ChangeOptions,
  type ChangeRequest,
  changeCount,
  isMemberRequest,
  type KeyRequest,
  type LeafChange,
  type ListedTree,
  type MemberRequest,
  type NewTree,
  type PathRequest,
  type StoredTree,
  TAGS_MAX,
  type TreeCaller,
  type TreeHistory,
  type TreeQuota,
  type TreeRetention,
  type TreeVersion,
  type VersionedPath,
  type VersionSelector,
} from './trees/types.ts';
