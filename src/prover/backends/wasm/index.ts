/** Groth16 proving, verification and key generation on the WebAssembly kernels. See README.md. */

export * from './groth16/index.ts';
export * from './host.ts';
export * from './incremental-prover.ts';
export { createLaneHash, LaneHasher, WORDS_BYTES } from './lane-hash.ts';
export * from './loaded-key.ts';
export { MemoryRegions, wipeMemory } from './memory-regions.ts';
export * from './msm/index.ts';
export * from './quotient/index.ts';
export * from './scalars.ts';
export * from './setup/index.ts';
export * from './thread.ts';
export * from './verifier.ts';
export * from './verify/index.ts';
