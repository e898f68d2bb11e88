/** Uniform sampling of the scalars that blind a proof. */
import { R, readInteger, secureRandomBytes, viewOf } from '../../../common/core/index.ts';
import { SCALAR_BYTES } from '../../formats/index.ts';

/** A function that fills a buffer with random bytes. Only tests replace the system CSPRNG. */
export type RandomSource = (bytes: Uint8Array) => void;

const systemRandom: RandomSource = (bytes) => {
  const sample = secureRandomBytes(bytes.length);
  bytes.set(sample);
  sample.fill(0);
};

/** Size of a sample. About three in four samples are below the modulus r. */
const SAMPLE_BITS = 254;
/**
 * Maximum number of samples per scalar. With a working random source, the probability that every sample is rejected is
 * at most 2^-256.
 */
const ATTEMPTS_MAX = 128;

/**
 * Returns `count` independent, uniformly random elements of the scalar field Fr, as BigInts, which cannot be wiped. Uses
 * rejection sampling, because modular reduction would be biased. A call of the system's generator costs more than its
 * bytes, so each attempt draws 32 little-endian bytes for every scalar that is still missing.
 */
export function sampleScalars(count: number, random: RandomSource = systemRandom): bigint[] {
  const scalars: bigint[] = [];
  for (let attempt = 0; scalars.length < count; attempt++) {
    if (attempt === ATTEMPTS_MAX)
      throw new Error(`the random source produced no scalar below r (the field modulus) in ${ATTEMPTS_MAX} attempts`);
    const bytes = new Uint8Array((count - scalars.length) * SCALAR_BYTES);
    const view = viewOf(bytes);
    random(bytes);
    for (let at = 0; at < bytes.length; at += SCALAR_BYTES) {
      const sample = BigInt.asUintN(SAMPLE_BITS, readInteger(view, at));
      if (sample < R) scalars.push(sample);
    }
    bytes.fill(0);
  }
  return scalars;
}
