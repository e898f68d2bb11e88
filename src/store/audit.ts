/** The audit log. A change and its audit row are written in one transaction, or in one statement on frequent paths. */
import { type Run, sql } from './sql.ts';

/** The actor and request to record in an audit row. */
export interface AuditContext {
  readonly actor: string;
  readonly requestId: string;
  /** ID of the actor's API key. */
  readonly keyId?: string | undefined;
}

/** Adds a row. `action` has the form `subject.verb`, and `detail` must contain nothing private. */
export async function writeAudit(
  run: Run,
  by: AuditContext,
  action: string,
  target: string,
  detail: object = {},
): Promise<void> {
  const detailJson = JSON.stringify({ ...detail, key_id: by.keyId });
  await run(sql`INSERT INTO audit (actor, action, target, request_id, detail)
    VALUES (${by.actor}, ${action}, ${target}, ${by.requestId}, ${detailJson})`);
}
