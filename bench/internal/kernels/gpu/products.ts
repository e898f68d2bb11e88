/** Measures field multiplication on the GPU. Each GPU thread computes a series of dependent multiplications. */
import { productsShader, wordsOf } from '../../../../src/prover/backends/webgpu/index.ts';
import type { Contender } from '../../../prover/contender.ts';
import { countFor, openDevice } from './device.ts';

const THREADS_MAX = 2 ** 20;
const MULTIPLICATIONS_PER_THREAD = 64;

export async function makeProducts(): Promise<Contender> {
  const { gpu, name, limbBits, productsPerSecond } = await openDevice();
  const kernel = await gpu.kernel(productsShader(limbBits));
  const threads = countFor(productsPerSecond / MULTIPLICATIONS_PER_THREAD, 2 ** 10, THREADS_MAX);
  const elements = gpu.buffer(wordsOf(Array.from({ length: threads }, (_, i) => BigInt(i + 2))));
  return {
    name,
    operations: threads * MULTIPLICATIONS_PER_THREAD,
    run: async () => {
      await gpu.run([{ kernel, buffers: [elements], threads, numbers: [threads, MULTIPLICATIONS_PER_THREAD] }]);
      return undefined;
    },
    close: () => gpu.close(),
  };
}
