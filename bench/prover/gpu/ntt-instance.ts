/** Inputs of `bench ntt`, and the encoding in which its outputs are compared. */
import { sha256Hex } from '../../../src/common/index.ts';
import { parseZkey } from '../../../src/prover/formats/index.ts';
import type { ContenderSpec } from '../../harness/contender.ts';
import { readZkey } from '../circuit-files.ts';
import { circuitDirOf, scalarBytes } from '../scalars.ts';

/** Returns polynomial coefficients, lowest degree first: 32 bytes each, Montgomery form, little-endian. */
export async function readCoefficients(spec: ContenderSpec): Promise<Uint8Array> {
  const { header } = parseZkey(await readZkey(circuitDirOf(spec)), { level: 'header' });
  return scalarBytes('ntt', header.domainSize);
}

/**
 * Returns the digest of the polynomial's values at 1, w, w^2, ..., where w is the domain's root of unity. The values
 * must be encoded like the coefficients.
 */
export const valuesText = (values: Uint8Array): string => sha256Hex(values);
