/**
 * Operations on iden3's sparse Merkle tree (https://docs.iden3.io/publications/pdfs/Merkle-Tree.pdf), over the immutable
 * pages of sparse-pages.ts. As in paged-tree.ts, the caller stores the pages, and long operations yield to the event loop.
 *
 * The bits of a key, from the least significant, select its path from the root. An empty subtree has the hash 0, a subtree
 * with one entry has Poseidon(key, value, 1), and any other has Poseidon(left, right). Every operation rejects with
 * `data_corrupt` if a page is missing, and with the errors of `TreeHasher.run` if hashing fails.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ELEMENT_BYTES, invariant, readInteger, viewOf, writeInteger, ZkraftError } from '../../common/core/index.ts';
import { checkEntryCount } from '../../common/inputs/core.ts';
import { unlessCancelled } from './block-hasher.ts';
import type { PageReader, TreeChange } from './paged-tree.ts';
import type { Pages } from './pages.ts';
import type { SparsePath } from './path.ts';
import { depthOf, ELEMENT_RANGE, isElement, type TreeState } from './shape.ts';
import {
  copyBytes,
  ENTRY_BYTES,
  ENTRY_LEVEL,
  entriesIn,
  KEY_AT,
  type MemoryMeter,
  SparseNode,
  SparsePages,
  VALUE_AT,
} from './sparse-pages.ts';
import type { TreeHasher } from './tree-hasher.ts';

export interface SparseEntry {
  readonly key: bigint;
  readonly value: bigint;
}

/** One atomic change, which may name each key once. */
export interface EntryChanges {
  /** Entries to insert, or to replace the entries with their keys. */
  readonly set: readonly SparseEntry[];
  /** Keys to delete. An absent key is ignored. */
  readonly delete: readonly bigint[];
}

/** Number of keys whose nodes a lookup holds at a time. */
const LOOKUP_KEYS = 128;
/** The same for a search that keeps no paths. */
const VALUE_KEYS = 512;
/** Estimated memory for a path's fields, for each of its levels, and for each sibling that is not 0. */
const PATH_BYTES = { fields: 512, level: 8, sibling: 56 };

/**
 * Applies a change, and hashes each node on the changed paths once. The result has an empty page for each page that the
 * change removes. Rejects with `invalid_entry`, `key_collision`, `tree_full` or `cancelled`. `meter` covers the
 * stored nodes that the change reads.
 */
