/** The size of a circuit, as reports give it. The timing page also loads this module. */
import { viewOf } from '../../src/common/core/index.ts';
import { COEFFICIENT_BYTES, readRange, type ZkeyFile } from '../../src/prover/formats/index.ts';

/**
 * Returns the number of constraints, which the zkey header does not contain. The setup appends a row for the constant
 * wire and for each public signal, so the last coefficient is in row `constraints + publics`.
 */
export function countConstraints({ file, header, ranges: { coefficients } }: ZkeyFile): number {
  const offset = coefficients.offset + coefficients.length - COEFFICIENT_BYTES;
  const lastRow = viewOf(readRange(file, { offset, length: COEFFICIENT_BYTES })).getUint32(4, true);
  return lastRow - header.publics;
}
