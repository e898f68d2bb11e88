/** `zkraft info`: describes the installation, the machine and the circuits in the data directory, or a proving key. */

import { availableParallelism, totalmem } from 'node:os';
import { resolve } from 'node:path';
import { plural, setupLabel, setupStatusOf, VERSION } from '../../../common/index.ts';
import { defineCommand } from '../../framework/command.ts';
import { JSON_OPTION, settingsFlags, settingsOf, stringOption } from '../../framework/options.ts';
import { existingArtifacts } from '../../shared/proofs/local-prover.ts';
import { testGpu } from './gpu-test.ts';
import { describeKey } from './key-needs.ts';

export const info = defineCommand(
  'info [zkey]',
  'Show versions and backends, or what a proving key needs',
  (yargs) =>
    settingsFlags(yargs, ['data', 'zkp'], ['data.dir', 'zkp.gpu_adapter'])
      .positional('zkey', { type: 'string', describe: 'Proving key whose memory and disk needs to show' })
      .option('wasm', {
        ...stringOption("The key's witness calculator [default: an estimate of its memory]"),
        implies: 'zkey',
      })
      .option('gpu-test', {
        conflicts: 'zkey',
        type: 'boolean',
        describe: 'List the GPUs, and measure and test the selected one (experimental)',
      })
      .option('json', JSON_OPTION)
      .example('$0 info --json', 'Collect details for a bug report')
      .example('$0 info c.zkey --wasm c.wasm', 'See how much memory and disk a circuit needs')
      .example('$0 info --gpu-test --zkp-gpu-adapter nvidia', 'Check a GPU after a driver update'),
  async (argv, context) => {
    if (argv.zkey !== undefined) return await describeKey(argv.zkey, argv.wasm, context);
    const { describeBackends } = await import('../../../prover/internal.ts');
    const { describePostgresBinaries } = await import('../../../dev/postgres/index.ts');
    const config = settingsOf(argv);
    const dataDir = resolve(config.get('data.dir'));
    const artifacts = await existingArtifacts(argv);
    const circuits = (await artifacts.circuits.list()).map((c) => ({
      circuit_id: c.circuitId,
      digest: c.digest,
      ...setupStatusOf(c.manifest),
      constraints: c.manifest.constraints,
    }));
    const gpu = argv['gpu-test'] ? await testGpu(config.get('zkp.gpu_adapter'), context) : undefined;
    const backends = await describeBackends({
      gpuOpenSignal: context.signal,
      kernel: config.get('zkp.kernel'),
      gpuAdapter: config.get('zkp.gpu_adapter'),
      command: config.get('zkp.command'),
      onWarning: (message) => context.terminal.warn(message),
    });
    context.signal.throwIfAborted();
    const postgres = await describePostgresBinaries();
    const machine = {
      platform: `${process.platform}-${process.arch}`,
      processors: availableParallelism(),
      memory_bytes: totalmem(),
    };
    const hardware = `${plural(machine.processors, 'processor')}, ${Math.round(machine.memory_bytes / 2 ** 30)} GiB`;
    const server = postgres && `${postgres.version}, from ${postgres.source}`;
    context.terminal.result(
      {
        success: true,
        version: VERSION,
        node: process.version,
        machine,
        curve: config.get('zkp.curve'),
        backends: backends.map(({ isSoftware: _, ...shown }) => shown),
        gpu: gpu?.json,
        postgres,
        data_dir: dataDir,
        circuits,
      },
      [
        `zkraft ${VERSION} on Node ${process.version}, ${machine.platform}, ${hardware}`,
        ...backends.map((b) => `backend ${b.name}: ${b.available ? 'available' : 'not available'}; ${b.detail}`),
        ...(gpu?.lines ?? []),
        `postgres: ${server ?? 'no server is installed, so zkraft dev uses the embedded database'}`,
        `circuits in ${dataDir}: ${circuits.length === 0 ? 'none yet (create one with zkraft setup --depth 8)' : ''}`,
        ...circuits.map(
          (c) => `  ${c.circuit_id}  ${setupLabel(c)}  ${c.constraints} constraints  ${c.digest.slice(0, 16)}`,
        ),
      ],
    );
  },
);
