/**
 * Reads and prunes each owner's events, which a trigger on `tasks` writes.
 *
 * An event's ID is its number in the owner's stream and its time in microseconds. A restored database assigns the same
 * numbers again, but not the same times, so a read detects an ID from another history. Items that complete together
 * share a row, which has the number of its last event.
 */

import type { EventSubject, EventType } from '../../api/events.ts';
import { type TerminalStatus, ZkraftError } from '../../common/index.ts';
import { cutoffTime } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Listener } from '../listener.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import { Sweep, type SweepStep } from '../sweep.ts';
import type { Metadata } from '../tasks/submission-types.ts';

/** The position before an owner's first event. Every other position is the ID of the preceding event. */
export const STREAM_START = '0';

/** An event in the form that clients receive, both on the event stream and in a webhook's request body. */
export interface OwnerEvent {
  readonly id: string;
  readonly type: EventType;
  readonly timestamp: string;
  readonly data: {
    readonly task_id: string;
    readonly status: string;
    readonly circuit_id: string;
    readonly batch_id?: string;
    readonly position?: number;
    readonly code?: string;
    readonly metadata?: Metadata;
  };
}

const CHANNEL = 'zkraft_event';
/** Maximum size of the events with metadata in one read. Each counts as 320 bytes besides its metadata. */
const PAGE_BYTES_MAX = 256 * 1024;
/** Maximum number of events in one row, as in the trigger. */
const ROW_EVENTS_MAX = 128;
/** Maximum numbers of owners, and of one owner's events, that a step examines. It deletes up to twice as many events. */
const PRUNE_OWNERS_MAX = 100;
const PRUNE_ROWS_MAX = 300;

const MICROSECONDS = sql`(extract(epoch FROM created_at) * 1000000)::bigint`;

interface EventColumns {
  seq: string;
  microseconds: string;
  metadata_bytes: number;
  earlier_task_ids: string[] | null;
  earlier_positions: number[] | null;
  subject: EventSubject;
  status: TerminalStatus;
  created_at: Date;
  task_id: string;
  circuit_id: string;
  batch_id: string | null;
  /** Null exactly if `batch_id` is. */
  position: number | null;
  error_code: string | null;
  metadata: Metadata | null;
}

/**
 * An event is deleted only when its successor is old too, because a client that resumes after the event needs the row.
 * Each owner's newest event therefore remains, and the trigger numbers the next event from it. Events are deleted in the
 * order of their numbers, so that no gap appears if the clock has stepped backwards.
 *
 * The owners that follow `afterOwner` are examined separately and in random order, so that the events that one owner's
 * webhook holds back, or one owner's backlog, cannot keep the events of others from expiring.
 */
const pruneEvents = (before: Sql, afterOwner: string) => sql<SweepStep>`
WITH RECURSIVE known (owner, number) AS (
  SELECT ${afterOwner}::text, 0
  UNION ALL
  SELECT (SELECT owner FROM events WHERE owner > known.owner ORDER BY owner LIMIT 1), number + 1
  FROM known WHERE known.owner IS NOT NULL AND number < ${raw(PRUNE_OWNERS_MAX)}
), shuffled AS MATERIALIZED (
  SELECT owner, (SELECT min(event_seq) FROM webhooks WHERE owner = known.owner AND enabled) AS delivered_seq
  FROM known WHERE number > 0 ORDER BY random()
), deleted AS (
  DELETE FROM events WHERE ctid = ANY(ARRAY(
    SELECT found.ctid FROM shuffled, LATERAL (
      SELECT seq FROM (
        SELECT seq FROM (
          SELECT seq FROM events WHERE owner = shuffled.owner AND created_at < ${before}
          ORDER BY created_at, seq LIMIT (SELECT ${raw(PRUNE_ROWS_MAX)})) AS oldest
        WHERE seq <= coalesce(delivered_seq, seq) ORDER BY seq DESC OFFSET 0) AS old
      WHERE (SELECT created_at FROM events WHERE owner = shuffled.owner AND seq > old.seq ORDER BY seq LIMIT 1) < ${before} LIMIT 1
    ) AS newest, LATERAL (
      SELECT ctid FROM events WHERE owner = shuffled.owner AND seq <= newest.seq
      ORDER BY seq LIMIT (SELECT ${raw(PRUNE_ROWS_MAX)})) AS found
    LIMIT ${raw(2 * PRUNE_ROWS_MAX)}))
  RETURNING 1
)
SELECT (SELECT owner FROM known WHERE number = ${raw(PRUNE_OWNERS_MAX)}) AS last,
  count(*) >= ${raw(PRUNE_ROWS_MAX)} AS "hasMore" FROM deleted`;

export class EventStore {
  readonly #run: Run;
  readonly #listener: Listener;
  readonly #pruning = new Sweep('');

  constructor(database: Database, listener: Listener) {
    this.#run = database.runner('accessing events');
    this.#listener = listener;
  }

