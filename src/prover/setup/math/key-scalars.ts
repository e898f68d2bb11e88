/**
 * Computes the scalars of a proving key on the kernels, by evaluating the quadratic arithmetic program (QAP) at the
 * secret point tau. Each point of the key is a group generator multiplied by one of these scalars.
 *
 * `KeyCounts` describes the order of the scalars, and `qapScalars` is the BigInt equivalent. The computation needs
 * exclusive use of the kernel memory and grows that memory as necessary. The caller must wipe the memory afterwards,
 * because the setup's secrets (the trapdoor) remain there. Secrets are never converted to BigInts, which cannot be
 * wiped.
 */
import { invariant } from '../../../common/core/index.ts';
import { Fr, rootOfUnity } from '../../bn254/index.ts';
import { type R1cs, SCALAR_BYTES, usedRows } from '../../formats/index.ts';
import { FIELD_CELL_STRIDE, type Kernels, RESERVED_BYTES, WORDS_BYTES } from '../../kernels/index.ts';
import { MemoryRegions, wipeMemory } from '../../kernels/memory-regions.ts';
import { writePack } from '../../polynomials/kernel-memory.ts';
import { type Column, type Columns, ColumnsBuilder, columnBytes, evaluateColumn, wireLayout } from './columns.ts';
import { type Coset, LAGRANGE_WORK_PACKS, lagrangePacks, writeLagrange } from './lagrange.ts';

/** Maximum number of bytes of kernel memory that `computeKeyScalars` may allocate. */
const MEMORY_BYTES_MAX = 3 * 1024 ** 3;

/** Names of the setup's secret scalars (the trapdoor), in storage order. Each scalar is 32 little-endian bytes. */
export const TRAPDOOR_FIELDS = ['tau', 'alpha', 'beta', 'gamma', 'delta'] as const;
export type TrapdoorField = (typeof TRAPDOOR_FIELDS)[number];

export interface KeyCounts {
  /** Number of G1 points, in the order alpha, beta, delta, IC, A, B1, C, H, folded C, folded H. */
  readonly g1: number;
  /** Number of G2 points, in the order beta, gamma, delta, B2. */
  readonly g2: number;
}

export function keyCounts(r1cs: Pick<R1cs, 'wires' | 'constraints' | 'publics'>, domainSize: number): KeyCounts {
  // The sections A, B1 and folded C each have one point per wire. IC and C together also have one point per wire.
  return { g1: 3 + 4 * r1cs.wires + domainSize + usedRows(r1cs), g2: 3 + r1cs.wires };
}

export interface KeyCircuit {
  readonly r1cs: R1cs;
  readonly domainSize: number;
  /**
   * The key's coefficient section: an entry count, then the entries of the matrices A and B, including the rows that
   * the setup appends for the public wires.
   */
  readonly coefficients: Uint8Array;
}

/** Output buffers for 32-byte little-endian scalars, in the order described in `KeyCounts`. */
export interface KeyScalars {
  readonly g1: Uint8Array;
  readonly g2: Uint8Array;
}

/**
 * Computes the scalar of every point of the circuit's proving key, and writes the scalars to `out`. `trapdoor` holds
 * the setup's secrets in the order of TRAPDOOR_FIELDS. Throws `overloaded` if there is not enough memory.
 */
export function computeKeyScalars(kernels: Kernels, circuit: KeyCircuit, trapdoor: Uint8Array, out: KeyScalars): void {
  const counts = keyCounts(circuit.r1cs, circuit.domainSize);
  invariant(
    out.g1.length === counts.g1 * SCALAR_BYTES && out.g2.length === counts.g2 * SCALAR_BYTES,
    'the output buffers must hold exactly one scalar per point of the proving key',
  );
  new KeyScalarBuilder(kernels, circuit, trapdoor).write(out);
}

class KeyScalarBuilder {
  readonly #kernels: Kernels;
  readonly #circuit: KeyCircuit;
  readonly #regions: MemoryRegions;
  readonly #trapdoor: Uint8Array;
  readonly #secrets: Readonly<Record<TrapdoorField, number>>;
  readonly #work: number;
  /** Address of a staging buffer for 32-byte values, sized for the longest vector rounded up to full packs. */
  readonly #words: number;
  #cells: number | undefined;

