import type { HashRows } from '../core/poseidon.ts';

export interface Shape {
  readonly kind?: 'fixed' | 'lean' | 'sparse' | undefined;
  /** Depth of a fixed or sparse tree. */
  readonly depth?: number | undefined;
  readonly zeroValue?: bigint | undefined;
}

/** Computes the root of a stream of leaves, keeping one node per level. */
export class RootBuilder {
  readonly #hashRows: HashRows;
  /** By height, the root of the complete subtree that has no right sibling yet. */
  readonly #frontier: (bigint | undefined)[];

  /** Continues a tree of `size` leaves. `leftSiblings` are those on the path of the next leaf, from the bottom up. */
  constructor(hashRows: HashRows, size = 0, leftSiblings: readonly bigint[] = []) {
    const siblings = [...leftSiblings];
    this.#hashRows = hashRows;
    this.#frontier = [...size.toString(2)].reverse().map((bit) => (bit === '1' ? siblings.shift() : undefined));
  }

  async add(leaves: readonly bigint[]): Promise<void> {
    for (let height = 0, nodes = leaves; nodes.length > 0; height++) {
      const left = this.#frontier[height];
      const level = left === undefined ? [...nodes] : [left, ...nodes];
      this.#frontier[height] = level.length % 2 === 1 ? level.pop() : undefined;
      nodes = await this.#hashRows(level, 2);
    }
  }

  /** Returns the root of a tree of this shape, which must have room for the leaves. */
  async root({ kind, depth = 0, zeroValue = 0n }: Shape): Promise<bigint> {
    const hash = async (left: bigint, right: bigint) => (await this.#hashRows([left, right], 2))[0] as bigint;
    if (kind === 'lean') {
      let [node = 0n, ...lefts] = this.#frontier.filter((left) => left !== undefined);
      for (const left of lefts) node = await hash(left, node);
      return node;
    }
    let node = zeroValue;
    for (let height = 0, zero = zeroValue; height < depth; height++) {
      const left = this.#frontier[height];
      node = await (left === undefined ? hash(node, zero) : hash(left, node));
      zero = await hash(zero, zero);
    }
    return this.#frontier[depth] ?? node;
  }
}
