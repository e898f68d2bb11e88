/**
 * API key storage. A key is shown once, when it is created; the database stores only the SHA-256 hash of the key.
 *
 * Keys have 256 random bits, so a slow password hash is unnecessary. Creating or revoking a key also writes an audit
 * row, in the same SQL statement.
 */

import { randomBytes, randomUUID } from 'node:crypto';
import { SCOPES, type Scope, sha256, ZkraftError } from '../../common/index.ts';
import { type AuditContext, auditChanged } from '../audit.ts';
import type { Database } from '../database.ts';
import { param, sql } from '../sql.ts';

/**
 * API key format: `zkr_` followed by 32 bytes in base64url. The fixed format makes leaked keys recognizable and
 * malformed ones cheap to reject.
 */
export const KEY_PATTERN = /^zkr_[A-Za-z0-9_-]{43}$/;

/** Owner of everything that is submitted without an API key. */
export const ANONYMOUS_OWNER = 'anonymous';

/** Metadata of an API key. The key itself and its hash are not included. */
export interface ApiKeyRow {
  readonly id: string;
  /** Key name, which is also the owner of the tasks submitted with the key. */
  readonly name: string;
  readonly scopes: readonly Scope[];
  readonly created_at: Date;
  readonly expires_at: Date | null;
  readonly revoked_at: Date | null;
  /** Approximate time of last use, updated at most once a minute. */
  readonly last_used_at: Date | null;
}

export interface NewApiKey {
  /** Key name: 1 to 64 characters from [A-Za-z0-9._-]. */
  readonly name: string;
  /** SHA-256 of the key, 32 bytes. */
  readonly hash: Uint8Array;
  readonly scopes: readonly Scope[];
  readonly expiresInMs?: number;
}

const NAME = /^[A-Za-z0-9._-]{1,64}$/;
const ID_PREFIX = /^[0-9a-f][0-9a-f-]{3,35}$/;
const ROWS_MAX = 1_000;
/** Longest key lifetime: about 100 years. */
const EXPIRY_MS_MAX = 100 * 366 * 86_400_000;

const COLUMNS = sql`id, name, scopes, created_at, expires_at, revoked_at, last_used_at`;

/** Generates a key and its hash. The key is a secret and must never be logged. */
export function newApiKey(): { key: string; hash: Uint8Array } {
  const key = `zkr_${randomBytes(32).toString('base64url')}`;
  return { key, hash: sha256(key) };
}

