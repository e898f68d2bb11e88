/**
 * Generates the basic pairing kernels. In the Fq2 kernels, two SIMD lanes hold one element: the real part in lane 0,
 * the imaginary part in lane 1.
 *
 * The product of x and b = (b0, b1) is x * (b0, b0) + swap(x) * (-b1, b1), where `swap` exchanges the lanes. That takes
 * two lane-wise products and one modular reduction, and uses both lanes even when only one proof is verified. A
 * reduction costs more than a lane-wise product, so a kernel sums several Fq2 products and reduces once. The limit is
 * three products, because more would not fit in registers.
 *
 * Each kernel takes the address z of its result, then the addresses of its operands. Unless noted otherwise, operands
 * and results are `reduced` (see arithmetic.ts), and results may alias operands.
 */
import type { Arithmetic, Size } from './arithmetic.ts';
import type { FieldOptions } from './field-kernels.ts';
import type { IrBuilder } from './ir.ts';
import { kernelFunction } from './wat.ts';

type Pair<E> = readonly [E, E];

/** Fq2 arithmetic on the two lanes of one pack. */
class LaneQuadratic<E> {
  readonly base: Arithmetic<E>;
  constructor(ir: IrBuilder, { modulus, representation }: FieldOptions<E>) {
    this.base = representation.arithmetic(ir, modulus);
  }

  swap(x: E): E {
    return this.base.shuffle([1, 0], x, x);
  }
  duplicate(x: E, lane: 0 | 1): E {
    return this.base.shuffle([lane, lane], x, x);
  }
  conjugate(x: E): E {
    return this.base.shuffle([0, 3], x, this.base.neg(x));
  }
  /** Multiplies x = (x0, x1) by the imaginary unit u, which gives (-x1, x0). */
  timesU(x: E): E {
    return this.base.shuffle([1, 2], this.base.neg(x), x);
  }
  times(k: bigint, x: E): E {
    return this.base.times(k, x);
  }
  /** Computes x + k * y. */
  plusTimes(x: E, k: bigint, y: E): E {
    return this.base.plusTimes(x, k, y);
  }
  /**
   * Returns x * (9 + u), where u is the imaginary unit. The product is computed as 2 * (4x) + x + x * u. The term 4x is
   * reduced first, because nine times a floating-point limb can exceed 53 bits.
   */
  timesXi(x: E): E {
    const nineX = this.plusTimes(x, 2n, this.base.reduce(this.times(4n, x)));
    return this.base.reduce(this.base.lazyAdd(nineX, this.timesU(x)));
  }

  /** Returns the factors of the two lane-wise products whose sum is x * y. */
  product(x: E, y: E): Pair<E>[] {
    const imaginary = this.base.shuffle([1, 3], this.base.neg(y), y);
    return [
      [x, this.duplicate(y, 0)],
      [this.swap(x), imaginary],
    ];
  }
  /**
   * Returns the two factors whose lane-wise product is the square of x = (x0, x1): (x0 + x1, 2 * x0) and (x0 - x1, x1).
   */
  square(x: E): Pair<E>[] {
    const left = this.base.lazyAdd(this.duplicate(x, 0), this.swap(x));
    const right = this.base.shuffle([0, 3], this.base.lazySub(x, this.swap(x)), x);
    return [[left, this.base.carry(right)]];
  }
  sum(...products: readonly (readonly Pair<E>[])[]): E {
    return this.base.sumOfProducts(products.flat());
  }
}

type Body<E> = (f: LaneQuadratic<E>, ...operands: E[]) => E;

/**
 * Generates one kernel per entry of `bodies`. A kernel takes the address z of its result, followed by the addresses of
 * its operands. The kernel stores the result in reduced form.
 */
function kernels<E>(options: FieldOptions<E>, bodies: Readonly<Record<string, Body<E>>>): string[] {
  return Object.entries(bodies).map(([suffix, body]) => {
    // Every parameter of `body` after the first is an operand of the kernel.
    const parameters = Array.from({ length: body.length - 1 }, (_, i) => `x${i}`);
    return kernelFunction(`${options.name}_${suffix}`, ['z', ...parameters], options.target, options.pool, (ir) => {
      const f = new LaneQuadratic(ir, options);
      const operands = parameters.map((x) => f.base.load(x, 'reduced'));
      f.base.store('z', f.base.reduce(body(f, ...operands)), 'reduced');
    });
  });
}

