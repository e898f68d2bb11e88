/** Tests that pruning deletes only old, finished records. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { advisoryLockKey, type Pruned, prune, runOn, type Store, sql } from '../../src/store/index.ts';
import { completed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000002', generation: 1 };
const DAY_MS = 86_400_000;

describe('prune', () => {
  let url: string;
  let store: Store;
  let client: Client;

  databasePerTest(async (database) => {
    ({ url, store, client } = database);
    await store.scheduling.claimCluster(CLUSTER.clusterId);
  });

  const pruneAfter = (days: number, signal = new AbortController().signal): Promise<Pruned> =>
    prune({ connectionString: url }, { retentionMs: days * DAY_MS, actor: 'operator', requestId: 'r1', signal }).then(
      ({ before: _, ...counts }) => counts,
    );
  const count = async (table: string): Promise<number> =>
    (await client.query(`SELECT count(*)::int AS rows FROM ${table}`)).rows[0].rows;
  const insert = async (seed: string) => (await store.tasks.insert(sampleTask(seed))).task.id;
  const endAt = (cursor: number, ids: readonly string[], days: number) => {
    const completedAtMs = Date.now() - days * DAY_MS;
    const rows = ids.map((id) => completed(id, cursor, { startedAtMs: completedAtMs - 1, completedAtMs }));
    return store.scheduling.project(CLUSTER, cursor - 1, cursor, rows);
  };
  /** Moves the creation time of all tasks and batches back by 100 days. */
  const age = async () => {
    await client.query('ALTER TABLE tasks DISABLE TRIGGER tasks_check_update, DISABLE TRIGGER tasks_done');
    for (const table of ['tasks', 'batches'])
      await client.query(`UPDATE ${table} SET created_at = created_at - interval '100 days'`);
    await client.query('ALTER TABLE tasks ENABLE TRIGGER tasks_check_update, ENABLE TRIGGER tasks_done');
  };

  test('prune deletes tasks and batches that finished before the cutoff, with their inputs [mutant:finished-tasks-kept]', async () => {
    const old = await insert('old');
    const pending = await insert('pending');
    const recent = await insert('ended lately');
    const { batch: storedBatch } = await store.batches.insertBatch(sampleBatch('batch', [0, 1]));
    const items = (await client.query('SELECT id FROM tasks WHERE batch_id = $1', [storedBatch.id])).rows.map(
      ({ id }) => id,
    );
    await endAt(1, [old, ...items], 95);
    await endAt(2, [recent], 3);
    await age();
    const young = await insert('submitted today');

    assert.deepEqual(await pruneAfter(90), { tasks: 3, batches: 1, auditRows: 0 });
    const { rows } = await client.query('SELECT id FROM tasks ORDER BY created_at, id');
    assert.deepEqual(rows.map(({ id }) => id).sort(), [pending, recent, young].sort());
    assert.deepEqual([await count('task_inputs'), await count('task_events')], [3, 0]);
    const audited = await client.query(`SELECT detail FROM audit WHERE action = 'task.prune'`);
    assert.equal(audited.rows[0].detail.tasks, 3);
    assert.deepEqual(await pruneAfter(90), { tasks: 0, batches: 0, auditRows: 0 });
  });

  test('prune is refused during another prune, but not during a backup', async () => {
    const run = runOn(client);
    await run(sql`SELECT pg_advisory_lock(${advisoryLockKey('backup')})`);
    await pruneAfter(90);
    await run(sql`SELECT pg_advisory_lock(${advisoryLockKey('prune')})`);
    await assert.rejects(pruneAfter(90), { code: 'already_running' });
  });

  test('prune deletes the old audit rows of owners, and keeps those of operators [mutant:tree-audit-rows-kept]', async () => {
    await insert('one');
    await client.query(
      `INSERT INTO audit (actor, action, target, request_id) 
       SELECT 'ann', unnest('{key.create,tree.append,circuit.add,webhook.update}'::text[]), 'k1', 'r0'`,
    );
    await client.query('ALTER TABLE audit DISABLE TRIGGER audit_reject_update');
    await client.query(`UPDATE audit SET at = at - interval '100 days'`);
    await insert('two');
    assert.equal((await pruneAfter(90)).auditRows, 4);
    assert.equal(await count(`audit WHERE action = 'task.submit'`), 1);
    assert.equal(await count(`audit WHERE action = 'key.create'`), 1, 'audit rows about API keys should be kept');
  });

  test('daily totals, audit rows of operators and expired API keys are deleted, but not revoked keys [mutant:history-kept]', async () => {
    for (const days of [400, 1]) {
      const at = `now() - interval '${days} days'`;
      await client.query(`
        INSERT INTO audit (at, actor, action, target, request_id) VALUES (${at}, 'ann', 'key.create', 'k', 'r');
        INSERT INTO owner_usage (owner, day, proofs, failed, cancelled, proving_ms) VALUES ('ann', ${at}, 1, 0, 0, 0);
        INSERT INTO api_keys (id, name, hash, scopes, created_at, revoked_at, expires_at)
        SELECT gen_random_uuid(), 'ann', sha256(random()::text::bytea), '{read}', now() - interval '500 days', *
        FROM (VALUES (${at}, NULL), (NULL, ${at}), (NULL, NULL)) AS ends`);
    }
    assert.equal(await store.tasks.pruneHistory(365 * DAY_MS), false);
    assert.deepEqual([await count('audit'), await count('owner_usage'), await count('api_keys')], [1, 1, 5]);
  });

  test('statistics and queue samples expire after 25 hours [mutant:statistics-kept]', async () => {
    await client.query(`
      INSERT INTO task_statistics SELECT 'ann', now() - unnest('{26h,24h}'::interval[]), 1, 0, 0, 0, 0;
      INSERT INTO queue_samples SELECT 'ann', now() - unnest('{26h,24h}'::interval[]), 0, 0, 0, 0`);
    assert.equal(await store.monitoring.prune(), false);
    assert.deepEqual([await count('task_statistics'), await count(`queue_samples WHERE owner = 'ann'`)], [1, 1]);
  });

  test("the events that a webhook holds back, and one owner's backlog, do not delay the expiry of other events [mutant:cleanup-not-shared]", async () => {
    await client.query(`
      INSERT INTO events (owner, seq, created_at, subject, status, task_id, circuit_id)
      SELECT owner, generate_series(1, events), now() - age::interval, 'task', 'failed', gen_random_uuid(), 'c'
      FROM (VALUES ('backlog', 5000, '3 days'), ('held', 5000, '3 days'), ('other', 3, '2 days')) AS given (owner, events, age);
      INSERT INTO webhooks (id, owner, endpoint, event_types, description, enabled, event_seq)
      VALUES (gen_random_uuid(), 'held', '', '{}', '', true, 10)`);
    assert.equal(await store.notifications.events.prune(DAY_MS), true);
    const { rows } = await client.query({
      text: 'SELECT count(*)::int FROM events GROUP BY owner ORDER BY owner',
      rowMode: 'array',
    });
    assert.deepEqual(rows.flat(), [4_700, 4_990, 1]);
  });

  test('rows deleted before a prune is aborted stay deleted, and the next prune finishes the work', async () => {
    await Promise.all(Array.from({ length: 101 }, (_, i) => insert(`task ${i}`)));
    await store.batches.insertBatch(sampleBatch('batch', [0, 1]));
    const ids = (await client.query('SELECT id FROM tasks')).rows.map(({ id }) => id);
    await endAt(1, ids, 95);
    await age();
    await assert.rejects(pruneAfter(90, AbortSignal.abort(new Error('enough'))));
    assert.equal(await count('tasks'), 1);
    assert.equal((await pruneAfter(90)).tasks, 1);
  });
});
