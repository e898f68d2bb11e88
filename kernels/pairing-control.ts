/**
 * Generates Fq12 arithmetic, Miller loop steps and Jacobian arithmetic as calls into pairing-kernels.ts.
 * Each exported function performs one such operation. All its parameters are memory addresses.
 *
 * A pack holds one Fq element in each of its two SIMD lanes. Except in a Jacobian G1 point, the two lanes
 * form one Fq2 element. The constant xi is the Fq2 element 9 + u, where u^2 = -1. The layouts are:
 * - Fq12 element (6 packs): the coefficients of w^0 .. w^5 in Fq2[w] / (w^6 - xi). The coefficients of the even powers
 *   form one Fq6 element, and those of the odd powers form another.
 * - G2 point (3 packs): homogeneous X, Y, Z with x = X / Z, y = Y / Z. An affine G2 point takes 2 packs.
 * - G1 operand for a variable G2 point (4 packs): -2y, 3x, y, -x of the G1 point (x, y), each in both lanes.
 * - G1 operand for precomputed lines (2 packs): x / y and 1 / y, each in both lanes.
 * - Evaluated line (5 packs): a, b, c, xi * b, xi * c, which represent a + b * w + c * w^3.
 * - Precomputed line (2 packs): b and c, with a = 1 implied.
 * - Jacobian point (3 packs): X, Y, Z of one G1 point per lane, or of one G2 point, with x = X / Z^2, y = Y / Z^3.
 *
 * Doubling and addition on the twist follow Costello, Lange and Naehrig (PKC 2010), and also yield the tangent or
 * chord. These formulas and the Jacobian ones are incomplete: equal, opposite or infinite operands give Z = 0. Each new
 * Z is a multiple of the previous one, so the caller can detect any exceptional case by testing Z at the end.
 */
import type { FieldOptions } from './field-kernels.ts';
import { jacobianKernels, laneQuadraticKernels } from './pairing-kernels.ts';

/** Converts an operand such as `T.2` (pack 2 at pointer T) to an address expression. */
function operand(text: string, packBytes: number): string {
  const [name, index] = text.split('.') as [string, string | undefined];
  const offset = Number(index ?? 0) * packBytes;
  return offset === 0 ? `(local.get $${name})` : `(i32.add (local.get $${name}) (i32.const ${offset}))`;
}

/** A generator of an exported function whose body is a list of calls, each written `function result operand ...`. */
type Sequence = (name: string, parameters: readonly string[], calls: readonly string[]) => string;

const sequences =
  (packBytes: number): Sequence =>
  (name, parameters, calls) => {
    const body = calls.map((line) => {
      const [callee, ...operands] = line.trim().split(/\s+/) as [string, ...string[]];
      return `(call $${callee} ${operands.map((argument) => operand(argument, packBytes)).join(' ')})`;
    });
    const signature = parameters.map((parameter) => `(param $${parameter} i32)`).join(' ');
    return `(func $${name} (export "${name}") ${signature}\n  ${body.join('\n  ')})`;
  };

/**
 * Returns the two operands of one term of coefficient `k` in the Fq12 product x * line.
 * - `back`: the term's power of w in the line. The first operand is coefficient (k - back) mod 6 of x.
 * - `plain`: index of the line's pack that is the second operand if back <= k.
 * - `wrapped`: index of the pack to use otherwise. That pack holds xi times pack `plain`, because w^6 = xi.
 */
const lineFactor = (k: number, back: number, plain: number, wrapped: number): string =>
  back <= k ? `x.${k - back} line.${plain}` : `x.${k - back + 6} line.${wrapped}`;
const SIX = [0, 1, 2, 3, 4, 5] as const;

/**
 * Generates z = a * b in Fq6 = Fq2[v] / (v^3 - xi) by schoolbook multiplication. The scratch packs `b1` and `b2`
 * receive xi * b[1] and xi * b[2].
 */
