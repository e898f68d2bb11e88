/**
 * The registry of benchmarks. Every CLI process loads this module, so a benchmark's own code is imported only when the
 * benchmark runs. See README.md.
 */
import { type Benchmark, benchmark } from './harness/benchmark.ts';
import { parseFlags } from './harness/flags.ts';
import { OPTIONS, WORKER_SETTINGS } from './options.ts';

export type { Benchmark } from './harness/benchmark.ts';
export type { Report } from './harness/report.ts';
export { reportHtml } from './harness/report-html.ts';
export { reportMarkdown } from './harness/report-markdown.ts';
export { reportLines } from './harness/report-text.ts';

export const timingPage = () => import('./browser/site.ts');

export const BENCHMARKS: readonly Benchmark[] = [
  benchmark({
    name: 'circuits',
    summary: 'How fast is zkraft on a circuit, beside snarkjs and rapidsnark?',
    options: OPTIONS.circuits,
    rareFlags: ['baseline-input', 'time-limit', 'cache-dir', 'contenders', 'node'],
    load: async () => (await import('./circuits/index.ts')).circuits,
  }),
  benchmark({
    name: 'worker',
    summary: 'How many proofs does this host make, with which settings, and what do a million cost?',
    options: OPTIONS.worker,
    settings: WORKER_SETTINGS,
    load: async () => (await import('./worker/index.ts')).worker,
  }),
  benchmark({
    name: 'cluster',
    summary: 'How many proofs does a network make, at which latency, and what do a million cost?',
    options: OPTIONS.cluster,
    load: async () => (await import('./cluster/index.ts')).cluster,
  }),
  benchmark({
    name: 'trees',
    summary: 'How fast are stored trees, and hashing beside circomlibjs?',
    options: OPTIONS.trees,
    load: async () => (await import('./trees/index.ts')).trees,
  }),
  {
    name: 'compare',
    summary: 'Is a saved report slower than an earlier one, and what differs between them?',
    positionals: { old: 'The earlier JSON report, from --out', new: 'The later JSON report' },
    options: OPTIONS.compare,
    async run(flags, { label }, onReport) {
      const options = parseFlags(OPTIONS.compare, flags);
      const { compareFiles } = await import('./compare/index.ts');
      const report = { ...compareFiles([`${flags.old}`, `${flags.new}`], options), label };
      await onReport(report);
      return report;
    },
  },
];
