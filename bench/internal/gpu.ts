/** Where the time of a proof on the GPU goes: each shader's time, the card's idle share, and the host's CPU time. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { deserialize } from 'node:v8';
import { type MerklePath, threadCpuMs } from '../../src/common/index.ts';
import {
  circuitFromFiles,
  createProver,
  loadCircuit,
  openDirectoryArtifacts,
  type Prover,
} from '../../src/prover/internal.ts';
import { element } from '../circuits/fixtures.ts';
import { type BenchContext, failure, partOf } from '../harness/benchmark.ts';
import type { Findings, Result } from '../harness/report.ts';
import { type Run, runBacklog } from '../worker/backlog.ts';
import { type LeafPaths, prepareTasks, type Tasks } from '../worker/workloads.ts';
import type { InternalOptions } from './options.ts';

/** The leader gives a slot about this many Merkle tasks at a time. */
const CHUNK_TASKS = 16;

/** What a slot runs, by the name of the workload, and whether only one slot runs it. */
type Workloads = readonly (readonly [name: string, run: Run, isAlone?: boolean])[];

/** Loads a circuit on the GPU. */
async function workloadsOf(prover: Prover, tasks: Tasks): Promise<Workloads> {
  if (tasks.kind === 'registered') {
    const circuit = await circuitFromFiles({ zkey: tasks.zkey, wasm: tasks.wasm, allowInsecureKey: true });
    const input = JSON.parse(await readFile(tasks.input, 'utf8'));
    await prover.warm(circuit);
    const run: Run = async () => [(await prover.prove(circuit, input)).backend];
    return [
      ['a backlog', run],
      ['one at a time', run, true],
    ];
  }
  const circuit = await loadCircuit(await openDirectoryArtifacts(tasks.artifactsDir), tasks.circuitId);
  const { random, adjacent }: LeafPaths = deserialize(await readFile(tasks.leafPaths));
  await prover.warm(circuit);
  let created = 0;
  const chunksOf = (all: readonly MerklePath[], length: number) => async (): Promise<string[]> => {
    const paths = Array.from({ length }, (_, i) => all[(created + i) % all.length] as MerklePath);
    created += length;
    const backends: string[] = [];
    for await (const item of prover.proveMerkleBatch(circuit, {
      paths: paths.map((path) => ({ path, externalHash: element(`external hash ${created}`) })),
    })) {
      if ('error' in item) throw item.error;
      backends.push(item.result.backend);
    }
    return backends;
  };
  return [
    ['random leaves', chunksOf(random, CHUNK_TASKS)],
    ['adjacent leaves', chunksOf(adjacent, CHUNK_TASKS)],
    ['one at a time', chunksOf(random, 1), true],
  ];
}

/** Rejects with `backend_unavailable` without a GPU. */
export async function gpu(options: InternalOptions<'gpu'>, context: BenchContext): Promise<Findings> {
  const { circuits, form, threads, seconds } = options;
  const cacheDir = options['cache-dir'] ?? join(context.dataDir, 'bench');
  const warnings: string[] = [];
  const shaderMs = new Map<string, number>();
  let driverCpuMs = 0;
  await using prover = await createProver({
    backend: 'webgpu',
    forceGpu: true,
    threads,
    gpuForm: form?.[0],
    onWarning: (message) => warnings.push(message),
    onGpuStep: (step) => context.onProgress(0, step),
    onGpuProfile(times, cpuMs) {
      for (const [name, ms] of Object.entries(times)) shaderMs.set(name, (shaderMs.get(name) ?? 0) + ms);
      driverCpuMs = cpuMs;
    },
  });

  const measure = async (run: Run, isAlone: boolean) => {
    const backlog = (ms: number) => runBacklog(run, isAlone || prover.isSoftware ? 1 : prover.slots, ms);
    await backlog(500 * seconds);
    shaderMs.clear();
    const before = { cpu: process.cpuUsage(), mainMs: threadCpuMs(), driverCpuMs };
    const { backends, elapsedMs } = await backlog(1_000 * seconds);
    context.signal.throwIfAborted();
    if (backends.some((backend) => backend !== 'webgpu')) throw failure(`the CPU took over: ${warnings.join('; ')}`);
    if (shaderMs.size === 0) throw failure('this adapter has no timestamp queries');
    const proofs = backends.length;
    const { user, system } = process.cpuUsage(before.cpu);
    const busyMs = [...shaderMs.values()].reduce((sum, ms) => sum + ms);
    const figures = {
      proofs_per_s: (1_000 * proofs) / elapsedMs,
      gpu_ms: busyMs / proofs,
      gpu_idle_percent: 100 * Math.max(0, 1 - busyMs / elapsedMs),
      host_cpu_ms: (user + system) / 1_000 / proofs,
      main_thread_ms: (threadCpuMs() - before.mainMs) / proofs,
      gpu_process_cpu_ms: (driverCpuMs - before.driverCpuMs) / proofs,
    };
    const shaders = [...shaderMs]
      .sort(([, a], [, b]) => b - a)
      .map(([name, ms]) => ({ name, figures: { gpu_ms: ms / proofs, share_percent: (100 * ms) / busyMs } }));
    return { figures, shaders };
  };

  const summary = [];
  const results: Result[] = [];
  for (const [i, name] of circuits.entries()) {
    const part = partOf(context, i, circuits.length);
    const { tasks } = await prepareTasks({ name, source: name, cacheDir, part });
    for (const [workload, run, isAlone = false] of await workloadsOf(prover, tasks)) {
      part.onProgress(0, `${name}: timing ${workload}`);
      const { figures, shaders } = await measure(run, isAlone);
      summary.push({ name: `${name}, ${workload}`, figures });
      results.push({
        title: 'the time of each shader for one proof',
        params: { circuit: name, workload },
        rows: shaders,
      });
    }
  }
  const params = { adapter: prover.device ?? '', ...(form && { form: form.join() }), threads };
  return {
    answers: summary.map(({ name, figures }) => ({
      subject: name,
      figure: `${Number(figures.proofs_per_s.toPrecision(3))} proofs/s, with the GPU idle for ${Math.round(figures.gpu_idle_percent)}%`,
    })),
    results: [{ title: 'the cost of a proof', params, rows: summary }, ...results],
    notes: [
      `Leaves are proved in batches of ${CHUNK_TASKS}, which fill the prover's slots as a backlog does. With one at a time, the rate is the inverse of the latency.`,
      "The GPU's time comes from timestamp queries. The GPU is idle for the rest of the elapsed time.",
      "The host's CPU time is that of the prover's process, including its main thread. The GPU's process is counted separately, and as other load.",
      'The quotient takes quotient-rows, ntt and quotient-scalars. An MSM sorts (msm-digits, msm-scan), adds points to buckets (msm-accumulate) and sums the buckets (msm-combine).',
      'Without --form, the shaders have the form that zkraft info --gpu-test names.',
    ],
    warnings,
  };
}
