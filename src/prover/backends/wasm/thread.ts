/**
 * The worker-thread side of the `wasm` backend. Each thread runs key preparation and proving steps on the shared
 * memory, and has its own verifier. Each task includes the memory addresses of its data, so the thread keeps
 * no state for proving keys.
 */

import { invariant, ZkraftError } from '../../../common/index.ts';
import type { ProverBackend, ProvingKey, UncheckedClaim } from '../backend.ts';
import type { Groth16Proof, VerificationKey, Witness } from '../../formats/index.ts';
import { instantiateKernels, type KernelModule, type Kernels } from '../../kernels/index.ts';
import type { BadProof } from '../../types.ts';
import {
  blindMsms,
  computeMsm,
  type KeyPlan,
  type MsmPart,
  type PreparedCircuit,
  type PrepareTask,
  partitionMsms,
  proveGroth16,
  publicSignalsOf,
  runPrepareTask,
  scalarsOffset,
  type WitnessMsms,
  writeWitness,
} from './groth16/index.ts';
import { type ChainedProof, ProofChain } from './incremental-prover.ts';
import { createLaneHash } from './lane-hash.ts';
import { type QuotientStage, runQuotientStage, type Share } from './quotient/index.ts';
import { Verifier, verifyBatchWithRecheck, verifyWithRecheck } from './verifier.ts';

/** The data that each thread receives at startup. */
export interface WasmThreadData {
  readonly kernel: KernelModule;
  /** The kernel module used for verification. This module must have exactly two SIMD lanes. */
  readonly verifying: KernelModule;
  readonly memory: WebAssembly.Memory;
}

/** A step of a proof that is divided among threads. `workAt` is the address of scratch space. */
export type ProofStep =
  /** Returns the result of `partitionMsms`. */
  | { readonly kind: 'partition'; readonly initialCosts: readonly number[] }
  /** Runs one thread's share of the given quotient stages. All shares of one proof must have the same `workAt`. */
  | {
      readonly kind: 'quotient';
      readonly stages: readonly QuotientStage[];
      readonly share: Share;
      readonly workAt: number;
    }
  /** Returns the result of a part of an MSM. */
  | { readonly kind: 'msm'; readonly part: MsmPart; readonly workAt: number };

/** An incremental prover for similar witnesses; see proof-chain.ts. */
export type Chain = Pick<ProofChain, 'reset'> & { readonly prove: (witness: Witness) => ChainedProof };

export class WasmThread implements ProverBackend {
  readonly name = 'wasm';
  readonly #kernels: Kernels;
  readonly #verifier: Verifier;

  static async create(data: WasmThreadData): Promise<WasmThread> {
    const kernels = await instantiateKernels(data.kernel, data.memory);
    return new WasmThread(kernels, await Verifier.create(data.verifying));
  }

  constructor(kernels: Kernels, verifier: Verifier) {
    this.#kernels = kernels;
    this.#verifier = verifier;
  }

  async warm(verificationKey?: VerificationKey): Promise<void> {
    if (verificationKey) this.#verifier.prepare(verificationKey);
  }

  async prove(key: ProvingKey, witness: Witness): Promise<{ proof: Groth16Proof; publicSignals: readonly string[] }> {
    const { prepared } = key;
    invariant(
      prepared?.areaAt !== undefined,
      'the wasm backend requires a prepared circuit and working memory for the proof',
    );
    const publicSignals = publicSignalsOf(prepared.circuit, witness);
    const proof = proveGroth16(this.#kernels, prepared.circuit, witness, prepared.areaAt, { curve: this.#verifier });
    return { proof, publicSignals };
  }

  /** Starts a multi-threaded proof: writes the witness to the proof area at `areaAt` and returns the public signals. */
  begin(header: Pick<KeyPlan, 'wires' | 'publics'>, witness: Witness, areaAt: number): string[] {
    writeWitness(this.#kernels, header, witness, areaAt);
    return publicSignalsOf(header, witness);
  }

  /** Runs a step of the multi-threaded proof whose proof area is at address `areaAt`. */
  runStep(circuit: PreparedCircuit, step: ProofStep, areaAt: number): unknown {
    const kernels = this.#kernels;
    switch (step.kind) {
      case 'partition':
        return partitionMsms(kernels, circuit, areaAt, step.initialCosts);
      case 'quotient': {
        const addresses = { witness: areaAt, out: areaAt + circuit.proof.quotient, work: step.workAt };
        for (const stage of step.stages) runQuotientStage(kernels, circuit.quotient, stage, step.share, addresses);
        return undefined;
      }
      case 'msm':
        return computeMsm(kernels, circuit, step.part, areaAt + scalarsOffset(circuit, step.part.name), step.workAt)
          .point;
    }
  }

  /**
   * Returns an incremental prover for this thread that continues from the state stored at address `at` (see
   * proof-chain.ts).
   */
  chain(circuit: PreparedCircuit, at: number): Chain {
    const chain = new ProofChain(this.#kernels, circuit, at);
    return { reset: () => chain.reset(), prove: (witness) => chain.prove(witness, { curve: this.#verifier }) };
  }

  /** Builds a proof from unblinded MSM results. */
  blind(circuit: PreparedCircuit, msms: WitnessMsms): Groth16Proof {
    return blindMsms(circuit, msms, { curve: this.#verifier });
  }

  async verify(verificationKey: unknown, proof: unknown, publicSignals: unknown): Promise<boolean> {
    return verifyWithRecheck((...claim) => this.#verifier.verify(...claim), verificationKey, proof, publicSignals);
  }

  async verifyBatch(verificationKey: unknown, items: readonly UncheckedClaim[]): Promise<BadProof[]> {
    return verifyBatchWithRecheck((...claims) => this.#verifier.verifyBatch(...claims), verificationKey, items);
  }

  prepare(task: PrepareTask): Promise<unknown> {
    return runPrepareTask(this.#kernels, this.#verifier, task);
  }
}

/** Returns `thread`, or throws `internal` if this thread does not run the `wasm` backend. */
export function requireWasmThread(thread: WasmThread | undefined): WasmThread {
  if (thread) return thread;
  throw new ZkraftError('internal', 'this task requires a thread that runs the wasm backend');
}
