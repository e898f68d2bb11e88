/** Creates the prover with which a coordinator verifies proofs. */
import type { Config } from '../config/index.ts';
import { allowedThreads, createProver, isNativeKernel, type Prover } from '../prover/internal.ts';

/** Verification gets a thread for every two CPUs, so that it does not starve Raft and the scheduler. */
const CPUS_PER_THREAD = 2;
const THREADS_MAX = 4;

export function createLightProver(config: Config): Promise<Prover> {
  const threads = Math.min(THREADS_MAX, Math.ceil(allowedThreads() / CPUS_PER_THREAD));
  // Only the snarkjs backend has its own verifier. Do not start the others, which may need a device such as a GPU.
  const backend = config.get('zkp.backend') === 'snarkjs' ? 'snarkjs' : 'wasm';
  // WebAssembly verifies every proof, so the addon is not loaded, and the CPU need not support it.
  const kernel = config.get('zkp.kernel');
  return createProver({ backend, kernel: isNativeKernel(kernel) ? 'auto' : kernel, threads });
}
