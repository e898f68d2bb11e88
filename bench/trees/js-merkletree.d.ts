/** The parts of js-merkletree that benchmarks and tests use. Its own declarations do not resolve as ES modules. */
declare module '@iden3/js-merkletree' {
  interface Hash {
    bigInt(): bigint;
  }
  interface Proof {
    readonly existence: boolean;
    readonly nodeAux?: { readonly key: Hash; readonly value: Hash };
    allSiblings(): Hash[];
  }
  export class InMemoryDB {
    constructor(prefix: Uint8Array);
    setRoot(root: Hash): Promise<void>;
  }
  export class Merkletree {
    constructor(database: InMemoryDB, isWritable: boolean, depth: number);
    root(): Promise<Hash>;
    add(key: bigint, value: bigint): Promise<void>;
    update(key: bigint, value: bigint): Promise<unknown>;
    delete(key: bigint): Promise<void>;
    generateProof(key: bigint, root: Hash): Promise<{ proof: Proof }>;
  }
}
