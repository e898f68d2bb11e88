/**
 * The calls that setup threads serve: those of the single-party setup, which are defined here, and those of ceremonies.
 *
 * Calls receive and return secrets only in shared memory, because sending a secret in a thread message would create
 * copies that cannot be wiped.
 */

import { ZkraftError } from '../../common/core/index.ts';
import {
  COEFFICIENT_BYTES,
  G1_BYTES,
  G2_BYTES,
  parseR1cs,
  type R1cs,
  SCALAR_BYTES,
  verificationKeyOf,
  type ZkeyHeader,
} from '../formats/index.ts';
import { instantiateKernels, type KernelModule, type Kernels } from '../kernels/index.ts';
import { ceremonyCalls, type WithScratch } from './ceremony/calls.ts';
import {
  buildFixedBase,
  computeKeyScalars,
  type FixedBaseShape,
  type FixedBaseTable,
  keyCounts,
  multiplyFixedBase,
} from './math/index.ts';
import { coefficientSection, domainSizeOf } from './qap.ts';
import { TRAPDOOR_BYTES } from './trapdoor.ts';

/** Startup data of a setup thread. */
export interface ThreadKernels {
  readonly kernel: KernelModule;
  readonly memory: WebAssembly.Memory;
}

/** A call that parses the circuit. It fails with `r1cs_invalid` if the circuit is malformed or too large. */
type ReadCall = {
  readonly kind: 'read';
  /**
   * Contents of the .r1cs file. If these bytes are in shared memory, the parsed constraints are returned without
   * copying.
   */
  readonly r1cs: Uint8Array;
};

export interface ParsedCircuit {
  readonly r1cs: R1cs;
  readonly domainSize: number;
}

/**
 * A call that writes the scalar for every point of the key to shared memory and returns the zkey's coefficients section.
 */
type ScalarsCall = {
  readonly kind: 'scalars';
  readonly circuit: ParsedCircuit;
  /** Scratch memory for this call. The caller must wipe the memory after the call ends. */
  readonly scratch: WebAssembly.Memory;
  readonly trapdoorAt: number;
  readonly g1At: number;
  readonly g2At: number;
};

/** A call that builds a generator's fixed-base table at address `at` in shared memory. */
type TableCall = {
  readonly kind: 'table';
  readonly shape: FixedBaseShape;
  readonly at: number;
};

/** A call that multiplies a generator by scalars in shared memory. It returns affine points in Montgomery form. */
type MultiplyCall = WithScratch & {
  readonly kind: 'multiply';
  readonly table: FixedBaseTable;
  readonly scalarsAt: number;
  readonly count: number;
};

/** A call that derives the verification key from a zkey's header and IC section. */
type VerificationKeyCall = {
  readonly kind: 'verification-key';
  readonly header: ZkeyHeader;
  readonly ic: Uint8Array;
};

/**
 * Largest QAP domain size that the single-party setup supports. This limit bounds the time and memory use of key
 * generation.
 */
const SETUP_DOMAIN_MAX = 2 ** 22;
/**
 * Largest key in MiB. The key is one array, which Node.js 20 limits to 4 GiB. The domain limit alone does not bound the
 * size, because the key also has points for every wire and an entry for every term.
 */
const SETUP_KEY_MIB_MAX = 4_000;

export const setupCalls = (kernels: Kernels) => ({
  ...ceremonyCalls(kernels),

  read: ({ r1cs }: ReadCall) => readCircuit(r1cs),

  async scalars({ circuit, scratch, trapdoorAt, g1At, g2At }: ScalarsCall): Promise<Uint8Array> {
    const { memory, ...module } = kernels;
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
  },

  table: ({ shape, at }: TableCall) => buildFixedBase(kernels, shape, at),

  multiply: ({ table, scalarsAt, count, workAt }: MultiplyCall) =>
    multiplyFixedBase(kernels, table, scalarsAt, count, workAt),

  'verification-key': ({ header, ic }: VerificationKeyCall) => verificationKeyOf({ header, sections: { ic } }),
});

export type SetupCalls = ReturnType<typeof setupCalls>;

function readCircuit(bytes: Uint8Array): ParsedCircuit {
  const r1cs = parseR1cs(bytes);
  const domainSize = domainSizeOf(r1cs);
  const fail = (reason: string): never => {
    throw new ZkraftError('r1cs_invalid', `the circuit ${reason}`, {
      field: 'r1cs',
      remedy: 'generate its key from a .ptau file instead',
    });
  };
  if (domainSize > SETUP_DOMAIN_MAX) {
    fail(`needs a domain of ${domainSize} points, but the single-party setup supports at most ${SETUP_DOMAIN_MAX}`);
  }
  const { g1, g2 } = keyCounts(r1cs, domainSize);
  const entries = r1cs.terms[0] + r1cs.terms[1] + r1cs.publics;
  const mib = Math.ceil((g1 * G1_BYTES + g2 * G2_BYTES + entries * COEFFICIENT_BYTES) / 2 ** 20);
  if (mib > SETUP_KEY_MIB_MAX) {
    fail(
      `has ${r1cs.wires} wires and needs a key of ${mib} MiB, but the single-party setup supports at most ${SETUP_KEY_MIB_MAX} MiB`,
    );
  }
  return { r1cs, domainSize };
}
