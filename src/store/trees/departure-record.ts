/**
 * The record of what has left a tree, in `tree_departures`. See "Departures" in docs/design/trees.md.
 *
 * A value is a leaf, a key, or a key with its value. Its keyed hash selects one of 4,096 buckets and gives a tag of 47 bits.
 * After a format byte, each row is a list of 6-byte numbers:
 *
 * - A row with a negative ID is a bucket, with the sorted tags of the values that have lost a place in the tree.
 * - Any other row has the ID of a page of leaves, and for each index in that page `NOBODY`, `SEVERAL`, or the tag of the
 *   only member that has left that index.
 */
import { ELEMENT_BYTES, packElements } from '../../common/index.ts';
import { PAGE_LEAVES, type SparseEntry } from '../../prover/internal.ts';
import { checkFormat, type DataKey } from '../encryption.ts';
import { type Run, sql } from '../sql.ts';
import { type KeyedHasher, keyedHasher, MAC_BYTES } from './keyed-hashes.ts';
import { slicesOf, unnestRows } from './pages.ts';
import type { StoredTree } from './types.ts';

const FORMAT = 1;
const BUCKETS = 4_096;
const TAG_BYTES = 6;
/** Tags are below this, so that one number can hold a tag and an index within a page. */
const TAG_SPAN = 2 ** 47;
const NOBODY = 0;
const SEVERAL = 1;
/** Maximum rows per statement. After 2^24 departures, that many buckets have 6 MiB. */
const STATEMENT_ROWS_MAX = 256;
/** Number of tags, of 8 bytes each, that wait in memory. Each time that they are stored, most buckets are rewritten. */
const PENDING_TAGS_MAX = 2 ** 21;

/** What one version has and the next lacks: packed members with the indices that they have lost, or keys and entries. */
export type Departures =
  | { readonly leaves: Uint8Array; readonly indices: readonly number[] }
  | { readonly keys: readonly bigint[]; readonly entries: readonly SparseEntry[] };

const tagOf = (macs: Buffer, i: number): number =>
  Math.max(SEVERAL + 1, macs.readUIntBE(i * MAC_BYTES, TAG_BYTES) % TAG_SPAN);
const bucketOf = (macs: Buffer, i: number): number => -1 - (macs.readUInt16BE(i * MAC_BYTES + TAG_BYTES) % BUCKETS);
const packEntries = (entries: readonly SparseEntry[]) =>
  packElements(entries.flatMap(({ key, value }) => [key, value]));

/** Reads and extends the record of a tree that the transaction has locked. */
export class DepartureRecord {
  readonly #run: Run;
  readonly #treeId: string;
  readonly #isEmpty: boolean;
  readonly #hashElements: KeyedHasher;
  readonly #hashEntries: KeyedHasher;

  constructor(run: Run, key: DataKey, { id, departureBytes }: StoredTree) {
    this.#run = run;
    this.#treeId = id;
    this.#isEmpty = departureBytes === 0;
    this.#hashElements = keyedHasher(key, 'departed member');
    this.#hashEntries = keyedHasher(key, 'departed entry', 2 * ELEMENT_BYTES);
  }

  /** Returns the positions of those packed leaves or keys that have ever lost a place in the tree. */
  async findElements(elements: Uint8Array): Promise<number[]> {
    return this.#isEmpty ? [] : await this.#find(this.#hashElements(elements));
  }

  /** Returns the positions of those entries that have ever been replaced or deleted. */
  async findEntries(entries: readonly SparseEntry[]): Promise<number[]> {
    return this.#isEmpty ? [] : await this.#find(this.#hashEntries(packEntries(entries)));
  }

