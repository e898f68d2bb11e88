/** A replicated key-value store, used by the Raft tests and simulator. See README.md. */
export { KvClient, type KvClientOptions, type KvReplica } from './client.ts';
export { decodeKvCommand, encodeKvCommand, type KvCommand, withWriteId } from './command.ts';
export { KvMachine, valueAfter } from './machine.ts';
