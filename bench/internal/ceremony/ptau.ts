/**
 * Writes prepared powers-of-tau files whose secrets are known, for benchmarks and tests. **Anyone can forge proofs for
 * a key that is made from such a file.**
 *
 * Knowing the secrets makes each point one multiplication of a generator, where a real file needs FFTs of points. The
 * file has the layout of a real one, but only the points that the keys of one domain size need. The others are zero.
 */
import { open } from 'node:fs/promises';
import { Q, viewOf, writeInteger } from '../../../src/common/index.ts';
import { batchInverse, Fr, rootOfUnity } from '../../../src/prover/bn254/index.ts';
import { G1_BYTES, G2_BYTES, SCALAR_BYTES } from '../../../src/prover/formats/index.ts';
import { createKernelMemory, instantiateKernels } from '../../../src/prover/kernels/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import {
  buildFixedBase,
  fixedBaseBytes,
  multiplyFixedBase,
  multiplyWorkBytes,
  planFixedBase,
  SLICE_PRODUCTS_MAX,
} from '../../../src/prover/setup/math/index.ts';

export type PtauSecrets = Readonly<Record<'tau' | 'alpha' | 'beta', bigint>>;

export const PTAU_SECRETS: PtauSecrets = { tau: Fr.pow(7n, 1001n), alpha: Fr.pow(7n, 2003n), beta: Fr.pow(7n, 3007n) };

export interface PtauOptions {
  /** The only domain size that the file is good for, a power of two. */
  readonly domainSize: number;
  /** The largest domain size that the file claims to support. The default is `domainSize`. */
  readonly capacity?: number;
  readonly secrets?: PtauSecrets;
  readonly signal?: AbortSignal;
}

type Group = 'g1' | 'g2';
/** The scalars of consecutive points, in slices of at most SLICE_PRODUCTS_MAX. */
type Scalars = Iterable<readonly bigint[]>;

const POINT_BYTES = { g1: G1_BYTES, g2: G2_BYTES };
const MIB = 2 ** 20;
const PAGE_BYTES = 2 ** 16;

/** Writes the file in constant memory. Rejects with the signal's reason, and then leaves a partial file. */
export async function writePtau(path: string, options: PtauOptions): Promise<void> {
  const { domainSize: n, capacity = n, secrets: { tau, alpha, beta } = PTAU_SECRETS, signal } = options;
  const multiply = await generatorMultiplier(n);
  const file = await open(path, 'w');
  let end = 0;
  const append = async (bytes: Uint8Array): Promise<void> => {
    end += (await file.write(bytes, 0, bytes.length, end)).bytesWritten;
  };
  /** Appends a section of `count` points, of which only `runs` are written, starting at the index `first`. */
  async function appendPoints(id: number, group: Group, count: number, first: number, ...runs: Scalars[]) {
    await append(words(id, (count * POINT_BYTES[group]) % 2 ** 32, (count * POINT_BYTES[group]) / 2 ** 32));
    const sectionEnd = end + count * POINT_BYTES[group];
    end += first * POINT_BYTES[group];
    for (const run of runs) {
      for (const scalars of run) {
        signal?.throwIfAborted();
        await append(multiply(group, scalars));
      }
    }
    end = sectionEnd;
  }
  try {
    const modulus = new Uint8Array(SCALAR_BYTES);
    writeInteger(viewOf(modulus), 0, Q);
    const power = Math.log2(capacity);
    await append(Buffer.concat([Buffer.from('ptau'), words(1, 11)]));
    await append(Buffer.concat([words(1, 12 + SCALAR_BYTES, 0, SCALAR_BYTES), modulus, words(power, power)]));
    await appendPoints(2, 'g1', 2 * capacity - 1, 0, powers(tau, Math.min(2 * n, 2 * capacity - 1)));
    await appendPoints(3, 'g2', capacity, 0, [[1n, tau]]);
    await appendPoints(4, 'g1', capacity, 0, [[alpha]]);
    await appendPoints(5, 'g1', capacity, 0, [[beta]]);
    await appendPoints(6, 'g2', 1, 0, [[beta]]);
    // An empty list of contributions.
    await append(words(7, 4, 0, 0));
    // These sections hold the Lagrange bases of the sizes 1, 2, 4 and so on, so the basis of size n starts at n - 1.
    const doubled = lagrangeBasis(2 * n, tau, 1n, n === capacity);
    await appendPoints(12, 'g1', 4 * capacity - 1, n - 1, lagrangeBasis(n, tau, 1n), doubled);
    await appendPoints(13, 'g2', 2 * capacity - 1, n - 1, lagrangeBasis(n, tau, 1n));
    await appendPoints(14, 'g1', 2 * capacity - 1, n - 1, lagrangeBasis(n, tau, alpha));
    await appendPoints(15, 'g1', 2 * capacity - 1, n - 1, lagrangeBasis(n, tau, beta));
    await file.truncate(end);
  } finally {
    await file.close();
  }
}