function cubicProduct(z: Three, a: Three, b: Three, [b1, b2]: readonly [string, string]): string[] {
  return [
    `f2_xi ${b1} ${b[1]}`,
    `f2_xi ${b2} ${b[2]}`,
    `f2_dot3 ${z[0]} ${a[0]} ${b[0]} ${a[1]} ${b2} ${a[2]} ${b1}`,
    `f2_dot3 ${z[1]} ${a[0]} ${b[1]} ${a[1]} ${b[0]} ${a[2]} ${b2}`,
    `f2_dot3 ${z[2]} ${a[0]} ${b[2]} ${a[1]} ${b[1]} ${a[2]} ${b[0]}`,
  ];
}

type Three = readonly [string, string, string];
const even = (x: string): Three => [`${x}.0`, `${x}.2`, `${x}.4`];
const odd = (x: string): Three => [`${x}.1`, `${x}.3`, `${x}.5`];
const work = (from: number): Three => [`work.${from}`, `work.${from + 1}`, `work.${from + 2}`];
/** Returns three calls of the Fq2 kernel `callee`, one for each coefficient of the Fq6 `operands`. */
const three = (callee: string, ...operands: readonly Three[]): string[] =>
  ([0, 1, 2] as const).map((i) => `${callee} ${operands.map((operand) => operand[i]).join(' ')}`);

function towerFunctions(sequence: Sequence): string[] {
  return [
    // Computes z = x * y in Fq12 by Karatsuba multiplication. With x = x0 + x1 * w and y = y0 + y1 * w over Fq6, the
    // even coefficients of z are x0 * y0 + w^2 * x1 * y1. `work` must point to 14 scratch packs.
    sequence(
      'f12_mul',
      ['z', 'x', 'y', 'work'],
      [
        ...cubicProduct(work(0), even('x'), even('y'), ['work.6', 'work.7']),
        ...cubicProduct(work(3), odd('x'), odd('y'), ['work.6', 'work.7']),
        ...three('f2_add', work(6), even('x'), odd('x')),
        ...three('f2_add', work(9), even('y'), odd('y')),
        ...cubicProduct(odd('z'), work(6), work(9), ['work.12', 'work.13']),
        ...three('f2_sub2', odd('z'), odd('z'), work(0), work(3)),
        'f2_xi work.5 work.5',
        ...three('f2_add', even('z'), work(0), ['work.5', 'work.3', 'work.4']),
      ],
    ),
    // Computes z = x^2 in Fq12 by complex squaring. With x = x0 + x1 * w over Fq6, p = x0 * x1 and v = w^2, the even
    // coefficients of z are (x0 + x1) * (x0 + v * x1) - p - v * p, and the odd ones are 2 * p.
    sequence(
      'f12_sqr',
      ['z', 'x', 'work'],
      [
        ...cubicProduct(work(0), even('x'), odd('x'), ['work.3', 'work.4']),
        ...three('f2_add', work(5), even('x'), odd('x')),
        ...three('f2_add', work(8), even('x'), ['work.4', 'x.1', 'x.3']),
        ...three('f2_double', odd('z'), work(0)),
        ...cubicProduct(even('z'), work(5), work(8), ['work.3', 'work.4']),
        'f2_xi work.3 work.2',
        ...three('f2_sub2', even('z'), even('z'), work(0), ['work.3', 'work.0', 'work.1']),
      ],
    ),
    // Computes z = x^2 by cyclotomic squaring (Granger and Scott, PKC 2010). The order of x must divide q^4 - q^2 + 1,
    // where q is the modulus of Fq. The result z must not alias x, and `work` must point to 1 scratch pack.
    sequence(
      'f12_cyclotomic',
      ['z', 'x', 'work'],
      [
        'f2_cyceven z.0 x.0 x.3 x.0',
        'f2_cycodd z.3 x.0 x.3 x.3',
        'f2_xi work.0 x.5',
        'f2_cycodd z.1 x.2 work.0 x.1',
        'f2_cyceven z.4 x.2 x.5 x.4',
        'f2_cyceven z.2 x.1 x.4 x.2',
        'f2_cycodd z.5 x.1 x.4 x.5',
      ],
    ),
    // Computes z = x * line in Fq12, where `line` points to an evaluated line (see the file header for its layout). The
    // result z must not alias x.
    sequence(
      'f12_line',
      ['z', 'x', 'line'],
      [...SIX.map((k) => `f2_dot3 z.${k} x.${k} line.0 ${lineFactor(k, 1, 1, 3)} ${lineFactor(k, 3, 2, 4)}`)],
    ),
    // Evaluates a precomputed line and multiplies an Fq12 element by the evaluated line. The parameters are addresses:
    // - z: the result, which must not alias x.
    // - x: the Fq12 element.
    // - fixed: the precomputed line.
    // - point: the G1 operand at which to evaluate the line.
    // - line: 5 scratch packs.
    sequence(
      'f12_fixed_line',
      ['z', 'x', 'fixed', 'point', 'line'],
      [
        'f2_scale line.1 fixed.0 point.0',
        'f2_scale line.2 fixed.1 point.1',
        'f2_xi line.3 line.1',
        'f2_xi line.4 line.2',
        ...SIX.map((k) => `f2_line z.${k} x.${k} ${lineFactor(k, 1, 1, 3)} ${lineFactor(k, 3, 2, 4)}`),
      ],
    ),
  ];
}

