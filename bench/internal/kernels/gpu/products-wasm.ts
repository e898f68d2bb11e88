/** Measures field multiplication with the WebAssembly kernels, on arrays that fit in the L1 cache. */
import { SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import type { Contender } from '../../../prover/contender.ts';
import { scalarBytes } from '../../../prover/scalars.ts';
import { openKernels } from '../kernels.ts';

/** A multiple of every number of SIMD lanes. */
const ELEMENTS = 96;

export async function makeOurs(): Promise<Contender> {
  const { name, kernels, allocate } = await openKernels();
  const { exports, lanes, packBytes, memory } = kernels;
  const packs = ELEMENTS / lanes;
  const [wordsAt, factorsAt, productsAt] = [lanes * SCALAR_BYTES, packs * packBytes, packs * packBytes].map(
    allocate,
  ) as [number, number, number];
  for (let pack = 0; pack < packs; pack++) {
    new Uint8Array(memory.buffer).set(scalarBytes(`factors ${pack}`, lanes), wordsAt);
    exports.fq_read(factorsAt + pack * packBytes, wordsAt, SCALAR_BYTES, kernels.element('fq_plain'));
  }
  return {
    name: `${name} fq_mul`,
    grain: ELEMENTS,
    run: async (_, operations) => {
      for (let done = 0; done < operations; done += ELEMENTS) exports.fq_mul_n(productsAt, factorsAt, factorsAt, packs);
      return undefined;
    },
    close: async () => {},
  };
}
