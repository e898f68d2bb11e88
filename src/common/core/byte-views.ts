/** Reads and writes integers in byte arrays. */

export const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** Reads a 256-bit little-endian integer at byte offset `at`. */
export function readInteger(view: DataView, at: number): bigint {
  return (
    (view.getBigUint64(at + 24, true) << 192n) |
    (view.getBigUint64(at + 16, true) << 128n) |
    (view.getBigUint64(at + 8, true) << 64n) |
    view.getBigUint64(at, true)
  );
}

export function writeInteger(view: DataView, at: number, value: bigint): void {
  view.setBigUint64(at, value, true);
  view.setBigUint64(at + 8, value >> 64n, true);
  view.setBigUint64(at + 16, value >> 128n, true);
  view.setBigUint64(at + 24, value >> 192n, true);
}
