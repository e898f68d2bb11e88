/** The yargs definition of the CLI. docs/reference/commands.md is generated from the CLI's help output. */
import type { Argv, CommandModule } from 'yargs';
import { admin } from './commands/admin/index.ts';
import { usage } from './commands/admin/owners.ts';
import { bench } from './commands/bench.ts';
import { calldata } from './commands/calldata.ts';
import { circuits } from './commands/circuits.ts';
import { cluster } from './commands/cluster.ts';
import { coordinator } from './commands/coordinator.ts';
import { dev } from './commands/dev.ts';
import { events } from './commands/events.ts';
import { gateway } from './commands/gateway.ts';
import { gpu } from './commands/gpu.ts';
import { info } from './commands/info.ts';
import { login } from './commands/login.ts';
import { prove } from './commands/prove.ts';
import { setup } from './commands/setup.ts';
import { status } from './commands/status.ts';
import { submit } from './commands/submit.ts';
import { tasks } from './commands/tasks.ts';
import { top } from './commands/top.ts';
import { transition } from './commands/transition.ts';
import { tree } from './commands/tree.ts';
import { trees } from './commands/trees.ts';
import { verify } from './commands/verify.ts';
import { webhooks } from './commands/webhooks.ts';
import { worker } from './commands/worker.ts';
import { createParser } from './parser.ts';

/** All top-level commands. The cast is needed because each command has a different argument type. */
const COMMANDS = [
  dev,
  login,
  cluster,
  gateway,
  coordinator,
  worker,
  admin,
  usage,
  setup,
  prove,
  verify,
  tree,
  transition,
  trees,
  circuits,
  submit,
  calldata,
  status,
  tasks,
  events,
  webhooks,
  top,
  info,
  gpu,
  bench,
] as unknown as CommandModule[];

/** Builds a parser for all commands. `argv` excludes the program name, and `columns` is the width of the help text. */
export const program = (argv: readonly string[], columns?: number): Argv => createParser(COMMANDS, argv, columns);
