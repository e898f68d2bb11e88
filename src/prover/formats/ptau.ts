/**
 * Reads the headers of .ptau files, version 1: snarkjs's powers of tau over BN254.
 *
 * A file for 2^p rows holds a generator multiplied by tau^k (k < 2^(p+1) - 1 in G1, k < 2^p in G2), alpha * tau^k and
 * beta * tau^k. Preparation for phase 2 adds the same arrays in the Lagrange basis of every domain size, from 1 upwards.
 * The basis of size n therefore starts at point n - 1.
 */
import { type ErrorCode, type ErrorDetails, Q, readInteger, viewOf, ZkraftError } from '../../common/core/index.ts';
import { G1, type G1Point, type G2Point, isInG2 } from '../bn254/index.ts';
import { type BinaryFile, readRange } from './binary-file.ts';
import { type ContainerFormat, locateSections, prefixReader, requireSection } from './container.ts';
import { G1_BYTES, G2_BYTES, readG1Montgomery, readG2Montgomery, SCALAR_BYTES } from './field-bytes.ts';

/** The arrays that a setup reads, each with its section ID and the number of bytes that a domain of n points needs. */
const ARRAYS = {
  tauG1: [2, (n: number) => (2 * n - 1) * G1_BYTES],
  alphaTauG1: [4, () => G1_BYTES],
  betaTauG1: [5, () => G1_BYTES],
  betaG2: [6, () => G2_BYTES],
  // The key's H points are taken from the basis of size 2n.
  lagrangeG1: [12, (n: number) => (4 * n - 1) * G1_BYTES],
  lagrangeG2: [13, (n: number) => (2 * n - 1) * G2_BYTES],
  alphaLagrangeG1: [14, (n: number) => (2 * n - 1) * G1_BYTES],
  betaLagrangeG1: [15, (n: number) => (2 * n - 1) * G1_BYTES],
} as const;
export type PtauArray = keyof typeof ARRAYS;

const PTAU_FORMAT: ContainerFormat = {
  magic: 'ptau',
  version: 1,
  sections: { 1: 'header', ...Object.fromEntries(Object.entries(ARRAYS).map(([name, [id]]) => [id, name])) },
  code: 'ptau_invalid',
};

/** A .ptau file that suits a domain. This object is plain data and can be posted to threads. */
export interface PtauFile {
  readonly file: BinaryFile;
  /** The byte offset of each array. */
  readonly offsets: Readonly<Record<PtauArray, number>>;
  /** Number of points in `tauG1`. */
  readonly powers: number;
  readonly alpha1: G1Point;
  readonly beta1: G1Point;
  readonly beta2: G2Point;
}

/** Throws `code`. `reason` completes the sentence "the .ptau file ...". */
export function rejectPtau(reason: string, code: ErrorCode = 'ptau_invalid', details?: ErrorDetails): never {
  throw new ZkraftError(code, `the .ptau file ${reason}`, { field: 'ptau', details });
}

/**
 * Checks that a .ptau file is complete, uses BN254, has a contribution, is prepared for phase 2 and is large enough for
 * a domain of `domainSize` points. Throws `ptau_invalid` or `ptau_unsuitable`, which may recommend `suitable`.
 *
 * Files reach 288 GB, so this function reads only the headers and four points. It does not verify phase 1.
 */
export function openPtau(file: BinaryFile, domainSize: number, suitable: string): PtauFile {
  const unsuitable = (reason: ErrorDetails['reason'], problem: string): never =>
    rejectPtau(problem, 'ptau_unsuitable', { reason });
  const sections = locateSections(file, PTAU_FORMAT);
  const header = prefixReader(file, sections, 1, PTAU_FORMAT);
  if (header.u32() !== SCALAR_BYTES || readInteger(viewOf(header.take(SCALAR_BYTES)), 0) !== Q) {
    unsuitable('curve', `does not use the BN254 curve (bn128 in snarkjs); use a file such as ${suitable}`);
  }
  const power = header.u32();
  const needed = Math.log2(domainSize);
  if (power < needed) {
    unsuitable(
      'small',
      `has 2^${power} powers, but this circuit needs 2^${needed}; use a larger file, such as ${suitable}`,
    );
  }
  if (!sections.has(ARRAYS.lagrangeG1[0])) {
    unsuitable('unprepared', `is not prepared for phase 2; run snarkjs powersoftau prepare phase2, or use ${suitable}`);
  }
  const offsets = Object.fromEntries(
    Object.entries(ARRAYS).map(([name, [id, bytesFor]]) => {
      const { offset, length } = requireSection(sections, id, PTAU_FORMAT);
      if (length < bytesFor(domainSize)) rejectPtau(`has too few points in section ${id}; download it again`);
      return [name, offset];
    }),
  ) as PtauFile['offsets'];

  const viewAt = (offset: number, length: number): DataView => viewOf(readRange(file, { offset, length }));
  const damaged = (name: string): never => rejectPtau(`is damaged: its point ${name} is invalid; download it again`);
  const secret = (name: PtauArray, index: number): G1Point => {
    const point = readG1Montgomery(viewAt(offsets[name] + index * G1_BYTES, G1_BYTES), 0);
    if (!point || !G1.isOnCurve(point)) return damaged(`${name}[${index}]`);
    if (G1.equals(point, G1.generator)) {
      rejectPtau(`has no contribution, so anyone could forge proofs; use a public file, such as ${suitable}`);
    }
    return point;
  };
  secret('tauG1', 1);
  const alpha1 = secret('alphaTauG1', 0);
  const beta1 = secret('betaTauG1', 0);
  const beta2 = readG2Montgomery(viewAt(offsets.betaG2, G2_BYTES), 0);
  if (!beta2 || !isInG2(beta2)) return damaged('betaG2');
  const powers = Math.floor(requireSection(sections, ARRAYS.tauG1[0], PTAU_FORMAT).length / G1_BYTES);
  return { file, offsets, powers, alpha1, beta1, beta2 };
}
