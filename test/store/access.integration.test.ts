import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { type Scope, sha256 } from '../../src/common/index.ts';
import { type ApiKeyRow, KEY_PATTERN, newApiKey, type Store } from '../../src/store/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { failed, sampleTask } from '../support/store-samples.ts';
import { HOUR_MS, openTestStore } from './support.ts';

const BY = { actor: 'operator', requestId: 'request-1' };
const CLUSTER = 'b0a9c1de-0000-4000-8000-000000000001';

describe('store access control', () => {
  let postgres: TestPostgres;
  let url: string;
  let store: Store;
  let client: Client;

  before(async () => {
    postgres = await startTestPostgres();
    url = await postgres.createDatabase();
    store = await openTestStore({ connectionString: url });
    client = new Client({ connectionString: url });
    await client.connect();
  });
  after(async () => {
    await client?.end();
    await store?.close();
    await postgres?.stop();
  });

  const createKey = async (name: string, scopes: readonly Scope[] = ['submit', 'read'], expiresInMs?: number) => {
    const { key, hash } = newApiKey();
    const row = await store.keys.create({ name, hash, scopes, ...(expiresInMs ? { expiresInMs } : {}) }, BY);
    return { key, hash, row };
  };

  describe('API keys', () => {
    test('an API key is random, matches KEY_PATTERN and is found by its hash', async () => {
      const { key, hash, row } = await createKey('alice', ['read', 'submit', 'read']);
      assert.match(key, KEY_PATTERN);
      assert.deepEqual(hash, sha256(key));
      assert.notEqual(newApiKey().key, newApiKey().key);
      assert.deepEqual(row.scopes, ['submit', 'read']);
      assert.deepEqual(await store.keys.findLive(hash), row);
      assert.equal(await store.keys.findLive(sha256('another key')), undefined);
    });

    test('an API key is not stored in plain text in the key table or the audit log', async () => {
      const { key } = await createKey('secret-keeper');
      const { rows } = await client.query(
        'SELECT row_to_json(k)::text AS line FROM api_keys k UNION ALL SELECT row_to_json(a)::text FROM audit a',
      );
      const allText = rows.map(({ line }) => line).join('\n');
      assert.ok(allText.includes('secret-keeper'));
      assert.ok(!allText.includes(key) && !allText.includes(key.slice(4)));
    });

    test('findLive ignores revoked and expired API keys', async () => {
      const revoked = await createKey('alice');
      await store.keys.revoke(revoked.row.id, BY);
      assert.equal(await store.keys.findLive(revoked.hash), undefined);
      const short = await createKey('alice', ['read'], HOUR_MS);
      assert.ok(await store.keys.findLive(short.hash));
      await client.query(
        `UPDATE api_keys SET created_at = created_at - interval '1 hour 1 second', expires_at = expires_at - interval '1 hour 1 second' WHERE id = $1`,
        [short.row.id],
      );
      assert.equal(await store.keys.findLive(short.hash), undefined);
    });

    test('an API key can be revoked by ID prefix, and revoking it again changes nothing', async () => {
      const { row } = await createKey('bob');
      const first = await store.keys.revoke(row.id.slice(0, 13).toUpperCase(), BY);
      assert.equal(first.id, row.id);
      assert.ok(first.revoked_at instanceof Date);
      assert.deepEqual(await store.keys.revoke(row.id, BY), first);
      const actions = (await auditRows(url, { target: row.id })).map(({ action }) => action);
      assert.deepEqual(actions, ['key.create', 'key.revoke']);
    });

    test('revoke rejects an ambiguous, unknown or malformed key ID prefix', async () => {
      await client.query(`INSERT INTO api_keys (id, name, hash, scopes) VALUES
        ('abcdabcd-0000-4000-8000-000000000001', 'twin', sha256('1'), '{read}'),
        ('abcdabcd-0000-4000-8000-000000000002', 'twin', sha256('2'), '{read}')`);
      await assert.rejects(store.keys.revoke('abcdabcd', BY), isCodedError('invalid_request', /several/));
      await assert.rejects(
        store.keys.revoke('abcdabcd-0000-4000-8000-000000000003', BY),
        isCodedError('key_not_found', /ls/),
      );
      for (const text of ['', 'abc', '%', 'abcd%', "abcd' OR true"]) {
        await assert.rejects(store.keys.revoke(text, BY), isCodedError('invalid_request', /specify a key by its ID/));
      }
      const { rows } = await client.query(`SELECT FROM api_keys WHERE name = 'twin' AND revoked_at IS NOT NULL`);
      assert.equal(rows.length, 0);
    });

    test('the API key list is paginated, includes revoked keys and omits hashes', async () => {
      const all: ApiKeyRow[] = [];
      for (;;) {
        const rows = await store.keys.list(all.at(-1)?.id, 3);
        all.push(...rows);
        if (rows.length < 3) break;
      }
      const { rows } = await client.query('SELECT id FROM api_keys');
      assert.deepEqual(all.map(({ id }) => id).sort(), rows.map(({ id }) => id).sort());
      assert.ok(all.some(({ revoked_at }) => revoked_at));
      assert.ok(all.every((row) => !('hash' in row)));
    });

    test("an API key's last-used time is updated at most once a minute", async () => {
      const { row, hash } = await createKey('user');
      assert.equal(row.last_used_at, null);
      await store.keys.recordUse(row.id);
      const first = (await store.keys.findLive(hash))?.last_used_at;
      assert.ok(first instanceof Date);
      await sleep(5);
      await store.keys.recordUse(row.id);
      assert.deepEqual((await store.keys.findLive(hash))?.last_used_at, first);
      await client.query(`UPDATE api_keys SET last_used_at = now() - interval '61 seconds' WHERE id = $1`, [row.id]);
      await store.keys.recordUse(row.id);
      const later = (await store.keys.findLive(hash))?.last_used_at;
      assert.ok(later && later >= first);
    });

    test('keys.create rejects an invalid name, scope or expiry', async () => {
      const { hash } = newApiKey();
      const good = { name: 'carol', hash, scopes: ['read'] as const };
      for (const [change, names] of [
        [{ name: '' }, /1 to 64/],
        [{ name: 'a b' }, /1 to 64/],
        [{ name: 'x'.repeat(65) }, /1 to 64/],
        [{ scopes: [] }, /at least one/],
        [{ scopes: ['root' as Scope] }, /unknown scope "root"/],
        [{ expiresInMs: 0 }, /key lifetime/],
        [{ expiresInMs: Number.NaN }, /key lifetime/],
        [{ expiresInMs: 1e15 }, /key lifetime/],
      ] as const) {
        await assert.rejects(store.keys.create({ ...good, ...change }, BY), isCodedError('invalid_request', names));
      }
    });

    test('the schema rejects malformed and duplicate API key rows', async () => {
      const insert = (columns: string) =>
        client.query(`INSERT INTO api_keys (id, name, hash, scopes, expires_at)
          SELECT gen_random_uuid(), name, hash, scopes, expires_at FROM (SELECT ${columns}) AS given`);
      const good = `'dave' AS name, sha256('dave') AS hash, '{read}'::text[] AS scopes, NULL::timestamptz AS expires_at`;
      const but = (name: string, value: string) => good.replace(new RegExp(`\\S+ AS ${name}`), `${value} AS ${name}`);
      for (const columns of [
        but('name', `'a b'`),
        but('hash', `'\\x00'::bytea`),
        but('scopes', `'{}'::text[]`),
        but('scopes', `'{read,root}'::text[]`),
        but('scopes', `'{read,NULL}'::text[]`),
        but('expires_at', `'2001-01-01'::timestamptz`),
      ]) {
        await assert.rejects(insert(columns), { code: '23514' }, columns);
      }
      await insert(good);
      await assert.rejects(insert(good), { code: '23505' });
    });
  });

  describe('the audit log', () => {
    test('the audit log rejects oversized details, malformed action names and changes to existing rows', async () => {
      const insert = (action: string, detail: object) =>
        client.query(`INSERT INTO audit (actor, action, target, request_id, detail) VALUES ('a', $1, 't', 'r', $2)`, [
          action,
          detail,
        ]);
      await insert('task.cancel', {});
      await assert.rejects(insert('task.cancel', { text: 'x'.repeat(5_000) }), { constraint: 'audit_detail_check' });
      await assert.rejects(insert('Cancel', {}), { constraint: 'audit_action_check' });
      await assert.rejects(client.query(`UPDATE audit SET actor = 'nobody'`), {
        constraint: 'audit_append_only_check',
      });
    });

    test('a new task gets one audit row, and a duplicate submission gets none', async () => {
      const task = sampleTask('audited', { requestId: 'submit-1', keyId: 'key-7' });
      const { task: row } = await store.tasks.insert(task);
      await store.tasks.insert({ ...task, requestId: 'submit-2' });
      await store.tasks.insert({ ...sampleTask('audited too'), idempotencyKey: 'k', requestId: 'submit-3' });
      const [entry, ...more] = await auditRows(url, { target: row.id });
      assert.deepEqual(more, []);
      assert.deepEqual(
        [entry?.actor, entry?.action, entry?.requestId, entry?.detail],
        ['alice', 'task.submit', 'submit-1', { circuit_id: 'merkle-8', key_id: 'key-7' }],
      );
      assert.equal((await auditRows(url, { requestId: 'submit-2' })).length, 0);
      assert.equal((await auditRows(url, { requestId: 'submit-3' })).length, 1);
    });
  });

  describe('task lists', () => {
    test("a task list returns each of the owner's tasks once for any page size, ordering equal creation times by descending ID", async () => {
      const ids: string[] = [];
      for (let i = 0; i < 7; i++) {
        const { task } = await store.tasks.insert(sampleTask(`listed ${i}`, { owner: 'lister' }));
        ids.push(task.id);
        await store.tasks.insert(sampleTask(`listed ${i}`, { owner: 'other' }));
      }
      // With equal creation times, the ID determines the order.
      await client.query(`UPDATE tasks SET created_at = '2026-01-01' WHERE owner = 'lister'`);
      for (const limit of [1, 3, 7, 100]) {
        const seen: string[] = [];
        for (let last: { created_at: Date; id: string } | undefined; ; ) {
          const { rows: page } = await store.tasks.list('lister', { limit, ...(last ? { after: last } : {}) });
          seen.push(...page.map(({ id }) => id));
          last = page.at(-1);
          if (page.length < limit) break;
        }
        assert.deepEqual(seen, [...ids].sort().reverse());
      }
      const [first] = (await store.tasks.list('lister', { limit: 1 })).rows;
      assert.ok(first && first.proof === null);
    });

    test('a task list can be filtered by status', async () => {
      await store.scheduling.claimCluster(CLUSTER);
      const { task } = await store.tasks.insert(sampleTask('will fail', { owner: 'lister' }));
      await store.scheduling.project({ clusterId: CLUSTER, generation: 1 }, 0, 1, [failed(task.id, 1)]);
      const { rows: list } = await store.tasks.list('lister', { status: 'failed', limit: 100 });
      assert.deepEqual(
        list.map(({ id, error_code }) => [id, error_code]),
        [[task.id, 'attempts_exhausted']],
      );
      assert.equal((await store.tasks.list('lister', { status: 'pending', limit: 100 })).rows.length, 7);
    });
  });
});
