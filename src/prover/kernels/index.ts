/** BN254 field and curve arithmetic in WebAssembly. See README.md. */
export * from './kernels.ts';
export { findFailingKernel } from './known-answers.ts';
export { LaneHasher } from './lane-hash.ts';
export {
  BATCH,
  FIELD_CELL_STRIDE,
  POINT_SCRATCH_PACKS,
  QUEUE_MAX,
  RECODED_WORDS,
  RESERVED_BYTES,
  SLOT_STATE,
  TWIDDLE_BYTES,
  TWIDDLE_ROWS,
  WORDS_BYTES,
} from './layout-constants.ts';
export { MemoryRegions, wipeMemory } from './memory-regions.ts';
export {
  fullSboxPack,
  POSEIDON_TRACE_PACKS,
  partialSboxPack,
  poseidonParameterBytes,
  sboxOutputPack,
  writePoseidonParameters,
} from './poseidon-trace.ts';
