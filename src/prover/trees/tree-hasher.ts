/** Runs the hashing of any number of Merkle trees in one thread pool, or in short slices on the calling thread. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ELEMENT_BYTES, ZkraftError } from '../../common/core/index.ts';
import { type KernelModule, LaneHasher } from '../kernels/index.ts';
import { type KernelChoice, selectKernels } from '../node/index.ts';
import { type Call, type CallResult, handleCall, ThreadPool } from '../threads/index.ts';
import { allowedThreads, checkThreads } from '../threads/thread-count.ts';
import type { MerklePath } from '../types.ts';
import { type HashCalls, hashCalls } from './hash-calls.ts';
import { BLOCK_LEAVES, swapByteOrder } from './pages.ts';
import type { TreeShape } from './shape.ts';
import type { TreeThreadData } from './tree-thread.ts';

/** Timeout that detects stuck threads. A call normally takes well under a second. */
const CALL_TIMEOUT_MS = 600_000;
const QUEUE_MAX = 4096;
/** Maximum number of zero values whose empty subtree roots are cached. */
const ZERO_VALUES_MAX = 256;
/** Number of bytes of hash output that the calling thread computes before it yields to the event loop. */
const SLICE_BYTES = 128 * ELEMENT_BYTES;
/** `hashWords` computes at most `min` hashes on the calling thread, for which a call would cost more, and `max` per call. */
const CALL_HASHES = { min: 16, max: 1_024 };
/** Number of values that `hashRows` hashes per call. A `block` call hashes as many. */
const CALL_VALUES = 2 * BLOCK_LEAVES;

/**
 * One `LaneHasher` per kernel module for the calling thread. All `TreeHasher` instances share this cache, because each
 * `LaneHasher` allocates a WebAssembly memory.
 */
const laneHashers = new WeakMap<KernelModule, Promise<LaneHasher>>();
const zeroRootsByValue = new Map<bigint, readonly bigint[]>();

export interface TreeHasherOptions {
  /**
   * Maximum number of hashing threads, from 0 to 256. Threads start when they are needed. With 0, hashing runs on the
   * calling thread. Default: the number of available CPUs.
   */
  readonly threads?: number | undefined;
  /** Kernel module for hashing. Default: `auto`. */
  readonly kernel?: KernelChoice | undefined;
}

export class TreeHasher implements AsyncDisposable {
  readonly threads: number;
  readonly #kernel: KernelModule;
  #pool: ThreadPool<HashCalls> | undefined;
  readonly #inline = hashCalls((words, arity = 2) => this.#hashInline(words, arity));
  #bytesSinceYield = 0;
  #closed = false;

  /** Creates a hasher. Rejects with `config_invalid` or `backend_unavailable`. */
  static async create({ threads = allowedThreads(), kernel }: TreeHasherOptions = {}): Promise<TreeHasher> {
    checkThreads(threads);
    return new TreeHasher(threads, (await selectKernels(kernel)).kernel);
  }

  private constructor(threads: number, kernel: KernelModule) {
    this.threads = threads;
    this.#kernel = kernel;
  }

  /** Returns the root that a path of a fixed tree leads to. The leaf and the siblings must be field elements. */
  rootOf({ leaf, leafIndex, siblings }: MerklePath): Promise<bigint> {
    return this.run({ kind: 'path-root', leaf, leafIndex, siblings });
  }

  /** Returns the roots of empty subtrees by height. The list is empty unless the tree is fixed. */
  async zeroRoots(shape: TreeShape): Promise<readonly bigint[]> {
    if (shape.kind !== 'fixed') return [];
    let roots = zeroRootsByValue.get(shape.zeroValue);
    if (roots === undefined) {
      roots = await this.run({ kind: 'zero-roots', zeroValue: shape.zeroValue });
      if (zeroRootsByValue.size >= ZERO_VALUES_MAX) zeroRootsByValue.clear();
      zeroRootsByValue.set(shape.zeroValue, roots);
    }
    return roots;
  }

