/**
 * Merkle tree operations over immutable pages (see pages.ts), which the caller stores in memory or in a database.
 *
 * An operation reads only the pages that it needs and modifies none. An append or update returns only the new and
 * rewritten pages. Long operations yield to the event loop. Every operation rejects with `data_corrupt` if
 * a page is missing or has the wrong length, and with the errors of `TreeHasher.run` if hashing fails.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  ELEMENT_BYTES,
  fromBytesBE,
  invariant,
  pathOf,
  R,
  toBytesBE,
  viewOf,
  ZkraftError,
} from '../../common/core/index.ts';
import { type HashedLeaves, hashBlocks, leavesToBoundary, unlessCancelled } from './block-hasher.ts';
import type { NodeRun } from './hash-calls.ts';
import {
  BLOCK_HEIGHT,
  copyLeaves,
  elementAt,
  nodeAt,
  PAGE_LEAVES,
  type PageId,
  type Pages,
  pageBytes,
  pageOf,
  pagesBeyond,
  pagesOfBlock,
  pagesOnPaths,
  rootOfBlock,
  widthAt,
} from './pages.ts';
import type { TreePath } from './path.ts';
import { capacityOf, checkLeaf, checkLeafIndex, type TreeShape, type TreeState } from './shape.ts';
import type { TreeHasher } from './tree-hasher.ts';

/**
 * A function that loads pages of one tree version. An operation calls the function at most once and requests only pages
 * that exist.
 */
export type PageReader = (ids: readonly PageId[]) => Promise<Pages>;

export interface TreeChange {
  readonly state: TreeState;
  /** The new contents of the pages that the change added or rewrote. A page that it removed is empty. */
  readonly pages: Pages;
}

export interface LeafUpdate {
  readonly leafIndex: number;
  readonly leaf: bigint;
}

/** Number of updates, paths or blocks that an operation handles in one iteration of the event loop. */
const ITEMS_PER_TURN = 64;
/** Most significant byte of the scalar field modulus. A 32-byte value with a smaller first byte is a field element. */
const R_FIRST_BYTE = Number(R >> 248n);

/** Returns the state of a tree without leaves. Such a tree has no pages. */
export async function emptyTree(shape: TreeShape, hasher: TreeHasher): Promise<TreeState> {
  const root = shape.kind === 'fixed' ? ((await hasher.zeroRoots(shape))[shape.depth] as bigint) : 0n;
  return { shape, size: 0, root };
}

/** Appends leaves of 32 big-endian bytes each. Rejects with `tree_full`, `invalid_leaf` or `cancelled`. */
export async function appendLeaves(
  state: TreeState,
  leaves: Uint8Array,
  read: PageReader,
  hasher: TreeHasher,
  { signal }: { readonly signal?: AbortSignal | undefined } = {},
): Promise<TreeChange> {
  const count = leaves.length / ELEMENT_BYTES;
  invariant(Number.isInteger(count), 'each appended leaf must have 32 bytes');
  const capacity = capacityOf(state.shape);
  if (state.size + count > capacity) {
    const text = `the tree has ${state.size} of at most ${capacity} leaves, so ${count} more do not fit`;
    throw new ZkraftError('tree_full', text, { field: 'leaves', remedy: 'use another tree' });
  }
  async function* pieces(): AsyncGenerator<Uint8Array, void> {
    for (let from = 0, to = 0; from < count; from = to) {
      to = Math.min(count, from + leavesToBoundary(state.size + from));
      for (let i = from; i < to; i++) {
        if ((leaves[i * ELEMENT_BYTES] as number) < R_FIRST_BYTE) continue;
        checkLeaf(fromBytesBE(elementAt(leaves, i)), `leaves[${i}]`);
      }
      yield ownCopy(leaves.subarray(from * ELEMENT_BYTES, to * ELEMENT_BYTES));
    }
  }
  const hashed = await hashBlocks(state.size, pieces(), hasher, signal);
  // Await the reader even after an abort, because the reader may be using the caller's database transaction.
  const pages = await load(state, pagesOnPaths(state.shape, state.size, [state.size]), read);
  return await unlessCancelled(() => finishAppend(state, hashed, pages, hasher), signal);
}

