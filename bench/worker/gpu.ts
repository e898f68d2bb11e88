/** Describes and tests the GPU for the report of `zkraft bench worker`, as `zkraft info --gpu-test` does. */
import { createRequire } from 'node:module';
import { checkGpu, surveyGpus } from '../../src/prover/internal.ts';
import { versionOf } from '../prover/snarkjs-curve.ts';

/**
 * Adds what it learns to `facts`, so that the report also describes a GPU that fails. Rejects if the GPU fails or
 * computes an incorrect result.
 */
export async function examineGpu(
  options: Parameters<typeof surveyGpus>[0],
  facts: Record<string, string | number>,
): Promise<void> {
  facts.webgpu_package = versionOf(createRequire(import.meta.url).resolve('webgpu'));
  const { adapters, chosen, tuning } = await surveyGpus(options);
  Object.assign(facts, {
    adapter: chosen.device,
    vendor: chosen.vendor,
    architecture: chosen.architecture,
    driver: chosen.description,
    adapters: adapters.map(({ name, backend }) => `${name} (${backend})`).join('; '),
    buffer_limit_bytes: chosen.limits.bufferBytesMax,
    binding_limit_bytes: chosen.limits.bindingBytesMax,
    buffers_per_shader: chosen.limits.buffersMax,
    form: tuning.form,
    limb_bits: tuning.limbBits,
    ...(tuning.productsPerSecond && { field_products_per_s: tuning.productsPerSecond }),
  });
  facts.correct_known_answers = await checkGpu(tuning, options);
}
