/** Creates the prover with which a coordinator verifies proofs. */
import type { Config } from '../config/index.ts';
import { createProver, type Prover } from '../prover/index.ts';

export function createLightProver(config: Config, threads = 1): Promise<Prover> {
  const backend = config.get('zkp.backend');
  // Replace `webgpu` with `wasm`, because verification does not use the GPU.
  return createProver({ backend: backend === 'webgpu' ? 'wasm' : backend, kernel: config.get('zkp.kernel'), threads });
}
