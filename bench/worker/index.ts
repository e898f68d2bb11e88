/**
 * `zkraft bench worker`: the throughput, latency and memory of this host as a worker. A step measures one circuit,
 * backend and number of threads, in a new process. docs/guides/bench.md describes the method.
 */
import { readFile } from 'node:fs/promises';
import { ZkraftError } from '../../src/common/index.ts';
import { type Config, flagOf } from '../../src/config/index.ts';
import { type CircuitManifest, describeBackends, type WitnessLimits, witnessBytesMax } from '../../src/prover/index.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { readBudget } from '../../src/worker/index.ts';
import type { CircuitPaths } from '../circuits/files.ts';
import { checkProofs } from '../circuits/measure.ts';
import { selectedCircuits } from '../circuits/selection.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { Child } from '../harness/child.ts';
import { names } from '../harness/flags.ts';
import type { Findings } from '../harness/report.ts';
import { significant } from '../harness/statistics.ts';
import { type Options, WORKER_SETTINGS } from '../options.ts';
import type { ProverMethods, ProverRequest } from './prover-process.ts';
import { type CircuitSteps, nameOf, type Setup, type Step, workerFindings } from './report.ts';

/** The length of the deadline does not affect the cost of enforcing it. */
const WITNESS_TIMEOUT_MS = 10 * 60_000;
/** Duration of the warm-up, and of the single tasks, as a part of `--seconds`. */
const SHORT_PHASE = 0.4;
/** snarkjs is about ten times as slow as `wasm`, so by default it runs only if `wasm` reaches this rate per thread. */
const SNARKJS_PROOFS_PER_S_MIN = 1;

export async function worker(options: Options<'worker'>, context: BenchContext): Promise<Findings> {
  const { config, signal } = context;
  const { threads = threadCounts(readBudget().concurrency), seconds } = options;
  const described = await describeBackends({
    gpuAdapter: config.get('zkp.gpu_adapter'),
    command: config.get('zkp.command'),
  });
  const { setups, notes } = planSteps(described, options.backends, threads);
  const changed = WORKER_SETTINGS.filter((key) => config.sourceOf(key) !== 'default');
  if (changed.length > 0) notes.push(`Give the worker the same ${changed.join(', ')} as this run.`);
  const flags = Object.fromEntries(changed.map((key) => [flagOf(key), config.get(key)]));
  const memory_limit_mb = config.get('worker.memory_mb');

  const circuits: CircuitSteps[] = [];
  const warnings: string[] = [];
  const findings = (): Findings => {
    const found = workerFindings(circuits);
    return { ...found, notes: [...found.notes, ...notes], warnings };
  };
  for await (const { paths, facts, part } of selectedCircuits(options, ['merkle-20'], context)) {
    const request = { flags, paths, witnessLimits: await witnessLimitsOf(paths, config) };
    const steps: Step[] = [];
    circuits.push({ params: { ...facts, seconds, ...(memory_limit_mb > 0 && { memory_limit_mb }) }, steps });
    const dropped = new Set<string>();
    for (const [i, setup] of setups.entries()) {
      if (dropped.has(setup.backend)) continue;
      const isOptional = options.backends === undefined && setup.backend !== 'wasm';
      const isSlow = (steps[0]?.figures.proofs_per_s ?? 0) < SNARKJS_PROOFS_PER_S_MIN * setup.threads;
      if (isOptional && setup.backend === 'snarkjs' && isSlow) continue;
      try {
        steps.push(await measureStep(setup, request, 1_000 * seconds, partOf(part, i, setups.length)));
      } catch (cause) {
        const { code, message, field } = ZkraftError.from(cause);
        const text = `${facts.circuit} failed with ${nameOf(setup)}: ${message}`;
        if (!isOptional || signal.aborted) throw new ZkraftError(code, text, { field, cause });
        warnings.push(text);
        dropped.add(setup.backend);
        steps.splice(0, steps.length, ...steps.filter(({ backend }) => backend !== setup.backend));
      }
      // An interrupted run has not compared all setups, so its report recommends none.
      const headline = { subject: 'unfinished run', figure: 'no recommendation' };
      await context.save({ ...findings(), headline, command: undefined });
    }
  }
  return findings();
}

