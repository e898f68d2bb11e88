/** The benchmarks for contributors, which `npm run bench:internal` runs. They are not part of the package. */

import { dirname, join } from 'node:path';
import { builtInCircuit } from '../circuits/fixtures.ts';
import { type BenchContext, type Benchmark, benchmark } from '../harness/benchmark.ts';
import type { Findings } from '../harness/report.ts';
import { type Case, measure } from './measure.ts';
import { INTERNAL_OPTIONS, type InternalOptions } from './options.ts';
import { PROOFS, writeProofs } from './verify.ts';

/** Returns the directory with the files of a Merkle circuit. */
async function merkleDir(depth: number, { dataDir, signal, onProgress }: BenchContext): Promise<string> {
  const onStage = (stage: string): void => onProgress(0, stage);
  return dirname((await builtInCircuit(`merkle-${depth}`, join(dataDir, 'bench'), { signal, onStage })).zkey);
}

export const INTERNAL_BENCHMARKS: readonly Benchmark[] = [
  benchmark({
    name: 'gpu',
    summary: 'Profile the WebGPU backend: its shaders, its idle time and the CPU time of its host',
    options: INTERNAL_OPTIONS.gpu,
    load: async () => (await import('./gpu.ts')).gpu,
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
