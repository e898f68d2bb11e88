/** Entry point of the process of one step of `zkraft bench worker`. It creates and calls its prover as a worker does. */
import { readFile } from 'node:fs/promises';
import { createLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { createWorkerProver } from '../../src/launch/worker.ts';
import { circuitFromFiles, type ProveResult, type Prover, type WitnessLimits } from '../../src/prover/internal.ts';
import type { CircuitPaths } from '../circuits/files.ts';
import { failure } from '../harness/benchmark.ts';
import { notify, serve } from '../harness/child.ts';
import { ownPeakRssMb } from '../harness/external-process.ts';
import { type Backlog, keepBusy, runBacklog } from './backlog.ts';

export interface ProverRequest {
  /** The worker's settings, by the names of their flags. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly paths: CircuitPaths;
  readonly witnessLimits: WitnessLimits | undefined;
}

/** Number of recent proofs of each backend that are kept for an independent verification. */
const PROOFS_KEPT = 4;

let prover: Prover;
let run: () => Promise<string>;
const slots = (): number => prover.slots;
const recent = new Map<string, ProveResult[]>();

const methods = {
  /** Sends each warning of the prover as a notification. A GPU failure, which the prover survives, fails a later call. */
  async start({ flags, paths, witnessLimits, forceGpu }: ProverRequest & { forceGpu: boolean }): Promise<void> {
    let gpuFailure: string | undefined;
    const onGpuFailure = (message: string): void => {
      gpuFailure ??= message;
    };
    const logger = Object.assign(createLogger({ level: 'warn', format: 'json', output: 'stderr' }), { warn: notify });
    prover = await createWorkerProver(loadConfig({ flags }), logger, undefined, { gpu: { forceGpu, onGpuFailure } });
    // The proofs are discarded, so a development key is harmless.
    const circuit = await circuitFromFiles({ zkey: paths.zkey, wasm: paths.wasm, allowInsecureKey: true });
    const signals = JSON.parse(await readFile(paths.input, 'utf8'));
    // With a GPU, this also waits until it has loaded the key and compiled its shaders, and has been measured.
    await prover.warm(circuit, { witnessLimits });
    run = async () => {
      const result = await prover.prove(circuit, signals, { witnessLimits, timeoutMs: Number.POSITIVE_INFINITY });
      const { backend } = result;
      if (gpuFailure !== undefined) throw failure(gpuFailure);
      if (forceGpu && backend !== 'webgpu') throw failure('the GPU failed, and the CPU took over');
      recent.set(backend, [result, ...(recent.get(backend) ?? [])].slice(0, PROOFS_KEPT));
      return backend;
    };
  },
  backlog: (backlog: Backlog) => runBacklog({ run, slots }, backlog),
  /** Returns the times of tasks that run one after another. */
  async alone(durationMs: number): Promise<number[]> {
    const timesMs: number[] = [];
    const deadlineMs = performance.now() + durationMs;
    await keepBusy({ run, slots: () => 1 }, ({ startMs, endMs }) => {
      timesMs.push(endMs - startMs);
      return endMs >= deadlineMs;
    });
    return timesMs;
  },
  state: () => ({ slots: slots(), peakRssMb: ownPeakRssMb(), results: [...recent.values()].flat() }),
  close: () => prover.close(),
};
export type ProverMethods = typeof methods;
serve(methods);
