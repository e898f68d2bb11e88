/** The values of the HTTP API that the store or the CLI also needs. Importing them from src/api would load TypeBox. */

/** Scopes of anonymous clients, of static keys and of a key that is created without a list of scopes. */
export const DEFAULT_SCOPES = ['submit', 'read', 'cancel', 'trees', 'leaves', 'circuits', 'webhooks'] as const;

/**
 * API key permissions. `admin` implies the default scopes, and shows no tasks, trees or circuits of other owners.
 * `access` creates keys and invites workers, and can thereby reach any owner's data, so no other scope implies it.
 */
export const SCOPES = [...DEFAULT_SCOPES, 'admin', 'access'] as const;
export type Scope = (typeof SCOPES)[number];

/** A cursor of the audit log is the time in milliseconds and the ID of the previous page's last entry. */
export const AUDIT_CURSOR = '^[0-9]{1,14}-[0-9]{1,18}$';
