/**
 * The storage format of sparse trees. Databases store trees in this format, so a format change requires a migration.
 *
 * Only entries and *branches*, the nodes with two non-empty children, are stored. The nodes with one empty child between
 * a branch and the branch above it are implied, so the size of a tree does not depend on the prefixes of its keys. Each
 * stored node is a record, and all numbers are little-endian:
 *
 *     entry:   255 (1 byte), hash (32), key (32), value (32)
 *     branch:  level (1), hash (32), the low `level` bits of its keys (0 to 32), count (4), rank (1), weight (1), link (4)
 *
 * The records of a branch's two children either follow it, or form a page of their own. `link` is their length in the
 * first case, and the ID of the page in the second. Page 0 holds the next unused page ID (4 bytes) and the top record. An
 * empty tree has no pages.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ELEMENT_BYTES, ZkraftError } from '../../common/core/index.ts';
import { damagedPage, type PageReader } from './paged-tree.ts';
import type { PageId } from './pages.ts';

/** The `level` of an entry, which is more than the number of bits in a key. */
export const ENTRY_LEVEL = 255;
export const KEY_AT = 1 + ELEMENT_BYTES;
export const VALUE_AT = KEY_AT + ELEMENT_BYTES;
export const ENTRY_BYTES = VALUE_AT + ELEMENT_BYTES;
const BRANCH_FIELDS_BYTES = 10;
const COUNTER_BYTES = 4;
const PAGE_ID_MAX = 2 ** 31 - 1;
/** Maximum number of entries and links to other pages in a page, which then has about 4.5 KiB. */
const WEIGHT_MAX = 32;
/** Estimated memory for a decoded node, and for its replacement in a change. */
const NODE_BYTES = 256;
/** Number of small steps, such as visiting a node, that an operation takes in one iteration of the event loop. */
const STEPS_PER_TURN = 4_096;

/** Receives the estimated memory that an operation now uses, in bytes. It can throw to end the operation. */
export type MemoryMeter = (bytes: number) => void;

/** An entry or a branch. Nodes belong to one operation, which may modify them, but never their `bytes`. */
export class SparseNode {
  /** The bit of the keys that selects a branch's child, or `ENTRY_LEVEL`. */
  level: number;
  /** A buffer with the node's record at the offset `at`. A new branch uses a record below it, which has its key bits. */
  readonly bytes: Buffer;
  readonly at: number;
  /** The level just below the parent branch, at which the node's hash applies. Undefined until a new node has a parent. */
  top: number | undefined;
  /** A buffer with the hash at level `top`, at the offset `hashAt`. It is that of the record until a new hash is due. */
  hashBytes: Uint8Array;
  hashAt: number;
  /** Number of entries in the subtree. */
  count = 1;
  /** Largest number of links on a path from the node downwards, as it was when the pages below were written. */
  rank = 0;
  /** Number of entries and links that the node adds to its page. It is 1 for a branch whose children form a page. */
  weight = 1;
  /** The page of a branch's children, or 0 if they follow the branch or their page has no ID yet. */
  page: PageId = 0;
  /** Length of the records of a branch's children. Unknown if they are in a page that was written earlier. */
  length = 0;
  /** The children, once they are needed. The left child has 0 at bit `level` of its keys. */
  children: readonly [SparseNode, SparseNode] | undefined;

  constructor(bytes: Buffer, at: number, top?: number) {
    this.bytes = bytes;
    this.at = at;
    this.top = top;
    this.hashBytes = bytes;
    this.hashAt = at + 1;
    this.level = bytes[at] as number;
  }

  get isEntry(): boolean {
    return this.level === ENTRY_LEVEL;
  }

  /** Returns a bit of the node's keys. For a branch, `index` must be below `level`. */
  bit(index: number): number {
    return ((this.bytes[this.at + KEY_AT + (index >> 3)] as number) >> (index & 7)) & 1;
  }

  /** Returns the lowest bit in [from, to) at which the keys of two nodes differ, or `to`. The lower bits must be equal. */
  firstDifference({ bytes, at }: SparseNode, from: number, to: number): number {
    for (let i = from >> 3; 8 * i < to; i++) {
      const difference = (this.bytes[this.at + KEY_AT + i] as number) ^ (bytes[at + KEY_AT + i] as number);
      if (difference !== 0) return Math.min(to, 8 * i + 31 - Math.clz32(difference & -difference));
    }
    return to;
  }

  /** Returns a view of an entry's key or value, given its offset in the record. */
  element(offset: number): Buffer {
    return this.bytes.subarray(this.at + offset, this.at + offset + ELEMENT_BYTES);
  }

