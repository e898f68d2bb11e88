/** Searches bytes for random 256-bit values in the encodings in which software is likely to store or log them. */
import { createHash } from 'node:crypto';

/** The scanner matches only a fragment of each encoding, so that padding or truncation does not hide a value. */
const FRAGMENT_BYTES = 12;
const FRAGMENT_DIGITS = 30;

/** Returns the raw and text forms of a fragment of `bytes`, with base64 at each of its three alignments. */
function fragmentsOf(bytes: Buffer, length = FRAGMENT_BYTES): Buffer[] {
  const at = (offset: number) => bytes.subarray(offset, offset + length);
  const base64 = [2, 3, 4].flatMap((offset) => [at(offset).toString('base64'), at(offset).toString('base64url')]);
  const hex = at(2).toString('hex');
  return [at(2), ...[hex, hex.toUpperCase(), at(2).join(), ...base64].map((text) => Buffer.from(text))];
}

function patternsOf(value: bigint): Buffer[] {
  const hex = value.toString(16).padStart(64, '0');
  const binary = [Buffer.from(hex, 'hex'), Buffer.from(hex, 'hex').reverse()];
  const texts = [String(value), hex, hex.toUpperCase(), `0x${hex}`].map((text) => Buffer.from(text));
  const digests = [...binary, ...texts].map((bytes) => createHash('sha256').update(bytes).digest());
  // Text can be encoded again: for example, pg_dump writes a bytea column that holds JSON in hexadecimal.
  return [
    ...[...binary, ...digests].flatMap((bytes) => fragmentsOf(bytes)),
    ...texts.flatMap((text) => fragmentsOf(text, FRAGMENT_DIGITS)),
  ];
}

/** Returns a function that lists the names of the values that occur in a buffer, in one pass over the buffer. */
export function valueScanner(values: ReadonlyMap<string, bigint>): (data: Buffer) => string[] {
  const byPrefix = new Map<number, { name: string; pattern: Buffer }[]>();
  const isPrefix = new Uint8Array(2 ** 24);
  for (const [name, value] of values) {
    for (const pattern of patternsOf(value)) {
      const prefix = pattern.readInt32BE();
      byPrefix.set(prefix, [...(byPrefix.get(prefix) ?? []), { name, pattern }]);
      isPrefix[prefix >>> 8] = 1;
    }
  }
  return (data) => {
    const found = new Set<string>();
    for (let i = 0, window = 0; i < data.length; i += 1) {
      window = (window << 8) | (data[i] as number);
      if (isPrefix[window >>> 8] === 0) continue;
      for (const { name, pattern } of byPrefix.get(window) ?? []) {
        if (data[i + 1] === pattern[4] && pattern.equals(data.subarray(i - 3, i - 3 + pattern.length))) found.add(name);
      }
    }
    return [...found];
  };
}
