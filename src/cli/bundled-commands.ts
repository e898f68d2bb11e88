/** The commands whose start-up is a large part of their run time. main.ts loads them from a bundle, which is faster. */
import type { Argv } from 'yargs';
import { ceremony } from './commands/ceremony.ts';
import { circuits } from './commands/circuits.ts';
import { login } from './commands/login.ts';
import { prove } from './commands/prove.ts';
import { status } from './commands/status.ts';
import { submit } from './commands/submit.ts';
import { trees } from './commands/trees.ts';
import { verify } from './commands/verify.ts';
import { createParser } from './parser.ts';

/** Builds a parser for these commands. `argv` excludes the program name. */
export const program = (argv: readonly string[]): Argv =>
  createParser({ Bundled: [ceremony, circuits, login, prove, status, submit, trees, verify] }, argv);
