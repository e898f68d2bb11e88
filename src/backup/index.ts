/** Backup and restore of the database and a coordinator's Raft directory. See README.md. */
export { type BackupOptions, createBackup } from './create.ts';
export { type RestoreBackupOptions, type RestoredBackup, restoreBackup } from './restore.ts';
export { listBackups, rotateBackups } from './rotation.ts';
