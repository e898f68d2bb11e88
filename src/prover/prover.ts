/**
 * Implements `Prover` on top of a task executor.
 *
 * Cheap validation runs on the calling thread, before a request enters the queue. Expensive work runs in the executor
 * or on the GPU. With the `wasm` backend, a proof uses one thread in throughput mode and all threads in latency mode.
 */
import { setImmediate as immediately } from 'node:timers/promises';
import { ZkraftError } from '../common/index.ts';
import type { KeyUse, PrepareTask, Region, WasmHost } from './backends/wasm/index.ts';
import { BatchRun, proveOne, proveSequentially } from './backends/wasm/batch-run.ts';
import type { GpuPolicy } from './batch/gpu-policy.ts';
import { type BatchSource, InputSource, PathSource } from './batch/sources.ts';
import { type BuildTree, type ResolvedItem, resolveBatch, resolveStatement } from './circuits/merkle/statements.ts';
import { BATCH_SLICE } from './claims.ts';
import { type FileSource, isOnDisk, openFile, type VerificationKey } from './formats/index.ts';
import { admitVerificationKey } from './formats/verification-key.ts';
import type { KernelChoice } from './kernels/index.ts';
import { MerkleTree } from './merkle-tree.ts';
import type { RunTaskOptions, TaskExecutor } from './threads/executor.ts';
import { allowManyListeners, throwIfAborted, unlessAborted } from './threads/executor.ts';
import { ParallelProof } from './backends/wasm/parallel-proof.ts';
import { SharedCircuits } from './backends/shared-circuits.ts';
import type {
  ProofResult,
  ProofTask,
  ProvingTask,
  SharedCircuit,
  StageEvent,
  VerifyBatchResult,
  WitnessSource,
} from './threads/tasks.ts';
import type {
  BackendName,
  BadProof,
  BatchItem,
  BatchOptions,
  CircuitArtifacts,
  CircuitInput,
  ClaimLike,
  IntegerLike,
  MerkleBatch,
  MerkleStatement,
  ProofLike,
  ProveMode,
  ProveOptions,
  ProveResult,
  Prover,
  VerificationKeyLike,
  VerifyOptions,
  WarmOptions,
} from './types.ts';
import { cloneableInput } from './witness/input.ts';

/** Default proving timeout, after which a proof is assumed to be stuck. */
const PROVE_TIMEOUT_MS = 600_000;
/** Timeout for verification. Verification is fast, so the timeout mainly limits time in the queue. */
const SHORT_TIMEOUT_MS = 60_000;

export interface PooledProverOptions {
  readonly backend: BackendName;
  readonly executor: TaskExecutor<ProvingTask>;
  /** Maximum number of circuits cached in memory. */
  readonly circuitsMax: number;
  readonly mode: ProveMode;
  /** Kernel module for hashing the leaves of a Merkle request. */
  readonly kernel?: KernelChoice | undefined;
  /** Manager of the WebAssembly memory that holds prepared keys and scratch space, for the `wasm` backend. */
  readonly host?: WasmHost;
  /** The GPU and its scheduling policy. Requires `host`. Closing the prover closes the GPU. */
  readonly gpuPolicy?: GpuPolicy;
}

export class PooledProver implements Prover {
  readonly backend: BackendName;
  readonly threads: number;
  readonly #executor: TaskExecutor<ProvingTask>;
  readonly #circuits: SharedCircuits;
  readonly #mode: ProveMode;
  readonly #kernel: KernelChoice | undefined;
  readonly #host: WasmHost | undefined;
  readonly #gpuPolicy: GpuPolicy | undefined;
  /** Number of single proofs and batches in progress. */
  #activeProofs = 0;

  constructor(options: PooledProverOptions) {
    this.backend = options.backend;
    this.#executor = options.executor;
    this.threads = options.executor.threads;
    this.#circuits = new SharedCircuits(options.circuitsMax);
    this.#mode = options.mode;
    this.#kernel = options.kernel;
    this.#host = options.host;
    this.#gpuPolicy = options.gpuPolicy;
  }

  get gpu(): string | undefined {
    return this.#gpuPolicy?.gpu.name;
  }

  get loadedCircuits(): readonly string[] | undefined {
    return this.#host?.loadedDigests;
  }

