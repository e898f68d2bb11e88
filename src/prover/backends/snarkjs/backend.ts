/** The `snarkjs` backend, a reference implementation that runs each proof in one thread. index.ts is the thread's side. */
import { type Backend, type BackendContext, warmThreads } from '../backend.ts';
import type { snarkjsCalls } from './index.ts';

export const usesKernels = false;

export const describe = async (): Promise<string> => 'reference backend using snarkjs (GPL-3.0)';

export const create = async ({ threads }: BackendContext<ReturnType<typeof snarkjsCalls>>): Promise<Backend> => ({
  warm: (circuit, { signal }) => warmThreads(threads, { circuit, verificationKey: circuit.verificationKey }, signal),

  async prove(circuit, input, { signal, timeoutMs, onStage }) {
    let queueMs = 0;
    const onStart = (waitedMs: number): void => {
      queueMs = waitedMs;
    };
    const { proof, publicSignals, ...timings } = await threads.run(
      { kind: 'snarkjs-prove', circuit, input },
      { signal, timeoutMs, onEvent: onStage, onStart },
    );
    return { proof, publicSignals, backend: 'snarkjs', timings: { queueMs, ...timings, verifyMs: 0 } };
  },
});
