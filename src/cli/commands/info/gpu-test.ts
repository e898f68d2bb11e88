/** `zkraft info --gpu-test`: lists this machine's GPUs, and tests the arithmetic of the selected one. */
import type { GpuSurvey } from '../../../prover/internal.ts';
import type { CommandContext } from '../../framework/run.ts';

/**
 * Measures the GPU that `adapter` selects, and runs known-answer tests on it. Returns the report as JSON and as
 * text. Rejects with `backend_unavailable` if there is no such GPU, and with `self_check_failed` if a result is wrong.
 */
export async function testGpu(adapter: string, { terminal, signal }: CommandContext) {
  const { checkGpu, surveyGpus } = await import('../../../prover/internal.ts');
  const note = (line: string): void => terminal.note(line);
  const options = { signal, onWarning: note, onStep: note, adapter: adapter || undefined };
  const survey = await surveyGpus(options);
  const checked = await checkGpu(survey.tuning, options);
  return {
    json: { ...jsonOf(survey), answers: checked },
    lines: [...linesOf(survey), `  all ${checked} results are correct`],
  };
}

const jsonOf = ({ adapters, chosen, chosenBecause, tuning }: GpuSurvey) => ({
  adapters: adapters.map((adapter, index) => ({ index, ...adapter })),
  chosen: {
    vendor: chosen.vendor,
    architecture: chosen.architecture,
    device: chosen.device,
    description: chosen.description,
    software: chosen.software,
    because: chosenBecause,
    limits: {
      binding_bytes: chosen.limits.bindingBytesMax,
      buffer_bytes: chosen.limits.bufferBytesMax,
      buffers: chosen.limits.buffersMax,
    },
    features: chosen.features,
    form: tuning.form,
    limb_bits: tuning.limbBits,
    products_per_second: tuning.productsPerSecond,
  },
});

const mebibytes = (bytes: number): string => `${Math.floor(bytes / 2 ** 20)} MiB`;

function linesOf({ adapters, chosen, chosenBecause, tuning }: GpuSurvey): string[] {
  const { device, description, software, limits, features } = chosen;
  const { form, limbBits, productsPerSecond } = tuning;
  const speed =
    productsPerSecond && `, ${Math.round(productsPerSecond / 1e6)} million field multiplications per second`;
  const [buffer, binding] = [limits.bufferBytesMax, limits.bindingBytesMax].map(mebibytes);
  return [
    ...adapters.map(
      ({ name, backend, pci }, index) => `GPU ${index}: ${name} (${backend}${pci ? `, PCI ${pci}` : ''})`,
    ),
    `selected: ${device}, ${description}; ${chosenBecause}`,
    ...(software
      ? ['  this adapter is emulated in software; use it only for testing, because the wasm backend is faster']
      : []),
    `  shaders: the ${form} form, with ${limbBits}-bit limbs${speed ?? ''}`,
    `  limits: ${buffer} per buffer, ${binding} per binding, ${limits.buffersMax} buffers per shader`,
    `  features: ${features.join(', ')}`,
  ];
}
