/** Code shared by all subsystems: errors, encodings, and file and network helpers. See README.md. */

export * from './addresses.ts';
export * from './admission.ts';
export * from './beacon-limits.ts';
export * from './cgroup.ts';
export * from './core.ts';
export * from './digest.ts';
export * from './dir-lock.ts';
export * from './element-bytes.ts';
export * from './fair-cache.ts';
export * from './files.ts';
export * from './git-ignore.ts';
export * from './join-token.ts';
export * from './leaf-text.ts';
// Export only the type, so that threads that do not log avoid loading pino.
export type { Logger } from './logging/index.ts';
export * from './network.ts';
export * from './package.ts';
export * from './packed-files.ts';
export * from './row-file.ts';
export * from './rows.ts';
export * from './worker-id.ts';
export * from './wrap.ts';
