/**
 * Generates the arithmetic of the native tiers: the formulas of the `fma2` module, on four or eight lanes. The
 * representation and its bounds are the same, so these tiers can work on the same data. addon.c has the loops that call
 * these kernels. All products take two Montgomery steps, because one step needs more kernels and is slower here.
 */
import { Q, R } from '../../src/common/core/index.ts';
import { POINT_SCRATCH_PACKS, TWIDDLE_BYTES } from '../../src/prover/kernels/layout-constants.ts';
import type { NativeTier } from '../../src/prover/node/addon.ts';
import type { Size } from '../arithmetic.ts';
import { type Element, FmaArithmetic, fmaRepresentation } from '../fma-arithmetic.ts';
import { type Float, type Instruction, IrBuilder, operandsOf } from '../ir.ts';
import { difButterfly, ditButterfly, FORMS, sumButterfly } from '../ntt-kernels.ts';
import { Assembly, INSTRUCTION_SETS } from './assembly.ts';

const { packBytes, montgomeryR, pattern } = fmaRepresentation();

class NativeIrBuilder extends IrBuilder {
  /** The caller gathers twiddle factors that differ between lanes, so that each limb is one vector. */
  override loadStrided(pointer: string, offset: number, _stride: number, max: bigint): Float {
    return this.load(pointer, 2 * offset, max);
  }
}

/**
 * Turns a kernel with one vector per limb into one with two (a `Group` in addon.c). The instructions for the two vectors
 * alternate, because the end of a single product is a chain of dependent instructions that leaves the CPU partly idle.
 */
function interleaved(instructions: readonly Instruction[]): Instruction[] {
  return instructions.flatMap((instruction) =>
    [0, 1].map((half) => ({
      ...instruction,
      ...('offset' in instruction && { offset: 2 * instruction.offset + 16 * half }),
      args: operandsOf(instruction).map((node) => 2 * node + (instructions[node]?.op === 'constant' ? 0 : half)),
    })),
  );
}

/** Generates a kernel. `Assembly.add` describes `pointers` and `toPacks`. */
type Kernel = (name: string, pointers: string[], toPacks: string[], body: (F: FmaArithmetic) => void) => void;

/** Returns the contents of the assembly file and of the C header. Throws InexactError if a bound does not hold. */
export function generateNative(tier: NativeTier): { readonly assembly: string; readonly header: string } {
  const assembly = new Assembly(tier);
  const over =
    (modulus: bigint, transform = (instructions: Instruction[]) => instructions): Kernel =>
    (name, pointers, toPacks, body) => {
      const ir = new NativeIrBuilder();
      body(new FmaArithmetic(ir, modulus));
      assembly.add(name, pointers, toPacks, transform(ir.instructions));
    };
  pointKernels(over(Q, interleaved));
  nttKernels(over(R));
  const constants = {
    TIER: `"${tier}"`,
    EXPORT_TIER: `export_${tier}`,
    LANES: INSTRUCTION_SETS[tier].lanes,
    PACK_BYTES: packBytes,
    TWIDDLE_BYTES,
    POINT_SCRATCH_PACKS,
    KERNEL_STACK_BYTES: assembly.stackBytes,
  };
  const header = [
    '#include <stdint.h>',
    ...Object.entries(constants).map(([name, value]) => `#define ${name} ${value}`),
    `#define FQ_ONE ${pattern(montgomeryR, Q).map((bits) => `0x${bits.toString(16)}`)}`,
    '#pragma GCC visibility push(hidden)',
    ...assembly.declarations,
    '#pragma GCC visibility pop',
    '',
  ];
  return { assembly: assembly.text, header: header.join('\n') };
}

/** Loads an input of a kernel, or one component of an input in Fq2. */
type Loader<Name> = (input: Name, part?: number) => Element;

/** Returns component `part` of a * (b - c) in Fq2, with one Montgomery reduction. */
function mulSub<Name>(
  F: FmaArithmetic,
  at: Loader<Name>,
  part: number,
  [a, b, c]: readonly [Name, Name, Name],
): Element {
  const difference = (from: Name, to: Name, i: number): Element => F.carry(F.lazySub(at(from, i), at(to, i)));
  return F.sumOfProducts([
    [at(a, 0), difference(b, c, part)],
    [at(a, 1), part === 0 ? difference(c, b, 1) : difference(b, c, 0)],
  ]);
}

