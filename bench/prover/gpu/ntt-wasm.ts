/**
 * The zkraft side of `bench ntt`: the prover's in-place NTT on one thread. The transform uses the inverse root of unity
 * and leaves its output in bit-reversed order. The prover uses the output in that order, so the reordering needed for
 * comparison with the baseline is done in `result`, which is not timed.
 */

import {
  arrayBytes,
  DOMAIN_WORK_PACKS,
  elementOffset,
  inverseNtt,
  layOutDomain,
  nttWorkPacks,
  reversedBits,
  writeDomain,
} from '../../../src/prover/backends/wasm/index.ts';
import { SCALAR_BYTES } from '../../../src/prover/formats/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { openKernels } from '../kernels.ts';
import { readCoefficients, valuesText } from './ntt-instance.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const coefficients = await readCoefficients(spec);
  const size = coefficients.length / SCALAR_BYTES;
  const { name, tier, kernels, allocate } = await openKernels();
  const { exports, packBytes, lanes } = kernels;
  const domainAt = allocate(layOutDomain(kernels, size, 0).bytes);
  const { domain } = layOutDomain(kernels, size, domainAt);
  const work = allocate(Math.max(DOMAIN_WORK_PACKS, nttWorkPacks(lanes), 4) * packBytes);
  const bytes = arrayBytes(domain);
  const [given, array] = [allocate(bytes), allocate(bytes)];
  const words = allocate(SCALAR_BYTES * lanes);
  writeDomain(kernels, domain, work);
  const memory = new Uint8Array(kernels.memory.buffer);
  const [element, other] = [work, work + packBytes];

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
    tier,
    run: async (_, operations) => {
      for (let i = 0; i < operations; i++) {
        memory.copyWithin(array, given, given + bytes);
        inverseNtt(kernels, domain, array, work);
      }
      return undefined;
    },
    result: async () => {
      const out = new Uint8Array(coefficients.length);
      const bits = Math.log2(size);
      for (let place = 0; place < size; place++) {
        const at = elementOffset(domain, place);
        const pack = array + at - (at % packBytes);
        // Multiplying by 1 and adding 0 reduces the element to the range that `fr_write` accepts.
        memory.copyWithin(element, pack, pack + packBytes);
        memory.copyWithin(other, kernels.element('fr_one'), kernels.element('fr_one') + packBytes);
        exports.fr_ntt_scale_row(element, other, kernels.element('fr_one'), 1);
        memory.fill(0, other, other + packBytes);
        exports.fr_ntt_sum_row_tight(element, other, 1);
        // Write the value in standard form. `toSnarkjs` multiplies it by 2^256 to get snarkjs's Montgomery form.
        exports.fr_write(words, SCALAR_BYTES, element);
        const lane = (at % packBytes) / 8;
        const value = memory.slice(words + lane * SCALAR_BYTES, words + (lane + 1) * SCALAR_BYTES);
        const index = (size - reversedBits(place, bits)) % size;
        out.set(toSnarkjs(value), index * SCALAR_BYTES);
      }
      return valuesText(out);
    },
    close: async () => {},
  };
}

const R = 21888242871839275222246405745257275088548364400416034343698204186575808495617n;

function toSnarkjs(plain: Uint8Array): Uint8Array {
  const value = (BigInt(`0x${Buffer.from(plain).reverse().toString('hex')}`) << 256n) % R;
  return Uint8Array.from(Buffer.from(value.toString(16).padStart(64, '0'), 'hex').reverse());
}