/** Encodes unsigned 32-bit integers, little-endian. */
const words = (...values: number[]): Uint8Array => new Uint8Array(Uint32Array.from(values).buffer);

/** Yields x^0 to x^(count - 1). */
function* powers(x: bigint, count: number): Scalars {
  for (let done = 0, next = 1n; done < count; done += SLICE_PRODUCTS_MAX) {
    yield Array.from({ length: Math.min(SLICE_PRODUCTS_MAX, count - done) }, () => {
      const current = next;
      next = Fr.mul(next, x);
      return current;
    });
  }
}

/**
 * Yields factor * L_i(tau), where L_i(tau) = w^i * (tau^size - 1) / (size * (tau - w^i)). A file has no point for the
 * highest power of its largest basis, so that basis (`isLargest`) lacks the term w^i * tau^(size - 1) / size.
 */
function* lagrangeBasis(size: number, tau: bigint, factor: bigint, isLargest = false): Scalars {
  const scale = Fr.mul(factor, Fr.inverse(BigInt(size)));
  const vanishing = Fr.mul(scale, Fr.sub(Fr.pow(tau, BigInt(size)), 1n));
  const missing = isLargest ? Fr.mul(scale, Fr.pow(tau, BigInt(size - 1))) : 0n;
  for (const roots of powers(rootOfUnity(size), size)) {
    const differences = roots.map((root) => Fr.sub(tau, root));
    yield batchInverse(Fr, differences).map((inverse, i) =>
      Fr.mul(roots[i] as bigint, Fr.sub(Fr.mul(vanishing, inverse), missing)),
    );
  }
}

/** Returns a function that multiplies a generator by each scalar, and returns the points in the file's encoding. */
async function generatorMultiplier(domainSize: number) {
  const { kernel } = await selectKernels();
  const kernels = await instantiateKernels(kernel, createKernelMemory((128 * MIB) / PAGE_BYTES));
  const after = (at: number, bytes: number): number => at + MIB * Math.ceil(bytes / MIB);
  const [g1, g2] = [planFixedBase('g1', 7 * domainSize), planFixedBase('g2', domainSize)];
  const [scalarsAt, workAt] = [MIB, 2 * MIB];
  const g1At = after(workAt, multiplyWorkBytes(kernels));
  const g2At = after(g1At, fixedBaseBytes(kernels, g1));
  const tables = { g1: buildFixedBase(kernels, g1, g1At), g2: buildFixedBase(kernels, g2, g2At) };
  const view = new DataView(kernels.memory.buffer, scalarsAt);
  return (group: Group, scalars: readonly bigint[]): Uint8Array => {
    for (const [i, scalar] of scalars.entries()) writeInteger(view, i * SCALAR_BYTES, scalar);
    return multiplyFixedBase(kernels, tables[group], scalarsAt, scalars.length, workAt);
  };
}
