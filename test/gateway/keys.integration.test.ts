/**
 * Tests gateway authentication with API keys stored in the database: task ownership, scopes, revocation, database
 * outages and the rate limit on key lookups.
 */
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Scope, sha256Hex } from '../../src/common/index.ts';
import type { Gateway, GatewayOptions, KeyLookup } from '../../src/gateway/index.ts';
import { newApiKey, openStore, type Store } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { until } from '../support/polling.ts';
import { auditRows, type DedicatedPostgres, execute, startDedicatedPostgres } from '../support/postgres.ts';
import { freezeClock, gatewayOn, get, submit, testGateway } from './support.ts';

const AUDIT_IDENTITY = { actor: 'operator', requestId: 'test' };
const bearer = (key: string) => ({ authorization: `Bearer ${key}` });
const KEY_CACHE_MS = 2_000;

describe('database API keys', () => {
  let postgres: DedicatedPostgres;
  let connectionString: string;
  let store: Store;
  let gateway: Gateway;
  let leaf = 1;

  before(async () => {
    postgres = await startDedicatedPostgres();
    connectionString = await postgres.createDatabase();
    store = await openStore({ encryptionKeys, connectionString, statementTimeoutMs: 60_000 });
    gateway = await gatewayOn(store, {
      authentication: { mode: 'keys', keys: [{ name: 'file', sha256: sha256Hex('file-key') }], lookup: store.keys },
    });
  });
  after(async () => {
    await gateway?.close();
    await store?.close();
    await postgres?.stop();
  });

  const createKey = async (name: string, scopes: readonly Scope[] = ['submit', 'read'], expiresInMs?: number) => {
    const { key, hash } = newApiKey();
    const row = await store.keys.create(
      { name, hash, scopes, ...(expiresInMs ? { expiresInMs } : {}) },
      AUDIT_IDENTITY,
    );
    return { id: row.id, key, headers: bearer(key) };
  };

  test('a key with the admin scope can read the metrics', async () => {
    const { headers } = await createKey('operator', ['admin']);
    assert.equal((await fetch(`${gateway.url}/metrics`, { headers })).status, 200);
  });
  const body = () => ({ leaves: ['1', '2', String(++leaf + 100)], leaf_index: 2 });
  const circuits = (headers: Record<string, string>) => get(gateway.url, '/api/v1/circuits', headers);

  test('a task is visible to all keys of its owner and to no other key', async () => {
    const alice = await createKey('alice');
    const spare = await createKey('alice', ['read']);
    const bob = await createKey('bob');
    const first = await submit(gateway.url, body(), alice.headers);
    assert.equal(first.status, 202);
    const path = `/api/v1/tasks/${first.json.task_id}`;
    assert.equal((await get(gateway.url, path, alice.headers)).status, 200);
    assert.equal((await get(gateway.url, path, spare.headers)).status, 200);
    for (const headers of [bob.headers, bearer('file-key')]) {
      const otherOwner = await get(gateway.url, path, headers);
      assert.deepEqual([otherOwner.status, otherOwner.json.code], [404, 'task_not_found']);
    }
  });

  test('a submission writes an audit row with the owner, key ID and request ID', async () => {
    const { id, headers } = await createKey('audited');
    const { json } = await submit(gateway.url, body(), { ...headers, 'x-request-id': 'submit-77' });
    const [row, ...more] = await auditRows(connectionString, { requestId: 'submit-77' });
    assert.deepEqual(more, []);
    assert.deepEqual([row?.actor, row?.action, row?.target], ['audited', 'task.submit', json.task_id]);
    assert.equal(row?.detail.key_id, id);
  });

  test('a key without the required scope gets a 403 that names the scope, and nothing is stored', async () => {
    const reader = await createKey('scoped', ['read']);
    const writer = await createKey('scoped', ['submit']);
    const other = await createKey('scoped', ['cancel']);
    const admin = await createKey('scoped', ['admin']);
    const forbidden = await submit(gateway.url, body(), reader.headers);
    assert.deepEqual([forbidden.status, forbidden.json.code], [403, 'forbidden']);
    assert.match(forbidden.json.error, /scope submit/);
    for (const { headers } of [writer, other]) {
      for (const path of ['/api/v1/circuits', '/api/v1/tasks/00000000-0000-4000-8000-000000000000']) {
        const response = await get(gateway.url, path, headers);
        assert.deepEqual([response.status, response.json.code], [403, 'forbidden'], path);
        assert.match(response.json.error, /scope read/);
      }
    }
    assert.equal((await submit(gateway.url, body(), writer.headers)).status, 202);
    assert.equal((await circuits(reader.headers)).status, 200);
    assert.equal((await submit(gateway.url, body(), admin.headers)).status, 202);
    assert.equal((await circuits(admin.headers)).status, 200);
    const owned = await store.tasks.list('scoped', { limit: 100 });
    assert.equal(owned.rows.length, 2);
  });

  test('unknown, expired, revoked, malformed and missing keys all get the same 401', async () => {
    const expired = await createKey('gone', ['read'], 30);
    const revoked = await createKey('gone', ['read']);
    await store.keys.revoke(revoked.id, AUDIT_IDENTITY);
    await sleep(60);
    const responses = await Promise.all(
      [expired.headers, revoked.headers, bearer(newApiKey().key), bearer('zkr_short'), bearer('guess'), {}].map(
        (headers: Record<string, string>) => circuits(headers),
      ),
    );
    for (const { status, json, headers } of responses) {
      assert.deepEqual([status, json.code, json.error], [401, 'unauthenticated', responses[0]?.json.error]);
      assert.equal(headers.get('www-authenticate'), 'Bearer');
    }
  });

  test('a revoked API key stops working within two seconds, even if it is in constant use', async (t) => {
    const clock = freezeClock(t);
    const { id, headers } = await createKey('leaver');
    assert.equal((await circuits(headers)).status, 200);
    await store.keys.revoke(id.slice(0, 13), AUDIT_IDENTITY);
    for (let elapsedMs = 0; elapsedMs < KEY_CACHE_MS; elapsedMs += 500) {
      await circuits(headers);
      clock.advance(500);
    }
    assert.equal((await circuits(headers)).status, 401);
  });

  test('the first use of a key sets last_used_at, and another use two seconds later leaves last_used_at unchanged', async (t) => {
    const clock = freezeClock(t);
    const { id, headers } = await createKey('used');
    const lastUsed = async () => (await store.keys.list(undefined, 1_000)).find((row) => row.id === id)?.last_used_at;
    assert.equal(await lastUsed(), null);
    assert.equal((await circuits(headers)).status, 200);
    await until(async () => (await lastUsed()) !== null);
    const first = await lastUsed();
    assert.ok(first instanceof Date);
    clock.advance(KEY_CACHE_MS);
    assert.equal((await circuits(headers)).status, 200);
    await sleep(100);
    assert.deepEqual(await lastUsed(), first);
  });

  test('during a database outage, an API key stored in the database gets 503, but a key from the configuration still works', async () => {
    const { headers } = await createKey('waits');
    await postgres.kill();
    try {
      const unknown = await circuits(bearer(newApiKey().key));
      assert.deepEqual([unknown.status, unknown.json.code], [503, 'database_unavailable']);
      assert.ok(unknown.headers.get('retry-after'));
      const valid = await circuits(headers);
      assert.deepEqual([valid.status, valid.json.code], [503, 'database_unavailable']);
      assert.equal((await circuits(bearer('guess'))).status, 401);
      assert.equal((await get(gateway.url, '/api/v1/identity', bearer('file-key'))).status, 200);
      const listed = await get(gateway.url, '/api/v1/tasks/00000000-0000-4000-8000-000000000000', bearer('file-key'));
      assert.deepEqual([listed.status, listed.json.code], [503, 'database_unavailable']);
    } finally {
      await postgres.restart();
    }
    await until(async () => (await circuits(headers)).status === 200);
  });

  test('task requests get 503 during a database outage, and an earlier task can be read again afterwards', async () => {
    const headers = bearer('file-key');
    const { json } = await submit(gateway.url, body(), headers);
    const read = () => get(gateway.url, `/api/v1/tasks/${json.task_id}`, headers);
    await postgres.kill();
    try {
      for (const response of [await submit(gateway.url, body(), headers), await read()]) {
        assert.deepEqual([response.status, response.json.code], [503, 'database_unavailable']);
        assert.ok(response.headers.get('retry-after'));
      }
      assert.equal((await get(gateway.url, '/ready')).status, 503);
      assert.equal((await get(gateway.url, '/livez')).status, 200);
    } finally {
      await postgres.restart();
    }
    await until(async () => (await get(gateway.url, '/ready')).status === 200);
    assert.equal((await read()).json.task_id, json.task_id);
    assert.equal((await submit(gateway.url, body(), headers)).status, 202);
  });

  test('an API key that was just used does not appear in pg_stat_activity', async () => {
    const { key, headers } = await createKey('quiet');
    assert.equal((await circuits(headers)).status, 200);
    const rows = await execute(connectionString, 'SELECT query FROM pg_stat_activity');
    assert.ok(!rows.some(({ query }) => String(query).includes(key)));
  });
});

