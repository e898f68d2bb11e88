/** Errors, field elements, bytes and Poseidon. These modules use no Node.js API and no package. */

export * from './abort.ts';
export * from './backoff.ts';
export * from './byte-views.ts';
export * from './calldata.ts';
export * from './checksum.ts';
export * from './durations.ts';
export * from './element-bytes.ts';
export * from './error-table.ts';
export * from './errors.ts';
export * from './fair-cache.ts';
export * from './field.ts';
export * from './file-formats.ts';
export { keccakOfHex, selectorOf } from './keccak.ts';
export * from './limits.ts';
export * from './lines.ts';
export * from './merkle.ts';
export * from './plaintext.ts';
export * from './plural.ts';
export * from './poseidon.ts';
export * from './ppot-files.ts';
export * from './printable.ts';
export * from './setup-status.ts';
export * from './shell-word.ts';
export type * from './snarkjs-json.ts';
export * from './trace-context.ts';
export * from './units.ts';
export * from './witness-limit.ts';
