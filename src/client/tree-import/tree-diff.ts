/**
 * Compares a stored tree with a source of leaves or entries, for an import.
 *
 * Leaves at the same index are compared exactly. To find a leaf at another index without holding all leaves, each is
 * reduced to a fingerprint of 53 bits. Equal fingerprints of different leaves can make a row count as moved, but never
 * affect what is stored or refused.
 */

import { UPDATES_MAX, ZkraftError } from '../../common/core/index.ts';
import { collision, type OpenLeaves, type SortedEntries } from '../../common/inputs/core.ts';
import type { LeafUpdate, Tree } from '../api-types.ts';
import type { CallOptions, ImportOptions, SyncChanges, TreeClient } from '../types.ts';

/** Maximum number of rows that a report or an error names. */
const PLACES_MAX = 5;
/** The largest prime below 2^53. */
const FINGERPRINT_MODULUS = 2n ** 53n - 111n;
/** Stands for the fingerprint of a leaf that the tree and the source have at the same index. */
const UNCHANGED = -1;

export type CompareOptions = CallOptions & Pick<ImportOptions, 'onCompare'>;
type RowChange = keyof SyncChanges['places'];

const fingerprintOf = (leaf: bigint): number => Number(leaf % FINGERPRINT_MODULUS);

function changeCounter() {
  const places: Record<RowChange, string[]> = { added: [], changed: [], moved: [], removed: [] };
  const changes = { added: 0, changed: 0, moved: 0, removed: 0, places };
  function count(change: RowChange, place?: () => string): void {
    changes[change] += 1;
    if (changes[change] <= PLACES_MAX && place) places[change].push(place());
  }
  return { changes, count };
}

/** Yields the first `size` leaves or entries of a version, and reports the progress. */
async function* download<Row>(
  read: (tree: string, options: object) => AsyncIterable<Row[]>,
  { tree_id, version, size }: Tree,
  { onCompare, ...call }: CompareOptions,
): AsyncGenerator<Row[], undefined> {
  if (size === 0) return;
  let done = 0;
  for await (const page of read(tree_id, { ...call, version, count: size })) {
    done += page.length;
    onCompare?.(done, size);
    yield page;
  }
}

/**
 * Compares a version with a source of `size` leaves, in about 30 bytes per leaf. With `updates`, which fit in one change,
 * the first `kept` leaves of the tree become those of the source.
 */
export async function diffLeaves(
  client: TreeClient,
  tree: Tree,
  leaves: OpenLeaves,
  size: number,
  options: CompareOptions,
) {
  const before = new Float64Array(tree.size);
  const after = new Float64Array(size);
  const updates: LeafUpdate[] = [];
  let kept = Math.min(tree.size, size);
  const pages = download(client.treeLeaves, tree, options);
  let page: bigint[] = [];
  let end = 0;
  async function nextPage(): Promise<void> {
    page = ((await pages.next()).value as string[]).map(BigInt);
    before.set(page.map(fingerprintOf), end);
    end += page.length;
  }
  let index = 0;
  for await (const batch of leaves.batches()) {
    options.signal?.throwIfAborted();
    for (const leaf of batch) {
      if (index === end && end < tree.size) await nextPage();
      const isSame = leaf === page[index - end + page.length];
      after[index] = isSame ? UNCHANGED : fingerprintOf(leaf);
      if (isSame) before[index] = UNCHANGED;
      else if (index < kept && updates.length < UPDATES_MAX) updates.push({ leaf_index: index, leaf });
      else kept = Math.min(kept, index);
      index += 1;
    }
  }
  while (end < tree.size) await nextPage();
  return { changes: classify(before, after, fingerprintOf(BigInt(tree.zero_value))), updates, kept };
}

