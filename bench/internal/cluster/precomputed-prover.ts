/** A prover that returns precomputed proofs, so that the benchmark excludes proving time. */
import { setTimeout as sleep } from 'node:timers/promises';
import { ZkraftError } from '../../../src/common/index.ts';
import {
  type BatchItem,
  type BatchOptions,
  type CircuitInput,
  type MerkleBatch,
  type MerkleStatement,
  type ProveOptions,
  type ProveResult,
  type Prover,
  proveSequentially,
} from '../../../src/prover/internal.ts';
import type { Statement } from './statements.ts';

export class PrecomputedProver implements Prover {
  readonly slots: number;
  readonly usage = { busyThreads: 0, waiting: 0, memoryBytes: 0, idleKeyBytes: 0 };
  readonly backend = 'wasm';
  readonly threads: number;
  readonly #byRoot: ReadonlyMap<string, ProveResult>;
  readonly #proofMs: number;
  #proofCount = 0;
  #callCount = 0;

  /** Each proof takes `proofMs`, and those of a batch follow each other. A circuit's input must have the signal `root`. */
  constructor(statements: readonly Statement[], threads: number, proofMs = 0) {
    this.#proofMs = proofMs;
    this.threads = this.slots = threads;
    this.#byRoot = new Map(statements.map(({ root, result }) => [root, result]));
  }

  /** Number of proofs returned so far. */
  get proofCount(): number {
    return this.#proofCount;
  }

  /** Number of batches and single proofs requested so far. */
  get callCount(): number {
    return this.#callCount;
  }

  async warm(): Promise<void> {}

  async warmVerifier(): Promise<void> {}

  proveMerkle(_circuit: unknown, statement: MerkleStatement): Promise<ProveResult> {
    return this.#startCall()('path' in statement ? statement.path : {});
  }

  proveMerkleBatch(_circuit: unknown, batch: MerkleBatch, options?: BatchOptions): AsyncIterableIterator<BatchItem> {
    if (!('paths' in batch)) throw new ZkraftError('internal', 'the benchmark prover supports only batches of paths');
    const next = this.#startCall();
    return proveSequentially(batch.paths, ({ path }) => next(path), options);
  }

  prove(_circuit: unknown, input: CircuitInput): Promise<ProveResult> {
    return this.#startCall()(input);
  }

  proveBatch(
    _circuit: unknown,
    inputs: Iterable<CircuitInput>,
    options?: BatchOptions,
  ): AsyncIterableIterator<BatchItem> {
    return proveSequentially(inputs, this.#startCall(), options);
  }

  /** Returns a function that gives the call's next proof. A late timer does not delay the proofs after it. */
  #startCall(): (input: { readonly root?: unknown }, options?: ProveOptions) => Promise<ProveResult> {
    this.#callCount += 1;
    let dueMs = performance.now();
    return async ({ root }, options) => {
      options?.signal?.throwIfAborted();
      const result = this.#byRoot.get(String(root));
      if (result === undefined) throw new ZkraftError('internal', 'no precomputed proof exists for this tree');
      dueMs += this.#proofMs;
      const waitMs = Math.ceil(dueMs - performance.now());
      if (waitMs > 0) await sleep(waitMs);
      this.#proofCount += 1;
      return result;
    };
  }

  proveWitness = unsupported;
  verify = unsupported;
  verifyBatch = unsupported;
  verifyPacked = unsupported;

  async close(): Promise<void> {}
  async [Symbol.asyncDispose](): Promise<void> {}
}

async function unsupported(): Promise<never> {
  throw new ZkraftError('internal', 'the benchmark prover neither takes witnesses nor verifies');
}
