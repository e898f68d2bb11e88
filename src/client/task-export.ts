/** Reads, counts and formats the tasks of an export, for `zkraft tasks export` and the console. */
import type { ListedTask, TasksQuery } from './api-types.ts';
import type { CallOptions, TaskClient } from './types.ts';

/** Number of tasks that are written together. */
const GROUP_TASKS = 64;
/** The fields that say which member made a proof. */
export const MEMBER_FIELDS: readonly (keyof ListedTask)[] = ['leaf_index'];
/** The largest page of tasks that the gateway returns. */
const PAGE_TASKS = 1_000;

/** What an export has read. */
export class ExportTotals {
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
    const outcome = task.status in this.counts ? (task.status as keyof ExportTotals['counts']) : 'unfinished';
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

interface ExportOptions {
  /** Whether failed and cancelled tasks are exported too. */
  readonly isCsv?: boolean;
  /** Returns whether a task that matches the query belongs to the export. By default, all do. */
  selects?(task: ListedTask): boolean;
  /** Called if tasks of the query's time range have been deleted. It can throw, to refuse an incomplete export. */
  onDeleted?(completeFrom: string): void;
  /** Called regularly with the latest task, and the number of tasks that have been read. */
  onRead?(task: ListedTask, count: number): void;
}

/** Yields the tasks to export in groups, oldest first, and adds all that it reads to `totals`. */
export async function* exportedGroups(
  client: TaskClient,
  query: TasksQuery & CallOptions,
  totals: ExportTotals,
  { isCsv = false, selects = () => true, onDeleted, onRead }: ExportOptions,
): AsyncGenerator<ListedTask[]> {
  let group: ListedTask[] = [];
  let read = 0;
  let cursor: string | undefined;
  do {
    const page = await client.tasks({ ...query, order: 'oldest', include: 'result', limit: PAGE_TASKS, cursor });
    // Tasks can also be deleted during the export, so every page counts.
    if (page.complete_from !== undefined) onDeleted?.(page.complete_from);
    totals.completeFrom = page.complete_from ?? totals.completeFrom;
    for (const task of page.tasks.filter(selects)) {
      if (read++ % GROUP_TASKS === 0) onRead?.(task, read);
      if (totals.add(task, isCsv)) group.push(task);
      if (group.length < GROUP_TASKS) continue;
      yield group;
      group = [];
    }
    cursor = page.next_cursor;
  } while (cursor !== undefined);
  yield group;
}

/** Yields each group as JSON Lines, without the `omitted` fields. */
export async function* jsonLinesOf(
  groups: AsyncIterable<readonly ListedTask[]>,
  omitted: readonly string[],
): AsyncGenerator<string> {
  const blanks = Object.fromEntries(omitted.map((name) => [name, undefined]));
  for await (const tasks of groups)
    yield tasks.map((task) => `${JSON.stringify(Object.assign(task, blanks))}\n`).join('');
}
