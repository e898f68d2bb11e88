/**
 * Writes the audit log, which admin/audit-log.ts reads. A change and its audit row are written in one transaction, or in
 * one statement on frequent paths. Rows never change, so an action that ends later gets a second row with its outcome.
 */
import { type ErrorCode, ZkraftError } from '../common/index.ts';
import { onlyRow, type Run, type Sql, sql } from './sql.ts';

/** The actor and request to record in an audit row. */
export interface AuditContext {
  /** An owner, or the name of a command or service. The name of an operator's command contains a space. */
  readonly actor: string;
  readonly requestId: string;
  /** ID of the actor's API key. */
  readonly keyId?: string | undefined;
}

/** The row of an action whose outcome is still open. */
export interface AuditedAttempt {
  readonly id: string;
  readonly by: AuditContext;
  readonly action: string;
  readonly target: string;
}

/** The errors after which an action may have taken effect all the same. */
const UNCERTAIN: readonly ErrorCode[] = ['outcome_unknown', 'internal'];

/** Builds the statement that adds a row for each `id` of `changed`, a query of the same WITH clause. */
export const auditChanged = (changed: Sql, by: AuditContext, action: string, detail = sql`'{}'::jsonb`): Sql => sql`
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT ${by.actor}, ${action}, id::text, ${by.requestId}, ${detail} || ${JSON.stringify({ key_id: by.keyId })}::jsonb
  FROM ${changed}`;

/**
 * Adds a row. `action` has the form `subject.verb`. `detail` must contain nothing private, and has a `code` only if the
 * action ended with that error.
 */
export async function writeAudit(
  run: Run,
  by: AuditContext,
  action: string,
  target: string,
  detail: object = {},
): Promise<AuditedAttempt> {
  const detailJson = JSON.stringify({ ...detail, key_id: by.keyId });
  const rows = await run(sql<{ id: string }>`INSERT INTO audit (actor, action, target, request_id, detail)
    VALUES (${by.actor}, ${action}, ${target}, ${by.requestId}, ${detailJson}) RETURNING id`);
  return { id: onlyRow(rows).id, by, action, target };
}

/**
 * Returns the result of `work`, after adding the row `SUBJECT.outcome` for `attempt`. If that row cannot be written, the
 * caller still gets the result, and the log shows the outcome as unknown.
 */
export async function withOutcome<T>(run: Run, attempt: AuditedAttempt, work: Promise<T>): Promise<T> {
  const { id, by, action, target } = attempt;
  const record = (code?: ErrorCode): Promise<unknown> =>
    writeAudit(run, by, `${action.split('.')[0]}.outcome`, target, { outcome_of: id, code }).catch(() => {});
  try {
    const result = await work;
    await record();
    return result;
  } catch (thrown) {
    const { code } = ZkraftError.from(thrown);
    if (!UNCERTAIN.includes(code)) await record(code);
    throw thrown;
  }
}
