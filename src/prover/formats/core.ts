/** The part of this directory that the browser verifier loads: types and parsers for snarkjs JSON. */

export type { Groth16Proof, VerificationKey } from '../../common/core/index.ts';
export * from './groth16-json.ts';
