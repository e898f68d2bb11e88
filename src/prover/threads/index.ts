/** Task executors and the thread pool. */
export { InlineExecutor, type RunTaskOptions, type TaskExecutor } from './executor.ts';
export { ThreadPool } from './thread-pool.ts';
