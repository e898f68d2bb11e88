/**
 * Generates the basic arithmetic kernels for the BN254 fields Fq, Fr and Fq2.
 *
 * Each kernel takes the addresses of packs (one element per SIMD lane, interleaved by limb), and z is the address of
 * its result. The result may alias an operand, because all loads precede the first store. Kernels are small and
 * pass values through memory: a single long function per point addition was no faster on Node 24 and 26, and slower on
 * Node 20.
 */
import type { Arithmetic, Representation, Size } from './arithmetic.ts';
import { type ConstantPool, kernelFunction, type Target } from './wat.ts';

export interface FieldOptions<E> {
  readonly name: string;
  readonly modulus: bigint;
  readonly representation: Representation<E>;
  readonly target: Target;
  readonly pool: ConstantPool;
}

/** The pointer parameters of a kernel, each with the magnitude bound (`Size`) of the element that it points to. */
type Operands = Readonly<Record<string, Size>>;

export function primeFieldKernels<E>(options: FieldOptions<E>): string[] {
  const { name, modulus, representation, target, pool } = options;

  const kernel = (
    suffix: string,
    operands: Operands,
    results: Operands,
    body: (F: Arithmetic<E>, at: (pointer: string) => E) => readonly E[],
  ): string => {
    const parameters = [...new Set([...(results.z === undefined ? [] : ['z']), ...Object.keys(operands)])];
    return kernelFunction(`${name}_${suffix}`, parameters, target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const loaded = new Map(Object.entries(operands).map(([x, size]) => [x, F.load(x, size)]));
      const output = body(F, (pointer) => loaded.get(pointer) as E);
      Object.entries(results).forEach(([pointer, size], r) => {
        F.store(pointer, output[r] as E, size);
      });
    });
  };
  const stored: Operands = { z: 'stored' };
  const reduced: Operands = { z: 'reduced' };

  return [
    kernel('mul', { x: 'stored', y: 'stored' }, stored, (F, at) => [F.mul(at('x'), at('y'))]),
    kernel('sqr', { x: 'stored' }, stored, (F, at) => [F.square(at('x'))]),
    kernel('add', { x: 'stored', y: 'stored' }, reduced, (F, at) => [F.reduce(F.lazyAdd(at('x'), at('y')))]),
    kernel('sub', { x: 'stored', y: 'stored' }, reduced, (F, at) => [F.reduce(F.lazySub(at('x'), at('y')))]),
    kernel('neg', { x: 'stored' }, stored, (F, at) => [F.neg(at('x'))]),
    kernel('reduce', { x: 'prefix' }, reduced, (F, at) => [F.reduce(at('x'))]),
    kernel('triple', { x: 'stored' }, reduced, (F, at) => [F.reduce(F.lazyAdd(F.lazyAdd(at('x'), at('x')), at('x')))]),
    // z = x * (y - w)
    kernel('mulsub', { x: 'stored', y: 'reduced', w: 'reduced' }, stored, (F, at) => [
      F.mul(at('x'), F.lazySub(at('y'), at('w'))),
    ]),
    // z = x * (y - w) - u
    kernel('mulsubsub', { x: 'stored', y: 'reduced', w: 'reduced', u: 'reduced' }, reduced, (F, at) => [
      F.reduce(F.lazySub(F.mul(at('x'), F.lazySub(at('y'), at('w'))), at('u'))),
    ]),
    // z = x^2 - u - w
    kernel('sqrsub2', { x: 'stored', u: 'reduced', w: 'reduced' }, reduced, (F, at) => [
      F.reduce(F.lazySub(F.lazySub(F.square(at('x')), at('u')), at('w'))),
    ]),
    ...wordKernels(options),
    ...representation.cellKernels(name, modulus, target, pool),
  ];
}

/**
 * Returns the expression for a lane's address, base + lane * stride, where `base` and `stride` are kernel parameters.
 * `side` is the lane.
 */
export const stridedAddress = (base: string, side: 0 | 1): string =>
  `(i32.add (local.get $${base}) (i32.mul (local.get $stride) (i32.const ${side})))`;

/**
 * Generates two kernels that convert between packs and 32-byte little-endian values.
 *
 * `NAME_read(z, source, stride, factor)` loads one value per lane and converts it to Montgomery form:
 * - `z`: address of the result pack.
 * - `source`: address of the value for lane 0.
 * - `stride`: distance in bytes between the values of consecutive lanes.
 * - `factor`: address of the pack by which the values are Montgomery-multiplied. For the Montgomery radix R, the pack
 *   holds R^2 for plain values, or R^2 / 2^256 for values in snarkjs's Montgomery form.
 *
 * `NAME_write(target, stride, x)` stores the canonical plain value of lane i of the pack x at target + i * stride.
 */
