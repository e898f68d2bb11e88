/** The request and result of a circuit validation. */
import type { CircuitCost, CircuitManifest } from '../artifacts/types.ts';
import type { SignalNames } from './binding.ts';

export type ValidationStage = 'files' | 'key' | 'sample' | 'setup';

export interface ValidationRequest extends SignalNames {
  readonly circuitId: string;
  readonly owner?: string | undefined;
  /** The circuit's files. If `ptau` is given, `r1cs` is required and the key's ceremony is verified. */
  readonly paths: {
    readonly zkey: string;
    /** Without a witness calculator, the circuit takes only witnesses. */
    readonly wasm?: string | undefined;
    readonly r1cs?: string | undefined;
    readonly ptau?: string | undefined;
  };
  /** SHA-256 of the zkey, if the caller has verified it. Otherwise, validation hashes the key. */
  readonly zkeyDigest?: string | undefined;
  /** Manifest of the circuit version whose key is being replaced. Only the key files and setup fields change. */
  readonly base?: CircuitManifest | undefined;
  /** For a circuit without a calculator, a confidential .wtns file. Validation proves it to measure the cost. */
  readonly sampleWitness?: Uint8Array | undefined;
  /** Limit on the wires of a new circuit without a calculator. Default: none. */
  readonly witnessWiresMax?: number | undefined;
  /** Limit on the resident memory of the child process. */
  readonly memoryBytesMax: number;
  /** Time limit for the entire validation. */
  readonly timeoutMs: number;
  /** As in `ProverConfig`. */
  readonly rewriteCalculators?: boolean;
}

/** A request for `precheckCircuit`. Without `memoryBytesMax`, the validator's memory is not checked. */
export type PrecheckRequest = Omit<ValidationRequest, 'memoryBytesMax' | 'timeoutMs'> & {
  readonly memoryBytesMax?: number | undefined;
};

/** Receives the current stage and the completed fraction of that stage, from 0 to 1. */
export type ValidationProgress = (stage: ValidationStage, fraction: number) => void;

export interface ValidateOptions extends ValidationRequest {
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: ValidationProgress | undefined;
}

export interface ValidatedCircuit {
  readonly manifest: CircuitManifest;
  /** The verification key as UTF-8 JSON. */
  readonly vkey: Uint8Array;
  readonly cost: CircuitCost;
}
