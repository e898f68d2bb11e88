/** Entry point of a tree hashing thread. */

import type { KernelModule } from '../kernels/index.ts';
import { LaneHasher } from '../kernels/index.ts';
import { serveCalls } from '../threads/calls.ts';
import { hashCalls } from './hash-calls.ts';

export interface TreeThreadData {
  readonly kernel: KernelModule;
}

export default serveCalls(async ({ kernel }: TreeThreadData) => {
  const hasher = await LaneHasher.create(kernel);
  return hashCalls(async (words, arity = 2) => {
    const hashes = new Uint8Array(words.length / arity);
    hasher.hashWords(hashes, words, arity);
    return hashes;
  });
});
