/**
 * `zkraft bench circuits`: compares zkraft with snarkjs and rapidsnark. The benchmark times complete command-line
 * calls. It also times witnesses and proofs in a process that is already running.
 */
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import type { Findings, Result } from '../harness/report.ts';
import { allCores, CIRCUIT_NAMES, type Options } from '../options.ts';
import { circuitsInBrowsers } from './browsers.ts';
import { measureCircuit, measuresOf } from './measure.ts';
import { circuitFindings, circuitResult } from './report.ts';
import { selectedCircuits } from './selection.ts';

const DEFAULT_CIRCUITS = CIRCUIT_NAMES.slice(0, 4);

/** Measures each circuit, and saves the findings after each. */
export async function circuits(options: Options<'circuits'>, context: BenchContext): Promise<Findings> {
  if (options.browser) return await circuitsInBrowsers(options.browser, options, context);
  const { threads = allCores(), node: executable = process.execPath } = options;
  const { signal } = context;
  const measures = measuresOf(options);
  const node = (await runMeasured(executable, ['--print', 'process.versions.node'], signal)).stdout.trim();
  const results: Result[][] = [];
  for await (const { paths, facts, part } of selectedCircuits(options, DEFAULT_CIRCUITS, context)) {
    const samples = await measureCircuit(paths, options, part);
    results.push(measures.map((measure) => circuitResult({ ...facts, threads }, measure, samples)));
    await context.save(circuitFindings(node, measures, results));
  }
  return circuitFindings(node, measures, results);
}
