/**
 * An in-memory Poseidon Merkle tree of up to 2^24 leaves. Applies the operations of paged-tree.ts to a map of pages.
 *
 * The nodes take about 64 bytes per leaf. Changes run in call order and become visible atomically, so a failed or
 * aborted change leaves the tree as it was.
 */
import { fromBytesBE, packElements, requireObject, toBytesBE, ZkraftError } from '../common/core/index.ts';
import { checkExportedShape, checkRoot, isReader, type OpenLeaves, shapeFor } from '../common/inputs/core.ts';
import { depthFor, merkleInput } from './circuits/merkle/circuit.ts';
import { type LeafChanges, type PlannedLink, planTransition } from './circuits/transition/plan.ts';
import type { KernelChoice } from './node/index.ts';
import { hashBlocks, leavesToBoundary, unlessCancelled } from './trees/block-hasher.ts';
import { type Leaf, type Leaves, leafBatches, parseLeaf } from './trees/leaf-readers.ts';
import { emptyTree, finishAppend, pathIn, updateLeaves } from './trees/paged-tree.ts';
import { BLOCK_LEAVES, nodeAt, PAGE_LEAVES, type PageId, pageOf } from './trees/pages.ts';
import type { TreePath } from './trees/path.ts';
import {
  capacityOf,
  checkLeafIndex,
  checkProvableShape,
  depthOf,
  TREE_LEAVES_MAX,
  type TreeShape,
  type TreeShapeOptions,
  type TreeState,
  treeShape,
  zeroValueOf,
} from './trees/shape.ts';
import { TreeHasher } from './trees/tree-hasher.ts';
import type { CircuitInput } from './types.ts';

export interface TreeProgress {
  readonly leavesRead: number;
  readonly leavesHashed: number;
  /** Total number of leaves, if known in advance. */
  readonly leavesTotal?: number;
}

export interface GrowOptions {
  /** Aborting this signal stops the build or append, which then rejects with `cancelled`. */
  readonly signal?: AbortSignal | undefined;
  /**
   * Maximum number of temporary threads, from 0 to 256, that hash complete blocks of 4,096 leaves. The calling thread
   * hashes the rest. Default: the value given to `build`, or else the number of available CPUs.
   */
  readonly threads?: number | undefined;
  readonly onProgress?: (progress: TreeProgress) => void;
}

export interface BuildOptions extends GrowOptions, TreeShapeOptions {
  readonly leaves: Leaves;
  /** Depth of a fixed tree, 1 to 32. Default: that of a `LeafFile`, or else the smallest of 8, 16, 20 and 32 that fits the leaves. */
  readonly depth?: number | undefined;
  /** Kernel module for hashing. Default: `auto`. */
  readonly kernel?: KernelChoice | undefined;
  /**
   * Hasher for the build and all later changes. Overrides `threads` and `kernel`. The caller must close the hasher.
   * @internal
   */
  readonly hasher?: TreeHasher | undefined;
}

/** One change for `MerkleTree.applyChanges`. The leaf 0 in an update is a removal. */
export type TreeEdit =
  | { readonly type: 'append'; readonly leaves: Leaves }
  | { readonly type: 'update'; readonly updates: readonly { readonly leafIndex: number; readonly leaf: Leaf }[] };

type Hashing = Pick<BuildOptions, 'hasher' | 'kernel' | 'threads'>;

/** A fixed or lean Poseidon Merkle tree of up to 2^24 leaves, which takes about 64 bytes of memory per leaf. */
export class MerkleTree {
  readonly #hashing: Hashing;
  /** Hasher for the nodes outside complete blocks. */
  readonly #hasher: TreeHasher;
  readonly #zeroRoots: readonly bigint[];
  #state: TreeState;
  #pages = new Map<PageId, Uint8Array>();
  #updateCount = 0;
  #changing: Promise<unknown> = Promise.resolve();