export async function changeEntries(
  state: TreeState,
  changes: EntryChanges,
  read: PageReader,
  hasher: TreeHasher,
  { signal, meter }: { readonly signal?: AbortSignal | undefined; readonly meter?: MemoryMeter } = {},
): Promise<TreeChange> {
  const { shape } = state;
  const depth = depthOf(state);
  const setCount = changes.set.length;
  const keyField = (i: number): string => (i < setCount ? `set[${i}].key` : `delete[${i - setCount}]`);
  const edits = newEntries([...changes.set, ...changes.delete.map((key) => ({ key, value: 0n }))], keyField);
  /** Returns the position of an entry in `edits`, or -1 for a stored one. */
  const indexOf = (entry: SparseNode): number => (entry.bytes === edits[0]?.bytes ? entry.at / ENTRY_BYTES : -1);
  const pages = await SparsePages.open(state.size, read, meter);
  const hashes = new PendingHashes();
  await pages.walk(edits, (node, edit, next) => {
    if (!node.children || node.firstDifference(edit, node.top as number, node.level) < node.level) return;
    next(node.children[edit.bit(node.level)] as SparseNode, edit);
  });

  /** Returns the subtree that results from applying edits to `node`. All their keys are equal below bit `from`. */
  async function merge(node: SparseNode | undefined, own: SparseNode[], from: number): Promise<SparseNode | undefined> {
    if (pages.isTurnOver(1 + (own.length >> 4))) await nextTurn();
    const base = node ?? own.pop();
    if (base === undefined) return undefined;
    if (own.length === 0) return base.isEntry && indexOf(base) >= setCount ? undefined : base;
    let { level } = base;
    for (const edit of own) level = base.firstDifference(edit, from, level);
    if (level === ENTRY_LEVEL) return replace(base, own);

    const sides: [SparseNode[], SparseNode[]] = [[], []];
    for (const edit of own) sides[edit.bit(level)]?.push(edit);
    // If the paths part above `base`, it becomes one child of a new branch.
    let oldLeft: SparseNode | undefined;
    let oldRight: SparseNode | undefined;
    if (level === base.level) [oldLeft, oldRight] = base.children ?? [];
    else if (base.bit(level)) oldRight = base;
    else oldLeft = base;
    const left = await merge(oldLeft, sides[0], level + 1);
    const right = await merge(oldRight, sides[1], level + 1);
    if (level === base.level) {
      if (left === oldLeft && right === oldRight) return base;
      pages.release(base);
    }
    if (left === undefined || right === undefined) return left ?? right;
    if (level > depth - 2) throw collision(left, right);
    hashes.place(left, level + 1);
    hashes.place(right, level + 1);
    return pages.branch(level, left, right);
  }

  /** Applies the edits that have the key of `entry`. */
  function replace(entry: SparseNode, own: readonly SparseNode[]): SparseNode | undefined {
    const [first = 0, second] = positionsOf([entry, ...own]);
    if (second !== undefined) {
      const text = `${keyField(second)} is the same key as ${keyField(first)}; a change may name each key only once`;
      throw new ZkraftError('invalid_entry', text, { field: keyField(second), details: { conflict: keyField(first) } });
    }
    if (first >= setCount) return undefined;
    return entry.element(VALUE_AT).equals((own[0] as SparseNode).element(VALUE_AT)) ? entry : own[0];
  }

  function collision(...entries: SparseNode[]): ZkraftError {
    const [last = 0, other] = positionsOf(entries).reverse();
    const otherKey = other === undefined ? 'a key in the tree' : keyField(other);
    const text =
      `${keyField(last)} and ${otherKey} are equal in their low ${depth - 1} bits, ` +
      `so a tree of depth ${depth} cannot hold both`;
    const remedy = 'use depth 161 for 160-bit keys, or depth 254 and hashes as keys';
    return new ZkraftError('key_collision', text, {
      field: keyField(last),
      details: other === undefined ? {} : { conflict: keyField(other) },
      remedy,
    });
  }

  const positionsOf = (entries: readonly SparseNode[]): number[] =>
    entries
      .map(indexOf)
      .filter((i) => i >= 0)
      .sort((a, b) => a - b);

  const top = await merge(pages.top, [...edits], 0);
  if (top === pages.top) return { state, pages: new Map() };
  const size = top?.count ?? 0;
  checkEntryCount(size, 'set');
  if (top) hashes.place(top, 0);
  await unlessCancelled(() => hashes.compute(hasher), signal);
  return { state: { shape, size, root: top ? toBigInt(top.topHash()) : 0n }, pages: await pages.write(top) };
}

/**
 * Returns a path for each key, present or absent, in the same order. Rejects with `invalid_entry`. `meter` covers the
 * nodes and the finished paths.
 */
