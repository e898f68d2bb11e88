/** `npm run bench:internal`: runs a benchmark of `bench/internal`, with the flags and reports of `zkraft bench`. */
import yargs from 'yargs/yargs';
import { INTERNAL_BENCHMARKS } from '../bench/internal/index.ts';
import { commandOf } from '../src/cli/commands/bench.ts';
import { selectCommand } from '../src/cli/framework/command.ts';
import { runAsProcess } from '../src/cli/framework/run.ts';

const args = process.argv.slice(2);
if (args[0] === 'cluster' && !args.includes('--help')) {
  const { ensurePostgres } = await import('./setup/postgres.ts');
  // Continue if the download fails, because the benchmark then explains how to install PostgreSQL.
  await ensurePostgres().catch((error: Error) => console.error(error.message));
}
const parser = yargs(args)
  .scriptName('npm run bench:internal --')
  .parserConfiguration({ 'camel-case-expansion': false, 'duplicate-arguments-array': false })
  .command(INTERNAL_BENCHMARKS.map(commandOf))
  .demandCommand(1, 'Name a benchmark.')
  .version(false)
  .strict();
await runAsProcess(selectCommand(parser, args));
