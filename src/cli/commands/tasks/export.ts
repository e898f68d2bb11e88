/** `zkraft tasks export`: saves the proofs of finished tasks as JSON Lines, or their outcomes and costs as CSV. */
import { resolve } from 'node:path';
import type { ListedTask, TaskOrBatch, TasksQuery } from '../../../client/index.ts';
import type { ExportTotals } from '../../../client/task-export.ts';
import { plural, writeOutputs, ZkraftError } from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { FILTER_OPTIONS, filtersOf } from './filters.ts';

/** An export is never replaced, because the network may have deleted its tasks since. It can identify members. */
const OUTPUT = { isPrivate: true };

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
    const exporting = await import('../../../client/task-export.ts');
    const omitted = withMembers ? [] : exporting.MEMBER_FIELDS;
    const mustBeComplete = filters.created_after !== undefined && !argv['allow-incomplete'];

    const totals = new exporting.ExportTotals();
    const progress = terminal.progress('Exporting', { logsStages: true });
    const fractionAt = await progressMeasure(query, batch, context);
    const groups = exporting.exportedGroups(context.client, query, totals, {
      isCsv,
      onDeleted(completeFrom) {
        if (mustBeComplete) throw tasksDeleted(completeFrom, query);
      },
      onRead: (task, count) => progress.update(fractionAt(task), `${plural(count, 'task')} read`),
    });
    const onWritten = (rows: number): void => {
      signal.throwIfAborted();
      progress.count(rows, totals.exported, 'rows written');
    };
    const csv = isCsv ? await import('./csv.ts') : undefined;
    const content = csv?.csvOf(groups, onWritten, omitted) ?? exporting.jsonLinesOf(groups, omitted);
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

function completenessLine({ completeFrom, firstAt }: ExportTotals): string {
  if (completeFrom !== undefined)
    return `The export is complete from ${completeFrom}. Earlier tasks have been deleted.`;
  const start = firstAt === undefined ? '' : ` from its first task, at ${firstAt}`;
  return `The export is complete${start}. No task of its time range has been deleted.`;
}

function summaryLines(totals: ExportTotals, isCsv: boolean, file?: string): string[] {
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
