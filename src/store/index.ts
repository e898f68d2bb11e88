/** PostgreSQL storage for tasks, batches, artifacts, API keys and the audit log. See README.md. */
export { newApiKey } from './admin/api-keys.ts';
export { type Pruned, prune } from './admin/prune.ts';
export { S3Bucket, type S3Options } from './circuits/blobs/index.ts';
export { statusError } from './circuits/versions.ts';
export { clientConfig, type DatabaseOptions, DUMP_SESSION, withSession } from './connection.ts';
export { checkMasterKeys, generateMasterKey, masterKeyId, noMasterKey } from './encryption.ts';
export { migrate, readSchemaVersion } from './migrations/index.ts';
export { openStore, type Store, type StoreOptions } from './store.ts';
export { PROJECTION_ROWS_MAX, PROJECTION_SESSION } from './tasks/scheduling.ts';
export * from './types.ts';
