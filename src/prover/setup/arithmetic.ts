/** The arithmetic of the single-party setup, which runs on the WebAssembly kernels in a pool of threads. */

import { invariant, ZkraftError } from '../../common/index.ts';
import {
  type FixedBaseTable,
  fixedBaseBytes,
  hasTwoPowerOrder,
  type KeyCounts,
  keyCounts,
  MemoryRegions,
  multiplyWorkBytes,
  ORDER_WORK_PACKS,
  planFixedBase,
  SLICE_PRODUCTS_MAX,
  wipeMemory,
} from '../backends/wasm/index.ts';
import { parseZkey, SCALAR_BYTES, sharedCopy, usedRows, type VerificationKey } from '../formats/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  RESERVED_BYTES,
} from '../kernels/index.ts';
import {
  type Call,
  type CallOptions,
  type CallResult,
  type Executor,
  InlineExecutor,
  ThreadPool,
} from '../threads/index.ts';
import { type MultiplyCall, type SetupCalls, setupCalls, type ThreadKernels } from './calls.ts';
import { drawTrapdoor, type RandomBytes, TRAPDOOR_BYTES } from './trapdoor.ts';

export type PointGroup = 'g1' | 'g2';

export interface PreparedKey {
  readonly wires: number;
  readonly publics: number;
  readonly domainSize: number;
  /** Number of QAP rows in use: one per constraint, one per public signal, and one for the constant wire. */
  readonly rows: number;
  /** Payload of the zkey's coefficients section. */
  readonly coefficients: Uint8Array;
  /** Number of points to compute in each of the groups G1 and G2. */
  readonly counts: KeyCounts;
}

/** Size limit of the memory that the setup threads share. It is below WebAssembly's 4 GiB address space. */
const MEMORY_BYTES_MAX = 3 * 1024 ** 3;

/**
 * The precomputed multiples of a group generator, and the address of the scalars by which to multiply the generator.
 */
interface MultiplyInputs {
  readonly table: FixedBaseTable;
  readonly scalarsAt: number;
}

/**
 * The steps of key generation, in calling order.
 *
 * All threads share one memory that holds the trapdoor, the scalars, two fixed-base tables and the work areas. The call
 * that computes the scalars uses a separate scratch memory, which is wiped when that call finishes. Disposal stops all
 * threads and then wipes both memories, even after a failure.
 */
export class KeyArithmetic {
  /** Maximum points per call. G2 calls are smaller, because a G2 multiplication takes about three times as long. */
  readonly slicePoints = { g1: SLICE_PRODUCTS_MAX, g2: SLICE_PRODUCTS_MAX / 2 };
  readonly #kernels: Kernels;
  /**
   * Scratch memory of the call that computes the key's scalars. Kept here so that disposal can wipe it after a failure.
   */
  #scratch: WebAssembly.Memory | undefined;
  readonly #regions: MemoryRegions;
  readonly #trapdoorAt: number;
  readonly #executor: SetupExecutor;
  /** Addresses of the work areas that no running call uses. */
  readonly #freeWorkAreas: number[] = [];
  #products: Readonly<Record<PointGroup, MultiplyInputs>> | undefined;

  /** Creates an instance and starts its threads. With 0 threads, calls run on the calling thread. */
  static async create(kernel: KernelModule, threads: number, signal?: AbortSignal): Promise<KeyArithmetic> {
    return new KeyArithmetic(kernel, await instantiateKernels(kernel, createKernelMemory()), threads, signal);
  }

