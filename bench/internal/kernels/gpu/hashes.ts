/** Measures two-input Poseidon hashing on the GPU, including the transfers to and from the GPU. */

import { GpuTreeHasher } from '../../../../src/prover/backends/webgpu/index.ts';
import { WORDS_BYTES } from '../../../../src/prover/kernels/index.ts';
import type { Contender } from '../../../prover/contender.ts';
import { hashesText, PAIRS, pairBytes } from '../../../prover/hash/instance.ts';
import { countFor, openDevice } from './device.ts';

export async function makeHashes(): Promise<Contender> {
  const { gpu, name, limbBits } = await openDevice();
  const hasher = await GpuTreeHasher.create(gpu, limbBits);
  const hash = async (pairs: Uint8Array): Promise<Uint8Array> => {
    const spec = { count: pairs.length / WORDS_BYTES, heights: 1 };
    return (await hasher.levels(pairs, spec)).subarray(0, pairs.length / 2);
  };
  const samplePairs = pairBytes();
  const startedMs = performance.now();
  await hash(samplePairs);
  const perSecond = (PAIRS * 1000) / (performance.now() - startedMs);
  const operations = countFor(perSecond, PAIRS, 2 ** 20);
  const pairs = Buffer.alloc(2 * operations * WORDS_BYTES, samplePairs);
  return {
    name,
    operations,
    run: async () => {
      await hash(pairs);
      return undefined;
    },
    result: async () => hashesText(await hash(samplePairs)),
    close: () => gpu.close(),
  };
}
