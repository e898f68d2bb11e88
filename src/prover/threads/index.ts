/** Typed calls to thread pools and child processes. Nothing in this directory knows about proving. */
export { type Call, type CallResult, handleCall, serveCalls } from './calls.ts';
export { type CallOptions, type Executor, InlineExecutor } from './executor.ts';
export { ThreadPool } from './thread-pool.ts';
