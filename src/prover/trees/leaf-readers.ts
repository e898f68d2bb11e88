/** Reads and validates leaves from arrays, iterables, async iterables and files, and entries from files. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type HashRows, parseLeafValues, parseTreeValue, ZkraftError } from '../../common/core/index.ts';
import {
  type EntryOptions,
  type EntryReader,
  isReader,
  type LeafOptions,
  type LeafReader,
  type OpenEntries,
  type OpenLeaves,
  openEntries,
  openLeaves,
  openRowFile,
} from '../../common/inputs/index.ts';
import { LaneHasher } from '../kernels/index.ts';
import { selectKernels } from '../node/index.ts';

/** An element of the BN254 scalar field, as a bigint or a string matching `0|[1-9][0-9]*` or `0x[0-9a-fA-F]{1,64}`. */
export type Leaf = bigint | string;
export type Leaves = readonly Leaf[] | Iterable<Leaf> | AsyncIterable<Leaf> | LeafReader;

/** Maximum number of items that `batchesOf` yields together. Batching amortizes the promise overhead. */
const BATCH = 1024;

/** Parses and validates a leaf. Throws `invalid_leaf`, naming `field`. */
export const parseLeaf = (leaf: unknown, field: string): bigint => parseTreeValue(leaf, field, 'invalid_leaf');

/**
 * Yields validated leaves in batches. `start` is the index in the tree of the first one. Throws `invalid_leaves` if the
 * source has an unsupported type.
 */
export async function* leafBatches(leaves: Leaves, start = 0): AsyncGenerator<bigint[], void> {
  if (isReader(leaves)) return yield* (await leaves.open(start)).batches();
  if (typeof leaves !== 'object' || leaves === null || !(Symbol.iterator in leaves || Symbol.asyncIterator in leaves)) {
    throw new ZkraftError('invalid_leaves', 'leaves must be an array, an iterable or a LeafFile', { field: 'leaves' });
  }
  let index = 0;
  for await (const batch of batchesOf<Leaf>(leaves)) {
    if (index > 0) await nextTurn();
    yield batch.map((leaf, i) => parseLeaf(leaf, `leaves[${index + i}]`));
    index += batch.length;
  }
}

async function* batchesOf<T>(items: Iterable<T> | AsyncIterable<T>): AsyncGenerator<T[], void> {
  const batch: T[] = [];
  if (Symbol.asyncIterator in items) {
    for await (const item of items) {
      batch.push(item);
      if (batch.length === BATCH) yield batch.splice(0);
    }
  } else {
    for (const item of items) {
      batch.push(item);
      if (batch.length === BATCH) yield batch.splice(0);
    }
  }
  yield batch;
}

let rowHasher: Promise<LaneHasher> | undefined;

function loadRowHasher(): Promise<LaneHasher> {
  rowHasher ??= selectKernels().then(({ kernel }) => LaneHasher.create(kernel));
  return rowHasher;
}

/** Hashes on the calling thread, with the kernels. */
export const hashRows: HashRows = async (values, arity) => (await loadRowHasher()).hashElements(values, arity);

/** Returns a function with the results and errors of `hashLeaf`, which uses the WebAssembly kernels and is faster. */
export async function createLeafHash(): Promise<(values: readonly (bigint | number | string)[]) => bigint> {
  const hasher = await loadRowHasher();
  return (values) => hasher.hashElements(parseLeafValues(values), values.length)[0] as bigint;
}

export interface LeafFileOptions extends LeafOptions {
  /** Name of the file in error messages. Default: its path. */
  readonly name?: string | undefined;
  /**
   * Called with a sentence that names the lines which were read as a header or a title. `isCertain` says that there is only
   * a header, which has the names of the selected columns. Default: `process.emitWarning`, unless `isCertain`.
   */
  readonly onSkipped?: ((report: string, isCertain: boolean) => void) | undefined;
}

function reportSkipped<T extends OpenLeaves | OpenEntries>(opened: T, { onSkipped }: LeafFileOptions): T {
  const { skipped } = opened;
  if (skipped && onSkipped) onSkipped(skipped.report, skipped.isCertain);
  else if (skipped?.isCertain === false) process.emitWarning(skipped.report);
  return opened;
}

/**
 * A file of leaves, for `MerkleTree` and for `importLeaves` of `zkraft/client`: one leaf per line, CSV, JSON Lines, a
 * JSON array, a map of addresses, an object that wraps either, or the export of a tree library. docs/guides/trees.md
 * describes the formats. All but the last three are read as a stream. If the file states a depth, a zero value or a root,
 * the tree must have them, unless `leavesOnly` is set.
 *
 * Reading throws `usage`, `file_not_found`, `file_invalid`, `invalid_leaf` or any error from `onRead`.
 */
export class LeafFile implements LeafReader {
  readonly #path: string;
  readonly #options: LeafFileOptions;

  constructor(path: string, options: LeafFileOptions = {}) {
    this.#path = path;
    this.#options = options;
  }

  async open(start = 0, zeroValue?: bigint): Promise<OpenLeaves> {
    const file = await openRowFile(this.#path, 'leaves', this.#options.name);
    const leaves = await openLeaves(
      file,
      { onWarning: process.emitWarning, ...this.#options },
      start,
      hashRows,
      zeroValue,
    );
    return reportSkipped(leaves, this.#options);
  }
}

export type EntryFileOptions = EntryOptions & Pick<LeafFileOptions, 'name' | 'onSkipped'>;

/**
 * A file of entries in any format of `LeafFile` except a library's export, for `SparseMerkleTree` and for `importEntries` of
 * `zkraft/client`. Reading throws `file_not_found`, `file_invalid`, `invalid_entry` or any error from `onRead`.
 */
export class EntryFile implements EntryReader {
  readonly open: () => Promise<OpenEntries>;

  constructor(path: string, options: EntryFileOptions = {}) {
    this.open = async () => {
      const file = await openRowFile(path, 'entries', options.name);
      return reportSkipped(await openEntries(file, { onWarning: process.emitWarning, ...options }), options);
    };
  }
}
