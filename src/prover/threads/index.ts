/** Task executors, the thread pool and single-job threads. */
export { InlineExecutor, type RunTaskOptions, type TaskExecutor } from './executor.ts';
export { type JobContext, runInThread } from './child.ts';
export { ThreadPool } from './thread-pool.ts';
