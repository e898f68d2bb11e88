/** `zkraft/snarkjs`: the `groth16` functions of snarkjs, implemented by zkraft. This module does not load snarkjs. */
export type { CircuitInput as CircuitSignals } from '../types.ts';
export type { ZKArtifact } from './circuit-cache.ts';
export type { Groth16Proof, Logger, PublicSignals } from './groth16.ts';
export * as groth16 from './groth16.ts';
