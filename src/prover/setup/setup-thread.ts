/** Entry point of a setup thread. Adapts `CallRunner` to the `ThreadPool` protocol. */
import { workerData } from 'node:worker_threads';
import { ZkraftError } from '../../common/index.ts';
import type { PoolRequest, PoolResponse } from '../threads/thread-pool.ts';
import { CallRunner, type SetupCall, type ThreadKernels } from './calls.ts';

let runner: Promise<CallRunner> | undefined;

export default async function handle({ task }: PoolRequest<SetupCall>): Promise<PoolResponse> {
  try {
    runner ??= CallRunner.create((workerData as { kernels: ThreadKernels }).kernels);
    return { ok: await (await runner).run(task) };
  } catch (error) {
    return { error: ZkraftError.from(error).toJSON() };
  }
}
