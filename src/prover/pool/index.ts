/** Task executors, the thread pool and single-job threads. */
export { InlineExecutor, type RunTaskOptions, type TaskExecutor } from './executor.ts';
export { type JobContext, type JobOptions, type JobRequest, runInThread } from './one-shot.ts';
export { ThreadPool } from './thread-pool.ts';
