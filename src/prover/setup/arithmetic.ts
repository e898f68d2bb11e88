/** The arithmetic of the single-party setup, which runs on the WebAssembly kernels in a pool of threads. */

import { invariant } from '../../common/core/index.ts';
import { parseZkey, SCALAR_BYTES, sharedCopy, usedRows, type VerificationKey } from '../formats/index.ts';
import { createKernelMemory, type KernelModule } from '../kernels/index.ts';
import {
  type FixedBaseTable,
  fixedBaseBytes,
  hasTwoPowerOrder,
  type KeyCounts,
  keyCounts,
  multiplyWorkBytes,
  ORDER_WORK_PACKS,
  planFixedBase,
  SLICE_PRODUCTS_MAX,
} from './math/index.ts';
import { SetupPool, wipe } from './pool.ts';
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
  readonly #pool: SetupPool;
  /**
   * Scratch memory of the call that computes the key's scalars. Kept here so that disposal can wipe it after a failure.
   */
  #scratch: WebAssembly.Memory | undefined;
  readonly #trapdoorAt: number;
  #products: Readonly<Record<PointGroup, MultiplyInputs>> | undefined;

  /** Creates an instance and starts its threads. With 0 threads, calls run on the calling thread. */
  static async create(kernel: KernelModule, threads: number, signal?: AbortSignal): Promise<KeyArithmetic> {
    return new KeyArithmetic(await SetupPool.create({ kernel, threads, signal }));
  }

  private constructor(pool: SetupPool) {
    this.#pool = pool;
    this.#trapdoorAt = pool.allocate(TRAPDOOR_BYTES);
  }

  drawTrapdoor(randomBytes: RandomBytes): void {
    const work = this.#pool.allocate(ORDER_WORK_PACKS * this.#pool.kernels.packBytes);
    const trapdoor = new Uint8Array(this.#pool.kernels.memory.buffer, this.#trapdoorAt, TRAPDOOR_BYTES);
    drawTrapdoor(trapdoor, randomBytes, () => hasTwoPowerOrder(this.#pool.kernels, this.#trapdoorAt, work));
  }

  /**
   * Computes the scalar for every point of the key. Rejects with `r1cs_invalid` if the circuit is malformed or too
   * large, or with `overloaded` if memory runs out.
   */
  async prepare(bytes: Uint8Array): Promise<PreparedKey> {
    // Copy the r1cs file to shared memory. All threads can read the copy, and the caller cannot change it.
    const circuit = await this.#pool.run({ kind: 'read', r1cs: sharedCopy(bytes) });
    const { r1cs, domainSize } = circuit;
    const counts = keyCounts(r1cs, domainSize);
    const g1At = this.#pool.allocate(counts.g1 * SCALAR_BYTES);
    const g2At = this.#pool.allocate(counts.g2 * SCALAR_BYTES);
    const table = (group: PointGroup): Promise<FixedBaseTable> => {
      const shape = planFixedBase(group, counts[group]);
      return this.#pool.run({
        kind: 'table',
        shape,
        at: this.#pool.allocate(fixedBaseBytes(this.#pool.kernels, shape)),
      });
    };
    // The tables do not depend on the scalars, so the two table calls can run in parallel with the scalars call.
    const scratch = createKernelMemory();
    this.#scratch = scratch;
    const [coefficients, g2, g1] = await Promise.all([
      this.#pool.run({ kind: 'scalars', circuit, scratch, trapdoorAt: this.#trapdoorAt, g1At, g2At }),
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
    const call = { kind: 'multiply', table, scalarsAt: scalarsAt + from * SCALAR_BYTES, count: to - from } as const;
    return this.#pool.run(call, multiplyWorkBytes(this.#pool.kernels));
  }

  verificationKey(zkey: Uint8Array): Promise<VerificationKey> {
    // Send only the header and the IC section, to avoid cloning the entire proving key into a thread.
    const { header, sections } = parseZkey(zkey, { level: 'header' });
    return this.#pool.run({ kind: 'verification-key', header, ic: sections.ic.slice() });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#pool[Symbol.asyncDispose]();
    if (this.#scratch) wipe(this.#scratch);
  }
}
