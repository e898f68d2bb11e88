/** The calls that a proving thread serves for the `wasm` backend. Each proof is verified before it leaves its thread. */

import { type Region, wipeMemory } from '../../kernels/memory-regions.ts';
import type { Share } from '../../polynomials/kernel-memory.ts';
import { type Call, handleCall } from '../../threads/calls.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { type OnStage, type ProofRequest, selfCheck, type TimedProof, withWitness } from '../proof-steps.ts';
import {
  blindMsms,
  computeMsm,
  estimateMsms,
  type MsmPart,
  type PartResult,
  type PrepareCalls,
  type PreparedCircuit,
  publicSignalsOf,
  scalarsOffset,
  sumParts,
  writeWitness,
} from './groth16/index.ts';
import { type QuotientStage, runQuotientStage } from './quotient.ts';
import { proveSlice, type SliceRequest } from './slice.ts';
import type { LoadedCircuit, ProofFinisher, WasmThread } from './thread.ts';

type InMemory = {
  /** The ID with which the WebAssembly memory was shared with the threads. All addresses of the call refer to it. */
  readonly memory: number;
};

type InArea = InMemory & {
  /** Address of the proof area, the working memory of one proof. */
  readonly areaAt: number;
};

type Step = InArea & {
  readonly prepared: PreparedCircuit;
};

type QuotientStep = Step & {
  readonly stages: readonly QuotientStage[];
  readonly share: Share;
};

type MsmStep = Step & {
  readonly part: MsmPart;
  /** Address of scratch space. */
  readonly workAt: number;
  /** Number of bytes to wipe at that address, unless the call fails. */
  readonly wipeBytes: number;
};

type FinishStep = {
  readonly circuit: LoadedCircuit;
  readonly parts: readonly PartResult[];
  readonly publicSignals: readonly string[];
};

/**
 * Returns the handlers, each named after the `kind` of its call. The main thread sends the calls of a proof, and
 * receives their results, in:
 * - `WasmBackend.#proveInOneCall` in src/prover/backends/wasm/backend.ts, for a proof on one thread;
 * - `SplitProof.run` in src/prover/backends/wasm/split-proof.ts, for a proof in steps;
 * - `BatchRun.#run` in src/prover/backends/wasm/batch-run.ts, for a slice of a batch.
 */
export const wasmCalls = (
  finisher: ProofFinisher,
  inMemory: (id: number) => WasmThread,
  witnesses: WitnessProvider,
) => ({
  /** Runs a step of loading a key. */
  prepare: ({ memory, step }: InMemory & { readonly step: Call<PrepareCalls> }): Promise<unknown> =>
    handleCall(inMemory(memory).prepareCalls, step),

  wipe: ({ memory, at, bytes }: InMemory & Region) => wipeMemory(inMemory(memory).kernels.memory, at, bytes),

  /** Creates a whole proof on this thread. If the call succeeds, it has wiped the area. */
  async prove(
    call: ProofRequest & InArea & { readonly circuit: LoadedCircuit },
    onStage: OnStage,
  ): Promise<TimedProof> {
    const { prepared } = call.circuit;
    const result = await withWitness(witnesses, call, onStage, (witness) => {
      const startedAtMs = performance.now();
      onStage('prove');
      const publicSignals = publicSignalsOf(prepared, witness);
      const proof = inMemory(call.memory).prove(prepared, witness, call.areaAt);
      return { proof, publicSignals, proveMs: performance.now() - startedAtMs };
    });
    const verifyMs = await selfCheck(finisher, call.circuit, result, onStage);
    return { ...result, verifyMs };
  },

  'prove-slice': (call: SliceRequest & InMemory) => proveSlice(inMemory(call.memory), witnesses, call),

  // The remaining calls are the steps of a proof that is split across threads. See split-proof.ts.

  'write-witness': (call: ProofRequest & InArea, onStage: OnStage) =>
    withWitness(witnesses, call, onStage, (witness) => {
      const { header } = call.circuit.key;
      writeWitness(inMemory(call.memory).kernels, header, witness, call.areaAt);
      return { publicSignals: publicSignalsOf(header, witness) };
    }),

  'estimate-msms': ({ memory, prepared, areaAt }: Step) => estimateMsms(inMemory(memory).kernels, prepared, areaAt),

  /** Runs one thread's share of the given quotient stages. */
  quotient({ memory, prepared, areaAt, stages, share }: QuotientStep): void {
    const addresses = { witness: areaAt, work: areaAt + prepared.proof.quotient };
    for (const stage of stages) runQuotientStage(inMemory(memory).kernels, prepared.quotient, stage, share, addresses);
  },

  /** Returns the result of a part of an MSM. */
  msm({ memory, prepared, areaAt, part, workAt, wipeBytes }: MsmStep) {
    const { kernels } = inMemory(memory);
    const { point } = computeMsm(kernels, prepared, part, areaAt + scalarsOffset(prepared, part.name), workAt);
    wipeMemory(kernels.memory, workAt, wipeBytes);
    return point;
  },

  /** Sums the parts, and blinds and verifies the proof. */
  async finish({ circuit, parts, publicSignals }: FinishStep, onStage: OnStage) {
    const proof = blindMsms(circuit.prepared, sumParts(parts), { curve: finisher.verifier });
    const verifyMs = await selfCheck(finisher, circuit, { proof, publicSignals }, onStage);
    return { proof, verifyMs };
  },
});

export type WasmCalls = ReturnType<typeof wasmCalls>;