export async function lookupKeys(
  state: TreeState,
  keys: readonly bigint[],
  read: PageReader,
  hasher: TreeHasher,
  meter?: MemoryMeter,
): Promise<SparsePath[]> {
  const depth = depthOf(state);
  const paths: SparsePath[] = [];
  let pathBytes = keys.length * (PATH_BYTES.fields + depth * PATH_BYTES.level);
  for (let at = 0; at < keys.length; at += LOOKUP_KEYS) {
    const slice = keys.slice(at, at + LOOKUP_KEYS).map((key) => ({ key, value: 0n }));
    const searches = newEntries(slice, () => 'key').map((wanted) => ({
      wanted,
      siblings: [] as SparseNode[],
      end: undefined as SparseNode | undefined,
    }));
    const pages = await SparsePages.open(state.size, read, (nodeBytes) => meter?.(pathBytes + nodeBytes));
    const hashes = new PendingHashes();
    await pages.walk(searches, (node, search, next) => {
      const { wanted, siblings } = search;
      const { children } = node;
      if (!children) {
        search.end = node;
        return;
      }
      const level = node.firstDifference(wanted, node.top as number, node.level);
      if (level === node.level) {
        siblings.push(children[1 - wanted.bit(level)] as SparseNode);
        return next(children[wanted.bit(level)] as SparseNode, search);
      }
      // The key leaves the implied nodes above the branch, so its last sibling is one of them. Their hashes are not stored.
      const sibling = Object.assign(new SparseNode(node.bytes, node.at), { children });
      hashes.place(sibling, level + 1);
      siblings.push(sibling);
    });
    await hashes.compute(hasher);
    for (const [i, { siblings: nodes, end }] of searches.entries()) {
      const { key } = slice[i] as SparseEntry;
      const siblings = new Array<bigint>(depth).fill(0n);
      for (const node of nodes) siblings[(node.top as number) - 1] = toBigInt(node.topHash());
      const found = end && entryOf(end);
      const exists = found?.key === key;
      const other = exists ? undefined : found;
      const old = { oldKey: other?.key ?? 0n, oldValue: other?.value ?? 0n, isOld0: !found };
      paths.push({ root: state.root, key, exists, value: exists ? found.value : 0n, siblings, ...old });
      pathBytes += nodes.length * PATH_BYTES.sibling;
      meter?.(pathBytes);
      if (pages.isTurnOver(nodes.length)) await nextTurn();
    }
    if (paths.length < keys.length) await nextTurn();
  }
  return paths;
}

/** Returns the value of each key, or undefined if it is absent. Unlike `lookupKeys`, it computes no path. */
export async function readValues(
  state: TreeState,
  keys: readonly bigint[],
  read: PageReader,
): Promise<(bigint | undefined)[]> {
  const values = new Array<bigint | undefined>(keys.length).fill(undefined);
  for (let at = 0; at < keys.length && state.size > 0; at += VALUE_KEYS) {
    const slice = keys.slice(at, at + VALUE_KEYS).map((key) => ({ key, value: 0n }));
    const pages = await SparsePages.open(state.size, read);
    await pages.walk([...newEntries(slice, () => 'key').entries()], (node, search, next) => {
      const [i, wanted] = search;
      if (node.firstDifference(wanted, node.top as number, node.level) < node.level) return;
      if (node.children) next(node.children[wanted.bit(node.level)] as SparseNode, search);
      else values[at + i] = entryOf(node).value;
    });
  }
  return values;
}

/** Returns the entries that are in `pages`, and not with the same value in `others`. */
export function entriesOnlyIn(pages: Pages, others: Pages): SparseEntry[] {
  const nodesOf = (source: Pages): SparseNode[] => [...source].flatMap(([id, page]) => [...entriesIn(id, page)]);
  const textOf = ({ bytes, at }: SparseNode): string => bytes.toString('latin1', at + KEY_AT, at + ENTRY_BYTES);
  const kept = new Set(nodesOf(others).map(textOf));
  return nodesOf(pages)
    .filter((node) => !kept.has(textOf(node)))
    .map(entryOf);
}

/** Returns the entries at the positions [from, to), in path order: by bit 0 of their keys, then by bit 1, and so on. */
export async function readEntries(
  state: TreeState,
  from: number,
  to: number,
  read: PageReader,
): Promise<SparseEntry[]> {
  invariant(from >= 0 && from <= to && to <= state.size, 'the range of entries must lie within the tree');
  const entries = new Array<SparseEntry>(to - from);
  const pages = await SparsePages.open(state.size, read);
  await pages.walk(from < to ? [0] : [], (node, start, next) => {
    if (!node.children) {
      entries[start - from] = entryOf(node);
      return;
    }
    const [left, right] = node.children;
    if (from < start + left.count) next(left, start);
    if (to > start + left.count) next(right, start + left.count);
  });
  return entries;
}

