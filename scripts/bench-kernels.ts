/** `npm run bench:kernels`: runs a benchmark of `bench/kernels`, with the flags and reports of `zkraft bench`. */
import yargs from 'yargs/yargs';
import { KERNEL_BENCHMARKS } from '../bench/kernels/index.ts';
import { selectCommand } from '../src/cli/command.ts';
import { commandOf } from '../src/cli/commands/bench.ts';
import { runAsProcess } from '../src/cli/run.ts';

const args = process.argv.slice(2);
const parser = yargs(args)
  .scriptName('npm run bench:kernels --')
  .parserConfiguration({ 'camel-case-expansion': false, 'duplicate-arguments-array': false })
  .command(KERNEL_BENCHMARKS.map(commandOf))
  .demandCommand(1, 'Name a benchmark.')
  .version(false)
  .strict();
await runAsProcess(selectCommand(parser, args));
