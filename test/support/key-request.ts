/** Builds the requests with which tests load a proving key into a `WasmHost`. */

import type { KeyRequest } from '../../src/prover/backends/wasm/index.ts';
import { type BinaryFile, openZkey, verificationKeyFromZkey } from '../../src/prover/formats/index.ts';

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
