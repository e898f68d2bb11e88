/** The benchmarks for contributors, which `npm run bench:internal` runs. They are not part of the package. */

import { dirname, join } from 'node:path';
import { GpuHost, substituteWarning } from '../../src/prover/backends/webgpu/index.ts';
import { builtInCircuit } from '../circuits/fixtures.ts';
import { type BenchContext, type Benchmark, benchmark } from '../harness/benchmark.ts';
import type { Findings, Params } from '../harness/report.ts';
import { type Case, measure } from './measure.ts';
import { INTERNAL_OPTIONS, type InternalOptions } from './options.ts';
import { PROOFS, writeProofs } from './verify.ts';

/** A software adapter emulates a GPU on the CPU, and gets a smaller workload. */
const GPU_DEFAULTS = {
  hardware: { depth: 20, runs: 3 },
  software: { depth: 2, runs: 2 },
};

/** Returns the directory with the files of a Merkle circuit. */
async function merkleDir(depth: number, { dataDir, signal, onProgress }: BenchContext): Promise<string> {
  const onStage = (stage: string): void => onProgress(0, stage);
  return dirname((await builtInCircuit(`merkle-${depth}`, join(dataDir, 'bench'), { signal, onStage })).zkey);
}

export const INTERNAL_BENCHMARKS: readonly Benchmark[] = [
  benchmark({
    name: 'gpu',
    summary: 'Compare the WebGPU backend with the WebAssembly backend',
    options: INTERNAL_OPTIONS.gpu,
    load: async () => gpu,
  }),
  benchmark({
    name: 'verify',
    summary: 'Compare single and batch verification with snarkjs',
    options: INTERNAL_OPTIONS.verify,
    load: async () => verify,
  }),
  benchmark({
    name: 'ceremony',
    summary: 'Compare the commands of a key ceremony with snarkjs',
    options: INTERNAL_OPTIONS.ceremony,
    load: async () => (await import('./ceremony/index.ts')).ceremony,
  }),
  benchmark({
    name: 'cluster',
    summary: 'Measure the throughput, failover, fairness and isolation of the coordinators',
    options: INTERNAL_OPTIONS.cluster,
    load: async () => (await import('./cluster/index.ts')).cluster,
  }),
];

/**
 * Verification with a key that is already loaded. Both sides parse proofs in snarkjs's JSON format, validate their
 * points and compute the pairings. zkraft uses one thread. snarkjs has no batch verification.
 */
async function verify(options: InternalOptions<'verify'>, context: BenchContext): Promise<Findings> {
  const { depth, threads, measures } = options;
  const cases: Record<(typeof measures)[number], Case> = {
    single: { title: 'one verification', params: { depth, threads }, sides: ['verify', 'snarkjs verify'], warmUp: 200 },
    batch: {
      title: 'one verification in a batch',
      params: { depth, threads, proofs: PROOFS },
      sides: ['verify', 'snarkjs verify'],
      warmUp: 4 * PROOFS,
    },
  };
  const circuitDir = await merkleDir(depth, context);
  await writeProofs(circuitDir);
  return await measure(
    measures.map((name) => cases[name]),
    options,
    context,
    circuitDir,
  );
}

/**
 * The GPU against the `wasm` backend, which uses one thread.
 * The MSM results of the two backends are compared. Rejects with `backend_unavailable` without a GPU.
 */
async function gpu(options: InternalOptions<'gpu'>, context: BenchContext): Promise<Findings> {
  const adapter = await describeAdapter();
  const warning = await substituteWarning(adapter);
  const defaults = GPU_DEFAULTS[adapter.software ? 'software' : 'hardware'];
  const { depth = defaults.depth, runs = defaults.runs } = options;
  const caseOf = (title: string, params: Params, ...sides: Case['sides']): Case => ({
    title,
    params,
    sides,
    warmUp: 1,
  });
  const cases = [
    caseOf('one multiplication in Fq', {}, 'gpu field', 'field'),
    caseOf('one NTT', { depth }, 'gpu ntt', 'ntt'),
    ...['G1', 'G2'].map((group) => caseOf(`one MSM in ${group}`, { group, depth }, 'gpu msm', 'msm')),
  ];
  const findings = await measure(cases, { ...options, runs, threads: 1 }, context, await merkleDir(depth, context));
  return { ...findings, warnings: warning ? [warning] : [] };
}

async function describeAdapter() {
  await using host = new GpuHost();
  return await host.run('report', null);
}
