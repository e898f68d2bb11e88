/**
 * An index from a leaf's value to the pages that hold it, for every retained version of a tree.
 *
 * Each value has a keyed 42-bit tag. A row covers one bucket (10 bits of the tag) of one segment (2^11 consecutive
 * pages of leaves), and holds sorted 6-byte entries: the other 32 bits of the tag, then the page's position in the
 * segment. The rows are versioned as pages with negative IDs. A segment has at most 768 KiB of rows, and equal leaves
 * of one page share an entry. The zero value is not indexed.
 */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import { ELEMENT_BYTES, packElements, TREE_LEAVES_MAX, toBytesBE, ZkraftError } from '../../common/index.ts';
import { PAGE_LEAVES, type PageReader, readLeaves, type TreeChange, zeroValueOf } from '../../prover/internal.ts';
import type { DataKey } from '../encryption.ts';
import { raw, sql } from '../sql.ts';
import { type KeyedHasher, keyedHasher, MAC_BYTES } from './keyed-hashes.ts';
import { checkPageFormat, isRetained, newestRow, PAGE_FORMAT, type VersionPages } from './pages.ts';
import type { StoredTree } from './types.ts';

const BUCKETS = 1_024;
const ALL_BUCKETS: readonly number[] = Array.from({ length: BUCKETS }, (_, bucket) => bucket);
const SEGMENT_PAGES = 2 ** 11;
const SEGMENT_LEAVES = SEGMENT_PAGES * PAGE_LEAVES;
const TAG_BYTES = 4;
const ENTRY_BYTES = TAG_BYTES + 2;
/** The fixed cost of reading a row, as a number of bytes that take as long. */
const ROW_COST_BYTES = 256;
/** More than the length of any row, so that one number can give a segment and an offset in its row. */
const ROW_SPAN = 2 ** 20;
/** A search meets a false match with a probability below 2^-14, so this many mean that the index is damaged. */
const FALSE_MATCHES_MAX = 16;
/** Number of pages that one round of a search reads, unless it searches for more values than that. */
const ROUND_PAGES = 128;
/** Number of pages that a loop handles in one turn of the event loop. */
const PAGES_PER_TURN = 64;

/** Where a tag occurs in the index. All columns are null if it does not occur. */
type MatchColumns = { segment: number; format: Buffer; offset: number; entries: Buffer } | { segment: null };

/** An entry with its bucket, as a 53-bit number: the bucket, the rest of the tag, and the page's position. */
type Entry = number;
const BUCKET_SPAN = 2 ** 32 * SEGMENT_PAGES;
const bucketOf = (entry: Entry): number => Math.floor(entry / BUCKET_SPAN);
const tagOf = (entry: Entry): number => Math.floor(entry / SEGMENT_PAGES) | 0;
const rowId = (segment: number, bucket: number): number => -1 - segment * BUCKETS - bucket;
/** Returns the buckets of the index rows among the IDs of pages. */
const bucketsIn = (ids: readonly number[]): number[] => [
  ...new Set(ids.filter((id) => id < 0).map((id) => (-1 - id) % BUCKETS)),
];

/** An entry of any segment of a known bucket, as a 50-bit number: the rest of the tag, and the ID of the page. */
const PAGE_SPAN = TREE_LEAVES_MAX / PAGE_LEAVES;
const tagIn = (entry: number | undefined): number => Math.floor((entry as number) / PAGE_SPAN);

export interface SearchLimits {
  /** Maximum number of positions for each value. The search returns the lowest ones. */
  readonly eachMax: number;
  /** Number of positions of all values together after which the search looks only for the first of each value. */
  readonly totalMax?: number;
}

/** The state of the search for one value. */
interface Search {
  readonly value: Uint8Array;
  readonly entry: Entry;
  readonly positions: number[];
  /** The address at which the search continues: a segment and an offset in its row. */
  start: number;
  falseMatches: number;
}

