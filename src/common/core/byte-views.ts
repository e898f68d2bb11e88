/** Creates byte arrays, and reads and writes integers in them. */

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

export function concatBytes(parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/** The most that one call of `getRandomValues` fills. */
const RANDOM_BYTES_MAX = 65_536;

/** Returns bytes from the system's cryptographic random number generator. */
export function secureRandomBytes(count: number): Uint8Array {
  const bytes = new Uint8Array(count);
  for (let at = 0; at < count; at += RANDOM_BYTES_MAX)
    crypto.getRandomValues(bytes.subarray(at, at + RANDOM_BYTES_MAX));
  return bytes;
}
