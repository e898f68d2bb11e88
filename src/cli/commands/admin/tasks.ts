/** `zkraft admin tasks`: administers the tasks of all owners through a direct database connection. */
import type { Argv } from 'yargs';
import { plural, TASK_STATUSES, ZkraftError } from '../../../common/index.ts';
import type { BatchRow, RequeueSelection, Store, TaskEvent, TaskHistory, TaskRow } from '../../../store/index.ts';
import { defineCommand, parentCommand } from '../../framework/command.ts';
import { argument, numberOption, parseTimeFlag, stringOption, usageError } from '../../framework/options.ts';
import { auditIdentity } from '../../framework/process-info.ts';
import { facts, table } from '../../framework/terminal.ts';
import { withDatabaseSettings } from '../../shared/network/network.ts';
import { taskFacts } from '../../shared/network/task-view.ts';
import { databaseFlags, withStore } from './database.ts';
import { requeueAll, totalsJson, totalsLines } from './requeue.ts';

const withIdArgument = <T>(yargs: Argv<T>) =>
  databaseFlags(yargs).positional('id', argument('Task or batch ID, or at least its first 8 characters'));

const ls = defineCommand(
  'ls',
  'List the tasks of all owners, newest first',
  (yargs) =>
    databaseFlags(yargs)
      .option('status', { choices: TASK_STATUSES, describe: 'Filter by status' })
      .option('owner', stringOption('Filter by owner (the name of the API key)'))
      .option('request', stringOption('Filter by the X-Request-ID of the HTTP request that submitted the task'))
      .option('limit', { type: 'number', default: 20, describe: 'Maximum number of tasks to list, up to 1000' })
      .option('before', stringOption('List only tasks submitted before the task with this ID'))
      .example('$0 admin tasks ls --status failed', 'List the most recent failed tasks'),
  async (argv, { terminal }) => {
    const { status, owner, request, limit, before } = argv;
    const tasks = await withStore(argv, terminal, async (store) => {
      const id = before === undefined ? undefined : await fullId(store, before);
      const last = id === undefined ? undefined : requireTask(await store.control.taskHistory(id), id).task;
      return store.control.listTasks({ limit, status, owner, requestId: request, before: last });
    });
    const next = tasks.length === limit ? tasks.at(-1)?.id : undefined;
    terminal.result(
      { success: true, tasks: tasks.map(taskJson), next_before: next },
      table(
        ['TASK', 'STATUS', 'CIRCUIT', 'ATTEMPT', 'OWNER', 'SUBMITTED', 'WORKER', 'ERROR'],
        tasks.map((task) => [
          task.id,
          statusOf(task),
          task.circuit_id,
          task.attempt,
          task.owner,
          task.created_at.toISOString(),
          task.worker_id,
          task.error_code,
        ]),
      ),
    );
    if (next !== undefined) terminal.note(`There may be older tasks. Next page: --before ${next}`);
  },
);

const show = defineCommand(
  'show <id>',
  'Show a task and its event history, or the progress of a batch',
  (yargs) =>
    withIdArgument(yargs).example('$0 admin tasks show TASK_ID --json', 'Print the task and its events as JSON'),
  async (argv, { terminal }) => {
    const found = await withStore(argv, terminal, async (store) => {
      const id = await fullId(store, argv.id);
      return requireTask((await store.control.taskHistory(id)) ?? (await store.batches.findBatch(undefined, id)), id);
    });
    if ('task' in found) return terminal.result({ success: true, ...historyJson(found) }, historyLines(found));
    const { id, circuit_id, owner, failure } = found;
    const batch = batchJson(found);
    const view = { ...batch, task_id: id, batch_id: null, circuit_id, error: failure?.message, code: failure?.code };
    terminal.result({ success: true, batch }, facts({ ...taskFacts(view), Owner: owner }));
  },
);

const cancel = defineCommand(
  'cancel <id>',
  'Cancel a task or batch, regardless of its owner',
  (yargs) =>
    withIdArgument(yargs).example('$0 admin tasks cancel TASK_ID', 'Cancel the task, even if it is being proved'),
  async (argv, { terminal }) => {
    const { actor, requestId } = auditIdentity();
    const cancellation = await withStore(argv, terminal, async (store) => {
      const request = { id: await fullId(store, argv.id), owner: undefined, by: actor, requestId };
      return (await store.control.requestCancel(request)) ?? (await store.batches.requestCancel(request));
    });
    const { outcome, ...subject } = requireTask(cancellation, argv.id);
    const kind = 'batch' in subject ? 'batch' : 'task';
    const { id, status } = 'batch' in subject ? subject.batch : subject.task;
    if (outcome === 'finished') {
      throw new ZkraftError('task_ended', `${kind} ${id} is already ${status} and cannot be cancelled`);
    }
    const summary = outcome === 'requested' ? 'is being cancelled' : 'is already being cancelled';
    const json = 'batch' in subject ? { batch: batchJson(subject.batch) } : { task: taskJson(subject.task) };
    terminal.result({ success: true, ...json }, [`${id}  ${summary}; its status was ${status}.`]);
  },
);

