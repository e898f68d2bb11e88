/**
 * `zkraft bench worker`: what a million proofs cost on this host, which settings are fastest, and whether its GPU
 * computes correctly. docs/performance.md describes the method.
 */
import { homedir } from 'node:os';
import { messageOf, PACKAGE_ROOT, plural, ZkraftError } from '../../src/common/index.ts';
import { flagOf } from '../../src/config/index.ts';
import {
  describeBackends,
  isNativeKernel,
  type KernelChoice,
  type NativeTier,
  selectProvingKernels,
} from '../../src/prover/internal.ts';
import { readBudget } from '../../src/worker/index.ts';
import { selectCircuits } from '../circuits/selection.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { names } from '../harness/flags.ts';
import type { CircuitIdentity, Findings } from '../harness/report.ts';
import { interleave } from '../harness/statistics.ts';
import { type Options, WORKER_SETTINGS } from '../options.ts';
import { examineGpu } from './gpu.ts';
import { type CircuitTurns, type Setup, withoutPaths, workerFindings } from './report.ts';
import { Side } from './side.ts';
import { prepareTasks } from './workloads.ts';

/** The time for the rounds of one circuit. With the preparation, a default run stays below two minutes. */
const BUDGET_MS = 80_000;
const TIER_TITLES: Readonly<Record<NativeTier, string>> = { avx512: 'AVX-512', avx2: 'AVX2' };
const UNFINISHED: Findings = { answers: [{ subject: 'unfinished run', figure: 'no result' }], results: [], notes: [] };

export async function worker(options: Options<'worker'>, context: BenchContext): Promise<Findings> {
  const { config, signal } = context;
  const selected = selectCircuits(options, 'merkle-20', context);
  const { concurrency, cpus: cores, memoryBytes } = readBudget();
  const gpuAdapter = config.get('zkp.gpu_adapter');
  const [warnings, failures] = [new Set<string>(), new Set<string>()];
  const onWarning = (message: string): void => void warnings.add(message);
  const described = await describeBackends({ gpuAdapter, onWarning, command: config.get('zkp.command') });
  const native = await findNativeKernels(config.get('zkp.kernel'));
  const plan = planSetups(described, options, concurrency, native.kernels);
  const [standard] = plan.setups;
  const changed = WORKER_SETTINGS.filter((key) => config.sourceOf(key) !== 'default');
  const flags = Object.fromEntries(changed.map((key) => [flagOf(key), config.get(key)]));
  // The recommendation keeps the run's settings, except for the program's paths, which can be private.
  const { 'zkp-command': _, ...publicFlags } = flags;
  // Every setup gets the flags. A native kernel among them would replace WebAssembly in the default setup too.
  if (isNativeKernel(config.get('zkp.kernel'))) flags['zkp-kernel'] = 'auto';

  const circuits: CircuitTurns[] = [];
  const identities: CircuitIdentity[] = [];
  /** The setups that have failed. They take no further turn, and their earlier turns are discarded. */
  const failed = new Set<Setup>();
  const dropGpu = (): void => {
    for (const setup of plan.setups.filter(({ backend }) => backend === 'webgpu')) failed.add(setup);
  };
  const gpu: Record<string, string | number> | undefined =
    plan.device === undefined ? undefined : { adapter: plan.device };
  const completed = (found: Findings): Findings => {
    const known = [options.zkey, options.wasm, options.input, options['cache-dir'], context.dataDir, homedir()];
    const shown = (texts: Iterable<string>): string[] => [...texts].map((text) => withoutPaths(text, known));
    return {
      ...found,
      // Users are asked to publish a report about a GPU, and a digest would confirm a guess of their input.
      circuits: gpu ? identities.map(({ input_sha256, ...identity }) => identity) : identities,
      answers: native.whyNot ? [...found.answers, { subject: 'native kernels', figure: native.whyNot }] : found.answers,
      gpu,
      notes: [...found.notes, ...plan.notes],
      warnings: [...(found.warnings ?? []), ...shown(warnings)],
      failures: shown(failures),
    };
  };
  const findings = (): Findings => {
    const setups = [standard, ...plan.setups.slice(1).filter((setup) => !failed.has(setup))] as const;
    const { isGpuEmulated } = plan;
    return completed(workerFindings(circuits, { setups, cores, flags: publicFlags, isGpuEmulated }));
  };

  if (gpu !== undefined) {
    context.onProgress(0, "testing the GPU's arithmetic");
    await examineGpu({ signal, onWarning, adapter: gpuAdapter || undefined }, gpu).catch((cause: unknown) => {
      signal.throwIfAborted();
      failures.add(`the test of the GPU failed: ${messageOf(cause)}`);
      dropGpu();
    });
    await context.save(completed(UNFINISHED));
  }
  for (const circuit of selected) {
    const { tasks, workloads, facts, identity } = await prepareTasks(circuit);
    identities.push(identity);
    // A GPU's process is about as large as a prover, and the system needs memory too.
    const residentMbMax = memoryBytes / 2 ** 20 / (2 * plan.setups.length);
    const durationMs = 1_000 * options.seconds;
    const request = {
      flags: { ...flags, 'data-dir': context.workDir },
      tasks,
      durationMs,
      residentMbMax,
      signal,
      onWarning,
    };
    const sides = plan.setups.map((setup) => new Side(setup, request));
    const attempt = async <Value>(side: Side, step: () => Promise<Value>): Promise<Value | undefined> => {
      if (failed.has(side.setup)) return undefined;
      return await step().catch(async (cause: unknown) => {
        const { code, message, field, ...quotes } = ZkraftError.from(cause);
        const text = `${circuit.name} failed with ${side.setup.name}: ${message}`;
        if (side.setup === standard || signal.aborted) throw new ZkraftError(code, text, { field, cause, quotes });
        failures.add(text);
        failed.add(side.setup);
        if (side.setup.backend === 'webgpu') dropGpu();
        await side.close();
        return undefined;
      });
    };
    try {
      for (const side of sides) {
        circuit.part.onProgress(0, `loading the key for ${side.setup.name}`);
        await attempt(side, () => side.load());
      }
      // The turns that are compared follow each other, so that the machine's speed changes little between them.
      const steps = workloads.flatMap((workload) => sides.map((side) => ({ workload, side })));
      const series = await interleave(
        steps.map(
          ({ workload, side }) =>
            () =>
              attempt(side, () => side.turn(workload)),
        ),
        0,
        options.runs ?? { budgetMs: BUDGET_MS },
        (fraction, i) => circuit.part.onProgress(fraction, `timing ${steps[i]?.side.setup.name}`),
      );
      const measured = steps.map(({ workload, side: { setup } }, i) => ({
        workload,
        setup,
        turns: series[i]?.flatMap(({ value }) => value ?? []) ?? [],
      }));
      circuits.push({ facts, series: measured });
    } finally {
      for (const side of sides) await side.close();
    }
    // An interrupted run has not compared the setups on all circuits, so its report recommends none.
    await context.save({ ...findings(), command: undefined });
  }
  return findings();
}