/** Generates the Fq2 kernels, including the sums of products that Fq12 and the Miller loop steps use. */
export function laneQuadraticKernels<E>(options: FieldOptions<E>): string[] {
  return [
    ...kernels(options, {
      mul: (f, x, y) => f.sum(f.product(x, y)),
      sqr: (f, x) => f.sum(f.square(x)),
      add: (f, x, y) => f.base.lazyAdd(x, y),
      sub: (f, x, y) => f.base.lazySub(x, y),
      neg: (f, x) => f.base.neg(x),
      double: (f, x) => f.base.lazyAdd(x, x),
      conjugate: (f, x) => f.conjugate(x),
      xi: (f, x) => f.timesXi(x),
      // z = x * s, where s is an Fq element that is duplicated in both lanes.
      scale: (f, x, s) => f.base.mul(x, s),
      // Writes the norm of x, the sum of the squares of its real and imaginary parts, to both lanes of z.
      norm: (f, x) => f.sum([[x, x]], [[f.swap(x), f.swap(x)]]),
      // z = x * y + v * w + s * t
      dot3: (f, x, y, v, w, s, t) => f.sum(f.product(x, y), f.product(v, w), f.product(s, t)),
      // z = x * y - v * w
      det: (f, x, y, v, w) => f.sum(f.product(x, y), f.product(f.base.neg(v), w)),
      // z = a + x * y + v * w
      line: (f, a, x, y, v, w) => f.base.lazyAdd(f.sum(f.product(x, y), f.product(v, w)), a),
      // z = a - x * y
      subprod: (f, a, x, y) => f.base.lazySub(a, f.sum(f.product(x, y))),
      // z = a - b - c
      sub2: (f, a, b, c) => f.base.lazySub(f.base.lazySub(a, b), c),
      // z = a + b - 2 * c
      addsub2: (f, a, b, c) => f.plusTimes(f.base.lazyAdd(a, b), -2n, c),

      // The next two kernels are steps of cyclotomic squaring. `cyceven` computes z = 3 * (x^2 + xi * y^2) - 2 * a,
      // where xi = 9 + u. `cycodd` computes z = 6 * x * y + 2 * a.
      cyceven: (f, x, y, a) => {
        const s = f.sum(f.square(x), f.product(f.timesXi(y), y));
        return f.plusTimes(s, 2n, f.base.reduce(f.base.lazySub(s, a)));
      },
      cycodd: (f, x, y, a) => f.times(2n, f.base.reduce(f.plusTimes(a, 3n, f.sum(f.product(x, y))))),

      // These three kernels double the homogeneous G2 point (x, y, z), giving (X, Y, Z):
      // - `doublex`: X = 2 * xy * (b - 3 * e)
      // - `doubley`: Y = b^2 + 3 * e * (2 * b - e)
      // - `doublez`: Z = 4 * b * h
      // The inputs are xy = x * y, b = y^2, e = 3 * b' * z^2 and h = 2 * y * z, where b' is the constant of the curve
      // equation and is unrelated to the input b.
      doublex: (f, xy, b, e) => f.times(2n, f.sum(f.product(xy, f.base.carry(f.plusTimes(b, -3n, e))))),
      doubley: (f, b, e) =>
        f.sum(
          f.square(b),
          f.product(f.base.reduce(f.times(3n, e)), f.base.carry(f.base.lazySub(f.base.lazyAdd(b, b), e))),
        ),
      doublez: (f, b, h) => f.times(4n, f.sum(f.product(b, h))),
    }),
  ];
}

/** Generates the extra field kernels that Jacobian G1 arithmetic needs, with one point per lane. */
export function jacobianKernels<E>(options: FieldOptions<E>): string[] {
  type Sized = Readonly<Record<string, Size>>;
  const kernel = (suffix: string, sizes: Sized, body: (f: LaneQuadratic<E>, at: (x: string) => E) => E) => {
    const parameters = Object.keys(sizes);
    return kernelFunction(`${options.name}_${suffix}`, ['z', ...parameters], options.target, options.pool, (ir) => {
      const f = new LaneQuadratic(ir, options);
      const loaded = new Map(parameters.map((x) => [x, f.base.load(x, sizes[x] as Size)]));
      const output = f.base.reduce(body(f, (x) => loaded.get(x) as E));
      f.base.store('z', output, 'reduced');
    });
  };
  return [
    kernel('times4', { x: 'reduced', y: 'stored' }, (f, at) => f.times(4n, f.base.mul(at('x'), at('y')))),
    kernel('times2', { x: 'reduced', y: 'reduced' }, (f, at) => f.times(2n, f.base.mul(at('x'), at('y')))),
    kernel('sqr3', { x: 'reduced' }, (f, at) => f.times(3n, f.base.square(at('x')))),
    // z = x * (y - w) - 8 * s^2
    kernel('doubley', { x: 'reduced', y: 'reduced', w: 'reduced', s: 'stored' }, (f, at) => {
      const twice = f.base.reduce(f.times(2n, at('s')));
      return f.base.sumOfProducts([
        [at('x'), f.base.lazySub(at('y'), at('w'))],
        [f.times(-2n, twice), twice],
      ]);
    }),
    // z = x * y - w
    kernel('prodsub', { x: 'stored', y: 'stored', w: 'reduced' }, (f, at) =>
      f.base.lazySub(f.base.mul(at('x'), at('y')), at('w')),
    ),
    // z = x^2 - s - 2 * t
    kernel('addx', { x: 'reduced', s: 'stored', t: 'stored' }, (f, at) =>
      f.plusTimes(f.base.lazySub(f.base.square(at('x')), at('s')), -2n, at('t')),
    ),
    // z = x * (y - w) - s * t
    kernel('addy', { x: 'reduced', y: 'stored', w: 'reduced', s: 'stored', t: 'stored' }, (f, at) =>
      f.base.sumOfProducts([
        [at('x'), f.base.lazySub(at('y'), at('w'))],
        [f.base.neg(at('s')), at('t')],
      ]),
    ),
    kernel('redmul', { x: 'stored', y: 'stored' }, (f, at) => f.base.mul(at('x'), at('y'))),
    kernel('swap', { x: 'stored' }, (f, at) => f.swap(at('x'))),
  ];
}
