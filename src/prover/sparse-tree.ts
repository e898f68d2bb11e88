/**
 * An in-memory sparse Merkle tree of up to 2^22 entries. Applies the operations of trees/sparse.ts to a map of pages.
 *
 * Changes and reads run in call order. A failed or aborted change leaves the tree as it was.
 */

import { parseTreeValue, ZkraftError } from '../common/core/index.ts';
import {
  checkRoot,
  type Entry,
  type EntryReader,
  type EntrySource,
  isReader,
  SortedEntries,
} from '../common/inputs/core.ts';
import { sparseInput } from './circuits/sparse.ts';
import { emptyTree } from './trees/paged-tree.ts';
import type { PageId } from './trees/pages.ts';
import type { SparsePath } from './trees/path.ts';
import { depthOf, type TreeShape, type TreeState, treeShape } from './trees/shape.ts';
import { changeEntries, type EntryChanges, lookupKeys, readEntries, type SparseEntry } from './trees/sparse.ts';
import { TreeHasher, type TreeHasherOptions } from './trees/tree-hasher.ts';
import type { CircuitInput } from './types.ts';

/** Entries per step of a large change. A step needs about 1 kB for each. */
const STEP_ENTRIES = 2 ** 13;
/** A smaller change is hashed on the calling thread, because starting threads would take longer. */
const THREADED_ENTRIES_MIN = 4096;

/** `threads` and `kernel` default to the values given to `build`. The threads end with the change. */
export interface SetOptions extends TreeHasherOptions {
  readonly signal?: AbortSignal | undefined;
  /** Called after each step, with the number of entries that are hashed and the number of distinct entries. */
  readonly onProgress?: (progress: { readonly entriesHashed: number; readonly entriesTotal: number }) => void;
}

export interface SparseBuildOptions extends SetOptions {
  /** Default: none. */
  readonly entries?: EntrySource | undefined;
  /** 2 to 254. The keys must differ in their low `depth - 1` bits. Default: the depth that an `EntryFile` states, or 64. */
  readonly depth?: number | undefined;
}

/** A sparse Merkle tree in memory, which maps up to 2^22 keys to values. */
export class SparseMerkleTree {
  readonly #hashing: TreeHasherOptions;
  readonly #hasher: TreeHasher;
  readonly #pages = new Map<PageId, Uint8Array>();
  #state: TreeState;
  #queue: Promise<unknown> = Promise.resolve();

  /**
   * Builds a tree. Rejects with `invalid_depth`, `wrong_tree_kind` or an error of `set`.
   *
   * @example
   * const tree = await SparseMerkleTree.build({ entries: [{ key: 7n, value: 70n }] });
   * await tree.set([{ key: 8n, value: 80n }]);
   * const { value } = await tree.lookup(8n);
   * console.log(value); // 80n
   */
  static async build({ entries = [], depth, ...options }: SparseBuildOptions = {}): Promise<SparseMerkleTree> {
    if ('leaves' in options) {
      throw new ZkraftError('wrong_tree_kind', 'a sparse tree has no leaves', {
        field: 'leaves',
        remedy: 'pass entries, or use MerkleTree',
      });
    }
    const { threads, kernel } = options;
    const hasher = await TreeHasher.create({ threads: 0, kernel });
    const file = isReader(entries) ? await (entries as EntryReader).open() : undefined;
    const shape = treeShape({ kind: 'sparse', depth: depth ?? file?.exported?.depth });
    const tree = new SparseMerkleTree(await emptyTree(shape, hasher), hasher, { threads, kernel });
    await tree.set(file ? { open: async () => file } : entries, options);
    return tree;
  }

  private constructor(state: TreeState, hasher: TreeHasher, hashing: TreeHasherOptions) {
    this.#state = state;
    this.#hasher = hasher;
    this.#hashing = hashing;
  }

  get shape(): TreeShape {
    return this.#state.shape;
  }

