/**
 * The files of `zkraft trees export --blocks`, and the hashing that their writer and their reader share. The format is
 * experimental; docs/design/trees.md describes it.
 */
import {
  BLOCK_HEIGHT,
  BLOCK_LEAVES,
  ELEMENT_BYTES,
  type HashRows,
  MERKLE_DEPTH_MAX,
  PAGE_HEIGHT,
  parseElement,
  storedLevels,
  TREE_LEAVES_MAX,
  type TreeShape,
  type TreeState,
  widthAt,
} from '../../common/core/index.ts';
import { parseObject } from '../transport/transport.ts';

export const FORMAT = 'zkraft-blocks-1';
export const INDEX_FILE = 'head.json';
export const headFile = (root: bigint | string): string => `roots/${root}.json`;
export const blockFile = (sha256: string): string => `blocks/${sha256}.bin`;

export interface Block {
  readonly sha256: string;
  readonly root: bigint;
}

/** One version of an exported tree. */
export interface Head extends TreeState {
  readonly blocks: readonly Block[];
}

/** `head.json`: the tree, its current root, and the earlier roots that are still readable, newest first. */
export interface Index {
  readonly format: typeof FORMAT;
  readonly tree_id: string;
  /** Null until the first export is complete. */
  readonly root: string | null;
  readonly earlier: readonly { readonly root: string; readonly replaced_at: string }[];
}

/** Returns the number of leaves in block `index` of a tree of `size` leaves. */
export const leavesInBlock = (size: number, index: number): number =>
  Math.min(BLOCK_LEAVES, size - index * BLOCK_LEAVES);

/** Returns the length of a block's file: its leaves, and then the root of each page of 64 leaves. */
export const blockBytes = (leaves: number): number => (leaves + widthAt(leaves, PAGE_HEIGHT)) * ELEMENT_BYTES;

export const formatHead = ({ shape, size, root, blocks }: Head): string =>
  JSON.stringify(
    {
      format: FORMAT,
      kind: shape.kind,
      ...(shape.kind === 'fixed' && { depth: shape.depth, zero_value: shape.zeroValue }),
      size,
      root,
      blocks,
    },
    (_, value) => (typeof value === 'bigint' ? String(value) : value),
  );

/** Returns undefined unless `text` is a well-formed head. Does not check any hash. */
export function parseHead(text: string): Head | undefined {
  const { format, kind, depth, zero_value: zero, size, root, blocks } = parseObject(text) ?? {};
  const isIn = (value: unknown, min: number, max: number): value is number =>
    Number.isInteger(value) && (value as number) >= min && (value as number) <= max;
  if (format !== FORMAT || !isIn(size, 0, TREE_LEAVES_MAX)) return undefined;
  if (!Array.isArray(blocks) || blocks.length !== widthAt(size, BLOCK_HEIGHT)) return undefined;
  if (!blocks.every((block) => typeof block?.sha256 === 'string' && /^[0-9a-f]{64}$/.test(block.sha256)))
    return undefined;
  const isFixed = kind === 'fixed' && isIn(depth, 1, MERKLE_DEPTH_MAX) && size <= 2 ** depth;
  if (!isFixed && kind !== 'lean') return undefined;
  try {
    return {
      shape: isFixed ? { kind, depth, zeroValue: parseElement(zero, 'zero_value') } : { kind: 'lean' },
      size,
      root: parseElement(root, 'root'),
      blocks: blocks.map((block) => ({ sha256: block.sha256, root: parseElement(block.root, 'root') })),
    };
  } catch {
    return undefined;
  }
}

/** Returns undefined unless `text` is a well-formed `head.json`. */
export function parseIndex(text: string): Index | undefined {
  const index = parseObject<Index>(text);
  if (index?.format !== FORMAT || typeof index.tree_id !== 'string' || !Array.isArray(index.earlier)) return undefined;
  const roots = [index.root ?? '0', ...index.earlier.map((entry) => entry?.root)];
  return roots.every((root) => typeof root === 'string' && /^\d{1,78}$/.test(root)) ? index : undefined;
}

/** Consecutive nodes of a tree, by height. A height that was not computed has no entry. */
export type Levels = readonly (readonly bigint[])[];

/** Hashes the three tiers of an exported tree: leaves to pages, pages to a block, and blocks to the root. */
export class TierHasher {
  /** The roots of empty subtrees, by height. Empty for a lean tree. */
  readonly zeroRoots: readonly bigint[];
  /** The heights of the roots of a page, a block and the tree. They coincide in a shallow tree. */
  readonly heights: { readonly page: number; readonly block: number; readonly root: number };
  readonly #hashRows: HashRows;

  static async create(shape: TreeShape, hashRows: HashRows): Promise<TierHasher> {
    const zeroRoots = shape.kind === 'fixed' ? [shape.zeroValue] : [];
    for (
      let zero = zeroRoots[0];
      zero !== undefined && zeroRoots.length <= storedLevels(shape);
      zero = zeroRoots.at(-1)
    )
      zeroRoots.push(...(await hashRows([zero, zero], 2)));
    return new TierHasher(storedLevels(shape), zeroRoots, hashRows);
  }

  private constructor(root: number, zeroRoots: readonly bigint[], hashRows: HashRows) {
    this.heights = { page: Math.min(PAGE_HEIGHT, root), block: Math.min(BLOCK_HEIGHT, root), root };
    this.zeroRoots = zeroRoots;
    this.#hashRows = hashRows;
  }

  /** Hashes the leaves of whole pages, of which only the tree's last may be partial. */
  pages(leaves: readonly bigint[]): Promise<Levels> {
    return this.#climb(leaves, 0, this.heights.page);
  }

  block(pageRoots: readonly bigint[]): Promise<Levels> {
    return this.#climb(pageRoots, this.heights.page, this.heights.block);
  }

  top(blocks: readonly Block[]): Promise<Levels> {
    const roots = blocks.map(({ root }) => root);
    return this.#climb(roots, this.heights.block, this.heights.root);
  }

  /** Returns the node at the highest of `levels`, which is that of an empty subtree if there is none. */
  rootOf(levels: Levels): bigint {
    return levels.at(-1)?.[0] ?? this.zeroRoots[levels.length - 1] ?? 0n;
  }

  async #climb(nodes: readonly bigint[], from: number, to: number): Promise<Levels> {
    const levels: (readonly bigint[])[] = [];
    levels[from] = nodes;
    for (let height = from; height < to; height++) {
      const level = [...(levels[height] as bigint[])];
      const zero = this.zeroRoots[height];
      if (level.length % 2 === 1 && zero !== undefined) level.push(zero);
      const promoted = level.splice(level.length - (level.length % 2));
      levels.push([...(await this.#hashRows(level, 2)), ...promoted]);
    }
    return levels;
  }
}
