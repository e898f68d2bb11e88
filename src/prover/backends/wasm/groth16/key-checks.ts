/** The checks of a proving key that need the kernels, besides those of `readPoints`. Node and browsers share them. */
import { ZkraftError } from '../../../../common/core/index.ts';
import type { G2Point } from '../../../bn254/index.ts';
import {
  COEFFICIENT_BYTES,
  readChunks,
  rejectPoint,
  type VerificationKey,
  type ZkeyFile,
} from '../../../formats/index.ts';
import type { Kernels } from '../../../kernels/index.ts';
import { isSourceInSubgroup, type PointSource } from '../../../msm/index.ts';
import { multiplyOnTwist, multiplyPointBytes } from '../../../pairing/multiply-point.ts';
import type { Verifier } from '../../../pairing/verifier.ts';
import type { RowCounts } from '../../../polynomials/sparse-rows.ts';
import { QuotientBuilder } from '../quotient.ts';
import { pointSource } from './circuit.ts';

/** Number of coefficient entries per read from the file. */
const CHUNK_ENTRIES = 4096;

/** Throws `key_refused` unless the header's G1 and G2 points for beta encode the same scalar, and likewise for delta. */
export function requireMatchingHeader(
  verifier: Verifier,
  { header }: ZkeyFile,
  verificationKey: VerificationKey,
): void {
  for (const name of ['beta', 'delta'] as const) {
    if (!verifier.matchesKeyPoint(verificationKey, name, header[`${name}1`])) {
      rejectPoint(`${name}2`, `does not match ${name}1`, 'key_refused');
    }
  }
}

/**
 * Throws `key_refused` unless the points of a slice of `fullCheckSources` are on their curve and in its subgroup.
 * `workAt` is the address of `sourceCheckBytes` bytes.
 */
export function checkPoints(kernels: Kernels, verifier: Verifier, source: PointSource, workAt: number): void {
  const multiply = (point: G2Point, scalar: bigint): G2Point =>
    verifier.withSecretScratch(multiplyPointBytes, (own, at) => multiplyOnTwist(own, point, scalar, at));
  // The subgroup test is batched, so it cannot identify the offending point.
  if (!isSourceInSubgroup(kernels, source, workAt, multiply))
    rejectPoint(source.name, 'has points outside the subgroup of order r', 'key_refused');
}

/** Validates the coefficients, and returns the builder of the quotient tables. Throws `zkey_invalid`. */
export function quotientBuilder(kernels: Kernels, key: ZkeyFile, counts?: RowCounts): QuotientBuilder {
  const { offset, length } = key.ranges.coefficients;
  // The section starts with a 4-byte entry count.
  const chunks = () =>
    readChunks(key.file, { offset: offset + 4, length: length - 4 }, CHUNK_ENTRIES * COEFFICIENT_BYTES);
  const builder = new QuotientBuilder(kernels, key.header, chunks, { folded: key.isFolded, counts });
  const rows = pointSource(key, 'h').to;
  if (key.isFolded && builder.rowsEnd > rows) {
    const message = `invalid .zkey file: its folded points cover ${rows} rows, but its coefficients extend to row ${builder.rowsEnd - 1}`;
    throw new ZkraftError('zkey_invalid', message, { field: 'folded points' });
  }
  return builder;
}
