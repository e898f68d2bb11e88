/** A circuit with one constraint, for the tests of the benchmarks in browsers. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathsIn } from '../../bench/circuits/files.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

export const SECRET = '987654321987';
export const directory = temporaryDirectory('bench-browser');
export const paths = pathsIn(directory);
export const CIRCUIT_FLAGS = ['--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input];

/** Returns the flags with which `bench page` finds the files of `sample` in its cache, and so generates no key. */
export function pageFlags(sample = paths): string[] {
  const dataDir = join(directory, 'data');
  mkdirSync(join(dataDir, 'bench'), { recursive: true });
  symlinkSync(dirname(sample.zkey), join(dataDir, 'bench/merkle-20'));
  return ['--data-dir', dataDir];
}

export async function writeCircuit(): Promise<void> {
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  writeFileSync(paths.zkey, (await cachedSetup(r1cs)).zkey);
  writeFileSync(paths.wasm, wasm);
  writeFileSync(paths.input, JSON.stringify({ a: SECRET }));
}
