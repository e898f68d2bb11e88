/** Inputs of the `hash` measure, and the encoding in which its outputs are compared. */
import { sha256Hex } from '../../../src/common/index.ts';
import { SCALAR_BYTES } from '../../../src/prover/formats/index.ts';
import { scalarBytes } from '../scalars.ts';

/** Number of distinct input pairs that the benchmark hashes. */
export const PAIRS = 512;

/** Returns alternating left and right hash inputs. Each input is a 32-byte little-endian scalar field element. */
export const pairBytes = (): Uint8Array => scalarBytes('hash', 2 * PAIRS);

/** Returns the digest of the outputs, which must be encoded like the inputs. */
export const hashesText = (hashes: Uint8Array): string => {
  if (hashes.length !== PAIRS * SCALAR_BYTES) throw new RangeError(`expected ${PAIRS} hashes`);
  return sha256Hex(hashes);
};
