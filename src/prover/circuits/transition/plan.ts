/** Turns changes of a tree into a chain of links, each with the input of its circuit. */
import { ELEMENT_BYTES, invariant, unpackElements, ZkraftError } from '../../../common/core/index.ts';
import {
  appendLeaves,
  type LeafUpdate,
  type PageReader,
  readLeaves,
  readPaths,
  type TreeChange,
  updateLeaves,
} from '../../trees/paged-tree.ts';
import { type PageId, pagesOnPaths } from '../../trees/pages.ts';
import type { TreePath } from '../../trees/path.ts';
import { capacityOf, checkLeaf, checkLeafIndex, checkProvableShape, type TreeState } from '../../trees/shape.ts';
import type { TreeHasher } from '../../trees/tree-hasher.ts';
import { APPEND_PUBLIC_SIGNALS, type TransitionCircuit, transitionCircuit, transitionCircuitId } from './ids.ts';
import { linkPublicSignals, padWithLast, type TransitionLink } from './link.ts';

/** One change of a tree. Appended leaves are 32 bytes each, big-endian. Updates apply in order. */
export type LeafChanges =
  | { readonly type: 'append'; readonly leaves: Uint8Array }
  | { readonly type: 'update'; readonly updates: readonly LeafUpdate[] };

/** The circuit of a link, and the number of leaves that the link appends or updates. */
export interface LinkExtent {
  readonly type: LeafChanges['type'];
  readonly circuitId: string;
  readonly count: number;
}

export interface PlannedLink {
  readonly link: TransitionLink;
  /** The input of the link's circuit, as decimal strings. Arrays of several dimensions are flattened. */
  readonly input: Readonly<Record<string, string | readonly string[]>>;
}

export interface PlanOptions {
  /** The tree before the first change. It must be a fixed tree whose zero value is 0. */
  readonly state: TreeState;
  /** Number of leaves appended plus number of updates applied in the history of `state`. */
  readonly sequence: number;
  /** Reader of the pages of `state`. The planner calls it repeatedly, but requests each page at most once. */
  readonly read: PageReader;
  readonly hasher: TreeHasher;
  readonly changes: readonly LeafChanges[];
  /** IDs of the circuits that may be used. IDs of other types and depths are ignored. */
  readonly circuits: readonly string[];
  readonly signal?: AbortSignal | undefined;
}

/**
 * Divides changes into links without reading or hashing the tree. Consecutive changes of one type are merged. Each link
 * takes as many leaves as the largest circuit allows, which minimizes the number of proofs to verify, and then uses
 * the smallest circuit that fits those leaves. A link never ends with two equal updates, which verifiers reject.
 *
 * Throws `invalid_request` for an unsupported kind of tree, `tree_full`, or `circuit_not_found` if `circuits` has no
 * circuit for one of the changes.
 */