const requeue = defineCommand(
  'requeue [ids..]',
  'Prove failed or cancelled tasks and batches again (requires the encryption key)',
  (yargs) =>
    databaseFlags(yargs)
      .positional('ids', {
        type: 'string',
        array: true,
        describe: 'Task or batch IDs, or at least their first 8 characters',
      })
      .option(
        'since',
        stringOption(
          'Instead of IDs, select what failed since a time (2026-03-01T14:00Z) or within an age (2h), except input faults and cancelled work',
        ),
      )
      .option('owner', stringOption('With --since, select only the tasks of this owner'))
      .option('dry-run', { type: 'boolean', default: false, describe: 'Count the tasks, but change nothing' })
      .example('$0 admin tasks requeue BATCH_ID', 'Reopen the batch, which keeps its ID and its proofs')
      .example('$0 admin tasks requeue --since 2h', 'Requeue what failed in the last two hours'),
  async (argv, context) => {
    const { terminal } = context;
    const { ids = [], owner, 'dry-run': isDryRun } = argv;
    const since = argv.since === undefined ? undefined : parseTimeFlag(argv.since, 'since');
    if (since ? ids.length > 0 : ids.length === 0) throw usageError('give either IDs or --since', 'since');
    if (!since && owner !== undefined) throw usageError('--owner requires --since', 'owner');
    return await withStore(argv, terminal, async (store) => {
      if (owner !== undefined && (await store.control.listTasks({ owner, limit: 1 })).length === 0) {
        throw usageError(
          `the owner "${owner}" has no tasks; zkraft admin tasks ls shows the owner of each task`,
          'owner',
        );
      }
      const find = async (id: string) =>
        requireTask((await store.successors.latest(id)) ?? (await store.batches.findBatch(undefined, id)), id);
      const named = new Map<string, RequeueSelection>();
      for (const prefix of ids) {
        const id = await fullId(store, prefix);
        named.set(id, 'size' in (await find(id)) ? { batchId: id } : { taskId: id });
      }
      if (since) terminal.note(`Selecting the tasks that failed since ${since.toISOString()}.`);
      const totals = await requeueAll(store, since ? [{ since, owner }] : [...named.values()], isDryRun, context);
      const results = [];
      const lines = [];
      for (const id of named.keys()) {
        const row = await find(id);
        results.push('size' in row ? { id, batch: batchJson(row) } : { id, task: taskJson(row) });
        lines.push(`${row.id}  ${row.status}${row.id === id.toLowerCase() ? '' : `, replaces ${id}`}`);
      }
      const only = results.length === 1 && { created: !isDryRun && totals.created > 0, ...results[0] };
      terminal.result({ ...totalsJson(totals, isDryRun), ...(since ? { since } : { results }), ...only }, [
        ...lines,
        ...totalsLines(totals, isDryRun),
      ]);
      return totals.refusals[0]?.error.row.exit;
    });
  },
);

const DAY_MS = 86_400_000;

const prune = defineCommand(
  'prune',
  'Delete old finished tasks and batches with their inputs, proofs and audit rows, but no chain of an existing tree',
  (yargs) =>
    databaseFlags(yargs)
      .option('days', {
        ...numberOption('Delete tasks that finished more than this many days ago (at least 1)'),
        demandOption: true,
      })
      .example('$0 admin tasks prune --days 90', 'Keep 90 days of history (safe on a running cluster)'),
  async (argv, { terminal, signal }) => {
    const { days } = argv;
    if (!(days >= 1 && days <= 36_500)) {
      throw usageError(`--days must be from 1 to 36500, got ${days}`, 'days');
    }
    const { databaseOptions, withDatabaseAddress } = await import('../../../launch/database.ts');
    const { prune: deleteOld } = await import('../../../store/index.ts');
    const { before, tasks, batches, auditRows } = await withDatabaseSettings(argv, terminal, (config) => {
      const progress = terminal.progress('Deleting');
      const work = deleteOld(databaseOptions(config), {
        retentionMs: days * DAY_MS,
        ...auditIdentity(),
        signal,
        onProgress: ({ tasks }) => progress.update(0, plural(tasks, 'task')),
      });
      return withDatabaseAddress(config, work);
    });
    const deleted = `${plural(tasks, 'task')}, ${plural(batches, 'batch', 'batches')}`;
    terminal.result({ success: true, before: before.toISOString(), tasks, batches, audit_rows: auditRows }, [
      `Deleted ${deleted} and ${plural(auditRows, 'audit row')} from before ${before.toISOString()}.`,
      'PostgreSQL will reuse the freed disk space. Run VACUUM FULL to return the space to the operating system.',
    ]);
  },
);

