/** The computations that a `TreeHasher` runs, in a hashing thread or on the calling thread. */
import { ELEMENT_BYTES, fromBytesBE, packElements, toBytesBE } from '../../common/core/index.ts';
import type { MerklePath } from '../types.ts';
import {
  BLOCK_HEIGHT,
  elementAt,
  encodeBlock,
  nodeAt,
  type PageId,
  type Pages,
  pageBytes,
  pageOf,
  storedLevels,
  swapByteOrder,
  widthAt,
} from './pages.ts';
import { MERKLE_DEPTH_MAX, type TreeShape } from './shape.ts';

/** A function that hashes each consecutive tuple of `arity` 32-byte little-endian elements, by default each pair. */
export type HashWords = (words: Uint8Array, arity?: number) => Promise<Uint8Array>;

/** New big-endian values for consecutive nodes of one level. */
export interface NodeRun {
  readonly height: number;
  readonly start: number;
  readonly nodes: Uint8Array;
}

type Rehash = {
  readonly shape: TreeShape;
  /** Number of leaves after the change. */
  readonly size: number;
  readonly zeroRoots: readonly bigint[];
  /** The existing pages between the changed nodes and the root. */
  readonly pages: Pages;
  readonly runs: readonly NodeRun[];
};

export const hashCalls = (hash: HashWords) => ({
  words: ({ words, arity }: { readonly words: Uint8Array; readonly arity: number }) => hash(words, arity),

  /** Hashes 4,096 big-endian leaves into an encoded block. */
  async block({ leaves }: { readonly leaves: Uint8Array }): Promise<Uint8Array> {
    const levels = [swapByteOrder(leaves)];
    for (let height = 0; height < BLOCK_HEIGHT; height++) levels.push(await hash(levels[height] as Uint8Array));
    return encodeBlock(levels);
  },

  /** Writes nodes and recomputes their ancestors. Returns the root and all added or changed pages. */
  async rehash(call: Rehash): Promise<{ root: bigint; pages: Map<PageId, Uint8Array> }> {
    const pages = new Map<PageId, Uint8Array>();
    let changed = new Map<number, Uint8Array>();
    for (let height = 0; ; height++) {
      for (const { start, nodes } of call.runs.filter((run) => run.height === height)) {
        for (let i = 0; i < nodes.length / ELEMENT_BYTES; i++) changed.set(start + i, elementAt(nodes, i));
      }
      if (height === storedLevels(call.shape)) return { root: fromBytesBE(changed.get(0) as Uint8Array), pages };
      for (const [index, node] of changed) {
        const id = pageOf(height, index);
        if (!pages.has(id)) pages.set(id, writablePage(call, id));
        nodeAt(pages, height, index).set(node);
      }
      changed = await hashParents(call, pages, height, changed.keys(), hash);
    }
  },

  /** Computes the roots of the empty subtrees of heights 0 to 32, given the value of an empty leaf. */
  async 'zero-roots'({ zeroValue }: { readonly zeroValue: bigint }): Promise<readonly bigint[]> {
    const roots = [zeroValue];
    for (let root = zeroValue; roots.length <= MERKLE_DEPTH_MAX; roots.push(root))
      root = await hashTwo(root, root, hash);
    return roots;
  },

  /** Computes the root that a path of a fixed tree leads to. */
  async 'path-root'({ leaf, leafIndex, siblings }: Omit<MerklePath, 'root'>): Promise<bigint> {
    let node = leaf;
    for (const [height, sibling] of siblings.entries()) {
      node = await ((leafIndex >>> height) & 1 ? hashTwo(sibling, node, hash) : hashTwo(node, sibling, hash));
    }
    return node;
  },
});

export type HashCalls = ReturnType<typeof hashCalls>;

const hashTwo = async (left: bigint, right: bigint, hash: HashWords): Promise<bigint> =>
  fromBytesBE((await hash(swapByteOrder(packElements([left, right])))).reverse());

/** Allocates page `id` for the new size of the tree and copies the page's existing contents, if any. */
function writablePage({ pages, size }: Rehash, id: PageId): Uint8Array {
  const page = new Uint8Array(pageBytes(id, size));
  page.set(pages.get(id) ?? []);
  return page;
}

/**
 * Computes the parents of `children`, which are node indices at `height`. Calls `hash` once, to fill the SIMD lanes.
 */
async function hashParents(
  { shape, size, zeroRoots }: Rehash,
  pages: Pages,
  height: number,
  children: Iterable<number>,
  hash: HashWords,
): Promise<Map<number, Uint8Array>> {
  const parents = new Map<number, Uint8Array>();
  const width = widthAt(size, height);
  const hashed: number[] = [];
  const pairs: Uint8Array[] = [];
  for (const parent of new Set(Array.from(children, (index) => index >> 1))) {
    const left = nodeAt(pages, height, 2 * parent);
    const hasRight = 2 * parent + 1 < width;
    if (!hasRight && shape.kind === 'lean') parents.set(parent, left);
    else {
      hashed.push(parent);
      pairs.push(left, hasRight ? nodeAt(pages, height, 2 * parent + 1) : toBytesBE(zeroRoots[height] as bigint));
    }
  }
  const hashes = swapByteOrder(await hash(swapByteOrder(Buffer.concat(pairs))));
  for (const [i, parent] of hashed.entries()) parents.set(parent, elementAt(hashes, i));
  return parents;
}