  /**
   * Builds a tree, which may be empty. A `LeafFile` that states its tree's shape supplies the defaults of `kind`, `depth`
   * and `zeroValue`.
   *
   * Rejects with `invalid_request`, `invalid_depth`, `invalid_leaf`, `invalid_leaves`, `config_invalid`,
   * `backend_unavailable`, `cancelled`, `prover_crashed` or `prover_timeout`. A `LeafFile` can also cause
   * `file_not_found`, `file_invalid` or `tree_root_mismatch`. Exceptions from the iterator and from callbacks also reject the build.
   *
   * @example
   * const tree = await MerkleTree.build({ leaves: [11n, 22n, 33n], depth: 20 });
   * await tree.append([44n]);
   * const { root, siblings } = tree.path(tree.indexOf(22n));
   * console.log(root === tree.root, siblings.length); // true 20
   */
  static async build(options: BuildOptions): Promise<MerkleTree> {
    requireObject(options, 'options', '{ leaves }');
    let shape = treeShape(options);
    if (shape.kind === 'sparse') {
      throw new ZkraftError('wrong_tree_kind', 'kind must be "fixed" or "lean"', {
        field: 'kind',
        remedy: 'use SparseMerkleTree',
      });
    }
    const { leaves, file } = await openOnce(options.leaves, 0, shape);
    const chosen = file ? await shapeFor(file, options, options.signal) : options;
    shape = treeShape(chosen);
    const hasher = options.hasher ?? (await TreeHasher.create({ threads: 0, kernel: options.kernel }));
    const capacity = chosen.depth === undefined ? TREE_LEAVES_MAX : capacityOf(shape);
    const hashed = await hashLeaves(leaves, 0, capacity, options);
    if (shape.kind === 'fixed') shape = { ...shape, depth: depthFor(hashed.size, chosen.depth) };
    const tree = new MerkleTree(await emptyTree(shape, hasher), await hasher.zeroRoots(shape), hasher, options);
    await tree.#finishAppend(hashed, file, options.signal);
    return tree;
  }

  private constructor(state: TreeState, zeroRoots: readonly bigint[], hasher: TreeHasher, options: Hashing) {
    this.#state = state;
    this.#zeroRoots = zeroRoots;
    this.#hasher = hasher;
    this.#hashing = { hasher: options.hasher, kernel: options.kernel, threads: options.threads };
  }

  get shape(): TreeShape {
    return this.#state.shape;
  }

