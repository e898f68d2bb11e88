/**
 * The jobs of the single-party setup and the code that runs them.
 *
 * Jobs receive and return secrets only in shared memory, because sending a secret in a thread message would create
 * copies that cannot be wiped.
 */

import { invariant, ZkraftError } from '../../common/index.ts';
import {
  buildFixedBase,
  computeKeyScalars,
  type FixedBaseShape,
  type FixedBaseTable,
  keyCounts,
  multiplyFixedBase,
} from '../backends/wasm/index.ts';
import { createFixedBase, type FixedBase, type Fq2Element, G1, G2, windowBitsFor } from '../bn254/index.ts';
import {
  g1ToMontgomery,
  g2ToMontgomery,
  parseR1cs,
  type R1cs,
  readInteger,
  SCALAR_BYTES,
  type VerificationKey,
  verificationKeyOf,
  viewOf,
  writeInteger,
  type ZkeyHeader,
} from '../formats/index.ts';
import { instantiateKernels, type KernelModule, type Kernels } from '../kernels/index.ts';
import { coefficientSection, domainSizeOf, qapScalars } from './qap.ts';
import { readTrapdoor, TRAPDOOR_BYTES } from './trapdoor.ts';

/** Startup data of a setup thread. Undefined for the BigInt implementation. */
export type ThreadKernels =
  | {
      readonly kernel: KernelModule;
      readonly memory: WebAssembly.Memory;
    }
  | undefined;

/** A job that parses the circuit. It fails with `r1cs_invalid` if the circuit is malformed or too large. */
export interface ReadJob {
  readonly kind: 'read';
  /**
   * Contents of the .r1cs file. If these bytes are in shared memory, the parsed constraints are returned without
   * copying.
   */
  readonly r1cs: Uint8Array;
}

export interface ParsedCircuit {
  readonly r1cs: R1cs;
  readonly domainSize: number;
}

/**
 * A job that writes the scalar for every point of the key to shared memory and returns the zkey's coefficients section.
 */
export interface ScalarsJob {
  readonly kind: 'scalars';
  readonly circuit: ParsedCircuit;
  /** Scratch memory for this job. The caller must wipe the memory after the job ends. */
  readonly scratch: WebAssembly.Memory;
  readonly trapdoorAt: number;
  readonly g1At: number;
  readonly g2At: number;
}

/** A job that builds a generator's fixed-base table at address `at` in shared memory. */
export interface TableJob {
  readonly kind: 'table';
  readonly shape: FixedBaseShape;
  readonly at: number;
}

/** A job that multiplies a generator by scalars in shared memory. It returns affine points in Montgomery form. */
export interface MultiplyJob {
  readonly kind: 'multiply';
  readonly table: FixedBaseTable;
  readonly scalarsAt: number;
  readonly count: number;
  /**
   * Address of the job's scratch memory, assigned when the job starts. `multiplyWorkBytes` gives the size of that
   * memory.
   */
  workAt?: number;
}

/** The BigInt counterpart of `ScalarsJob`. */
export interface ReferenceScalarsJob {
  readonly kind: 'reference-scalars';
  readonly circuit: ParsedCircuit;
  /** The encoded trapdoor, `TRAPDOOR_BYTES` long. */
  readonly trapdoor: SharedArrayBuffer;
}

/** The coefficients section and the key scalars (32 bytes each, little-endian, in `KeyCounts` order). */
export interface ReferenceScalars {
  readonly coefficients: Uint8Array;
  readonly g1: SharedArrayBuffer;
  readonly g2: SharedArrayBuffer;
}

/** The BigInt counterpart of `MultiplyJob`, for the scalars with indices in [from, to). */
export interface ReferenceMultiplyJob {
  readonly kind: 'reference-multiply';
  readonly group: 'g1' | 'g2';
  readonly scalars: SharedArrayBuffer;
  readonly from: number;
  readonly to: number;
}

/** A job that derives the verification key from a zkey's header and IC section. */
export interface VerificationKeyJob {
  readonly kind: 'verification-key';
  readonly header: ZkeyHeader;
  readonly ic: Uint8Array;
}

/** Result type of each job kind. */
interface Results {
  readonly read: ParsedCircuit;
  readonly scalars: Uint8Array;
  readonly table: FixedBaseTable;
  readonly multiply: Uint8Array;
  readonly 'reference-scalars': ReferenceScalars;
  readonly 'reference-multiply': Uint8Array;
  readonly 'verification-key': VerificationKey;
}

export type Job =
  | ReadJob
  | ScalarsJob
  | TableJob
  | MultiplyJob
  | ReferenceScalarsJob
  | ReferenceMultiplyJob
  | VerificationKeyJob;

export type Result<J extends Job = Job> = Results[J['kind']];

/**
 * Largest QAP domain size that the single-party setup supports. This limit bounds the time and memory use of key
 * generation.
 */
const SETUP_DOMAIN_MAX = 2 ** 20;
/**
 * Largest supported wire count. The key has points even for wires that no constraint uses, so the domain limit alone
 * does not bound memory use.
 */
const SETUP_WIRES_MAX = 4 * SETUP_DOMAIN_MAX;

