/** Converts between integers and the layout of field elements in GPU buffers: 32 bytes each, signed and little-endian. */
import { readInteger, writeInteger } from '../../../../common/core/index.ts';

export function wordsOf(values: readonly bigint[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(32 * values.length));
  for (const [i, value] of values.entries()) writeInteger(view, 32 * i, BigInt.asUintN(256, value));
  return new Uint8Array(view.buffer);
}

export function integersOf(bytes: Uint8Array): bigint[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return Array.from({ length: bytes.byteLength / 32 }, (_, i) => BigInt.asIntN(256, readInteger(view, 32 * i)));
}