/** Returns 1 and the quarters of `most`, so that a large host needs no more steps than one with eight cores. */
export const threadCounts = (most: number): number[] => [
  ...new Set([1, ...[1, 2, 3, 4].map((quarters) => Math.ceil((most * quarters) / 4))]),
];

/**
 * Returns the setups to measure, and notes that say what is left out. Throws `usage` or `backend_unavailable` if a
 * backend in `requested`, the value of `--backends`, is unknown or cannot run.
 */
export function planSteps(
  described: Awaited<ReturnType<typeof describeBackends>>,
  requested: string | undefined,
  counts: readonly number[],
): { setups: Setup[]; notes: string[] } {
  const selected = requested && names(described.map(({ name }) => name))(requested, 'backends');
  const notes: string[] = [];
  const setups = described.flatMap(({ name: backend, available, detail }) => {
    const all = counts.map((threads) => ({ backend, threads }));
    const [device = ''] = detail.split(';');
    if (selected && !selected.includes(backend)) return [];
    if (!available) {
      const message = `${backend} is not available: ${detail}`;
      if (selected) throw new ZkraftError('backend_unavailable', message, { field: 'backends' });
      notes.push(`Backend ${backend} is not available; zkraft info gives the reason.`);
      return [];
    }
    if (!selected && device.endsWith(', software')) {
      notes.push(
        `Backend ${backend} is left out, because its adapter only emulates a GPU. To measure it, add --backends wasm,${backend}.`,
      );
      return [];
    }
    if (!selected && backend === 'snarkjs') {
      notes.push(
        'Backend snarkjs is a slow reference, so it gets one step, and none on a slow circuit. For all steps, add --backends wasm,snarkjs.',
      );
      return all.slice(0, 1);
    }
    if (backend === 'webgpu') notes.push(`Backend webgpu uses ${device}. The memory excludes the GPU and its process.`);
    if (backend === 'command') notes.push("The memory of backend command excludes the program's own.");
    return all;
  });
  return { setups, notes };
}

/** Returns the limits of the calculator, with the memory that it would get if it were registered with this input. */
async function witnessLimitsOf(paths: CircuitPaths, config: Config): Promise<WitnessLimits | undefined> {
  const rewrite = config.get('zkp.rewrite_calculators');
  const calculator = new WitnessCalculator(await readFile(paths.wasm), undefined, { rewrite });
  calculator.run(JSON.parse(await readFile(paths.input, 'utf8')));
  const cost = { witnessBytes: calculator.memoryBytes, measured: true };
  const memoryBytes = witnessBytesMax({ circuitType: 'custom' } as CircuitManifest, cost);
  return memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: WITNESS_TIMEOUT_MS };
}

async function measureStep(
  setup: Setup,
  request: ProverRequest,
  durationMs: number,
  { signal, onProgress, workDir }: BenchContext,
): Promise<Step> {
  const { backend, threads } = setup;
  const name = nameOf(setup);
  const script = new URL('./prover-process.js', import.meta.url);
  const child = new Child<ProverMethods>({ name: "the prover's process", script, signal });
  const run = async (fraction: number, stage: string, atOnce: number, part: number) => {
    onProgress(fraction, `${name}, ${stage}`);
    return { name, ...(await child.call('run', { atOnce, durationMs: part * durationMs })) };
  };
  try {
    onProgress(0, `${name}, loading the key`);
    const flags = { ...request.flags, 'zkp-backend': backend, 'worker-concurrency': threads, 'data-dir': workDir };
    await child.call('start', { ...request, flags });
    await run(0.2, 'warming up', threads, SHORT_PHASE);
    const loaded = await run(0.4, 'backlog', threads, 1);
    const alone = threads === 1 ? loaded : await run(0.8, 'single tasks', 1, SHORT_PHASE);
    await checkProofs(request.paths, [loaded, alone]);
    const figures = {
      proofs_per_s: significant(loaded.perSecond),
      loaded_ms: significant(loaded.medianMs),
      alone_ms: significant(alone.medianMs),
      peak_rss_mb: Math.round(alone.peakRssMb),
    };
    return { ...setup, figures };
  } finally {
    await child.close();
  }
}
