/** Inputs of the NTT measurement. */

import { readFile } from 'node:fs/promises';
import { parseZkey } from '../../../../src/prover/formats/index.ts';
import { pathsIn } from '../../../circuits/files.ts';
import type { ContenderSpec } from '../../../prover/contender.ts';
import { scalarBytes } from '../../../prover/scalars.ts';

/** Returns polynomial coefficients, lowest degree first: 32 bytes each, Montgomery form, little-endian. */
export async function readCoefficients(spec: ContenderSpec): Promise<Uint8Array> {
  const { header } = parseZkey(await readFile(pathsIn(spec.circuitDir).zkey), { level: 'header' });
  return scalarBytes('ntt', header.domainSize);
}
