/** Sources of batch items: Merkle paths, or inputs for any circuit. */
import { ZkraftError } from '../../common/index.ts';
import type { ResolvedItem } from '../circuits/merkle/statements.ts';
import type { ProofResult, ProvedItem, SliceItems } from '../threads/tasks.ts';
import type { BatchItem, CircuitInput, PathStatement } from '../types.ts';
import { cloneableInput } from '../witness/input.ts';

/**
 * Maximum number of items that one call to `BatchSource.next` returns. Items are reordered only within such a group.
 */
export const WINDOW_ITEMS = 256;

/** A proof, optionally with its leaf index and with statistics on the work reused from the previous proof. */
export type LeafProof = ProofResult & Partial<Pick<ProvedItem, 'leafIndex' | 'sharing'>>;

/** A group of batch items in proving order. */
export interface BatchWindow {
  /** Position of each item in the caller's request. */
  readonly positions: readonly number[];
  /** Errors of the items that failed validation. `positions` excludes these items. */
  readonly rejected: readonly BatchItem[];
  items(from: number, to: number): SliceItems;
  /**
   * Checks that `proof` was generated for the root, external hash and leaf index of item `i`. Verification cannot
   * detect a wrong leaf index, because the index is private. Always returns true for a batch of circuit inputs.
   */
  matchesItem(proof: LeafProof, i: number): boolean;
}

/** The items of a window in the range [from, to). */
export interface BatchSlice {
  readonly window: BatchWindow;
  readonly from: number;
  readonly to: number;
}

export interface BatchSource {
  /** Returns the next group of items, or undefined at the end of the batch. */
  next(): BatchWindow | undefined;
}

/** A source that sorts each group by root and leaf index, because nearby leaves of one tree share most of their path. */
export class PathSource implements BatchSource {
  readonly #items: Iterator<ResolvedItem>;
  #itemsRead = 0;

  constructor(items: Iterable<ResolvedItem>) {
    this.#items = items[Symbol.iterator]();
  }

  next(): BatchWindow | undefined {
    const valid: (PathStatement & { readonly position: number })[] = [];
    const rejected: BatchItem[] = [];
    while (valid.length + rejected.length < WINDOW_ITEMS) {
      const { value, done } = this.#items.next();
      if (done) break;
      const position = this.#itemsRead++;
      if (value instanceof ZkraftError) rejected.push({ position, error: value });
      else valid.push({ ...value, position });
    }
    if (valid.length + rejected.length === 0) return undefined;
    valid.sort(({ path: a }, { path: b }) => Number(a.root - b.root) || a.leafIndex - b.leafIndex);
    return {
      positions: valid.map(({ position }) => position),
      rejected,
      items: (from, to) => ({ kind: 'merkle', statements: valid.slice(from, to) }),
      matchesItem: ({ leafIndex, publicSignals }, i) => {
        const { path, externalHash } = valid[i] as PathStatement;
        return leafIndex === path.leafIndex && publicSignals.join() === [path.root, externalHash].join();
      },
    };
  }
}

/** A source that preserves the input order, because only the caller knows which inputs are similar. */
export class InputSource implements BatchSource {
  readonly #inputs: Iterator<CircuitInput>;
  #itemsRead = 0;

  constructor(inputs: Iterable<CircuitInput>) {
    this.#inputs = inputs[Symbol.iterator]();
  }

  next(): BatchWindow | undefined {
    const inputs: CircuitInput[] = [];
    while (inputs.length < WINDOW_ITEMS) {
      const { value, done } = this.#inputs.next();
      if (done) break;
      inputs.push(cloneableInput(value));
    }
    if (inputs.length === 0) return undefined;
    const first = this.#itemsRead;
    this.#itemsRead += inputs.length;
    return {
      positions: inputs.map((_, i) => first + i),
      rejected: [],
      items: (from, to) => ({ kind: 'inputs', inputs: inputs.slice(from, to) }),
      matchesItem: () => true,
    };
  }
}
