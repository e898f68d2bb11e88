/** Prepares the circuits that `--circuits`, `--zkey`, `--wasm` and `--input` select. */

import { basename, join } from 'node:path';
import { openZkey } from '../../src/prover/formats/index.ts';
import { openFile } from '../../src/prover/node/index.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { readIntoPageCache } from '../harness/external-process.ts';
import { type Options, ownCircuitOf } from '../options.ts';
import { countConstraints } from './constraints.ts';
import { pathsIn } from './files.ts';
import { builtInCircuit, type CircuitName, deriveFiles, unpackCircuit } from './fixtures.ts';

/** Yields each circuit's files, its facts for the report, and the context for its part of the run. */
export async function* selectedCircuits(
  options: Options<'circuits'> | Options<'worker'>,
  defaults: readonly CircuitName[],
  context: BenchContext,
) {
  const { signal, workDir } = context;
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const own = ownCircuitOf(options);
  const sources = own ? [...(options.circuits ?? []), own] : (options.circuits ?? defaults);
  for (const [i, source] of sources.entries()) {
    const isBuiltIn = typeof source === 'string';
    const circuit = isBuiltIn ? source : basename(source.zkey, '.zkey');
    const onProgress = (fraction: number, stage: string): void =>
      partOf(context, i, sources.length).onProgress(fraction, `${circuit}: ${stage}`);
    const preparation = { signal, onStage: (stage: string) => onProgress(0, stage) };
    const paths = isBuiltIn
      ? await builtInCircuit(source, cacheDir, preparation)
      : { ...pathsIn(workDir), ...(await unpackCircuit(source, preparation)) };
    const zkey = openZkey(openFile(paths.zkey, 'zkey'));
    const facts = { circuit, constraints: countConstraints(zkey), zkey_bytes: zkey.file.length };
    if (!isBuiltIn) await deriveFiles(paths, preparation);
    await readIntoPageCache(paths.zkey, signal);
    yield { paths, facts, part: { ...context, onProgress } };
  }
}
