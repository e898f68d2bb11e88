/** Defines commands, with or without subcommands, for yargs. */
import type { Arguments, Argv, CommandModule } from 'yargs';
import { ZkraftError } from '../common/index.ts';
import { JSON_OPTION } from './options.ts';
import { type CommandContext, type Parsed, report } from './run.ts';
import { Terminal } from './terminal.ts';

/** The arguments that a builder function declares. */
export type ArgsOf<Builder> = Builder extends (yargs: Argv<object>) => Argv<infer Args> ? Args : never;

/** The body of a command. It resolves to the exit code, or to nothing for 0. `args` is its command line. */
export type CommandBody<Args, Context = CommandContext> = (
  argv: Arguments<Args>,
  context: Context & { readonly args: readonly string[] },
) => Promise<number | undefined> | Promise<void>;

/** The key under which a handler adds its command's body to the parsed arguments. Parsing itself runs no command. */
const BODY = Symbol('body');

/** Returns the command that yargs selected when it parsed `args` into `argv`. */
export function selectedCommand(argv: Arguments & { [BODY]?: CommandBody<object> }, args: readonly string[]): Parsed {
  const body = argv[BODY];
  if (body === undefined) return 0;
  return async (signal) => {
    const terminal = new Terminal(Boolean(argv.json));
    try {
      return (await body(argv, { args, terminal, signal })) ?? 0;
    } catch (thrown) {
      return report(terminal, ZkraftError.from(thrown));
    } finally {
      terminal.stopProgress();
    }
  };
}

/** Defines a command that executes `body`. The type of the arguments is inferred from `builder`. */
export function defineCommand<Args extends { readonly json: boolean }>(
  command: string,
  describe: string,
  builder: (yargs: Argv<object>) => Argv<Args>,
  body: CommandBody<NoInfer<Args>>,
): CommandModule {
  return { command, describe, builder, handler: (argv) => void Object.assign(argv, { [BODY]: body }) };
}

export interface ParentCommand extends CommandModule {
  readonly subcommands: readonly CommandModule[];
}

/** Defines a command that requires one of `subcommands`. `example` is a command line and its description. */
export function parentCommand(
  command: string,
  describe: string,
  subcommands: CommandModule[],
  example: readonly [string, string],
): ParentCommand {
  const builder = (yargs: Argv) =>
    yargs
      .command(subcommands)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example(...example);
  return { command, describe, builder, handler: () => {}, subcommands };
}
