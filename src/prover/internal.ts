/**
 * What zkraft's services and commands use of the prover. Applications cannot import this module; see index.ts.
 *
 * Importing this module loads no GPL package. snarkjs and circom2 are loaded on first use.
 */

export { hashLeaf } from '../common/core/index.ts';
export {
  type Entry,
  type EntrySource,
  type UnpackedFile,
  type UnpackOptions,
  unpackFile,
} from '../common/inputs/index.ts';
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
export { BATCH_SLICE } from './claims.ts';
export {
  decodeProofUnchecked,
  encodeWtns,
  type Groth16Proof,
  openZkey,
  parsePublicSignals,
  parseR1cs,
  parseVerificationKey,
  parseWtns,
  parseZkey,
  proofToBytes,
  readRange,
  type VerificationKey,
  type Witness,
  witnessValue,
} from './formats/index.ts';
export {
  type BuildOptions,
  type GrowOptions,
  MerkleTree,
  type TreeEdit,
} from './merkle-tree.ts';
export {
  canUseAvx2,
  type KernelChoice,
  openFile,
  selectKernels,
  selectProvingKernels,
} from './node/index.ts';
export { createProver, type ProverConfig } from './prover.ts';
export {
  applyBeacon,
  builtInSource,
  type CeremonyOptions,
  type CircomSource,
  type Contribution,
  type ContributionResult,
  compileCircuit,
  contributeToKey,
  domainSizeOf,
  estimateFolding,
  type FoldingEstimate,
  foldKey,
  initCeremony,
  LEGACY_HASH_NOTE,
  type PtauIdentity,
  publicPtauFor,
  recognizePtau,
  type SetUpOptions,
  type SetUpResult,
  setUpCircuit,
  singlePartySetup,
  type Transcript,
  verifyCeremony,
} from './setup/index.ts';
export { type SetOptions, type SparseBuildOptions, SparseMerkleTree } from './sparse-tree.ts';
export { allowedThreads } from './threads/thread-count.ts';
export {
  createLeafHash,
  EntryFile,
  type EntryFileOptions,
  hashRows,
  type Leaf,
  LeafFile,
  type LeafFileOptions,
  type Leaves,
} from './trees/leaves.ts';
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
export {
  pathFromJson,
  pathToJson,
  type SparsePath,
  sparsePathToJson,
  type TreePath,
} from './trees/path.ts';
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
  lookupKeys,
  readEntries,
  type SparseEntry,
} from './trees/sparse.ts';
export type { MemoryMeter } from './trees/sparse-pages.ts';
export { TreeHasher } from './trees/tree-hasher.ts';
export * from './types.ts';
export { readCircuitLog } from './validation/circuit-log.ts';
export * from './validation/index.ts';
export { describeCallers, TEMPLATE_NAME, type TemplateLine } from './witness/call-chain.ts';
export { flattenSignals, signalNameHash } from './witness/input.ts';
export { calculatorMemoryBytes, estimateWitnessBytes } from './witness/limits.ts';
export { requireDeadlines } from './witness/node-host.ts';