export function splitTransition(
  { shape, size }: Pick<TreeState, 'shape' | 'size'>,
  changes: readonly LeafChanges[],
  circuits: readonly string[],
): LinkExtent[] {
  checkProvableShape(shape, 'tree');
  const runs: { type: LinkExtent['type']; count: number }[] = [];
  for (const change of changes) {
    const type = change.type;
    const count = countOf(change);
    const last = runs.at(-1);
    if (last?.type === type) last.count += count;
    else if (count > 0) runs.push({ type, count });
  }
  const available = circuits
    .map((id) => transitionCircuit(id))
    .filter((circuit) => circuit !== undefined)
    .sort((a, b) => a.capacity - b.capacity);
  const links: LinkExtent[] = [];
  const updates = updatesOf(changes);
  const isRepeat = (i: number): boolean =>
    updates[i]?.leafIndex === updates[i - 1]?.leafIndex && updates[i]?.leaf === updates[i - 1]?.leaf;
  let end = size;
  let updated = 0;
  for (const run of runs) {
    const { type } = run;
    const candidates = available.filter((each) => each.type === type && each.depth === shape.depth);
    const largest = candidates.at(-1);
    if (largest === undefined) {
      const example = transitionCircuitId(type, shape.depth, type === 'append' ? Math.min(16, 2 ** shape.depth) : 1);
      const message = `no merkle-${type} circuit is available for depth ${shape.depth}`;
      const remedy = `generate keys with zkraft setup --circuit ${example}`;
      throw new ZkraftError('circuit_not_found', message, { field: 'circuits', remedy });
    }
    if (type === 'append' && end + run.count > capacityOf(shape)) {
      const message = `the tree has ${end} of at most ${capacityOf(shape)} leaves, so ${run.count} more do not fit`;
      throw new ZkraftError('tree_full', message, { field: 'leaves', remedy: 'use another tree' });
    }
    // An append must stay inside one aligned subtree.
    const roomIn = ({ capacity }: TransitionCircuit): number => capacity - (type === 'append' ? end % capacity : 0);
    for (let remaining = run.count; remaining > 0; ) {
      let count = Math.min(remaining, roomIn(largest));
      while (type === 'update' && count > 1 && isRepeat(updated + count - 1)) count -= 1;
      const { circuitId } = candidates.find((each) => roomIn(each) >= count) ?? largest;
      links.push({ type, circuitId, count });
      remaining -= count;
      if (type === 'append') end += count;
      else updated += count;
    }
  }
  return links;
}

/**
 * Yields the links that `splitTransition` describes, in order. The changes are replayed on private copies of the pages,
 * so the caller's tree is not modified. The generator returns their combined effect.
 *
 * Throws the errors of `splitTransition`, `invalid_leaf`, `invalid_leaf_index`, `cancelled`, `data_corrupt`, or an error
 * of `read` or `TreeHasher.run`.
 */
export async function* planTransition(options: PlanOptions): AsyncGenerator<PlannedLink, TreeChange> {
  const { state, changes, signal } = options;
  const extents = splitTransition(state, changes, options.circuits);
  checkChanges(state.size, changes);
  const leaves = Buffer.concat(changes.filter((change) => change.type === 'append').map(({ leaves }) => leaves));
  const updates = updatesOf(changes);
  const replay = new Replay(options);
  let appended = 0;
  let updated = 0;
  for (const { type, circuitId, count } of extents) {
    if (signal?.aborted) throw new ZkraftError('cancelled', 'the planning of the transition was cancelled');
    const circuit = transitionCircuit(circuitId) as TransitionCircuit;
    const sequence = options.sequence + appended + updated;
    if (type === 'append') {
      const bytes = leaves.subarray(appended * ELEMENT_BYTES, (appended + count) * ELEMENT_BYTES);
      yield await replay.append(circuit, sequence, bytes);
      appended += count;
    } else {
      yield await replay.update(circuit, sequence, updates.slice(updated, updated + count));
      updated += count;
    }
  }
  return { state: replay.state, pages: replay.written };
}

const countOf = (change: LeafChanges): number =>
  change.type === 'append' ? change.leaves.length / ELEMENT_BYTES : change.updates.length;

const updatesOf = (changes: readonly LeafChanges[]): LeafUpdate[] =>
  changes.flatMap((change) => (change.type === 'update' ? change.updates : []));

/** Checks the updates against the size that the tree has when they apply. */
function checkChanges(initialSize: number, changes: readonly LeafChanges[]): void {
  let size = initialSize;
  for (const [i, change] of changes.entries()) {
    if (change.type === 'append') {
      invariant(Number.isInteger(countOf(change)), 'each appended leaf must have 32 bytes');
      size += countOf(change);
      continue;
    }
    for (const [j, { leafIndex, leaf }] of change.updates.entries()) {
      checkLeafIndex(leafIndex, size, `changes[${i}].updates[${j}].leaf_index`);
      checkLeaf(leaf, `changes[${i}].updates[${j}].leaf`);
    }
  }
}

