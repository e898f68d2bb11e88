/** `zkraft tasks`: the caller's tasks and batches. `zkraft admin tasks` covers those of all owners. */
import type { Argv } from 'yargs';
import type { EventType, TaskHistory, TaskOrBatch, TaskTerms } from '../../../client/index.ts';
import { SUBMISSION_STATUSES } from '../../../common/index.ts';
import { type ArgsOf, parentCommand } from '../../framework/command.ts';
import { argument, PAGE_OPTIONS, poolOf, poolOption, stringOption, usageError } from '../../framework/options.ts';
import { facts, table } from '../../framework/terminal.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';
import { metadataText, taskFacts } from '../../shared/network/task-view.ts';
import { exportTasks } from './export.ts';
import { FILTER_OPTIONS, filtersOf } from './filters.ts';

/** Splits a `--types` flag. The gateway validates the names. */
export const eventTypesOf = (flag: string | undefined) => flag?.split(',').map((type) => type.trim() as EventType);

const taskArgument = (yargs: Argv<object>) =>
  gatewayFlags(yargs).positional('id', argument('ID of a task or batch, or at least its first 8 characters'));

const termsFlags = (yargs: Argv<object>) =>
  taskArgument(yargs)
    .option('priority', { type: 'number', describe: 'New priority, 0 (lowest) to 9 (highest)' })
    .option('expires-in', { ...stringOption('Time from now to the deadline, such as 5m'), conflicts: 'deadline' })
    .option('deadline', { type: 'boolean', describe: '--no-deadline removes the deadline' });

const termsOf = (argv: ArgsOf<typeof termsFlags>): TaskTerms => ({
  priority: argv.priority,
  expires_in: argv['expires-in'],
  ...(argv.deadline === false && { expires_at: null }),
});

const ls = gatewayCommand(
  'ls',
  'List your tasks and batches, newest first',
  (yargs) =>
    gatewayFlags(yargs)
      .option('status', { choices: SUBMISSION_STATUSES, describe: 'Filter by status' })
      .options(FILTER_OPTIONS)
      .option('count', {
        type: 'boolean',
        conflicts: ['status', 'since', 'until', 'circuit-version', 'tree', 'metadata', 'cursor'],
        describe: 'Print the number in each status instead',
      })
      .options(PAGE_OPTIONS)
      .example('$0 tasks ls --status unfinished', 'Show the progress of your batches')
      .example('$0 tasks ls --metadata order=17', 'Find the tasks of one order'),
  async ({ status, count, limit, cursor, ...flags }, { client, terminal }) => {
    terminal.note("Showing the tasks of this API key's owner. For all owners, an operator runs zkraft admin tasks ls.");
    if (count) {
      const result = await client.submissionCounts({ circuit_id: flags.circuit });
      const rows = Object.entries(result.counts).map(([name, n]) => [name, `${n}${n < result.count_max ? '' : '+'}`]);
      return terminal.result(result, table(['STATUS', 'COUNT'], rows));
    }
    const filter = { status, ...filtersOf(flags) };
    const page = await client.submissions({ ...filter, limit, cursor });
    const rows = page.submissions.map(({ progress, ...task }) => [
      task.task_id,
      task.resubmitted_as?.length ? `${task.status}, resubmitted` : task.status,
      task.circuit_id,
      progress === undefined ? '' : `${progress.completed}/${progress.size}`,
      task.created_at,
      task.code ?? '',
      metadataText(task),
    ]);
    const hasMetadata = page.submissions.some((task) => task.metadata !== undefined);
    const head = ['TASK', 'STATUS', 'CIRCUIT', 'PROOFS', 'SUBMITTED', 'ERROR', hasMetadata ? 'METADATA' : ''];
    terminal.page(page, table(head, rows));
  },
);

const show = gatewayCommand(
  'show <id>',
  'Show a task and its history, or the progress of a batch',
  (yargs) => taskArgument(yargs).example('$0 tasks show 75c72011 --json', 'Print the task, its proof and its events'),
  async ({ id }, { client, terminal }) => {
    const task = await client.getTask(await client.resolveTaskId(id));
    const history = task.size === undefined ? await client.taskHistory(task.task_id) : undefined;
    terminal.result(
      { ...task, events: history?.events, resubmitted_as: history?.resubmitted_as },
      taskLines(task, history),
    );
  },
);

const cancel = gatewayCommand(
  'cancel <id>',
  'Cancel a task, or the unfinished items of a batch',
  (yargs) => taskArgument(yargs).example('$0 tasks cancel 75c72011', 'Cancel the task, even if it is being proved'),
  async ({ id }, { client, terminal }) => {
    const result = await client.cancelTask(await client.resolveTaskId(id));
    terminal.result(result, [`${result.task_id}  ${result.message}`]);
  },
);

