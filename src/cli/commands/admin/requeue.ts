/** The work of `zkraft admin tasks requeue`: runs the steps with progress, and totals their outcomes. */
import { plural, type ZkraftError } from '../../../common/index.ts';
import type { RequeueSelection, Store } from '../../../store/index.ts';
import { auditIdentity } from '../../framework/process-info.ts';
import type { CommandContext } from '../../framework/run.ts';

/** Without a terminal, progress is a line for every so many tasks. */
const NOTE_TASKS = 5_000;

/** The tasks of one owner that cannot be requeued for one reason. `id` is the first of them. */
interface Refusal {
  readonly id: string;
  readonly owner: string;
  readonly error: ZkraftError;
  count: number;
}

interface Totals {
  readonly created: number;
  readonly duplicate: number;
  readonly refusals: readonly Refusal[];
}

/** Counts the selected tasks and then, unless `isDryRun` is set, requeues them. */
export async function requeueAll(
  store: Store,
  selections: readonly RequeueSelection[],
  isDryRun: boolean,
  { terminal, signal }: CommandContext,
): Promise<Totals> {
  const { actor: by, requestId } = auditIdentity();
  async function pass(isDryRun: boolean, onStep: (done: number) => void) {
    const counts = { created: 0, duplicate: 0, done: 0 };
    const refusals = new Map<string, Refusal>();
    for (const selection of selections) {
      for await (const step of store.successors.requeue(selection, { by, requestId, isDryRun })) {
        for (const { id, owner, outcome } of step) {
          if (typeof outcome === 'string') counts[outcome] += 1;
          else {
            const key = `${owner} ${outcome.message}`;
            const refusal = refusals.get(key) ?? { id, owner, error: outcome, count: 0 };
            refusal.count += 1;
            refusals.set(key, refusal);
          }
        }
        counts.done += step.length;
        onStep(counts.done);
        signal.throwIfAborted();
      }
    }
    return { ...counts, refusals: [...refusals.values()] };
  }

  const counting = terminal.progress('Counting');
  const planned = await pass(true, (done) => counting.update(0, plural(done, 'task')));
  counting.stop();
  if (isDryRun || planned.created === 0) return planned;
  const progress = terminal.progress('Requeuing');
  let noted = 0;
  return await pass(false, (done) => {
    const total = Math.max(done, planned.done);
    progress.count(done, total, 'tasks');
    if (process.stderr.isTTY || done - noted < Math.min(NOTE_TASKS, total / 10) || done === total) return;
    noted = done;
    terminal.note(`Requeuing: ${done}/${total} tasks`);
  });
}

export const totalsJson = ({ created, duplicate, refusals }: Totals, isDryRun: boolean) => ({
  success: refusals.length === 0,
  dry_run: isDryRun,
  requeued: created,
  already_requeued: duplicate,
  not_requeued: refusals.map(({ id, owner, error, count }) => ({ count, owner, first_id: id, ...error.toJSON() })),
  error: refusals[0]?.error.toJSON(),
});

export function totalsLines({ created, duplicate, refusals }: Totals, isDryRun: boolean): string[] {
  const action = isDryRun ? 'Would requeue' : 'Requeued';
  const duplicates = duplicate > 0 ? `; ${duplicate} already requeued` : '';
  const refused = refusals.map(({ id, owner, error, count }) => {
    const example = count > 1 ? `first: ${id}` : id;
    return `Cannot requeue ${plural(count, 'task')} of ${owner} (${example}): ${error.message} [${error.code}]`;
  });
  return [`${action} ${plural(created, 'task')}${duplicates}.`, ...refused];
}
