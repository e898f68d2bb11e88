/** A replicated key-value store, used by the Raft benchmark, tests and simulator. See README.md. */
export { KvClient, type KvClientOptions, type KvReplica } from './client.ts';
export { decodeKvCommand, encodeKvCommand, type KvCommand } from './command.ts';
export { KvMachine, kvResultCodec, valueAfter } from './machine.ts';
