/**
 * Tasks and results exchanged with proving threads. Every task and result must support structured cloning.
 *
 * Proving keys and witness calculators are passed by reference, as shared memory or as a path.
 */
import { type ErrorJson, ZkraftError } from '../../common/index.ts';
import type { UncheckedClaim } from '../backends/backend.ts';
import type { PartResult, PreparedCircuit, PrepareTask, ProofStep } from '../backends/wasm/index.ts';
import type { BinaryFile, Groth16Proof, VerificationKey, ZkeyFile } from '../formats/index.ts';
import type {
  BackendName,
  CircuitInput,
  PathStatement,
  ProveStage,
  Sharing,
  WireMap,
  WitnessLimits,
} from '../types.ts';

export interface SharedCircuit {
  readonly digest: string;
  readonly circuitId: string;
  readonly key: ZkeyFile;
  readonly wasm?: SharedArrayBuffer;
  readonly witnessLimits?: WitnessLimits | undefined;
  readonly verificationKey: VerificationKey;
  readonly wireMap?: WireMap;
  /** Layout of the prepared proving key in shared WebAssembly memory, for the `wasm` backend. */
  readonly prepared?: PreparedCircuit;
}

/** The data from which a proof's witness is obtained. */
export type WitnessSource =
  | { readonly kind: 'prove'; readonly input: CircuitInput }
  | { readonly kind: 'prove-merkle'; readonly statement: PathStatement }
  /** If `wtns` is a byte array, pass a copy of the caller's data, because the task zeroes the witness values. */
  | { readonly kind: 'prove-witness'; readonly wtns: BinaryFile };

export type ProofTask = WitnessSource & {
  readonly backend: BackendName;
  readonly circuit: SharedCircuit;
  /** Address of the proof area in WebAssembly memory (`wasm` backend), assigned when the task starts. */
  areaAt?: number;
  /**
   * If set, the task only obtains the witness and stores it at `areaAt`. This is the first step of a proof that is
   * split across threads.
   */
  readonly witnessOnly?: true;
};

export type ProvingTask =
  | {
      readonly kind: 'warm';
      readonly backend: BackendName;
      readonly circuit?: SharedCircuit;
      /** Key to prepare when only verification is needed. */
      readonly verificationKey?: VerificationKey;
    }
  | ProofTask
  /** A proof that is split across threads continues with `proof-step` and `finish` tasks. See parallel-proof.ts. */
  | {
      readonly kind: 'proof-step';
      readonly backend: 'wasm';
      readonly circuit: PreparedCircuit;
      readonly areaAt: number;
      readonly step: ProofStep;
    }
  | {
      readonly kind: 'finish';
      readonly backend: 'wasm';
      readonly circuit: SharedCircuit;
      readonly parts: readonly PartResult[];
      readonly publicSignals: readonly string[];
    }
  /** A task that proves several items of a batch, one after another, on one CPU thread. See ../batch/slice.ts. */
  | {
      readonly kind: 'prove-slice';
      readonly backend: 'wasm';
      readonly circuit: SharedCircuit;
      readonly chainAt: number;
      /**
       * True if the chain at address `chainAt` is uninitialized or unreliable and must be reset. The chain is the state
       * that each proof saves for the next proof.
       */
      readonly isNew: boolean;
      readonly items: SliceItems;
    }
  /** The CPU steps of GPU-assisted proving are `witness-slice` and `blind-slice`. See ../batch/gpu-proving.ts. */
  | {
      readonly kind: 'witness-slice';
      readonly backend: 'wasm';
      readonly circuit: SharedCircuit;
      readonly items: SliceItems;
      /** Shared memory for the concatenated witnesses of the successful items. The caller must wipe this memory. */
      readonly target: Uint8Array;
    }
  | {
      readonly kind: 'blind-slice';
      readonly backend: 'wasm';
      readonly circuit: SharedCircuit;
      readonly msms: Uint8Array;
      readonly items: readonly WitnessItem[];
      /** Milliseconds that the GPU spent on the MSMs, per item. */
      readonly gpuMs: number;
    }
  | { readonly kind: 'prepare'; readonly backend: 'wasm'; readonly piece: PrepareTask }
  | {
      readonly kind: 'verify';
      readonly backend: BackendName;
      readonly verificationKey: unknown;
      readonly proof: unknown;
      readonly publicSignals: unknown;
    }
  | {
      readonly kind: 'verify-batch';
      readonly backend: BackendName;
      readonly verificationKey: unknown;
      readonly items: readonly UncheckedClaim[];
    };

/** The batch items of one task: Merkle paths of equal depth, or inputs for any circuit. */
export type SliceItems =
  | { readonly kind: 'merkle'; readonly statements: readonly PathStatement[] }
  | { readonly kind: 'inputs'; readonly inputs: readonly CircuitInput[] };

/** A proof or an error for each item of a `prove-slice` task, in order. A `witness_timeout` can end the list early. */
export type SliceResult = readonly (ProvedItem | { readonly error: ErrorJson })[];

export interface ProvedItem extends ProofResult {
  /** Leaf index, checked against the witness. Present only for Merkle items. */
  readonly leafIndex?: number;
  readonly sharing: Sharing;
}

export interface WitnessItem {
  readonly publicSignals: readonly string[];
  readonly leafIndex?: number;
  readonly witnessMs: number;
}

/** Result of a `witness-slice` task. */
export interface WitnessSliceResult {
  readonly items: readonly (WitnessItem | { readonly error: ErrorJson })[];
}

/** Proofs in item order. An entry is undefined if its MSM results did not give a valid proof. */
export type BlindSliceResult = readonly ((ProofResult & { readonly leafIndex?: number }) | undefined)[];

export interface ProofResult {
  readonly proof: Groth16Proof;
  readonly publicSignals: readonly string[];
  readonly witnessMs: number;
  readonly proveMs: number;
  readonly verifyMs: number;
}

export interface WitnessResult {
  readonly publicSignals: readonly string[];
  readonly witnessMs: number;
}

/** Items that failed batch verification, with serialized errors. */
export type VerifyBatchResult = readonly {
  readonly index: number;
  readonly error?: ErrorJson;
  readonly confirmed: boolean;
}[];

export interface StageEvent {
  readonly stage: ProveStage;
}

/** Creates the error for a new proof that fails verification. */
export const selfCheckError = (circuitId: string): ZkraftError =>
  new ZkraftError(
    'self_check_failed',
    `the generated proof for ${circuitId} failed verification and was discarded; the zkey is probably corrupt or does not match ` +
      'the wasm file, so run the circuit setup again',
  );
