/**
 * A reference sparse tree. `@iden3/js-merkletree` and circomlibjs each apply every change with their own insertion, update
 * and deletion, and every answer is checked to be the same in both.
 */
import assert from 'node:assert/strict';
import { InMemoryDB, Merkletree } from '@iden3/js-merkletree';
import type { EntryChanges, SparseEntry, SparsePath } from '../../src/prover/internal.ts';

/** A proof of js-merkletree marks its non-empty siblings in 30 bytes, and loses the deeper ones. */
const IDEN3_PROOF_LEVELS = 240;

/** A field element in the representation of circomlibjs. */
type Element = Uint8Array;

interface CircomlibTree {
  root: Element;
  readonly F: { toObject(element: Element): bigint };
  readonly db: { multiDel(keys: Element[]): Promise<void> };
  insert(key: bigint, value: bigint): Promise<unknown>;
  update(key: bigint, value: bigint): Promise<unknown>;
  delete(key: bigint): Promise<unknown>;
  find(key: bigint): Promise<{
    found: boolean;
    siblings: Element[];
    isOld0: boolean;
    foundValue: Element;
    notFoundKey: Element;
    notFoundValue: Element;
  }>;
}

let emptyCircomlibTree: Promise<CircomlibTree> | undefined;

/** One immutable version. Both libraries address nodes by their hashes, so all versions share their databases. */
export class SparseOracle {
  readonly depth: number;
  readonly #values: ReadonlyMap<bigint, bigint>;
  readonly #nodes: InMemoryDB;
  readonly #iden3: Merkletree;
  readonly #circomlib: CircomlibTree;

  static async empty(depth: number): Promise<SparseOracle> {
    emptyCircomlibTree ??= import('circomlibjs').then(async (library) => {
      const tree = await (library as unknown as { newMemEmptyTrie(): Promise<CircomlibTree> }).newMemEmptyTrie();
      tree.db.multiDel = async () => {};
      return tree;
    });
    const nodes = new InMemoryDB(new Uint8Array());
    const iden3 = new Merkletree(nodes, true, depth);
    await iden3.root();
    return new SparseOracle(depth, new Map(), nodes, iden3, await emptyCircomlibTree);
  }

  private constructor(
    depth: number,
    values: ReadonlyMap<bigint, bigint>,
    nodes: InMemoryDB,
    iden3: Merkletree,
    circomlib: CircomlibTree,
  ) {
    this.depth = depth;
    this.#values = values;
    this.#nodes = nodes;
    this.#iden3 = iden3;
    this.#circomlib = circomlib;
  }

  get size(): number {
    return this.#values.size;
  }

  get root(): bigint {
    return this.#circomlib.F.toObject(this.#circomlib.root);
  }

  /** The entries in path order. */
  get entries(): SparseEntry[] {
    const pathOf = (key: bigint): string => [...key.toString(2).padStart(254, '0')].reverse().join('');
    return [...this.#values]
      .map(([key, value]) => [pathOf(key), { key, value }] as const)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([, entry]) => entry);
  }

  /** Returns the next version. Rejects if the depth cannot separate two keys. Do not run two changes at once. */
  async change({ set = [], delete: deleted = [] }: Partial<EntryChanges>): Promise<SparseOracle> {
    const values = new Map(this.#values);
    await this.#nodes.setRoot(await this.#iden3.root());
    const iden3 = new Merkletree(this.#nodes, true, this.depth);
    await iden3.root();
    const circomlib: CircomlibTree = Object.create(this.#circomlib);
    for (const key of deleted) {
      if (!values.delete(key)) continue;
      await iden3.delete(key);
      await circomlib.delete(key);
    }
    for (const { key, value } of set) {
      await (values.has(key) ? iden3.update(key, value) : iden3.add(key, value));
      await (values.has(key) ? circomlib.update(key, value) : circomlib.insert(key, value));
      values.set(key, value);
    }
    const next = new SparseOracle(this.depth, values, this.#nodes, iden3, circomlib);
    assert.equal((await iden3.root()).bigInt(), next.root, 'the two libraries must have the same root');
    return next;
  }

  async path(key: bigint): Promise<SparsePath> {
    const { F } = this.#circomlib;
    const padded = (siblings: bigint[]) => Array.from({ length: this.depth }, (_, i) => siblings[i] ?? 0n);
    const found = await this.#circomlib.find(key);
    const hasOther = !found.found && !found.isOld0;
    const path = {
      root: this.root,
      key,
      exists: found.found,
      value: found.found ? F.toObject(found.foundValue) : 0n,
      siblings: padded(found.siblings.map((sibling) => F.toObject(sibling))),
      oldKey: hasOther ? F.toObject(found.notFoundKey) : 0n,
      oldValue: hasOther ? F.toObject(found.notFoundValue) : 0n,
      isOld0: found.isOld0,
    };
    const { proof } = await this.#iden3.generateProof(key, await this.#iden3.root());
    const siblings = padded(proof.allSiblings().map((sibling) => sibling.bigInt()));
    assert.deepEqual(
      [proof.existence, siblings.slice(0, IDEN3_PROOF_LEVELS), proof.nodeAux?.key.bigInt()],
      [path.exists, path.siblings.slice(0, IDEN3_PROOF_LEVELS), hasOther ? path.oldKey : undefined],
      'the two libraries must have the same path',
    );
    return path;
  }
}
