/**
 * The calls that a proving thread serves: verification, and the steps of each backend that computes in the threads.
 *
 * Proving keys and witness calculators are passed by reference, as shared memory or as a path.
 */
import type { VerificationKey } from '../formats/index.ts';
import type { ProofClaim, UncheckedClaim } from '../types.ts';
import type { WitnessProvider } from '../witness/provider.ts';
import { type OnStage, selfCheck, type ThreadVerifier } from './proof-steps.ts';
import type { SharedCircuit } from './shared-circuits.ts';
import { snarkjsCalls, snarkjsVerifier } from './snarkjs/index.ts';
import { wasmCalls } from './wasm/calls.ts';
import { WasmThread, type WasmThreadData } from './wasm/thread.ts';
import { gpuAssistCalls } from './webgpu/assist-calls.ts';

/** A circuit to prove with, or only a key to verify with. */
export interface WarmTarget {
  readonly verificationKey: VerificationKey;
  readonly circuit?: SharedCircuit;
}

interface WithKey {
  readonly verificationKey: VerificationKey;
}

const commonCalls = (verifier: ThreadVerifier, witnesses: WitnessProvider) => ({
  async warm({ verificationKey, circuit }: WarmTarget) {
    await verifier.warm(verificationKey);
    if (circuit) await witnesses.warm(circuit);
  },

  verify: (call: WithKey & UncheckedClaim) => verifier.verify(call.verificationKey, call.proof, call.publicSignals),

  /** Returns the items that failed verification, with serialized errors. */
  async 'verify-batch'({ verificationKey, items }: WithKey & { readonly items: readonly UncheckedClaim[] }) {
    const bad = await verifier.verifyBatch(verificationKey, items);
    return bad.map(({ index, confirmed, error }) => ({ index, confirmed, error: error?.toJSON() }));
  },

  'self-check': (call: WithKey & ProofClaim & { readonly circuitId: string }, onStage: OnStage) =>
    selfCheck(verifier, call, call, onStage),
});

const callsWithoutKernels = (witnesses: WitnessProvider) => ({
  ...commonCalls(snarkjsVerifier, witnesses),
  ...snarkjsCalls(witnesses),
});

const callsWithKernels = (thread: WasmThread, witnesses: WitnessProvider) => ({
  ...commonCalls(thread, witnesses),
  ...wasmCalls(thread, witnesses),
  ...gpuAssistCalls(thread, witnesses),
});

export type ThreadCalls = ReturnType<typeof callsWithKernels> & ReturnType<typeof snarkjsCalls>;

/** Creates the handlers of one thread. `kernels` is undefined if the backend does not use the WebAssembly kernels. */
export async function createThreadCalls(
  kernels: WasmThreadData | undefined,
  witnesses: WitnessProvider,
): Promise<Partial<ThreadCalls>> {
  return kernels ? callsWithKernels(await WasmThread.create(kernels), witnesses) : callsWithoutKernels(witnesses);
}
