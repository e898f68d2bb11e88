/**
 * The arithmetic of the single-party setup, implemented on the WebAssembly kernels and in BigInt. Both implementations
 * produce identical keys from the same circuit and random bytes.
 */

import { setImmediate } from 'node:timers/promises';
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
import { parseZkey, SCALAR_BYTES, usedRows, type VerificationKey } from '../formats/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  RESERVED_BYTES,
} from '../kernels/index.ts';
import { InlineExecutor, type RunTaskOptions, type TaskExecutor, ThreadPool } from '../threads/index.ts';
import {
  type Job,
  JobRunner,
  type MultiplyJob,
  type Result,
  type ThreadKernels,
  type VerificationKeyJob,
} from './calls.ts';
import { drawTrapdoor, firstHasTwoPowerOrder, type RandomBytes, TRAPDOOR_BYTES } from './trapdoor.ts';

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

/**
 * The steps of key generation, in calling order. Disposal stops all threads and then wipes the buffers that hold
 * secrets.
 */
export interface KeyArithmetic extends AsyncDisposable {
  drawTrapdoor(randomBytes: RandomBytes): void;
  /**
   * Computes the scalar for every point of the key. Rejects with `r1cs_invalid` if the circuit is malformed or too
   * large, or with `overloaded` if memory runs out.
   */
  prepare(r1cs: Uint8Array): Promise<PreparedKey>;
  /** Maximum number of points per `multiply` call. */
  readonly slicePoints: Readonly<Record<PointGroup, number>>;
  /** Returns the key's points with indices [from, to) in `group`, in zkey encoding (affine, Montgomery form). */
  multiply(group: PointGroup, from: number, to: number): Promise<Uint8Array>;
  verificationKey(zkey: Uint8Array): Promise<VerificationKey>;
}

/**
 * Builds the job that derives the verification key. The job carries only the zkey's header and IC section, to avoid
 * cloning the entire proving key into a thread.
 */