  /** Returns the position after the owner's newest event. */
  async head(owner: string): Promise<string> {
    const [row] = await this.#run(sql<{ id: string }>`
      SELECT seq || '-' || ${MICROSECONDS} AS id FROM events WHERE owner = ${owner} ORDER BY seq DESC LIMIT 1`);
    return row?.id ?? STREAM_START;
  }

  /**
   * Returns up to `limit` events that directly follow `position`. Rejects with `events_expired` if the position has
   * been pruned or is not part of this database's history.
   */
  async read(owner: string, position: string, limit: number): Promise<OwnerEvent[]> {
    const events = await readEvents(this.#run, owner, seqOf(position), limit + 1);
    const [first] = events;
    if (position === STREAM_START && (first ? seqOf(first.id) === 1 : !(await this.#isPruned(owner))))
      return events.slice(0, limit);
    if (first?.id === position) return events.slice(1);
    throw new ZkraftError(
      'events_expired',
      `cannot resume after event ${position}: the event has expired, belongs to another owner, or was lost when the database was restored. Open a stream without an event ID, then read the status of your unfinished tasks`,
      { field: 'Last-Event-ID' },
    );
  }

  /** Returns whether the owner's oldest row is too late to hold its first event. */
  async #isPruned(owner: string): Promise<boolean> {
    const oldest = sql<{ seq: string | null }>`SELECT min(seq) AS seq FROM events WHERE owner = ${owner}`;
    return Number(onlyRow(await this.#run(oldest)).seq) > ROW_EVENTS_MAX;
  }

  /**
   * Calls `wake` when `owner` may have new events, or any owner if `owner` is undefined. A call can be lost, so callers
   * must also poll. Returns a function that unsubscribes.
   */
  watch(owner: string | undefined, wake: () => void): () => void {
    const notified = (payload: string): void => {
      if (owner === undefined || payload === owner) wake();
    };
    return this.#listener.subscribe(CHANNEL, { notified, resync: wake });
  }

  /** Deletes a bounded number of old events, and returns whether more may remain. */
  async prune(retentionMs: number): Promise<boolean> {
    const before = param(await cutoffTime(this.#run, retentionMs));
    return await this.#pruning.advance(async (after) => onlyRow(await this.#run(pruneEvents(before, after))));
  }
}

/** Returns the number of the event that a position follows, or 0 for `STREAM_START`. */
export const seqOf = (position: string): number => Number.parseInt(position, 10);

/** Reads an owner's events in order, starting with number `fromSeq`. */
export async function readEvents(run: Run, owner: string, fromSeq: number, limit: number): Promise<OwnerEvent[]> {
  const rows = await run(sql<EventColumns>`
    SELECT *, ${MICROSECONDS} AS microseconds FROM (
      SELECT *, sum(metadata_bytes) OVER (ORDER BY seq ROWS UNBOUNDED PRECEDING) AS page_bytes
      FROM events, coalesce(320 + octet_length(metadata::text), 0) AS metadata_bytes
      WHERE owner = ${owner} AND seq >= ${fromSeq} AND seq < ${fromSeq + limit + ROW_EVENTS_MAX}) AS page
    WHERE page_bytes <= ${raw(PAGE_BYTES_MAX)} ORDER BY seq`);
  const events: OwnerEvent[] = [];
  let bytes = 0;
  for (const row of rows) {
    for (const event of eventsOf(row, fromSeq)) {
      bytes += row.metadata_bytes;
      if (events.length === limit || bytes > PAGE_BYTES_MAX) return events;
      events.push(event);
    }
  }
  return events;
}

/** Returns whether a read of up to `limit` events may have ended before the newest event. */
export const mayHaveMore = (page: readonly OwnerEvent[], limit: number): boolean =>
  page.length === limit || page.some(({ data }) => data.metadata !== undefined);

/** Returns the events of a row, from number `fromSeq` on. */
function eventsOf(row: EventColumns, fromSeq: number): OwnerEvent[] {
  const taskIds = [...(row.earlier_task_ids ?? []), row.task_id];
  const positions = [...(row.earlier_positions ?? []), row.position];
  const firstSeq = Number(row.seq) - taskIds.length + 1;
  const type: EventType = `${row.subject}.${row.status}`;
  const timestamp = row.created_at.toISOString();
  const events = taskIds.map((task_id, i) => ({
    id: `${firstSeq + i}-${row.microseconds}`,
    type,
    timestamp,
    data: {
      task_id,
      status: row.status,
      circuit_id: row.circuit_id,
      ...(row.batch_id !== null && { batch_id: row.batch_id, position: positions[i] as number }),
      ...(row.error_code !== null && { code: row.error_code }),
      ...(row.metadata !== null && { metadata: row.metadata }),
    },
  }));
  return events.slice(Math.max(0, fromSeq - firstSeq));
}
