/**
 * `zkraft bench circuits`: compares zkraft with snarkjs and rapidsnark. The benchmark times complete command-line
 * calls. It also times proof generation in a process that is already running.
 */
import { createReadStream } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { finished } from 'node:stream/promises';
import { ZkraftError } from '../../src/common/index.ts';
import {
  COEFFICIENT_BYTES,
  openFile,
  openZkey,
  readRange,
  viewOf,
  type ZkeyFile,
} from '../../src/prover/formats/index.ts';
import { runMeasured } from '../harness/external-process.ts';
import { describeMachine } from '../harness/machine.ts';
import { pathsIn } from './files.ts';
import { builtInCircuit, deriveFiles } from './fixtures.ts';
import { type MeasureContext, measureCircuit } from './measure.ts';
import type { CircuitsOptions } from './options.ts';
import { type CircuitResult, type CircuitsReport, circuitResult } from './report.ts';

export { parseCircuitsOptions } from './options.ts';
export { circuitsReportLines } from './report.ts';

export interface CircuitsContext extends Omit<MeasureContext, 'workDir'> {
  /** Directory in which the files of the built-in circuits are kept between runs. */
  readonly cacheDir: string;
  /** Called after each circuit with the results so far. */
  readonly onReport?: (report: CircuitsReport) => Promise<void>;
}

/** Measures each circuit. Aborting `context.signal` kills the provers, and the promise rejects with `cancelled`. */
export async function runCircuitsBench(options: CircuitsOptions, context: CircuitsContext): Promise<CircuitsReport> {
  const { circuits, measures, threads, runs } = options;
  const { signal, cacheDir } = context;
  const workDir = await mkdtemp(join(tmpdir(), 'zkraft-bench-'));
  try {
    const node = (await runMeasured(options.node, ['--print', 'process.versions.node'], signal)).stdout.trim();
    const results: CircuitResult[] = [];
    const report = { machine: describeMachine(), node, threads, runs, results };
    for (const [i, source] of circuits.entries()) {
      const isBuiltIn = typeof source === 'string';
      const circuit = isBuiltIn ? source : basename(source.zkey, '.zkey');
      const onProgress = (fraction: number, stage: string): void =>
        context.onProgress((i + fraction) / circuits.length, `${circuit}: ${stage}`);
      const preparation = { signal, onStage: (stage: string) => onProgress(0, stage) };
      const paths = isBuiltIn
        ? await builtInCircuit(source, cacheDir, preparation)
        : { ...pathsIn(workDir), ...source };
      const zkey = openZkey(openFile(paths.zkey, 'zkey'));
      const size = { circuit, constraints: countConstraints(zkey), zkey_bytes: zkey.file.length };
      if (!isBuiltIn) await deriveFiles(paths, preparation);
      // Read the whole key into the page cache. Otherwise, only the first prover would wait for the disk.
      await finished(createReadStream(paths.zkey, { signal, highWaterMark: 2 ** 20 }).resume());
      const samples = await measureCircuit(paths, options, { ...context, workDir, onProgress });
      results.push(circuitResult(size, measures, samples));
      await context.onReport?.(report);
    }
    return report;
  } catch (error) {
    throw signal.aborted ? new ZkraftError('cancelled', 'the benchmark was cancelled') : error;
  } finally {
    await rm(workDir, { recursive: true, force: true });
  }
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
