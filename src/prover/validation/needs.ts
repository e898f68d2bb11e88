/**
 * Derives the memory that a circuit needs from its key's header and its witness calculator, without reading the rest of
 * the key. The figures are for the `fma2` kernels, which every server with fused multiply-add runs.
 */
import { formatBytes, ZkraftError } from '../../common/core/index.ts';
import { calculatorBytesOf } from '../artifacts/cost.ts';
import {
  ADDRESS_SPACE_BYTES,
  batchAreaBytes,
  type KeyPlan,
  planKey,
  plannedBytes,
  TABLE_BYTES_MAX,
} from '../backends/wasm/backend.ts';
import type { ZkeyFile } from '../formats/index.ts';
import { kernelSizesOf } from '../kernels/index.ts';
import { withCodeBytes } from '../witness/limits.ts';

/** The largest domain of a registered circuit. The three vectors of the next size would fill WebAssembly's 4 GiB. */
export const DOMAIN_SIZE_MAX = 2 ** 24;
/** Memory of a validator whatever the circuit: about 110 MiB for Node.js and the kernels, and a margin for garbage. */
const VALIDATOR_BYTES = 192 * 2 ** 20;

export interface CalculatorSize {
  /** WebAssembly memory of one instance; see `calculatorMemoryBytes`. */
  readonly memoryBytes: number;
  /** Size of the .wasm file. */
  readonly fileBytes: number;
}

export interface CircuitNeeds {
  /** The loaded key. This is an upper bound, unless the key has very many distinct coefficients. */
  readonly keyBytes: number;
  /** Each running proof, with its witness and the most that its calculator may use. */
  readonly proofBytes: number;
  /** Memory that a worker must offer: the key and one proof. */
  readonly provingBytes: number;
  /** Peak memory of the validator: in any case, to prove a sample, and to verify the key against a ptau file. */
  readonly validationBytes: { readonly withoutSample: number; readonly withSample: number; readonly withPtau: number };
  /** False if the key has no folded points, or if they do not fit in the prover. */
  readonly usesFoldedPoints: boolean;
  /** False if a proof exceeds WebAssembly's memory. Only workers with the `command` backend can then prove the circuit. */
  readonly fitsWebAssembly: boolean;
  /** How a worker with default settings lays out the key. */
  readonly plan: KeyPlan;
}

/** What a validation does besides checking the key and the calculator. */
export interface ValidationSteps {
  readonly hasSample: boolean;
  readonly hasPtau: boolean;
}

