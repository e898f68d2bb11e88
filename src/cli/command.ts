/** Defines commands, and groups of subcommands, for yargs. */
import type { Arguments, Argv, CommandModule } from 'yargs';
import { JSON_OPTION } from './options.ts';
import { type CommandContext, run } from './run.ts';

/** The arguments that a builder function declares. */
export type ArgsOf<Builder> = Builder extends (yargs: Argv<object>) => Argv<infer Args> ? Args : never;

/** The body of a command. It resolves to the exit code, or to nothing for 0. */
export type CommandBody<Args, Context = CommandContext> = (
  argv: Arguments<Args>,
  context: Context,
) => Promise<number | undefined> | Promise<void>;

/** Defines a command that executes `body` under `run`. The type of the arguments is inferred from `builder`. */
export function defineCommand<Args extends { readonly json: boolean }>(
  command: string,
  describe: string,
  builder: (yargs: Argv<object>) => Argv<Args>,
  body: CommandBody<NoInfer<Args>>,
): CommandModule {
  const handler = (parsed: Arguments) => {
    const argv = parsed as Arguments<Args>;
    return run(argv.json, async (context) => (await body(argv, context)) ?? 0);
  };
  return { command, describe, builder, handler };
}

export interface CommandGroup extends CommandModule {
  readonly subcommands: readonly CommandModule[];
}

/** Defines a command that requires one of `subcommands`. `example` is a command line and its description. */
export function commandGroup(
  command: string,
  describe: string,
  subcommands: CommandModule[],
  example: readonly [string, string],
): CommandGroup {
  const builder = (yargs: Argv) =>
    yargs
      .command(subcommands)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example(...example);
  return { command, describe, builder, handler: () => {}, subcommands };
}
