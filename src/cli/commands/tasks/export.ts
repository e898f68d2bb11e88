/** `zkraft tasks export`: saves the proofs of finished tasks as JSON Lines, or their outcomes and costs as CSV. */
import { resolve } from 'node:path';
import type { ListedTask, TaskOrBatch, TasksQuery } from '../../../client/index.ts';
import { plural, writeOutputs, ZkraftError } from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { FILTER_OPTIONS, filtersOf } from './filters.ts';

/** Number of tasks that are written together. */
const GROUP_TASKS = 64;
/** An export is never replaced, because the network may have deleted its tasks since. It can identify members. */
const OUTPUT = { isPrivate: true };
/** The fields that say which member made a proof. */
const MEMBER_FIELDS: readonly (keyof ListedTask)[] = ['leaf_index'];
/** The largest page of tasks that the gateway returns. */
const PAGE_TASKS = 1_000;

/** What an export has read. */
class Totals {
  exported = 0;
  readonly counts = { completed: 0, failed: 0, cancelled: 0, unfinished: 0 };
  /** The cost of the exported tasks, and the number of those that have no recorded cost. */
  provingMs = 0;
  withoutCost = 0;
  /** The number of exported Merkle tasks whose leaf index the gateway did not report. */
  withoutMember = 0;
  /** The number of exported tasks that no successor has replaced. In a batch, each has its own position. */
  current = 0;
  /** The submission time of the first task read. */
  firstAt: string | undefined;
  /** The submission time from which no task is missing, if an earlier one has been deleted. */
  completeFrom: string | undefined;
  /** The circuit of the first exported task, and whether another has a different one. */
  circuitId: string | undefined;
  isMixed = false;

  /** Counts a task, and returns whether the export includes it. */
  add(task: ListedTask, isCsv: boolean): boolean {
    const outcome = task.status in this.counts ? (task.status as keyof Totals['counts']) : 'unfinished';
    this.counts[outcome] += 1;
    this.firstAt ??= task.created_at;
    const isIncluded = isCsv ? outcome !== 'unfinished' : outcome === 'completed';
    if (!isIncluded) return false;
    this.exported += 1;
    this.circuitId ??= task.circuit_id;
    this.isMixed ||= task.circuit_id !== this.circuitId;
    this.provingMs += Math.round((task.proving_seconds ?? 0) * 1_000);
    if (task.proving_seconds === undefined) this.withoutCost += 1;
    if (task.merkle_root !== undefined && task.leaf_index === undefined) this.withoutMember += 1;
    if (!task.resubmitted_as?.length) this.current += 1;
    return true;
  }
}

export const exportTasks = gatewayCommand(
  'export [batch]',
  'Save the proofs or the costs of your finished tasks, oldest first',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('batch', { type: 'string', describe: 'Export only the items of the batch with this ID or ID prefix' })
      .option('out', stringOption('New file for the export [default: standard output]'))
      .option('format', {
        choices: ['jsonl', 'csv'] as const,
        describe: 'jsonl has the proofs; csv has every outcome with its cost [default: csv for FILE.csv, else jsonl]',
      })
      .option('with-members', { type: 'boolean', describe: 'Add leaf_index, which says which member made a proof' })
      .option('allow-incomplete', { type: 'boolean', describe: 'Export even if tasks after --since have been deleted' })
      .options(FILTER_OPTIONS)
      .example('$0 tasks export --circuit range --out proofs.jsonl', '')
      .example('$0 tasks export --since 2026-03-01 --until 2026-03-08 --out week.csv', ''),
  async (argv, context) => {
    const { terminal, signal } = context;
    const { out, 'with-members': withMembers = false } = argv;
    const isCsv = argv.format === undefined ? /\.csv$/i.test(out ?? '') : argv.format === 'csv';
    const filters = filtersOf(argv);
    await checkOut({ path: out, ...OUTPUT }, terminal);
    if (out === undefined) terminal.reserveStdout();
    if (withMembers) await requireLeavesScope(context);
    const batch = argv.batch === undefined ? undefined : await findBatch(argv.batch, context);
    // The cost of a batch includes its replaced items.
    const query = { ...filters, ...(batch && { batch_id: batch.task_id, include_replaced: isCsv }) };
    const omitted = withMembers ? [] : MEMBER_FIELDS;
    const mustBeComplete = filters.created_after !== undefined && !argv['allow-incomplete'];

    const totals = new Totals();
    const progress = terminal.progress('Exporting', { logsStages: true });
    const fractionAt = await progressMeasure(query, batch, context);
    async function* tasks(): AsyncGenerator<ListedTask> {
      let cursor: string | undefined;
      do {
        const page = await context.client.tasks({
          ...query,
          order: 'oldest',
          include: 'result',
          limit: PAGE_TASKS,
          cursor,
        });
        // Tasks can also be deleted during the export, so every page counts.
        if (page.complete_from !== undefined && mustBeComplete) throw tasksDeleted(page.complete_from, query);
        totals.completeFrom = page.complete_from ?? totals.completeFrom;
        yield* page.tasks;
        cursor = page.next_cursor;
      } while (cursor !== undefined);
    }
    async function* groups(): AsyncGenerator<ListedTask[]> {
      let group: ListedTask[] = [];
      let read = 0;
      for await (const task of tasks()) {
        if (read++ % GROUP_TASKS === 0) progress.update(fractionAt(task), `${plural(read, 'task')} read`);
        if (totals.add(task, isCsv)) group.push(task);
        if (group.length < GROUP_TASKS) continue;
        yield group;
        group = [];
      }
      yield group;
    }
    const onWritten = (rows: number): void => {
      signal.throwIfAborted();
      progress.count(rows, totals.exported, 'rows written');
    };
    const csv = isCsv ? await import('./csv.ts') : undefined;
    const content = csv?.csvOf(groups(), onWritten, omitted) ?? jsonLinesOf(groups(), omitted);
    if (out !== undefined) await writeOutputs({ path: out, ...OUTPUT, content });
    else {
      for await (const text of content) {
        terminal.data(text);
        if (!(await terminal.delivered())) return 0;
      }
    }

    const { exported, counts, provingMs, withoutCost, withoutMember, completeFrom } = totals;
    // The filters and a deletion of the batch leave out items too, so compare with its size.
    const missingItems = batch?.size === undefined ? 0 : batch.size - totals.current;
    const file = out && resolve(out);
    const lines = summaryLines(totals, isCsv, file);
    if (withMembers && withoutMember > 0)
      lines.push(`The network has already erased the leaf index of ${plural(withoutMember, 'task')}.`);
    if (missingItems > 0)
      lines.push(`The export lacks ${missingItems} of the batch's ${plural(batch?.size ?? 0, 'item')}.`);
    if (batch === undefined && !mustBeComplete) lines.push(completenessLine(totals));
    const result = {
      success: missingItems === 0,
      file,
      exported,
      counts,
      proving_seconds: provingMs / 1_000,
      without_cost: withoutCost,
      without_member: withMembers ? withoutMember : undefined,
      missing_items: batch && missingItems,
      complete_from: completeFrom,
    };
    terminal.result(result, lines);
    return result.success ? 0 : 1;
  },
);