/** Runs the setup jobs of one thread, one job at a time. */
export class JobRunner {
  readonly #kernels: Kernels | undefined;
  #referenceG1: FixedBase<bigint> | undefined;
  #referenceG2: FixedBase<Fq2Element> | undefined;

  static async create(kernels: ThreadKernels): Promise<JobRunner> {
    return new JobRunner(kernels && (await instantiateKernels(kernels.kernel, kernels.memory)));
  }

  private constructor(kernels: Kernels | undefined) {
    this.#kernels = kernels;
  }

  async run(job: Job): Promise<Result> {
    switch (job.kind) {
      case 'read':
        return readCircuit(job.r1cs);
      case 'scalars':
        return await this.#scalars(job);
      case 'table':
        return this.#table(job);
      case 'multiply':
        return this.#multiply(job);
      case 'reference-scalars':
        return referenceScalars(job);
      case 'reference-multiply':
        return this.#multiplyReference(job);
      case 'verification-key':
        return verificationKeyOf({ header: job.header, sections: { ic: job.ic } });
    }
  }

  async #scalars({ circuit, scratch, trapdoorAt, g1At, g2At }: ScalarsJob): Promise<Uint8Array> {
    const { memory, ...module } = this.#requireKernels();
    const coefficients = coefficientSection(circuit.r1cs);
    const counts = keyCounts(circuit.r1cs, circuit.domainSize);
    const { buffer } = memory;
    computeKeyScalars(
      await instantiateKernels(module, scratch),
      { ...circuit, coefficients },
      new Uint8Array(buffer, trapdoorAt, TRAPDOOR_BYTES),
      {
        g1: new Uint8Array(buffer, g1At, counts.g1 * SCALAR_BYTES),
        g2: new Uint8Array(buffer, g2At, counts.g2 * SCALAR_BYTES),
      },
    );
    return coefficients;
  }

  #table({ shape, at }: TableJob) {
    return buildFixedBase(this.#requireKernels(), shape, at);
  }

  #multiply({ table, scalarsAt, count, workAt }: MultiplyJob): Uint8Array {
    invariant(workAt !== undefined, 'a point multiplication job requires the address of its scratch memory');
    return multiplyFixedBase(this.#requireKernels(), table, scalarsAt, count, workAt);
  }

  #multiplyReference({ group, scalars: buffer, from, to }: ReferenceMultiplyJob): Uint8Array {
    const view = new DataView(buffer);
    const scalars = Array.from({ length: to - from }, (_, i) => readInteger(view, (from + i) * SCALAR_BYTES));
    const windowBits = windowBitsFor(buffer.byteLength / SCALAR_BYTES);
    if (group === 'g1') {
      this.#referenceG1 ??= createFixedBase(G1, G1.generator, windowBits);
      return g1ToMontgomery(this.#referenceG1.multiplyMany(scalars));
    }
    this.#referenceG2 ??= createFixedBase(G2, G2.generator, windowBits);
    return g2ToMontgomery(this.#referenceG2.multiplyMany(scalars));
  }

  #requireKernels(): Kernels {
    invariant(this.#kernels !== undefined, 'this setup job requires a kernel module, but none is loaded');
    return this.#kernels;
  }
}

function readCircuit(bytes: Uint8Array): ParsedCircuit {
  const r1cs = parseR1cs(bytes);
  const domainSize = domainSizeOf(r1cs);
  const fail = (reason: string): never => {
    throw new ZkraftError('r1cs_invalid', `the circuit ${reason}; generate its key from a .ptau file instead`, {
      field: 'r1cs',
    });
  };
  if (domainSize > SETUP_DOMAIN_MAX) {
    fail(`needs a domain of ${domainSize} points, but the single-party setup supports at most ${SETUP_DOMAIN_MAX}`);
  }
  if (r1cs.wires > SETUP_WIRES_MAX) {
    fail(`has ${r1cs.wires} wires, but the single-party setup supports at most ${SETUP_WIRES_MAX}`);
  }
  return { r1cs, domainSize };
}

function referenceScalars({ circuit, trapdoor: bytes }: ReferenceScalarsJob): ReferenceScalars {
  const { r1cs, domainSize } = circuit;
  const trapdoor = readTrapdoor(new Uint8Array(bytes));
  const { alpha, beta, gamma, delta } = trapdoor;
  const { ic, a, b, c, h, folded } = qapScalars(r1cs, domainSize, trapdoor);
  return {
    coefficients: coefficientSection(r1cs),
    g1: toShared([[alpha, beta, delta], ic, a, b, c, h, folded.c, folded.h]),
    g2: toShared([[beta, gamma, delta], b]),
  };
}

function toShared(lists: readonly (readonly bigint[])[]): SharedArrayBuffer {
  const count = lists.reduce((sum, list) => sum + list.length, 0);
  const buffer = new SharedArrayBuffer(count * SCALAR_BYTES);
  const view = viewOf(new Uint8Array(buffer));
  let at = 0;
  for (const list of lists) {
    for (const value of list) {
      writeInteger(view, at, value);
      at += SCALAR_BYTES;
    }
  }
  return buffer;
}
