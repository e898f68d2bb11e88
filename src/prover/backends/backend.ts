/**
 * The interface of a proving backend, and helpers for implementing it. registry.ts lists the backends.
 *
 * A backend turns circuits and inputs into proofs. It may compute in the prover's threads (see thread-calls.ts) or
 * anywhere else. The prover validates requests before a backend sees them, and verifies the proofs that it returns.
 */
import { timerMs, ZkraftError } from '../../common/core/index.ts';
import type { KernelChoice, SelectedKernels } from '../node/index.ts';
import { type Executor, runUntilReleased } from '../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveOptions, ProveResult, ProveStage, WarmOptions } from '../types.ts';
import type { CommonCalls, WarmTarget } from './common-calls.ts';
import { usefulThreads } from './policy.ts';
import type { ProofInput } from './proof-steps.ts';
import type { Scheduler } from './scheduler.ts';
import type { SharedCircuit } from './shared-circuits.ts';

export interface Backend {
  /** True if the backend verifies each proof itself. Otherwise the prover verifies each proof in one of its threads. */
  readonly verifiesProofs?: boolean;
  /** See `Prover.device`. */
  readonly device?: string | undefined;
  /** See `Prover.isSoftware`. */
  readonly isSoftware?: boolean | undefined;
  /** See `Prover.gpuFailure`. */
  readonly gpuFailure?: string | undefined;
  /** See `ProverUsage.busyThreads`. Default: the number of the prover's threads that are running a call. */
  readonly busyThreads?: number;
  /** Number of requests that wait in a queue of the backend's own. */
  readonly waiting?: number;
  /** See `Prover.slots`. Default: the number of threads. */
  readonly slots?: number;
  /** See `Prover.loadedCircuits`. */
  readonly loadedCircuits?: readonly string[];
  /** Prepares to prove with a circuit. See `Prover.warm`. */
  warm(circuit: SharedCircuit, options: WarmOptions & { readonly precompute?: boolean }): Promise<void>;
  prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult>;
  /**
   * Yields the outcome of each input, in order, and reads a bounded number of inputs ahead. Without this
   * method, the prover calls `prove` for one input after another.
   */
  proveBatch?(circuit: SharedCircuit, inputs: Iterable<BatchInput>, options: BatchOptions): AsyncIterable<BatchItem>;
  /** Releases the backend's own resources. The prover closes the threads. */
  close?(): Promise<void>;
}

/** The exports of a backend's module. See `ProvingThreads` for `Calls`. */
export interface BackendModule<Calls = unknown> {
  /**
   * If false, the prover's threads do not load the WebAssembly kernels: they generate witnesses with circom's
   * calculator and verify with snarkjs. Default: true.
   */
  readonly usesKernels?: boolean;
  /** Whether the kernels compute the proofs. Only then is the native tier loaded on request. Default: false. */
  readonly provesWithKernels?: boolean;
  /** Returns a one-line description and the GPU, if any, or rejects with the reason why the backend cannot run here. */
  describe(settings: ProverSettings): Promise<{ detail: string } & Pick<Backend, 'device' | 'isSoftware'>>;
  /** Rejects with `backend_unavailable` if the backend cannot run on this machine. */
  readonly create: (context: BackendContext<Calls>) => Promise<Backend>;
}

export interface BackendContext<Calls = unknown> {
  readonly settings: ProverSettings & { readonly circuitsMax: number; readonly queueMax: number };
  readonly threads: ProvingThreads<Calls>;
  /** The kernels that the threads run. Undefined if `usesKernels` is false. */
  readonly kernels: SelectedKernels | undefined;
  /** A backend runs a witness calculator, and uses threads and memory, only in a job that the scheduler has admitted. */
  readonly scheduler: Scheduler;
}