  /** Returns the positions of those packed leaves whose index has lost another member. A leaf without an index is skipped. */
  async findReused(leaves: Uint8Array, indexOf: (position: number) => number | undefined): Promise<number[]> {
    if (this.#isEmpty) return [];
    const macs = this.#hashElements(leaves);
    const pageOf = (i: number): number | undefined => {
      const index = indexOf(i);
      return index === undefined ? undefined : Math.floor(index / PAGE_LEAVES);
    };
    return await this.#search(macs.length / MAC_BYTES, pageOf, (row, i) => {
      const former = row.readUIntBE(((indexOf(i) as number) % PAGE_LEAVES) * TAG_BYTES, TAG_BYTES);
      return former !== NOBODY && former !== tagOf(macs, i);
    });
  }

  /** Records departures in bounded memory, and returns the bytes by which the record has grown. */
  async add(batches: AsyncIterable<Departures>): Promise<number> {
    const pending = new Map<number, number[]>();
    let count = 0;
    let addedBytes = 0;
    const addTags = (macs: Buffer, indices: readonly number[] = []): void => {
      for (let i = 0; i < macs.length / MAC_BYTES; i++) push(pending, bucketOf(macs, i), tagOf(macs, i));
      for (const [i, index] of indices.entries())
        push(pending, Math.floor(index / PAGE_LEAVES), (index % PAGE_LEAVES) * TAG_SPAN + tagOf(macs, i));
      count += macs.length / MAC_BYTES + indices.length;
    };
    for await (const batch of batches) {
      if ('leaves' in batch) {
        addTags(this.#hashElements(batch.leaves), batch.indices);
      } else {
        addTags(this.#hashElements(packElements(batch.keys)));
        addTags(this.#hashEntries(packEntries(batch.entries)));
      }
      if (count < PENDING_TAGS_MAX) continue;
      addedBytes += await this.#store(pending);
      pending.clear();
      count = 0;
    }
    return addedBytes + (await this.#store(pending));
  }

  #find(macs: Buffer): Promise<number[]> {
    return this.#search(
      macs.length / MAC_BYTES,
      (i) => bucketOf(macs, i),
      (row, i) => includes(row, tagOf(macs, i)),
    );
  }

  /** Returns the positions below `count` whose row exists and `matches`. */
  async #search(
    count: number,
    rowOf: (position: number) => number | undefined,
    matches: (row: Buffer, position: number) => boolean,
  ): Promise<number[]> {
    const positions = new Map<number, number[]>();
    for (let i = 0; i < count; i++) {
      const id = rowOf(i);
      if (id !== undefined) push(positions, id, i);
    }
    const found: number[] = [];
    for (const ids of slicesOf([...positions.keys()], STATEMENT_ROWS_MAX)) {
      for (const [id, row] of await this.#read(ids))
        for (const i of positions.get(id) as number[]) if (matches(row, i)) found.push(i);
    }
    // Neighbours in a list are often neighbours in the tree, which the caller reads next.
    return [...Int32Array.from(found).sort()];
  }

  /** Returns the rows that exist, without their format bytes. */
  async #read(ids: readonly number[]): Promise<Map<number, Buffer>> {
    const rows = await this.#run(sql<{ row_id: number; content: Buffer }>`
      SELECT row_id, content FROM tree_departures WHERE tree_id = ${this.#treeId} AND row_id = ANY (${ids}::int[])`);
    for (const { content } of rows) checkFormat("the record of a tree's departures", content, FORMAT);
    return new Map(rows.map(({ row_id, content }) => [row_id, content.subarray(1)]));
  }

  async #store(pending: ReadonlyMap<number, readonly number[]>): Promise<number> {
    let addedBytes = 0;
    for (const ids of slicesOf([...pending.keys()], STATEMENT_ROWS_MAX)) {
      const stored = await this.#read(ids);
      const rows = new Map<number, Buffer>();
      for (const id of ids) {
        const old = stored.get(id);
        const row = (id < 0 ? extendBucket : extendPage)(pending.get(id) as number[], old);
        if (old?.equals(row)) continue;
        rows.set(id, row);
        addedBytes += old ? row.length - old.length : 1 + row.length;
      }
      if (rows.size === 0) continue;
      await this.#run(sql`
        INSERT INTO tree_departures (tree_id, row_id, content) SELECT ${this.#treeId}, id, content FROM ${unnestRows(rows, FORMAT)}
        ON CONFLICT (tree_id, row_id) DO UPDATE SET content = excluded.content`);
    }
    return addedBytes;
  }
}

function push(lists: Map<number, number[]>, id: number, item: number): void {
  const list = lists.get(id);
  if (list) list.push(item);
  else lists.set(id, [item]);
}

function includes(bucket: Buffer, tag: number): boolean {
  for (let low = 0, high = bucket.length / TAG_BYTES; low < high; ) {
    const middle = (low + high) >> 1;
    const stored = bucket.readUIntBE(middle * TAG_BYTES, TAG_BYTES);
    if (stored === tag) return true;
    if (stored < tag) low = middle + 1;
    else high = middle;
  }
  return false;
}

function extendBucket(added: readonly number[], old: Buffer = Buffer.alloc(0)): Buffer {
  const tags = new Float64Array(added.length + old.length / TAG_BYTES);
  tags.set(added);
  for (let i = added.length, at = 0; i < tags.length; i++, at += TAG_BYTES) tags[i] = old.readUIntBE(at, TAG_BYTES);
  const row = Buffer.alloc(tags.length * TAG_BYTES);
  let end = 0;
  let previous = NOBODY;
  for (const tag of tags.sort()) {
    if (tag !== previous) end = row.writeUIntBE(tag, end, TAG_BYTES);
    previous = tag;
  }
  return row.subarray(0, end);
}

function extendPage(added: readonly number[], old?: Buffer): Buffer {
  const row = Buffer.alloc(PAGE_LEAVES * TAG_BYTES);
  old?.copy(row);
  for (const item of added) {
    const at = Math.floor(item / TAG_SPAN) * TAG_BYTES;
    const tag = item % TAG_SPAN;
    const former = row.readUIntBE(at, TAG_BYTES);
    row.writeUIntBE(former === NOBODY || former === tag ? tag : SEVERAL, at, TAG_BYTES);
  }
  return row;
}
