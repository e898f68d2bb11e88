/**
 * `zkraft bench circuits`: compares zkraft with snarkjs and rapidsnark. The benchmark times complete command-line
 * calls. It also times witnesses and proofs in a process that is already running.
 */
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import type { CircuitIdentity, Findings } from '../harness/report.ts';
import { allCores, type Options } from '../options.ts';
import { withBaseline } from './baseline.ts';
import { circuitsInBrowsers } from './browsers.ts';
import { measureCircuit, measuresOf } from './measure.ts';
import { type CircuitSamples, circuitFindings } from './report.ts';
import { baselineOf, prepareBaseline, prepareCircuit, selectCircuits } from './selection.ts';

/** Measures each circuit, and saves the findings after each. */
export async function circuits(options: Options<'circuits'>, context: BenchContext): Promise<Findings> {
  if (options.browser) return await circuitsInBrowsers(options.browser, options, context);
  const { threads = allCores(), node: executable = process.execPath } = options;
  const measures = measuresOf(options);
  const selected = selectCircuits(options, 'merkle-20', context);
  const baselineFiles = baselineOf(options, selected.length);
  const node = (await runMeasured(executable, ['--print', 'process.versions.node'], context.signal)).stdout.trim();
  const measured: CircuitSamples[] = [];
  const identities: CircuitIdentity[] = [];
  const findings = (): Findings => ({ circuits: identities, ...circuitFindings(node, measures, measured) });
  for (const circuit of selected) {
    const { paths, facts, identity } = await prepareCircuit(circuit);
    const input = options['baseline-input'] ?? options.input ?? paths.input;
    const baseline = baselineFiles && (await prepareBaseline({ ...baselineFiles, input }, circuit));
    const samples = await measureCircuit({ current: paths, baseline: baseline?.paths }, options, circuit.part);
    measured.push({ run: { ...facts, threads }, samples });
    identities.push(identity);
    if (baseline) return withBaseline(findings(), [baseline.identity, identity], samples, measures, options);
    await context.save(findings());
  }
  return findings();
}
