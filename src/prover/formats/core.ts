/** The browser-safe subset of this directory: types and parsers for snarkjs JSON. */

export type { Groth16Proof, VerificationKey } from '../../common/core/index.ts';
export * from './groth16-json.ts';