  get depth(): number {
    return depthOf(this.#state);
  }

  /** The number of leaves, including removed leaves. */
  get leafCount(): number {
    return this.#state.size;
  }

  /**
   * The sequence number at which the next transition link starts: `leafCount` plus the number of leaf updates so far.
   * `build` starts that number of updates at 0. If you rebuild a tree that had updates, pass its last sequence number to
   * `applyChanges` as `sequence`; counting then continues from that value.
   */
  get sequence(): number {
    return this.leafCount + this.#updateCount;
  }

  /** The root. An empty lean tree has the root 0. */
  get root(): bigint {
    return this.#state.root;
  }

  /** Returns the leaf at an index. Throws `invalid_leaf_index` if there is no such leaf. */
  leaf(leafIndex: number): bigint {
    checkLeafIndex(leafIndex, this.leafCount);
    return fromBytesBE(nodeAt(this.#pages, 0, leafIndex));
  }

  /**
   * Returns the index of the first occurrence of `leaf`, or -1 if there is none. Scans the leaves synchronously. Throws
   * `invalid_leaf` if `leaf` is not a field element.
   */
  indexOf(leaf: Leaf): number {
    const wanted = Buffer.from(toBytesBE(parseLeaf(leaf, 'leaf')));
    for (let first = 0; first < this.leafCount; first += PAGE_LEAVES) {
      const page = this.#pages.get(pageOf(0, first)) as Uint8Array;
      if (!Buffer.from(page.buffer, page.byteOffset, page.length).includes(wanted)) continue;
      for (let index = first; index < Math.min(first + PAGE_LEAVES, this.leafCount); index++) {
        if (wanted.equals(nodeAt(this.#pages, 0, index))) return index;
      }
    }
    return -1;
  }

  /** Returns the authentication path of a leaf. Throws `invalid_leaf_index` if there is no such leaf. */
  path(leafIndex: number): TreePath {
    checkLeafIndex(leafIndex, this.leafCount);
    return pathIn(this.#state, this.#pages, this.#zeroRoots, leafIndex);
  }

  /**
   * Returns the input for proving a leaf's inclusion with the Merkle circuit of this tree's depth. `externalHash` must
   * be below the scalar field modulus. Throws `invalid_leaf_index` if there is no such leaf, and `invalid_request`
   * unless this is a fixed tree whose zero value is 0.
   */
  circuitInput(leafIndex: number, externalHash = 0n): CircuitInput {
    checkProvableShape(this.shape, 'tree');
    return merkleInput({ leaf: this.leaf(leafIndex), leafIndex, externalHash, path: this.path(leafIndex) });
  }

  /** Appends leaves and rehashes only their ancestors. Rejects with the same errors as `build`. */
  append(leaves: Leaves, options: GrowOptions = {}): Promise<void> {
    return this.#enqueue(async () => {
      const { leaves: opened, file } = await openOnce(leaves, this.leafCount, this.shape);
      if (file) checkExportedShape(file, this.shape);
      const hashed = await hashLeaves(opened, this.leafCount, capacityOf(this.shape), { ...this.#hashing, ...options });
      await this.#finishAppend(hashed, file, options.signal);
    });
  }

  /** Replaces one leaf, or several leaves in order. Rejects with `invalid_leaf_index` or `invalid_leaf`. */
  update(leafIndex: number, leaf: Leaf): Promise<void>;
  update(updates: readonly { leafIndex: number; leaf: Leaf }[]): Promise<void>;
  update(target: number | readonly { leafIndex: number; leaf: Leaf }[], leaf?: Leaf): Promise<void> {
    const given = typeof target === 'number' ? [{ leafIndex: target, leaf }] : [...target];
    return this.#enqueue(async () => {
      const updates = given.map((update, i) => ({ ...update, leaf: parseLeaf(update.leaf, `updates[${i}].leaf`) }));
      const { state, pages } = await updateLeaves(this.#state, updates, async () => this.#pages, this.#hasher);
      // Overwrite the pages in place. The pages of a block share a buffer, so replacing a page would free no memory.
      for (const [id, page] of pages) this.#pages.get(id)?.set(page);
      this.#state = state;
      this.#updateCount += updates.length;
    });
  }

  /** Sets a leaf to the tree's zero value. The other leaves keep their indices. Rejects with `invalid_leaf_index`. */
  remove(leafIndex: number): Promise<void> {
    return this.update(leafIndex, zeroValueOf(this.shape));
  }

  /**
   * Applies changes in order, as one atomic change, and returns the chain of links that `proveTransition` proves.
   *
   * `circuits` lists the IDs of the transition circuits that may be used. `sequence` is the sequence number of the first
   * link. Specify it if the tree had updates before it was built here. Rejects if those circuits cannot prove the changes,
   * with `invalid_request` for a malformed change or sequence number, and with the errors of `build` for bad leaves.
   */
  applyChanges(
    edits: readonly TreeEdit[],
    options: {
      readonly circuits: readonly string[];
      readonly signal?: AbortSignal | undefined;
      readonly sequence?: number | undefined;
    },
  ): Promise<PlannedLink[]> {
    return this.#enqueue(async () => {
      requireObject(options?.circuits, 'circuits', '{ circuits }, an array of the IDs of transition circuits');
      const changes: LeafChanges[] = [];
      const files: OpenLeaves[] = [];
      for (const [i, edit] of edits.entries()) changes.push(await parseEdit(edit, `changes[${i}]`, this.shape, files));
      for (const file of files) checkExportedShape(file, this.shape);
      const { sequence = this.sequence } = options;
      if (!Number.isSafeInteger(sequence) || sequence < this.leafCount) {
        const text = `sequence must be the number of leaves (${this.leafCount}) plus the number of earlier updates`;
        throw new ZkraftError('invalid_request', text, { field: 'sequence' });
      }
      const tree = { state: this.#state, read: async () => this.#pages, hasher: this.#hasher };
      const plan = planTransition({ ...options, ...tree, sequence, changes });
      const links: PlannedLink[] = [];
      let next = await plan.next();
      for (; !next.done; next = await plan.next()) links.push(next.value);
      for (const file of files) checkStatedRoot(file, next.value.state);
      this.#updateCount = changes.reduce(
        (count, change) => count + (change.type === 'update' ? change.updates.length : 0),
        sequence - this.leafCount,
      );
      for (const [id, page] of next.value.pages) this.#pages.set(id, page);
      this.#state = next.value.state;
      return links;
    });
  }

  #enqueue<T>(change: () => Promise<T>): Promise<T> {
    const changed = this.#changing.then(change);
    this.#changing = changed.catch(() => {});
    return changed;
  }

  async #finishAppend(
    hashed: Awaited<ReturnType<typeof hashLeaves>>,
    file: OpenLeaves | undefined,
    signal: AbortSignal | undefined,
  ): Promise<void> {
    const change = await unlessCancelled(() => finishAppend(this.#state, hashed, this.#pages, this.#hasher), signal);
    if (file) checkStatedRoot(file, change.state);
    hashed.reportDone();
    if (this.#pages.size === 0) this.#pages = change.pages;
    else for (const [id, page] of change.pages) this.#pages.set(id, page);
    this.#state = change.state;
  }
}

/** Opens `leaves` if they are a file, and returns that file with a source that does not open it again. */
async function openOnce(
  leaves: Leaves,
  start: number,
  shape: TreeShape,
): Promise<{ leaves: Leaves; file?: OpenLeaves }> {
  if (!isReader(leaves)) return { leaves };
  const file = await leaves.open(start, zeroValueOf(shape));
  return { leaves: { open: async () => file }, file };
}

const checkStatedRoot = (file: OpenLeaves, { shape, root, size }: TreeState): void =>
  checkRoot(file, { ...shape, root, size }, undefined);

/** Validates an edit. If it appends a file, adds that to `files`. */
async function parseEdit(edit: TreeEdit, field: string, shape: TreeShape, files: OpenLeaves[]): Promise<LeafChanges> {
  if (edit?.type === 'update' && Array.isArray(edit.updates)) {
    const updates = edit.updates.map((update, i) => ({
      leafIndex: update?.leafIndex,
      leaf: parseLeaf(update?.leaf, `${field}.updates[${i}].leaf`),
    }));
    return { type: 'update', updates };
  }
  if (edit?.type !== 'append') {
    const text = `${field} must have the type "append" and leaves, or the type "update" and an array of updates`;
    throw new ZkraftError('invalid_request', text, { field });
  }
  const { leaves, file } = await openOnce(edit.leaves, 0, shape);
  if (file) files.push(file);
  const pieces: Uint8Array[] = [];
  let count = 0;
  for await (const batch of leafBatches(leaves)) {
    count += batch.length;
    checkCount(count, TREE_LEAVES_MAX);
    pieces.push(packElements(batch));
  }
  return { type: 'append', leaves: Buffer.concat(pieces) };
}

/** Reads the leaves to append at position `start`, hashes the complete blocks among them and reports progress. */
async function hashLeaves(leaves: Leaves, start: number, capacity: number, options: GrowOptions & Hashing) {
  const total = Array.isArray(leaves) ? { leavesTotal: leaves.length } : undefined;
  checkCount(start + (total?.leavesTotal ?? 0), capacity);
  let leavesRead = 0;
  let leavesHashed = 0;
  const report = (hashed = leavesHashed): void => {
    leavesHashed = hashed;
    options.onProgress?.({ leavesRead, leavesHashed, ...total });
  };
  async function* pieces(): AsyncGenerator<Uint8Array, void> {
    let pending: bigint[] = [];
    for await (const batch of leafBatches(leaves, start)) {
      checkCount(start + leavesRead + batch.length, capacity);
      for (const leaf of batch) {
        pending.push(leaf);
        const isAtBoundary = leavesToBoundary(start + leavesRead) <= 1;
        leavesRead += 1;
        if (!isAtBoundary) continue;
        yield packElements(pending);
        pending = [];
        report();
      }
    }
    if (pending.length > 0) yield packElements(pending);
  }
  const hasher = options.hasher ?? (await TreeHasher.create(options));
  try {
    const hashed = await hashBlocks(start, pieces(), hasher, options.signal, (blocks) => report(blocks * BLOCK_LEAVES));
    return { ...hashed, reportDone: () => report(leavesRead) };
  } finally {
    if (options.hasher === undefined) await hasher.close();
  }
}

function checkCount(count: number, capacity: number): void {
  if (count <= capacity) return;
  if (capacity === TREE_LEAVES_MAX) {
    const text = `too many leaves; a tree supports at most ${TREE_LEAVES_MAX}`;
    throw new ZkraftError('invalid_leaves', text, { field: 'leaves' });
  }
  const text = `a tree of depth ${Math.log2(capacity)} holds at most ${capacity} leaves, but at least ${count} were given`;
  throw new ZkraftError('invalid_depth', text, { field: 'depth', remedy: 'use a deeper tree' });
}
