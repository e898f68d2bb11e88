/**
 * `zkraft bench circuits`: compares zkraft with snarkjs and rapidsnark. The benchmark times complete command-line
 * calls. It also times witnesses and proofs in a process that is already running.
 */
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import type { Findings } from '../harness/report.ts';
import { allCores, type Options } from '../options.ts';
import { circuitsInBrowsers } from './browsers.ts';
import { measureCircuit, measuresOf } from './measure.ts';
import { type CircuitSamples, circuitFindings } from './report.ts';
import { prepareCircuit, selectCircuits } from './selection.ts';

/** Measures each circuit, and saves the findings after each. */
export async function circuits(options: Options<'circuits'>, context: BenchContext): Promise<Findings> {
  if (options.browser) return await circuitsInBrowsers(options.browser, options, context);
  const { threads = allCores(), node: executable = process.execPath } = options;
  const measures = measuresOf(options);
  const node = (await runMeasured(executable, ['--print', 'process.versions.node'], context.signal)).stdout.trim();
  const measured: CircuitSamples[] = [];
  for (const circuit of selectCircuits(options, 'merkle-20', context)) {
    const { paths, facts } = await prepareCircuit(circuit);
    measured.push({ run: { ...facts, threads }, samples: await measureCircuit(paths, options, circuit.part) });
    await context.save(circuitFindings(node, measures, measured));
  }
  return circuitFindings(node, measures, measured);
}