/**
 * Generates the steps of the affine addition (x3, y3) = (x1, y1) + (x2, y2), as in point-addition-batches.ts. Every parameter
 * addresses one `Group`, or in Fq2 two consecutive ones. Each Fq2 kernel computes one component of its result.
 */
function pointKernels(kernel: Kernel): void {
  /** Generates `name(z, ...inputs)`, which sets z to `formula` of the inputs. */
  const formula = <Name extends string>(
    name: string,
    inputs: Readonly<Record<Name, Size>>,
    size: Size,
    body: (F: FmaArithmetic, at: Loader<Name>) => Element,
  ): void =>
    kernel(name, ['z', ...Object.keys(inputs)], [], (F) => {
      const result = body(F, (input, part = 0) => F.load(input, inputs[input], part * packBytes));
      F.store('z', size === 'reduced' ? F.reduce(result) : result, size);
    });
  const [stored, reduced] = ['stored', 'reduced'] as const;

  formula('fq_mul', { a: stored, b: stored }, stored, (F, at) => F.mul(at('a'), at('b')));
  formula('fq_mulsub', { a: stored, b: reduced, c: reduced }, stored, (F, at) =>
    F.mul(at('a'), F.lazySub(at('b'), at('c'))),
  );
  formula('g1_abscissa', { slope: stored, x1: reduced, x2: reduced }, reduced, (F, at) =>
    F.lazySub(F.lazySub(F.square(at('slope')), at('x1')), at('x2')),
  );
  formula('g1_ordinate', { slope: stored, x1: reduced, x3: reduced, y1: reduced }, reduced, (F, at) =>
    F.lazySub(F.mul(at('slope'), F.lazySub(at('x1'), at('x3'))), at('y1')),
  );

  formula('g2_norm', { x2: reduced, x1: reduced }, reduced, (F, at) =>
    F.sumOfSquares([0, 1].map((part) => F.carry(F.lazySub(at('x2', part), at('x1', part))))),
  );
  for (const part of [0, 1]) {
    formula(`g2_slope${part}`, { inverse: stored, y2: reduced, y1: reduced }, reduced, (F, at) =>
      mulSub(F, at, part, ['inverse', 'y2', 'y1']),
    );
    formula(`g2_abscissa${part}`, { slope: reduced, x1: reduced, x2: reduced }, reduced, (F, at) => {
      const [s, t] = [at('slope', 0), at('slope', 1)];
      const square = part === 0 ? F.mul(F.lazyAdd(s, t), F.carry(F.lazySub(s, t))) : F.mul(F.lazyAdd(s, s), t);
      return F.lazySub(F.lazySub(square, at('x1', part)), at('x2', part));
    });
    formula(`g2_ordinate${part}`, { slope: reduced, x1: reduced, x3: reduced, y1: reduced }, reduced, (F, at) =>
      F.lazySub(mulSub(F, at, part, ['slope', 'x1', 'x3']), at('y1', part)),
    );
  }
}

function nttKernels(kernel: Kernel): void {
  const butterfly: [string[], string[]] = [
    ['x', 'y', 'w'],
    ['x', 'y'],
  ];
  for (const form of FORMS) {
    kernel(`sum_${form}`, ...butterfly, (F) => sumButterfly(F, form));
    for (const [suffix, twiddle] of [
      ['', 'shared'],
      ['_per_lane', 'perLane'],
    ] as const) {
      kernel(`dif_${form}${suffix}`, ...butterfly, (F) => difButterfly(F, form, twiddle));
      kernel(`dit_${form}${suffix}`, ...butterfly, (F) => ditButterfly(F, form, twiddle));
    }
  }
  kernel('fr_mul', ['z', 'x', 'y'], ['z', 'x', 'y'], (F) =>
    F.store('z', F.mul(F.load('x', 'stored'), F.load('y', 'stored')), 'stored'),
  );
  // The steps of `fr_ntt_scale_row`: x = x * t for the term t of a geometric progression, and z = t * r.
  kernel('fr_scale', ['x', 't'], ['x'], (F) => F.store('x', F.mul(F.load('x', 'wide'), F.load('t', 'stored')), 'wide'));
  kernel('fr_step', ['z', 't', 'r'], [], (F) =>
    F.store('z', F.mul(F.load('t', 'stored'), F.load('r', 'stored')), 'stored'),
  );
}
