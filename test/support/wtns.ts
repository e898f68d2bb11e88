/** Writes witness files for tests. */
import { viewOf, writeInteger } from '../../src/common/index.ts';
import { encodeWtns, SCALAR_BYTES } from '../../src/prover/formats/index.ts';

/** Encodes a list of wire values as a .wtns file, without validating them. */
export function writeWtns(values: readonly bigint[]): Uint8Array {
  const payload = new Uint8Array(values.length * SCALAR_BYTES);
  const view = viewOf(payload);
  for (const [wire, value] of values.entries()) writeInteger(view, wire * SCALAR_BYTES, value);
  return encodeWtns({ wires: values.length, values: payload });
}
