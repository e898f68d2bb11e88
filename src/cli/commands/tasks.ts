/** `zkraft tasks`: the caller's tasks and batches. */
import type { CommandModule } from 'yargs';
import { type GatewayArgs, gatewayCommand, gatewayFlags, runWithClient } from '../gateway-calls.ts';
import { JSON_OPTION, stringOption } from '../options.ts';
import { table } from '../terminal.ts';
import { events } from './events.ts';

const mine = gatewayCommand(
  'mine',
  'List your tasks and batches through a gateway, newest first',
  (yargs) =>
    gatewayFlags(yargs)
      .option('status', {
        choices: ['unfinished', 'completed', 'failed', 'cancelled'] as const,
        describe: 'Filter by status',
      })
      .option('circuit', stringOption('Filter by circuit ID'))
      .option('limit', { type: 'number', default: 20, describe: 'Maximum number of entries to list, up to 100' })
      .option('cursor', stringOption('Cursor that the previous page printed'))
      .example('$0 tasks mine --status unfinished', 'Show the progress of your batches'),
  async ({ status, circuit, limit, cursor }, { client, terminal, signal }) => {
    const page = await client.submissions({ status, circuit_id: circuit, limit, cursor, signal });
    const rows = page.submissions.map(({ progress, ...task }) => [
      task.task_id,
      task.status,
      task.circuit_id,
      progress === undefined ? '' : `${progress.completed}/${progress.size}`,
      task.created_at,
      task.code ?? '',
    ]);
    terminal.result(page, [
      ...table(['TASK', 'STATUS', 'CIRCUIT', 'PROOFS', 'SUBMITTED', 'ERROR'], rows),
      ...(page.next_cursor === undefined ? [] : [`Next page: --cursor ${page.next_cursor}`]),
    ]);
  },
);

const history = gatewayCommand(
  'history <id>',
  'Show the event history of one of your tasks through a gateway',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('id', { type: 'string', demandOption: true, describe: 'ID of a single task or a batch item' })
      .example('$0 tasks history TASK_ID', 'Show the worker and the error of each attempt'),
  async ({ id }, { client, terminal, signal }) => {
    const found = await client.taskHistory(id, { signal });
    terminal.result(
      found,
      table(
        ['TIME', 'EVENT', 'ATTEMPT', 'WORKER', 'ERROR'],
        found.events.map((e) => [e.at, e.kind, String(e.attempt), e.worker_id ?? '', e.error ?? '']),
      ),
    );
  },
);

const rm: CommandModule<object, { readonly id: string } & GatewayArgs> = {
  command: 'rm <id>',
  describe: 'Erase one of your finished tasks or batches through a gateway',
  builder: (yargs) =>
    gatewayFlags(yargs)
      .positional('id', { type: 'string', demandOption: true, describe: 'Task or batch ID' })
      .example('$0 tasks rm TASK_ID', "Erase the task's private input and proof"),
  handler: (argv) =>
    runWithClient(argv, async ({ client, terminal, signal }) => {
      await client.deleteTask(argv.id, { signal });
      terminal.result({ success: true, task_id: argv.id }, [`Deleted task ${argv.id}.`]);
      return 0;
    }),
};

export const tasks: CommandModule = {
  command: 'tasks',
  describe: 'List, show and erase your tasks',
  builder: (yargs) =>
    yargs
      .command(mine)
      .command(history)
      .command(rm)
      .command(events)
      .option('json', JSON_OPTION)
      .demandCommand(1, 'a subcommand is required')
      .example('$0 tasks mine', 'List your most recent tasks'),
  handler: () => {},
};
