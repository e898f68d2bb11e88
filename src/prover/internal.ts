/**
 * The public API of index.ts, and what else zkraft's services and commands use. Applications cannot import this module.
 *
 * Importing this module loads no GPL package. snarkjs and circom2 are loaded on first use.
 */

export * from './artifacts/index.ts';
export { proveSequentially } from './backends/backend.ts';
export { signalLabel, signalMismatch } from './backends/proof-steps.ts';
export {
  type BackendChoice,
  type BackendName,
  describeBackends,
} from './backends/registry.ts';
export { checkGpu, type GpuSurvey, surveyGpus } from './backends/webgpu/host/index.ts';
export { verifyGroth16Reference } from './bn254/index.ts';
export {
  builtInCircuit,
  requireBuiltInCircuit,
  reservingFamily,
} from './circuits/built-in.ts';
export {
  checkLeafIndex,
  depthFor,
  MERKLE_LEAVES_MAX,
  MERKLE_PUBLIC_SIGNALS,
  merkleCircuitDepth,
  merkleCircuitId,
  merkleInput,
} from './circuits/merkle/index.ts';
export { checkProvableLeaf } from './circuits/merkle/statements.ts';
export { sparseCircuitId, sparseInput, sparsePathFromJson } from './circuits/sparse.ts';
export * from './circuits/transition/index.ts';
export { BATCH_SLICE, PACKED_MAX } from './claims.ts';
export {
  decodeProofUnchecked,
  encodeWtns,
  openZkey,
  parsePublicSignals,
  parseR1cs,
  parseVerificationKey,
  parseWtns,
  parseZkey,
  proofToBytes,
  readR1csHeader,
  readRange,
  readWtnsWires,
  type Witness,
  witnessValue,
} from './formats/index.ts';
export {
  canUseAddon,
  isNativeKernel,
  type KernelChoice,
  type NativeTier,
  openFile,
  selectKernels,
  selectProvingKernels,
} from './node/index.ts';
export {
  builtInSource,
  type CircomSource,
  compileCircuit,
  domainSizeOf,
  estimateFolding,
  type FoldingEstimate,
  LEGACY_HASH_NOTE,
  openCircuit,
  type PtauIdentity,
  publicPtauFor,
  recognizePtau,
  type SetUpOptions,
  type SetUpResult,
  setUpCircuit,
  singlePartySetup,
} from './setup/index.ts';
export * from './standalone.ts';
export { allowedThreads } from './threads/thread-count.ts';
export { hashRows } from './trees/leaf-readers.ts';
export {
  appendLeaves,
  emptyTree,
  type LeafUpdate,
  type PageReader,
  readLeaves,
  readPaths,
  type TreeChange,
  truncateLeaves,
  updateLeaves,
} from './trees/paged-tree.ts';
export { PAGE_LEAVES, type PageId } from './trees/pages.ts';
export { checkPathFormat, pathFromJson, sparsePathToJson } from './trees/path.ts';
export {
  capacityOf,
  checkProvableShape,
  depthOf,
  TREE_LEAVES_MAX,
  type TreeState,
  treeShape,
  zeroValueOf,
} from './trees/shape.ts';
export {
  changeEntries,
  type EntryChanges,
  entriesOnlyIn,
  lookupKeys,
  readEntries,
  readValues,
  type SparseEntry,
} from './trees/sparse.ts';
export type { MemoryMeter } from './trees/sparse-pages.ts';
export { TreeHasher } from './trees/tree-hasher.ts';
export * from './types.ts';
export { readCircuitLog } from './validation/circuit-log.ts';
export * from './validation/index.ts';
export { CHECK_CAUSES, describeCallers, TEMPLATE_NAME, type TemplateLine } from './witness/call-chain.ts';
export { readCalculator } from './witness/index.ts';
export { flattenSignals, signalNameHash } from './witness/input.ts';
export { calculatorMemoryBytes, estimateWitnessBytes } from './witness/limits.ts';
export { requireDeadlines } from './witness/node-host.ts';
