/** Deterministic pseudorandom inputs, identical in every contender process. */
import { sha256 } from '../../src/common/index.ts';
import { SCALAR_BYTES } from '../../src/prover/formats/index.ts';

/**
 * Derives `count` 32-byte little-endian integers from the SHA-256 of `name` and a counter. Each integer is below 2^253,
 * and is therefore a valid element of both BN254 fields.
 */
export function scalarBytes(name: string, count: number): Uint8Array {
  const out = new Uint8Array(count * SCALAR_BYTES);
  for (let i = 0; i < count; i++) {
    const bytes = sha256(`${name} ${i}`);
    bytes[SCALAR_BYTES - 1] = (bytes[SCALAR_BYTES - 1] ?? 0) & 0x1f;
    out.set(bytes, i * SCALAR_BYTES);
  }
  return out;
}
