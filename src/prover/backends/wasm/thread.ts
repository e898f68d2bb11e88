/**
 * The kernels and the verifier of one thread. The kernels work on a memory that all threads share. Each call includes
 * the addresses of its data, so the thread keeps no state for proving keys.
 */
import type { Groth16Proof, VerificationKey, Witness } from '../../formats/index.ts';
import { instantiateKernelsSync, type Kernels } from '../../kernels/index.ts';
import { loadAddon, type SelectedKernels, withAddon } from '../../node/index.ts';
import { Verifier } from '../../pairing/verifier.ts';
import { handleCall } from '../../threads/calls.ts';
import type { BadProof, UncheckedClaim } from '../../types.ts';
import type { ThreadVerifier } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import {
  blindAll,
  type PrepareCalls,
  type PreparedCircuit,
  prepareCalls,
  proveGroth16,
  type WitnessMsms,
} from './groth16/index.ts';
import { IncrementalProver } from './incremental-prover.ts';
import type { PrepareRunner } from './loaded-key.ts';

/** The data that each thread receives at startup. */
export type WasmThreadData = Pick<SelectedKernels, 'kernel' | 'addon'>;

/** A circuit whose proving key has been loaded into the shared memory. */
export interface LoadedCircuit extends SharedCircuit {
  readonly prepared: PreparedCircuit;
}

/** Blinds and verifies proofs, which needs only the verifier's own memory. */
export class ProofFinisher implements ThreadVerifier {
  readonly verifier: Verifier;

  constructor(verifier: Verifier) {
    this.verifier = verifier;
  }

  /** Builds an unverified proof from each witness's MSM results, with its own blinding factors. */
  blindAll(circuit: PreparedCircuit, msms: readonly WitnessMsms[]): Groth16Proof[] {
    return blindAll(circuit, msms, { curve: this.verifier });
  }

  async warm(verificationKey: VerificationKey): Promise<void> {
    this.verifier.prepare(verificationKey);
  }

  async verify(verificationKey: unknown, proof: unknown, publicSignals: unknown): Promise<boolean> {
    return this.verifier.verify(verificationKey, proof, publicSignals);
  }

  async verifyBatch(verificationKey: unknown, items: readonly UncheckedClaim[]): Promise<BadProof[]> {
    return this.verifier.verifyBatch(verificationKey, items).map((item) => ({ confirmed: true, ...item }));
  }
}

/** One thread's kernels for one shared memory. */
export class WasmThread extends ProofFinisher {
  readonly kernels: Kernels;
  /** The handlers that load and precompute proving keys. */
  readonly prepareCalls: PrepareCalls;
  /** Loads proving keys directly on this thread, for `WasmHost.use`. */
  readonly runner: PrepareRunner = { concurrency: 1, run: (call) => handleCall(this.prepareCalls, call) };

  static async create(data: WasmThreadData & Pick<Kernels, 'memory'>): Promise<WasmThread> {
    return new WasmThread(data, data.memory, await Verifier.create(data.kernel));
  }

  /** The native addon only computes proofs. WebAssembly verifies them, and validates keys. */
  constructor({ kernel, addon }: WasmThreadData, memory: WebAssembly.Memory, verifier: Verifier) {
    super(verifier);
    const kernels = instantiateKernelsSync(kernel, memory);
    this.kernels = addon === undefined ? kernels : withAddon(kernels, loadAddon(addon.path, addon.tier).addon);
    this.prepareCalls = prepareCalls(kernels, verifier);
  }

  /** Returns an unverified proof, computed in the proof area at address `areaAt`. */
  prove(circuit: PreparedCircuit, witness: Witness, areaAt: number): Groth16Proof {
    return proveGroth16(this.kernels, circuit, witness, areaAt, { curve: this.verifier });
  }

  /** Returns an incremental prover that continues from the state at address `stateAt`. */
  incremental(circuit: PreparedCircuit, stateAt: number): IncrementalProver {
    return new IncrementalProver(this.kernels, circuit, stateAt);
  }
}
