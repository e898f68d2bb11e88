/** Files, locks, digests and resource limits on Node.js. */

export * from './cgroup.ts';
export * from './cpu-time.ts';
export * from './digest.ts';
export * from './dir-lock.ts';
export * from './files.ts';
export * from './git-ignore.ts';
export * from './outputs.ts';
export * from './package.ts';
export * from './processes.ts';
export * from './rlimits.ts';
