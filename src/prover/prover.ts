/**
 * Implements `Prover` on top of a backend and a pool of threads.
 *
 * The prover validates each request on the calling thread, turns it into circuit inputs, and passes those to the
 * backend. It returns only proofs that have been verified. Verification runs in the threads, whatever the backend.
 */

import { setImmediate as immediately } from 'node:timers/promises';
import { invariant, MERKLE_DEPTH_MAX, SLOTS_MAX, ZkraftError } from '../common/core/index.ts';
import {
  BATCH_WINDOW,
  type Backend,
  type BatchInput,
  PROVE_TIMEOUT_MS,
  type ProverSettings,
  type ProvingThreads,
  proveSequentially,
  readNext,
  warmThreads,
} from './backends/backend.ts';
import type { BadProofJson } from './backends/common-calls.ts';
import type { ProofInput } from './backends/proof-steps.ts';
import type { Scheduler } from './backends/scheduler.ts';
import { type SharedCircuit, SharedCircuits } from './backends/shared-circuits.ts';
import {
  type BuildTree,
  type ResolvedItem,
  resolveBatch,
  resolveStatement,
  statementInput,
} from './circuits/merkle/statements.ts';
import { BATCH_SLICE, PACKED_MAX } from './claims.ts';
import { type FileSource, isOnDisk, sharedCopy, type VerificationKey } from './formats/index.ts';
import { admitVerificationKey, checkVerificationKey } from './formats/verification-key.ts';
import { MerkleTree } from './merkle-tree.ts';
import { openFile } from './node/index.ts';
import { falseWitnessError, throwIfAborted } from './threads/errors.ts';
import { allowManyListeners } from './threads/executor.ts';
import type {
  BadProof,
  BatchItem,
  BatchOptions,
  BoundSignal,
  CircuitArtifacts,
  CircuitInput,
  ClaimLike,
  IntegerLike,
  MerkleBatch,
  MerkleStatement,
  PackedClaim,
  PathStatement,
  ProofLike,
  ProveOptions,
  ProveResult,
  Prover,
  ProverUsage,
  VerificationKeyLike,
  VerifyOptions,
  WarmOptions,
} from './types.ts';
import { DEFAULT_CIRCUITS_MAX } from './types.ts';
import { cloneableInput } from './witness/input.ts';

/** Timeout for verification. Verification is fast, so the timeout mainly limits time in the queue. */
const VERIFY_TIMEOUT_MS = 60_000;

export class PooledProver implements Prover {
  readonly backend: string;
  readonly kernel: Prover['kernel'];
  readonly threads: number;
  readonly #backend: Backend;
  readonly #threads: ProvingThreads;
  readonly #scheduler: Scheduler;
  readonly #circuits: SharedCircuits;
  readonly #kernel: ProverSettings['kernel'];

  /** Closing the prover closes `backend` and `threads`. */
  constructor(
    name: string,
    backend: Backend,
    {
      threads,
      scheduler,
      tier,
      settings = {},
    }: { threads: ProvingThreads; scheduler: Scheduler; tier?: Prover['kernel']; settings?: ProverSettings },
  ) {
    this.#scheduler = scheduler;
    this.backend = name;
    this.kernel = tier;
    this.threads = threads.threads;
    this.#backend = backend;
    this.#threads = threads;
    this.#circuits = new SharedCircuits(settings.circuitsMax ?? DEFAULT_CIRCUITS_MAX);
    this.#kernel = settings.kernel;
  }

