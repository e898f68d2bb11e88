/** `zkraft gpu`: lists this machine's GPUs and tests their arithmetic. */
import type { Argv, CommandModule } from 'yargs';
import { ZkraftError } from '../../common/index.ts';
import type { GpuSurvey } from '../../prover/index.ts';
import { JSON_OPTION, settingsFlags, settingsOf } from '../options.ts';
import { type CommandContext, run } from '../run.ts';

interface Args {
  readonly json: boolean;
}

const common = <T>(yargs: Argv<T>) => settingsFlags(yargs, ['zkp'], ['zkp.gpu_adapter']).option('json', JSON_OPTION);

/** Builds the GPU options. Driver warnings are printed because they can explain a failure to find a GPU. */
function options(argv: Args, { terminal, signal }: CommandContext) {
  const adapter = settingsOf(argv as unknown as Record<string, unknown>).get('zkp.gpu_adapter');
  return { signal, onWarning: (line: string) => terminal.note(line), ...(adapter === '' ? {} : { adapter }) };
}

const info: CommandModule<object, Args> = {
  command: 'info',
  describe: 'List the WebGPU adapters and show the speed and limits of the selected one',
  builder: (yargs) => common(yargs).example('$0 gpu info --zkp-gpu-adapter nvidia', 'Select an adapter by name'),
  handler: (argv) =>
    run(argv.json, async (context) => {
      const { surveyGpus } = await import('../../prover/index.ts');
      const survey = await surveyGpus(options(argv, context));
      context.terminal.result({ success: true, ...jsonOf(survey) }, linesOf(survey));
      return 0;
    }),
};

const test: CommandModule<object, Args> = {
  command: 'test',
  describe: 'Run known-answer tests on the GPU for the BN254 base and scalar fields',
  builder: (yargs) => common(yargs).example('$0 gpu test', 'Check the GPU after a driver update'),
  handler: (argv) =>
    run(argv.json, async (context) => {
      const { checkGpu } = await import('../../prover/index.ts');
      const { device, checked, failures } = await checkGpu(options(argv, context));
      if (failures.length > 0) {
        const text = `${device} computed incorrect results; update its driver or use the wasm backend. ${failures.join('\n')}`;
        throw new ZkraftError('self_check_failed', text);
      }
      context.terminal.result({ success: true, device, answers: checked }, [
        `${device}: all ${checked} results are correct`,
      ]);
      return 0;
    }),
};

export const gpu: CommandModule = {
  command: 'gpu',
  describe: "List and test this machine's GPUs",
  builder: (yargs) =>
    yargs
      .command(info)
      .command(test)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 gpu info', 'List the GPUs, or show which driver to install'),
  handler: () => {},
};

const jsonOf = ({ adapters, chosen, chosenBecause, tuning }: GpuSurvey) => ({
  adapters,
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
    limb_bits: tuning.limbBits,
    products_per_second: tuning.productsPerSecond,
  },
});

const mebibytes = (bytes: number): string => `${Math.floor(bytes / 2 ** 20)} MiB`;

function linesOf({ adapters, chosen, chosenBecause, tuning }: GpuSurvey): string[] {
  const { device, description, software, limits, features } = chosen;
  return [
    ...adapters.map(({ name, backend }) => `found ${name} (${backend})`),
    `selected: ${device}, ${description}; ${chosenBecause}`,
    ...(software
      ? ['  this adapter is emulated in software; use it only for testing, because the wasm backend is faster']
      : []),
    `  ${Math.round(tuning.productsPerSecond / 1e6)} million field multiplications per second with ${tuning.limbBits}-bit limbs`,
    `  limits: ${mebibytes(limits.bufferBytesMax)} per buffer, ${mebibytes(limits.bindingBytesMax)} per binding, ${limits.buffersMax} buffers per shader`,
    `  features: ${features.join(', ')}`,
  ];
}