  async warm(circuit: CircuitArtifacts, options: WarmOptions & { readonly precompute?: boolean } = {}): Promise<void> {
    const { signal, onProgress } = options;
    throwIfAborted(signal);
    const shared = { ...(await this.#circuits.get(circuit)), witnessLimits: options.witnessLimits };
    const use = this.#host && this.#acquireKey(this.#host, shared, options);
    try {
      const [key] = await unlessAborted(Promise.all([use?.ready, ...this.#warmThreads({ circuit: shared })]), signal);
      if (options.precompute === false) return;
      const building = key?.precomputeAll({ signal, onProgress: (fraction) => onProgress?.('precompute', fraction) });
      if (building) await unlessAborted(building, signal);
    } finally {
      use?.release();
    }
  }

  async warmVerifier(verificationKey: VerificationKey): Promise<void> {
    await Promise.all(this.#warmThreads({ verificationKey: admitVerificationKey(verificationKey) }));
  }

  /**
   * Submits one warm-up task per idle thread, or a single task if no thread is idle. Busy threads initialize on first
   * use.
   */
  #warmThreads(
    target: Pick<Extract<ProvingTask, { kind: 'warm' }>, 'circuit' | 'verificationKey'>,
  ): Promise<unknown>[] {
    const task: ProvingTask = { kind: 'warm', backend: this.backend, ...target };
    const free = Math.max(1, this.threads - this.#executor.running - this.#executor.waiting);
    return Array.from({ length: free }, () => this.#executor.run(task, { timeoutMs: PROVE_TIMEOUT_MS }));
  }

  async prove(circuit: CircuitArtifacts, input: CircuitInput, options: ProveOptions = {}): Promise<ProveResult> {
    throwIfAborted(options.signal);
    const request: WitnessSource = { kind: 'prove', input: cloneableInput(input) };
    return await this.#prove(circuit, request, options, () => new InputSource([request.input]));
  }

  async proveWitness(circuit: CircuitArtifacts, source: FileSource, options: ProveOptions = {}): Promise<ProveResult> {
    throwIfAborted(options.signal);
    const file = openFile(source, 'wtns');
    const wtns = isOnDisk(file) ? file : file.slice();
    try {
      return await this.#prove(circuit, { kind: 'prove-witness', wtns }, options);
    } catch (cause) {
      if (ZkraftError.from(cause).code !== 'self_check_failed') throw cause;
      // A zkey omits the C matrix of the constraints, so the prover cannot check the witness separately to determine
      // whether the witness or the zkey is wrong.
      const message =
        'the witness does not give a valid proof with this zkey; check that the witness satisfies the circuit from which the zkey was generated, and that neither file is corrupt';
      throw new ZkraftError('wtns_invalid', message, { field: 'wtns', cause });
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
    const request: WitnessSource = { kind: 'prove-merkle', statement: resolved };
    return await this.#prove(circuit, request, options, () => new PathSource([resolved]));
  }

  async *proveBatch(
    circuit: CircuitArtifacts,
    inputs: Iterable<CircuitInput>,
    options: BatchOptions = {},
  ): AsyncGenerator<BatchItem, void> {
    if (this.#host === undefined) {
      yield* proveSequentially(inputs, (input, limits) => this.prove(circuit, input, limits), options);
    } else {
      yield* this.#proveInChains(this.#host, circuit, new InputSource(inputs), options);
    }
  }

  async *proveMerkleBatch(
    circuit: CircuitArtifacts,
    batch: MerkleBatch,
    options: BatchOptions = {},
  ): AsyncGenerator<BatchItem, void> {
    throwIfAborted(options.signal);
    const items = await resolveBatch(circuit.circuitId, batch, this.#treeBuilder(options));
    const prove = async (item: ResolvedItem, limits: ProveOptions): Promise<ProveResult> => {
      if (item instanceof ZkraftError) throw item;
      return await this.proveMerkle(circuit, item, limits);
    };
    // Prove a one-item batch with `proveMerkle`, which can split the proof across threads. There is no work to reuse.
    const list = 'paths' in batch ? batch.paths : 'items' in batch ? batch.items : batch.leafIndices;
    const isSingle = Array.isArray(list) && list.length === 1;
    try {
      if (this.#host === undefined || isSingle) yield* proveSequentially(items, prove, options);
      else yield* this.#proveInChains(this.#host, circuit, new PathSource(items), options);
    } finally {
      items.return();
    }
  }

  #treeBuilder({ signal }: BatchOptions): BuildTree {
    allowManyListeners(signal);
    return async ({ leaves, depth }) => {
      try {
        return await MerkleTree.build({
          leaves,
          depth,
          threads: this.threads,
          kernel: this.#kernel,
          ...(signal && { signal }),
        });
      } catch (error) {
        // A tree reports an abort as `cancelled`, but the prover must report `prover_aborted`.
        throwIfAborted(signal);
        throw error;
      }
    };
  }

  async *#proveInChains(
    host: WasmHost,
    circuit: CircuitArtifacts,
    source: BatchSource,
    { signal, witnessLimits }: BatchOptions,
  ): AsyncGenerator<BatchItem, void> {
    throwIfAborted(signal);
    const shared = { ...(await this.#circuits.get(circuit)), witnessLimits };
    const use = this.#acquireKey(host, shared, {});
    this.#activeProofs += 1;
    try {
      const key = await unlessAborted(use.ready, signal);
      const context = { executor: this.#executor, host, key, signal, gpuPolicy: this.#gpuPolicy };
      yield* new BatchRun({ ...context, circuit: { ...shared, prepared: key.circuit } }, source).items();
    } finally {
      this.#activeProofs -= 1;
      use.release();
    }
  }

  /** Starts loading the circuit's key if necessary. The caller must release the result. */
  #acquireKey(host: WasmHost, circuit: SharedCircuit, { onProgress }: WarmOptions): KeyUse {
    const run = async (piece: PrepareTask): Promise<unknown> => {
      let onReleased = (): void => {};
      const released = new Promise<void>((resolve) => (onReleased = resolve));
      const options = { timeoutMs: PROVE_TIMEOUT_MS, accepted: true, isUrgent: true, onReleased };
      // A task that has timed out can still write to the key's memory until its thread exits, so also wait until the
      // executor releases the task.
      return await this.#executor.run({ kind: 'prepare', backend: 'wasm', piece }, options).finally(() => released);
    };
    return host.use(circuit, { concurrency: Math.max(1, this.threads), run }, (fraction) =>
      onProgress?.('load', fraction),
    );
  }

  /** Creates a single proof. `asBatch` expresses the same request as a one-item batch, which allows using the GPU. */
  async #prove(
    circuit: CircuitArtifacts,
    source: WitnessSource,
    options: ProveOptions,
    asBatch?: () => BatchSource,
  ): Promise<ProveResult> {
    const { signal, timeoutMs = PROVE_TIMEOUT_MS } = options;
    const [executor, host, gpuPolicy] = [this.#executor, this.#host, this.#gpuPolicy];
    const shared = { ...(await this.#circuits.get(circuit)), witnessLimits: options.witnessLimits };
    const task: ProofTask = { ...source, backend: this.backend, circuit: shared };
    const limits = { signal, timeoutMs, onEvent: (event: unknown) => options.onStage?.((event as StageEvent).stage) };
    if (host === undefined) return await this.#proveOnOneThread(task, limits);

    const isParallel = this.#shouldParallelize(options.mode ?? this.#mode);
    const startedAtMs = performance.now();
    const use = this.#acquireKey(host, shared, options);
    let loadMs = 0;
    const loading = use.ready.then(async (key) => {
      await key.precomputeIfDue(signal);
      loadMs = performance.now() - startedAtMs;
      return key.circuit;
    });
    // Prevent an unhandled rejection: if witness generation fails first, nothing awaits `loading`.
    loading.catch(() => {});
    const withKey = async (): Promise<SharedCircuit> => ({ ...shared, prepared: await unlessAborted(loading, signal) });
    this.#activeProofs += 1;
    try {
      const triesGpu = asBatch !== undefined && gpuPolicy?.takesSingleProof(shared.digest, use.plan.domainSize);
      let result: ProveResult;
      if (triesGpu) {
        const context = { executor, host, gpuPolicy, circuit: await withKey(), key: await use.ready };
        result = await proveOne(context, asBatch(), { ...options, timeoutMs });
      } else if (isParallel) {
        const onProgress = (fraction: number): void => options.onProgress?.('prove', fraction);
        result = await new ParallelProof({ executor, host, ...limits, onProgress }).run(task, use.plan, loading);
      } else {
        result = await this.#proveOnOneThread({ ...task, circuit: await withKey() }, limits);
      }
      // Record the sum of the stage timings. Unlike the elapsed time, the sum excludes loading or uploading the key.
      const costMs = result.timings.witnessMs + result.timings.proveMs + result.timings.verifyMs;
      if (result.backend === 'webgpu') gpuPolicy?.recordSingleCost(shared.digest, 'gpu', costMs);
      else if (!triesGpu) gpuPolicy?.recordSingleCost(shared.digest, 'cpu', costMs);
      return { ...result, timings: { loadMs, ...result.timings } };
    } finally {
      this.#activeProofs -= 1;
      use.release();
    }
  }

  /** Returns true if the next proof should be split across all threads. */
  #shouldParallelize(mode: ProveMode): boolean {
    if (this.threads < 2) return false;
    return mode === 'latency' || (mode === 'auto' && this.#activeProofs === 0 && this.#executor.running === 0);
  }

  async #proveOnOneThread(task: ProofTask, options: RunTaskOptions): Promise<ProveResult> {
    const host = this.#host;
    const { prepared } = task.circuit;
    let queueMs = 0;
    let area: Region | undefined;
    const { proof, publicSignals, ...timings } = (await this.#executor.run(task, {
      ...options,
      onStart: (waitedMs) => {
        queueMs = waitedMs;
        if (host && prepared) {
          area = host.allocateArea(prepared.proof.bytes);
          task.areaAt = area.at;
        }
      },
      onReleased: () => {
        if (area) host?.freeArea(area);
      },
    })) as ProofResult;
    return { proof, publicSignals, backend: this.backend, timings: { queueMs, ...timings } };
  }

  async verify(
    key: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options: VerifyOptions = {},
  ): Promise<boolean> {
    const verificationKey = admitVerificationKey(key, options);
    const task: ProvingTask = { kind: 'verify', backend: this.backend, verificationKey, proof, publicSignals };
    return (await this.#executor.run(task, { signal: options.signal, timeoutMs: SHORT_TIMEOUT_MS })) as boolean;
  }

  async verifyBatch(
    key: VerificationKeyLike,
    items: readonly ClaimLike[],
    options: VerifyOptions = {},
  ): Promise<readonly BadProof[]> {
    const verificationKey = admitVerificationKey(key, options);
    // Run at least one task, so that an invalid key is rejected even for an empty batch.
    const slices = Math.max(1, Math.ceil(items.length / BATCH_SLICE));
    const bad: BadProof[] = [];
    let next = 0;
    const verifySlices = async (): Promise<void> => {
      while (next < slices) {
        const from = BATCH_SLICE * next++;
        const slice = items.slice(from, from + BATCH_SLICE);
        const task: ProvingTask = { kind: 'verify-batch', backend: this.backend, verificationKey, items: slice };
        // Only the batch's first task is subject to the queue limit.
        const limits = { signal: options.signal, timeoutMs: SHORT_TIMEOUT_MS, accepted: from > 0 };
        const response = (await this.#executor.run(task, limits)) as VerifyBatchResult;
        for (const { index, error, confirmed } of response) {
          const item = { index: from + index, confirmed };
          bad.push(error === undefined ? item : { ...item, error: ZkraftError.fromJSON(error) });
        }
      }
    };
    const loops = [verifySlices()];
    try {
      // A full queue rejects the first task immediately. Wait one event loop turn for that rejection before submitting
      // the remaining tasks, which bypass the queue limit.
      if (slices > 1) await Promise.race([loops[0], immediately()]);
      while (loops.length < Math.min(slices, this.threads)) loops.push(verifySlices());
      await Promise.all(loops);
    } finally {
      // After a failure, stop the other loops from submitting further tasks.
      next = slices;
    }
    return bad.sort((a, b) => a.index - b.index);
  }

  async close(): Promise<void> {
    this.#circuits.clear();
    await Promise.all([this.#executor.close(), this.#gpuPolicy?.gpu.close()]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }
}
