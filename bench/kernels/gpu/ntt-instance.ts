/** Inputs of the NTT measurement. */
import { parseZkey } from '../../../src/prover/formats/index.ts';
import { readZkey } from '../../prover/circuit-files.ts';
import type { ContenderSpec } from '../../prover/contender.ts';
import { scalarBytes } from '../../prover/scalars.ts';

/** Returns polynomial coefficients, lowest degree first: 32 bytes each, Montgomery form, little-endian. */
export async function readCoefficients(spec: ContenderSpec): Promise<Uint8Array> {
  const { header } = parseZkey(await readZkey(spec.circuitDir), { level: 'header' });
  return scalarBytes('ntt', header.domainSize);
}
