/**
 * Parses and writes .wtns files, version 2, which hold the value of every wire.
 *
 * A witness is private, so error messages contain wire indices but never values.
 */
import { R, readInteger, viewOf, writeInteger } from '../../common/core/index.ts';
import type { BinaryFile } from './binary-file.ts';
import {
  type ContainerFormat,
  locateSections,
  prefixReader,
  readContainer,
  rejectUnknownSections,
  requireSection,
  SectionReader,
  writeContainer,
} from './container.ts';
import { isBelow, R_WORDS, SCALAR_BYTES } from './field-bytes.ts';

export const WTNS_FORMAT: ContainerFormat = {
  magic: 'wtns',
  version: 2,
  sections: { 1: 'header', 2: 'values' },
  code: 'wtns_invalid',
};

export interface Witness {
  readonly wires: number;
  /** Wire values: 32-byte little-endian integers below the scalar field modulus, not in Montgomery form. */
  readonly values: Uint8Array;
}

/** Returns the number of wires of a .wtns file, of which it reads and checks only the headers. Throws `wtns_invalid`. */
export function readWtnsWires(file: BinaryFile): number {
  const sections = locateSections(file, WTNS_FORMAT);
  rejectUnknownSections(sections, WTNS_FORMAT);
  const header = prefixReader(file, sections, 1, WTNS_FORMAT);
  const otherField = (problem: string): never => header.fail(problem, 'wtns_invalid', { reason: 'curve' });
  const scalarBytes = header.u32();
  if (scalarBytes !== SCALAR_BYTES) otherField(`has field elements of ${scalarBytes} bytes; BN254 has 32`);
  if (readInteger(viewOf(header.take(SCALAR_BYTES)), 0) !== R) otherField('does not use the BN254 scalar field');
  const wires = header.u32();
  header.end();
  const { length } = requireSection(sections, 2, WTNS_FORMAT);
  if (wires < 1) header.fail('has no wires');
  if (length === wires * SCALAR_BYTES) return wires;
  return prefixReader(file, sections, 2, WTNS_FORMAT).fail(
    `has ${length} bytes; expected 32 for each of ${wires} wires`,
  );
}

/**
 * Parses a .wtns file, checking the section lengths, the field modulus and the range of each value. Wire 0 must equal
 * 1. The returned `values` is a view of `bytes`. Throws `wtns_invalid`.
 */
export function parseWtns(bytes: Uint8Array): Witness {
  const wires = readWtnsWires(bytes);
  const reader = new SectionReader(readContainer(bytes, WTNS_FORMAT), 2, WTNS_FORMAT);
  const view = viewOf(reader.bytes);
  for (let wire = 0; wire < wires; wire++) {
    if (!isBelow(view, wire * SCALAR_BYTES, R_WORDS))
      reader.fail(`has a value for wire ${wire} that is not below r, the scalar field modulus`);
  }
  if (readInteger(view, 0) !== 1n) reader.fail('does not begin with the constant one (wire 0 must have the value 1)');
  return { wires, values: reader.bytes };
}

/** Returns the value of a wire. `wire` must be below `witness.wires`. */
export function witnessValue(witness: Witness, wire: number): bigint {
  return readInteger(viewOf(witness.values), wire * SCALAR_BYTES);
}

/** Encodes a witness as a .wtns file. */
export function encodeWtns({ wires, values }: Witness): Uint8Array {
  const header = new Uint8Array(4 + SCALAR_BYTES + 4);
  const view = viewOf(header);
  view.setUint32(0, SCALAR_BYTES, true);
  writeInteger(view, 4, R);
  view.setUint32(4 + SCALAR_BYTES, wires, true);
  return writeContainer(WTNS_FORMAT, [
    [1, header],
    [2, values],
  ]);
}
