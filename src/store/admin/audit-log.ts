/**
 * Reads the audit log, with one entry for each action and its outcome.
 *
 * Each row has an audience: the owner whom it concerns, or the empty string if it is administrative. The rows with one
 * audience and one action form a stream, which one index keeps in the order of time. A page merges the newest rows of the
 * selected streams, so its cost depends on their number, but not on their length.
 */

import type { AuditEntry } from '../../api/audit.ts';
import type { Database } from '../database.ts';
import { param, type Sql, sql } from '../sql.ts';

export interface AuditFilter {
  /** An action, or a subject for all its actions. */
  readonly action?: string | undefined;
  readonly actor?: string | undefined;
  /** The earliest time of an entry. */
  readonly createdAfter?: Date | undefined;
  /** The time before which the entries must lie. */
  readonly createdBefore?: Date | undefined;
  readonly cursor?: string | undefined;
  readonly limit: number;
}

export interface AuditPage {
  readonly entries: AuditEntry[];
  readonly next_cursor?: string;
}

type Detail = Readonly<Record<string, unknown>> & { readonly key_id?: string; readonly code?: string };

interface EntryColumns extends Pick<AuditEntry, 'id' | 'actor' | 'action' | 'target' | 'request_id'> {
  at: Date;
  audience: string;
  detail: Detail;
  later_action: string | null;
  later_detail: Detail | null;
}

/** The expressions of `audit_stream_idx` and `audit_outcome_idx`. */
const AUDIENCE = sql`zkraft_audit_audience(audit.actor, audit.action, audit.target)`;
const ATTEMPT = sql`coalesce(audit.detail ->> 'outcome_of', audit.detail ->> 'registration_id')`;

/** Finds all audiences, with one step through the index for each. Skips the owners if `action` cannot concern one. */
const allAudiences = (action: Sql): Sql => sql`
  SELECT ''::text UNION ALL
  SELECT (SELECT ${AUDIENCE} FROM audit WHERE ${AUDIENCE} > audience ORDER BY 1 LIMIT 1) FROM audiences
  WHERE audience IS NOT NULL AND (${action}::text IS NULL OR zkraft_audit_audience('owner', ${action}, 'owner/circuit') <> '')`;

/** Whether a stream's rows only give the outcomes of other rows. A registration's cancellation is also an action. */
const HAS_ONLY_OUTCOMES = sql`(action LIKE '%.outcome' OR action IN ('circuit.add', 'circuit.set_key', 'circuit.reject'))`;

/** Whether an action is recorded before it ends. Any other row is written together with its change. */
const endsLater = (action: string): boolean => /^(worker\.|encryption\.|circuit\.register$)/.test(action);

function selectEntries(reader: string | undefined, filter: AuditFilter): Sql<EntryColumns> {
  const [action, actor, rows] = [param(filter.action), param(filter.actor), param(filter.limit + 1)];
  const [cursorMs = Number.POSITIVE_INFINITY, cursorId] = filter.cursor?.split('-') ?? [];
  const isCursorEarlier = Number(cursorMs) < (filter.createdBefore?.getTime() ?? Number.POSITIVE_INFINITY);
  const [endAt, endId] = isCursorEarlier
    ? [new Date(Number(cursorMs)), cursorId]
    : [filter.createdBefore ?? 'infinity', 0];
  const newestOfStream = sql`
    SELECT * FROM audit WHERE ${AUDIENCE} = stream.audience AND action = stream.action
      AND at >= ${param(filter.createdAfter ?? '-infinity')} AND (at, id) < (${param(endAt)}::timestamptz, ${param(endId)}::bigint)
      AND (${actor}::text IS NULL OR actor = ${actor})
    ORDER BY at DESC, id DESC`;
  return sql<EntryColumns>`
    WITH RECURSIVE audiences (audience) AS (
      ${reader === undefined ? allAudiences(action) : sql`SELECT ''::text UNION SELECT ${reader}`}
    ), streams (audience, action) AS (
      SELECT audience, ''::text FROM audiences UNION ALL
      SELECT audience, (SELECT action FROM audit WHERE ${AUDIENCE} = audience AND action > streams.action ORDER BY 1 LIMIT 1)
      FROM streams WHERE action IS NOT NULL
    ), selected AS MATERIALIZED (
      SELECT * FROM streams WHERE action <> '' AND NOT ${HAS_ONLY_OUTCOMES}
        AND (${action}::text IS NULL OR ${action} IN (action, split_part(action, '.', 1)))
        -- An owner's streams have no other actor, except for the coordinator, which suspends circuits.
        AND (${actor}::text IS NULL OR audience IN ('', ${actor}) OR action = 'circuit.suspend')
    ), leading_streams AS (
      SELECT stream.* FROM selected AS stream, LATERAL (${newestOfStream} LIMIT 1) AS head
      ORDER BY head.at DESC, head.id DESC LIMIT ${rows}
    ), page AS (
      SELECT audience, entry.* FROM leading_streams AS stream, LATERAL (${newestOfStream} LIMIT ${rows}) AS entry
      ORDER BY entry.at DESC, entry.id DESC LIMIT ${rows}
    )
    SELECT id, at, audience, actor, action, target, request_id, detail, later_action, later_detail FROM page
    LEFT JOIN LATERAL (
      SELECT action AS later_action, detail AS later_detail FROM audit
      WHERE ${ATTEMPT} = CASE page.action WHEN 'circuit.register' THEN page.detail ->> 'registration_id' ELSE page.id::text END
        AND action <> 'circuit.register' AND target = page.target
      -- This keeps the planner from turning the lookup into a join that reads the table.
      OFFSET 0
    ) AS later ON true
    ORDER BY at DESC, id DESC`;
}

function entryOf(row: EntryColumns, reader: string | undefined): AuditEntry {
  const { id, at, audience, actor, action, target, request_id, later_action: laterAction } = row;
  const merged: Record<string, unknown> & Detail = { ...row.detail, ...row.later_detail };
  const { key_id: _keyId, outcome_of: _attempt, code: ownCode, ...detail } = merged;
  const code = laterAction === 'circuit.cancel_registration' ? 'cancelled' : (ownCode ?? null);
  if (laterAction === 'circuit.set_key') detail.replaces_key = true;
  // An operator has requeued the task of some owner, whose circuits other owners may not see.
  if (reader !== undefined && audience === '') delete detail.circuit_id;
  const ending = code === null ? 'succeeded' : code === 'cancelled' ? 'cancelled' : 'failed';
  const outcome = endsLater(action) && laterAction === null ? 'unknown' : ending;
  const keyId = row.detail.key_id ?? null;
  return { id, created_at: at.toISOString(), actor, key_id: keyId, action, target, outcome, code, request_id, detail };
}

export class AuditLog {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Lists the administrative entries and those of the owner `reader`, newest first. Without a reader, lists all. */
  async list(reader: string | undefined, filter: AuditFilter): Promise<AuditPage> {
    const rows = await this.#database.query('reading the audit log', selectEntries(reader, filter));
    const entries = rows.slice(0, filter.limit).map((row) => entryOf(row, reader));
    const last = rows.length > filter.limit ? rows[filter.limit - 1] : undefined;
    return { entries, ...(last && { next_cursor: `${last.at.getTime()}-${last.id}` }) };
  }
}
