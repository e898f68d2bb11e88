/** Recognizes the one kind of damage to a proving key for which the error is not `zkey_invalid`. */
import { viewOf } from '../../src/common/index.ts';
import { locateSections } from '../../src/prover/formats/container.ts';
import { readContainer, ZKEY_FORMAT } from '../../src/prover/formats/index.ts';
import { thrownCode } from './coded-errors.ts';

const HEADER_SECTION = 2;
/** The offsets in the header section of the sizes of the moduli q and r. */
const MODULUS_SIZE_OFFSETS = [0, 36];
const BLS12_381_BYTES = 48;

/** Returns whether `damaged` is a well-formed container whose first difference from `zkey` gives a modulus 48 bytes. */
export function declaresBls12381(zkey: Uint8Array, damaged: Uint8Array): boolean {
  if (thrownCode(() => readContainer(damaged, ZKEY_FORMAT)) !== undefined) return false;
  const first = zkey.findIndex((byte, at) => byte !== damaged[at]);
  const header = locateSections(zkey, ZKEY_FORMAT).get(HEADER_SECTION);
  const isModulusSize = MODULUS_SIZE_OFFSETS.some((offset) => first - offset === header?.offset);
  return isModulusSize && viewOf(damaged).getUint32(first, true) === BLS12_381_BYTES;
}