const set = gatewayCommand(
  'set <id>',
  'Change the priority or deadline of an unfinished task or batch',
  (yargs) =>
    termsFlags(yargs).example(
      '$0 tasks set 75c72011 --priority 9 --expires-in 5m',
      'Prove it first, or give up after five minutes',
    ),
  async (argv, { client, terminal }) => {
    const terms = termsOf(argv);
    if (Object.values(terms).every((value) => value === undefined))
      throw usageError('give --priority, --expires-in or --no-deadline');
    const result = await client.setTask(await client.resolveTaskId(argv.id), terms);
    terminal.result(result, [`${result.task_id}  ${result.message}`]);
  },
);

const resubmit = gatewayCommand(
  'resubmit <id>',
  'Submit a failed or cancelled task again, as a new task',
  (yargs) =>
    termsFlags(yargs)
      .option('pool', poolOption("Another pool; --no-pool leaves only the circuit's, if any"))
      .example('$0 tasks resubmit 75c72011', 'Print the ID of the new task'),
  async (argv, { client, terminal }) => {
    const result = await client.resubmitTask(await client.resolveTaskId(argv.id), {
      ...termsOf(argv),
      pool: poolOf(argv),
    });
    const hasDeadlineFlag = argv['expires-in'] !== undefined || argv.deadline === false;
    const kept = hasDeadlineFlag ? `; to change its deadline, use zkraft tasks set ${result.task_id}` : '';
    const note = result.created ? '' : ` (already resubmitted${kept})`;
    const { pool } = poolOf(argv) === null ? await client.getTask(result.task_id) : {};
    if (pool !== undefined)
      terminal.warn(`the task has its circuit's pool ${pool}; zkraft circuits set changes that for later tasks`);
    terminal.result(result, [`${result.task_id}  ${result.status}${note}`]);
  },
);

const rm = gatewayCommand(
  'rm <id>',
  'Erase a finished task or batch',
  (yargs) => taskArgument(yargs).example('$0 tasks rm 75c72011', "Erase the task's private input and proof"),
  async ({ id }, { client, terminal }) => {
    const taskId = await client.resolveTaskId(id);
    await client.deleteTask(taskId);
    terminal.result({ success: true, task_id: taskId }, [`Deleted task ${taskId}.`]);
  },
);

const watch = gatewayCommand(
  'watch',
  'Print an event for each task or batch that finishes',
  (yargs) =>
    gatewayFlags(yargs)
      .option('after', stringOption('Resume after the event with this ID [default: only new events]'))
      .option('types', stringOption('Comma-separated event types, such as task.failed,batch.completed [default: all]'))
      .option('count', stringOption('Exit after this many events [default: run until interrupted]'))
      .example('$0 tasks watch --json', 'Print one line of JSON for each event'),
  async (argv, { client, terminal }) => {
    let remaining = integerFlag(argv, 'count') ?? Number.POSITIVE_INFINITY;
    if (remaining === 0) return;
    let hasOpened = false;
    const stream = client.events({
      after: argv.after,
      types: eventTypesOf(argv.types),
      onOpen: (position) => {
        hasOpened = true;
        terminal.note(`Waiting for events after ${position}.`);
      },
      onDisconnect: (error) => {
        // A failure of the first connection probably means a wrong URL.
        if (!hasOpened) throw error;
        terminal.note(`Reconnecting: ${error.message}`);
      },
    });
    for await (const event of stream) {
      const { timestamp, id, type, data } = event;
      const cells = [timestamp, id, type.padEnd(15), data.task_id, data.circuit_id, data.code, metadataText(data)];
      terminal.event(event, [cells.filter(Boolean).join('  ')]);
      remaining -= 1;
      if (remaining <= 0 || !(await terminal.delivered())) return;
    }
  },
);

export const tasks = parentCommand(
  'tasks',
  'List, show, export, cancel and watch your tasks',
  [ls, show, exportTasks, cancel, set, resubmit, rm, watch],
  ['$0 tasks ls', 'List your most recent tasks'],
);

/** Formats the fields that a task or batch has, followed by the events of a task. */
function taskLines(task: TaskOrBatch, history: TaskHistory | undefined): string[] {
  const lines = facts({ ...taskFacts(task), 'Resubmitted as': history?.resubmitted_as.join(', ') });
  if (history === undefined) return lines;
  const events = history.events.map((e) => [e.at, e.kind, e.attempt, e.worker_id, e.error]);
  return [...lines, '', ...table(['TIME', 'EVENT', 'ATTEMPT', 'WORKER', 'ERROR'], events)];
}
