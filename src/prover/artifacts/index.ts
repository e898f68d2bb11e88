/** Circuit artifacts: manifests, content-addressed stores and validated loading. */

export { CacheSpaceError, isCacheSpaceCode } from './cache-space.ts';
export type { CheckedFiles, CircuitFiles } from './check.ts';
export { checkCircuitFiles } from './check-thread.ts';
export { estimateCost, witnessBytesMax } from './cost.ts';
export { openDirectoryArtifacts, readDirectoryArtifacts } from './directory.ts';
export { exportedKey } from './export-key.ts';
export {
  type CircuitFromFilesOptions,
  circuitFromFiles,
  hasKeyChanged,
  type LoadOptions,
  loadCircuit,
  provingFiles,
  publishCircuit,
} from './load.ts';
export {
  CIRCUIT_ID,
  checkCircuitId,
  encodeManifest,
  MANIFEST_BYTES_MAX,
  parseManifest,
  publicInputPositions,
  publicInputsOf,
} from './manifest.ts';
export { collectChunks, saveBlob, uniformChunks, verifyBlob, verifyChunks } from './streams.ts';
export * from './types.ts';
