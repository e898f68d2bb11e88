/** The browser-safe subset of this directory: types and parsers for snarkjs JSON. */

export type { G1Json, G2Json, Groth16Proof, VerificationKey } from '../../common/core.ts';
export * from './groth16-json.ts';