/** Completes an append by hashing the nodes outside the complete blocks, which are already hashed. */
export async function finishAppend(
  state: TreeState,
  { size, blocks, runs }: HashedLeaves,
  oldPages: Pages,
  hasher: TreeHasher,
): Promise<{ state: TreeState; pages: Map<PageId, Uint8Array> }> {
  if (size === state.size) return { state, pages: new Map() };
  const start = widthAt(state.size, BLOCK_HEIGHT);
  const roots = { height: BLOCK_HEIGHT, start, nodes: ownCopy(Buffer.concat(blocks.map(rootOfBlock))) };
  const edge = copyPages(pagesOnPaths(state.shape, state.size, [state.size]), (id) => oldPages.get(id));
  const { root, pages } = await rehash({ ...state, size }, edge, [...runs, roots], hasher);
  for (const [i, block] of blocks.entries()) {
    for (const [id, page] of pagesOfBlock(block, start + i)) pages.set(id, page);
    if ((i + 1) % ITEMS_PER_TURN === 0) await nextTurn();
  }
  return { state: { shape: state.shape, size, root }, pages };
}

/** Replaces existing leaves, in order. Rejects with `invalid_leaf_index` or `invalid_leaf`. */
export async function updateLeaves(
  state: TreeState,
  updates: readonly LeafUpdate[],
  read: PageReader,
  hasher: TreeHasher,
): Promise<TreeChange> {
  const { shape, size } = state;
  for (const [i, { leafIndex, leaf }] of updates.entries()) {
    checkLeafIndex(leafIndex, size, `updates[${i}].leaf_index`);
    checkLeaf(leaf, `updates[${i}].leaf`);
    if ((i + 1) % ITEMS_PER_TURN === 0) await nextTurn();
  }
  // Sorting puts leaves with common ancestors into the same call.
  const indices = [...Int32Array.from(new Set(updates.map((update) => update.leafIndex))).sort()];
  const oldPages = await load(state, pagesOnPaths(shape, size, indices), read);
  const latest = new Map(updates.map(({ leafIndex, leaf }) => [leafIndex, leaf]));
  const pages = new Map<PageId, Uint8Array>();
  let { root } = state;
  for (let at = 0; at < indices.length; at += ITEMS_PER_TURN) {
    const slice = indices.slice(at, at + ITEMS_PER_TURN);
    const current = copyPages(pagesOnPaths(shape, size, slice), (id) => pages.get(id) ?? oldPages.get(id));
    const runs = slice.map((start) => ({ height: 0, start, nodes: toBytesBE(latest.get(start) as bigint) }));
    const result = await rehash(state, current, runs, hasher);
    for (const [id, page] of result.pages) pages.set(id, page);
    root = result.root;
  }
  return { state: { shape, size, root }, pages };
}

/** Drops the last `count` leaves, as if they had never been appended. Rejects with `invalid_request`. */
export async function truncateLeaves(
  state: TreeState,
  count: number,
  read: PageReader,
  hasher: TreeHasher,
): Promise<TreeChange> {
  const { shape } = state;
  const size = state.size - count;
  if (size < 0) {
    throw new ZkraftError('invalid_request', `count must be at most ${state.size}, the size of the tree`, {
      field: 'count',
    });
  }
  const none = new Uint8Array();
  const pages = new Map<PageId, Uint8Array>();
  for (const id of pagesBeyond(shape, size, state.size)) pages.set(id, none);
  if (size === 0) return { state: await emptyTree(shape, hasher), pages };
  // Of the remaining nodes, only the ancestors of the new last leaf change.
  const ids = pagesOnPaths(shape, size, [size - 1]);
  const oldPages = await load(state, ids, read);
  const edge = copyPages(ids, (id) => oldPages.get(id)?.subarray(0, pageBytes(id, size)));
  const last = { height: 0, start: size - 1, nodes: ownCopy(nodeAt(edge, 0, size - 1)) };
  const rehashed = await rehash({ ...state, size }, edge, [last], hasher);
  for (const [id, page] of rehashed.pages) pages.set(id, page);
  return { state: { shape, size, root: rehashed.root }, pages };
}

