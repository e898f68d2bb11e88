/** The commands that need only the prover. The build bundles this module, and main.ts loads the bundle. */
import type { Argv, CommandModule } from 'yargs';
import { prove } from './commands/prove.ts';
import { tree } from './commands/tree.ts';
import { verify } from './commands/verify.ts';
import { createParser } from './parser.ts';

/** Builds a parser for the local commands. `argv` excludes the program name. */
export const program = (argv: readonly string[]): Argv =>
  createParser([prove, verify, tree] as unknown as CommandModule[], argv);
