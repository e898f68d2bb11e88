/**
 * The calls that a proving thread serves: verification, and the steps of each backend that computes in the threads.
 *
 * Proving keys and witness calculators are passed by reference, as shared memory or as a path.
 */
import type { WitnessProvider } from '../witness/provider.ts';
import { commandCalls } from './command/calls.ts';
import { commonCalls } from './common-calls.ts';
import { snarkjsCalls, snarkjsVerifier } from './snarkjs/index.ts';
import { wasmCalls } from './wasm/calls.ts';
import { WasmThread, type WasmThreadData } from './wasm/thread.ts';
import { gpuAssistCalls } from './webgpu/assist-calls.ts';

const callsWithoutKernels = (witnesses: WitnessProvider) => ({
  ...commonCalls(snarkjsVerifier, witnesses),
  ...snarkjsCalls(witnesses),
});

const callsWithKernels = (thread: WasmThread, witnesses: WitnessProvider) => ({
  ...commonCalls(thread, witnesses),
  ...wasmCalls(thread, witnesses),
  ...gpuAssistCalls(thread, witnesses),
  ...commandCalls(witnesses),
});

export type ThreadCalls = ReturnType<typeof callsWithKernels> & ReturnType<typeof snarkjsCalls>;

/** Creates the handlers of one thread. `kernels` is undefined if the backend does not use the WebAssembly kernels. */
export async function createThreadCalls(
  kernels: WasmThreadData | undefined,
  witnesses: WitnessProvider,
): Promise<Partial<ThreadCalls>> {
  return kernels ? callsWithKernels(await WasmThread.create(kernels), witnesses) : callsWithoutKernels(witnesses);
}