/** Returns the paths of the given leaves, in the same order. Rejects with `invalid_leaf_index`. */
export async function readPaths(
  state: TreeState,
  leafIndices: readonly number[],
  read: PageReader,
  hasher: TreeHasher,
): Promise<TreePath[]> {
  for (const leafIndex of leafIndices) checkLeafIndex(leafIndex, state.size);
  const pages = await load(state, pagesOnPaths(state.shape, state.size, leafIndices), read);
  const zeroRoots = await hasher.zeroRoots(state.shape);
  const paths: TreePath[] = [];
  // Neighbouring leaves share most of their siblings, so decode a node only if it differs from the last at its height.
  const last: { index: number; value: bigint }[] = [];
  const node = (height: number, index: number): bigint => {
    if (last[height]?.index !== index) last[height] = { index, value: fromBytesBE(nodeAt(pages, height, index)) };
    return last[height].value;
  };
  for (const leafIndex of leafIndices) {
    paths.push(pathOf(state, node, zeroRoots, leafIndex));
    if (paths.length % ITEMS_PER_TURN === 0) await nextTurn();
  }
  return paths;
}

/** Returns the path of an existing leaf from loaded pages. */
export function pathIn(state: TreeState, pages: Pages, zeroRoots: readonly bigint[], leafIndex: number): TreePath {
  return pathOf(state, (height, index) => fromBytesBE(nodeAt(pages, height, index)), zeroRoots, leafIndex);
}

/** Returns the leaves [from, to) as 32 big-endian bytes each. The range must lie within the tree. */
export async function readLeaves(state: TreeState, from: number, to: number, read: PageReader): Promise<Uint8Array> {
  invariant(from >= 0 && from <= to && to <= state.size, 'the range of leaves must lie within the tree');
  const ids: PageId[] = [];
  for (let index = from; index < to; index += PAGE_LEAVES - (index % PAGE_LEAVES)) ids.push(pageOf(0, index));
  const pages = await load(state, ids, read);
  const leaves = new Uint8Array((to - from) * ELEMENT_BYTES);
  const target = viewOf(leaves);
  for (const [i, id] of ids.entries()) {
    const start = Math.max(from, id * PAGE_LEAVES);
    const end = Math.min(to, (id + 1) * PAGE_LEAVES);
    copyLeaves(pages.get(id) as Uint8Array, start, end, target, (start - from) * ELEMENT_BYTES);
    if ((i + 1) % ITEMS_PER_TURN === 0) await nextTurn();
  }
  return leaves;
}

async function load({ size }: TreeState, ids: readonly PageId[], read: PageReader): Promise<Pages> {
  const pages: Pages = ids.length === 0 ? new Map() : await read(ids);
  if (ids.length > ITEMS_PER_TURN) await nextTurn();
  if (ids.every((id) => pages.get(id)?.length === pageBytes(id, size))) return pages;
  throw damagedPage();
}

/** The message omits the page ID, which would reveal most of a private leaf index. */
export const damagedPage = (): ZkraftError =>
  new ZkraftError('data_corrupt', 'a page of the tree is missing or has the wrong length', {
    remedy: 'restore the tree',
  });

/** Copies bytes into a buffer of their own, because sending a view to a thread would copy the view's whole buffer. */
const ownCopy = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes);

const copyPages = (ids: readonly PageId[], page: (id: PageId) => Uint8Array | undefined): Pages =>
  new Map(ids.map((id) => [id, ownCopy(page(id) as Uint8Array)]));

async function rehash({ shape, size }: TreeState, pages: Pages, runs: readonly NodeRun[], hasher: TreeHasher) {
  const zeroRoots = await hasher.zeroRoots(shape);
  return await hasher.run({ kind: 'rehash', shape, size, zeroRoots, pages, runs });
}