/** The options of `createProver`, apart from the choice of backend. */
export interface ProverSettings {
  /**
   * Maximum number of threads, from 0 to 256. They start when there is work for them. With 0, proofs block the calling
   * thread. Default: the number of available CPUs.
   */
  readonly threads?: number;
  /**
   * Whether one more proof than `threads` may run, so that a short proof need not wait for long ones. It shares their CPUs.
   * Default: false.
   * @internal
   */
  readonly hasSpareThread?: boolean;
  /**
   * Limit on the number of proofs and batches that wait for a thread or for memory, and separately on waiting
   * verifications. At the limit, new requests reject with `overloaded`. Default: 1,024.
   */
  readonly queueMax?: number;
  /** Maximum number of recently used circuits cached in memory. Default: 8. */
  readonly circuitsMax?: number;
  /**
   * The kernel tier. The default, `auto`, selects `fma2` if it is supported and passes its self-test, and otherwise
   * `int2`. Both are WebAssembly. With `native`, the threads of the `wasm` and `webgpu` backends prove in a faster
   * addon, which needs Linux and an x64 CPU with AVX2. It selects `avx512` if the CPU supports it, and otherwise `avx2`.
   * If the requested tier cannot run, `createProver` rejects with `backend_unavailable`. Verification, trees and the
   * other backends treat `native`, `avx512` and `avx2` as `auto`.
   */
  readonly kernel?: KernelChoice;
  /** Whether to replace the field routines of recognized witness calculators with faster ones. Default: true. */
  readonly rewriteCalculators?: boolean;
  /**
   * The GPU of the `webgpu` backend. One or two digits are an index in the list of `zkraft info --gpu-test`; any other
   * value is part of a name. Default: a high-performance adapter.
   * @experimental
   */
  readonly gpuAdapter?: string;
  /**
   * Bytes of GPU memory that the `webgpu` backend may use for keys, tables and working buffers. Default, also for 0: an
   * amount that the backend chooses for the card.
   * @experimental
   */
  readonly gpuMemoryBytesMax?: number;
  /**
   * Forces one form of the shaders' arithmetic. Default: the form that the backend chooses for the card.
   * @internal
   */
  readonly gpuForm?: 'wide' | 'narrow' | 'interpreted';
  /**
   * If set, the GPU times its shaders, and this function receives their milliseconds by name, and the CPU time
   * that the GPU's process has used so far.
   * @internal
   */
  readonly onGpuProfile?: (shaderMs: Readonly<Record<string, number>>, cpuMs: number) => void;
  /**
   * If true, the `webgpu` backend sends every proof to the GPU, and the threads prove only after a failure. By default,
   * the GPU and the threads share the proofs according to the GPU's measured rate, and a software adapter is not used.
   * @experimental
   */
  readonly forceGpu?: boolean;
  /**
   * The program of the `command` backend and its arguments, in which `{zkey}`, `{wtns}`, `{proof}` and `{public}` stand
   * for the paths of those files. At most one process runs for each thread.
   */
  readonly command?: readonly string[];
  /**
   * Directory in which the `command` backend keeps the files for `{zkey}` across restarts, and the `webgpu` backend
   * what it has measured of a card. By default, nothing outlives the prover.
   */
  readonly cacheDir?: string;
  /** Called for non-fatal problems with the GPU, `kernel` or `cacheDir`. Proving continues. */
  readonly onWarning?: (message: string) => void;
  /**
   * Called instead of `onWarning` when the GPU has failed.
   * @internal
   */
  readonly onGpuFailure?: (message: string) => void;
  /**
   * Called when the GPU begins a slow step, with a phrase such as "compiling the shader msm-accumulate-g2".
   * @internal
   */
  readonly onGpuStep?: (step: string) => void;
  /**
   * Cancels the opening of the GPU, which takes over a minute if its driver hangs.
   * @internal
   */
  readonly gpuOpenSignal?: AbortSignal;
  /**
   * Memory budget in bytes for one key's points and their precomputed multiples in the `wasm` backend. If the points
   * alone exceed the budget, each proof reads the points from the key file instead. Default: 1 GiB.
   */
  readonly tableBytesMax?: number;
  /**
   * Limit in bytes on the memory of the witness calculators, and of all keys and proofs in the `wasm` backend. Proofs
   * that do not fit wait. One proof with its key can use at most 4 GiB. Default: three quarters of the memory of the
   * machine or container, but all of the first 4 GiB.
   */
  readonly memoryBytesMax?: number;
}

