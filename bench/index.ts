/**
 * Entry point of the prover benchmarks. The `circuits/`, `raft/`, `cluster/`, `network/` and `trees/` directories have
 * separate entry points.
 */
export type { BenchReport, BenchResult } from './harness/report.ts';
export { reportHtml } from './harness/report-html.ts';
export { duration, reportLines } from './harness/report-text.ts';
export { type BenchFlags, parseBenchOptions } from './options.ts';
export { gpuBenchFlags } from './prover/gpu/defaults.ts';
export { BENCHES } from './registry.ts';
export { runBenches } from './run.ts';
