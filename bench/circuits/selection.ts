/** Prepares the circuits that `--circuits`, `--zkey`, `--wasm` and `--input` select. */

import { basename, join } from 'node:path';
import { openZkey } from '../../src/prover/formats/index.ts';
import { openFile } from '../../src/prover/node/index.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { readIntoPageCache } from '../harness/external-process.ts';
import { type Options, type OwnCircuit, ownCircuitOf } from '../options.ts';
import { countConstraints } from './constraints.ts';
import { pathsIn } from './files.ts';
import { builtInCircuit, type CircuitName, copyInput, deriveFiles, unpackCircuit } from './fixtures.ts';

export interface SelectedCircuit {
  readonly name: string;
  readonly source: CircuitName | OwnCircuit;
  readonly cacheDir: string;
  /** The context for the circuit's part of the run. */
  readonly part: BenchContext;
}

export function selectCircuits(
  options: Options<'circuits'> | Options<'worker'>,
  fallback: CircuitName,
  context: BenchContext,
): SelectedCircuit[] {
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const own = ownCircuitOf(options);
  const sources = own ? [...(options.circuits ?? []), own] : (options.circuits ?? [fallback]);
  return sources.map((source, i) => {
    const name = typeof source === 'string' ? source : basename(source.zkey, '.zkey');
    const onProgress = (fraction: number, stage: string): void =>
      partOf(context, i, sources.length).onProgress(fraction, `${name}: ${stage}`);
    return { name, source, cacheDir, part: { ...context, onProgress } };
  });
}

/** Returns a circuit's files, and its facts for the report. */
export async function prepareCircuit({ name, source, cacheDir, part }: SelectedCircuit) {
  const { signal, workDir, onProgress } = part;
  const isBuiltIn = typeof source === 'string';
  const preparation = { signal, onStage: (stage: string) => onProgress(0, stage) };
  if (!isBuiltIn) await copyInput(source.input, pathsIn(workDir).input);
  const paths = isBuiltIn
    ? await builtInCircuit(source, cacheDir, preparation)
    : { ...pathsIn(workDir), ...(await unpackCircuit(source, preparation)) };
  const zkey = openZkey(openFile(paths.zkey, 'zkey'));
  const facts = { circuit: name, constraints: countConstraints(zkey), zkey_bytes: zkey.file.length };
  if (!isBuiltIn) await deriveFiles(paths, preparation);
  await readIntoPageCache(paths.zkey, signal);
  return { paths, facts };
}
