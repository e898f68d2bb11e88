/** Measures batched NTTs on the GPU. Each vector undergoes an inverse NTT and then a forward NTT on a coset. */

import { productsPerSubmission, runBounded, Transforms } from '../../../../src/prover/backends/webgpu/index.ts';
import { SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';
import { countFor, openDevice } from './device.ts';
import { readCoefficients } from './ntt-instance.ts';

/** Maximum total size, in bytes, of the vectors that one sample transforms. */
const BYTES_MAX = 2 ** 26;

export async function makeNtt(spec: ContenderSpec): Promise<Contender> {
  const coefficients = await readCoefficients(spec);
  const size = coefficients.length / SCALAR_BYTES;
  const { gpu, name, limbBits, productsPerSecond } = await openDevice();
  const productsMax = productsPerSubmission(productsPerSecond);
  const transforms = await Transforms.create(gpu, limbBits, size, 'odd', productsMax);
  const vectors = countFor(productsPerSecond / (size * Math.log2(size)), 1, BYTES_MAX / coefficients.length);
  const elements = gpu.buffer(Buffer.alloc(vectors * coefficients.length, coefficients));
  const works = transforms.dispatches(elements, vectors);
  return {
    name,
    operations: 2 * vectors,
    run: async () => {
      await runBounded(gpu, works, productsMax);
      return undefined;
    },
    close: () => gpu.close(),
  };
}
