/**
 * Holds the entries for a sparse tree in path order: by bit 0 of the key, then by bit 1, and so on. The keys that are
 * hardest to separate are then neighbours, so one scan finds every duplicate and collision. Errors quote no key or value.
 */

import { parseTreeValue } from '../core/checksum.ts';
import { ZkraftError } from '../core/errors.ts';
import { checkExportedShape, isReader, type Skipped, type StatedTree } from './leaf-checks.ts';
import type { Wording } from './wording.ts';

/** A key and its value, each a bigint or a decimal or 0x string. The value defaults to 1. */
export interface Entry {
  readonly key: bigint | string;
  readonly value?: bigint | string | undefined;
}

/** A source of entries that names their places in errors, such as an `EntryFile`. */
export interface EntryReader {
  open(): Promise<OpenEntries>;
}

export interface OpenEntries {
  /** A warning about the source that its user should see. */
  readonly warning?: string | undefined;
  /** The lines that were read as a header or a title. */
  readonly skipped?: Skipped | undefined;
  /** Yields the validated entries. A `place` is a number below 2^32, such as a line number. */
  batches(): AsyncIterable<{ key: bigint; value: bigint; place: number }[]>;
  /** Returns the name of a place for error messages. */
  locate(place: number): string;
  /** Name of the source in error messages. */
  readonly name?: string | undefined;
  /** The depth and the root that the source states. */
  readonly exported?: StatedTree | undefined;
}

/** Entries in any order. An iterable can also yield arrays of entries. */
export type EntrySource = Iterable<Entry | readonly Entry[]> | AsyncIterable<Entry | readonly Entry[]> | EntryReader;

export const SPARSE_DEPTH_DEFAULT = 64;
export const SPARSE_DEPTH_MAX = 254;
export const SPARSE_ENTRIES_MAX = 2 ** 22;

/** A record has the key and the value, each in 32 little-endian bytes, and then the place. */
const VALUE_AT = 32;
const PLACE_AT = 64;
const RECORD_BYTES = 68;
/** Records are allocated in blocks, because a growing buffer would need twice its size while it is copied. */
const BLOCK_RECORDS = 4096;
const REVERSED_BITS = Uint8Array.from({ length: 256 }, (_, byte) =>
  [0, 1, 2, 3, 4, 5, 6, 7].reduce((reversed, bit) => 2 * reversed + ((byte >> bit) & 1), 0),
);

export class SortedEntries {
  /** Number of rows that were dropped because they repeat both the key and the value of another row. */
  repeated = 0;
  largestKey = 0n;
  readonly #source: OpenEntries;
  readonly #blocks: DataView[] = [];
  /** The numbers of the records, in path order. */
  #order = new Uint32Array();

  /**
   * Reads and sorts a source, in 80 bytes per row, and checks that a tree of `depth` can hold it. Rejects with
   * `invalid_entry` (also for a key with two values, or a source that states another depth), `key_collision`, `tree_full`,
   * `cancelled` or an error of the source.
   */
  static async read(
    source: EntrySource,
    depth: number,
    signal?: AbortSignal,
    wording?: Wording,
  ): Promise<SortedEntries> {
    const entries = new SortedEntries(isReader(source) ? await (source as EntryReader).open() : openIterable(source));
    checkExportedShape(entries, { kind: 'sparse', depth }, wording);
    let count = 0;
    for await (const batch of entries.#source.batches()) {
      if (signal?.aborted) throw new ZkraftError('cancelled', 'reading the entries was cancelled');
      checkEntryCount(count + batch.length);
      for (const { key, value, place } of batch) {
        entries.#put(count, key, value, place);
        count += 1;
      }
    }
    const order = new Float64Array(count);
    for (let record = 0; record < count; record++) order[record] = record;
    entries.#sort(order, 0);
    entries.#order = new Uint32Array(order);
    entries.#checkNeighbours(depth);
    return entries;
  }

  private constructor(source: OpenEntries) {
    this.#source = source;
  }

  get name(): string {
    return this.#source.name ?? 'these entries';
  }

