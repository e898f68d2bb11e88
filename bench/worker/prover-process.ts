/** The process of one setup of `zkraft bench worker`. It creates its prover as a worker does. */
import { readFile } from 'node:fs/promises';
import { deserialize } from 'node:v8';
import type { MerklePath } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { WORKER_LEASES_MAX } from '../../src/common/rpc/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { createWorkerProver } from '../../src/launch/worker.ts';
import {
  circuitFromFiles,
  loadCircuit,
  openDirectoryArtifacts,
  type ProveResult,
  type Prover,
} from '../../src/prover/internal.ts';
import { element } from '../circuits/fixtures.ts';
import { failure } from '../harness/benchmark.ts';
import { notify, serve } from '../harness/child.ts';
import { ownPeakRssMb } from '../harness/external-process.ts';
import { watchOtherLoad } from '../harness/machine.ts';
import { type Run, runBacklog } from './backlog.ts';
import type { LeafPaths, Tasks } from './workloads.ts';

export interface ProverRequest {
  /** The worker's settings, by the names of their flags. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly tasks: Tasks;
  readonly forceGpu: boolean;
}

/** What one turn measured. */
export interface Turn {
  readonly proofsPerSecond: number;
  /** CPU time per proof. Undefined if another process takes part. */
  readonly cpuMs?: number | undefined;
  readonly gpuSharePercent: number;
  readonly peakRssMb: number;
  readonly otherLoadPercent?: number | undefined;
}

/** What a slot runs, by the name of the workload. */
type Runs = Readonly<Record<string, Run>>;

/** The leader gives a slot about this many Merkle tasks at a time. The proofs of such a chunk share work. */
const CHUNK_TASKS = 16;
/** V8 optimizes the kernels during the first proofs. */
const WARM_UP = { chunkTasks: 4, ms: 1_500 };

let prover: Prover;
let runs: Runs;
let gpuFailure: string | undefined;
let isGpuForced = false;
/** The last proof of each backend, which the parent verifies with snarkjs. */
const lastProofs = new Map<string, ProveResult>();

/** Records a proof, and returns the name of its backend. Throws if the GPU has failed, which a prover survives. */
function record(result: ProveResult): string {
  if (gpuFailure !== undefined) throw failure(gpuFailure);
  if (isGpuForced && result.backend !== 'webgpu') throw failure('the GPU failed, and the CPU took over');
  lastProofs.set(result.backend, result);
  return result.backend;
}

async function loadMerkle(tasks: Tasks & { kind: 'merkle' }): Promise<Runs> {
  const circuit = await loadCircuit(await openDirectoryArtifacts(tasks.artifactsDir), tasks.circuitId);
  const { random, adjacent }: LeafPaths = deserialize(await readFile(tasks.leafPaths));
  await prover.warm(circuit);
  let created = 0;
  const nextTask = (paths: readonly MerklePath[]) => {
    created += 1;
    return { path: paths[created % paths.length] as MerklePath, externalHash: element(`external hash ${created}`) };
  };
  const chunksOf = (leafPaths: readonly MerklePath[], size: number) => async (): Promise<string[]> => {
    const paths = Array.from({ length: size }, () => nextTask(leafPaths));
    const backends: string[] = [];
    for await (const item of prover.proveMerkleBatch(circuit, { paths })) {
      if ('error' in item) throw item.error;
      backends.push(record(item.result));
    }
    return backends;
  };
  await runBacklog(chunksOf(random, WARM_UP.chunkTasks), prover.slots, WARM_UP.ms);
  const size = Math.min(CHUNK_TASKS, Math.floor(WORKER_LEASES_MAX / (prover.slots + 1)));
  return { 'random leaves': chunksOf(random, size), 'adjacent leaves': chunksOf(adjacent, size) };
}

async function loadRegistered({ zkey, wasm, input, witnessLimits }: Tasks & { kind: 'registered' }): Promise<Runs> {
  // The proofs are discarded, so a development key is harmless.
  const circuit = await circuitFromFiles({ zkey, wasm, allowInsecureKey: true });
  const signals = JSON.parse(await readFile(input, 'utf8'));
  // With a GPU, this also waits until it has loaded the key and compiled its shaders, and has been measured.
  await prover.warm(circuit, { witnessLimits });
  const options = { witnessLimits, timeoutMs: Number.POSITIVE_INFINITY };
  const run = async () => [record(await prover.prove(circuit, signals, options))];
  await runBacklog(run, prover.slots, WARM_UP.ms);
  return { tasks: run };
}

const methods = {
  /** Returns the peak memory in MiB. Sends each warning of the prover as a notification. */
  async start({ flags, tasks, forceGpu }: ProverRequest): Promise<number> {
    isGpuForced = forceGpu;
    const onGpuFailure = (message: string): void => {
      gpuFailure ??= message;
    };
    const logger = Object.assign(createLogger({ level: 'warn', format: 'json', output: 'stderr' }), { warn: notify });
    prover = await createWorkerProver(loadConfig({ flags }), logger, undefined, { gpu: { forceGpu, onGpuFailure } });
    runs = await (tasks.kind === 'merkle' ? loadMerkle(tasks) : loadRegistered(tasks));
    return ownPeakRssMb();
  },
  async turn({
    workload,
    durationMs,
  }: {
    workload: string;
    durationMs: number;
  }): Promise<Turn & { proofs: ProveResult[] }> {
    const [otherLoad, cpuBefore] = [watchOtherLoad(), process.cpuUsage()];
    const { backends, elapsedMs } = await runBacklog(runs[workload] as Run, prover.slots, durationMs);
    const { user, system } = process.cpuUsage(cpuBefore);
    // The GPU and an external prover run in processes of their own, which would count as other load.
    const hasOtherProcess = prover.backend === 'webgpu' || prover.backend === 'command';
    return {
      proofsPerSecond: (1_000 * backends.length) / elapsedMs,
      cpuMs: hasOtherProcess ? undefined : (user + system) / 1_000 / backends.length,
      gpuSharePercent: (100 * backends.filter((backend) => backend === 'webgpu').length) / backends.length,
      peakRssMb: ownPeakRssMb(),
      otherLoadPercent: hasOtherProcess ? undefined : otherLoad(),
      proofs: [...lastProofs.values()],
    };
  },
  close: () => prover.close(),
};
export type ProverMethods = typeof methods;
serve(methods);
