/** Inputs of the MSM measurement, and the encoding in which its outputs are compared. */

import { readFile } from 'node:fs/promises';
import { G1_BYTES, G2_BYTES, parseZkey } from '../../../../src/prover/formats/index.ts';
import { pathsIn } from '../../../circuits/files.ts';
import type { ContenderSpec } from '../../../prover/contender.ts';
import { scalarBytes } from '../../../prover/scalars.ts';

export interface MsmInstance {
  readonly group: 'G1' | 'G2';
  /**
   * Points in zkey encoding: little-endian affine coordinates in Montgomery form. A point takes 64 bytes in G1 and 128
   * bytes in G2. The point at infinity is all zeros.
   */
  readonly bases: Uint8Array;
  /** Scalar field elements in standard (non-Montgomery) form, each 32 bytes, little-endian. */
  readonly scalars: Uint8Array;
}

export async function readInstance(spec: ContenderSpec): Promise<MsmInstance> {
  const { sections } = parseZkey(await readFile(pathsIn(spec.circuitDir).zkey), { level: 'header' });
  const group = spec.params.group === 'G2' ? 'G2' : 'G1';
  // Copy the section. A view would retain the entire zkey and inflate the memory measurement.
  const bases = Uint8Array.from(group === 'G1' ? sections.h : sections.b2);
  return { group, bases, scalars: scalarBytes('msm', bases.length / (group === 'G1' ? G1_BYTES : G2_BYTES)) };
}

/** Formats a point as space-separated decimal affine coordinates: two numbers in G1, or four in G2. */
export const pointText = (coordinates: readonly bigint[]): string => coordinates.join(' ');
