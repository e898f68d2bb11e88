/**
 * Generates a Groth16 key directly from an r1cs file, without a powers-of-tau ceremony (eprint 2016/260, section 3.2).
 *
 * The result is a standard zkey with one additional section (see `FoldedPoints`) that other provers ignore. The party
 * that runs the setup could keep the trapdoor and forge proofs, so the manifest marks the key `single-party`.
 * `snarkjs zkey verify` cannot check the key, because there is no ptau file.
 */
import { createHash, randomBytes as systemRandomBytes } from 'node:crypto';
import { invariant, viewOf } from '../../common/core/index.ts';
import {
  G1_BYTES,
  G2_BYTES,
  readG1Montgomery,
  readG2Montgomery,
  type VerificationKey,
  writeZkey,
} from '../formats/index.ts';
import type { KernelModule } from '../kernels/index.ts';
import { selectKernels } from '../node/index.ts';
import { allowedThreads } from '../threads/thread-count.ts';
import { KeyArithmetic, type PreparedKey } from './arithmetic.ts';
import type { RandomBytes } from './trapdoor.ts';

export interface SetupProgress {
  readonly stage: 'scalars' | 'points' | 'key';
  /** Number of points computed so far, out of `total`. */
  readonly done: number;
  readonly total: number;
}

export interface SinglePartyOptions {
  /** If this signal is aborted, the setup terminates its threads and rejects with `cancelled`. */
  readonly signal?: AbortSignal;
  readonly onProgress?: (progress: SetupProgress) => void;
  /**
   * Number of threads, from 0 to 256. With 0, the calling thread does the work. Default: the number of available CPUs,
   * but at most 8.
   */
  readonly threads?: number;
  /**
   * Kernel module to use. Default: the result of `selectKernels`. That selection may set process-wide V8 flags, so a
   * caller in a worker thread should pass a module that was selected on the main thread.
   */
  readonly kernel?: KernelModule;
  /** Source of the trapdoor, for tests only. Default: `crypto.randomBytes`. */
  readonly randomBytes?: RandomBytes;
}

export interface SetupResult {
  readonly zkey: Uint8Array;
  readonly verificationKey: VerificationKey;
}

/**
 * Generates a .zkey file and its verification key from the bytes of an .r1cs file. Rejects with `r1cs_invalid`
 * (the circuit is malformed or too large), `overloaded` (out of memory), `invalid_input` (invalid `threads` option),
 * `backend_unavailable` (no kernel module can run), `prover_crashed` or `cancelled`.
 */
export async function singlePartySetup(r1cs: Uint8Array, options: SinglePartyOptions = {}): Promise<SetupResult> {
  const { signal, randomBytes = systemRandomBytes } = options;
  const onProgress = (progress: SetupProgress): void => {
    // The result of a call that finished just before an abort can arrive after the abort.
    if (!signal?.aborted) options.onProgress?.(progress);
  };
  const threads = options.threads ?? Math.min(allowedThreads(), 8);
  const kernel = options.kernel ?? (await selectKernels()).kernel;
  await using arithmetic = await KeyArithmetic.create(kernel, threads, signal);
  arithmetic.drawTrapdoor(randomBytes);
  onProgress({ stage: 'scalars', done: 0, total: 0 });
  const prepared = await arithmetic.prepare(r1cs);
  const points = await multiplyAll(arithmetic, prepared, onProgress);
  const zkey = assembleKey(r1cs, prepared, points);
  onProgress({ stage: 'key', done: points.total, total: points.total });
  return { zkey, verificationKey: await arithmetic.verificationKey(zkey) };
}

interface Points {
  readonly g1: Uint8Array;
  readonly g2: Uint8Array;
  readonly total: number;
}

/**
 * Computes all points of the key in parallel calls. The slower G2 calls go first, so that the threads finish at about the
 * same time.
 */
async function multiplyAll(
  arithmetic: KeyArithmetic,
  { counts }: PreparedKey,
  onProgress: (progress: SetupProgress) => void,
): Promise<Points> {
  const sizes = { g1: G1_BYTES, g2: G2_BYTES };
  const out = { g1: new Uint8Array(counts.g1 * G1_BYTES), g2: new Uint8Array(counts.g2 * G2_BYTES) };
  const total = counts.g1 + counts.g2;
  let done = 0;
  const slices = (['g2', 'g1'] as const).flatMap((group) => {
    const slice = arithmetic.slicePoints[group];
    return Array.from({ length: Math.ceil(counts[group] / slice) }, async (_, i) => {
      const from = i * slice;
      const to = Math.min(from + slice, counts[group]);
      out[group].set(await arithmetic.multiply(group, from, to), from * sizes[group]);
      done += to - from;
      onProgress({ stage: 'points', done, total });
    });
  });
  await Promise.all(slices);
  return { ...out, total };
}

/** Splits the G1 and G2 points into sections, in the order described at `KeyCounts`, and writes the zkey. */
export function assembleKey(r1cs: Uint8Array, prepared: PreparedKey, points: Omit<Points, 'total'>): Uint8Array {
  const { wires, publics, domainSize, rows, coefficients } = prepared;
  const pointReader = (bytes: Uint8Array, size: number) => {
    let at = 0;
    return {
      take: (count: number): Uint8Array => {
        at += count * size;
        return bytes.subarray(at - count * size, at);
      },
      end: () =>
        invariant(at === bytes.length, 'the number of generated points must match the layout of the proving key'),
    };
  };
  const g1 = pointReader(points.g1, G1_BYTES);
  const g2 = pointReader(points.g2, G2_BYTES);
  const oneG1 = () => readG1Montgomery(viewOf(g1.take(1)), 0) ?? null;
  const oneG2 = () => readG2Montgomery(viewOf(g2.take(1)), 0) ?? null;
  const alpha1 = oneG1();
  const beta1 = oneG1();
  const delta1 = oneG1();
  const deltaBytes = points.g1.subarray(2 * G1_BYTES, 3 * G1_BYTES);
  const beta2 = oneG2();
  const gamma2 = oneG2();
  const delta2 = oneG2();
  const sections = {
    ic: g1.take(publics + 1),
    a: g1.take(wires),
    b1: g1.take(wires),
    c: g1.take(wires - publics - 1),
    h: g1.take(domainSize),
    b2: g2.take(wires),
    coefficients,
    // The circuit digest, followed by the number of phase 2 contributions, which is 0.
    contributions: Buffer.concat([circuitDigest(r1cs), new Uint8Array(4)]),
    folded: Buffer.concat([deltaBytes, g1.take(wires + rows)]),
  };
  g1.end();
  g2.end();
  return writeZkey({ header: { wires, publics, domainSize, alpha1, beta1, beta2, gamma2, delta1, delta2 }, sections });
}

/** Computes a 64-byte circuit identifier, which takes the place of snarkjs's circuit hash in the .zkey file. */
function circuitDigest(r1cs: Uint8Array): Uint8Array {
  return createHash('blake2b512').update('zkraft single-party set-up v1\0').update(r1cs).digest();
}
