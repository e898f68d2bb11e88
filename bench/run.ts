/** Runs the selected prover benchmarks and assembles their reports. */
import { ZkraftError } from '../src/common/index.ts';
import type { Bench } from './bench.ts';
import type { ContenderSpec, Side } from './harness/contender.ts';
import { measureCase } from './harness/launch.ts';
import { describeMachine } from './harness/machine.ts';
import { type BenchReport, type BenchResult, resultOf } from './harness/report.ts';
import type { BenchOptions } from './options.ts';
import { type CircuitFiles, prepareCircuitFiles, prepareProofs } from './prover/circuit-files.ts';
import { BENCHES } from './registry.ts';

export interface BenchContext {
  /** Artifact directory. Missing keys are generated and stored there. */
  readonly artifactsDir: string;
  /** Aborting this signal kills the contender processes and makes `runBenches` reject with `cancelled`. */
  readonly signal?: AbortSignal;
  /** Reports progress. `fraction` runs from 0 to 1 for key generation, and again for each Node executable measured. */
  readonly onProgress?: (fraction: number, stage: string) => void;
}

/** Returns one report per entry of `options.nodes`, in the same order. */
export async function runBenches(options: BenchOptions, context: BenchContext): Promise<BenchReport[]> {
  const benches = options.names.map((name) => BENCHES[name]);
  const circuit = benches.some((bench) => bench.needsCircuit)
    ? await prepareCircuitFiles(options.depth, { ...context, circuitId: benches[0]?.circuitId?.(options) })
    : undefined;
  try {
    if (circuit && benches.some((bench) => bench.needsProofs)) await prepareProofs(circuit.directory);
    const reports: BenchReport[] = [];
    for (const binary of options.nodes) {
      const results: BenchResult[] = [];
      let node = '';
      let tier: string | undefined;
      const cases = benches.flatMap((bench) => bench.cases(options).map((params) => ({ bench, params })));
      for (const [i, { bench, params }] of cases.entries()) {
        if (context.signal?.aborted) throw new ZkraftError('cancelled', 'the benchmark was cancelled');
        const stage = `${bench.name} ${Object.values(params).join(' ')}`;
        context.onProgress?.(i / cases.length, stage);
        const runs = options.runs ?? bench.runs;
        const measured = await measureCase({
          specs: specsOf(bench, params, options, circuit),
          launches: options.launches,
          runs,
          node: binary,
          ...(context.signal ? { signal: context.signal } : {}),
          onRound: (fraction) => context.onProgress?.((i + fraction) / cases.length, stage),
        });
        const label = { bench: bench.name, params, launches: options.launches, runs };
        results.push(resultOf({ ...label, perSecond: bench.perSecond === true }, measured));
        const ours = measured.find(({ side }) => side === 'ours')?.ready;
        node = ours?.node ?? node;
        tier ??= ours?.tier;
      }
      reports.push({ machine: describeMachine(), node, tier: tier ?? 'none', results });
    }
    return reports;
  } finally {
    await circuit?.remove();
  }
}

function specsOf(
  bench: Bench,
  params: ContenderSpec['params'],
  options: BenchOptions,
  circuit: CircuitFiles | undefined,
): ContenderSpec[] {
  const spec = (side: Side): ContenderSpec => ({
    bench: bench.name,
    side,
    params,
    threads: options.threads,
    kernel: options.kernel,
    ...(circuit && bench.needsCircuit ? { circuitDir: circuit.directory } : {}),
  });
  return [spec('ours'), spec('baseline')];
}
