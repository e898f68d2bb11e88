/** Strict parsers and compatible writers for circom and snarkjs files. See README.md. */

export * from './binary-file.ts';
export * from './container.ts';
export * from './contributions.ts';
export * from './core.ts';
export * from './field-bytes.ts';
export * from './proof-bytes.ts';
export * from './ptau.ts';
export * from './r1cs.ts';
export * from './wtns.ts';
export * from './zkey.ts';
