/**
 * Reads and prunes each owner's events, which a trigger on `tasks` writes.
 *
 * An event's ID is its number in the owner's stream and its time in microseconds. A restored database assigns the same
 * numbers again, but not the same times, so a read detects an ID from another history.
 */
import { ZkraftError } from '../../common/index.ts';
import type { Database, Row, Run } from '../database.ts';
import type { Listener } from '../listener.ts';

const SUBJECTS = ['task', 'batch', 'item'] as const;
const OUTCOMES = ['completed', 'failed', 'cancelled'] as const;

/** The subject is a single task, a whole batch or one item of a batch. */
export type EventType = `${(typeof SUBJECTS)[number]}.${(typeof OUTCOMES)[number]}`;
export const EVENT_TYPES = SUBJECTS.flatMap((subject) => OUTCOMES.map((outcome): EventType => `${subject}.${outcome}`));

/** The position before an owner's first event. Every other position is the ID of the preceding event. */
export const STREAM_START = '0';
export const POSITION_PATTERN = '^(0|[1-9][0-9]{0,14}-[0-9]{1,18})$';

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
  };
}

const CHANNEL = 'zkraft_event';
const PRUNE_ROWS_MAX = 2_000;

const ID = `seq || '-' || (extract(epoch FROM created_at) * 1000000)::bigint AS id`;
const READ = `SELECT ${ID}, * FROM events WHERE owner = $1 AND seq >= $2 ORDER BY seq LIMIT $3`;
/**
 * An event is deleted only when its successor is old too, because a client that resumes after the event needs the row.
 * Each owner's newest event therefore remains, and the trigger numbers the next event from it. All predecessors of a deleted
 * event are deleted too, so that no gap appears if the clock has stepped backwards.
 */
const PRUNE = `
WITH expired AS (
  SELECT owner, seq FROM events e
  WHERE created_at < now() - $1::float8 * interval '1 millisecond'
    AND (SELECT created_at FROM events WHERE owner = e.owner AND seq = e.seq + 1) < now() - $1::float8 * interval '1 millisecond'
    AND NOT EXISTS (SELECT FROM webhooks w WHERE w.owner = e.owner AND w.enabled AND w.event_seq < e.seq)
  ORDER BY created_at, seq LIMIT ${PRUNE_ROWS_MAX})
DELETE FROM events USING (SELECT owner, max(seq) AS seq FROM expired GROUP BY owner) AS newest
WHERE events.owner = newest.owner AND events.seq <= newest.seq
RETURNING 1`;

export class EventStore {
  readonly #run: Run;
  readonly #listener: Listener;

  constructor(database: Database, listener: Listener) {
    this.#run = database.runner('accessing events');
    this.#listener = listener;
  }

  /** Returns the position after the owner's newest event. */
  async head(owner: string): Promise<string> {
    const [row] = await this.#run(`SELECT ${ID} FROM events WHERE owner = $1 ORDER BY seq DESC LIMIT 1`, [owner]);
    return row?.id ?? STREAM_START;
  }

  /**
   * Returns up to `limit` events that directly follow `position`. Rejects with `events_expired` if the position has
   * been pruned or is not part of this database's history.
   */
  async read(owner: string, position: string, limit: number): Promise<OwnerEvent[]> {
    const events = await readEvents(this.#run, owner, seqOf(position), limit + 1);
    const [first] = events;
    if (position === STREAM_START && (first === undefined || seqOf(first.id) === 1)) return events.slice(0, limit);
    if (first?.id === position) return events.slice(1);
    throw new ZkraftError(
      'events_expired',
      `cannot resume after event ${position}: the event has expired, belongs to another owner, or was lost when the database was restored. Open a stream without an event ID, then read the status of your unfinished tasks`,
      { field: 'Last-Event-ID' },
    );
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
    return (await this.#run(PRUNE, [retentionMs])).length >= PRUNE_ROWS_MAX;
  }
}

/** Returns the number of the event that a position follows, or 0 for `STREAM_START`. */
export const seqOf = (position: string): number => Number.parseInt(position, 10);

/** Reads an owner's events in order, starting with number `fromSeq`. */
export const readEvents = async (run: Run, owner: string, fromSeq: number, limit: number): Promise<OwnerEvent[]> =>
  (await run(READ, [owner, fromSeq, limit])).map(eventOf);

const eventOf = (row: Row): OwnerEvent => ({
  id: row.id,
  type: `${row.subject}.${row.status}` as OwnerEvent['type'],
  timestamp: row.created_at.toISOString(),
  data: {
    task_id: row.task_id,
    status: row.status,
    circuit_id: row.circuit_id,
    ...(row.batch_id !== null && { batch_id: row.batch_id, position: row.position }),
    ...(row.error_code !== null && { code: row.error_code }),
  },
});
