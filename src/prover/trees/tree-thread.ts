/** Entry point of a tree hashing thread. */
import { workerData } from 'node:worker_threads';
import { ZkraftError } from '../../common/index.ts';
import { LaneHasher } from '../backends/wasm/index.ts';
import type { KernelModule } from '../kernels/index.ts';
import type { PoolRequest, PoolResponse } from '../threads/thread-pool.ts';
import { type HashJob, runJob } from './hash-calls.ts';

export interface TreeThreadData {
  readonly kernel: KernelModule;
}

let hasher: LaneHasher | undefined;

async function hashPairs(pairs: Uint8Array): Promise<Uint8Array> {
  hasher ??= await LaneHasher.create((workerData as TreeThreadData).kernel);
  const hashes = new Uint8Array(pairs.length / 2);
  hasher.hashWords(hashes, pairs);
  return hashes;
}

export default async function handle(request: PoolRequest<HashJob>): Promise<PoolResponse> {
  try {
    return { ok: await runJob(request.task, hashPairs) };
  } catch (error) {
    return { error: ZkraftError.from(error).toJSON() };
  }
}
