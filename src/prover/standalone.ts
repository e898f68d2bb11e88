/** The `@zkraft/prover` package: all of `zkraft/prover` that needs no GPL package. See index.ts. */

export {
  type ErrorCode,
  type ErrorDetails,
  type Groth16Proof,
  hashLeaf,
  type VerificationKey,
  ZkraftError,
} from '../common/core/index.ts';
export {
  type Entry,
  type EntrySource,
  type UnpackedFile,
  type UnpackOptions,
  unpackFile,
} from '../common/inputs/index.ts';
export {
  type ArtifactStore,
  type CircuitFromFilesOptions,
  circuitFromFiles,
  type LoadOptions,
  loadCircuit,
  openDirectoryArtifacts,
  type PinnedCircuit,
} from './artifacts/index.ts';
export { type PlannedLink, type ProvedLink, proveTransition } from './circuits/transition/index.ts';
export { createProver, type ProverConfig } from './create-prover.ts';
export { parsePublicSignals } from './formats/index.ts';
export { type BuildOptions, type GrowOptions, MerkleTree, type TreeEdit } from './merkle-tree.ts';
export {
  applyBeacon,
  type CeremonyOptions,
  type Contribution,
  type ContributionResult,
  contributeToKey,
  foldKey,
  initCeremony,
  type KeyOutput,
  type Transcript,
  verifyCeremony,
} from './setup/ceremony/index.ts';
export { type SetOptions, type SparseBuildOptions, SparseMerkleTree } from './sparse-tree.ts';
export {
  createLeafHash,
  EntryFile,
  type EntryFileOptions,
  type Leaf,
  LeafFile,
  type LeafFileOptions,
  type Leaves,
} from './trees/leaf-readers.ts';
export { pathToJson, type SparsePath, type TreePath } from './trees/path.ts';
export type {
  BadProof,
  BatchItem,
  BatchOptions,
  CircuitArtifacts,
  CircuitInput,
  MerkleBatch,
  MerkleStatement,
  ProveOptions,
  ProveResult,
  Prover,
  TreeShape,
  VerifyOptions,
} from './types.ts';
