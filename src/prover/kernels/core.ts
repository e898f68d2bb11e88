/** The part of this directory that the browser verifier loads: compiling, instantiating and testing the kernels. */
export * from './kernels.ts';
export { fusesMultiplyAdd, hasRelaxedSimd, requireKnownAnswers } from './known-answers.ts';
export { POINT_SCRATCH_PACKS, RESERVED_BYTES, WORDS_BYTES } from './layout-constants.ts';
export { createUnsharedMemory, withoutSharing } from './unshared.ts';
