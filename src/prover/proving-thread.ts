/** Entry point of a proving thread. Connects the backends' calls to the witness generators of the built-in circuits. */
import './node/disk-files.ts';
import { createThreadCalls, type ThreadCalls, type WasmThreadData } from './backends/thread-calls.ts';
import { builtInWitnesses } from './circuits/witnesses.ts';
import { type SharedValues, serveCalls } from './threads/calls.ts';
import { WitnessProvider } from './witness/provider.ts';

export interface ProvingThreadData {
  readonly kernels: WasmThreadData | undefined;
  readonly rewriteCalculators?: boolean | undefined;
}

/** Creates the handlers of one thread, before its first call. */
export function createProvingCalls(
  { kernels, rewriteCalculators }: ProvingThreadData,
  shared: SharedValues,
): Promise<Partial<ThreadCalls>> {
  const witnesses = new WitnessProvider(builtInWitnesses(kernels?.kernel), rewriteCalculators);
  return createThreadCalls(kernels, witnesses, shared);
}

export default serveCalls(createProvingCalls);
