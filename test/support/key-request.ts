/** Builds the requests with which tests load a proving key into a `WasmHost`. */

import type { KeyRequest } from '../../src/prover/backends/wasm/index.ts';
import {
  type BinaryFile,
  openZkey,
  readRange,
  type VerificationKey,
  verificationKeyOf,
} from '../../src/prover/formats/index.ts';

const verificationKeys = new WeakMap<BinaryFile, KeyRequest['verificationKey']>();

/**
 * Builds the `WasmHost.use` request for `zkey`. The verification key is cached, because extracting it requires a slow
 * BigInt pairing.
 */
export function keyRequest(digest: string, zkey: BinaryFile): KeyRequest {
  const verificationKey = verificationKeys.get(zkey) ?? verificationKeyFromZkey(zkey);
  verificationKeys.set(zkey, verificationKey);
  return { digest, key: openZkey(zkey), verificationKey };
}

/**
 * Extracts the verification key from a .zkey file, like `snarkjs zkey export verificationkey`. Throws `zkey_invalid` if
 * the file is malformed or a point of the verification key is invalid.
 */
export function verificationKeyFromZkey(file: BinaryFile): VerificationKey {
  const { header, ranges } = openZkey(file);
  return verificationKeyOf({ header, sections: { ic: readRange(file, ranges.ic) } });
}
