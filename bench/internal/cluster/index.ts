/** `npm run bench:internal -- cluster`: takes each selected measure of the coordinators on a new local cluster. */
import { type BenchContext, partOf } from '../../harness/benchmark.ts';
import type { Findings } from '../../harness/report.ts';
import type { ClusterOptions } from '../options.ts';
import { failover } from './failover.ts';
import { fairness } from './fairness.ts';
import { isolation } from './isolation.ts';
import { job } from './job.ts';
import { throughput } from './throughput.ts';

const MEASURES = { throughput, failover, fairness, isolation, job };

export async function cluster(options: ClusterOptions, context: BenchContext): Promise<Findings> {
  const all: Findings[] = [];
  const merged = (): Findings => ({
    simulated: all.find(({ simulated }) => simulated)?.simulated,
    answers: all.flatMap(({ answers }) => answers),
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