  /** Returns the hash of each consecutive tuple of `arity` 32-byte little-endian elements, using all threads. */
  async hashWords(words: Uint8Array, arity: 2 | 3): Promise<Uint8Array> {
    const count = words.length / arity / ELEMENT_BYTES;
    if (count <= CALL_HASHES.min) return await this.#hashInline(words, arity);
    const threads = Math.max(1, this.threads);
    const rounds = Math.ceil(count / threads / CALL_HASHES.max);
    const stepBytes = ELEMENT_BYTES * Math.max(CALL_HASHES.min, Math.ceil(count / threads / rounds));
    const hashes = new Uint8Array(count * ELEMENT_BYTES);
    let next = 0;
    // Queue one call per thread at a time, so that other trees get their turns.
    const hashSlices = async (): Promise<void> => {
      for (let at = next; at < hashes.length; at = next) {
        next += stepBytes;
        const slice = new Uint8Array(words.subarray(arity * at, arity * next));
        hashes.set(await this.run({ kind: 'words', words: slice, arity }), at);
      }
    };
    await Promise.all(Array.from({ length: threads }, hashSlices));
    return hashes;
  }

  /**
   * Returns the leaf of each consecutive row of `columns` (1 to 16) values. Values and leaves are 32-byte big-endian
   * elements. Uses one thread at a time, even for one row, because the first row of a width computes its Poseidon parameters.
   */
  async hashRows(values: Uint8Array, columns: number): Promise<Uint8Array> {
    const stepBytes = Math.floor(CALL_VALUES / columns) * columns * ELEMENT_BYTES;
    const leaves = new Uint8Array(values.length / columns);
    for (let at = 0; at < values.length; at += stepBytes) {
      const words = swapByteOrder(values.subarray(at, at + stepBytes));
      const hashes = await this.run({ kind: 'words', words, arity: columns });
      leaves.set(swapByteOrder(hashes), at / columns);
    }
    return leaves;
  }

  /**
   * Runs a hashing call. In the queue, all other calls take priority over `block` and `words` calls. Rejects with `overloaded`,
   * `prover_crashed`, `prover_timeout` or `shutting_down`.
   */
  async run<C extends Call<HashCalls>>(call: C): Promise<CallResult<HashCalls, C>> {
    if (this.#closed) throw new ZkraftError('shutting_down', 'the tree hasher was closed');
    if (this.threads === 0) return await handleCall<HashCalls, C>(this.#inline, call);
    this.#pool ??= new ThreadPool<HashCalls>({
      file: new URL('./tree-thread.js', import.meta.url),
      threads: this.threads,
      threadsMin: 1,
      queueMax: QUEUE_MAX,
      data: { kernel: this.#kernel } satisfies TreeThreadData,
    });
    const options = { timeoutMs: CALL_TIMEOUT_MS, isUrgent: call.kind !== 'block' && call.kind !== 'words' };
    // In the thread, `call.kind` selects a handler of `hashCalls` in src/prover/trees/hash-calls.ts.
    return await this.#pool.run(call, options);
  }

  async #hashInline(words: Uint8Array, arity: number): Promise<Uint8Array> {
    const creating = laneHashers.get(this.#kernel) ?? LaneHasher.create(this.#kernel);
    laneHashers.set(this.#kernel, creating);
    const hasher = await creating;
    const hashes = new Uint8Array(words.length / arity);
    for (let at = 0; at < hashes.length; at += SLICE_BYTES) {
      const slice = hashes.subarray(at, at + SLICE_BYTES);
      hasher.hashWords(slice, words.subarray(arity * at, arity * (at + SLICE_BYTES)), arity);
      this.#bytesSinceYield += slice.length;
      if (this.#bytesSinceYield < SLICE_BYTES) continue;
      await nextTurn();
      this.#bytesSinceYield = 0;
    }
    return hashes;
  }

  /** Terminates the threads. Their unfinished calls and all later calls reject with `shutting_down`. Idempotent. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#pool?.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