function verificationKeyJob(zkey: Uint8Array): VerificationKeyJob {
  const { header, sections } = parseZkey(zkey, { level: 'header' });
  return { kind: 'verification-key', header, ic: sections.ic.slice() };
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
 * Key generation on the WebAssembly kernels.
 *
 * All threads share one memory that holds the trapdoor, the scalars, two fixed-base tables and the work areas. The job
 * that computes the scalars uses a separate scratch memory, which is wiped when that job finishes. Disposal wipes both
 * memories, even after a failure.
 */
export class KernelArithmetic implements KeyArithmetic {
  /** Maximum points per job. G2 jobs are smaller, because a G2 multiplication takes about three times as long. */
  readonly slicePoints = { g1: SLICE_PRODUCTS_MAX, g2: SLICE_PRODUCTS_MAX / 2 };
  readonly #kernels: Kernels;
  /**
   * Scratch memory of the job that computes the key's scalars. Kept here so that disposal can wipe it after a failure.
   */
  #scratch: WebAssembly.Memory | undefined;
  readonly #regions: MemoryRegions;
  readonly #trapdoorAt: number;
  readonly #executor: SetupExecutor;
  /** Addresses of the work areas that no running job uses. */
  readonly #freeWorkAreas: number[] = [];
  #products: Readonly<Record<PointGroup, MultiplyInputs>> | undefined;

  /** Creates an instance and starts its threads. With 0 threads, jobs run on the calling thread. */
  static async create(kernel: KernelModule, threads: number, signal?: AbortSignal): Promise<KernelArithmetic> {
    return new KernelArithmetic(kernel, await instantiateKernels(kernel, createKernelMemory()), threads, signal);
  }

  private constructor(kernel: KernelModule, kernels: Kernels, threads: number, signal?: AbortSignal) {
    this.#kernels = kernels;
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, MEMORY_BYTES_MAX);
    this.#trapdoorAt = this.#allocate(TRAPDOOR_BYTES);
    this.#executor = new SetupExecutor(threads, { kernel, memory: kernels.memory }, signal);
  }

  drawTrapdoor(randomBytes: RandomBytes): void {
    const work = this.#allocate(ORDER_WORK_PACKS * this.#kernels.packBytes);
    const trapdoor = new Uint8Array(this.#kernels.memory.buffer, this.#trapdoorAt, TRAPDOOR_BYTES);
    drawTrapdoor(trapdoor, randomBytes, () => hasTwoPowerOrder(this.#kernels, this.#trapdoorAt, work));
  }

  async prepare(bytes: Uint8Array): Promise<PreparedKey> {
    // Copy the r1cs file to shared memory. All threads can read the copy, and the caller cannot change it.
    const shared = new Uint8Array(new SharedArrayBuffer(bytes.length));
    shared.set(bytes);
    const circuit = await this.#executor.run({ kind: 'read', r1cs: shared });
    const { r1cs, domainSize } = circuit;
    const counts = keyCounts(r1cs, domainSize);
    const [g1At, g2At] = [this.#allocate(counts.g1 * SCALAR_BYTES), this.#allocate(counts.g2 * SCALAR_BYTES)];
    const table = (group: PointGroup): Promise<FixedBaseTable> => {
      const shape = planFixedBase(group, counts[group]);
      return this.#executor.run({ kind: 'table', shape, at: this.#allocate(fixedBaseBytes(this.#kernels, shape)) });
    };
    // The tables do not depend on the scalars, so the two table jobs can run in parallel with the scalars job.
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

  multiply(group: PointGroup, from: number, to: number): Promise<Uint8Array> {
    invariant(this.#products !== undefined, 'prepare must be called before multiply');
    const { table, scalarsAt } = this.#products[group];
    const job: MultiplyJob = { kind: 'multiply', table, scalarsAt: scalarsAt + from * SCALAR_BYTES, count: to - from };
    return this.#executor.run(job, {
      onStart: () => {
        job.workAt = this.#freeWorkAreas.pop() ?? this.#allocate(multiplyWorkBytes(this.#kernels));
      },
      onReleased: () => {
        if (job.workAt !== undefined) this.#freeWorkAreas.push(job.workAt);
      },
    });
  }

  verificationKey(zkey: Uint8Array): Promise<VerificationKey> {
    return this.#executor.run(verificationKeyJob(zkey));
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

/**
 * Key generation in BigInt, used as the reference in tests and as the fallback if no WebAssembly kernel can run.
 * Secrets that are held in BigInts cannot be wiped.
 */
export class ReferenceArithmetic implements KeyArithmetic {
  /** Maximum points per job: few enough to balance the threads, and enough to amortize the batched inversions. */
  readonly slicePoints = { g1: 1024, g2: 256 };
  readonly #executor: SetupExecutor;
  readonly #trapdoor = new SharedArrayBuffer(TRAPDOOR_BYTES);
  #scalars: Readonly<Record<PointGroup, SharedArrayBuffer>> | undefined;

  constructor(threads: number, signal?: AbortSignal) {
    this.#executor = new SetupExecutor(threads, undefined, signal);
  }

  drawTrapdoor(randomBytes: RandomBytes): void {
    const trapdoor = new Uint8Array(this.#trapdoor);
    drawTrapdoor(trapdoor, randomBytes, () => firstHasTwoPowerOrder(trapdoor));
  }

  async prepare(bytes: Uint8Array): Promise<PreparedKey> {
    const circuit = await this.#executor.run({ kind: 'read', r1cs: bytes });
    const { wires, publics } = circuit.r1cs;
    const { coefficients, g1, g2 } = await this.#executor.run({
      kind: 'reference-scalars',
      circuit,
      trapdoor: this.#trapdoor,
    });
    this.#scalars = { g1, g2 };
    const counts = keyCounts(circuit.r1cs, circuit.domainSize);
    return { wires, publics, domainSize: circuit.domainSize, rows: usedRows(circuit.r1cs), coefficients, counts };
  }

  multiply(group: PointGroup, from: number, to: number): Promise<Uint8Array> {
    invariant(this.#scalars !== undefined, 'prepare must be called before multiply');
    return this.#executor.run({ kind: 'reference-multiply', group, scalars: this.#scalars[group], from, to });
  }

  verificationKey(zkey: Uint8Array): Promise<VerificationKey> {
    return this.#executor.run(verificationKeyJob(zkey));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#executor.close();
    const { g1, g2 } = this.#scalars ?? {};
    for (const secret of [this.#trapdoor, g1, g2]) if (secret) new Uint8Array(secret).fill(0);
  }
}

/** A typed wrapper that runs setup jobs in a thread pool or, with 0 threads, on the calling thread. */
class SetupExecutor {
  readonly #executor: TaskExecutor<Job>;
  readonly #signal: AbortSignal | undefined;
  readonly #released: Promise<void>[] = [];
  readonly #onAbort = (): void => void this.#executor.close();

  constructor(threads: number, kernels: ThreadKernels, signal: AbortSignal | undefined) {
    this.#signal = signal;
    this.#throwIfAborted();
    const queueMax = Number.POSITIVE_INFINITY;
    let runner: JobRunner | undefined;
    const handle = async (job: Job) => {
      try {
        // Yield to the event loop between jobs.
        await setImmediate();
        this.#throwIfAborted();
        runner ??= await JobRunner.create(kernels);
        return { ok: await runner.run(job) };
      } catch (error) {
        return { error: ZkraftError.from(error).toJSON() };
      }
    };
    const file = new URL('./setup-thread.js', import.meta.url);
    this.#executor =
      threads === 0
        ? new InlineExecutor({ handle, queueMax })
        : new ThreadPool({ file, threads, queueMax, workerData: { kernels } });
    signal?.addEventListener('abort', this.#onAbort, { once: true });
  }

  /** Runs a job. After an abort, rejects with `cancelled` regardless of the job's outcome. */
  run<J extends Job>(job: J, hooks: Pick<RunTaskOptions, 'onStart' | 'onReleased'> = {}): Promise<Result<J>> {
    let release = (): void => {};
    this.#released.push(new Promise((resolve) => (release = resolve)));
    const onReleased = (): void => {
      hooks.onReleased?.();
      release();
    };
    const result = this.#executor.run(job, { ...hooks, onReleased, timeoutMs: Number.POSITIVE_INFINITY });
    return result.finally(() => this.#throwIfAborted()) as Promise<Result<J>>;
  }

  /**
   * Rejects unfinished jobs and waits until no thread can write to shared memory. The caller can then wipe that memory.
   */
  async close(): Promise<void> {
    this.#signal?.removeEventListener('abort', this.#onAbort);
    await Promise.all([this.#executor.close(), ...this.#released]);
  }

  #throwIfAborted(): void {
    if (this.#signal?.aborted) throw new ZkraftError('cancelled', 'the setup was cancelled; nothing was written');
  }
}
