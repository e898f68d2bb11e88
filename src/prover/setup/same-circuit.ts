/** Checks which constraint system a proving key belongs to, without curve arithmetic. */
import { R, readInteger, viewOf, ZkraftError } from '../../common/core/index.ts';
import {
  COEFFICIENT_BYTES,
  type R1csFile,
  type R1csHeader,
  readChunks,
  usedRows,
  visitTerms,
  type ZkeyFile,
} from '../formats/index.ts';
import { publicRows } from './qap.ts';

const otherCircuit = (reason: string): ZkraftError =>
  new ZkraftError('zkey_invalid', `the zkey is a key for another circuit: ${reason}`, {
    field: 'zkey',
    details: { conflict: 'r1cs' },
    remedy:
      "use files from one compilation, or compile the key's source with the same circom version, --prime bn128 and the same one of --O0, --O1 and --O2 (circom 2.2 defaults to --O1, and zkraft's --circom to --O2)",
  });

/**
 * Calls `visit` with the byte offset of each coefficient entry in `view`. An entry consists of a matrix (u32), a row
 * (u32), a wire (u32) and a value.
 */
function visitCoefficients({ file, ranges }: ZkeyFile, visit: (view: DataView, at: number) => void): void {
  const { offset, length } = ranges.coefficients;
  for (const chunk of readChunks(file, { offset: offset + 4, length: length - 4 }, COEFFICIENT_BYTES * 2 ** 15)) {
    const view = viewOf(chunk);
    for (let at = 0; at < chunk.length; at += COEFFICIENT_BYTES) visit(view, at);
  }
}

/** Counts the constraints. Excludes the key's trailing rows for the constant 1 and for each public signal. */
export function countConstraints(key: ZkeyFile): number {
  let lastRow = 0;
  visitCoefficients(key, (view, at) => {
    lastRow = Math.max(lastRow, view.getUint32(at + 4, true));
  });
  return Math.max(0, lastRow - key.header.publics);
}

/**
 * Throws `zkey_invalid` unless the key and `r1cs` have the same sizes and the same checksum of the matrices A
 * and B. This check detects mistakes, not forgery. Matrix C can be checked only with the powers-of-tau file.
 */
export function requireSameConstraints(key: ZkeyFile, r1cs: R1csFile): void {
  requireSameHeader(key, r1cs);
  const mix = (value: number): number => Math.imul(value ^ (value >>> 15), 0x9e3779b1);
  const weight = (matrix: number, row: number, wire: number) => BigInt(mix(mix(mix(2 * row + matrix + 1) + wire)));
  let inR1cs = 0n;
  let inKey = 0n;
  for (const block of [...r1cs.blocks, publicRows(r1cs)]) {
    visitTerms(block, (matrix, row, wire, coefficient) => {
      if (matrix < 2) inR1cs += coefficient * weight(matrix, row, wire);
    });
  }
  visitCoefficients(key, (view, at) => {
    const word = (i: number): number => view.getUint32(at + 4 * i, true);
    inKey += readInteger(view, at + 12) * weight(word(0), word(1), word(2));
  });
  // A key stores each coefficient multiplied by 2^512.
  if (((inR1cs << 512n) - inKey) % R !== 0n) throw otherCircuit('its constraints differ from those in the r1cs file');
}

/** Makes the checks of `requireSameConstraints` that read no constraint. */
export function requireSameHeader(key: ZkeyFile, r1cs: R1csHeader): void {
  requireSameSizes(key, r1cs, 'the r1cs file');
  if (key.header.domainSize < usedRows(r1cs)) throw otherCircuit('the r1cs file has more constraints');
}

export function requireSameSizes({ header }: ZkeyFile, other: Pick<R1csFile, 'wires' | 'publics'>, name: string): void {
  if (header.wires === other.wires && header.publics === other.publics) return;
  throw otherCircuit(
    `it has ${header.wires} wires and ${header.publics} public signals, but ${name} has ${other.wires} and ${other.publics}`,
  );
}
