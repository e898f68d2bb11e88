/** The calls that a proving thread serves for the `wasm` backend. Each proof is verified before it leaves its thread. */
import type { WitnessProvider } from '../../witness/provider.ts';
import { type OnStage, type ProofRequest, selfCheck, type TimedProof, withWitness } from '../proof-steps.ts';
import {
  computeMsm,
  type MsmPart,
  type PartResult,
  type PreparedCircuit,
  partitionMsms,
  publicSignalsOf,
  scalarsOffset,
  sumParts,
  writeWitness,
} from './groth16/index.ts';
import { type QuotientStage, runQuotientStage, type Share } from './quotient/index.ts';
import { proveSlice, type SliceRequest } from './slice.ts';
import type { LoadedCircuit, WasmThread } from './thread.ts';

type InArea = {
  /** Address of the proof area, the working memory of one proof. */
  readonly areaAt: number;
};

type Step = InArea & {
  readonly prepared: PreparedCircuit;
};

type QuotientStep = Step & {
  readonly stages: readonly QuotientStage[];
  readonly share: Share;
  /** Address of scratch space, which must be the same for all shares of one proof. */
  readonly workAt: number;
};

type FinishStep = {
  readonly circuit: LoadedCircuit;
  readonly parts: readonly PartResult[];
  readonly publicSignals: readonly string[];
};

export const wasmCalls = (thread: WasmThread, witnesses: WitnessProvider) => ({
  ...thread.prepareCalls,

  /** Creates a whole proof on this thread. */
  async prove(
    call: ProofRequest & InArea & { readonly circuit: LoadedCircuit },
    onStage: OnStage,
  ): Promise<TimedProof> {
    const { prepared } = call.circuit;
    const result = await withWitness(witnesses, call, onStage, (witness) => {
      const startedAtMs = performance.now();
      onStage('prove');
      const publicSignals = publicSignalsOf(prepared, witness);
      const proof = thread.prove(prepared, witness, call.areaAt);
      return { proof, publicSignals, proveMs: performance.now() - startedAtMs };
    });
    return { ...result, verifyMs: await selfCheck(thread, call.circuit, result, onStage) };
  },

  'prove-slice': (call: SliceRequest) => proveSlice(thread, witnesses, call),

  // The remaining calls are the steps of a proof that is split across threads. See parallel-proof.ts.

  'write-witness': (call: ProofRequest & InArea, onStage: OnStage) =>
    withWitness(witnesses, call, onStage, (witness) => {
      const { header } = call.circuit.key;
      writeWitness(thread.kernels, header, witness, call.areaAt);
      return { publicSignals: publicSignalsOf(header, witness) };
    }),

  partition: ({ prepared, areaAt, initialCosts }: Step & { readonly initialCosts: readonly number[] }) =>
    partitionMsms(thread.kernels, prepared, areaAt, initialCosts),

  /** Runs one thread's share of the given quotient stages. */
  quotient({ prepared, areaAt, stages, share, workAt }: QuotientStep): void {
    const addresses = { witness: areaAt, out: areaAt + prepared.proof.quotient, work: workAt };
    for (const stage of stages) runQuotientStage(thread.kernels, prepared.quotient, stage, share, addresses);
  },

  /** Returns the result of a part of an MSM. `workAt` is the address of scratch space. */
  msm: ({ prepared, areaAt, part, workAt }: Step & { readonly part: MsmPart; readonly workAt: number }) =>
    computeMsm(thread.kernels, prepared, part, areaAt + scalarsOffset(prepared, part.name), workAt).point,

  /** Sums the parts, and blinds and verifies the proof. */
  async finish({ circuit, parts, publicSignals }: FinishStep, onStage: OnStage) {
    const proof = thread.blind(circuit.prepared, sumParts(parts));
    return { proof, verifyMs: await selfCheck(thread, circuit, { proof, publicSignals }, onStage) };
  },
});

export type WasmCalls = ReturnType<typeof wasmCalls>;
