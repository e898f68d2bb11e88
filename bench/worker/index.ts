/**
 * `zkraft bench worker`: the throughput, latency and memory of this host as a worker, and the correctness of its GPU.
 * bench/results/README.md describes the method.
 */
import { readFile } from 'node:fs/promises';
import { homedir } from 'node:os';
import { messageOf, PACKAGE_ROOT, ZkraftError } from '../../src/common/index.ts';
import { type Config, flagOf } from '../../src/config/index.ts';
import {
  describeBackends,
  type KernelChoice,
  selectKernels,
  selectProvingKernels,
  type WitnessLimits,
  witnessBytesMax,
} from '../../src/prover/internal.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { readBudget } from '../../src/worker/index.ts';
import type { CircuitPaths } from '../circuits/files.ts';
import { selectedCircuits } from '../circuits/selection.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { names } from '../harness/flags.ts';
import { describeMachine } from '../harness/machine.ts';
import type { Findings } from '../harness/report.ts';
import { type Options, WORKER_SETTINGS } from '../options.ts';
import { examineGpu } from './gpu.ts';
import { type CircuitSteps, nameOf, proverOf, type Setup, type Step, withoutPaths, workerFindings } from './report.ts';
import { measureSteps } from './steps.ts';

/** The length of the deadline does not affect the cost of enforcing it. */
const WITNESS_TIMEOUT_MS = 10 * 60_000;
/** snarkjs is about ten times as slow as `wasm`, so by default it runs only if `wasm` reaches this rate per thread. */
const SNARKJS_PROOFS_PER_S_MIN = 1;

export async function worker(options: Options<'worker'>, context: BenchContext): Promise<Findings> {
  const { config, signal } = context;
  const { threads = threadCounts(readBudget().concurrency), seconds } = options;
  const gpuAdapter = config.get('zkp.gpu_adapter');
  const [warnings, failures] = [new Set<string>(), new Set<string>()];
  const onWarning = (message: string): void => void warnings.add(message);
  const described = await describeBackends({ gpuAdapter, onWarning, command: config.get('zkp.command') });
  const { hasAvx2, tierNotes } = await planTiers(config.get('zkp.kernel'));
  const { setups, notes, device } = planSteps(described, options.backends, threads, hasAvx2);
  notes.push(...tierNotes);
  const changed = WORKER_SETTINGS.filter((key) => config.sourceOf(key) !== 'default');
  const flags = Object.fromEntries(changed.map((key) => [flagOf(key), config.get(key)]));
  // Only the setups select the native tier, so that the others measure WebAssembly.
  if (config.get('zkp.kernel') === 'avx2') flags['zkp-kernel'] = 'auto';
  // The program's paths can be private, so they stay out of the report.
  const { 'zkp-command': program, ...publicFlags } = flags;
  if (program !== undefined) notes.push('With backend command, give the worker the same zkp.command as this run.');
  const memory_limit_mb = config.get('worker.memory_mb');

  const circuits: CircuitSteps[] = [];
  const gpu: Record<string, string | number> | undefined = device === undefined ? undefined : { adapter: device };
  const findings = (): Findings => {
    const found = workerFindings(circuits, { flags: publicFlags, isGpuEmulated: isEmulated(device) });
    const known = [options.zkey, options.wasm, options.input, options['cache-dir'], context.dataDir, homedir()];
    const shown = (texts: Set<string>): string[] => [...texts].map((text) => withoutPaths(text, known));
    return { ...found, gpu, notes: [...found.notes, ...notes], warnings: shown(warnings), failures: shown(failures) };
  };

  if (gpu !== undefined) {
    context.onProgress(0, "testing the GPU's arithmetic");
    await examineGpu({ signal, onWarning, adapter: gpuAdapter || undefined }, gpu).catch((cause: unknown) => {
      signal.throwIfAborted();
      failures.add(`the test of the GPU failed: ${messageOf(cause)}`);
    });
  }
  const unusable = failures.size > 0 ? ['webgpu'] : [];
  for await (const { paths, facts, part } of selectedCircuits(options, ['merkle-20'], context)) {
    const witnessLimits = await witnessLimitsOf(paths, config);
    const request = { flags, paths, witnessLimits, durationMs: 1_000 * seconds, onWarning };
    const steps: Step[] = [];
    circuits.push({ params: { ...facts, seconds, ...(memory_limit_mb > 0 && { memory_limit_mb }) }, steps });
    const dropped = new Set(unusable);
    for (const [i, setup] of setups.entries()) {
      const prover = proverOf(setup);
      const isSlow = (steps[0]?.figures.proofs_per_s ?? 0) < SNARKJS_PROOFS_PER_S_MIN * setup.threads;
      if (dropped.has(prover) || (prover === 'snarkjs' && isSlow && options.backends === undefined)) continue;
      try {
        const rivals = rivalsOf(setup, steps, Math.max(...threads));
        const measured = await measureSteps([...rivals, setup], request, partOf(part, i, setups.length));
        for (const rival of rivals) steps[steps.indexOf(rival)] = measured.shift() as Step;
        steps.push(...measured);
      } catch (cause) {
        const { code, message, field, ...quotes } = ZkraftError.from(cause);
        const text = `${facts.circuit} failed with ${nameOf(setup)}: ${message}`;
        steps.splice(0, steps.length, ...steps.filter((step) => proverOf(step) !== prover));
        if (steps.length === 0 || signal.aborted) throw new ZkraftError(code, text, { field, cause, quotes });
        failures.add(text);
        dropped.add(prover);
      }
      // An interrupted run has not compared all setups, so its report recommends none.
      const headline = { subject: 'unfinished run', figure: 'no recommendation' };
      await context.save({ ...findings(), headline, command: undefined });
    }
  }
  return findings();
}

