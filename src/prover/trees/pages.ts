/**
 * The storage format of Merkle trees. Databases store trees in this format, so a format change requires a migration.
 *
 * A page is a subtree of height 6 without its root: the pages of tier t hold the nodes of heights 6t to 6t + 5. A node
 * is 32 big-endian bytes. Only nodes that cover at least one leaf are stored, in pre-order. A node therefore never
 * moves, and a partly filled page is a prefix of a full page. The root of the tree is in `TreeState`, not in a page.
 *
 * A block, the unit of bulk hashing, is a complete subtree of height 12. A block consists of 65 full pages and a root.
 */
import {
  BLOCK_HEIGHT,
  BLOCK_LEAVES,
  ELEMENT_BYTES,
  invariant,
  PAGE_HEIGHT,
  storedLevels,
  type TreeShape,
  viewOf,
  widthAt,
} from '../../common/core/index.ts';

export { BLOCK_HEIGHT, BLOCK_LEAVES, storedLevels, widthAt };

/** A non-negative 32-bit integer: the page's tier times 2^24, plus its position in the tier. */
export type PageId = number;
export type Pages = ReadonlyMap<PageId, Uint8Array>;

export const PAGE_LEAVES = 2 ** PAGE_HEIGHT;
const PAGE_BYTES = (2 * PAGE_LEAVES - 2) * ELEMENT_BYTES;
const BLOCK_ROOT_OFFSET = (PAGE_LEAVES + 1) * PAGE_BYTES;

/** Byte offsets of the nodes of a page, by level within the page and position within the level. */
const OFFSETS: number[][] = Array.from({ length: PAGE_HEIGHT }, () => []);
for (let leaf = 0, slot = 0; leaf < PAGE_LEAVES; leaf++) {
  for (let level = PAGE_HEIGHT - 1; level >= 0; level--) {
    if (leaf % 2 ** level !== 0) continue;
    OFFSETS[level]?.push(ELEMENT_BYTES * slot);
    slot += 1;
  }
}

/** Returns the ID of the page that holds a node. */
export const pageOf = (height: number, index: number): PageId =>
  (Math.floor(height / PAGE_HEIGHT) << 24) | (index >> (PAGE_HEIGHT - (height % PAGE_HEIGHT)));

function offsetOf(height: number, index: number): number {
  const offsets = OFFSETS[height % PAGE_HEIGHT] as number[];
  return offsets[index % offsets.length] as number;
}

/** Returns the length in bytes of a page of a tree with `size` leaves, or 0 if that tree has no such page. */
export function pageBytes(id: PageId, size: number): number {
  const width = widthAt(size, (id >> 24) * PAGE_HEIGHT) - (id & 0xffffff) * PAGE_LEAVES;
  return width <= 0 ? 0 : offsetOf(0, Math.min(width, PAGE_LEAVES) - 1) + ELEMENT_BYTES;
}

/** Returns the IDs of the existing pages between the given leaf positions and the root. */
export function pagesOnPaths(shape: TreeShape, size: number, leafIndices: readonly number[]): PageId[] {
  const ids = new Set<PageId>();
  for (let height = 0; height < storedLevels(shape); height += PAGE_HEIGHT) {
    for (const leafIndex of leafIndices) ids.add(pageOf(height, leafIndex >> height));
  }
  return [...ids].filter((id) => pageBytes(id, size) > 0);
}

/** Yields the IDs of the pages that a tree of `size` leaves has, and a tree of `smallerSize` leaves lacks. */
export function* pagesBeyond(shape: TreeShape, smallerSize: number, size: number): Generator<PageId> {
  for (let height = 0; height < storedLevels(shape); height += PAGE_HEIGHT) {
    const top = height + PAGE_HEIGHT;
    for (let page = widthAt(smallerSize, top); page < widthAt(size, top); page++)
      yield pageOf(height, page * PAGE_LEAVES);
  }
}

/** Returns a view of a stored node. */
export function nodeAt(pages: Pages, height: number, index: number): Uint8Array {
  const offset = offsetOf(height, index);
  const node = pages.get(pageOf(height, index))?.subarray(offset, offset + ELEMENT_BYTES);
  invariant(node?.length === ELEMENT_BYTES, 'the page that holds a tree node must be loaded');
  return node;
}

/** Copies the leaves [from, to) of the tree, which must all be in `page`, to the offset `at` of `target`. */
export function copyLeaves(page: Uint8Array, from: number, to: number, target: DataView, at: number): void {
  const source = viewOf(page);
  for (let index = from, end = at; index < to; index++) {
    const offset = offsetOf(0, index);
    for (let i = 0; i < ELEMENT_BYTES; i += 4, end += 4) target.setInt32(end, source.getInt32(offset + i));
  }
}

/** Returns a view of one element in a sequence of 32-byte elements. */
export const elementAt = (elements: Uint8Array, index: number): Uint8Array =>
  elements.subarray(index * ELEMENT_BYTES, (index + 1) * ELEMENT_BYTES);

function copyReversed(target: DataView, to: number, source: DataView, from: number): void {
  for (let at = 0; at < ELEMENT_BYTES; at += 4) target.setInt32(to + at, source.getInt32(from + 28 - at, true));
}

/** Returns a copy of 32-byte elements in the opposite byte order. The hash kernels use little-endian elements. */
export function swapByteOrder(elements: Uint8Array): Uint8Array {
  const swapped = new Uint8Array(elements.length);
  const target = viewOf(swapped);
  const source = viewOf(elements);
  for (let at = 0; at < elements.length; at += ELEMENT_BYTES) copyReversed(target, at, source, at);
  return swapped;
}

/** Encodes a block, given its 13 levels of little-endian nodes from the leaves to the root. */
export function encodeBlock(levels: readonly Uint8Array[]): Uint8Array {
  const block = new Uint8Array(BLOCK_ROOT_OFFSET + ELEMENT_BYTES);
  const target = viewOf(block);
  for (let height = 0; height < BLOCK_HEIGHT; height++) {
    const source = viewOf(levels[height] as Uint8Array);
    for (let index = 0; index < BLOCK_LEAVES >> height; index++) {
      const page = height < PAGE_HEIGHT ? pageOf(height, index) : PAGE_LEAVES;
      copyReversed(target, page * PAGE_BYTES + offsetOf(height, index), source, index * ELEMENT_BYTES);
    }
  }
  block.set(swapByteOrder(levels[BLOCK_HEIGHT] as Uint8Array), BLOCK_ROOT_OFFSET);
  return block;
}

export const rootOfBlock = (block: Uint8Array): Uint8Array => block.subarray(BLOCK_ROOT_OFFSET);

/** Yields views of the pages of an encoded block. `index` is the zero-based position of the block in the tree. */
export function* pagesOfBlock(block: Uint8Array, index: number): Generator<[PageId, Uint8Array]> {
  const page = (i: number): Uint8Array => block.subarray(i * PAGE_BYTES, (i + 1) * PAGE_BYTES);
  for (let i = 0; i < PAGE_LEAVES; i++) yield [pageOf(0, index * BLOCK_LEAVES + i * PAGE_LEAVES), page(i)];
  yield [pageOf(PAGE_HEIGHT, index * PAGE_LEAVES), page(PAGE_LEAVES)];
}
