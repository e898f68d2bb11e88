/**
 * The registry of benchmarks. Every CLI process loads this module, so a benchmark's own code is imported only when the
 * benchmark runs. See README.md.
 */
import { type Benchmark, benchmark } from './harness/benchmark.ts';
import { OPTIONS, WORKER_SETTINGS } from './options.ts';

export type { Benchmark } from './harness/benchmark.ts';
export type { Report } from './harness/report.ts';
export { reportHtml } from './harness/report-html.ts';
export { reportLines } from './harness/report-text.ts';

export const timingPage = () => import('./browser/site.ts');

const prover = () => import('./prover/index.ts');

export const BENCHMARKS: readonly Benchmark[] = [
  benchmark({
    name: 'circuits',
    summary: 'Compare whole commands, witnesses and proofs of real circuits with other provers',
    options: OPTIONS.circuits,
    load: async () => (await import('./circuits/index.ts')).circuits,
  }),
  benchmark({
    name: 'worker',
    summary:
      "Measure this host's proofs per second, test its GPU, and choose a worker's threads, backend and kernel tier",
    options: OPTIONS.worker,
    settings: WORKER_SETTINGS,
    load: async () => (await import('./worker/index.ts')).worker,
  }),
  benchmark({
    name: 'ceremony',
    summary: 'Compare the commands of a key ceremony with snarkjs',
    options: OPTIONS.ceremony,
    load: async () => (await import('./ceremony/index.ts')).ceremony,
  }),
  benchmark({
    name: 'prove',
    summary: 'Compare one Merkle proof with snarkjs',
    options: OPTIONS.prove,
    load: async () => (await prover()).prove,
  }),
  benchmark({
    name: 'batch',
    summary: 'Compare a batch of Merkle proofs with snarkjs',
    options: OPTIONS.batch,
    load: async () => (await prover()).batch,
  }),
  benchmark({
    name: 'append',
    summary: 'Compare proofs of appended leaves with snarkjs',
    options: OPTIONS.append,
    load: async () => (await prover()).append,
  }),
  benchmark({
    name: 'verify',
    summary: 'Compare single and batch verification with snarkjs',
    options: OPTIONS.verify,
    load: async () => (await prover()).verify,
  }),
  benchmark({
    name: 'hash',
    summary: 'Compare Poseidon hashing with circomlibjs',
    options: OPTIONS.kernel,
    load: async () => (await prover()).hash,
  }),
  benchmark({
    name: 'trees',
    summary: 'Measure imports, reads, updates and proofs of stored trees',
    options: OPTIONS.trees,
    load: async () => (await import('./trees/index.ts')).trees,
  }),
  benchmark({
    name: 'transfer',
    summary: 'Compare the upload and download of a proving key with hashing it',
    options: OPTIONS.transfer,
    settings: ['s3.bucket', 's3.endpoint'],
    load: async () => (await import('./transfer/index.ts')).transfer,
  }),
  benchmark({
    name: 'cluster',
    summary: 'Measure the throughput, failover and fairness of a local cluster, or the speed of a deployed network',
    options: OPTIONS.cluster,
    load: async () => (await import('./cluster/index.ts')).cluster,
  }),
];