/** Counts the changes. An old and a new leaf without a match are one changed row if equally many matches precede them. */
function classify(before: Float64Array, after: Float64Array, zero: number): SyncChanges {
  const { changes, count } = changeCounter();
  const isGone = unmatched(before, after);
  const isNew = unmatched(after, before);
  for (let i = 0, j = 0; i < before.length || j < after.length; ) {
    const change = isGone[i] ? (isNew[j] ? 'changed' : 'removed') : isNew[j] ? 'added' : 'moved';
    // The source may still have the removed member, which the sync would restore.
    const note = change === 'changed' && before[i] === zero ? ' (its member was removed)' : '';
    if (change !== 'moved' || after[j] !== UNCHANGED)
      count(change, () => `index ${change === 'removed' ? i : j}${note}`);
    if (change !== 'added') i += 1;
    if (change !== 'removed') j += 1;
  }
  return changes;
}

/** Returns 1 for each of `values` that has no partner in `others`. Each of those is the partner of at most one value. */
function unmatched(values: Float64Array, others: Float64Array): Uint8Array {
  const sorted = others.slice().sort();
  const used = new Uint32Array(sorted.length + 1);
  return new Uint8Array(values.length).map((_, i) => {
    const first = lowerBound(sorted, values[i] as number);
    if (sorted[first + (used[first] as number)] !== values[i]) return 1;
    (used[first] as number) += 1;
    return 0;
  });
}