  get exported(): StatedTree {
    return this.#source.exported ?? {};
  }

  get size(): number {
    return this.#order.length;
  }

  key(position: number): bigint {
    return this.#element(this.#order[position] as number, 0);
  }

  value(position: number): bigint {
    return this.#element(this.#order[position] as number, VALUE_AT);
  }

  /** Returns the position of a key, or undefined if the source lacks it. */
  positionOf(key: bigint): number | undefined {
    for (let low = 0, high = this.size; low < high; ) {
      const middle = (low + high) >>> 1;
      const difference = key ^ this.key(middle);
      if (difference === 0n) return middle;
      // The key with a 0 in the lowest bit that differs comes first.
      if ((key & difference & -difference) === 0n) high = middle;
      else low = middle + 1;
    }
    return undefined;
  }

  /** Returns the place of an entry in the source, for error messages. */
  locate(position: number): string {
    return this.#locate(this.#order[position] as number);
  }

  /** Makes the error of a change name the source's places. `positionOf` returns the position of the change's `set[i]`. */
  locateIn(error: ZkraftError, positionOf: (i: number) => number): ZkraftError {
    const [isOfSet, i] = /^set(?:\[(\d+)\]\.key)?/.exec(error.field ?? '') ?? [];
    if (!isOfSet) return error;
    // The source's keys are known to fit together, so the error names at most one of them.
    const { message } = i === undefined ? error : error.withField(`the key of ${this.locate(positionOf(Number(i)))}`);
    return new ZkraftError(error.code, message, { field: 'entries', quotes: error });
  }

  #block(record: number): DataView {
    return this.#blocks[Math.floor(record / BLOCK_RECORDS)] as DataView;
  }

  #put(record: number, key: bigint, value: bigint, place: number): void {
    const at = offsetOf(record);
    if (at === 0) this.#blocks.push(new DataView(new ArrayBuffer(BLOCK_RECORDS * RECORD_BYTES)));
    const block = this.#block(record);
    if (key > this.largestKey) this.largestKey = key;
    for (let i = at, rest = key; rest > 0n; i += 8, rest >>= 64n) block.setBigUint64(i, rest, true);
    for (let i = at + VALUE_AT, rest = value; rest > 0n; i += 8, rest >>= 64n) block.setBigUint64(i, rest, true);
    block.setUint32(at + PLACE_AT, place);
  }

  #element(record: number, offset: number): bigint {
    const block = this.#block(record);
    const at = offsetOf(record) + offset;
    let element = 0n;
    for (let i = at + 24; i >= at; i -= 8) element = (element << 64n) | block.getBigUint64(i, true);
    return element;
  }

  #locate(record: number): string {
    return this.#source.locate(this.#block(record).getUint32(offsetOf(record) + PLACE_AT));
  }

  /**
   * Sorts records whose keys agree before the byte `from`. Each record's number is prefixed with the next three bytes of
   * its key, so the native numeric sort does the work. A record takes part in at most 11 such sorts, whatever the keys.
   */
  #sort(records: Float64Array, from: number): void {
    records.forEach((record, i) => {
      const block = this.#block(record);
      const at = offsetOf(record);
      let digit = 0;
      for (let byte = from; byte < Math.min(from + 3, VALUE_AT); byte++) {
        digit = 256 * digit + (REVERSED_BITS[block.getUint8(at + byte)] as number);
      }
      records[i] = digit * SPARSE_ENTRIES_MAX + record;
    });
    records.sort();
    for (let start = 0, end = 0; start < records.length; start = end) {
      const prefix = Math.floor((records[start] as number) / SPARSE_ENTRIES_MAX) * SPARSE_ENTRIES_MAX;
      for (; (records[end] as number) < prefix + SPARSE_ENTRIES_MAX; end++) (records[end] as number) -= prefix;
      if (end - start > 1 && from + 3 < VALUE_AT) this.#sort(records.subarray(start, end), from + 3);
    }
  }

  /** Returns the first bit in which the keys and values of two records differ, or 512. */
  #firstDifference(a: number, b: number): number {
    for (let i = 0; i < PLACE_AT; i += 4) {
      const bits = this.#block(a).getInt32(offsetOf(a) + i, true) ^ this.#block(b).getInt32(offsetOf(b) + i, true);
      if (bits !== 0) return 8 * i + 31 - Math.clz32(bits & -bits);
    }
    return 8 * PLACE_AT;
  }

  /** Drops repeated rows. Throws for a key with two values, and for the two keys that need the deepest tree. */
  #checkNeighbours(depth: number): void {
    const both = (a: number, b: number) => `${this.#locate(Math.min(a, b))} and ${this.#locate(Math.max(a, b))}`;
    const order = this.#order;
    let size = Math.min(1, order.length);
    let closest = { bit: -1, previous: 0, record: 0 };
    for (const record of order.subarray(1)) {
      const previous = order[size - 1] as number;
      const bit = this.#firstDifference(previous, record);
      if (bit === 8 * PLACE_AT) continue;
      if (bit >= 8 * VALUE_AT) {
        const message = `${both(previous, record)} give one key two different values`;
        throw new ZkraftError('invalid_entry', message, { field: 'entries', remedy: 'keep only one of them' });
      }
      if (bit > closest.bit) closest = { bit, previous, record };
      order[size] = record;
      size += 1;
    }
    if (closest.bit >= depth - 1) throw collision(both(closest.previous, closest.record), closest.bit, depth);
    this.repeated = order.length - size;
    this.#order = order.subarray(0, size);
  }
}

