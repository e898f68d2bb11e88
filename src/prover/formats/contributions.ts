/**
 * The contributions section of a .zkey file, which records phase 2 of a ceremony.
 *
 * The section holds the 64-byte circuit hash, the number of contributions (u32) and one record for each. A record holds
 * four points, a 64-byte hash, a type (u32: 0, or 1 for a beacon), and the size (u32) and bytes of its parameters.
 * Each parameter starts with a one-byte tag, and the tags ascend.
 */
import { concatBytes, ITERATIONS_EXP_MAX } from '../../common/core/index.ts';
import { readRange } from './binary-file.ts';
import { SectionReader } from './container.ts';
import { G1_BYTES, G2_BYTES } from './field-bytes.ts';
import { ZKEY_FORMAT, ZKEY_SECTION_IDS, type ZkeyFile } from './zkey.ts';

/** Size in bytes of a BLAKE2b-512 hash. */
const HASH_BYTES = 64;
const NAME_TAG = 1;
const ITERATIONS_TAG = 2;
const BEACON_TAG = 3;
/** The length in UTF-16 code units to which names are truncated when a key is written, as in snarkjs. */
export const NAME_CHARS_MAX = 64;

/** Public randomness from which the factor of a contribution is derived. */
export interface Beacon {
  /** From 1 to 255 bytes. */
  readonly hash: Uint8Array;
  /** The hash is hashed again 2^`iterationsExp` times with SHA-256. */
  readonly iterationsExp: number;
}

/** One contribution, which multiplied delta by a factor d. The points are in zkey encoding, and are not validated. */
export interface ContributionRecord {
  /** Delta in G1 after the contribution. */
  readonly delta: Uint8Array;
  /** A point of G1 that the contributor chose. */
  readonly s: Uint8Array;
  /** The point s multiplied by d. */
  readonly sd: Uint8Array;
  /** The point of G2 that is derived from `challenge`, multiplied by d. */
  readonly rd: Uint8Array;
  /** The hash of the circuit hash, all earlier contributions, s and sd. */
  readonly challenge: Uint8Array;
  /** No hash covers the name or the beacon. */
  readonly name?: string | undefined;
  readonly beacon?: Beacon | undefined;
}

export interface ContributionsSection {
  readonly circuitHash: Uint8Array;
  /** Oldest first. */
  readonly records: readonly ContributionRecord[];
}

/** Parses a key's contributions. Throws `zkey_invalid` if the section is missing or malformed. */
export function readContributions({ file, ranges }: ZkeyFile): ContributionsSection {
  const id = ZKEY_SECTION_IDS.contributions;
  const readerOf = (bytes?: Uint8Array) => new SectionReader(new Map(bytes && [[id, bytes]]), id, ZKEY_FORMAT);
  const reader = readerOf(ranges.contributions && readRange(file, ranges.contributions));
  const circuitHash = reader.take(HASH_BYTES).slice();
  const records: ContributionRecord[] = [];
  for (const count = reader.u32(); records.length < count; ) {
    // Copy the fields, because posting a view to a thread would copy the whole section.
    const take = (bytes: number): Uint8Array => Uint8Array.from(reader.take(bytes));
    const delta = take(G1_BYTES);
    const s = take(G1_BYTES);
    const sd = take(G1_BYTES);
    const rd = take(G2_BYTES);
    const challenge = take(HASH_BYTES);
    const type = reader.u32();
    const parameters = readParameters(readerOf(take(reader.u32())), type, records.length + 1);
    records.push({ delta, s, sd, rd, challenge, ...parameters });
  }
  reader.end();
  return { circuitHash, records };
}

function readParameters(
  reader: SectionReader,
  type: number,
  position: number,
): Pick<ContributionRecord, 'name' | 'beacon'> {
  const byte = (): number => reader.take(1)[0] as number;
  const has = (tag: number): boolean => reader.bytes[reader.offset] === tag && byte() === tag;
  const name = has(NAME_TAG) ? new TextDecoder().decode(reader.take(byte())) : undefined;
  const iterationsExp = type === 1 && has(ITERATIONS_TAG) ? byte() : Number.POSITIVE_INFINITY;
  const hash = iterationsExp <= ITERATIONS_EXP_MAX && has(BEACON_TAG) ? reader.take(byte()) : undefined;
  if (reader.remaining > 0 || type !== (hash ? 1 : 0)) {
    reader.fail(`has an invalid type or parameter in contribution ${position}; get the key again from its contributor`);
  }
  return { name, beacon: hash && { hash, iterationsExp } };
}

/** Encodes the section. */
export function writeContributions({ circuitHash, records }: ContributionsSection): Uint8Array {
  const u32 = (value: number): Uint8Array => Uint8Array.from([0, 8, 16, 24], (shift) => value >>> shift);
  const parts = records.flatMap(({ delta, s, sd, rd, challenge, name, beacon }) => {
    const text = new TextEncoder().encode(name?.slice(0, NAME_CHARS_MAX) ?? '');
    const parameters = Uint8Array.from([
      ...(name ? [NAME_TAG, text.length, ...text] : []),
      ...(beacon ? [ITERATIONS_TAG, beacon.iterationsExp, BEACON_TAG, beacon.hash.length, ...beacon.hash] : []),
    ]);
    return [delta, s, sd, rd, challenge, u32(beacon ? 1 : 0), u32(parameters.length), parameters];
  });
  return concatBytes([circuitHash, u32(records.length), ...parts]);
}
