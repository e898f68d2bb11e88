/** Groth16 key preparation and proving on the kernels. See ../README.md. */

export * from './blind.ts';
export * from './circuit.ts';
export * from './partition.ts';
export * from './prepare.ts';
export * from './prove.ts';
