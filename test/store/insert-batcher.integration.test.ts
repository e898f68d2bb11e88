import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { Client } from 'pg';
import { ZkraftError } from '../../src/common/index.ts';
import type { Database } from '../../src/store/database.ts';
import type { Store } from '../../src/store/index.ts';
import { compile, type Sql } from '../../src/store/sql.ts';
import { InsertBatcher } from '../../src/store/tasks/insert-batcher.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { scaled } from '../support/scale.ts';
import { sampleTask } from '../support/store-samples.ts';
import { openTestStore } from './support.ts';

const encrypted = {
  remainder: null,
  ciphertext: Buffer.alloc(32),
  sharing: { contentHash: Buffer.alloc(32), isFresh: false, reuseHash: null, proofHash: null },
  groupKey: Buffer.alloc(32),
};

describe('concurrent task inserts', () => {
  let postgres: TestPostgres;
  let url: string;
  let stores: readonly Store[];
  let client: Client;

  before(async () => {
    postgres = await startTestPostgres();
    url = await postgres.createDatabase();
    stores = await Promise.all(
      ['a', 'b'].map((name) => openTestStore({ connectionString: url, applicationName: name })),
    );
    client = new Client({ connectionString: url });
    await client.connect();
  });
  after(async () => {
    await client?.end();
    for (const store of stores ?? []) await store.close();
    await postgres?.stop();
  });

  const [a, b] = [() => stores[0] as Store, () => stores[1] as Store];

  it('concurrent task inserts share transactions, and each task is stored with its own values', async () => {
    const tasks = Array.from({ length: 100 }, (_, i) =>
      sampleTask(`many ${i}`, { priority: i % 10, keyId: `key ${i}` }),
    );
    const outcomes = await Promise.all(tasks.map((task) => a().tasks.insert(task)));
    assert.ok(outcomes.every(({ created }) => created));
    const ids = outcomes.map(({ task }) => task.id);
    const { rows } = await client.query(
      `SELECT t.xmin::text, t.id, t.priority, t.payload, a.detail ->> 'key_id' AS key, t.request_id
       FROM tasks t JOIN audit a ON a.target = t.id::text WHERE t.id = ANY($1)`,
      [ids],
    );
    assert.equal(rows.length, 100);
    const inputs = await a().scheduling.inputs(ids);
    for (const row of rows) {
      const i = ids.indexOf(row.id);
      const { payload, input, requestId } = tasks[i] as (typeof tasks)[number];
      assert.deepEqual(
        [row.priority, row.payload, inputs.get(row.id), row.key, row.request_id],
        [i % 10, payload, input, `key ${i}`, requestId],
      );
    }
    assert.ok(new Set(rows.map(({ xmin }) => xmin)).size <= 10, 'expected at most 10 transactions');
  });

  it('concurrent identical inserts create one task, unless the fresh option disables deduplication', async () => {
    const outcomes = await Promise.all(Array.from({ length: 20 }, () => a().tasks.insert(sampleTask('the same'))));
    assert.equal(outcomes.filter(({ created }) => created).length, 1);
    assert.equal(new Set(outcomes.map(({ task }) => task.id)).size, 1);
    const fresh = await Promise.all(
      Array.from({ length: 20 }, () => a().tasks.insert(sampleTask('the same', { fresh: true }))),
    );
    assert.equal(new Set(fresh.map(({ task }) => task.id)).size, 20, 'each fresh insert should create a task');
  });

  it('inserts that wait too long in the queue while the database is unresponsive are rejected without being sent', async (t) => {
    let nowMs = 0;
    t.mock.method(performance, 'now', () => nowMs);
    const seen: number[] = [];
    const unresponsive = {
      runner: () => async (statement: Sql) => {
        seen.push((compile(statement).values[0] as unknown[]).length);
        nowMs += 5_100;
        throw new ZkraftError('database_unavailable', 'the query timed out');
      },
    };
    const batches = new InsertBatcher(unresponsive as unknown as Database);
    const tasks = Array.from({ length: 100 }, (_, i) => ({ id: `${i}`, task: sampleTask(`late ${i}`), ...encrypted }));
    const outcomes = await Promise.allSettled(tasks.map((task) => batches.insert(task)));
    const codes = outcomes.map((outcome) => outcome.status === 'rejected' && outcome.reason.code);
    assert.deepEqual([...new Set(codes)], ['database_unavailable']);
    assert.deepEqual(seen, [64]);
  });

  it('an invalid task does not cause valid tasks that are inserted concurrently to fail', async () => {
    const tasks = Array.from({ length: 9 }, (_, i) =>
      sampleTask(`beside a bad one ${i}`, { priority: i === 4 ? 99 : 5 }),
    );
    const outcomes = await Promise.allSettled(tasks.map((task) => a().tasks.insert(task)));
    assert.deepEqual(
      outcomes.map(({ status }) => status),
      tasks.map(({ priority }) => (priority === 99 ? 'rejected' : 'fulfilled')),
    );
  });

  it('two stores that concurrently insert the same tasks in opposite order both succeed, and each task is created once', async () => {
    for (let round = 0; round < scaled(8, 30); round += 1) {
      const tasks = Array.from({ length: 64 }, (_, i) => sampleTask(`crossing ${round} ${i}`));
      const outcomes = await Promise.all([
        ...tasks.map((task) => a().tasks.insert(task)),
        ...tasks.toReversed().map((task) => b().tasks.insert(task)),
      ]);
      assert.equal(outcomes.filter(({ created }) => created).length, 64);
    }
  });

  it('InsertBatcher accepts a task from each request that a gateway can have in progress', async (t) => {
    t.mock.method(performance, 'now', () => 0);
    const batcher = new InsertBatcher({ runner: () => async () => [] } as unknown as Database);
    const task = sampleTask('queued');
    const inserts = Array.from({ length: 2_048 }, async (_, i) => batcher.insert({ id: `${i}`, task, ...encrypted }));
    await assert.doesNotReject(Promise.all(inserts));
  });
});