export const tasks = parentCommand(
  'tasks',
  'Inspect, cancel, requeue and prune the tasks of all owners',
  [ls, show, cancel, requeue, prune],
  ['DATABASE_URL=postgres://... $0 admin tasks ls', 'List the most recent tasks'],
);

/** Completes an abbreviated ID. Any other text is returned unchanged, and is then reported as not found. */
async function fullId(store: Store, prefix: string): Promise<string> {
  if (!/^[0-9a-f]{8}(-?[0-9a-f]){0,23}-?$/i.test(prefix)) return prefix;
  const [id = prefix, other] = await store.monitoring.idsWithPrefix(undefined, prefix, 2);
  if (other === undefined) return id;
  const message = `several IDs start with ${prefix}, such as ${id} and ${other}`;
  throw new ZkraftError('invalid_task_id', message, { field: 'id', remedy: 'give more characters' });
}

function requireTask<T>(value: T | undefined, id: string): T {
  if (value !== undefined) return value;
  throw new ZkraftError('task_not_found', `task ${id} not found`, {
    field: 'id',
    remedy: 'run zkraft admin tasks ls to list tasks',
  });
}

function statusOf({ status, resubmitted_as, cancel_requested_at, completed_at }: TaskRow): string {
  if (resubmitted_as?.length) return `${status}, resubmitted`;
  return cancel_requested_at !== null && completed_at === null ? `${status}, cancelling` : status;
}

const batchJson = ({ id, owner, status, size, counts, estimate, waiting_reason }: BatchRow) => ({
  batch_id: id,
  owner,
  status,
  size,
  counts,
  proofs_per_second: estimate?.proofsPerSecond,
  estimated_completion_at: estimate?.completionAt.toISOString(),
  waiting_reason,
});

const taskJson = (task: TaskRow) => ({
  task_id: task.id,
  batch_id: task.batch_id,
  owner: task.owner,
  status: task.status,
  circuit_id: task.circuit_id,
  circuit_version: task.circuit_digest,
  payload: task.payload,
  trees: (task.trees ?? []).map(({ id, version }) => ({ tree_id: id, version })),
  priority: task.priority,
  pool: task.pool,
  expires_at: task.expires_at?.toISOString() ?? null,
  attempt: task.attempt,
  worker_id: task.worker_id,
  code: task.error_code,
  error: task.error_message,
  request_id: task.request_id,
  trace_id: task.trace_id ?? null,
  timings_ms: task.timings_ms ?? null,
  proving_seconds: task.proving_seconds ?? null,
  created_at: task.created_at.toISOString(),
  started_at: task.started_at?.toISOString() ?? null,
  completed_at: task.completed_at?.toISOString() ?? null,
  cancel_requested_at: task.cancel_requested_at?.toISOString() ?? null,
  cancel_requested_by: task.cancel_requested_by,
  resubmitted_from: task.resubmitted_from,
  resubmitted_as: task.resubmitted_as ?? [],
});

const eventJson = (event: TaskEvent) => ({
  at: new Date(event.atMs).toISOString(),
  kind: event.kind,
  attempt: event.attempt,
  worker_id: event.workerId,
  code: event.code,
  message: event.message,
  request_id: event.requestId,
  log_index: event.logIndex,
});

const historyJson = ({ task, cancelRequestId, events }: TaskHistory) => ({
  task: { ...taskJson(task), cancel_request_id: cancelRequestId ?? null },
  events: events.map(eventJson),
});

/** Formats a task summary followed by its events in chronological order. */
function historyLines({ task, cancelRequestId, events }: TaskHistory): string[] {
  const rows: [number, string, string, string, string][] = [
    [task.created_at.getTime(), 'submitted', '', '', `by ${task.owner}, request ${task.request_id}`],
    ...events.map((event): [number, string, string, string, string] => [
      event.atMs,
      event.kind,
      String(event.attempt),
      event.workerId ?? '',
      [event.code, event.message].filter((part) => part !== null).join(': '),
    ]),
  ];
  if (task.cancel_requested_at !== null) {
    const detail = `by ${task.cancel_requested_by ?? 'unknown'}, request ${cancelRequestId ?? 'unknown'}`;
    rows.push([task.cancel_requested_at.getTime(), 'cancel_requested', '', '', detail]);
  }
  return [
    ...facts({
      ...taskFacts({ ...taskJson(task), position: task.position, submission_request_id: task.request_id }),
      'Resubmitted as': task.resubmitted_as?.join(', '),
      Owner: task.owner,
      Priority: task.priority,
      Payload: JSON.stringify(task.payload),
    }),
    '',
    ...table(
      ['TIME', 'EVENT', 'ATTEMPT', 'WORKER', 'DETAIL'],
      rows.sort(([a], [b]) => a - b).map(([atMs, ...cells]) => [new Date(atMs).toISOString(), ...cells]),
    ),
  ];
}
