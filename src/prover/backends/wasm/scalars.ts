/** Uniform sampling of the scalars that blind a proof. */
import { R, readInteger, secureRandomBytes, viewOf } from '../../../common/core/index.ts';
import { SCALAR_BYTES } from '../../formats/index.ts';

/** A function that fills a buffer with random bytes. Only tests replace the system CSPRNG. */
export type RandomSource = (bytes: Uint8Array) => void;

const systemRandom: RandomSource = (bytes) => {
  // The target can be shared memory, which the generator does not fill.
  const sample = secureRandomBytes(bytes.length);
  bytes.set(sample);
  sample.fill(0);
};

/**
 * Mask for a sample's top byte. A masked sample has 254 bits, so about three in four samples are below the modulus r.
 */
const TOP_BITS = 0x3f;
/**
 * Maximum number of samples per scalar. With a working random source, the probability that every sample is rejected is
 * at most 2^-256.
 */
const ATTEMPTS_MAX = 128;

/**
 * Writes a uniformly random element of the scalar field Fr to `target` as 32 little-endian bytes. Uses rejection
 * sampling, because modular reduction would be biased. The range check copies each sample to a BigInt, which cannot be
 * wiped.
 */
export function sampleScalar(target: Uint8Array, random: RandomSource = systemRandom): void {
  if (target.length !== SCALAR_BYTES)
    throw new RangeError(`the target buffer for a scalar must have ${SCALAR_BYTES} bytes, got ${target.length}`);
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    random(target);
    target[SCALAR_BYTES - 1] = (target[SCALAR_BYTES - 1] as number) & TOP_BITS;
    if (readInteger(viewOf(target), 0) < R) return;
  }
  target.fill(0);
  throw new Error(`the random source produced no scalar below r (the field modulus) in ${ATTEMPTS_MAX} attempts`);
}
