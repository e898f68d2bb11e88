/** The baseline of the GPU's NTT: the prover's in-place inverse NTT on one thread. */

import { SCALAR_BYTES } from '../../../../src/prover/formats/index.ts';
import {
  arrayBytes,
  DOMAIN_WORK_PACKS,
  elementOffset,
  inverseNtt,
  layOutDomain,
  nttWorkPacks,
  writeDomain,
} from '../../../../src/prover/polynomials/index.ts';
import type { Contender, ContenderSpec } from '../../../prover/contender.ts';
import { openKernels } from '../kernels.ts';
import { readCoefficients } from './ntt-instance.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const coefficients = await readCoefficients(spec);
  const size = coefficients.length / SCALAR_BYTES;
  const { name, kernels, allocate } = await openKernels();
  const { exports, packBytes, lanes } = kernels;
  const domainAt = allocate(layOutDomain(kernels, size, 0).bytes);
  const { domain } = layOutDomain(kernels, size, domainAt);
  const work = allocate(Math.max(DOMAIN_WORK_PACKS, nttWorkPacks(lanes), 4) * packBytes);
  const bytes = arrayBytes(domain);
  const [given, array] = [allocate(bytes), allocate(bytes)];
  const words = allocate(SCALAR_BYTES * lanes);
  writeDomain(kernels, domain, work);
  const memory = new Uint8Array(kernels.memory.buffer);
  const element = work;

  for (let i = 0; i < size; i++) {
    memory.set(coefficients.subarray(i * SCALAR_BYTES, (i + 1) * SCALAR_BYTES), words);
    exports.fr_read(element, words, 0, kernels.element('fr_snarkjs'));
    const lane = given + elementOffset(domain, i);
    for (let limb = 0; limb < packBytes; limb += 8 * lanes) {
      memory.copyWithin(lane + limb, element + limb, element + limb + 8);
    }
  }
  return {
    name,
    run: async (_, operations) => {
      for (let i = 0; i < operations; i++) {
        memory.copyWithin(array, given, given + bytes);
        inverseNtt(kernels, domain, array, work);
      }
      return undefined;
    },
    close: async () => {},
  };
}
