/** Combines the log lines of tasks to which the same thing has happened. */
import { logFieldsOf } from './state/index.ts';

/** Keeps a line below 16 KiB, at which container runtimes split it. */
const TASKS_PER_LINE_MAX = 256;

type Spec = Parameters<typeof logFieldsOf>[0];

export interface TaskLine<Item> {
  readonly first: Item;
  readonly tasks: number;
  /** The IDs of the request and of the first task, and `task_ids` if there are several tasks. */
  readonly fields: Record<string, unknown>;
}

/** Returns one line for each run of consecutive items that belong to one request and are alike in all that is logged. */
export function taskLines<Item>(
  items: readonly Item[],
  specOf: (item: Item) => Spec,
  isAlike: (a: Item, b: Item) => boolean,
): TaskLine<Item>[] {
  const runs: { first: Item; spec: Spec; ids: string[] }[] = [];
  for (const item of items) {
    const spec = specOf(item);
    const run = runs.at(-1);
    const isSameRequest =
      run !== undefined && run.spec.requestId === spec.requestId && run.spec.traceId === spec.traceId;
    if (isSameRequest && run.ids.length < TASKS_PER_LINE_MAX && isAlike(run.first, item)) run.ids.push(spec.id);
    else runs.push({ first: item, spec, ids: [spec.id] });
  }
  return runs.map(({ first, spec, ids }) => ({
    first,
    tasks: ids.length,
    fields: { task_ids: ids.length > 1 ? ids : undefined, ...logFieldsOf(spec) },
  }));
}
