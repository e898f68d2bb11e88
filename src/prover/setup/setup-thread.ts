/** Entry point of a setup thread. Adapts `JobRunner` to the `ThreadPool` protocol. */
import { workerData } from 'node:worker_threads';
import { ZkraftError } from '../../common/index.ts';
import type { PoolRequest, PoolResponse } from '../threads/thread-pool.ts';
import { type Job, JobRunner, type ThreadKernels } from './calls.ts';

let runner: Promise<JobRunner> | undefined;

export default async function handle({ task }: PoolRequest<Job>): Promise<PoolResponse> {
  try {
    runner ??= JobRunner.create((workerData as { kernels: ThreadKernels }).kernels);
    return { ok: await (await runner).run(task) };
  } catch (error) {
    return { error: ZkraftError.from(error).toJSON() };
  }
}