/** Searches the index of one version, or writes the index of the next version. */
export class LookupIndex {
  readonly #pages: VersionPages;
  readonly #read: PageReader;
  readonly #tree: StoredTree;
  readonly #macs: KeyedHasher;
  readonly #zero: Uint8Array;

  /** A search reads the pages of leaves with `read`. */
  constructor(pages: VersionPages, key: DataKey, tree: StoredTree, read = pages.read) {
    this.#read = read;
    this.#pages = pages;
    this.#tree = tree;
    this.#macs = keyedHasher(key, 'tree lookup');
    this.#zero = toBytesBE(zeroValueOf(tree.shape));
  }

  /** Adds packed leaves at the end of the tree. */
  async append(leaves: Uint8Array): Promise<void> {
    const start = this.#tree.size;
    const end = start + leaves.length / ELEMENT_BYTES;
    for (let from = start; from < end; ) {
      const segment = Math.floor(from / SEGMENT_LEAVES);
      const to = Math.min(end, (segment + 1) * SEGMENT_LEAVES);
      const part = leaves.subarray((from - start) * ELEMENT_BYTES, (to - start) * ELEMENT_BYTES);
      await this.#rewrite(segment, this.#entries(part, from), [], () => false);
      from = to;
    }
  }

  /** Applies the differences between the pages that an update has rewritten and their predecessors. */
  async update({ pages }: TreeChange): Promise<void> {
    const segments = new Map<number, { added: Entry[]; removed: Set<Entry> }>();
    for (const [i, page] of [...pages.keys()].entries()) {
      // The ID of a page of leaves is its position. All other pages have larger IDs.
      if (page * PAGE_LEAVES >= this.#tree.size) continue;
      const entriesIn = async (read: PageReader) =>
        new Set(this.#entries(await this.#leavesOf(page, read), page * PAGE_LEAVES));
      const before = await entriesIn(this.#pages.read);
      const after = await entriesIn(async () => pages);
      const segment = Math.floor(page / SEGMENT_PAGES);
      const changes = segments.get(segment) ?? { added: [], removed: new Set() };
      for (const entry of after) if (!before.has(entry)) changes.added.push(entry);
      for (const entry of before) if (!after.has(entry)) changes.removed.add(entry);
      segments.set(segment, changes);
      if ((i + 1) % PAGES_PER_TURN === 0) await yieldToEventLoop();
    }
    for (const [segment, { added, removed }] of segments) {
      await this.#rewrite(segment, added, Array.from(removed, bucketOf), (entry) => removed.has(entry));
    }
  }

  /** Removes the leaves from the index `size` on. It reads only the page of leaves in which the tree now ends. */
  async truncate(size: number): Promise<void> {
    const page = Math.floor(size / PAGE_LEAVES);
    const start = page * PAGE_LEAVES;
    const kept = this.#entries(await readLeaves(this.#tree, start, size, this.#pages.read), start);
    for (let segment = Math.floor(page / SEGMENT_PAGES); segment * SEGMENT_LEAVES < this.#tree.size; segment++) {
      const isRemoved = (entry: Entry): boolean => segment * SEGMENT_PAGES + (entry % SEGMENT_PAGES) >= page;
      await this.#rewrite(segment, kept.splice(0), ALL_BUCKETS, isRemoved);
    }
  }

  /**
   * Returns the positions of each value in ascending order. Equal values share one list, and the zero value has no
   * position. Each statement searches for all values at once.
   */
  async find(values: readonly bigint[], { eachMax, totalMax = Infinity }: SearchLimits): Promise<number[][]> {
    const wanted = values.filter((value) => value !== zeroValueOf(this.#tree.shape));
    const entries = this.#entries(packElements(wanted), 0);
    // V8 hashes only the low 64 bits of a bigint, which a client could make equal.
    const searches = new Map<string, Search>();
    for (const [i, value] of wanted.entries()) {
      const search = { value: toBytesBE(value), entry: entries[i] as Entry, positions: [], start: 0, falseMatches: 0 };
      searches.set(value.toString(16), search);
    }
    let total = 0;
    const needsMore = ({ positions }: Search): boolean => positions.length < (total < totalMax ? eachMax : 1);
    for (let open = [...searches.values()]; open.length > 0; ) {
      const candidates = await this.#nextPages(open, Math.min(eachMax, Math.ceil(ROUND_PAGES / open.length)));
      const exists = (page: number): boolean => page * PAGE_LEAVES < this.#tree.size;
      const pages = await this.#read([...new Set(candidates.map(({ page }) => page))].filter(exists));
      for (const [i, { search, page }] of candidates.entries()) {
        const leaves = exists(page) ? await this.#leavesOf(page, async () => pages) : new Uint8Array();
        const matches = indicesOf(leaves, search.value);
        if (matches.length === 0) countFalseMatch(search);
        for (const at of matches) {
          if (!needsMore(search)) break;
          search.positions.push(page * PAGE_LEAVES + at);
          total += 1;
        }
        if ((i + 1) % PAGES_PER_TURN === 0) await yieldToEventLoop();
      }
      open = [...new Set(candidates.map(({ search }) => search))].filter(needsMore);
    }
    return values.map((value) => searches.get(value.toString(16))?.positions ?? []);
  }

  /**
   * Yields those of the `written` pages of leaves that may hold a member which has another position too. A page that has
   * gained such a member is always among them. The cost is at most two readings of these pages and one of the written buckets.
   */
  async *pagesWithRepeats(written: readonly number[]): AsyncGenerator<number, void> {
    const { size, memberCount } = this.#tree;
    const leafPages = written.filter((id) => id >= 0 && id * PAGE_LEAVES < size);
    const buckets = bucketsIn(written);
    // Only the whole index can show that no page needs to be read, so read the rest of it if that is less than the pages.
    const restBytes = (1 - buckets.length / BUCKETS) * size * ENTRY_BYTES + (BUCKETS - buckets.length) * ROW_COST_BYTES;
    const readsAll = restBytes < leafPages.length * PAGE_LEAVES * ELEMENT_BYTES;
    const sharing = new Set<number>();
    let entryCount = 0;
    for await (const entries of this.#buckets(readsAll ? ALL_BUCKETS : buckets)) {
      entryCount += entries.length;
      for (let i = 1; i < entries.length; i++) {
        if (tagIn(entries[i]) !== tagIn(entries[i - 1])) continue;
        sharing.add((entries[i] as number) % PAGE_SPAN).add((entries[i - 1] as number) % PAGE_SPAN);
      }
    }
    // Equal leaves of one page share an entry, so only the page shows them, unless there is an entry for every member.
    const ids = leafPages.filter((id) => entryCount !== memberCount || sharing.has(id));
    for (let at = 0; at < ids.length; at += ROUND_PAGES) {
      const pages = await this.#read(ids.slice(at, at + ROUND_PAGES));
      for (const page of pages.keys()) {
        const entries = this.#entries(await this.#leavesOf(page, async () => pages), 0);
        if (sharing.has(page) || new Set(entries).size < entries.length) yield page;
      }
    }
  }

  /**
   * Counts the members of this version that `other` lacks, by their tags. `written` lists the pages that may differ. A member
   * is missed if `other` has its tag by chance, which in a tree of n leaves has the probability n / 2^42.
   */
  async countAbsentFrom(other: LookupIndex, written: readonly number[]): Promise<number> {
    const buckets = bucketsIn(written);
    const othersBuckets = other.#buckets(buckets);
    let count = 0;
    for await (const entries of this.#buckets(buckets)) {
      const others = (await othersBuckets.next()).value as Float64Array;
      for (let i = 0, at = 0; i < entries.length; i++) {
        const tag = tagIn(entries[i]);
        while (tagIn(others[at]) < tag) at += 1;
        if (tag !== tagIn(others[at]) && tag !== tagIn(entries[i - 1])) count += 1;
      }
    }
    return count;
  }

  /** Yields the entries of each bucket in all segments, sorted by their tags. */
  async *#buckets(buckets: readonly number[]): AsyncGenerator<Float64Array, void> {
    const segments = Array.from({ length: Math.ceil(this.#tree.size / SEGMENT_LEAVES) }, (_, segment) => segment);
    const groupSize = Math.floor(BUCKETS / Math.max(1, segments.length));
    for (let from = 0; from < buckets.length; from += groupSize) {
      const group = buckets.slice(from, from + groupSize).map((bucket) => segments.map((it) => rowId(it, bucket)));
      const contents = await this.#pages.readPlain(group.flat());
      for (const ids of group) {
        const rows = ids.map((id) => contents.get(id) as Buffer);
        const entries = new Float64Array(rows.reduce((sum, row) => sum + row.length / ENTRY_BYTES, 0));
        let end = 0;
        for (const [segment, row] of rows.entries()) {
          for (let at = 0; at < row.length; at += ENTRY_BYTES) {
            entries[end++] =
              row.readUInt32BE(at) * PAGE_SPAN + segment * SEGMENT_PAGES + row.readUInt16BE(at + TAG_BYTES);
          }
        }
        yield entries.sort();
      }
    }
  }

  /** Advances each search to the next pages that the index lists for its tag, which are at most `pagesMax`. */
  async #nextPages(searches: readonly Search[], pagesMax: number): Promise<{ search: Search; page: number }[]> {
    const buckets = searches.map(({ entry }) => bucketOf(entry));
    const tags = searches.map(({ entry }) => tagOf(entry));
    const starts = searches.map(({ start }) => start);
    const lastSegment = Math.floor(this.#tree.size / SEGMENT_LEAVES);
    const bytesMax = pagesMax * ENTRY_BYTES;
    // Find the first occurrence of each tag in its bucket, from the address `start` on. Only `bytesMax` bytes from there
    // on leave the database, whatever the size of the row. A row of another format also ends the search.
    const matches = await this.#pages.select(sql<MatchColumns>`
      SELECT match.* FROM unnest(${buckets}::int[], ${tags}::int[], ${starts}::int[])
        WITH ORDINALITY AS wanted (bucket, tag, start, n)
      LEFT JOIN LATERAL (
        SELECT segment, format, skipped + at - 2 AS offset, substring(content FROM skipped + at FOR ${bytesMax}) AS entries
        FROM generate_series(start / ${raw(ROW_SPAN)}, ${lastSegment}) WITH ORDINALITY AS segments (segment, n),
          LATERAL ${newestRow(sql`-1 - segment * ${raw(BUCKETS)} - bucket`, this.#pages.at)} p,
          substring(content FOR 1) AS format,
          greatest(1, 1 + start - segment * ${raw(ROW_SPAN)}) AS skipped,
          position(int4send(tag) IN substring(content FROM skipped + 1)) AS at
        WHERE at > 0 OR format NOT IN ('', set_byte('0', 0, ${raw(PAGE_FORMAT)})) ORDER BY segments.n LIMIT 1
      ) match ON true
      WHERE ${isRetained(this.#pages.at)} ORDER BY wanted.n`);
    const candidates: { search: Search; page: number }[] = [];
    for (const [i, search] of searches.entries()) {
      const match = matches[i] as MatchColumns;
      if (match.segment === null) continue;
      const { segment, format, offset, entries } = match;
      checkPageFormat(format);
      search.start = segment * ROW_SPAN + offset + 1;
      // The tag's bytes can also occur across two entries.
      if (offset % ENTRY_BYTES !== 0) {
        candidates.push({ search, page: Infinity });
        continue;
      }
      // A row is sorted, so the entries of one tag follow each other.
      for (let at = 0; at < entries.length && entries.readInt32BE(at) === tagOf(search.entry); at += ENTRY_BYTES) {
        candidates.push({ search, page: segment * SEGMENT_PAGES + entries.readUInt16BE(at + TAG_BYTES) });
        search.start = segment * ROW_SPAN + offset + at + 1;
      }
    }
    return candidates;
  }

  #leavesOf(page: number, read: PageReader): Promise<Uint8Array> {
    return readLeaves(this.#tree, page * PAGE_LEAVES, Math.min(this.#tree.size, (page + 1) * PAGE_LEAVES), read);
  }

  /** Writes the next version of those rows of a segment that gain or lose an entry. Only `losing` buckets lose any. */
  async #rewrite(
    segment: number,
    added: readonly Entry[],
    losing: readonly number[],
    isRemoved: (entry: Entry) => boolean,
  ): Promise<void> {
    await yieldToEventLoop();
    const buckets = new Map<number, Entry[]>();
    for (const bucket of losing) buckets.set(bucket, []);
    for (const entry of added) {
      const entries = buckets.get(bucketOf(entry));
      if (entries) entries.push(entry);
      else buckets.set(bucketOf(entry), [entry]);
    }
    const rows = await this.#pages.readPlain([...buckets.keys()].map((bucket) => rowId(segment, bucket)));
    for (const [bucket, entries] of buckets) {
      const old = rows.get(rowId(segment, bucket)) as Buffer;
      for (let at = 0; at < old.length; at += ENTRY_BYTES) {
        const entry = bucket * BUCKET_SPAN + old.readUInt32BE(at) * SEGMENT_PAGES + old.readUInt16BE(at + TAG_BYTES);
        if (!isRemoved(entry)) entries.push(entry);
      }
      const row = Buffer.alloc(entries.length * ENTRY_BYTES);
      let end = 0;
      let previous = -1;
      for (const entry of new Float64Array(entries).sort()) {
        if (entry !== previous) end = row.writeUInt16BE(entry % SEGMENT_PAGES, row.writeInt32BE(tagOf(entry), end));
        previous = entry;
      }
      if (old.equals(row.subarray(0, end))) rows.delete(rowId(segment, bucket));
      else rows.set(rowId(segment, bucket), row.subarray(0, end));
    }
    await this.#pages.writePlain(rows);
  }

  /** Returns the entries of the packed leaves other than the zero value. The first leaf has the index `start`. */
  #entries(leaves: Uint8Array, start: number): Entry[] {
    const macs = this.#macs(leaves);
    const entries: Entry[] = [];
    for (let i = 0; i < leaves.length / ELEMENT_BYTES; i++) {
      if (holds(leaves, i, this.#zero)) continue;
      const bucket = macs.readUInt16BE(i * MAC_BYTES + TAG_BYTES) % BUCKETS;
      const page = Math.floor((start + i) / PAGE_LEAVES) % SEGMENT_PAGES;
      entries.push(bucket * BUCKET_SPAN + macs.readUInt32BE(i * MAC_BYTES) * SEGMENT_PAGES + page);
    }
    return entries;
  }
}

/** Whether leaf `i` of the packed leaves equals `value`. */
export function holds(leaves: Uint8Array, i: number, value: Uint8Array): boolean {
  for (let k = ELEMENT_BYTES - 1; k >= 0; k--) if (leaves[i * ELEMENT_BYTES + k] !== value[k]) return false;
  return true;
}

function indicesOf(leaves: Uint8Array, value: Uint8Array): number[] {
  const indices: number[] = [];
  for (let i = 0; i < leaves.length / ELEMENT_BYTES; i++) if (holds(leaves, i, value)) indices.push(i);
  return indices;
}

function countFalseMatch(search: Search): void {
  search.falseMatches += 1;
  if (search.falseMatches < FALSE_MATCHES_MAX) return;
  const remedy = 'restore the database from a backup';
  throw new ZkraftError('data_corrupt', 'the lookup index of the tree is damaged', { remedy });
}