function lowerBound(sorted: Float64Array, value: number): number {
  let low = 0;
  for (let high = sorted.length; low < high; ) {
    const middle = (low + high) >>> 1;
    if ((sorted[middle] as number) < value) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * A set of leaves that keeps only their fingerprints, in a hash table with linear probing and 11 to 22 bytes per leaf.
 * The modulus and the hash function are random, so that nobody can prepare a list with many collisions.
 */
class FingerprintSet {
  readonly #modulus = FINGERPRINT_MODULUS - 2n * BigInt(Math.floor(Math.random() * 2 ** 50));
  readonly #multiplier = (0x9e3779b9 + Math.random() * 2 ** 32) | 1;
  /** Each slot has a fingerprint plus 1, or 0 if it is empty. The length is a power of two. */
  #slots = new Float64Array(1024);
  #size = 0;

  /** Adds a leaf, and returns false if the set already had its fingerprint. */
  add(leaf: bigint): boolean {
    if (!this.#insert(Number(leaf % this.#modulus) + 1)) return false;
    this.#size += 1;
    if (this.#size > 0.75 * this.#slots.length) {
      const old = this.#slots;
      this.#slots = new Float64Array(2 * old.length);
      for (let i = 0; i < old.length; i++) if (old[i] !== 0) this.#insert(old[i] as number);
    }
    return true;
  }

  #insert(value: number): boolean {
    const slots = this.#slots;
    const mask = slots.length - 1;
    const mixed = Math.imul(value ^ Math.imul(value / 2 ** 32, this.#multiplier), this.#multiplier);
    let at = Math.imul(mixed ^ (mixed >>> 16), this.#multiplier) >>> Math.clz32(mask);
    while (slots[at] !== 0 && slots[at] !== value) at = (at + 1) & mask;
    const isNew = slots[at] === 0;
    slots[at] = value;
    return isNew;
  }
}

/** A leaf at `index` that the tree, or the source, also has at the index `first`. That is undefined if it cannot be read. */
export interface Duplicate {
  readonly index: number;
  readonly first: number | undefined;
}

export interface Duplicates {
  readonly listed: Duplicate[];
  count: number;
}

/**
 * Returns a function `add` that takes the batches of a source in order, with the `current` version of the tree. It counts
 * their new duplicates in `found`, and lists the first few there. The source belongs at the index `start` of `base`, whose
 * earlier leaves are downloaded if the API key may read them. A leaf at an index that `base` already has is not new, and
 * the zero value may repeat.
 *
 * Each listed duplicate is confirmed by searching for the leaf itself; the others are counted by their fingerprints. A
 * stream has no `leaves` to read again, so its earlier batches must already be in the tree.
 */
export async function duplicateFinder(
  client: TreeClient,
  base: Tree | undefined,
  { leaves, start, zero }: { leaves: OpenLeaves | undefined; start: number; zero: bigint },
  options: CompareOptions,
) {
  const seen = new FingerprintSet();
  let readsTree = true;
  try {
    for await (const page of base ? download(client.treeLeaves, { ...base, size: start }, options) : []) {
      for (const leaf of page) seen.add(BigInt(leaf));
    }
  } catch (error) {
    if (ZkraftError.from(error).code !== 'forbidden') throw error;
    readsTree = false;
  }

  /** Returns the first index of the leaf at `position` in `batch`, which starts at the index `at`. */
  async function firstIndexOf(batch: readonly bigint[], position: number, at: number, current: Tree | undefined) {
    const leaf = batch[position] as bigint;
    const storedEnd = leaves ? start : at;
    const mayBeStored = storedEnd > (readsTree ? 0 : start);
    if (current && mayBeStored) {
      try {
        const path = await client.lookupLeaf(current.tree_id, leaf, { ...options, version: current.version });
        if (path.leaf_index < storedEnd) return path.leaf_index;
      } catch (error) {
        const { code } = ZkraftError.from(error);
        if (code === 'forbidden') return batch.indexOf(leaf) < position ? at + batch.indexOf(leaf) : undefined;
        if (code !== 'leaf_not_found') throw error;
      }
    }
    let index = storedEnd;
    for await (const others of leaves?.batches() ?? [batch]) {
      options.signal?.throwIfAborted();
      if (others.includes(leaf)) return index + others.indexOf(leaf);
      index += others.length;
    }
    return index;
  }

  let end = start;
  const found: Duplicates = { listed: [], count: 0 };
  async function add(batch: readonly bigint[], current: Tree | undefined): Promise<void> {
    const at = end;
    end += batch.length;
    for (let index = at; index < end; index++) {
      const leaf = batch[index - at] as bigint;
      const isSuspect = leaf !== zero && !seen.add(leaf) && index >= (base?.size ?? 0);
      if (!isSuspect) continue;
      if (found.count < PLACES_MAX) {
        const first = await firstIndexOf(batch, index - at, at, current);
        if (first !== undefined && first >= index) continue;
        found.listed.push({ index, first });
      }
      found.count += 1;
    }
  }
  return { add, found, readsTree };
}

/**
 * Compares a version of a sparse tree with entries. `missing` has the positions of those that the tree lacks or has with
 * another value. If the tree `keepsOthers`, throws `key_collision` unless its keys and the new ones fit together.
 * Otherwise, `others` has the keys that only the tree has.
 */
export async function diffEntries(
  client: TreeClient,
  tree: Tree,
  entries: SortedEntries,
  keepsOthers: boolean,
  options: CompareOptions,
) {
  const { changes, count } = changeCounter();
  const missing = new Uint32Array(entries.size);
  const others: bigint[] = [];
  let next = 0;
  function lacks(change: RowChange): void {
    missing[changes.added + changes.changed] = next;
    count(change, () => entries.locate(next));
  }
  for await (const page of download(client.treeEntries, tree, options)) {
    for (const stored of page) {
      const key = BigInt(stored.key);
      let isInSource = false;
      for (; next < entries.size; next++) {
        const difference = key ^ entries.key(next);
        const lowest = difference & -difference;
        if (keepsOthers && lowest >> BigInt(tree.depth - 1) > 0n) {
          throw collision(`${entries.locate(next)} and of a stored entry`, lowest.toString(2).length - 1, tree.depth);
        }
        // The stored key comes first if it has a 0 in the lowest bit that differs.
        if (difference !== 0n && (key & lowest) === 0n) break;
        isInSource = difference === 0n;
        if (!isInSource) lacks('added');
        else if (entries.value(next) !== BigInt(stored.value)) lacks('changed');
      }
      if (isInSource) continue;
      count('removed');
      if (!keepsOthers) others.push(key);
    }
  }
  for (; next < entries.size; next++) lacks('added');
  return { changes, missing: missing.subarray(0, changes.added + changes.changed), others };
}
