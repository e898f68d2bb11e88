/** The benchmarks for authors of kernels, which `npm run bench:kernels` runs. They are not part of the package. */
import { GpuHost, substituteWarning } from '../../src/prover/backends/webgpu/index.ts';
import { type BenchContext, type Benchmark, benchmark } from '../harness/benchmark.ts';
import { count, list, optional, type ValuesOf } from '../harness/flags.ts';
import type { Findings, Params } from '../harness/report.ts';
import { LOG_LEAVES_MAX, OPTIONS, type Options, smallCount, treeDepth } from '../options.ts';
import { type Case, measure, merkle } from '../prover/index.ts';
import type { ContenderName } from './contender-process.ts';

type KernelCase = Case<ContenderName>;

const script = new URL('./contender-process.js', import.meta.url);

/** Batch sizes of the `gpu` benchmark, in proofs. Sizes above `--batch` are skipped. */
const GPU_BATCHES = [1, 4, 16, 64, 256, 1000];
/** A software adapter emulates a GPU on the CPU, and gets a smaller workload. */
const GPU_DEFAULTS = {
  hardware: { depth: 20, trees: [16, 18, 20, 22, 24], batch: 256, runs: 3, launches: 3 },
  software: { depth: 2, trees: [12], batch: 16, runs: 2, launches: 1 },
};

const GPU_OPTIONS = {
  ...OPTIONS.prove,
  depth: optional('Depth of the Merkle circuit [default: 20; on a software adapter, 2]', treeDepth),
  batch: optional('Largest batch of proofs [default: 256; on a software adapter, 16]', smallCount),
  trees: optional(
    'Tree sizes, as log2 of the leaf count [default: 16,18,20,22,24; on a software adapter, 12]',
    list(count(LOG_LEAVES_MAX)),
  ),
  runs: optional('Samples per process [default: 3; on a software adapter, 2]', smallCount),
  launches: optional('Fresh processes in which each side runs [default: 3; on a software adapter, 1]', smallCount),
};

export const KERNEL_BENCHMARKS: readonly Benchmark[] = [
  benchmark({
    name: 'field',
    summary: 'Compare field and curve arithmetic with wasmcurves',
    options: OPTIONS.kernel,
    load: async () => field,
  }),
  benchmark({
    name: 'gpu',
    summary: 'Compare the WebGPU backend with the WebAssembly backend',
    options: GPU_OPTIONS,
    load: async () => gpu,
  }),
];

/**
 * Multiplication in Fq and addition in G1 on one thread. The inner loops run inside WebAssembly, so that calls from
 * JavaScript do not distort the result. zkraft uses batched affine addition, as in its MSM, and its time includes the
 * field inversion. wasmcurves uses mixed Jacobian-affine addition.
 */
function field(options: Options<'kernel'>, context: BenchContext): Promise<Findings> {
  const common = { sides: ['field', 'wasmcurves field'], warmUp: 2 } as const;
  const cases: KernelCase[] = [
    { ...common, title: 'one multiplication in Fq', params: { operation: 'fq-mul' } },
    { ...common, title: 'one addition in G1', params: { operation: 'g1-add' } },
  ];
  return measure({ cases, script }, options, context);
}

/**
 * The GPU against the `wasm` backend, which uses `--threads` threads for trees and proofs, and one thread otherwise.
 * The hashes, roots and MSM results of the two backends are compared. Rejects with `backend_unavailable` without a GPU.
 */
async function gpu(options: ValuesOf<typeof GPU_OPTIONS>, context: BenchContext): Promise<Findings> {
  const adapter = await describeAdapter();
  const warning = await substituteWarning(adapter);
  const defaults = GPU_DEFAULTS[adapter.software ? 'software' : 'hardware'];
  const { depth = defaults.depth, trees = defaults.trees, batch: batchMax = defaults.batch, threads } = options;
  const { runs = defaults.runs, launches = defaults.launches } = options;
  const caseOf = (title: string, params: Params, ...sides: KernelCase['sides']): KernelCase => ({
    title,
    params,
    sides,
    warmUp: 1,
  });
  const cases = [
    caseOf('one multiplication in Fq', { operation: 'fq-mul' }, 'gpu field', 'field'),
    caseOf('one Poseidon hash', {}, 'gpu hash', 'hash'),
    ...trees.map((log) => caseOf(`a tree of 2^${log} leaves`, { leaves: 2 ** log, threads }, 'gpu tree', 'tree')),
    caseOf('one NTT', { depth }, 'gpu ntt', 'ntt'),
    ...['G1', 'G2'].map((group) => caseOf(`one MSM in ${group}`, { group, depth }, 'gpu msm', 'msm')),
    ...GPU_BATCHES.filter((size) => size <= batchMax).map((size) =>
      caseOf(`one Merkle proof in a batch of ${size}`, { depth, threads, batch: size }, 'gpu batch', 'batch'),
    ),
  ];
  const plan = { cases, script, circuit: merkle(depth), headline: -1 };
  // Drop the warnings of a busy machine: a process that waits for a GPU uses little CPU time on an idle machine too.
  return { ...(await measure(plan, { ...options, runs, launches }, context)), warnings: warning ? [warning] : [] };
}

async function describeAdapter() {
  await using host = new GpuHost();
  return await host.run('report', null);
}