  get slots(): number {
    return Math.min(SLOTS_MAX, this.#backend.slots ?? this.#scheduler.threads);
  }

  get usage(): ProverUsage {
    const { waiting, usedBytes, threads, memories } = this.#scheduler;
    return {
      busyThreads: Math.min(threads, this.#backend.busyThreads ?? this.#threads.running),
      waiting: waiting + (this.#backend.waiting ?? 0),
      memoryBytes: usedBytes,
      idleKeyBytes: memories.idleBytes,
    };
  }

  get device(): string | undefined {
    return this.#backend.device;
  }

  get isSoftware(): boolean | undefined {
    return this.#backend.isSoftware;
  }

  get gpuFailure(): string | undefined {
    return this.#backend.gpuFailure;
  }

  get loadedCircuits(): readonly string[] | undefined {
    return this.#backend.loadedCircuits;
  }

  async warm(circuit: CircuitArtifacts, options: WarmOptions & { readonly precompute?: boolean } = {}): Promise<void> {
    throwIfAborted(options.signal);
    await this.#backend.warm(await this.#share(circuit, options), options);
  }

  async warmVerifier(verificationKey: VerificationKey): Promise<void> {
    const admitted = admitVerificationKey(verificationKey);
    await warmThreads(this.#threads, { verificationKey: admitted });
  }

  async prove(circuit: CircuitArtifacts, input: CircuitInput, options: ProveOptions = {}): Promise<ProveResult> {
    return await this.#prove(circuit, { signals: cloneableInput(input), bound: options.boundSignals }, options);
  }

  async proveWitness(circuit: CircuitArtifacts, source: FileSource, options: ProveOptions = {}): Promise<ProveResult> {
    throwIfAborted(options.signal);
    const file = openFile(source, 'wtns');
    // Pass the witness in shared memory, because a copy in a message could not be wiped.
    const wtns = isOnDisk(file) ? file : sharedCopy(file);
    try {
      return await this.#prove(circuit, { wtns }, options);
    } catch (cause) {
      throw ZkraftError.from(cause).code === 'self_check_failed' ? falseWitnessError(cause) : cause;
    } finally {
      if (!isOnDisk(wtns)) wtns.fill(0);
    }
  }

  async proveMerkle(
    circuit: CircuitArtifacts,
    statement: MerkleStatement,
    options: ProveOptions = {},
  ): Promise<ProveResult> {
    throwIfAborted(options.signal);
    const resolved = await resolveStatement(circuit.circuitId, statement, this.#treeBuilder(options));
    return await this.#prove(circuit, { signals: statementInput(resolved) }, options);
  }

  async *proveBatch(
    circuit: CircuitArtifacts,
    inputs: Iterable<CircuitInput>,
    { boundSignals, ...options }: BatchOptions & { readonly boundSignals?: readonly (readonly BoundSignal[])[] } = {},
  ): AsyncGenerator<BatchItem, void> {
    // The inputs keep their order, because only the caller knows which of them are similar.
    function* cloned(): Generator<ProofInput, void> {
      let position = 0;
      for (const input of inputs) {
        yield { signals: cloneableInput(input), bound: boundSignals?.[position] };
        position += 1;
      }
    }
    if (this.#backend.proveBatch === undefined) {
      yield* proveSequentially(cloned(), (input, limits) => this.#prove(circuit, input, limits), options);
    } else {
      yield* this.#proveBatch(circuit, cloned(), options);
    }
  }

  async *proveMerkleBatch(
    circuit: CircuitArtifacts,
    batch: MerkleBatch,
    options: BatchOptions = {},
  ): AsyncGenerator<BatchItem, void> {
    throwIfAborted(options.signal);
    const items = await resolveBatch(circuit.circuitId, batch, this.#treeBuilder(options));
    // Prove a one-item batch with `proveMerkle`, which can split the proof across threads. There is no work to reuse.
    const list = itemsOf(batch);
    const isSingle = Array.isArray(list) && list.length === 1;
    try {
      if (this.#backend.proveBatch === undefined || isSingle) {
        const prove = (item: PathStatement, limits: ProveOptions) => this.proveMerkle(circuit, item, limits);
        yield* proveSequentially(items, prove, options);
      } else {
        yield* proveNeighboursTogether(
          items,
          (inputs, reordered) => this.#proveBatch(circuit, inputs, reordered),
          options,
        );
      }
    } finally {
      items.return();
    }
  }

  #treeBuilder({ signal }: BatchOptions): BuildTree {
    allowManyListeners(signal);
    return async ({ leaves, depth }) => {
      try {
        return await MerkleTree.build({ leaves, depth, threads: this.threads, kernel: this.#kernel, signal });
      } catch (error) {
        // A tree reports an abort as `cancelled`, but the prover must report `prover_aborted`.
        throwIfAborted(signal);
        throw error;
      }
    };
  }

  /** Makes a circuit available to the threads. */
  async #share(circuit: CircuitArtifacts, { witnessLimits }: BatchOptions): Promise<SharedCircuit> {
    if (typeof circuit?.digest !== 'string') {
      const remedy = 'pass the awaited result of circuitFromFiles or loadCircuit';
      throw new ZkraftError('invalid_input', 'circuit is not a loaded circuit', { field: 'circuit', remedy });
    }
    return { ...(await this.#circuits.get(circuit)), witnessLimits };
  }

  async #prove(circuit: CircuitArtifacts, input: ProofInput, options: ProveOptions): Promise<ProveResult> {
    throwIfAborted(options.signal);
    const { timeoutMs = PROVE_TIMEOUT_MS } = options;
    const shared = await this.#share(circuit, options);
    const result = await this.#backend.prove(shared, input, { ...options, timeoutMs });
    return this.#backend.verifiesProofs ? result : await this.#verified(circuit, result, options);
  }

  /** Runs a batch on a backend that has `proveBatch`, and closes `inputs` afterwards. */
  async *#proveBatch(
    circuit: CircuitArtifacts,
    inputs: Generator<BatchInput, void>,
    options: BatchOptions,
  ): AsyncGenerator<BatchItem, void> {
    throwIfAborted(options.signal);
    const shared = await this.#share(circuit, options);
    try {
      const backend = this.#backend;
      invariant(backend.proveBatch !== undefined, 'the backend must support batches');
      for await (const item of backend.proveBatch(shared, inputs, options)) {
        if (backend.verifiesProofs || 'error' in item) {
          yield item;
          continue;
        }
        yield await this.#verified(circuit, item.result, options).then(
          (result) => ({ ...item, result }),
          (error: unknown) => {
            throwIfAborted(options.signal);
            return { position: item.position, error: ZkraftError.from(error) };
          },
        );
      }
    } finally {
      inputs.return();
    }
  }

  /** Verifies a proof that the backend has not verified. Rejects with `self_check_failed` if the proof is invalid. */
  async #verified<Result extends ProveResult>(
    { circuitId, verificationKey }: CircuitArtifacts,
    result: Result,
    { signal, onStage }: ProveOptions,
  ): Promise<Result> {
    // A thread continues in `selfCheck` in src/prover/backends/proof-steps.ts.
    const verifyMs = await this.#threads.run(
      { kind: 'self-check', circuitId, verificationKey, proof: result.proof, publicSignals: result.publicSignals },
      { signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: true, isUrgent: true, onEvent: onStage },
    );
    return { ...result, timings: { ...result.timings, verifyMs } };
  }

  async verify(
    key: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options: VerifyOptions = {},
  ): Promise<boolean> {
    const verificationKey = admitVerificationKey(key, options);
    const limits = { signal: options.signal, timeoutMs: VERIFY_TIMEOUT_MS };
    const call = { kind: 'verify', verificationKey, proof, publicSignals } as const;
    // A thread runs the handler 'verify' of `commonCalls` in src/prover/backends/common-calls.ts.
    return await this.#threads.run(call, limits);
  }

  async verifyBatch(
    key: VerificationKeyLike,
    items: readonly ClaimLike[],
    options: VerifyOptions = {},
  ): Promise<readonly BadProof[]> {
    const verificationKey = admitVerificationKey(key, options);
    // Make at least one call, so that an invalid key is rejected even for an empty batch.
    const slices = Math.max(1, Math.ceil(items.length / BATCH_SLICE));
    const bad: BadProof[] = [];
    let next = 0;
    const verifySlices = async (): Promise<void> => {
      while (next < slices) {
        const from = BATCH_SLICE * next;
        next += 1;
        const slice = items.slice(from, from + BATCH_SLICE);
        // Only the batch's first call is subject to the queue limit.
        const limits = { signal: options.signal, timeoutMs: VERIFY_TIMEOUT_MS, accepted: from > 0 };
        // A thread runs the handler 'verify-batch' of `commonCalls` in src/prover/backends/common-calls.ts.
        const response = await this.#threads.run({ kind: 'verify-batch', verificationKey, items: slice }, limits);
        bad.push(...response.map((item) => badProofOf(item, from)));
      }
    };
    const loops = [verifySlices()];
    try {
      // A full queue rejects the first call immediately. Wait one event loop turn for that rejection before making the
      // remaining calls, which bypass the queue limit.
      if (slices > 1) await Promise.race([loops[0], immediately()]);
      while (loops.length < Math.min(slices, this.threads)) loops.push(verifySlices());
      await Promise.all(loops);
    } finally {
      // After a failure, stop the other loops from making further calls.
      next = slices;
    }
    return bad.sort((a, b) => a.index - b.index);
  }

  async verifyPacked(
    key: VerificationKey,
    items: readonly PackedClaim[],
    signal?: AbortSignal,
  ): Promise<readonly BadProof[]> {
    invariant(items.length <= PACKED_MAX, 'packed claims must fit in one call');
    checkVerificationKey(key);
    const call = { kind: 'verify-packed', verificationKey: key, items } as const;
    // A thread runs the handler 'verify-packed' of `commonCalls` in src/prover/backends/common-calls.ts.
    const rejected = await this.#threads.run(call, { signal, timeoutMs: VERIFY_TIMEOUT_MS });
    return rejected.map((item) => badProofOf(item));
  }

  async close(): Promise<void> {
    this.#scheduler.close();
    this.#circuits.clear();
    await Promise.all([this.#threads.close(), this.#backend.close?.()]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}

function itemsOf(batch: MerkleBatch): Iterable<unknown> {
  if ('paths' in batch) return batch.paths;
  return 'items' in batch ? batch.items : batch.leafIndices;
}

/**
 * Proves Merkle statements and yields the outcomes in request order. Each window of statements is proved one subtree
 * after another, because nearby leaves of one tree share most of their path.
 */
async function* proveNeighboursTogether(
  items: Iterator<ResolvedItem>,
  prove: (inputs: Generator<BatchInput, void>, options: BatchOptions) => AsyncIterable<BatchItem>,
  options: BatchOptions,
): AsyncGenerator<BatchItem, void> {
  /** The items that the backend has read and not yet answered, in proving order. */
  const submitted: { readonly position: number; readonly item: ResolvedItem }[] = [];
  function* inputs(): Generator<BatchInput, void> {
    for (let first = 0; ; first += BATCH_WINDOW) {
      const entries = readNext(items, BATCH_WINDOW).map((item, i) => ({ position: first + i, item }));
      if (entries.length === 0) return;
      const window = bySubtree(entries);
      submitted.push(...window);
      for (const { item } of window) yield item instanceof ZkraftError ? item : { signals: statementInput(item) };
    }
  }
  const ready = new Map<number, BatchItem>();
  let next = 0;
  let answered = 0;
  const onItemStart = (turn: number): void => {
    const entry = submitted[turn - answered];
    if (entry !== undefined) options.onItemStart?.(entry.position);
  };
  for await (const outcome of prove(inputs(), { ...options, onItemStart })) {
    answered += 1;
    const entry = submitted.shift();
    invariant(entry && isOutcomeOf(entry.item, outcome), 'a proof must not belong to a different batch item');
    ready.set(entry.position, { ...outcome, position: entry.position });
    for (let item = ready.get(next); item !== undefined; item = ready.get(next)) {
      throwIfAborted(options.signal);
      ready.delete(next);
      next += 1;
      yield item;
    }
  }
}

/**
 * Orders entries by a depth-first traversal of their trees, which visits first the subtree that was requested first.
 * That shares as much work as ascending order, and keeps an order that is a traversal already. The gateway sends a random
 * one, and if a worker sorted it, the times of its results would show which of two leaves is the left one.
 */
function bySubtree<Entry extends { readonly item: ResolvedItem }>(
  entries: Entry[],
  height = MERKLE_DEPTH_MAX,
): Entry[] {
  if (entries.length <= 2 || height < 0) return entries;
  const first = subtreeOf((entries[0] as Entry).item, height);
  if (entries.every(({ item }) => subtreeOf(item, height) === first)) return bySubtree(entries, height - 1);
  const subtrees = new Map<bigint | number | undefined, Entry[]>();
  for (const entry of entries) {
    const id = subtreeOf(entry.item, height);
    const members = subtrees.get(id) ?? [];
    members.push(entry);
    subtrees.set(id, members);
  }
  return [...subtrees.values()].flatMap((members) => bySubtree(members, height - 1));
}

/** Identifies the subtree of a height that holds an item's leaf: by the root at the greatest height, and else by its index. */
function subtreeOf(item: ResolvedItem, height: number): bigint | number | undefined {
  if (item instanceof ZkraftError) return undefined;
  return height === MERKLE_DEPTH_MAX ? item.path.root : item.path.leafIndex >>> height;
}

/** Returns false if `outcome` is a proof for other public signals than those of `item`. */
function isOutcomeOf(item: ResolvedItem, outcome: BatchItem): boolean {
  if ('error' in outcome) return true;
  return 'path' in item && outcome.result.publicSignals.join() === [item.path.root, item.externalHash].join();
}

/** Decodes a thread's rejection of an item. The thread counts items from the start of its slice, which is at index `from`. */
function badProofOf({ index, confirmed, error }: BadProofJson, from = 0): BadProof {
  return { index: from + index, confirmed, ...(error && { error: ZkraftError.fromJSON(error) }) };
}
