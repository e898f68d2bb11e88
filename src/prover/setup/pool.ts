/** The threads of a setup or a ceremony step, and the kernel memory that they share. */
import { ZkraftError } from '../../common/core/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  MemoryRegions,
  RESERVED_BYTES,
  wipeMemory,
} from '../kernels/index.ts';
import type { Region } from '../kernels/memory-regions.ts';
import { selectKernels } from '../node/index.ts';
import { runUntilReleased } from '../threads/executor.ts';
import { type Call, type CallResult, type Executor, InlineExecutor, ThreadPool } from '../threads/index.ts';
import { allowedThreads, checkThreads } from '../threads/thread-count.ts';
import { type SetupCalls, setupCalls, type ThreadKernels } from './calls.ts';

export interface SetupPoolOptions {
  /** Number of threads, from 0 to 256. With 0, the calling thread does the work. Default: the number of available CPUs. */
  readonly threads?: number | undefined;
  /**
   * Kernel module to use. Default: the result of `selectKernels`. That selection may set process-wide V8 flags, so a
   * caller in a worker thread should pass a module that was selected on the main thread.
   * @internal
   */
  readonly kernel?: KernelModule | undefined;
  /** If this signal is aborted, the threads are terminated and the operation rejects with `cancelled`. */
  readonly signal?: AbortSignal | undefined;
}

/** Size limit of the shared memory. It is below WebAssembly's 4 GiB address space. */
const MEMORY_BYTES_MAX = 3 * 1024 ** 3;
/** Limit on the scratch space of the calls that `stream` has started. On a large host, it leaves some threads idle. */
const SCRATCH_BYTES_MAX = 1024 ** 3;

type WithoutScratch<C> = C extends unknown ? Omit<C, 'workAt'> : never;
/** A call without the address of its scratch space, which the pool assigns when the call starts. */
export type SetupCall = WithoutScratch<Call<SetupCalls>>;
type Result<C extends SetupCall> = CallResult<SetupCalls, C>;

/** Disposal stops all threads and then wipes the memory, even after a failure. */
export class SetupPool {
  readonly kernels: Kernels;
  /** Number of calls that run at the same time. */
  readonly concurrency: number;
  readonly #regions: MemoryRegions;
  readonly #executor: Executor<SetupCalls>;
  readonly #signal: AbortSignal | undefined;
  readonly #unreleased = new Set<Promise<unknown>>();
  readonly #onAbort = (): void => void this.#executor.close();

  /** Starts the threads. Rejects with `invalid_input` for an invalid `threads`, `backend_unavailable` or `cancelled`. */
  static async create(options: SetupPoolOptions): Promise<SetupPool> {
    const { threads = allowedThreads(), kernel, signal } = options;
    checkThreads(threads, 'invalid_input');
    const module = kernel ?? (await selectKernels()).kernel;
    return new SetupPool(module, await instantiateKernels(module, createKernelMemory()), threads, signal);
  }

  private constructor(kernel: KernelModule, kernels: Kernels, threads: number, signal: AbortSignal | undefined) {
    this.kernels = kernels;
    this.concurrency = Math.max(1, threads);
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, MEMORY_BYTES_MAX);
    this.#signal = signal;
    this.throwIfAborted();
    const queueMax = Number.POSITIVE_INFINITY;
    const file = new URL('../../../bundles/setup-thread.cjs', import.meta.url);
    const data: ThreadKernels = { kernel, memory: kernels.memory };
    this.#executor =
      threads === 0
        ? new InlineExecutor({ handlers: setupCalls(kernels), queueMax })
        : new ThreadPool({ file, threads, threadsMin: 2, queueMax, data });
    signal?.addEventListener('abort', this.#onAbort, { once: true });
  }

  /** Returns the address of memory that stays allocated until disposal. Throws `overloaded`. */
  allocate(bytes: number): number {
    return this.#regions.allocate(bytes).at;
  }

  /** Runs a call with `workBytes` of scratch space. After an abort, rejects with `cancelled` whatever the outcome. */
  async run<C extends SetupCall>(request: C, workBytes = 0): Promise<Result<C>> {
    const call = { ...request, workAt: 0 };
    let scratch: Region | undefined;
    const onStart = (): void => {
      scratch = this.#regions.allocate(workBytes);
      call.workAt = scratch.at;
    };
    const options = { onStart, timeoutMs: Number.POSITIVE_INFINITY };
    const result = runUntilReleased(this.#executor, call as Call<SetupCalls>, options);
    this.#unreleased.add(result);
    try {
      return (await result) as Result<C>;
    } finally {
      this.#unreleased.delete(result);
      if (scratch) this.#regions.free(scratch, { wipe: false });
      this.throwIfAborted();
    }
  }

  /**
   * Runs calls in parallel and yields their results in order. Only a few results wait in memory at any time. `onProgress`
   * receives the fraction of the results that have been yielded.
   */
  async *stream<C extends SetupCall>(
    calls: readonly C[],
    workBytes: number,
    onProgress?: (fraction: number) => void,
  ): AsyncGenerator<Result<C>> {
    const ahead = Math.max(1, Math.min(2 * this.concurrency, Math.floor(SCRATCH_BYTES_MAX / workBytes)));
    const started: Promise<Result<C>>[] = [];
    onProgress?.(0);
    for (let done = 0; done < calls.length; done++) {
      for (const call of calls.slice(done + started.length, done + ahead)) {
        started.push(this.run(call, workBytes));
        // If an earlier call fails, nobody awaits this one.
        started.at(-1)?.catch(() => {});
      }
      yield await (started.shift() as Promise<Result<C>>);
      onProgress?.((done + 1) / calls.length);
    }
  }

  /** Like `stream`, but returns all results together. */
  async all<C extends SetupCall>(
    calls: readonly C[],
    workBytes: number,
    onProgress?: (fraction: number) => void,
  ): Promise<Result<C>[]> {
    const results: Result<C>[] = [];
    for await (const result of this.stream(calls, workBytes, onProgress)) results.push(result);
    return results;
  }

  throwIfAborted(): void {
    if (this.#signal?.aborted) throw new ZkraftError('cancelled', 'the setup was cancelled; nothing was written');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#signal?.removeEventListener('abort', this.#onAbort);
    await Promise.allSettled([this.#executor.close(), ...this.#unreleased]);
    wipe(this.kernels.memory);
  }
}

/** Zeroes the entire memory except the kernels' constants. */
export function wipe(memory: WebAssembly.Memory): void {
  // Call grow(0) to update `memory.buffer` to the current size, because another thread may have grown the memory.
  memory.grow(0);
  wipeMemory(memory, RESERVED_BYTES, memory.buffer.byteLength - RESERVED_BYTES);
}
