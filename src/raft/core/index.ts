/**
 * The pure, synchronous Raft core. README.md lists the rules for the host, which is the code that calls the core and
 * does the I/O.
 */
export * from './conf-change.ts';
export { type Configuration, describeConfiguration, isJoint, isVoter, membersOf, votersOf } from './configuration.ts';
export { entryBytes, prefixWithin } from './entry-size.ts';
export { LostEntriesError, RaftConfigError, RaftInvariantError } from './errors.ts';
export type * from './message.ts';
export type { CoreLogger, CoreOptions, Level, ReadOnlyMode } from './options.ts';
export type { Progress, ProgressState } from './progress.ts';
export type { Role } from './raft.ts';
export type { CoreStatus } from './raw-node.ts';
export { type BootstrapMember, RawNode } from './raw-node.ts';
export type { ReadState } from './read-queue.ts';
export type { Ready, SoftState } from './ready.ts';
export type { StorageView } from './storage-view.ts';