  constructor(kernels: Kernels, circuit: KeyCircuit, trapdoor: Uint8Array) {
    this.#kernels = kernels;
    this.#circuit = circuit;
    this.#trapdoor = trapdoor;
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, MEMORY_BYTES_MAX);
    this.#work = this.#packs(LAGRANGE_WORK_PACKS);
    const longest = Math.max(circuit.r1cs.wires, circuit.domainSize, TRAPDOOR_FIELDS.length) + kernels.lanes;
    this.#words = this.#allocate(longest * WORDS_BYTES);
    this.#bytes.set(trapdoor, this.#words);
    const secret = (field: TrapdoorField): number => {
      const pack = this.#packs(1);
      const at = this.#words + TRAPDOOR_FIELDS.indexOf(field) * WORDS_BYTES;
      kernels.exports.fr_read(pack, at, 0, kernels.element('fr_plain'));
      return pack;
    };
    this.#secrets = {
      tau: secret('tau'),
      alpha: secret('alpha'),
      beta: secret('beta'),
      gamma: secret('gamma'),
      delta: secret('delta'),
    };
  }

  write({ g1, g2 }: KeyScalars): void {
    const { r1cs, domainSize } = this.#circuit;
    const { wires, publics } = r1cs;
    const to1 = appender(g1);
    const to2 = appender(g2);
    for (const field of ['alpha', 'beta', 'delta'] as const) to1(this.#plain(field));
    for (const field of ['beta', 'gamma', 'delta'] as const) to2(this.#plain(field));

    const lagrange = this.#lagrange();
    const program = this.#program();
    const columns = {
      a: this.#column(program, 'a', lagrange),
      b: this.#column(program, 'b', lagrange),
      c: this.#column(program, 'c', lagrange),
    };
    const ofWires = (array: number): Uint8Array => this.#wordsOf(array, wires);
    const combined = this.#combine(columns);
    const scaled = this.#allocate(columnBytes(this.#kernels, wires));
    this.#scale(scaled, combined, this.#inverse('gamma'));
    to1(ofWires(scaled).subarray(0, (publics + 1) * WORDS_BYTES));
    to1(ofWires(columns.a));
    const b = ofWires(columns.b);
    to1(b);
    to2(b);
    const inverseDelta = this.#inverse('delta');
    this.#scale(scaled, combined, inverseDelta);
    to1(ofWires(scaled).subarray((publics + 1) * WORDS_BYTES));

    // Compute the scalars of the H points. As in snarkjs, these scalars use the Lagrange basis at the odd-indexed
    // points of the domain of size 2n, where n is `domainSize`. The vanishing polynomial of that domain is X^(2n) - 1.
    const odd: Coset = { size: domainSize, shift: rootOfUnity(2 * domainSize) };
    const h = this.#packs(lagrangePacks(odd, this.#kernels.lanes));
    const scale = this.#vanishing(2 * domainSize);
    this.#kernels.exports.fr_mul(scale, scale, inverseDelta);
    writeLagrange(this.#kernels, odd, this.#secrets.tau, scale, h, this.#work);
    to1(this.#wordsOf(h, domainSize));

    // Compute the scalars of the folded points (see docs/design/kernels.md). The H scalars are computed first, but the
    // output lists the C scalars first.
    const rows = this.#foldRows(lagrange, inverseDelta, h);
    const products = this.#column(program, 'c', lagrange);
    this.#scale(scaled, products, inverseDelta);
    to1(ofWires(scaled).subarray(0, (publics + 1) * WORDS_BYTES));
    this.#add(products, products, combined);
    this.#scale(scaled, products, inverseDelta);
    to1(ofWires(scaled).subarray((publics + 1) * WORDS_BYTES));
    to1(this.#wordsOf(rows, usedRows(r1cs)));
  }

  /**
   * Evaluates the Lagrange polynomial of each domain point at the secret tau, and returns the address of the results.
   */
  #lagrange(): number {
    const domain: Coset = { size: this.#circuit.domainSize, shift: 1n };
    const values = this.#packs(lagrangePacks(domain, this.#kernels.lanes));
    writeLagrange(this.#kernels, domain, this.#secrets.tau, this.#vanishing(domain.size), values, this.#work);
    return values;
  }

  #program(): Columns {
    const { r1cs, domainSize, coefficients } = this.#circuit;
    const builder = new ColumnsBuilder(this.#kernels, r1cs, domainSize, coefficients.subarray(4));
    return builder.write(this.#kernels, this.#allocate(builder.bytes), this.#work);
  }

  /**
   * Multiplies the transpose of the constraint matrix A, B or C (selected by `column`) by the vector at address
   * `values`, which has one element per domain point. Returns the address of the result, which has one element per
   * wire.
   */
  #column(program: Columns, column: Column, values: number): number {
    const { r1cs, domainSize } = this.#circuit;
    const { exports: kernel, lanes, packBytes, memory } = this.#kernels;
    this.#cells ??= this.#allocate((domainSize + lanes) * FIELD_CELL_STRIDE);
    for (let i = 0; i * lanes < domainSize; i++) {
      kernel.fr_spread(this.#cells + i * lanes * FIELD_CELL_STRIDE, values + i * packBytes);
    }
    // Append a zero element to the vector. Short matrix rows are padded with terms that refer to this element.
    wipeMemory(memory, this.#cells + domainSize * FIELD_CELL_STRIDE, FIELD_CELL_STRIDE);
    const target = this.#allocate(columnBytes(this.#kernels, r1cs.wires));
    evaluateColumn(this.#kernels, program, column, this.#cells, target, this.#work);
    return target;
  }

  /**
   * Computes the per-row values for the key's folded points. Let L_i be the Lagrange values at address `lagrange`, n
   * the domain size, and Z = tau^n - 1. `inverseDelta` is the address of 1 / delta.
   *
   * Writes the folded H scalars L_i * Z / delta at address `target`, and returns `target`. Overwrites each L_i with
   * L_i * (L_i - 1 - Z * (n - 1) / n), the row's weight in the folded C scalars.
   */
  #foldRows(lagrange: number, inverseDelta: number, target: number): number {
    const { exports: kernel, lanes, packBytes } = this.#kernels;
    const { domainSize } = this.#circuit;
    const factor = this.#packs(1);
    const subtrahend = this.#vanishing(domainSize);
    writePack(this.#kernels, factor, [BigInt(domainSize)], this.#work);
    kernel.fr_mul(factor, factor, subtrahend);
    kernel.fr_mul(factor, factor, inverseDelta);
    writePack(this.#kernels, this.#work, [BigInt(domainSize - 1)], this.#work + packBytes);
    kernel.fr_mul(subtrahend, subtrahend, this.#work);
    kernel.fr_add(subtrahend, subtrahend, this.#kernels.element('fr_one'));
    for (let i = 0; i * lanes < domainSize; i++) {
      const value = lagrange + i * packBytes;
      kernel.fr_mul(target + i * packBytes, value, factor);
      kernel.fr_sub(this.#work, value, subtrahend);
      kernel.fr_mul(value, value, this.#work);
    }
    return target;
  }

  #add(target: number, a: number, b: number): void {
    const { exports: kernel, packBytes } = this.#kernels;
    const end = this.#wirePacks * packBytes;
    for (let at = 0; at < end; at += packBytes) kernel.fr_add(target + at, a + at, b + at);
  }

  /**
   * Computes beta * a + alpha * b + c for each wire, from the arrays at addresses `a`, `b` and `c` and the trapdoor's
   * alpha and beta. Stores the results in the array at `c` and returns that address.
   */
  #combine({ a, b, c }: Readonly<Record<Column, number>>): number {
    const { exports: kernel, packBytes } = this.#kernels;
    const { alpha, beta } = this.#secrets;
    const first = this.#work;
    const second = this.#work + packBytes;
    const end = this.#wirePacks * packBytes;
    for (let at = 0; at < end; at += packBytes) {
      kernel.fr_mul(first, a + at, beta);
      kernel.fr_mul(second, b + at, alpha);
      kernel.fr_add(first, first, second);
      kernel.fr_add(c + at, c + at, first);
    }
    return c;
  }

  #scale(target: number, source: number, factor: number): void {
    const { exports: kernel, packBytes } = this.#kernels;
    const end = this.#wirePacks * packBytes;
    for (let at = 0; at < end; at += packBytes) kernel.fr_mul(target + at, source + at, factor);
  }

  /** Returns the address of a new pack with (tau^size - 1) / size. `size` must be a power of two. */
  #vanishing(size: number): number {
    const { exports: kernel, packBytes } = this.#kernels;
    const result = this.#packs(1);
    kernel.fr_mul(result, this.#secrets.tau, this.#kernels.element('fr_one'));
    for (let i = 1; i < size; i *= 2) kernel.fr_sqr(result, result);
    kernel.fr_sub(result, result, this.#kernels.element('fr_one'));
    writePack(this.#kernels, this.#work, [Fr.inverse(BigInt(size))], this.#work + packBytes);
    kernel.fr_mul(result, result, this.#work);
    return result;
  }

  #inverse(field: TrapdoorField): number {
    const result = this.#packs(1);
    this.#kernels.exports.fr_inverse(result, this.#secrets[field], this.#work);
    return result;
  }

  #plain(field: TrapdoorField): Uint8Array {
    const at = TRAPDOOR_FIELDS.indexOf(field) * SCALAR_BYTES;
    return this.#trapdoor.subarray(at, at + SCALAR_BYTES);
  }

  /**
   * Returns the first `n` field elements of the packs at address `array` as canonical 32-byte values. The next call
   * overwrites the returned bytes.
   */
  #wordsOf(array: number, n: number): Uint8Array {
    const { exports: kernel, lanes, packBytes } = this.#kernels;
    for (let i = 0; i * lanes < n; i++) {
      kernel.fr_write(this.#words + i * lanes * WORDS_BYTES, WORDS_BYTES, array + i * packBytes);
    }
    return this.#bytes.subarray(this.#words, this.#words + n * WORDS_BYTES);
  }

  get #wirePacks(): number {
    return wireLayout(this.#kernels, this.#circuit.r1cs.wires).rows;
  }

  get #bytes(): Uint8Array {
    return new Uint8Array(this.#kernels.memory.buffer);
  }

  #packs(count: number): number {
    return this.#allocate(count * this.#kernels.packBytes);
  }

  #allocate(bytes: number): number {
    return this.#regions.allocate(bytes).at;
  }
}

/** Returns a function that appends byte arrays to `into`. */
function appender(into: Uint8Array): (bytes: Uint8Array) => void {
  let at = 0;
  return (bytes) => {
    into.set(bytes, at);
    at += bytes.length;
  };
}