/** A value of `zkp.kernel` that uses the addon, and the tier that it selects on this host. */
type NativeKernel = { readonly kernel: NonNullable<Setup['kernel']>; readonly tier: NativeTier };

/**
 * Returns the native tiers to measure, the widest first, and the reason if `native` is not measured. Rejects with
 * `backend_unavailable` if `choice` requests native kernels that cannot run.
 */
async function findNativeKernels(
  choice: KernelChoice,
): Promise<{ kernels: NativeKernel[]; whyNot?: string | undefined }> {
  if (isNativeKernel(choice)) await selectProvingKernels(choice);
  else if (choice !== 'auto') return { kernels: [], whyNot: `not measured, because zkp.kernel is ${choice}` };
  const kernels: NativeKernel[] = [];
  let whyNot: string | undefined;
  for (const kernel of ['native', 'avx2'] as const) {
    try {
      const { addon } = await selectProvingKernels(kernel);
      if (addon && addon.tier !== kernels[0]?.tier) kernels.push({ kernel, tier: addon.tier });
    } catch (error) {
      whyNot ??= `not measured: ${withoutPaths(ZkraftError.from(error).problem, [PACKAGE_ROOT])}`;
    }
  }
  return { kernels, whyNot };
}

/**
 * Returns the setups to measure, notes that say what is left out, and the GPU's name if a setup uses it. The first setup
 * is a worker's default, with `threads` threads, and each other changes one setting. The last argument lists the native
 * tiers to measure. Throws `usage` or `backend_unavailable` if a backend in `--backends` is unknown or cannot run.
 */
export function planSetups(
  described: Awaited<ReturnType<typeof describeBackends>>,
  options: Partial<Pick<Options<'worker'>, 'backends' | 'threads'>>,
  threads: number,
  native: readonly NativeKernel[],
): { setups: [Setup, ...Setup[]]; notes: string[]; device: string | undefined; isGpuEmulated: boolean } {
  const standard = { name: 'the default', backend: 'wasm', threads };
  const setups: [Setup, ...Setup[]] = [standard];
  for (const { kernel, tier } of native) setups.push({ ...standard, kernel, name: TIER_TITLES[tier] });
  // Two hardware threads often share a core, so half of them may prove as fast as all.
  for (const count of options.threads ?? [Math.ceil(threads / 2)]) {
    if (count !== threads) setups.push({ ...standard, name: plural(count, 'thread'), threads: count });
  }

  const selected = options.backends && names(described.map(({ name }) => name))(options.backends, 'backends');
  const notes: string[] = [];
  let device: string | undefined;
  let isGpuEmulated = false;
  for (const { name: backend, available, detail, code, device: adapter = 'unknown', isSoftware = false } of described) {
    // snarkjs is a slow reference, which `bench circuits` compares.
    const isWanted = selected ? selected.includes(backend) : backend !== 'snarkjs';
    if (backend === standard.backend || !isWanted) continue;
    // A driver that crashes belongs in the report, to which the test of the GPU adds it.
    if (!available && code !== 'prover_crashed') {
      const message = `${backend} is not available: ${detail}`;
      if (selected) throw new ZkraftError('backend_unavailable', message, { field: 'backends' });
      notes.push(`Backend ${backend} is not available; zkraft info gives the reason.`);
    } else if (backend !== 'webgpu') {
      setups.push({ ...standard, name: `backend ${backend}`, backend });
      if (backend === 'command') notes.push("The memory of backend command excludes the program's.");
    } else if (!selected && isSoftware) {
      notes.push(
        'Backend webgpu is left out, because its adapter only emulates a GPU. To measure it, add --backends webgpu.',
      );
    } else {
      device = adapter;
      isGpuEmulated = isSoftware;
      const [widest] = native;
      const shared = { ...standard, ...(widest && { kernel: widest.kernel }), backend, name: 'GPU and CPU' };
      setups.push({ ...shared, name: 'GPU alone', forceGpu: true }, shared);
      if (widest) notes.push(`The threads of the setups with a GPU use ${TIER_TITLES[widest.tier]}.`);
    }
  }
  return { setups, notes, device, isGpuEmulated };
}
