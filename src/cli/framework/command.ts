/** Defines commands, with or without subcommands, for yargs. */
import type { Arguments, Argv, CommandModule } from 'yargs';
import { ZkraftError } from '../../common/index.ts';
import { JSON_OPTION } from './options.ts';
import { type CommandContext, type Parsed, report } from './run.ts';
import { Terminal } from './terminal.ts';

/** The arguments that a builder function declares. */
export type ArgsOf<Builder> = Builder extends (yargs: Argv<object>, ...rest: never[]) => Argv<infer Args>
  ? Args
  : never;

/** The body of a command. It resolves to the exit code, or to nothing for 0. `args` is its command line. */
export type CommandBody<Args, Context = CommandContext> = (
  argv: Arguments<Args>,
  context: Context & { readonly args: readonly string[] },
) => Promise<number | undefined> | Promise<void>;

/**
 * Thrown by a command's handler to end the parsing, which itself runs no command. If the handler returned, yargs would
 * format the command's help in case the command fails later. That delays the start, and the CLI never shows that text.
 */
class Selection {
  readonly argv: Arguments;
  readonly body: CommandBody<object>;

  constructor(argv: Arguments, body: CommandBody<object>) {
    this.argv = argv;
    this.body = body;
  }
}

/** Runs a parser that was built for `args`. Returns the selected command, or 0 if yargs has only printed text. */
export function selectCommand(parser: Argv, args: readonly string[]): Parsed {
  try {
    parser.parseSync();
    return 0;
  } catch (thrown) {
    if (thrown instanceof Selection) return runnerOf(thrown, args);
    throw thrown;
  }
}

function runnerOf({ argv, body }: Selection, args: readonly string[]): Parsed {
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
  const handler = (argv: Arguments): never => {
    throw new Selection(argv, body as CommandBody<object>);
  };
  return { command, describe, builder, handler };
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
