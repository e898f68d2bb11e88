/**
 * Iterates over one lane's ready tasks in descending rank order, keeping one page of rows per priority in memory.
 *
 * The store returns the tasks of each priority oldest first, which is also their rank order. Merging these lists
 * therefore gives the exact overall order, regardless of backlog size. The caller reads the first page of every
 * priority, for several owners in one query. Later pages are read per priority and grow in size, because a scan that
 * needs them is probably working through a long backlog.
 */
import {
  type LaneKey,
  type ReadyFilter,
  type ReadyKey,
  type ReadyTask,
  readyFromStart,
  type SchedulingStore,
} from '../../store/index.ts';
import type { SchedulingPolicy } from './policy.ts';

export const PAGE_ROWS_MAX = 256;
const PAGE_GROWTH = 4;

export interface ReadyScanOptions {
  /** Reads later pages. */
  readonly store: Pick<SchedulingStore, 'readyTasks'>;
  readonly rank: SchedulingPolicy['rank'];
  readonly nowMs: number;
  /** The lane's rows from the first query, which started at `from` and returned at most `pageRows` per priority. */
  readonly firstPage: readonly ReadyTask[];
  readonly pageRows: number;
  /** Returns the tasks to omit from the next query. */
  readonly filter?: () => ReadyFilter;
  /** Called when the caller has processed the last task of a priority. */
  readonly onLevelEnd?: (priority: number) => void;
  /** Start position for each priority. */
  readonly from: readonly ReadyKey[];
}

/** The progress of a scan through a lane's tasks of one priority. */
interface PriorityLevel {
  readonly priority: number;
  rows: readonly ReadyTask[];
  /** Number of elements of `rows` that the scan has already yielded. */
  used: number;
  /** Row limit of the query that returned `rows`. */
  pageRows: number;
  /** Start of the next page; undefined after the last page. */
  after: ReadyKey | undefined;
}

const isPageUsed = ({ used, rows }: PriorityLevel): boolean => used === rows.length;

export async function* scanReady(options: ReadyScanOptions): AsyncGenerator<ReadyTask> {
  const { store, firstPage, pageRows, from, filter } = options;
  const levels = from.map(
    (key): PriorityLevel => ({ priority: key.priority, rows: [], used: 0, pageRows, after: key }),
  );
  for (const level of levels) fill(level, firstPage);
  for (const { rows, priority } of levels) if (rows.length === 0) options.onLevelEnd?.(priority);
  for (;;) {
    const level = highest(levels, options);
    const row = level?.rows[level.used];
    if (level === undefined || row === undefined) return;
    level.used += 1;
    yield row;
    if (isPageUsed(level) && level.after !== undefined) {
      level.pageRows = Math.max(level.pageRows, Math.min(PAGE_ROWS_MAX, level.pageRows * PAGE_GROWTH));
      const page = await store.readyTasks([level.after], level.pageRows, filter?.());
      fill(level, page);
    }
    if (isPageUsed(level)) options.onLevelEnd?.(level.priority);
  }
}

/**
 * Fills `level` with the rows of `page` whose priority is `level.priority`. If there are fewer than `level.pageRows`
 * such rows, that priority has no further pages.
 */
function fill(level: PriorityLevel, page: readonly ReadyTask[]): void {
  level.rows = page.filter((row) => row.priority === level.priority);
  level.used = 0;
  level.after = level.rows.length >= level.pageRows ? level.rows.at(-1) : undefined;
}

/** Returns the priority level whose next task has the highest rank. */
function highest(levels: readonly PriorityLevel[], { rank, nowMs }: ReadyScanOptions): PriorityLevel | undefined {
  let best: PriorityLevel | undefined;
  let bestRank = Number.NEGATIVE_INFINITY;
  for (const level of levels) {
    const head = level.rows[level.used];
    if (head === undefined) continue;
    const headRank = rank(head.priority, head.createdAt.getTime(), nowMs);
    if (headRank > bestRank) {
      best = level;
      bestRank = headRank;
    }
  }
  return best;
}