  get depth(): number {
    return depthOf(this.#state);
  }

  /** The number of entries. */
  get size(): number {
    return this.#state.size;
  }

  /** The root, which is 0 for an empty tree. */
  get root(): bigint {
    return this.#state.root;
  }

  /**
   * Inserts or replaces entries. A repeated entry counts once. Rejects with `invalid_entry` (also for a key with two
   * values), `key_collision`, `tree_full`, `cancelled`, `prover_crashed`, `prover_timeout`, or an error of the source.
   * If an `EntryFile` states a root that the tree would not have, rejects with `tree_root_mismatch`.
   */
  set(source: EntrySource, { signal, onProgress, ...hashing }: SetOptions = {}): Promise<void> {
    return this.#change(async (apply) => {
      const entries = await SortedEntries.read(source, this.depth, signal);
      const { size } = entries;
      let state = this.#state;
      await using threaded = await TreeHasher.create({ ...this.#hashing, ...hashing });
      for (let from = 0; from < size; from += STEP_ENTRIES) {
        const length = Math.min(STEP_ENTRIES, size - from);
        const set = Array.from({ length }, (_, i) => ({ key: entries.key(from + i), value: entries.value(from + i) }));
        state = await apply({ set, delete: [] }, size < THREADED_ENTRIES_MIN ? this.#hasher : threaded, signal).catch(
          (error) => {
            throw entries.locateIn(ZkraftError.from(error), (i) => from + i);
          },
        );
        onProgress?.({ entriesHashed: from + length, entriesTotal: size });
      }
      checkRoot(entries, { ...state.shape, root: state.root, size: state.size }, undefined);
    });
  }

  /** Deletes entries. An absent key is ignored. Rejects with `invalid_entry`. */
  async delete(keys: Iterable<Entry['key']> & object): Promise<void> {
    // A string is iterable too, and each of its digits would be a key.
    if (typeof keys !== 'object') throw new ZkraftError('invalid_entry', 'keys must be an array', { field: 'keys' });
    const parsed = new Set(Array.from(keys, (key, i) => parseTreeValue(key, `keys[${i}]`, 'invalid_entry')));
    await this.#change((apply) => apply({ set: [], delete: [...parsed] }, this.#hasher));
  }

  /** Returns the path of a present or absent key. Rejects with `invalid_entry`. */
  async lookup(key: Entry['key']): Promise<SparsePath> {
    const keys = [parseTreeValue(key, 'key', 'invalid_entry')];
    const [path] = await this.#enqueue(() => lookupKeys(this.#state, keys, async () => this.#pages, this.#hasher));
    return path as SparsePath;
  }

  /** Returns the input of `merkle-sparse-{depth}` for a present or absent key. Rejects with `invalid_entry`. */
  async circuitInput(key: Entry['key'], externalHash = 0n): Promise<CircuitInput> {
    return sparseInput(await this.lookup(key), externalHash);
  }

  /** Returns all entries, in path order: by bit 0 of their keys, then by bit 1, and so on. */
  entries(): Promise<SparseEntry[]> {
    return this.#enqueue(() => readEntries(this.#state, 0, this.size, async () => this.#pages));
  }

  #enqueue<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(operation);
    this.#queue = result.catch(() => {});
    return result;
  }

  /** Runs the steps of a change, and stores their pages once all have succeeded. */
  #change(
    steps: (
      apply: (changes: EntryChanges, hasher: TreeHasher, signal?: AbortSignal) => Promise<TreeState>,
    ) => Promise<unknown>,
  ) {
    return this.#enqueue(async () => {
      let state = this.#state;
      const written = new Map<PageId, Uint8Array>();
      const read = async (ids: readonly PageId[]) =>
        new Map(ids.map((id) => [id, written.get(id) ?? (this.#pages.get(id) as Uint8Array)]));
      await steps(async (changes, hasher, signal) => {
        const change = await changeEntries(state, changes, read, hasher, { signal });
        for (const [id, page] of change.pages) written.set(id, page);
        state = change.state;
        return state;
      });
      for (const [id, page] of written) {
        if (page.length > 0) this.#pages.set(id, page);
        else this.#pages.delete(id);
      }
      this.#state = state;
    });
  }
}
