import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Client } from 'pg';
import type { Store } from '../../src/store/index.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { assigned, completed, failed, sampleTask } from '../support/store-samples.ts';
import { HOUR_MS, openTestStore } from './support.ts';

const CLUSTER = 'b0a9c1de-0000-4000-8000-000000000001';

describe('TaskStore', () => {
  let postgres: TestPostgres;
  let url: string;
  let store: Store;
  let cursor = 0;

  before(async () => {
    postgres = await startTestPostgres();
    url = await postgres.createDatabase();
    store = await openTestStore({ connectionString: url, waitPollMs: HOUR_MS });
    await store.scheduling.claimCluster(CLUSTER);
  });
  after(async () => {
    await store?.close();
    await postgres?.stop();
  });

  const project = async (...rows: Parameters<Store['scheduling']['project']>[3]) => {
    assert.equal(await store.scheduling.project({ clusterId: CLUSTER, generation: 1 }, cursor, cursor + 1, rows), true);
    cursor += 1;
  };

  test('store.find returns all fields of a task to its owner and nothing to other owners [mutant:task-owner-unchecked]', async () => {
    const startMs = Date.now();
    const task = sampleTask('found', { priority: 9 });
    const { task: submitted, created } = await store.tasks.insert(task);
    assert.equal(created, true);
    const row = await store.tasks.find('alice', submitted.id);
    assert.ok(row);
    assert.equal(await store.tasks.find('bob', row.id), undefined);
    assert.equal(await store.tasks.find('alice', 'not a uuid'), undefined);
    const present = Object.entries(row).filter(([, value]) => (value ?? null) !== null);
    assert.deepEqual(Object.fromEntries(present), {
      id: submitted.id,
      created_at: row.created_at,
      owner: 'alice',
      status: 'pending',
      circuit_id: 'merkle-8',
      circuit_digest: 'ab'.repeat(32),
      payload: task.payload,
      input: task.input,
      priority: 9,
      attempt: 0,
      request_id: 'request-found',
    });
    // Allow one extra millisecond, because PostgreSQL rounds to the nearest millisecond while `Date.now()` truncates.
    assert.ok(row.created_at.getTime() >= startMs && row.created_at.getTime() <= Date.now() + 1);
  });

  test('fifty concurrent identical requests create one task', async () => {
    const outcomes = await Promise.all(Array.from({ length: 50 }, () => store.tasks.insert(sampleTask('fifty'))));
    assert.equal(new Set(outcomes.map(({ task }) => task.id)).size, 1);
    assert.equal(outcomes.filter(({ created }) => created).length, 1);
  });

  test('identical requests from two owners create separate tasks', async () => {
    const one = await store.tasks.insert(sampleTask('owners'));
    const two = await store.tasks.insert(sampleTask('owners', { owner: 'bob' }));
    assert.equal(two.created, true);
    assert.notEqual(one.task.id, two.task.id);
  });

  test('a task inserted with the fresh option is excluded from deduplication', async () => {
    const fresh = await store.tasks.insert(sampleTask('fresh', { fresh: true }));
    const again = await store.tasks.insert(sampleTask('fresh', { fresh: true }));
    const plain = await store.tasks.insert(sampleTask('fresh'));
    assert.deepEqual([fresh.created, again.created, plain.created], [true, true, true]);
    assert.equal(new Set([fresh.task.id, again.task.id, plain.task.id]).size, 3);
  });

  test('a repeated submission creates a new task if the earlier task failed or was cancelled, but not if the earlier task completed', async () => {
    const first = (await store.tasks.insert(sampleTask('again'))).task.id;
    await project(failed(first, 1));
    const second = await store.tasks.insert(sampleTask('again'));
    assert.equal(second.created, true);
    await project(failed(second.task.id, 1, { status: 'cancelled', errorCode: 'task_cancelled' }));
    const third = await store.tasks.insert(sampleTask('again'));
    assert.equal(third.created, true);
    await project(completed(third.task.id, 1));
    assert.deepEqual(
      await store.tasks.insert(sampleTask('again')).then(({ task, created }) => [task.id, task.status, created]),
      [third.task.id, 'completed', false],
    );
  });

  test('reusing an idempotency key returns the original task, even if that task failed, and a different request gets a conflict', async () => {
    const key = { idempotencyKey: 'order-17' };
    const first = await store.tasks.insert(sampleTask('keyed', key));
    const again = await store.tasks.insert(sampleTask('keyed', key));
    assert.deepEqual([again.task.id, again.created], [first.task.id, false]);
    await assert.rejects(store.tasks.insert(sampleTask('other body', key)), { code: 'idempotency_conflict' });
    assert.equal((await store.tasks.insert(sampleTask('other body', { ...key, owner: 'bob' }))).created, true);
    await project(failed(first.task.id, 1));
    const afterFailure = await store.tasks.insert(sampleTask('keyed', key));
    assert.deepEqual([afterFailure.task.id, afterFailure.task.status], [first.task.id, 'failed']);
  });

  test('a duplicate submission with a new idempotency key returns a completed task, and that key cannot be used for another request', async () => {
    const plain = await store.tasks.insert(sampleTask('bound'));
    await project(completed(plain.task.id, 1));
    const keyed = await store.tasks.insert(sampleTask('bound', { idempotencyKey: 'late' }));
    assert.deepEqual([keyed.task.id, keyed.created], [plain.task.id, false]);
    await assert.rejects(store.tasks.insert(sampleTask('unbound', { idempotencyKey: 'late' })), {
      code: 'idempotency_conflict',
    });
    assert.equal((await store.tasks.insert(sampleTask('unbound'))).created, true);
  });

  test('when two different requests race for one idempotency key, one wins and the other conflicts', async () => {
    const results = await Promise.allSettled(
      Array.from({ length: 20 }, (_, i) => store.tasks.insert(sampleTask(`race-${i % 2}`, { idempotencyKey: 'race' }))),
    );
    const ids = new Set(results.flatMap((r) => (r.status === 'fulfilled' ? [r.value.task.id] : [])));
    const codes = new Set(results.flatMap((r) => (r.status === 'rejected' ? [r.reason.code] : [])));
    assert.equal(ids.size, 1);
    assert.deepEqual([...codes], ['idempotency_conflict']);
  });

  test('waitTerminal is woken by a notification when the task completes', async () => {
    const { task } = await store.tasks.insert(sampleTask('waited'));
    const waiting = store.tasks.waitTerminal('alice', task.id, HOUR_MS);
    // Allow time for the store to open its LISTEN connection, which it does for the first waiter.
    await new Promise((resolve) => setTimeout(resolve, 200));
    await project(assigned(task.id, 1));
    await project(completed(task.id, 2));
    const row = await waiting;
    assert.equal(row?.status, 'completed');
  });

  test('waitTerminal returns the current row on timeout, and returns undefined immediately if the task is unknown', async () => {
    const { task } = await store.tasks.insert(sampleTask('not yet'));
    const startMs = performance.now();
    assert.equal((await store.tasks.waitTerminal('alice', task.id, 150))?.status, 'pending');
    assert.ok(performance.now() - startMs >= 149);
    assert.equal((await store.tasks.waitTerminal('alice', task.id, 0))?.status, 'pending');
    assert.equal(await store.tasks.waitTerminal('bob', task.id, HOUR_MS), undefined);
    assert.equal(await store.tasks.waitTerminal('alice', 'no uuid', HOUR_MS), undefined);
  });

  test('waitTerminal rejects with "cancelled" when its signal aborts', async () => {
    const { task } = await store.tasks.insert(sampleTask('crowd'));
    const controllers = Array.from({ length: 5 }, () => new AbortController());
    const waits = controllers.map(({ signal }) => store.tasks.waitTerminal('alice', task.id, HOUR_MS, signal));
    for (const controller of controllers) controller.abort();
    for (const wait of waits) await assert.rejects(wait, { code: 'cancelled' });
    assert.equal((await store.tasks.waitTerminal('alice', task.id, 10))?.status, 'pending');
    await assert.rejects(store.tasks.waitTerminal('alice', task.id, 10, AbortSignal.abort()), { code: 'cancelled' });
  });

  test('waitTerminal detects a finished task by polling if the database notification is lost', async () => {
    const polling = await openTestStore({ connectionString: url, waitPollMs: 100 });
    const client = new Client({ connectionString: url });
    await client.connect();
    try {
      const { task } = await store.tasks.insert(sampleTask('unheard'));
      // When its LISTEN connection opens, the store rereads every task that a caller is waiting for. Let that finish
      // first, so that only polling can detect the change.
      await polling.tasks.waitTerminal('alice', task.id, 500);
      const waiting = polling.tasks.waitTerminal('alice', task.id, HOUR_MS);
      await new Promise((resolve) => setTimeout(resolve, 300));
      // Setting `session_replication_role` to `replica` disables the trigger that sends the notification.
      await client.query('SET session_replication_role = replica');
      await client.query(
        "UPDATE tasks SET status = 'failed', error_code = 'internal', completed_at = now() WHERE id = $1",
        [task.id],
      );
      assert.equal((await waiting)?.status, 'failed');
    } finally {
      await client.end();
      await polling.close();
    }
  });

  test('closing the store rejects open waitTerminal calls with shutting_down, and closing it twice succeeds', async () => {
    const own = await openTestStore({ connectionString: url });
    const { task } = await own.tasks.insert(sampleTask('closed'));
    const waiting = own.tasks.waitTerminal('alice', task.id, HOUR_MS);
    const rejected = assert.rejects(waiting, { code: 'shutting_down' });
    await new Promise((resolve) => setTimeout(resolve, 100));
    await Promise.all([own.close(), own.close()]);
    await rejected;
    await assert.rejects(own.tasks.find('alice', task.id), { code: 'shutting_down' });
  });
});
