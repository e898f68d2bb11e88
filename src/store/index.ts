/** PostgreSQL storage for tasks, trees, circuits, notifications, API keys and the audit log. See README.md. */
export {
  ANONYMOUS_OWNER,
  type ApiKeyRow,
  type ApiKeyStore,
  apiKeyJson,
  DEFAULT_SCOPES,
  KEY_PATTERN,
  newApiKey,
  SCOPES,
  type Scope,
} from './admin/api-keys.ts';
export { AUDIT_CURSOR, AUDIT_OUTCOMES, type AuditLog } from './admin/audit-log.ts';
export type {
  FailedAttempts,
  HealthFacts,
  LeaderStage,
  LeaderStep,
  MonitoringStore,
  OwnedCircuit,
  PublishedStatus,
  ServiceFacts,
  ServiceReport,
  StatusStore,
  SubmissionRow,
  Symptoms,
  ValidationCapacity,
  WorkerStatus,
} from './admin/monitoring.ts';
export type { DayRange, OwnerQuota, OwnerSettings, OwnerStore, OwnerUsage, UsageTotals } from './admin/owners.ts';
export { type Pruned, prune } from './admin/prune.ts';
export * from './admin/worker-requests.ts';
export { advisoryLockKey } from './advisory-locks.ts';
export { type AuditContext, writeAudit } from './audit.ts';
export { S3_SOCKETS_MAX, S3Bucket, type S3Options } from './circuits/blobs/index.ts';
export { UPLOAD_PART_BYTES, type UploadStore } from './circuits/blobs/uploads.ts';
export type { PreloadRequest, VersionWorkers } from './circuits/preloads.ts';
export {
  type NewRegistration,
  REGISTRATION_STATUSES,
  type Registration,
  type RegistrationLease,
  type RegistrationStore,
} from './circuits/registrations.ts';
export {
  CIRCUIT_STATUSES,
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
export {
  EVENT_TYPES,
  type EventStore,
  mayHaveMore,
  type OwnerEvent,
  POSITION_PATTERN,
} from './notifications/events.ts';
export type { DeliveryLease } from './notifications/queue.ts';
export {
  DELIVERY_STATUSES,
  type DeliveryRow,
  type WebhookRow,
  type WebhookSettings,
  type WebhookStore,
} from './notifications/webhooks.ts';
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
export {
  BATCH_SIZE_MAX,
  type BatchRow,
  type BatchStore,
  CHAIN_LINKS_MAX,
  type ItemResult,
} from './tasks/batches.ts';
export type { TaskHistory } from './tasks/control.ts';
export type { ReadyTask, TaskEvent, TaskRow, TaskSummary } from './tasks/rows.ts';
export {
  type CancelRequest,
  type ClusterRow,
  type LeasedTask,
  NO_CLUSTER,
  type PendingCount,
  PROJECTION_CONNECTION,
  PROJECTION_ROWS_MAX,
  type ReadyFilter,
  type ReadyKey,
  type ReadyOwners,
  readCluster,
  readyFromStart,
  type SchedulingStore,
  type TaskProjection,
} from './tasks/scheduling.ts';
export type { ListQuery } from './tasks/search.ts';
export type { Metadata, NewBatch, NewBatchItem, NewTask, Submission, TreeReference } from './tasks/submission-types.ts';
export type { RequeueSelection } from './tasks/successors.ts';
export type { SubmittedTask, TaskStore } from './tasks/tasks.ts';
export type { TracedTask } from './tasks/traced.ts';
export type { BlockingSession } from './tasks/trial-submission.ts';
export { capacityKey } from './tasks/waiting-reasons.ts';
export { TREE_WRITERS_MAX, type TreeStore } from './trees/index.ts';
export { memberLeaves } from './trees/members.ts';
export {
  type ChainPlanner,
  type ChangeOptions,
  type ChangeRequest,
  CURSOR_BYTES_MAX,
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
