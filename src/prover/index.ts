/**
 * The `zkraft/prover` library: proving, verification, Merkle trees and key generation. See README.md.
 *
 * Importing this module loads no GPL package. snarkjs, circomlibjs and circom2 are loaded on first use.
 */
import { ZkraftError } from '../common/index.ts';
import { chooseBackend } from './backends/registry.ts';
import { WasmHost } from './backends/wasm/index.ts';
import { GpuPolicy } from './batch/gpu-policy.ts';
import { GpuAccelerator } from './backends/webgpu/gpu-proving.ts';
import { PooledProver } from './prover.ts';
import { createInlineExecutor, createThreads } from './threads/proving-executors.ts';
import { allowedThreads, checkThreads } from './threads/thread-count.ts';
import type { Prover, ProverConfig } from './types.ts';

export * from './artifacts/index.ts';
export { type BackendDescription, type BackendOptions, describeBackends } from './backends/registry.ts';
export { poseidon2 } from './backends/snarkjs/index.ts';
export type { MsmShape } from './backends/wasm/index.ts';
export { checkGpu, type GpuSurvey, surveyGpus } from './backends/webgpu/host/index.ts';
export { proveSequentially } from './backends/wasm/batch-run.ts';
export { type Hash2, verifyGroth16Reference } from './bn254/index.ts';
export {
  type BuiltInCircuit,
  builtInCircuit,
  requireBuiltInCircuit,
} from './circuits/built-in.ts';
export {
  checkLeafIndex,
  DEFAULT_DEPTH,
  depthFor,
  indexBits,
  MERKLE_DEPTH_MAX,
  MERKLE_LEAVES_MAX,
  MERKLE_PUBLIC_SIGNALS,
  merkleCircuitDepth,
  merkleCircuitId,
  merkleInput,
  STANDARD_DEPTHS,
} from './circuits/merkle/index.ts';
export { checkProvableLeaf } from './circuits/merkle/statements.ts';
export * from './circuits/transition/index.ts';
export { BATCH_SLICE } from './claims.ts';
export {
  decodeProofUnchecked,
  type Groth16Proof,
  parseProof,
  parsePublicSignals,
  parseR1cs,
  parseVerificationKey,
  parseWtns,
  parseZkey,
  proofFromBytes,
  proofToBytes,
  signalsFromBytes,
  signalsToBytes,
  type VerificationKey,
  verificationKeyFromZkey,
} from './formats/index.ts';
export { KERNEL_CHOICES, type KernelChoice, selectKernels } from './kernels/index.ts';
export {
  type BuildOptions,
  type GrowOptions,
  MerkleTree,
  type TreeEdit,
  type TreeProgress,
} from './merkle-tree.ts';
export {
  builtInSource,
  type CircomSource,
  type CircuitSource,
  type CompiledCircuit,
  type CompileOptions,
  checkProvingKey,
  checkVerificationKey,
  compileCircuit,
  type SetUpOptions,
  type SetUpResult,
  type SetUpStage,
  setUpCircuit,
  singlePartySetup,
} from './setup/index.ts';
export { allowedThreads } from './threads/thread-count.ts';
export { type Leaf, LeafFile, type LeafFileOptions, type Leaves } from './trees/leaves.ts';
export {
  appendLeaves,
  emptyTree,
  type LeafUpdate,
  type PageReader,
  readLeaves,
  readPaths,
  type TreeChange,
  updateLeaves,
} from './trees/paged-tree.ts';
export type { PageId } from './trees/pages.ts';
export { type PathJson, pathFromJson, pathToJson, type TreePath } from './trees/path.ts';
export {
  capacityOf,
  checkProvableShape,
  depthOf,
  TREE_LEAVES_MAX,
  type TreeShapeOptions,
  type TreeState,
  treeShape,
  zeroValueOf,
} from './trees/shape.ts';
export { TreeHasher, type TreeHasherOptions } from './trees/tree-hasher.ts';
export type * from './types.ts';
export * from './validation/index.ts';
export { flattenSignals, signalNameHash } from './witness/input.ts';

/** Default limit on tasks waiting for a thread. */
const QUEUE_MAX = 1024;
/** Default number of cached circuits: enough for the four standard Merkle depths and a few custom circuits. */
const CIRCUITS_MAX = 8;

/**
 * Creates a prover and starts its threads. Rejects with `backend_unavailable` or `config_invalid`. Close the prover to
 * free its memory; idle threads do not prevent the process from exiting.
 */
export async function createProver(config: ProverConfig = {}): Promise<Prover> {
  const { threads = allowedThreads(), queueMax = QUEUE_MAX, circuitsMax = CIRCUITS_MAX, mode = 'auto' } = config;
  checkThreads(threads);
  const { tableBytesMax = 0, memoryBytesMax = 0 } = config;
  for (const [field, value] of Object.entries({ queueMax, tableBytesMax, memoryBytesMax })) {
    if (!Number.isInteger(value) || value < 0) {
      throw new ZkraftError('config_invalid', `${field} is ${value}; it must be a non-negative integer`, { field });
    }
  }
  if (!Number.isInteger(circuitsMax) || circuitsMax < 1) {
    throw new ZkraftError('config_invalid', `circuitsMax is ${circuitsMax}; it must be a positive integer`, {
      field: 'circuitsMax',
    });
  }
  const { name: backend, selected, gpu } = await chooseBackend(config.backend ?? 'auto', config);
  try {
    const host = selected && (await WasmHost.create({ ...config, selected, circuitsMax }));
    const wasm = host?.threadData;
    const executor =
      threads === 0 ? await createInlineExecutor(queueMax, wasm) : createThreads({ threads, queueMax, wasm });
    return new PooledProver({
      backend,
      executor,
      circuitsMax,
      mode,
      kernel: config.kernel,
      ...(host ? { host } : {}),
      ...(gpu ? { gpuPolicy: new GpuPolicy(new GpuAccelerator(gpu, config.onWarning), config.gpuShare) } : {}),
    });
  } catch (error) {
    await gpu?.close();
    throw error;
  }
}
