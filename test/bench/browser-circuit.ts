/** A circuit with one constraint, for the tests of the benchmarks in browsers. */
import { writeFileSync } from 'node:fs';
import { pathsIn } from '../../bench/circuits/files.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

export const SECRET = '987654321987';
export const directory = temporaryDirectory('bench-browser');
export const paths = pathsIn(directory);
export const CIRCUIT_FLAGS = ['--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input];

export async function writeCircuit(): Promise<void> {
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  writeFileSync(paths.zkey, (await cachedSetup(r1cs)).zkey);
  writeFileSync(paths.wasm, wasm);
  writeFileSync(paths.input, JSON.stringify({ a: SECRET }));
}
