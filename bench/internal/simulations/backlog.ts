/**
 * Simulates a worker whose slots are always full. The scheduler, the allocator and the steps of each proof are real, and
 * the calls are imitated. One copy of the key is loaded at the start, and the time includes loading further copies.
 */
import { Scheduler } from '../../../src/prover/backends/scheduler.ts';
import { type SharedCircuit, SharedCircuits } from '../../../src/prover/backends/shared-circuits.ts';
import { WasmBackend } from '../../../src/prover/backends/wasm/backend.ts';
import { circuitFromFiles } from '../../../src/prover/internal.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { provingMemoryBytes } from '../../../src/worker/index.ts';
import type { CircuitPaths } from '../../circuits/files.ts';
import { imitate, type Profile } from './profile.ts';
import { readInput } from './replay.ts';
import { VirtualThreads } from './virtual-threads.ts';

/** The number is not whole, so that the last tasks leave threads to divide. */
const TASKS_PER_CORE = 10.5;

export interface BacklogOptions {
  readonly cores: readonly number[];
  readonly gibPerCore: number;
  /** Size of the simulated circuit, as a multiple of the given one. */
  readonly scale: number;
}

export async function backlog(paths: CircuitPaths, profile: Profile, { cores, gibPerCore, scale }: BacklogOptions) {
  const circuit = await scaledCircuit(paths, scale);
  const selected = await selectKernels();
  const run = async (count: number, memoryBytes: number) => {
    let [calls, runningMax] = [0, 0];
    const threads = new VirtualThreads(count, (call) => {
      runningMax = Math.max(runningMax, scheduler.running);
      const { ms, result } = imitate(profile, call, scale);
      // Vary each call by up to a tenth, so that the proofs do not stay in step.
      return { ms: ms * (1 + 0.1 * Math.sin((calls++) ** 2)), result };
    });
    const memoryBytesMax = provingMemoryBytes(count, { memoryBytes });
    const scheduler: Scheduler = new Scheduler(threads, { queueMax: count, memoryBytesMax });
    const backend = new WasmBackend({ selected, circuitsMax: 1 }, threads, scheduler);
    await threads.simulate(() => backend.warm(circuit, {}));
    const tasks = Math.ceil(TASKS_PER_CORE * Math.max(count, 16));
    let left = tasks;
    const slot = async (): Promise<void> => {
      while (left-- > 0) await backend.prove(circuit, { signals: {} }, { timeoutMs: Number.POSITIVE_INFINITY });
    };
    const ms = await threads.simulate(() => Promise.all(Array.from({ length: count }, slot)));
    return { rate: (1000 * tasks) / ms, runningMax, memories: threads.shared.size };
  };
  const one = await run(1, 2 ** 36);
  const rows = [];
  for (const count of cores) {
    const { rate, runningMax, memories } = await run(count, count * gibPerCore * 2 ** 30);
    const domain = `2^${Math.log2(circuit.key.header.domainSize)}`;
    const percent = (100 * rate) / (count * one.rate);
    rows.push({ domain, cores: count, 'proofs/s': rate, '% of ideal': percent, 'at once': runningMax, memories });
  }
  return rows;
}

/** Describes a registered circuit that is `scale` times as large as the given one. Its key cannot be read. */
async function scaledCircuit(paths: CircuitPaths, scale: number): Promise<SharedCircuit> {
  const artifacts = await circuitFromFiles({ zkey: paths.zkey, wasm: paths.wasm });
  const calculator = new WitnessCalculator(artifacts.wasm as Uint8Array);
  calculator.run(await readInput(paths));
  const { key, ...circuit } = await new SharedCircuits(1).get(artifacts);
  const header = { ...key.header, wires: scale * key.header.wires, domainSize: scale * key.header.domainSize };
  const ranges = Object.entries(key.ranges).map(([name, { length }]) => [name, { offset: 0, length: scale * length }]);
  return {
    ...circuit,
    key: { ...key, header, ranges: Object.fromEntries(ranges) },
    witnessLimits: { memoryBytes: scale * calculator.memoryBytes + 64 * 2 ** 20, timeoutMs: 600_000 },
  };
}
