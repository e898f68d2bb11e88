/**
 * `zkraft bench circuits`: compares zkraft with snarkjs and rapidsnark. The benchmark times complete command-line
 * calls. It also times witnesses and proofs in a process that is already running.
 */
import { createReadStream } from 'node:fs';
import { basename, join } from 'node:path';
import { finished } from 'node:stream/promises';
import {
  COEFFICIENT_BYTES,
  openFile,
  openZkey,
  readRange,
  viewOf,
  type ZkeyFile,
} from '../../src/prover/formats/index.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import type { Findings, Result } from '../harness/report.ts';
import { comparisonText } from '../harness/statistics.ts';
import { CIRCUIT_NAMES, type Options, ownCircuitOf } from '../options.ts';
import { pathsIn } from './files.ts';
import { builtInCircuit, deriveFiles } from './fixtures.ts';
import { measureCircuit, measuresOf } from './measure.ts';
import { circuitResult, MEASURES, type Measure } from './report.ts';

const DEFAULT_CIRCUITS = CIRCUIT_NAMES.slice(0, 4);

/** Measures each circuit, and saves the findings after each. */
export async function circuits(options: Options<'circuits'>, context: BenchContext): Promise<Findings> {
  const { threads, node: executable = process.execPath } = options;
  const { signal, workDir } = context;
  const measures = measuresOf(options);
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const own = ownCircuitOf(options);
  const sources = own ? [...(options.circuits ?? []), own] : (options.circuits ?? DEFAULT_CIRCUITS);
  const node = (await runMeasured(executable, ['--print', 'process.versions.node'], signal)).stdout.trim();
  const results: Result[] = [];
  for (const [i, source] of sources.entries()) {
    const isBuiltIn = typeof source === 'string';
    const circuit = isBuiltIn ? source : basename(source.zkey, '.zkey');
    const onProgress = (fraction: number, stage: string): void =>
      partOf(context, i, sources.length).onProgress(fraction, `${circuit}: ${stage}`);
    const preparation = { signal, onStage: (stage: string) => onProgress(0, stage) };
    const paths = isBuiltIn ? await builtInCircuit(source, cacheDir, preparation) : { ...pathsIn(workDir), ...source };
    const zkey = openZkey(openFile(paths.zkey, 'zkey'));
    const run = { circuit, constraints: countConstraints(zkey), zkey_bytes: zkey.file.length, threads };
    if (!isBuiltIn) await deriveFiles(paths, preparation);
    // Read the whole key into the page cache. Otherwise, only the first prover would wait for the disk.
    await finished(createReadStream(paths.zkey, { signal, highWaterMark: 2 ** 20 }).resume());
    const samples = await measureCircuit(paths, options, { ...context, onProgress });
    results.push(...measures.map((measure) => circuitResult(run, measure, samples)));
    await context.save(circuitFindings(node, measures, results));
  }
  return circuitFindings(node, measures, results);
}

function circuitFindings(node: string, measures: readonly Measure[], results: readonly Result[]): Findings {
  const { title, rows } = results[0] as Result;
  return {
    node,
    headline: { subject: title, figure: comparisonText(rows) },
    results,
    notes: ["A ratio is a row's median divided by zkraft's.", ...measures.map((measure) => MEASURES[measure].note)],
  };
}

/**
 * Returns the number of constraints, which the zkey header does not contain. The setup appends a row for the constant
 * wire and for each public signal, so the last coefficient is in row `constraints + publics`.
 */
function countConstraints({ file, header, ranges: { coefficients } }: ZkeyFile): number {
  const offset = coefficients.offset + coefficients.length - COEFFICIENT_BYTES;
  const lastRow = viewOf(readRange(file, { offset, length: COEFFICIENT_BYTES })).getUint32(4, true);
  return lastRow - header.publics;
}