/** Generates the Miller loop steps. `threeB` points to 3 * b', where y^2 = x^3 + b' is the curve of G2. */
function stepFunctions(sequence: Sequence): string[] {
  return [
    // Takes the tangent to the curve at the G2 point t, evaluates the tangent at the G1 operand `point`, and writes the
    // result to `line`. Also doubles t in place. `work` must point to 5 scratch packs.
    sequence(
      'g2_tangent',
      ['t', 'point', 'line', 'threeB', 'work'],
      [
        'f2_sqr work.0 t.1',
        'f2_sqr work.1 t.2',
        'f2_mul work.1 work.1 threeB',
        'f2_mul work.2 t.0 t.1',
        'f2_mul work.3 t.1 t.2',
        'f2_sqr work.4 t.0',
        'f2_scale line.0 work.3 point.0',
        'f2_scale line.1 work.4 point.1',
        'f2_sub line.2 work.1 work.0',
        'f2_xi line.3 line.1',
        'f2_xi line.4 line.2',
        'f2_double work.3 work.3',
        'f2_doublex t.0 work.2 work.0 work.1',
        'f2_doubley t.1 work.0 work.1',
        'f2_doublez t.2 work.0 work.3',
      ],
    ),
    // Evaluates the line through the G2 point t and the affine G2 point q at the G1 operand `point`, writes the result
    // to `line`, and adds q to t in place. `work` must point to 7 scratch packs.
    sequence(
      'g2_chord',
      ['t', 'q', 'point', 'line', 'work'],
      [
        'f2_subprod work.0 t.1 q.1 t.2',
        'f2_subprod work.1 t.0 q.0 t.2',
        'f2_scale line.0 work.1 point.2',
        'f2_scale line.1 work.0 point.3',
        'f2_det line.2 work.0 q.0 work.1 q.1',
        'f2_xi line.3 line.1',
        'f2_xi line.4 line.2',
        'f2_sqr work.2 work.0',
        'f2_sqr work.3 work.1',
        'f2_mul work.4 work.1 work.3',
        'f2_mul work.5 t.2 work.2',
        'f2_mul work.6 t.0 work.3',
        'f2_addsub2 work.5 work.4 work.5 work.6',
        'f2_mul t.0 work.1 work.5',
        'f2_sub work.6 work.6 work.5',
        'f2_det t.1 work.0 work.6 work.4 t.1',
        'f2_mul t.2 t.2 work.4',
      ],
    ),
  ];
}