/**
 * Overlap between scheduling passes. The queue of each priority is ordered by creation time. After an insert, a pass
 * starts at a position at least this much older than the newest task that earlier passes saw.
 *
 * A task gets its creation time when its insert starts, so the task can become visible after newer tasks. If an insert
 * takes longer than the overlap, the next poll finds the task by scanning from the head of the queue. A larger overlap
 * would make each pass revisit more rows of tasks that are already leased.
 */
export const MARK_LAG_MS = 500;

/**
 * Saves a queue position (a mark) for each priority of one lane, so that the next scheduling pass starts after the
 * tasks already leased.
 *
 * PostgreSQL keeps dead index entries until a vacuum, so scanning from the head of the queue would revisit every task
 * leased since the last vacuum. Marks are only an optimisation. A retry or a slow insert can place a task before the
 * mark, so the scheduler clears the marks at each poll, when a retry becomes due and when an assignment fails.
 */
export class ReadyMarks {
  readonly #lane: LaneKey;
  readonly #start: readonly ReadyKey[];
  readonly #marks = new Map<number, ReadyKey>();
  /**
   * For each priority, the ID of the task that the pass is considering. Entries are added by `visit` and removed by
   * `consume`, so an entry that remains at the next `visit` identifies a skipped task.
   */
  readonly #open = new Map<number, string>();
  /**
   * Priorities in which this pass skipped a task. The pass must not advance the saved queue positions of these
   * priorities any further.
   */
  readonly #skipped = new Set<number>();
  #newestMs = 0;
  #isFrozen = false;
  #mustOverlap = false;

  constructor(lane: LaneKey) {
    this.#lane = lane;
    this.#start = readyFromStart(lane);
  }

  /** Makes the next pass look back by `MARK_LAG_MS`. */
  inserted(): void {
    this.#mustOverlap = true;
  }

  /** Starts a pass and returns its start position for each priority. */
  begin(): readonly ReadyKey[] {
    this.#open.clear();
    this.#skipped.clear();
    this.#isFrozen = false;
    if (this.#mustOverlap) this.#moveMarksBack();
    this.#mustOverlap = false;
    return this.#start.map((start) => this.#marks.get(start.priority) ?? start);
  }

  #moveMarksBack(): void {
    const latest = new Date(Math.max(0, this.#newestMs - MARK_LAG_MS));
    for (const start of this.#start) {
      const mark = this.#marks.get(start.priority);
      if (mark !== undefined && mark.createdAt > latest)
        this.#marks.set(start.priority, { ...start, createdAt: latest });
    }
  }

  /** Records that the pass reached a task. Tasks of one priority must be visited in queue order. */
  visit({ priority, createdAt, id }: ReadyKey): void {
    if (this.#open.has(priority)) this.#skipped.add(priority);
    this.#open.set(priority, id);
    this.#newestMs = Math.max(this.#newestMs, createdAt.getTime());
  }

  /**
   * Records that the task just visited is leased or finished, so the saved queue position may advance past that task.
   */
  consume({ priority, createdAt, id }: ReadyKey): void {
    this.#open.delete(priority);
    if (this.#isFrozen || this.#skipped.has(priority)) return;
    this.#marks.set(priority, { priority, createdAt, id, ...this.#lane });
  }

  /**
   * Records that the scan has read all tasks of a priority. Unless one of those tasks is still waiting, the priority's
   * saved position moves to the creation time of the newest task seen, so that later queries do not scan older tasks of
   * excluded circuits again.
   */
  finish(priority: number): void {
    const start = this.#start.find((key) => key.priority === priority);
    if (start !== undefined && !this.#open.has(priority))
      this.consume({ ...start, createdAt: new Date(this.#newestMs) });
  }

  /**
   * Stops saving queue positions in this pass. Called when the scan starts to omit tasks that the next pass must read.
   */
  freeze(): void {
    this.#isFrozen = true;
  }

  /** Makes the next pass start at the head of the queue. A pass in progress saves no further queue positions. */
  clear(): void {
    this.#marks.clear();
    // A task from a time when the database's clock was ahead must not stay the newest task seen.
    this.#newestMs = 0;
    this.#isFrozen = true;
  }
}