/** Without the scope, the gateway would omit the members silently. */
async function requireLeavesScope({ client }: GatewayContext): Promise<void> {
  const { is_admin: isAdmin, scopes } = await client.identity();
  if (isAdmin || scopes.includes('leaves')) return;
  throw new ZkraftError('forbidden', '--with-members requires an API key with the scope leaves', {
    field: 'with-members',
    remedy: 'use such a key, or omit --with-members',
  });
}

function tasksDeleted(completeFrom: string, { created_before: end }: TasksQuery): ZkraftError {
  const hasSafeStart = end === undefined || new Date(completeFrom) < new Date(end);
  const problem = `the network has deleted tasks, so this time range is not known to be complete${hasSafeStart ? ` before ${completeFrom}` : ' from any start'}`;
  return new ZkraftError('tasks_deleted', problem, {
    field: 'since',
    remedy: `${hasSafeStart ? `use --since ${completeFrom} or later, or ` : ''}add --allow-incomplete to export the tasks that remain`,
  });
}

async function findBatch(id: string, { client }: GatewayContext): Promise<TaskOrBatch> {
  const batch = await client.getTask<TaskOrBatch>(await client.resolveTaskId(id));
  if (batch.size !== undefined) return batch;
  const remedy = `save it with zkraft tasks show ${batch.task_id} --json`;
  throw usageError(`${batch.task_id} is a single task, not a batch`, 'batch', remedy);
}

/** Returns a function that estimates the part of the export before a task. Counting the tasks would read them all twice. */
async function progressMeasure(query: TasksQuery, batch: TaskOrBatch | undefined, { client }: GatewayContext) {
  if (batch) return ({ position = 0 }: ListedTask): number => position / (batch.size ?? 1);
  const [newest] = (await client.tasks({ ...query, limit: 1 })).tasks;
  const endMs = newest ? Date.parse(newest.created_at) : Date.now();
  let startMs: number | undefined;
  return (task: ListedTask): number => {
    const atMs = Date.parse(task.created_at);
    startMs ??= atMs;
    return Math.min(1, (atMs - startMs) / Math.max(1, endMs - startMs));
  };
}

async function* jsonLinesOf(
  groups: AsyncIterable<readonly ListedTask[]>,
  omitted: readonly string[],
): AsyncGenerator<string> {
  const blanks = Object.fromEntries(omitted.map((name) => [name, undefined]));
  for await (const tasks of groups)
    yield tasks.map((task) => `${JSON.stringify(Object.assign(task, blanks))}\n`).join('');
}

function completenessLine({ completeFrom, firstAt }: Totals): string {
  if (completeFrom !== undefined)
    return `The export is complete from ${completeFrom}. Earlier tasks have been deleted.`;
  const start = firstAt === undefined ? '' : ` from its first task, at ${firstAt}`;
  return `The export is complete${start}. No task of its time range has been deleted.`;
}

function summaryLines(totals: Totals, isCsv: boolean, file?: string): string[] {
  const { exported, counts, provingMs, withoutCost, isMixed } = totals;
  const what = isCsv ? `${plural(exported, 'task')} with ${provingMs / 1_000} s of proving` : plural(exported, 'proof');
  const lines = [`Exported ${what}${file ? ` to ${file}` : ''}.`];
  const { failed, cancelled, unfinished } = counts;
  if (exported + failed + cancelled + unfinished === 0)
    lines.push('No task matches. Check the filters, and the API key, whose owner selects the tasks.');
  if (isMixed && !isCsv)
    lines.push('The proofs are of several circuits. For zkraft verify, export each with --circuit.');
  if (unfinished > 0) lines.push(`Left out ${plural(unfinished, 'unfinished task')}.`);
  for (const [status, count] of Object.entries(isCsv ? {} : { failed, cancelled })) {
    if (count > 0) lines.push(`Left out ${plural(count, `${status} task`)}, which --format csv includes.`);
  }
  if (isCsv && withoutCost > 0)
    lines.push(`The sum lacks ${plural(withoutCost, 'task')} that finished before the network recorded costs.`);
  return lines;
}