/**
 * Decides whether to measure the native tier beside WebAssembly, and returns notes on the tiers. Rejects with
 * `backend_unavailable` if `choice` is a tier that cannot run.
 */
async function planTiers(choice: KernelChoice): Promise<{ hasAvx2: boolean; tierNotes: string[] }> {
  const tierNotes = [`wasm: the wasm backend with the WebAssembly kernel tier ${(await selectKernels(choice)).tier}.`];
  if (choice !== 'auto' && choice !== 'avx2') return { hasAvx2: false, tierNotes };
  try {
    await selectProvingKernels('avx2');
    return { hasAvx2: true, tierNotes };
  } catch (error) {
    if (choice === 'avx2') throw error;
    const reason = withoutPaths(ZkraftError.from(error).problem, [PACKAGE_ROOT]);
    return { hasAvx2: false, tierNotes: [...tierNotes, `The native tier is left out: ${reason}.`] };
  }
}

/**
 * Returns the steps of the `wasm` backend to repeat in turns with a setup, if the memory suffices for all of them. Turns
 * are slow, so only the native tier and the shared GPU take them, and only with the most threads.
 */
function rivalsOf({ backend, threads, kernel, forceGpu }: Setup, steps: readonly Step[], threadsMax: number): Step[] {
  if (threads < threadsMax || (backend === 'webgpu' ? forceGpu : kernel === undefined)) return [];
  const rivals = steps.filter((step) => step.backend === 'wasm' && step.threads === threads);
  // A GPU's process is about as large as a prover.
  const roomMb = (1_024 * describeMachine().memory_gb) / (rivals.length + 2);
  return rivals.every((step) => (step.figures.peak_rss_mb ?? 0) < roomMb) ? rivals : [];
}

const isEmulated = (device = ''): boolean => device.endsWith(', software');

/** Returns 1 and the quarters of `most`, so that a large host needs no more steps than one with eight cores. */
export const threadCounts = (most: number): number[] => [
  ...new Set([1, ...[1, 2, 3, 4].map((quarters) => Math.ceil((most * quarters) / 4))]),
];

/**
 * Returns the setups to measure, notes that say what is left out, and the GPU's name if a setup uses it. Throws `usage`
 * or `backend_unavailable` if a backend in `requested`, the value of `--backends`, is unknown or cannot run.
 */
export function planSteps(
  described: Awaited<ReturnType<typeof describeBackends>>,
  requested: string | undefined,
  counts: readonly number[],
  hasAvx2 = false,
): { setups: Setup[]; notes: string[]; device: string | undefined } {
  const selected = requested && names(described.map(({ name }) => name))(requested, 'backends');
  const notes: string[] = [];
  let device: string | undefined;
  const setups = described.flatMap(({ name: backend, available, detail, code, device: name = 'unknown' }): Setup[] => {
    const all = counts.map((threads) => ({ backend, threads }));
    if (selected && !selected.includes(backend)) {
      // The GPU is always compared with the CPU.
      return backend === 'wasm' && selected.includes('webgpu') ? all.slice(-1) : [];
    }
    // A driver that crashes belongs in the report, to which the test of the GPU adds it.
    if (!available && code !== 'prover_crashed') {
      const message = `${backend} is not available: ${detail}`;
      if (selected) throw new ZkraftError('backend_unavailable', message, { field: 'backends' });
      notes.push(`Backend ${backend} is not available; zkraft info gives the reason.`);
      return [];
    }
    if (backend === 'webgpu') {
      if (!selected && isEmulated(name)) {
        notes.push(
          'Backend webgpu is left out, because its adapter only emulates a GPU. To measure it, add --backends wasm,webgpu.',
        );
        return [];
      }
      device = name;
      return all.slice(-1).flatMap((setup) => [{ ...setup, forceGpu: true }, setup]);
    }
    if (!selected && backend === 'snarkjs') {
      notes.push(
        'Backend snarkjs is a slow reference, so it gets one step, and none on a slow circuit. For all steps, add --backends wasm,snarkjs.',
      );
      return all.slice(0, 1);
    }
    if (backend === 'command') notes.push("The memory of backend command excludes the program's own.");
    return all;
  });
  if (!hasAvx2) return { setups, notes, device };
  const withAvx2 = setups.flatMap((setup): Setup[] => {
    const native = { ...setup, kernel: 'avx2' } as const;
    return setup.backend === 'wasm' ? [setup, native] : [setup.backend === 'webgpu' ? native : setup];
  });
  return { setups: withAvx2, notes, device };
}

/** Returns the limits of the calculator, with the memory that it would get if it were registered with this input. */
async function witnessLimitsOf(paths: CircuitPaths, config: Config): Promise<WitnessLimits | undefined> {
  const rewrite = config.get('zkp.rewrite_calculators');
  const wasm = await readFile(paths.wasm);
  const calculator = new WitnessCalculator(wasm, undefined, { rewrite });
  calculator.run(JSON.parse(await readFile(paths.input, 'utf8')));
  const cost = { witnessBytes: calculator.memoryBytes, measured: true };
  const memoryBytes = witnessBytesMax({ circuitType: 'custom', files: { wasm } }, cost);
  return memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: WITNESS_TIMEOUT_MS };
}
