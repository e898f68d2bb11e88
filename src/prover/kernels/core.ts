/** Browser-safe exports for compiling, instantiating and testing the WebAssembly kernels. */
export * from './kernels.ts';
export { fusesMultiplyAdd, hasRelaxedSimd, requireKnownAnswers } from './known-answers.ts';
export { POINT_SCRATCH_PACKS, RESERVED_BYTES, WORDS_BYTES } from './layout-constants.ts';
export { createUnsharedMemory, withoutSharing } from './unshared.ts';