/** The prover's threads. `Calls` is the type of the handlers that a backend adds to them in thread-calls.ts. */
export type ProvingThreads<Calls = unknown> = Executor<CommonCalls & Calls, ProveStage>;
export type TimedProveOptions = ProveOptions & { readonly timeoutMs: number };
/** An input of a batch, or the error of an item that failed validation. The backend yields that error in its turn. */
export type BatchInput = ProofInput | ZkraftError;

/** Default time limit for a proof or a step of a batch, after which the work is assumed to be stuck. */
export const PROVE_TIMEOUT_MS = 600_000;
/** Number of inputs that a batch reads at a time, so that memory use does not depend on the size of the batch. */
export const BATCH_WINDOW = 256;

/** Applies `ProveOptions.timeoutMs` to a proof that alternates between waiting and proving. Each has the whole limit. */
export class ProofTimer {
  readonly #leftMs: { waiting: number; proving: number };
  readonly #onTimeout: () => void;
  #leave = (): void => {};
  #isStopped = false;

  constructor(timeoutMs: number, onTimeout: () => void, waitedMs = 0) {
    this.#leftMs = { waiting: timeoutMs - waitedMs, proving: timeoutMs };
    this.#onTimeout = onTimeout;
  }

  /** Counts the time from now on toward `phase`. Has no effect after `stop`. */
  enter(phase: 'waiting' | 'proving'): void {
    if (this.#isStopped) return;
    this.#leave();
    const startMs = performance.now();
    const timer = setTimeout(this.#onTimeout, timerMs(Math.max(1, this.#leftMs[phase])));
    this.#leave = () => {
      clearTimeout(timer);
      this.#leftMs[phase] -= performance.now() - startMs;
    };
  }

  stop(): void {
    this.#isStopped = true;
    this.#leave();
  }
}

/** Returns the next `count` values of an iterator, or fewer at its end. */
export function readNext<T>(iterator: Iterator<T>, count: number): T[] {
  const values: T[] = [];
  while (values.length < count) {
    const next = iterator.next();
    if (next.done) break;
    values.push(next.value);
  }
  return values;
}

/** Divides a list into consecutive slices of at most `lengthMax` items. */
export function divide<T>(items: readonly T[], lengthMax: number): T[][] {
  const slices: T[][] = [];
  for (let at = 0; at < items.length; at += lengthMax) slices.push(items.slice(at, at + lengthMax));
  return slices;
}

/**
 * Sends a `warm` call to as many idle threads as one proof would use, or a single call if none is idle or the witness
 * calculator is not trusted. The other threads initialize on first use.
 */
export async function warmThreads(threads: ProvingThreads, target: WarmTarget, signal?: AbortSignal): Promise<void> {
  const { circuit } = target;
  const wanted = circuit ? Math.min(threads.threads, usefulThreads(circuit.key.header.domainSize)) : threads.threads;
  const idle = circuit?.witnessLimits ? 1 : Math.max(1, wanted - threads.running - threads.waiting);
  const limits = { signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: circuit !== undefined };
  // A thread runs the handler 'warm' of `commonCalls` in src/prover/backends/common-calls.ts.
  const warm = () => runUntilReleased(threads, { kind: 'warm', ...target }, limits);
  const calls = Array.from({ length: idle }, warm);
  await Promise.all(calls).finally(() => Promise.allSettled(calls));
}

/**
 * Proves items in order with no shared work. A failed item yields its error. If `signal` is aborted, the failure is
 * thrown instead and ends the iteration.
 */
export async function* proveSequentially<T>(
  items: Iterable<T | ZkraftError>,
  prove: (item: T, options: ProveOptions) => Promise<ProveResult>,
  batch: BatchOptions = {},
): AsyncGenerator<BatchItem, void> {
  const { signal, witnessLimits, owner, onItemStart } = batch;
  const options = { ...(signal && { signal }), ...(witnessLimits && { witnessLimits }), ...(owner && { owner }) };
  let position = 0;
  for (const item of items) {
    let outcome: BatchItem;
    try {
      if (item instanceof ZkraftError) throw item;
      const onStage = onItemStart?.bind(undefined, position);
      outcome = { position, result: await prove(item, onStage ? { onStage, ...options } : options) };
    } catch (error) {
      if (signal?.aborted) throw error;
      outcome = { position, error: ZkraftError.from(error) };
    }
    position += 1;
    yield outcome;
  }
}
