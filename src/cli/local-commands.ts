/** The commands that need only the prover. The build bundles this module, and main.ts loads the bundle. */
import type { Argv, CommandModule } from 'yargs';
import { ceremony } from './commands/ceremony.ts';
import { prove } from './commands/prove.ts';
import { verify } from './commands/verify.ts';
import { localTreeFlags, POSITION_OPTIONS, printLocalPath, printLocalRoot } from './local-trees.ts';
import { JSON_OPTION, stringOption } from './options.ts';
import { createParser } from './parser.ts';
import { run } from './run.ts';

const flags = (yargs: Argv) => localTreeFlags(yargs).options({ out: stringOption(''), json: JSON_OPTION });

/** `trees root` and `trees path` for a file. The help and the forms for stored trees are in commands/trees.ts. */
const trees: CommandModule = {
  command: 'trees',
  builder: (yargs) =>
    yargs
      .command('root', false, flags, (argv) => run(argv.json, (context) => printLocalRoot(argv, context)))
      .command(
        'path',
        false,
        (yargs) => flags(yargs).options(POSITION_OPTIONS),
        (argv) => run(argv.json, (context) => printLocalPath(argv, context)),
      ),
  handler: () => {},
};

/** Builds a parser for the local commands. `argv` excludes the program name. */
export const program = (argv: readonly string[]): Argv =>
  createParser({ 'Work locally': [ceremony, prove, verify, trees] }, argv);
