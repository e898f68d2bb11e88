/** A harness that reads and writes raw limbs, and a fuzzer that compares the field kernels with BigInt. */
import { type Kernels, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import {
  adversarialLimbs,
  FIELD_CASES,
  FIELDS,
  floatOf,
  inverseOfR,
  isWithinBounds,
  type Limbs,
  QUADRATIC_CASES,
  type Size,
} from './field-cases.ts';

type Call = (...args: readonly number[]) => void;

export class KernelHarness {
  readonly kernels: Kernels;
  readonly #view: DataView;

  constructor(kernels: Kernels) {
    this.kernels = kernels;
    this.#view = new DataView(kernels.memory.buffer);
  }

  /** Returns the address of the slot for operand i. Each slot has space for one Fq2 element per lane. */
  slot(i: number): number {
    return RESERVED_BYTES + 4096 + i * 2 * this.kernels.packBytes;
  }

  putLimbs(at: number, lanes: readonly Limbs[]): void {
    lanes.forEach(({ patterns }, lane) => {
      patterns.forEach((bits, i) => {
        this.#view.setBigUint64(at + 8 * (i * this.kernels.lanes + lane), bits, true);
      });
    });
  }

  /** Reads the operand at memory address `at`, and returns the 64-bit patterns of the limbs in each SIMD lane. */
  patterns(at: number): bigint[][] {
    const { lanes, name, packBytes } = this.kernels;
    const count = name === 'int2' ? 9 : 5;
    if (8 * count * lanes !== packBytes)
      throw new Error(`a pack of ${packBytes} bytes does not hold ${count} limbs per lane`);
    return Array.from({ length: lanes }, (_, lane) =>
      Array.from({ length: count }, (_limb, i) => this.#view.getBigUint64(at + 8 * (i * lanes + lane), true)),
    );
  }

  /** Reads the operand at memory address `at`, and returns the integer that each SIMD lane represents. */
  values(at: number): bigint[] {
    const [bits, read] = this.kernels.name === 'int2' ? [29n, (limb: bigint) => limb] : [51n, floatLimbValue];
    return this.patterns(at).map((limbs) => limbs.reduceRight((value, limb) => (value << bits) + read(limb), 0n));
  }

  call(name: string, ...args: readonly number[]): void {
    const kernel = (this.kernels.exports as unknown as Record<string, Call | undefined>)[name];
    if (!kernel) throw new Error(`the module does not export ${name}`);
    kernel(...args);
  }
}

const floatLimbValue = (bits: bigint): bigint => BigInt(floatOf(bits));

const residue = (x: bigint, p: bigint): bigint => ((x % p) + p) % p;

/** Returns a Mulberry32 generator, which is fast enough for millions of operands. */
export function mulberry32(seed: number): (below: number) => number {
  let state = seed >>> 0;
  return (below) => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return Math.floor((((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32) * below);
  };
}

export interface FuzzReport {
  /** Number of elements checked, by kernel name. */
  readonly checked: Readonly<Record<string, number>>;
  readonly failures: readonly string[];
}

/** For each operand size, the maximum number of such operands that any Fq or Fr kernel takes. */
const OPERANDS_MAX = { stored: 2, reduced: 3 } as const;

/**
 * Runs `cases` elements with extreme limbs through each kernel in `FIELD_CASES` and `QUADRATIC_CASES`, and checks the
 * values and bounds of the results. The kernels of a field share operands, because generating operands costs more than
 * the arithmetic. `filter` selects kernels by name.
 */
export function fuzzKernels(
  kernels: Kernels,
  cases: number,
  seed: number,
  filter: (name: string) => boolean = () => true,
): FuzzReport {
  const random = mulberry32(seed);
  const harness = new KernelHarness(kernels);
  const { lanes } = kernels;
  const checked: Record<string, number> = {};
  const failures: string[] = [];
  const draw = (modulus: bigint, size: Size): Limbs[] =>
    Array.from({ length: lanes }, () => adversarialLimbs(kernels, modulus, size, random));
  const drawSome = (modulus: bigint, size: Size, count: number): Limbs[][] =>
    Array.from({ length: count }, () => draw(modulus, size));
  const compare = (name: string, at: number, expected: readonly bigint[], modulus: bigint, size: Size): void => {
    const limbs = harness.patterns(at);
    harness.values(at).forEach((value, lane) => {
      checked[name] = (checked[name] ?? 0) + 1;
      if (residue(value - (expected[lane] as bigint), modulus) !== 0n) failures.push(`${name}, lane ${lane}`);
      if (!isWithinBounds(kernels, modulus, size, limbs[lane] as bigint[]))
        failures.push(`${name}, lane ${lane}: result exceeds its bounds`);
    });
  };

  for (const [field, modulus] of FIELDS) {
    const inverseR = inverseOfR(kernels, modulus);
    for (let done = 0; done < cases; done += lanes) {
      const pool = {
        stored: drawSome(modulus, 'stored', OPERANDS_MAX.stored),
        reduced: drawSome(modulus, 'reduced', OPERANDS_MAX.reduced),
      };
      for (const { kernel, operands, result, expected } of FIELD_CASES) {
        const name = `${field}_${kernel}`;
        if (!filter(name)) continue;
        const taken = { stored: 0, reduced: 0 };
        const drawn = operands.map((size) => pool[size][taken[size]++] as Limbs[]);
        drawn.forEach((limbs, i) => {
          harness.putLimbs(harness.slot(i + 1), limbs);
        });
        harness.call(name, harness.slot(0), ...operands.map((_, i) => harness.slot(i + 1)));
        const byLane = Array.from({ length: lanes }, (_, lane) =>
          expected(
            drawn.map((limbs) => (limbs[lane] as Limbs).value),
            inverseR,
          ),
        );
        compare(name, harness.slot(0), byLane, modulus, result);
      }
    }
  }

  const [, modulus] = FIELDS[0];
  const inverseR = inverseOfR(kernels, modulus);
  for (let done = 0; done < cases; done += lanes) {
    const pool = drawSome(modulus, 'reduced', 8);
    for (const { kernel, operands, expected } of QUADRATIC_CASES) {
      const name = `fq2_${kernel}`;
      if (!filter(name)) continue;
      const drawn = Array.from(
        { length: operands },
        (_, i) => [pool[2 * i] as Limbs[], pool[2 * i + 1] as Limbs[]] as const,
      );
      drawn.forEach(([real, imaginary], i) => {
        harness.putLimbs(harness.slot(i + 1), real);
        harness.putLimbs(harness.slot(i + 1) + kernels.packBytes, imaginary);
      });
      harness.call(name, harness.slot(0), ...drawn.map((_, i) => harness.slot(i + 1)));
      const byLane = Array.from({ length: lanes }, (_, lane) =>
        expected(
          drawn.map(([real, imaginary]) => [(real[lane] as Limbs).value, (imaginary[lane] as Limbs).value] as const),
          inverseR,
        ),
      );
      compare(
        name,
        harness.slot(0),
        byLane.map(([real]) => real),
        modulus,
        'reduced',
      );
      compare(
        name,
        harness.slot(0) + kernels.packBytes,
        byLane.map(([, imaginary]) => imaginary),
        modulus,
        'reduced',
      );
    }
  }
  return { checked, failures };
}