  /** Returns the hash at level `top`. */
  topHash(): Uint8Array {
    return this.hashBytes.subarray(this.hashAt, this.hashAt + ELEMENT_BYTES);
  }
}

/** Copies a few bytes. The built-in methods would allocate a view, which costs more than the loop. */
export function copyBytes(source: Uint8Array, from: number, target: Uint8Array, at: number, length = ELEMENT_BYTES) {
  for (let i = 0; i < length; i++) target[at + i] = source[from + i] as number;
}

const headBytes = ({ level, isEntry }: SparseNode): number =>
  isEntry ? ENTRY_BYTES : KEY_AT + Math.ceil(level / 8) + BRANCH_FIELDS_BYTES;

const recordBytes = (node: SparseNode): number => headBytes(node) + (node.weight > 1 ? node.length : 0);

function decode(bytes: Buffer, at: number, top: number): SparseNode {
  const node = new SparseNode(bytes, at, top);
  if (node.isEntry) return node;
  const fields = at + headBytes(node) - BRANCH_FIELDS_BYTES;
  node.count = bytes.readUInt32LE(fields);
  node.rank = bytes[fields + 4] as number;
  node.weight = bytes[fields + 5] as number;
  node[node.weight === 1 ? 'page' : 'length'] = bytes.readUInt32LE(fields + 6);
  return node;
}

/** Yields the entries in a page. Its records follow each other without gaps, so this needs no other page. */
export function* entriesIn(id: PageId, page: Uint8Array): Generator<SparseNode, void> {
  const bytes = Buffer.from(page.buffer, page.byteOffset, page.length);
  for (let at = id === 0 ? COUNTER_BYTES : 0; at < bytes.length; ) {
    const node = new SparseNode(bytes, at);
    if (node.isEntry) yield node;
    at += headBytes(node);
  }
}

/** Writes a node's record, and those below it in the same page. Returns the offset of their end. */
function encode(node: SparseNode, target: Buffer, at: number): number {
  const end = at + headBytes(node);
  copyBytes(node.bytes, node.at + KEY_AT, target, at + KEY_AT, end - at - KEY_AT);
  target[at] = node.level;
  copyBytes(node.hashBytes, node.hashAt, target, at + 1);
  if (node.isEntry) return end;
  const fields = end - BRANCH_FIELDS_BYTES;
  target.writeUInt32LE(node.count, fields);
  target[fields + 4] = node.rank;
  target[fields + 5] = node.weight;
  target.writeUInt32LE(node.weight === 1 ? node.page : node.length, fields + 6);
  return node.weight === 1 ? end : encodeChildren(node, target, end);
}

function encodeChildren(node: SparseNode, target: Buffer, at: number): number {
  if (node.children) return encode(node.children[1], target, encode(node.children[0], target, at));
  const from = node.at + headBytes(node);
  return at + node.bytes.copy(target, at, from, from + node.length);
}

/** The nodes of one tree version that one operation has read, and the pages that its change adds and removes. */
export class SparsePages {
  /** The highest stored node, or undefined if the tree is empty. */
  top: SparseNode | undefined;
  readonly #read: PageReader;
  readonly #meter: MemoryMeter | undefined;
  #bytes = 0;
  #nextId = 1;
  #steps = 0;
  /** The pages whose branch was replaced. */
  readonly #freed: PageId[] = [];
  /** The branches whose children need a new page. */
  readonly #sealed: SparseNode[] = [];

  /** Reads page 0 of a tree with `size` entries. `meter` follows the pages and nodes that have been read. */
  static async open(size: number, read: PageReader, meter?: MemoryMeter): Promise<SparsePages> {
    const pages = new SparsePages(read, meter);
    if (size === 0) return pages;
    const page = pages.#pageIn(await read([0]), 0);
    pages.#nextId = page.readUInt32LE(0);
    pages.top = decode(page, COUNTER_BYTES, 0);
    if (pages.top.count !== size) throw damagedPage();
    return pages;
  }

  private constructor(read: PageReader, meter: MemoryMeter | undefined) {
    this.#read = read;
    this.#meter = meter;
  }

