/** `zkraft bench cluster`: takes each selected measure on a new local cluster, or measures the network at `--url`. */
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { Findings } from '../harness/report.ts';
import type { Options } from '../options.ts';
import { deployed } from './deployed.ts';
import { failover } from './failover.ts';
import { fairness } from './fairness.ts';
import { isolation } from './isolation.ts';
import { job } from './job.ts';
import { proving } from './proving.ts';
import { throughput } from './throughput.ts';

const MEASURES = { throughput, failover, fairness, isolation, proving, job };

/** Returns the results of all measures, under the headline of the first. */
export async function cluster(options: Options<'cluster'>, context: BenchContext): Promise<Findings> {
  if (options.url !== undefined) return await deployed(await context.connect(options.url), options, context);
  if (options.circuit !== undefined) throw usage('circuit', 'requires --url');
  const all: Findings[] = [];
  const merged = (): Findings => ({
    simulated: all.find(({ simulated }) => simulated)?.simulated,
    headline: (all[0] as Findings).headline,
    results: all.flatMap(({ results }) => results),
    notes: all.flatMap(({ notes }) => notes),
    warnings: all.flatMap(({ warnings = [] }) => warnings),
  });
  for (const [i, measure] of options.measures.entries()) {
    all.push(await MEASURES[measure](options, partOf(context, i, options.measures.length)));
    await context.save(merged());
  }
  return merged();
}
