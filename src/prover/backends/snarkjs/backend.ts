/** The `snarkjs` backend, a reference implementation that runs each proof in one thread. index.ts is the thread's side. */

import { runUntilReleased } from '../../threads/executor.ts';
import { type Backend, type BackendContext, warmThreads } from '../backend.ts';
import type { snarkjsCalls } from './index.ts';
import { findSnarkjs } from './locate.ts';

export const usesKernels = false;

export const describe = async () => ({ detail: 'reference backend using snarkjs (GPL-3.0)' });

export async function create({
  threads,
  scheduler,
}: BackendContext<ReturnType<typeof snarkjsCalls>>): Promise<Backend> {
  // Fail now, rather than in the first proof, if the package is absent.
  findSnarkjs();
  return {
    warm: (circuit, { signal }) =>
      scheduler.run(circuit, { signal }, () =>
        warmThreads(threads, { circuit, verificationKey: circuit.verificationKey }, signal),
      ),

    prove: (circuit, input, { signal, timeoutMs, onStage }) =>
      scheduler.run(circuit, { signal, timeoutMs }, async ({ queueMs }) => {
        const { proof, publicSignals, ...timings } = await runUntilReleased(
          threads,
          { kind: 'snarkjs-prove', circuit, input },
          { signal, timeoutMs, onEvent: onStage, accepted: true },
        );
        return { proof, publicSignals, backend: 'snarkjs', timings: { queueMs, ...timings, verifyMs: 0 } };
      }),
  };
}