  /** Counts steps of work, and returns whether the caller should now yield to the event loop. */
  isTurnOver(steps = 1): boolean {
    this.#steps += steps;
    if (this.#steps < STEPS_PER_TURN) return false;
    this.#steps = 0;
    return true;
  }

  /**
   * Visits the top node once for each item, and then each node that a visit passes to `next`. A branch has its `children`
   * when it is visited. All walks advance together, so the reader is called once for each page on the longest path.
   */
  async walk<T>(
    items: readonly T[],
    visit: (node: SparseNode, item: T, next: (node: SparseNode, item: T) => void) => void,
  ): Promise<void> {
    const waiting: (readonly [SparseNode, T])[] = [];
    const needsPage = (node: SparseNode): boolean => node.page > 0 && !node.children;
    const next = (node: SparseNode, item: T): void => {
      if (needsPage(node)) {
        waiting.push([node, item]);
        return;
      }
      if (!node.isEntry && !node.children) this.#decodeChildren(node, node.bytes, node.at + headBytes(node));
      this.#steps += 1;
      visit(node, item, next);
    };
    const { top } = this;
    for (
      let steps = top ? items.map((item) => [top, item] as const) : [];
      steps.length > 0;
      steps = waiting.splice(0)
    ) {
      const branches = [...new Set(steps.map(([node]) => node))].filter(needsPage);
      for (let at = 0; at < branches.length; at += STEPS_PER_TURN / 8) {
        const slice = branches.slice(at, at + STEPS_PER_TURN / 8);
        const pages = await this.#read(slice.map(({ page }) => page));
        for (const branch of slice) this.#decodeChildren(branch, this.#pageIn(pages, branch.page), 0);
      }
      for (const [node, item] of steps) {
        next(node, item);
        if (this.isTurnOver()) await nextTurn();
      }
    }
  }

  /**
   * Returns a new branch, and decides which of its children stay in its page. The rule minimizes the largest number of
   * pages on a path (Clark and Munro, "Efficient suffix trees on secondary storage", 1996): the children of the highest
   * rank stay if they fit.
   */
  branch(level: number, left: SparseNode, right: SparseNode): SparseNode {
    if (left.rank !== right.rank) this.#seal(left.rank < right.rank ? left : right);
    if (left.weight + right.weight > WEIGHT_MAX) for (const child of [left, right]) this.#seal(child);
    const node = new SparseNode(left.bytes, left.at);
    node.level = level;
    node.count = left.count + right.count;
    node.rank = Math.max(left.rank, right.rank);
    node.weight = left.weight + right.weight;
    node.length = recordBytes(left) + recordBytes(right);
    node.children = [left, right];
    return node;
  }

  /** Records that a stored branch is no longer part of the tree. */
  release({ page }: SparseNode): void {
    if (page > 0) this.#freed.push(page);
  }

  /** Returns the pages that differ in the tree with this top node, whose hashes are final. A removed page is empty. */
  async write(top: SparseNode | undefined): Promise<Map<PageId, Uint8Array>> {
    for (const branch of this.#sealed) {
      const reusedId = this.#freed.pop();
      branch.page = reusedId ?? this.#nextId;
      if (reusedId === undefined) this.#nextId += 1;
    }
    if (this.#nextId > PAGE_ID_MAX) {
      throw new ZkraftError('tree_full', 'the tree has used all page IDs', {
        remedy: 'export it, and import it into a new tree',
      });
    }
    const pages = new Map<PageId, Uint8Array>(this.#freed.map((id) => [id, new Uint8Array()]));
    for (const branch of this.#sealed) {
      const page = Buffer.alloc(branch.length);
      encodeChildren(branch, page, 0);
      pages.set(branch.page, page);
      if (this.isTurnOver(WEIGHT_MAX)) await nextTurn();
    }
    const first = Buffer.alloc(top ? COUNTER_BYTES + recordBytes(top) : 0);
    if (top) encode(top, first, first.writeUInt32LE(this.#nextId));
    return pages.set(0, first);
  }

  #seal(node: SparseNode): void {
    if (node.weight === 1) return;
    node.weight = 1;
    node.rank += 1;
    this.#sealed.push(node);
  }

  #decodeChildren(branch: SparseNode, bytes: Buffer, at: number): void {
    this.#use(2 * NODE_BYTES);
    const left = decode(bytes, at, branch.level + 1);
    const right = decode(bytes, at + recordBytes(left), branch.level + 1);
    if (left.count + right.count !== branch.count) throw damagedPage();
    branch.children = [left, right];
  }

  #pageIn(pages: ReadonlyMap<PageId, Uint8Array>, id: PageId): Buffer {
    const page = pages.get(id);
    if (!page?.length) throw damagedPage();
    this.#use(page.length);
    return Buffer.from(page.buffer, page.byteOffset, page.length);
  }

  #use(bytes: number): void {
    this.#bytes += bytes;
    this.#meter?.(this.#bytes);
  }
}