/** The nodes whose hashes must be computed. Each level is one batch, which fills the SIMD lanes and the threads. */
class PendingHashes {
  readonly #entries: SparseNode[] = [];
  /** The branches, by the deepest level at which each needs a hash. */
  readonly #branches: SparseNode[][] = [];

  /** Moves a node to the level just below its parent branch. A branch that moves down must have its children. */
  place(node: SparseNode, top: number): void {
    const oldTop = node.top;
    node.top = top;
    if (node.isEntry) {
      if (oldTop === undefined) this.#entries.push(node);
    } else if (top !== oldTop) {
      const level = oldTop !== undefined && top < oldTop ? oldTop - 1 : node.level;
      this.#branches[level] ??= [];
      this.#branches[level].push(node);
    }
  }

  async compute(hasher: TreeHasher): Promise<void> {
    // Each node has one slot for its newest hash, so that the batches of all levels do not stay in memory.
    const slots = new Uint8Array(
      ELEMENT_BYTES * this.#branches.reduce((sum, { length }) => sum + length, this.#entries.length),
    );
    let used = 0;
    const hash = async (
      nodes: SparseNode[],
      arity: 2 | 3,
      write: (node: SparseNode, to: Buffer, at: number) => void,
    ) => {
      if (nodes.length === 0) return;
      const words = Buffer.alloc(nodes.length * arity * ELEMENT_BYTES);
      for (const [i, node] of nodes.entries()) write(node, words, i * arity * ELEMENT_BYTES);
      const hashes = await hasher.hashWords(words, arity);
      nodes.forEach((node, i) => {
        if (node.hashBytes !== slots) {
          node.hashAt = ELEMENT_BYTES * used;
          used += 1;
        }
        node.hashBytes = slots;
        copyBytes(hashes, i * ELEMENT_BYTES, slots, node.hashAt);
      });
    };
    await hash(this.#entries, 3, (entry, words, at) => {
      copyBytes(entry.bytes, entry.at + KEY_AT, words, at, 2 * ELEMENT_BYTES);
      words[at + 2 * ELEMENT_BYTES] = 1;
    });
    let branches: SparseNode[] = [];
    for (let level = this.#branches.length - 1; level >= 0; level--) {
      branches = branches.filter(({ top }) => (top as number) <= level).concat(this.#branches[level] ?? []);
      await hash(branches, 2, (branch, words, at) => {
        const put = (node: SparseNode, side: number) =>
          copyBytes(node.hashBytes, node.hashAt, words, at + side * ELEMENT_BYTES);
        if (level < branch.level) put(branch, branch.bit(level));
        else branch.children?.forEach(put);
      });
    }
  }
}

/** Validates entries and encodes them, without their hashes, in one buffer. */
function newEntries(entries: readonly SparseEntry[], keyField: (i: number) => string): SparseNode[] {
  const bytes = Buffer.alloc(entries.length * ENTRY_BYTES);
  const view = viewOf(bytes);
  return entries.map(({ key, value }, i) => {
    if (!isElement(key) || !isElement(value)) {
      const field = isElement(key) ? `set[${i}].value` : keyField(i);
      throw new ZkraftError('invalid_entry', `${field} must be ${ELEMENT_RANGE}`, { field });
    }
    const at = i * ENTRY_BYTES;
    bytes[at] = ENTRY_LEVEL;
    writeInteger(view, at + KEY_AT, key);
    writeInteger(view, at + VALUE_AT, value);
    return new SparseNode(bytes, at);
  });
}

const toBigInt = (element: Uint8Array): bigint => readInteger(viewOf(element), 0);

const entryOf = (node: SparseNode): SparseEntry => ({
  key: toBigInt(node.element(KEY_AT)),
  value: toBigInt(node.element(VALUE_AT)),
});
