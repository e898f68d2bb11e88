/**
 * NTT tables for one domain, and the dispatches that interpolate vectors, scale the coefficients and evaluate the
 * resulting polynomials.
 */
import { Fr, rootOfUnity } from '../../../bn254/index.ts';
import { wordsOf } from '../device/elements.ts';
import { type Gpu, type Kernel, submitBounded, type Work } from '../device/index.ts';
import type { Limbs } from '../wgsl/index.ts';
import { passNumbers, tableShader, transformPasses, transformShader } from '../wgsl/ntt.ts';

/**
 * The output of the transform. The input is a polynomial a(X), given by its values on a domain of n points.
 * - `odd`: the values of a(X) at the odd-indexed points of the domain of size 2n.
 * - `derivative`: the values of X * a'(X) / n on the original domain, where a' is the derivative of a.
 */
export type TransformKind = 'odd' | 'derivative';

export class Transforms {
  readonly domainBits: number;
  readonly #kernel: Kernel;
  readonly #tables: readonly GPUBuffer[];

  /** Builds the NTT tables for a domain of `size` points. `size` must be a power of two and at least 2. */
  static async create(gpu: Gpu, limbs: Limbs, size: number, move: TransformKind): Promise<Transforms> {
    const domainBits = Math.log2(size);
    if (!Number.isInteger(domainBits) || domainBits < 1)
      throw new RangeError(`the domain size must be a power of two of at least 2, not ${size}`);
    const [kernel, tables] = await Promise.all([gpu.kernel(transformShader(limbs)), gpu.kernel(tableShader(limbs))]);
    const n = BigInt(size);
    const { factor } = limbs;
    const stored = (value: bigint): bigint => Fr.mul(value, factor % Fr.modulus);
    const powers = (base: bigint, start: bigint): bigint[] => [
      ...Array.from({ length: domainBits }, (_, k) => stored(Fr.pow(base, 1n << BigInt(k)))),
      stored(start),
    ];
    const created = [
      { length: size / 2, constants: powers(rootOfUnity(size), 1n), reversed: 0, linear: 0 },
      move === 'odd'
        ? { length: size, constants: powers(rootOfUnity(2 * size), Fr.inverse(n)), reversed: 1, linear: 0 }
        : // Apply the Montgomery factor twice: the shader's Montgomery multiplication by a plain integer index removes one factor, and the result must keep the other.
          { length: size, constants: [stored(stored(Fr.inverse(n * n)))], reversed: 1, linear: 1 },
    ].map(({ length, constants, reversed, linear }) => {
      const from = gpu.buffer(wordsOf([...constants, ...new Array(domainBits + 1 - constants.length).fill(0n)]));
      const to = gpu.buffer(32 * length);
      const work: Work = {
        kernel: tables,
        buffers: [from, to],
        threads: length,
        numbers: [domainBits, reversed, linear],
        productsAt: () => domainBits,
      };
      return { from, to, work };
    });
    await submitBounded(
      gpu,
      created.map(({ work }) => work),
    );
    for (const { from } of created) from.destroy();
    return new Transforms(
      kernel,
      domainBits,
      created.map(({ to }) => to),
    );
  }

  private constructor(kernel: Kernel, domainBits: number, tables: readonly GPUBuffer[]) {
    this.#kernel = kernel;
    this.domainBits = domainBits;
    this.#tables = tables;
  }

  /**
   * Returns the dispatches that transform the first `count` vectors of the buffer `vectors` in place. Within each
   * vector, output i ends up at index -i modulo the domain size.
   */
  dispatches(vectors: GPUBuffer, count: number): Work[] {
    return transformPasses(this.domainBits).map((pass) => {
      const { numbers, threads, steps } = passNumbers(pass, this.domainBits, count * 2 ** this.domainBits);
      return { kernel: this.#kernel, buffers: [vectors, ...this.#tables], threads, numbers, productsAt: () => steps };
    });
  }

  destroy(): void {
    for (const table of this.#tables) table.destroy();
  }
}
