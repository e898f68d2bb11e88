/** Reads a source of leaves. An array or a file is validated completely before the first change. */
import { hashRowsInBigInt, TREE_LEAVES_MAX, ZkraftError } from '../../common/core/index.ts';
import {
  checkExportedShape,
  checkRoot,
  FLAG_WORDING,
  type OpenLeaves,
  RootBuilder,
  type Shape,
} from '../../common/inputs/core.ts';
import type { Tree } from '../api-types.ts';
import { callOptions } from '../transport/transport.ts';
import type { ImportOptions, LeafSource, TreeClient } from '../types.ts';
import { leafLines } from '../values.ts';
import { type Duplicate, duplicateError } from './advice.ts';
import { PLACES_MAX } from './comparison.ts';
import { EMPTY, LeafList } from './leaf-list.ts';

const CHECKED_BATCH_LEAVES = 1024;
/** The largest prime below 2^53. */
const FINGERPRINT_MODULUS = 2n ** 53n - 111n;

export interface CheckedLeaves {
  readonly count: number;
  /** The number of positions that have the zero value, and the first of them. */
  readonly zeros: { readonly count: number; readonly first: number };
  /** For a sync, all leaves. */
  readonly list: LeafList | undefined;
}

/** Shows in 8 bytes per leaf that a source has no duplicate, which is the usual case. */
class Fingerprints {
  #values = new Float64Array(CHECKED_BATCH_LEAVES);
  #count = 0;

  add(leaf: bigint): void {
    if (this.#count === this.#values.length) {
      const old = this.#values;
      this.#values = new Float64Array(2 * old.length);
      this.#values.set(old);
    }
    this.#values[this.#count++] = Number(leaf % FINGERPRINT_MODULUS);
  }

  /** Whether two leaves may be equal. Ends the use of this object. */
  mayRepeat(): boolean {
    const sorted = this.#values.subarray(0, this.#count).sort();
    this.#values = new Float64Array();
    return sorted.some((value, i) => value === sorted[i + 1]);
  }
}

export function openArray(source: LeafSource): OpenLeaves {
  async function* batches(): AsyncGenerator<bigint[], void> {
    for await (const lines of chunksOf(source, CHECKED_BATCH_LEAVES)) yield lines.map(BigInt);
  }
  return { name: 'these leaves', exported: {}, hashRows: hashRowsInBigInt, batches };
}

/**
 * Reads all leaves, and checks the capacity, the duplicates within the source and the root. `base` is the complete
 * version that the source continues from `options.start`.
 */
export async function checkLeaves(
  client: TreeClient,
  base: Tree | undefined,
  shape: Shape,
  leaves: OpenLeaves,
  resultingRoot: bigint | undefined,
  options: ImportOptions,
): Promise<CheckedLeaves> {
  const { start = 0, wording = FLAG_WORDING } = options;
  checkExportedShape(leaves, shape, wording);
  let builder = (resultingRoot ?? leaves.exported.root) === undefined ? undefined : new RootBuilder(leaves.hashRows);
  if (builder && base && start > 0) {
    // The left siblings of the preceding leaf stand for all leaves before it.
    const path = await client.treePath(base.tree_id, start - 1, { ...callOptions(options), version: base.version });
    const lefts = path.siblings.filter((_, i) => path.path_indices[i] === 1).map(BigInt);
    builder = new RootBuilder(leaves.hashRows, start - 1, lefts);
    await builder.add([BigInt(path.leaf)]);
  }
  const zero = shape.zeroValue ?? 0n;
  const zeros = { count: 0, first: 0 };
  // A sync compares all leaves. An import needs them in memory only to name its duplicates.
  let kept = options.sync ? new LeafList(zero) : undefined;
  const fingerprints = kept || options.allowDuplicates ? undefined : new Fingerprints();
  let count = 0;
  for await (const batch of leaves.batches()) {
    options.signal?.throwIfAborted();
    count += batch.length;
    // The rest of a source that is too long is only counted, for the error.
    if (start + count > capacityOf(shape)) continue;
    if (zeros.count === 0) zeros.first = count - batch.length + batch.indexOf(zero);
    for (const leaf of batch) {
      kept?.add(leaf);
      if (leaf === zero) zeros.count += 1;
      else fingerprints?.add(leaf);
    }
    await builder?.add(batch);
  }
  checkCapacity(shape, start, count);
  kept?.index();
  if (fingerprints?.mayRepeat()) {
    kept = new LeafList(zero);
    for await (const batch of leaves.batches()) {
      options.signal?.throwIfAborted();
      for (const leaf of batch) kept.add(leaf);
    }
    kept.index();
  }
  if (kept && !options.allowDuplicates) {
    const listed: Duplicate[] = [];
    let duplicates = 0;
    // A leaf at an index that the tree already has is not new.
    for (let position = (base?.size ?? 0) - start; position < count; position++) {
      const id = kept.idAt(position);
      if (id === position || id === EMPTY) continue;
      duplicates += 1;
      if (duplicates <= PLACES_MAX) listed.push({ index: start + position, first: start + id });
    }
    if (duplicates > 0) throw await duplicateError(listed, duplicates, base, leaves, start, wording);
  }
  if (builder)
    checkRoot(leaves, { ...shape, root: await builder.root(shape), size: start + count }, resultingRoot, wording);
  return { count, zeros, list: options.sync ? kept : undefined };
}

export const capacityOf = ({ depth = Number.POSITIVE_INFINITY }: Shape): number =>
  Math.min(TREE_LEAVES_MAX, 2 ** depth);

export function checkCapacity(shape: Shape, start: number, count: number): void {
  const capacity = capacityOf(shape);
  if (start + count <= capacity) return;
  const remedy =
    capacity < TREE_LEAVES_MAX
      ? `use a tree with a depth of at least ${Math.ceil(Math.log2(start + count))}`
      : 'divide the leaves among several trees';
  throw new ZkraftError(
    'tree_full',
    `${count} leaves starting at index ${start} exceed the tree's capacity of ${capacity} leaves`,
    { field: 'leaves', remedy },
  );
}

/** Validates and formats the leaves of `source`, and yields them in arrays of `size`. The last array may be shorter. */
export async function* chunksOf(source: LeafSource, size: number): AsyncGenerator<string[], void> {
  if (typeof source !== 'object' || source === null) {
    throw new ZkraftError('invalid_leaves', 'leaves must be an array or another iterable object', { field: 'leaves' });
  }
  const chunk: string[] = [];
  let count = 0;
  for await (const entry of source) {
    for (const line of leafLines(Array.isArray(entry) ? entry : [entry], count)) {
      count += 1;
      chunk.push(line);
      if (chunk.length === size) yield chunk.splice(0);
    }
  }
  if (chunk.length > 0) yield chunk;
}
