/**
 * The calls that a proving thread serves for the `webgpu` backend: generating witnesses before the GPU computes the
 * MSMs, and blinding and verifying the proofs afterwards.
 */
import { ZkraftError } from '../../../common/core/index.ts';
import type { Witness } from '../../formats/index.ts';
import { wipeBytes } from '../../kernels/memory-regions.ts';
import { type PackedError, packError } from '../../threads/stacks.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { type ProofInput, type TimedProof, witnessesOf } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { WasmCalls } from '../wasm/calls.ts';
import { type PreparedCircuit, type ProofFinisher, publicSignalsOf } from '../wasm/index.ts';
import { readMsmResults } from './groth16/msm-result.ts';

export type WitnessItem = Pick<TimedProof, 'publicSignals' | 'witnessMs'>;

type WitnessSlice = {
  readonly circuit: Omit<SharedCircuit, 'verificationKey'>;
  readonly inputs: readonly ProofInput[];
  /** Shared memory for the concatenated witnesses. The caller must wipe this memory. */
  readonly target: Uint8Array;
};

type BlindSlice = Pick<SharedCircuit, 'verificationKey'> & {
  readonly prepared: PreparedCircuit;
  /** Shared memory that the GPU has read, and that this call wipes. */
  readonly witnesses: Uint8Array;
  /** `MSM_RESULT_BYTES` bytes for each item. */
  readonly msms: Uint8Array;
  readonly items: readonly WitnessItem[];
  /** Milliseconds that the GPU spent on the MSMs, per item. */
  readonly gpuMs: number;
};

export const gpuAssistCalls = (thread: ProofFinisher, witnesses: WitnessProvider) => ({
  /** Generates and concatenates witnesses. An input that fails gets an error entry and adds no witness bytes. */
  async 'witness-slice'({ circuit, inputs, target }: WitnessSlice) {
    const generated: (WitnessItem | { readonly error: PackedError })[] = [];
    let at = 0;
    try {
      for (const create of witnessesOf(witnesses, circuit, inputs)) {
        const startedAtMs = performance.now();
        let witness: Witness | undefined;
        try {
          witness = await create();
          const publicSignals = publicSignalsOf(circuit.key.header, witness);
          target.set(witness.values, at);
          at += witness.values.length;
          generated.push({ publicSignals, witnessMs: performance.now() - startedAtMs });
        } catch (error) {
          // Fail the whole slice, so that it is retried on the CPU, where each timeout is reported immediately.
          if (ZkraftError.from(error).code === 'witness_timeout') throw error;
          generated.push({ error: packError(error) });
        } finally {
          if (witness) wipeBytes(witness.values);
        }
      }
    } finally {
      witnesses.wipe();
    }
    return generated;
  },

  /**
   * Turns MSM results into proofs by applying the blinding factors r and s, then verifies the proofs. The entry for an
   * invalid proof is undefined.
   */
  async 'blind-slice'(slice: BlindSlice): Promise<(TimedProof | undefined)[]> {
    const { prepared, verificationKey, items, gpuMs } = slice;
    const startedAtMs = performance.now();
    wipeBytes(slice.witnesses);
    const results = readMsmResults(slice.msms);
    const msms = results.filter((result) => result !== undefined);
    const proofs = thread.blindAll(prepared, msms);
    const blinded = items.map((item, i) => results[i] && { proof: proofs.shift() as TimedProof['proof'], ...item });
    const blindedAtMs = performance.now();
    const claims = blinded.filter((claim) => claim !== undefined);
    const bad = claims.length === 0 ? [] : await thread.verifyBatch(verificationKey, claims);
    const invalid = new Set(bad.map(({ index }) => claims[index]));
    const proveMs = gpuMs + (blindedAtMs - startedAtMs) / items.length;
    const verifyMs = (performance.now() - blindedAtMs) / items.length;
    return blinded.map((claim) => (claim && !invalid.has(claim) ? { proveMs, verifyMs, ...claim } : undefined));
  },
});

/** The calls that the `webgpu` backend sends to the proving threads. */
export type AssistedCalls = WasmCalls & ReturnType<typeof gpuAssistCalls>;