function wordKernels<E>({ name, modulus, representation, target, pool }: FieldOptions<E>): string[] {
  return [
    kernelFunction(`${name}_read`, ['z', 'source', 'stride', 'factor'], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const words = Array.from({ length: 4 }, (_, word) => {
        const first = `(v128.load64_zero offset=${8 * word} ${stridedAddress('source', 0)})`;
        return ir.word(`(v128.load64_lane offset=${8 * word} 1 ${stridedAddress('source', 1)} ${first})`);
      });
      F.store('z', F.reduce(F.mul(F.fromWords(words), F.load('factor', 'reduced'))), 'reduced');
    }),
    kernelFunction(`${name}_write`, ['target', 'stride', 'x'], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      F.toWords(F.load('x', 'stored')).forEach((bits, word) => {
        for (const side of [0, 1] as const) {
          ir.effect(`(v128.store64_lane offset=${8 * word} ${side} ${stridedAddress('target', side)} {0})`, bits);
        }
      });
    }),
  ];
}

/**
 * Generates the kernels of Fq2 = Fq[u] / (u^2 + 1). An element is two packs, real part first. Each part of a product is
 * a sum of two Fq products with one Montgomery reduction. Every result is reduced.
 */
export function quadraticFieldKernels<E>(options: FieldOptions<E>): string[] {
  const { name, modulus, representation, target, pool } = options;
  type Pair = readonly [E, E];
  type Field = Arithmetic<E>;

  type Body = (F: Field, at: (pointer: string) => Pair) => Pair;
  const kernel = (suffix: string, parameters: readonly string[], body: Body): string =>
    kernelFunction(`${name}_${suffix}`, ['z', ...parameters], target, pool, (ir) => {
      const F = representation.arithmetic(ir, modulus);
      const load = (x: string): Pair => [F.load(x, 'reduced'), F.load(x, 'reduced', representation.packBytes)];
      const loaded = new Map(parameters.map((x) => [x, load(x)]));
      const output = body(F, (pointer) => loaded.get(pointer) as Pair);
      for (const i of [0, 1] as const) F.store('z', output[i], 'reduced', i * representation.packBytes);
    });

  const reduce = (F: Field, [a, b]: Pair): Pair => [F.reduce(a), F.reduce(b)];
  const sub = (F: Field, x: Pair, y: Pair): Pair => [F.lazySub(x[0], y[0]), F.lazySub(x[1], y[1])];
  const add = (F: Field, x: Pair, y: Pair): Pair => [F.lazyAdd(x[0], y[0]), F.lazyAdd(x[1], y[1])];
  const mul = (F: Field, x: Pair, y: Pair): Pair => [
    F.sumOfProducts([
      [x[0], y[0]],
      [F.neg(x[1]), y[1]],
    ]),
    F.sumOfProducts([
      [x[0], y[1]],
      [x[1], y[0]],
    ]),
  ];
  // (a + b * u)^2 = (a + b) * (a - b) + 2 * a * b * u. Propagate the carries of a - b first, or the limb products would
  // be too large to compute exactly.
  const square = (F: Field, [a, b]: Pair): Pair => [
    F.mul(F.lazyAdd(a, b), F.carry(F.lazySub(a, b))),
    F.mul(F.lazyAdd(a, a), b),
  ];

  return [
    kernel('mul', ['x', 'y'], (F, at) => reduce(F, mul(F, at('x'), at('y')))),
    kernel('sqr', ['x'], (F, at) => reduce(F, square(F, at('x')))),
    kernel('add', ['x', 'y'], (F, at) => reduce(F, add(F, at('x'), at('y')))),
    kernel('sub', ['x', 'y'], (F, at) => reduce(F, sub(F, at('x'), at('y')))),
    kernel('neg', ['x'], (F, at) => [F.neg(at('x')[0]), F.neg(at('x')[1])]),
    kernel('triple', ['x'], (F, at) => reduce(F, add(F, add(F, at('x'), at('x')), at('x')))),
    kernel('mulsub', ['x', 'y', 'w'], (F, at) => reduce(F, mul(F, at('x'), sub(F, at('y'), at('w'))))),
    kernel('mulsubsub', ['x', 'y', 'w', 'u'], (F, at) =>
      reduce(F, sub(F, mul(F, at('x'), sub(F, at('y'), at('w'))), at('u'))),
    ),
    kernel('sqrsub2', ['x', 'u', 'w'], (F, at) => reduce(F, sub(F, sub(F, square(F, at('x')), at('u')), at('w')))),
  ];
}