  private constructor(kernel: KernelModule, kernels: Kernels, threads: number, signal?: AbortSignal) {
    this.#kernels = kernels;
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, MEMORY_BYTES_MAX);
    this.#trapdoorAt = this.#allocate(TRAPDOOR_BYTES);
    this.#executor = new SetupExecutor(threads, kernel, kernels, signal);
  }

  drawTrapdoor(randomBytes: RandomBytes): void {
    const work = this.#allocate(ORDER_WORK_PACKS * this.#kernels.packBytes);
    const trapdoor = new Uint8Array(this.#kernels.memory.buffer, this.#trapdoorAt, TRAPDOOR_BYTES);
    drawTrapdoor(trapdoor, randomBytes, () => hasTwoPowerOrder(this.#kernels, this.#trapdoorAt, work));
  }

  /**
   * Computes the scalar for every point of the key. Rejects with `r1cs_invalid` if the circuit is malformed or too
   * large, or with `overloaded` if memory runs out.
   */
  async prepare(bytes: Uint8Array): Promise<PreparedKey> {
    // Copy the r1cs file to shared memory. All threads can read the copy, and the caller cannot change it.
    const circuit = await this.#executor.run({ kind: 'read', r1cs: sharedCopy(bytes) });
    const { r1cs, domainSize } = circuit;
    const counts = keyCounts(r1cs, domainSize);
    const [g1At, g2At] = [this.#allocate(counts.g1 * SCALAR_BYTES), this.#allocate(counts.g2 * SCALAR_BYTES)];
    const table = (group: PointGroup): Promise<FixedBaseTable> => {
      const shape = planFixedBase(group, counts[group]);
      return this.#executor.run({ kind: 'table', shape, at: this.#allocate(fixedBaseBytes(this.#kernels, shape)) });
    };
    // The tables do not depend on the scalars, so the two table calls can run in parallel with the scalars call.
    const scratch = createKernelMemory();
    this.#scratch = scratch;
    const [coefficients, g2, g1] = await Promise.all([
      this.#executor.run({ kind: 'scalars', circuit, scratch, trapdoorAt: this.#trapdoorAt, g1At, g2At }),
      table('g2'),
      table('g1'),
    ]);
    wipe(scratch);
    this.#scratch = undefined;
    this.#products = { g1: { table: g1, scalarsAt: g1At }, g2: { table: g2, scalarsAt: g2At } };
    return { wires: r1cs.wires, publics: r1cs.publics, domainSize, rows: usedRows(r1cs), coefficients, counts };
  }

  /** Returns the key's points with indices [from, to) in `group`, in zkey encoding (affine, Montgomery form). */
  multiply(group: PointGroup, from: number, to: number): Promise<Uint8Array> {
    invariant(this.#products !== undefined, 'prepare must be called before multiply');
    const { table, scalarsAt } = this.#products[group];
    const call: MultiplyCall = {
      kind: 'multiply',
      table,
      scalarsAt: scalarsAt + from * SCALAR_BYTES,
      count: to - from,
    };
    return this.#executor.run(call, {
      onStart: () => {
        call.workAt = this.#freeWorkAreas.pop() ?? this.#allocate(multiplyWorkBytes(this.#kernels));
      },
      onReleased: () => {
        if (call.workAt !== undefined) this.#freeWorkAreas.push(call.workAt);
      },
    });
  }

  verificationKey(zkey: Uint8Array): Promise<VerificationKey> {
    // Send only the header and the IC section, to avoid cloning the entire proving key into a thread.
    const { header, sections } = parseZkey(zkey, { level: 'header' });
    return this.#executor.run({ kind: 'verification-key', header, ic: sections.ic.slice() });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#executor.close();
    for (const memory of [this.#kernels.memory, this.#scratch]) if (memory) wipe(memory);
  }

  #allocate(bytes: number): number {
    return this.#regions.allocate(bytes).at;
  }
}

/** Zeroes the entire memory except the kernels' constants. */
function wipe(memory: WebAssembly.Memory): void {
  // Call grow(0) to update `memory.buffer` to the current size, because another thread may have grown the memory.
  memory.grow(0);
  wipeMemory(memory, RESERVED_BYTES, memory.buffer.byteLength - RESERVED_BYTES);
}

/** Runs setup calls in a thread pool or, with 0 threads, on the calling thread. */
class SetupExecutor {
  readonly #executor: Executor<SetupCalls>;
  readonly #signal: AbortSignal | undefined;
  readonly #released: Promise<void>[] = [];
  readonly #onAbort = (): void => void this.#executor.close();

  constructor(threads: number, kernel: KernelModule, kernels: Kernels, signal: AbortSignal | undefined) {
    this.#signal = signal;
    this.#throwIfAborted();
    const queueMax = Number.POSITIVE_INFINITY;
    const file = new URL('./setup-thread.js', import.meta.url);
    this.#executor =
      threads === 0
        ? new InlineExecutor({ handlers: setupCalls(kernels), queueMax })
        : new ThreadPool({
            file,
            threads,
            threadsMin: 2,
            queueMax,
            workerData: { kernel, memory: kernels.memory } satisfies ThreadKernels,
          });
    signal?.addEventListener('abort', this.#onAbort, { once: true });
  }

  /** Runs a call. After an abort, rejects with `cancelled` regardless of the call's outcome. */
  run<C extends Call<SetupCalls>>(
    call: C,
    hooks: Pick<CallOptions, 'onStart' | 'onReleased'> = {},
  ): Promise<CallResult<SetupCalls, C>> {
    let release = (): void => {};
    this.#released.push(new Promise((resolve) => (release = resolve)));
    const onReleased = (): void => {
      hooks.onReleased?.();
      release();
    };
    const result = this.#executor.run(call, { ...hooks, onReleased, timeoutMs: Number.POSITIVE_INFINITY });
    return result.finally(() => this.#throwIfAborted());
  }

  /**
   * Rejects unfinished calls and waits until no thread can write to shared memory. The caller can then wipe that memory.
   */
  async close(): Promise<void> {
    this.#signal?.removeEventListener('abort', this.#onAbort);
    await Promise.all([this.#executor.close(), ...this.#released]);
  }

  #throwIfAborted(): void {
    if (this.#signal?.aborted) throw new ZkraftError('cancelled', 'the setup was cancelled; nothing was written');
  }
}