describe('API key lookups', () => {
  const withLookup = (lookup: KeyLookup, rateLimit: Partial<GatewayOptions> = {}) =>
    testGateway({ authentication: { mode: 'keys', keys: [], lookup }, ...rateLimit });

  test('concurrent requests with the same API key share one database lookup, whose result is cached', async (t) => {
    freezeClock(t);
    let lookups = 0;
    const { key, hash } = newApiKey();
    const row = { id: 'k', name: 'alice', scopes: ['read' as const], created_at: new Date() };
    const fixture = await withLookup({
      findLive: async (digest) => {
        lookups += 1;
        await sleep(20);
        if (Buffer.compare(digest, hash) !== 0) return undefined;
        return { ...row, expires_at: null, revoked_at: null, last_used_at: new Date() };
      },
      recordUse: async () => assert.fail('a recently used key must not be updated'),
    });
    try {
      const request = () => get(fixture.gateway.url, '/api/v1/circuits', bearer(key));
      const responses = await Promise.all(Array.from({ length: 20 }, request));
      assert.ok(responses.every(({ status }) => status === 200));
      assert.equal((await request()).status, 200);
      assert.equal(lookups, 1);
    } finally {
      await fixture.gateway.close();
    }
  });

  test('the rate limit caps database lookups of guessed keys, but does not block a key that was already verified', async (t) => {
    const clock = freezeClock(t);
    let lookups = 0;
    let lookupMs = 0;
    const valid = newApiKey();
    const fixture = await withLookup(
      {
        findLive: async (digest) => {
          lookups += 1;
          await sleep(lookupMs);
          if (Buffer.compare(digest, valid.hash) !== 0) return undefined;
          const timestamps = { expires_at: null, revoked_at: null, last_used_at: new Date() };
          return { id: 'k', name: 'alice', scopes: ['read'], created_at: new Date(), ...timestamps };
        },
        recordUse: async () => {},
      },
      { 'rate_limit.enabled': true, 'rate_limit.requests_per_second': 1, 'rate_limit.burst': 10 },
    );
    try {
      const request = (key: string) => get(fixture.gateway.url, '/api/v1/circuits', bearer(key));
      assert.equal((await request(valid.key)).status, 200);
      const statuses: number[] = [];
      for (let i = 0; i < 60; i++) statuses.push((await request(newApiKey().key)).status);
      assert.ok(statuses.filter((status) => status === 401).length <= 13, String(statuses));
      assert.equal(statuses.at(-1), 429);
      assert.ok(lookups <= 15, `${lookups} lookups`);
      assert.equal((await request(valid.key)).status, 200);
      // The rate limit on key lookups must also hold for guessed keys that arrive while earlier lookups are in
      // progress.
      clock.advance(3_000);
      lookups = 0;
      lookupMs = 1_000;
      await Promise.all(Array.from({ length: 200 }, () => request(newApiKey().key)));
      assert.ok(lookups <= 60, `${lookups} concurrent lookups`);
      assert.equal(
        (await request(valid.key)).status,
        200,
        'a verified key must stay exempt from the lookup limit even after its cache entry expires',
      );
    } finally {
      await fixture.gateway.close();
    }
  });
});
