/** Creates the prover with which a coordinator verifies proofs. */
import { availableMemoryBytes } from '../common/node/index.ts';
import type { Config } from '../config/index.ts';
import { allowedThreads, createProver, isNativeKernel, type Prover } from '../prover/internal.ts';

/** Verification gets a thread for every two CPUs, so that it does not starve Raft and the scheduler. */
const CPUS_PER_THREAD = 2;
/** Enough for more proofs than the main thread can handle. */
const THREADS_MAX = 16;
/** A coordinator's first GiB includes four threads. Each further one needs room for its 64 MiB of prepared keys. */
const MEMORY = { baseBytes: 2 ** 30, baseThreads: 4, threadBytes: 128 * 2 ** 20 };

/** Returns the number of verifier threads for a coordinator that may use this many CPUs and this much memory. */
export function verifierThreads(cpus: number, memoryBytes: number): number {
  const extra = Math.max(0, Math.floor((memoryBytes - MEMORY.baseBytes) / MEMORY.threadBytes));
  return Math.min(THREADS_MAX, MEMORY.baseThreads + extra, Math.ceil(cpus / CPUS_PER_THREAD));
}

export function createLightProver(config: Config): Promise<Prover> {
  const threads = verifierThreads(allowedThreads(), availableMemoryBytes());
  // Only the snarkjs backend has its own verifier. Do not start the others, which may need a device such as a GPU.
  const backend = config.get('zkp.backend') === 'snarkjs' ? 'snarkjs' : 'wasm';
  // WebAssembly verifies every proof, so the addon is not loaded, and the CPU need not support it.
  const kernel = config.get('zkp.kernel');
  return createProver({ backend, kernel: isNativeKernel(kernel) ? 'auto' : kernel, threads });
}
