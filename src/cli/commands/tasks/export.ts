/** `zkraft tasks export`: saves the proofs of finished tasks as JSON Lines, or their outcomes and costs as CSV. */
import { resolve } from 'node:path';
import type { ListedTask, TaskOrBatch, TasksQuery } from '../../../client/index.ts';
import { plural, writeOutputs } from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { csvOf } from './csv.ts';
import { FILTER_OPTIONS, filtersOf } from './filters.ts';

/** Number of tasks that are written together. */
const GROUP_TASKS = 64;
/** An export is never replaced, because the network may have deleted its tasks since. A leaf index identifies a member. */
const OUTPUT = { isPrivate: true };

/** What an export has read. */
class Totals {
  exported = 0;
  readonly counts = { completed: 0, failed: 0, cancelled: 0, unfinished: 0 };
  /** The cost of the exported tasks, and the number of those that have no recorded cost. */
  provingMs = 0;
  withoutCost = 0;
  /** The circuit of the first exported task, and whether another has a different one. */
  circuitId: string | undefined;
  isMixed = false;

  /** Counts a task, and returns whether the export includes it. */
  add(task: ListedTask, isCsv: boolean): boolean {
    const outcome = task.status in this.counts ? (task.status as keyof Totals['counts']) : 'unfinished';
    this.counts[outcome] += 1;
    const isIncluded = isCsv ? outcome !== 'unfinished' : outcome === 'completed';
    if (!isIncluded) return false;
    this.exported += 1;
    this.circuitId ??= task.circuit_id;
    this.isMixed ||= task.circuit_id !== this.circuitId;
    this.provingMs += Math.round((task.proving_seconds ?? 0) * 1_000);
    if (task.proving_seconds === undefined) this.withoutCost += 1;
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
      .options(FILTER_OPTIONS)
      .example('$0 tasks export --circuit range --out proofs.jsonl', '')
      .example('$0 tasks export --since 2026-03-01 --until 2026-04-01 --out march.csv', ''),
  async (argv, context) => {
    const { terminal, signal } = context;
    const { out } = argv;
    const isCsv = argv.format === undefined ? /\.csv$/i.test(out ?? '') : argv.format === 'csv';
    const filters = filtersOf(argv);
    await checkOut({ path: out, ...OUTPUT }, terminal);
    if (out === undefined) terminal.reserveStdout();
    const batch = argv.batch === undefined ? undefined : await findBatch(argv.batch, context);
    // The cost of a batch includes its replaced items.
    const query = { ...filters, ...(batch && { batch_id: batch.task_id, include_replaced: isCsv }) };

    const totals = new Totals();
    const progress = terminal.progress('Exporting', { logsStages: true });
    const fractionAt = await progressMeasure(query, batch, context);
    async function* groups(): AsyncGenerator<ListedTask[]> {
      let group: ListedTask[] = [];
      let read = 0;
      for await (const task of context.client.allTasks({ ...query, order: 'oldest', include: 'result' })) {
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
    const content = isCsv ? csvOf(groups(), onWritten) : jsonLinesOf(groups());
    if (out !== undefined) await writeOutputs({ path: out, ...OUTPUT, content });
    else {
      for await (const text of content) {
        terminal.data(text);
        if (!(await terminal.delivered())) return 0;
      }
    }

    const { exported, counts, provingMs, withoutCost } = totals;
    const lacksItems = batch !== undefined && counts.unfinished + (isCsv ? 0 : counts.failed + counts.cancelled) > 0;
    const file = out && resolve(out);
    const result = { file, exported, counts, proving_seconds: provingMs / 1_000, without_cost: withoutCost };
    terminal.result({ success: !lacksItems, ...result }, summaryLines(totals, isCsv, file));
    return lacksItems ? 1 : 0;
  },
);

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

async function* jsonLinesOf(groups: AsyncIterable<readonly ListedTask[]>): AsyncGenerator<string> {
  for await (const tasks of groups) yield tasks.map((task) => `${JSON.stringify(task)}\n`).join('');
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