/** A tree that takes one link at a time. Its changed pages overlay the pages of the initial version. */
class Replay {
  state: TreeState;
  readonly written = new Map<PageId, Uint8Array>();
  readonly #loaded = new Map<PageId, Uint8Array>();
  readonly #readInitial: PageReader;
  readonly #hasher: TreeHasher;

  constructor({ state, read, hasher }: PlanOptions) {
    this.state = state;
    this.#readInitial = read;
    this.#hasher = hasher;
  }

  async append(circuit: TransitionCircuit, sequence: number, bytes: Uint8Array): Promise<PlannedLink> {
    const { circuitId, capacity } = circuit;
    const { root: oldRoot, size: start } = this.state;
    this.#apply(await appendLeaves(this.state, bytes, this.#read, this.#hasher));
    const offset = start % capacity;
    const subtree = await readLeaves(this.state, start - offset, this.state.size, this.#read);
    const leaves = unpackElements(subtree, 'leaves').map(String);
    const link: TransitionLink = {
      ...this.#header(circuitId, sequence, oldRoot),
      type: 'append',
      start,
      leaves: leaves.slice(offset),
    };
    const signals = linkPublicSignals(link);
    const input = {
      ...Object.fromEntries(APPEND_PUBLIC_SIGNALS.map((name, i) => [name, signals[i] as string])),
      leaves: Array.from({ length: capacity }, (_, i) => leaves[i] ?? '0'),
      siblings: (await this.#path(start)).siblings.slice(Math.log2(capacity)).map(String),
    };
    return { link, input };
  }

  async update(
    { circuitId, capacity }: TransitionCircuit,
    sequence: number,
    updates: LeafUpdate[],
  ): Promise<PlannedLink> {
    const { root: oldRoot, shape, size } = this.state;
    const indices = updates.map(({ leafIndex }) => leafIndex);
    // Load the pages of all updates with one read.
    await this.#read(pagesOnPaths(shape, size, indices));
    const padded = padWithLast(updates, capacity);
    const paths: TreePath[] = [];
    for (const [i, update] of padded.entries()) {
      paths.push(await this.#path(update.leafIndex));
      if (i < updates.length) this.#apply(await updateLeaves(this.state, [update], this.#read, this.#hasher));
    }
    const link: TransitionLink = {
      ...this.#header(circuitId, sequence, oldRoot),
      type: 'update',
      updates: updates.map(({ leafIndex, leaf }) => ({ leaf_index: leafIndex, leaf: String(leaf) })),
    };
    const input = {
      oldRoot: link.old_root,
      newRoot: link.new_root,
      indices: padded.map(({ leafIndex }) => String(leafIndex)),
      newLeaves: padded.map(({ leaf }) => String(leaf)),
      oldLeaves: paths.map(({ leaf }) => String(leaf)),
      siblings: paths.flatMap(({ siblings }) => siblings.map(String)),
    };
    return { link, input };
  }

  #header(circuitId: string, sequence: number, oldRoot: bigint) {
    return { circuit_id: circuitId, sequence, old_root: String(oldRoot), new_root: String(this.state.root) };
  }

  async #path(leafIndex: number): Promise<TreePath> {
    return (await readPaths(this.state, [leafIndex], this.#read, this.#hasher))[0] as TreePath;
  }

  #apply({ state, pages }: TreeChange): void {
    this.state = state;
    for (const [id, page] of pages) {
      this.written.set(id, page);
      this.#loaded.set(id, page);
    }
  }

  readonly #read: PageReader = async (ids) => {
    const missing = ids.filter((id) => !this.#loaded.has(id));
    const pages = missing.length > 0 ? await this.#readInitial(missing) : undefined;
    for (const id of missing) {
      const page = pages?.get(id);
      if (page !== undefined) this.#loaded.set(id, page);
    }
    return this.#loaded;
  };
}
