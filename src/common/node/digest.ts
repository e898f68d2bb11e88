/** SHA-256 helpers. A digest is 32 bytes, or 64 lower-case hexadecimal digits. */
import { createHash, hash as hashOnce } from 'node:crypto';

export const DIGEST_HEX = /^[0-9a-f]{64}$/;

const hashOf = (parts: readonly (Uint8Array | string)[]) =>
  parts.reduce((hash, part) => hash.update(part), createHash('sha256'));

export function sha256(...parts: readonly (Uint8Array | string)[]): Uint8Array {
  return new Uint8Array(hashOf(parts).digest());
}

export function sha256Hex(...parts: readonly (Uint8Array | string)[]): string {
  // A `Hash` object costs more than hashing a short input.
  return parts.length === 1 ? hashOnce('sha256', parts[0] as Uint8Array | string) : hashOf(parts).digest('hex');
}

export function toHex(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex');
}

export function fromHex(hex: string): Uint8Array {
  return Uint8Array.from(Buffer.from(hex, 'hex'));
}

/** Formats a ceremony's hash as snarkjs does, for comparison by eye: rows of four groups of eight hexadecimal digits. */
export const formatHashRows = (hash: Uint8Array): string[] =>
  (toHex(hash).match(/.{1,32}/g) ?? []).map((row) => row.replace(/.{8}(?=.)/g, '$& '));

/** Returns the size and the hexadecimal SHA-256 of a stream. Waits for `onChunk` before it reads the next chunk. */
export async function digestChunks(
  chunks: AsyncIterable<Uint8Array>,
  onChunk?: (chunk: Uint8Array) => unknown,
): Promise<{ readonly bytes: number; readonly sha256: string }> {
  const hash = createHash('sha256');
  let bytes = 0;
  for await (const chunk of chunks) {
    hash.update(chunk);
    bytes += chunk.length;
    await onChunk?.(chunk);
  }
  return { bytes, sha256: hash.digest('hex') };
}

const SLICE_BYTES = 4 * 1024 * 1024;

/** Computes the hexadecimal SHA-256 of a large buffer, yielding to the event loop after every `SLICE_BYTES`. */
export async function slicedSha256Hex(bytes: Uint8Array): Promise<string> {
  const hash = createHash('sha256');
  for (let at = 0; at < bytes.length; at += SLICE_BYTES) {
    if (at > 0) await new Promise((resolve) => setImmediate(resolve));
    hash.update(bytes.subarray(at, at + SLICE_BYTES));
  }
  return hash.digest('hex');
}

/**
 * Returns the SHA-256 digest of JSON data that may also contain bigints and byte arrays. The digest does not depend on the
 * order of an object's fields, or on fields that are undefined.
 */
export const canonicalHash = (value: unknown): Uint8Array => Buffer.from(sha256Hex(canonicalText(value)), 'hex');

function canonicalText(value: unknown): string {
  if (typeof value === 'bigint') return `n${value.toString(16)}`;
  if (value === undefined || value === null) return 'null';
  if (typeof value !== 'object') return JSON.stringify(value);
  if (value instanceof Uint8Array) return `b${sha256Hex(value)}`;
  if (Array.isArray(value)) return `[${value.map(canonicalText).join()}]`;
  let fields = '';
  for (const name of Object.keys(value).sort()) {
    const item: unknown = value[name as keyof object];
    if (item !== undefined) fields += `${fields && ','}${JSON.stringify(name)}:${canonicalText(item)}`;
  }
  return `{${fields}}`;
}
