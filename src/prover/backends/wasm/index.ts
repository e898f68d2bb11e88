/** Groth16 proving on the WebAssembly kernels, for the other backends and the benchmarks. See README.md. */

export * from './groth16/index.ts';
export * from './host.ts';
export * from './incremental-prover.ts';
export * from './loaded-key.ts';
export * from './quotient.ts';
export * from './scalars.ts';
export * from './thread.ts';