const offsetOf = (record: number): number => (record % BLOCK_RECORDS) * RECORD_BYTES;

/** Returns the error for two keys, at the named `places`, whose first difference is in `bit`. */
export function collision(places: string, bit: number, depth: number): ZkraftError {
  const remedy =
    bit + 2 > SPARSE_DEPTH_MAX
      ? 'no depth can, so hash the keys first'
      : `use a depth of at least ${bit + 2} (161 separates all addresses, and 254 all hashes)`;
  const message = `a tree of depth ${depth} cannot separate the keys of ${places}, which are equal in their low ${depth - 1} bits`;
  return new ZkraftError('key_collision', message, { field: 'entries', remedy });
}

/** Returns a depth at which no key of the same kind as one of `bits` bits can collide: an address, a hash or a small number. */
export const fittingDepth = (bits: number): number => (bits > 160 ? SPARSE_DEPTH_MAX : bits > 128 ? 161 : bits + 1);

export function checkEntryCount(count: number, field = 'entries'): void {
  if (count <= SPARSE_ENTRIES_MAX) return;
  const message = `a sparse tree holds at most ${SPARSE_ENTRIES_MAX} entries, but would get at least ${count}`;
  const remedy = 'delete entries, or divide them among several trees';
  throw new ZkraftError('tree_full', message, { field, remedy });
}

function openIterable(source: EntrySource): OpenEntries {
  if (!(Symbol.iterator in Object(source) || Symbol.asyncIterator in Object(source)) || typeof source === 'string') {
    const message = 'entries must be an array or another iterable of {key, value} objects, or an EntryFile';
    throw new ZkraftError('invalid_entry', message, { field: 'entries' });
  }
  const locate = (place: number): string => `entries[${place}]`;
  async function* batches(): ReturnType<OpenEntries['batches']> {
    const batch = [];
    let place = 0;
    for await (const item of source as Exclude<EntrySource, EntryReader>) {
      for (const entry of (Array.isArray(item) ? item : [item]) as (Entry | undefined)[]) {
        const key = parseTreeValue(entry?.key, `${locate(place)}.key`, 'invalid_entry');
        const value = parseTreeValue(
          entry?.value === undefined ? 1n : entry.value,
          `${locate(place)}.value`,
          'invalid_entry',
        );
        batch.push({ key, value, place });
        place += 1;
        if (batch.length === BLOCK_RECORDS) yield batch.splice(0);
      }
    }
    yield batch;
  }
  return { batches, locate };
}
