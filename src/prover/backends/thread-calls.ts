/**
 * The calls that a proving thread serves: verification, and the steps of each backend that computes in the threads.
 *
 * Proving keys and witness calculators are passed by reference, as shared memory or as a path.
 */

import { invariant } from '../../common/core/index.ts';
import { Verifier } from '../pairing/verifier.ts';
import type { SharedValues } from '../threads/calls.ts';
import type { WitnessProvider } from '../witness/provider.ts';
import { commandCalls } from './command/calls.ts';
import { commonCalls } from './common-calls.ts';
import { snarkjsCalls, snarkjsVerifier } from './snarkjs/index.ts';
import { wasmCalls } from './wasm/calls.ts';
import { ProofFinisher, WasmThread, type WasmThreadData } from './wasm/thread.ts';
import { gpuAssistCalls } from './webgpu/assist-calls.ts';

export type { WasmThreadData };

const callsWithoutKernels = (witnesses: WitnessProvider) => ({
  ...commonCalls(snarkjsVerifier, witnesses),
  ...snarkjsCalls(witnesses),
});

async function callsWithKernels(data: WasmThreadData, witnesses: WitnessProvider, shared: SharedValues) {
  const finisher = new ProofFinisher(await Verifier.create(data.kernel));
  const instances = new WeakMap<WebAssembly.Memory, WasmThread>();
  const inMemory = (id: number): WasmThread => {
    const memory = shared.get(id) as WebAssembly.Memory | undefined;
    invariant(memory !== undefined, 'a call must not refer to a memory that has been replaced');
    const thread = instances.get(memory) ?? new WasmThread(data, memory, finisher.verifier);
    instances.set(memory, thread);
    return thread;
  };
  return {
    ...commonCalls(finisher, witnesses),
    ...wasmCalls(finisher, inMemory, witnesses),
    ...gpuAssistCalls(finisher, witnesses),
    ...commandCalls(witnesses),
  };
}

export type ThreadCalls = Awaited<ReturnType<typeof callsWithKernels>> & ReturnType<typeof snarkjsCalls>;

/** Creates the handlers of one thread. `kernels` is undefined if the backend does not use the WebAssembly kernels. */
export async function createThreadCalls(
  kernels: WasmThreadData | undefined,
  witnesses: WitnessProvider,
  shared: SharedValues,
): Promise<Partial<ThreadCalls>> {
  return kernels ? await callsWithKernels(kernels, witnesses, shared) : callsWithoutKernels(witnesses);
}
