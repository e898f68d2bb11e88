/** Entry point of a proving thread. Connects the backends' calls to the witness generators of the built-in circuits. */
import './node/disk-files.ts';
import { runFileCheck } from './artifacts/check.ts';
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

/** A pool without data only checks the files of a circuit. */
export default serveCalls((data: ProvingThreadData | undefined, shared): object =>
  data ? createProvingCalls(data, shared) : { 'check-files': runFileCheck },
);
