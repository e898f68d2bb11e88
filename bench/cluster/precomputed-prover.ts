/** A prover that returns precomputed proofs, so that the benchmark excludes proving time. */
import { ZkraftError } from '../../src/common/index.ts';
import {
  type BatchItem,
  type BatchOptions,
  type MerkleBatch,
  type MerkleStatement,
  type ProveResult,
  type Prover,
  proveSequentially,
} from '../../src/prover/internal.ts';
import type { Statement } from './statements.ts';

export class PrecomputedProver implements Prover {
  readonly slots: number;
  readonly usage = { busyThreads: 0, waiting: 0, memoryBytes: 0 };
  readonly backend = 'wasm';
  readonly threads: number;
  readonly #byRoot: ReadonlyMap<bigint, ProveResult>;
  #proofCount = 0;

  constructor(statements: readonly Statement[], threads: number) {
    this.threads = this.slots = threads;
    this.#byRoot = new Map(statements.map(({ root, result }) => [BigInt(root), result]));
  }

  /** Number of proofs returned so far. */
  get proofCount(): number {
    return this.#proofCount;
  }

  async warm(): Promise<void> {}

  async warmVerifier(): Promise<void> {}

  async proveMerkle(_circuit: unknown, statement: MerkleStatement): Promise<ProveResult> {
    const result = 'path' in statement ? this.#byRoot.get(statement.path.root) : undefined;
    if (result === undefined) throw new ZkraftError('internal', 'no precomputed proof exists for this tree');
    this.#proofCount += 1;
    return result;
  }

  proveMerkleBatch(circuit: unknown, batch: MerkleBatch, options?: BatchOptions): AsyncIterableIterator<BatchItem> {
    if (!('paths' in batch)) throw new ZkraftError('internal', 'the benchmark prover supports only batches of paths');
    return proveSequentially(batch.paths, (statement) => this.proveMerkle(circuit, statement), options);
  }

  proveBatch = (): never => {
    throw new ZkraftError('internal', 'the benchmark prover supports only proveMerkle and proveMerkleBatch');
  };
  prove = unsupported;
  proveWitness = unsupported;
  verify = unsupported;
  verifyBatch = unsupported;

  async close(): Promise<void> {}
  async [Symbol.asyncDispose](): Promise<void> {}
}

async function unsupported(): Promise<never> {
  throw new ZkraftError('internal', 'the benchmark prover supports only proveMerkle and proveMerkleBatch');
}
