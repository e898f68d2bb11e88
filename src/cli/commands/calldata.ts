/** `zkraft calldata`: formats proofs as the arguments of a Solidity verifier. */
import { type Calldata, type CalldataJson, calldataToJson, formatCalldata, toCalldata } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import { stringOption, usageError } from '../framework/options.ts';
import { connect, gatewayFlags } from '../shared/network/gateway-calls.ts';
import { PATHS_ARGUMENT, SavedProofs } from '../shared/proofs/saved-proofs.ts';

export const calldata = defineCommand(
  'calldata [paths..]',
  'Print proofs as the arguments of a Solidity verifier',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('paths', PATHS_ARGUMENT)
      .option('proof', { ...stringOption('Proof file (proof.json)'), implies: 'public' })
      .option('public', { ...stringOption('Public signals file (public.json)'), implies: 'proof' })
      .option('task', stringOption('ID of a completed task or batch item, whose proof is read from the gateway'))
      .check(({ paths = [], proof, task }) => {
        if ([paths[0], proof, task].filter((source) => source !== undefined).length === 1) return true;
        throw usageError('specify either paths, or --proof and --public, or --task (see zkraft calldata --help)');
      })
      .example('$0 calldata proofs', 'Print one line for each saved proof, without a gateway')
      .example('$0 calldata --proof proof.json --public public.json', ''),
  async (argv, { terminal, signal }) => {
    const print = (args: Calldata | CalldataJson, place?: string): void => {
      const text = formatCalldata(args);
      terminal.event({ success: true, place, calldata: text, arguments: calldataToJson(args) }, [text]);
    };
    if (argv.task !== undefined) {
      const client = await connect(argv, signal);
      print(await client.taskCalldata(await client.resolveTaskId(argv.task)));
      return 0;
    }
    const saved =
      argv.proof === undefined
        ? await SavedProofs.find(argv.paths ?? [], signal)
        : SavedProofs.ofFiles(argv.proof, argv.public as string, signal);
    for await (const { proof, publicSignals, place } of saved.read()) {
      print(toCalldata(proof, publicSignals), place);
      if (!(await terminal.delivered())) return 0;
    }
    for (const line of saved.skippedLines) terminal.note(line);
    if (saved.lack === undefined) return 0;
    terminal.warn(saved.lack);
    return 1;
  },
);
