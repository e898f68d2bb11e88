/**
 * Entry point of the prover benchmarks. The `circuits/`, `raft/`, `cluster/`, `network/` and `trees/` directories have
 * separate entry points.
 */
export type { BenchReport, BenchResult, Figures } from './harness/report.ts';
export { reportHtml } from './harness/report-html.ts';
export { duration, reportLines } from './harness/report-text.ts';
export { type BenchFlags, type BenchOptions, parseBenchOptions } from './options.ts';
export { gpuBenchFlags } from './prover/gpu/defaults.ts';
export { BENCHES, type BenchName } from './registry.ts';
export { type BenchContext, runBenches } from './run.ts';
