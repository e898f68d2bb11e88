/** The yargs definition of the CLI. docs/reference/commands.md is generated from the CLI's help output. */
import type { Argv } from 'yargs';
import { admin } from './commands/admin/index.ts';
import { bench } from './commands/bench.ts';
import { calldata } from './commands/calldata.ts';
import { ceremony } from './commands/ceremony.ts';
import { circuits } from './commands/circuits/index.ts';
import { cluster } from './commands/cluster.ts';
import { coordinator } from './commands/coordinator.ts';
import { dev } from './commands/dev.ts';
import { gateway } from './commands/gateway.ts';
import { info } from './commands/info/index.ts';
import { login } from './commands/login.ts';
import { prove } from './commands/prove.ts';
import { setup } from './commands/setup.ts';
import { status } from './commands/status.ts';
import { submit } from './commands/submit.ts';
import { tasks } from './commands/tasks/index.ts';
import { trees } from './commands/trees/index.ts';
import { verify } from './commands/verify.ts';
import { webhooks } from './commands/webhooks.ts';
import { worker } from './commands/worker/index.ts';
import { type CommandSections, createParser, parse } from './framework/parser.ts';
import { runAsProcess } from './framework/run.ts';
import { resetAnnouncement } from './shared/network/network.ts';

/** All top-level commands. */
export const COMMAND_SECTIONS: CommandSections = {
  Start: [dev, login, status],
  'Use a network': [submit, tasks, circuits, trees, webhooks],
  'Work locally': [setup, ceremony, prove, verify, calldata, bench, info],
  'Run a network': [gateway, coordinator, worker, cluster, admin],
};

/** Builds a parser for all commands. `argv` excludes the program name, and `columns` is the width of the help text. */
export const program = (argv: readonly string[], columns?: number): Argv =>
  createParser(COMMAND_SECTIONS, argv, columns);

/**
 * Runs a command line and resolves to its exit code. It neither ends the process nor handles signals. The command uses
 * the working directory, environment and standard streams of the process, so calls must not overlap.
 */
export async function main(argv: readonly string[]): Promise<number> {
  resetAnnouncement();
  const parsed = parse(COMMAND_SECTIONS, argv);
  return typeof parsed === 'number' ? parsed : await parsed(new AbortController().signal);
}

/** Runs a command line as the `zkraft` executable, which handles signals and ends the process. */
export const runExecutable = (argv: readonly string[]): Promise<void> => runAsProcess(parse(COMMAND_SECTIONS, argv));