/** Throws `circuit_too_large` if the domain exceeds `DOMAIN_SIZE_MAX`, or if not even the key fits in the prover. */
export function circuitNeeds(key: ZkeyFile, calculator?: CalculatorSize): CircuitNeeds {
  const { wires, domainSize } = key.header;
  const sizes = kernelSizesOf('fma2');
  const limits = { tableBytesMax: TABLE_BYTES_MAX, memoryBytesMax: ADDRESS_SPACE_BYTES, isLoadOnly: true };
  if (domainSize > DOMAIN_SIZE_MAX) {
    const bytes = plannedBytes(planKey(sizes, key, { tableBytesMax: 0, memoryBytesMax: Number.POSITIVE_INFINITY }));
    const needed = `a domain of 2^${Math.log2(domainSize)}, for which a proof needs about ${formatBytes(bytes)}`;
    const supported = `a domain of 2^${Math.log2(DOMAIN_SIZE_MAX)} and a prover has ${formatBytes(2 ** 32)}`;
    throw new ZkraftError('circuit_too_large', `the circuit has ${needed}, but a network supports ${supported}`, {
      field: 'zkey',
      remedy: `reduce the circuit to fewer than ${DOMAIN_SIZE_MAX} constraints (the compiler's --O2 removes the linear ones), or split it`,
    });
  }
  const plan = planKey(sizes, key, limits);
  const streamed = planKey(sizes, plan.key, { ...limits, tableBytesMax: 0 });
  const witnessBytes = 32 * wires;
  const keyBytes = plan.keyBytes + plan.loadBytes;
  const { memoryBytes = 0, fileBytes = 0 } = calculator ?? {};
  const manifest = { circuitType: 'custom', files: calculator ? { wasm: { bytes: fileBytes } } : {} } as const;
  const proofBytes = proofBytesOf(plan, calculatorBytesOf(manifest, { witnessBytes: memoryBytes, measured: false }));

  // The validator streams the key if necessary. It frees the calculator's memory before it uses the proof's area.
  const baseBytes = withCodeBytes(VALIDATOR_BYTES, fileBytes);
  const loadedBytes = baseBytes + streamed.keyBytes + streamed.loadBytes;
  // While the coefficients are encoded, five counters of each row of A and of B are outside the prover's memory.
  const withoutSample = Math.max(baseBytes + memoryBytes, loadedBytes + streamed.checkBytes + 40 * domainSize);
  const withSample = Math.max(withoutSample, loadedBytes + witnessBytes + Math.max(memoryBytes, streamed.proof.bytes));
  // See the table in docs/design/ceremony.md.
  const ceremonyBytes = key.isFolded ? 192 * wires + 136 * domainSize : 160 * wires + 72 * domainSize;
  return {
    keyBytes,
    proofBytes,
    provingBytes: keyBytes + proofBytes,
    validationBytes: { withoutSample, withSample, withPtau: Math.max(withoutSample, baseBytes + ceremonyBytes) },
    usesFoldedPoints: plan.key.isFolded,
    fitsWebAssembly: plannedBytes(plan) <= ADDRESS_SPACE_BYTES,
    plan,
  };
}

/** Returns `CircuitCost.proofBytes`: the proof's area, the calculator, and the witness that is copied between them. */
export const proofBytesOf = (plan: KeyPlan, calculatorBytes: number): number =>
  batchAreaBytes(plan) + 32 * plan.wires + calculatorBytes;

/**
 * Returns the memory that a validation needs. Throws `circuit_too_large` if that exceeds `memoryBytesMax`, or if a sample
 * cannot be proved in WebAssembly's memory.
 */
export function requireValidationMemory(
  { validationBytes, fitsWebAssembly, plan }: CircuitNeeds,
  { hasSample, hasPtau }: ValidationSteps,
  memoryBytesMax: number,
): number {
  if (hasSample && !fitsWebAssembly) {
    const needed = formatBytes(plannedBytes(plan));
    throw new ZkraftError(
      'circuit_too_large',
      `one proof needs about ${needed} of prover memory, but WebAssembly can address only ${formatBytes(2 ** 32)}`,
      {
        field: 'zkey',
        remedy:
          'give the workers the command backend (zkp.backend and zkp.command), and register the circuit without a sample input',
      },
    );
  }
  const { withoutSample, withSample, withPtau } = validationBytes;
  const bytes = Math.max(hasSample ? withSample : withoutSample, hasPtau ? withPtau : 0);
  if (bytes <= memoryBytesMax) return bytes;
  const optional = [
    ...(hasSample && withSample > memoryBytesMax ? ['the sample'] : []),
    ...(hasPtau && withPtau > memoryBytesMax ? ['the ptau file'] : []),
  ];
  const omission = withoutSample <= memoryBytesMax ? `, or omit ${optional.join(' and ')}` : '';
  const roundedBytes = 2 ** 20 * Math.ceil(bytes / 2 ** 20);
  throw new ZkraftError(
    'circuit_too_large',
    `validating the circuit needs about ${formatBytes(bytes)} of memory, but the gateway allows ${formatBytes(memoryBytesMax)}`,
    {
      field: 'circuits.validation_memory_bytes_max',
      remedy: `set circuits.validation_memory_bytes_max to at least ${roundedBytes} on a gateway that has this memory${omission}`,
    },
  );
}
