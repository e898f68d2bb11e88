/** Backup and restore of the database and a coordinator's Raft directory. See ../README.md. */
export { type Backup, type BackupOptions, createBackup } from './create.ts';
export type { Manifest } from './manifest.ts';
export { type RestoreBackupOptions, type RestoredBackup, restoreBackup } from './restore.ts';
