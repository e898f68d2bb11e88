/** Input and result types of proving and verification, shared by the entry points for Node and for browsers. */
import type { Groth16Proof, ZkraftError } from '../common/core/index.ts';

/**
 * Maximum number of proofs that one thread verifies together for an application. Larger slices are slightly faster per proof, but they
 * delay other calls and divide less evenly among threads.
 */
export const BATCH_SLICE = 64;
/** Maximum number of proofs in a call of `verifyPacked`. */
export const PACKED_MAX = 4 * BATCH_SLICE;

/**
 * The value of an input signal: anything that `BigInt()` converts (including number objects such as BN), an array or
 * typed array of values, or an object with the fields of a bus. A negative value v means r + v, where r is the scalar
 * field modulus. The prover rejects a `number` that is not a safe integer, and any value whose magnitude is r or more.
 */
export type SignalValue = string | number | bigint | boolean | object;
export type CircuitInput = Readonly<Record<string, SignalValue>>;

/** A proof and its public signals, in snarkjs JSON format. */
export interface ProofClaim {
  readonly proof: Groth16Proof;
  /** Decimal strings, in the circuit's order. */
  readonly publicSignals: readonly string[];
}

/** An item that failed batch verification. */
export interface BadProof {
  /** Zero-based index in the submitted list. */
  readonly index: number;
  /** The parse error of a malformed item. Absent if the proof is well-formed but invalid. */
  readonly error?: ZkraftError;
  /**
   * Whether the rejection is final. Always true for an application: only a network's leader has rejections that await a
   * second verifier.
   */
  readonly confirmed: boolean;
}

/** A proof and public signals from an untrusted source, before parsing. */
export interface UncheckedClaim {
  readonly proof: unknown;
  readonly publicSignals: unknown;
}

/** A proof of 256 bytes and its canonical public signals of 32 bytes each, both in base64. */
export interface PackedClaim {
  readonly proof: string;
  readonly publicSignals: string;
}

/** A non-negative integer: a decimal string, a 0x-prefixed hexadecimal string, a bigint or a safe integer. */
export type IntegerLike = string | number | bigint;
type G1Like = readonly IntegerLike[];
type G2Like = readonly (readonly IntegerLike[])[];

/** A proof in any accepted encoding. A point is [x, y] or the Jacobian triple [x, y, z]. */
export interface ProofLike {
  readonly pi_a: G1Like;
  readonly pi_b: G2Like;
  readonly pi_c: G1Like;
  readonly protocol?: string;
  readonly curve?: string;
}

/** A verification key in any accepted encoding. */
export interface VerificationKeyLike {
  readonly vk_alpha_1: G1Like;
  readonly vk_beta_2: G2Like;
  readonly vk_gamma_2: G2Like;
  readonly vk_delta_2: G2Like;
  readonly IC: readonly G1Like[];
  readonly nPublic?: IntegerLike;
  readonly protocol?: string;
  readonly curve?: string;
}

/** A proof and its public signals in any accepted encoding. */
export interface ClaimLike {
  readonly proof: ProofLike;
  readonly publicSignals: readonly IntegerLike[];
}

export interface KeyPolicy {
  /**
   * Accept a key without a phase 2 contribution. Anyone can forge proofs for such a key, so use this option only for
   * local development. Default: false.
   */
  readonly allowInsecureKey?: boolean | undefined;
}