/** Storage for the gateway's API keys. All times come from the database's clock. */
export class ApiKeyStore {
  readonly #database: Database;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Stores a key. Rejects with `invalid_request` if the name, scopes or expiry are invalid. */
  async create(key: NewApiKey, by: AuditContext): Promise<ApiKeyRow> {
    check(key);
    const [row] = await this.#database.query(
      'creating an API key',
      sql<ApiKeyRow>`WITH created AS (
         INSERT INTO api_keys (id, name, hash, scopes, expires_at)
         VALUES (${randomUUID()}, ${key.name}, ${key.hash}, ${distinct(key.scopes)},
           now() + ${key.expiresInMs}::float8 * interval '1 millisecond') RETURNING ${COLUMNS}
       ), audited AS (
         ${auditChanged(sql`created`, by, 'key.create', sql`jsonb_build_object('name', name, 'scopes', scopes, 'expires_at', expires_at)`)}
       )
       SELECT * FROM created`,
    );
    if (!row) throw new ZkraftError('internal', 'the database did not return the new API key');
    return row;
  }

  /** Stores the key of `auth.first_key_sha256`, unless the database has it, even as a revoked key. */
  async createFirst(hashHex: string): Promise<void> {
    const statement = sql`
      WITH created AS (
        INSERT INTO api_keys (id, name, hash, scopes, is_first)
        VALUES (${randomUUID()}, 'operator', decode(${hashHex}, 'hex'), '{admin,access}', true)
        ON CONFLICT (hash) DO NOTHING RETURNING *
      )
      INSERT INTO audit (actor, action, target, request_id, detail)
      SELECT 'auth.first_key_sha256', 'key.create', id::text, 'startup', jsonb_build_object('name', name, 'scopes', scopes)
      FROM created`;
    await this.#database.query('storing the first API key', statement);
    await this.#database.awaitStandby();
  }

  /** Returns whether an owner has no stored key, circuit or tree. The owner of a static key can have the last two. */
  async isNewOwner(name: string): Promise<boolean> {
    const owner = param(name);
    const statement = sql`SELECT FROM api_keys WHERE name = ${owner} UNION ALL SELECT FROM circuit_versions WHERE owner = ${owner}
      UNION ALL SELECT FROM trees WHERE owner = ${owner} AND deleted_at IS NULL LIMIT 1`;
    return (await this.#database.query('finding an owner', statement)).length === 0;
  }

  /** Lists the keys that follow the key with the UUID `afterId`, oldest first, including revoked keys. */
  async list(afterId: string | undefined, limit: number): Promise<readonly ApiKeyRow[]> {
    const after = param(afterId);
    const rowsMax = Math.min(ROWS_MAX, Math.max(1, limit));
    return await this.#database.query(
      'listing API keys',
      sql<ApiKeyRow>`SELECT ${COLUMNS} FROM api_keys
       WHERE ${after}::uuid IS NULL OR (created_at, id) > (SELECT created_at, id FROM api_keys WHERE id = ${after})
       ORDER BY created_at, id LIMIT ${rowsMax}`,
    );
  }

  /**
   * Revokes a key by its ID or an ID prefix of at least 4 characters. Idempotent. Rejects with `key_not_found`, or with
   * `invalid_request` if the prefix is malformed or ambiguous.
   */
  async revoke(idOrPrefix: string, by: AuditContext): Promise<ApiKeyRow> {
    const prefix = idOrPrefix.toLowerCase();
    if (!ID_PREFIX.test(prefix)) {
      throw new ZkraftError(
        'invalid_request',
        'specify a key by its ID or by at least the first 4 characters of the ID',
        { field: 'id', remedy: 'list IDs with zkraft admin keys ls' },
      );
    }
    const [only, other] = await this.#database.query(
      'finding an API key',
      sql<ApiKeyRow>`SELECT ${COLUMNS} FROM api_keys WHERE starts_with(id::text, ${prefix}) LIMIT 2`,
    );
    if (only === undefined) {
      throw new ZkraftError('key_not_found', `no API key ID starts with ${prefix}`, {
        field: 'id',
        remedy: 'list IDs with zkraft admin keys ls',
      });
    }
    if (other !== undefined) {
      throw new ZkraftError(
        'invalid_request',
        `several API key IDs start with ${prefix}, such as ${only.id} and ${other.id}`,
        {
          field: 'id',
          remedy: 'use a longer prefix',
        },
      );
    }
    const [row] = await this.#database.query(
      'revoking an API key',
      sql<ApiKeyRow>`WITH revoked AS (
         UPDATE api_keys SET revoked_at = now() WHERE id = ${only.id} AND revoked_at IS NULL RETURNING ${COLUMNS}
       ), audited AS (${auditChanged(sql`revoked`, by, 'key.revoke', sql`jsonb_build_object('name', name)`)})
       SELECT * FROM revoked`,
    );
    if (row) return row;
    // The key is already revoked. If the first query preceded the revocation, query again to get the revocation time.
    if (!only.revoked_at) return this.revoke(only.id, by);
    await this.#database.awaitStandby();
    return only;
  }

  /** Returns the key with this hash, or undefined if the key is unknown, expired or revoked. */
  async findLive(hash: Uint8Array): Promise<ApiKeyRow | undefined> {
    const [row] = await this.#database.query(
      'looking up an API key',
      sql<ApiKeyRow>`SELECT ${COLUMNS} FROM api_keys
       WHERE hash = ${hash} AND revoked_at IS NULL AND (expires_at IS NULL OR expires_at > now())`,
    );
    return row;
  }

  /** Updates the key's `last_used_at`, at most once a minute. */
  async recordUse(id: string): Promise<void> {
    await this.#database.query(
      'recording the use of an API key',
      sql`UPDATE api_keys SET last_used_at = now() WHERE id = ${id}
       AND (last_used_at IS NULL OR last_used_at NOT BETWEEN now() - interval '1 minute' AND now() + interval '1 minute')`,
    );
  }
}

/** Describes a key as the API does. */
export const apiKeyJson = (row: ApiKeyRow) => ({
  id: row.id,
  name: row.name,
  scopes: [...row.scopes],
  created_at: row.created_at.toISOString(),
  expires_at: row.expires_at?.toISOString() ?? null,
  revoked_at: row.revoked_at?.toISOString() ?? null,
  last_used_at: row.last_used_at?.toISOString() ?? null,
});

const distinct = (scopes: readonly Scope[]): Scope[] => SCOPES.filter((scope) => scopes.includes(scope));

function check({ name, hash, scopes, expiresInMs }: NewApiKey): void {
  const reject = (field: string, message: string, remedy?: string): never => {
    throw new ZkraftError('invalid_request', message, { field, remedy });
  };
  if (!NAME.test(name)) reject('name', 'a key name must be 1 to 64 letters, digits, dots, underscores or hyphens');
  if (hash.length !== 32) reject('hash', `the key hash is ${hash.length} bytes; expected 32`);
  const unknown = scopes.find((scope) => !SCOPES.includes(scope));
  if (unknown !== undefined) reject('scopes', `unknown scope "${unknown}"; valid scopes are ${SCOPES.join(', ')}`);
  if (scopes.length === 0) reject('scopes', `a key needs at least one of the scopes ${SCOPES.join(', ')}`);
  if (expiresInMs !== undefined && !(expiresInMs >= 1 && expiresInMs <= EXPIRY_MS_MAX)) {
    reject('expires', 'the key lifetime must be between 1 ms and 100 years', 'omit the lifetime for a permanent key');
  }
}
