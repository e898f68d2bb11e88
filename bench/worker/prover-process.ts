/** Entry point of the process of one step of `zkraft bench worker`. It creates and calls its prover as a worker does. */
import { readFile } from 'node:fs/promises';
import { createLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { createWorkerProver } from '../../src/launch/worker.ts';
import { circuitFromFiles, type ProveResult, type Prover, type WitnessLimits } from '../../src/prover/index.ts';
import type { CircuitPaths } from '../circuits/files.ts';
import { failure } from '../harness/benchmark.ts';
import { serve } from '../harness/child.ts';
import { ownPeakRssMb } from '../harness/external-process.ts';
import { type Backlog, runBacklog } from './backlog.ts';

export interface ProverRequest {
  /** The worker's settings, by the names of their flags. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly paths: CircuitPaths;
  readonly witnessLimits: WitnessLimits | undefined;
}

let prover: Prover;
let prove: () => Promise<void>;
let last: ProveResult;

const methods = {
  async start({ flags, paths: { zkey, wasm, input }, witnessLimits }: ProverRequest): Promise<void> {
    const logger = createLogger({ level: 'warn', format: 'console', output: 'stderr' });
    prover = await createWorkerProver(loadConfig({ flags }), logger);
    // The proofs are discarded, so a development key is harmless.
    const circuit = await circuitFromFiles({ zkey, wasm, allowInsecureKey: true });
    const signals = JSON.parse(await readFile(input, 'utf8'));
    await prover.warm(circuit, { witnessLimits });
    prove = async () => {
      last = await prover.prove(circuit, signals, { witnessLimits, timeoutMs: Number.POSITIVE_INFINITY });
      if (last.backend !== prover.backend)
        throw failure('the GPU failed and the CPU took over; run zkraft info --gpu-test');
    };
  },
  async run(backlog: Backlog) {
    const timing = await runBacklog(prove, backlog);
    return { ...timing, peakRssMb: ownPeakRssMb(), proof: last.proof, publicSignals: last.publicSignals };
  },
  close: () => prover.close(),
};
export type ProverMethods = typeof methods;
serve(methods);
