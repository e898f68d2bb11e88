/** `zkraft calldata`: formats a proof as the arguments of a Solidity verifier. */
import type { Groth16Proof } from '../../client/index.ts';
import { calldataToJson, formatCalldata, toCalldata } from '../../common/index.ts';
import { defineCommand } from '../command.ts';
import { connect, type GatewayArgs, gatewayFlags } from '../gateway-calls.ts';
import { readJson } from '../inputs.ts';
import { stringOption, usageError } from '../options.ts';

interface Args extends GatewayArgs {
  readonly proof?: string;
  readonly public?: string;
  readonly task?: string;
}

export const calldata = defineCommand(
  'calldata',
  'Print a proof as the arguments of a Solidity verifier',
  (yargs) =>
    gatewayFlags(yargs)
      .option('proof', { ...stringOption('Proof file (proof.json)'), implies: 'public' })
      .option('public', { ...stringOption('Public signals file (public.json)'), implies: 'proof' })
      .option('task', stringOption('ID of a completed task or batch item, whose proof is read from the gateway'))
      .check(({ proof, task }) => {
        if ((proof === undefined) !== (task === undefined)) return true;
        throw usageError('specify either --proof and --public, or --task (see zkraft calldata --help)');
      })
      .example('$0 calldata --proof proof.json --public public.json', 'Format local files without a gateway'),
  async (argv, { terminal, signal }) => {
    const args = await (argv.task === undefined ? fromFiles(argv) : fromTask(argv, argv.task, signal));
    const text = formatCalldata(args);
    terminal.result({ success: true, calldata: text, arguments: calldataToJson(args) }, [text]);
  },
);

/** Reads `--proof` and `--public`. The casts are safe, because toCalldata validates its arguments. */
const fromFiles = async ({ proof = '', public: signals = '' }: Args) =>
  toCalldata((await readJson(proof, 'proof')) as Groth16Proof, (await readJson(signals, 'public')) as string[]);

async function fromTask(argv: Args, id: string, signal: AbortSignal) {
  const client = await connect(argv);
  return await client.taskCalldata(await client.resolveTaskId(id, { signal }), { signal });
}
