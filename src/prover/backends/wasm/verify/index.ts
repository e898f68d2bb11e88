/** Groth16 verification on the kernels. See docs/design/kernels.md. */
export { type BatchItem, batchWorkBytes, type InvalidItem, verifyBatch } from './batch.ts';
export { combineG2, type G2Term, multiplyPoint, multiplyPointBytes } from './multiply-point.ts';
export { type PreparedKey, preparationBytes, prepareVerificationKey } from './prepared-key.ts';
export { matchesKeyPoint, verificationWorkBytes, verify } from './verify.ts';
