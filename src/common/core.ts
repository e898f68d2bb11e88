/**
 * The browser-safe subset of `common`, imported by the client SDK and the browser verifier. This subset uses no Node.js
 * modules.
 */
export * from './backoff.ts';
export * from './byte-views.ts';
export * from './calldata.ts';
export * from './durations.ts';
export * from './error-table.ts';
export * from './errors.ts';
export * from './field.ts';
export * from './file-formats.ts';
export * from './leaf-checks.ts';
export * from './plural.ts';
export * from './poseidon.ts';
export * from './setup-status.ts';
export type * from './snarkjs-json.ts';
export * from './sorted-entries.ts';
export * from './sym-file.ts';
export * from './witness-limit.ts';
export * from './worker-facts.ts';