function jacobianFunctions(sequence: Sequence): string[] {
  return [
    // Doubles each lane's Jacobian point at address t in place (dbl-2009-l in the Explicit-Formulas Database). `work`
    // must point to 3 scratch packs.
    sequence(
      'j1_double',
      ['t', 'work'],
      [
        'fq_sqr work.0 t.1',
        'j1_times4 work.1 t.0 work.0',
        'j1_sqr3 work.2 t.0',
        'j1_times2 t.2 t.1 t.2',
        'fq_sqrsub2 t.0 work.2 work.1 work.1',
        'j1_doubley t.1 work.2 work.1 t.0 work.0',
      ],
    ),
    // In each lane, adds the affine point at address q to the Jacobian point at address t, in place. `work` must point
    // to 4 scratch packs.
    sequence(
      'j1_add_affine',
      ['t', 'q', 'work'],
      [
        'fq_sqr work.0 t.2',
        'fq_mul work.1 t.2 work.0',
        'j1_prodsub work.0 q.0 work.0 t.0',
        'j1_prodsub work.1 q.1 work.1 t.1',
        'j1_redmul t.2 t.2 work.0',
        'fq_sqr work.2 work.0',
        'fq_mul work.3 work.0 work.2',
        'fq_mul work.2 t.0 work.2',
        'j1_addx t.0 work.1 work.3 work.2',
        'j1_addy t.1 work.1 work.2 t.0 t.1 work.3',
      ],
    ),
    // In each lane, adds the Jacobian point at address q to the Jacobian point at address t, in place. `work` must
    // point to 5 scratch packs.
    sequence(
      'j1_add',
      ['t', 'q', 'work'],
      [
        'fq_sqr work.0 q.2',
        'j1_redmul t.0 t.0 work.0',
        'fq_mul work.0 work.0 q.2',
        'j1_redmul t.1 t.1 work.0',
        'fq_sqr work.0 t.2',
        'fq_mul work.1 t.2 work.0',
        'j1_prodsub work.0 q.0 work.0 t.0',
        'j1_prodsub work.1 q.1 work.1 t.1',
        'fq_mul work.4 t.2 q.2',
        'j1_redmul t.2 work.4 work.0',
        'fq_sqr work.2 work.0',
        'fq_mul work.3 work.0 work.2',
        'fq_mul work.2 t.0 work.2',
        'j1_addx t.0 work.1 work.3 work.2',
        'j1_addy t.1 work.1 work.2 t.0 t.1 work.3',
      ],
    ),
    // Doubles the Jacobian G2 point at address t in place. `work` must point to 4 scratch packs.
    sequence(
      'j2_double',
      ['t', 'work'],
      [
        'f2_sqr work.0 t.1',
        'f2_sqr work.2 t.0',
        'f2_mul t.2 t.1 t.2',
        'f2_double work.0 work.0',
        'f2_double work.3 work.2',
        'f2_double t.2 t.2',
        'f2_double work.1 work.0',
        'f2_add work.2 work.2 work.3',
        'f2_mul work.3 t.0 work.1',
        'f2_sqr t.0 work.2',
        'f2_sub2 t.0 t.0 work.3 work.3',
        'f2_sub work.3 work.3 t.0',
        'f2_det t.1 work.2 work.3 work.0 work.1',
      ],
    ),
    // Adds the affine G2 point at address q to the Jacobian point at address t, in place. The differences have the
    // opposite sign to those in `j1_add_affine`, which negates Y and Z and so gives the same point. `work` must point to
    // 4 scratch packs.
    sequence(
      'j2_add_affine',
      ['t', 'q', 'work'],
      [
        'f2_sqr work.0 t.2',
        'f2_mul work.1 t.2 work.0',
        'f2_subprod work.0 t.0 q.0 work.0',
        'f2_subprod work.1 t.1 q.1 work.1',
        'f2_sqr work.2 work.0',
        'f2_mul t.2 t.2 work.0',
        'f2_mul work.3 work.0 work.2',
        'f2_mul work.2 t.0 work.2',
        'f2_sqr t.0 work.1',
        'f2_addsub2 t.0 t.0 work.3 work.2',
        'f2_sub work.2 work.2 t.0',
        'f2_det t.1 work.1 work.2 t.1 work.3',
      ],
    ),
  ];
}

const EXPORTED = ['mul', 'sqr', 'add', 'sub', 'neg', 'double', 'conjugate', 'xi', 'scale', 'norm'] as const;

/** Generates all pairing kernels. */
export function pairingFunctions<E>(options: FieldOptions<E>): string[] {
  const sequence = sequences(options.representation.packBytes);
  return [
    ...laneQuadraticKernels({ ...options, name: 'f2' }),
    ...jacobianKernels({ ...options, name: 'j1' }),
    ...towerFunctions(sequence),
    ...stepFunctions(sequence),
    ...jacobianFunctions(sequence),
    ...EXPORTED.map((suffix) => `(export "f2_${suffix}" (func $f2_${suffix}))`),
    ...['swap', 'redmul'].map((suffix) => `(export "j1_${suffix}" (func $j1_${suffix}))`),
  ];
}
