import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Client } from 'pg';
import {
  PROJECTION_CONNECTION,
  PROJECTION_ROWS_MAX,
  type ReadyTask,
  readyFromStart,
  type Store,
} from '../../src/store/index.ts';
import { NO_CLUSTER } from '../../src/store/tasks/scheduling.ts';
import { NEEDS_SERVER } from '../support/postgres.ts';
import { assigned, completed, failed, pending, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, eventually, openTestStore } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000001', generation: 1 };

describe('SchedulingStore', () => {
  let url: string;
  let store: Store;
  let client: Client;

  databasePerTest((database) => {
    ({ url, store, client } = database);
  });

  const insert = async (seed: string, priority = 5) =>
    (await store.tasks.insert(sampleTask(seed, { priority }))).task.id;
  const find = (id: string) => store.tasks.find('alice', id);

  test('the first cluster to claim a database owns it, and other clusters are rejected', async () => {
    const claims = await Promise.all(Array.from({ length: 5 }, () => store.scheduling.claimCluster(CLUSTER.clusterId)));
    for (const claim of claims) assert.deepEqual(claim, { ...CLUSTER, cursor: 0 });
    await assert.rejects(store.scheduling.claimCluster('another'), {
      code: 'foreign_cluster',
      message: /nothing was written/,
    });
  });

  test('a database that a restore left to no cluster goes to the first one that claims it, and only to that one', async () => {
    await store.scheduling.claimCluster(NO_CLUSTER);
    assert.deepEqual(await store.scheduling.claimCluster('first'), { clusterId: 'first', generation: 2, cursor: 0 });
    await assert.rejects(store.scheduling.claimCluster('second'), { code: 'foreign_cluster' });
  });

  test("a recovered cluster takes over its predecessor's database, after which the predecessor's writes are rejected", async () => {
    const lost = await store.scheduling.claimCluster(CLUSTER.clusterId);
    const [before, after] = [await insert('before'), await insert('after')];
    assert.equal(await store.scheduling.project(lost, 0, 900, [assigned(before, 900), assigned(after, 899)]), true);
    const successor = 'b0a9c1de-0000-4000-8000-000000000002';
    const adopted = await store.scheduling.claimCluster(successor, ['some other', CLUSTER.clusterId]);
    assert.deepEqual(adopted, { clusterId: successor, generation: 2, cursor: 0 });
    await assert.rejects(store.scheduling.project(lost, 900, 901, [completed(before, 901)]), {
      code: 'foreign_cluster',
    });
    await assert.rejects(store.scheduling.claimCluster(CLUSTER.clusterId), { code: 'foreign_cluster' });
    // The recovered cluster writes at a lower Raft log index. The write still applies, because the store compares
    // cluster generations before log indexes.
    assert.equal(await store.scheduling.project(adopted, 0, 12, [completed(before, 12)]), true);
    assert.equal((await find(before))?.status, 'completed');
    assert.deepEqual(await store.scheduling.claimCluster(successor, [CLUSTER.clusterId]), {
      clusterId: successor,
      generation: 2,
      cursor: 12,
    });
  });

  test(
    'claimCluster terminates the database connection in which the previous leader was writing, and other clients keep working',
    NEEDS_SERVER,
    async () => {
      await store.scheduling.claimCluster(CLUSTER.clusterId);
      const task = await insert('held');
      // Simulate a leader that was paused mid-statement while holding the lock on the cluster row.
      const paused = new Client({ connectionString: url, application_name: PROJECTION_CONNECTION });
      const ended = new Promise((resolve) => paused.once('end', resolve));
      paused.on('error', () => {});
      await paused.connect();
      await paused.query('BEGIN');
      await paused.query('UPDATE cluster SET cursor = 7');
      const next = await openTestStore({ connectionString: url });
      try {
        const claim = await next.scheduling.claimCluster(CLUSTER.clusterId);
        assert.equal(await next.scheduling.project(claim, 0, 1, [assigned(task, 1)]), true);
        await ended;
        assert.equal((await next.scheduling.claimCluster(CLUSTER.clusterId)).cursor, 1);
        await store.ping();
      } finally {
        await next.close();
        await paused.end().catch(() => {});
      }
    },
  );

  const key = ({ priority, createdAt, id }: ReadyTask) =>
    `${9 - priority} ${String(createdAt.getTime()).padStart(20, '0')} ${id}`;

  test('readyTasks omits the task IDs listed in its except option', async () => {
    const [first, second, third] = [await insert('out-1'), await insert('out-2'), await insert('out-3')].sort() as [
      string,
      string,
      string,
    ];
    // With equal creation times, the ID determines the order.
    await client.query('UPDATE tasks SET created_at = now()');
    const ready = async (except: readonly string[]) =>
      (await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 1, { except })).map(({ id }) => id);
    assert.deepEqual(await ready([]), [first]);
    assert.deepEqual(await ready([first, second]), [third]);
  });

  test('readyTasks pages through every task once, ordered by priority, age and ID', async () => {
    const ids = await Promise.all(Array.from({ length: 40 }, (_, i) => insert(`page-${i}`, i % 4)));
    // Give many tasks the same creation time, so that only the ID orders them.
    await client.query(`UPDATE tasks SET created_at = to_timestamp(1700000000.123) WHERE priority < 2`);
    const seen: ReadyTask[] = [];
    for (let after = readyFromStart({ owner: 'alice' }); after.length > 0; ) {
      const page = await store.scheduling.readyTasks(after, 7);
      assert.deepEqual(page.map(key), page.map(key).toSorted(), 'each page should be sorted');
      assert.ok(seen.push(...page) <= 40);
      after = [3, 2, 1, 0].flatMap((priority) => page.findLast((row) => row.priority === priority) ?? []);
    }
    assert.deepEqual(seen.map(({ id }) => id).toSorted(), ids.toSorted());
    for (const priority of [3, 2, 1, 0]) {
      const level = seen.filter((row) => row.priority === priority).map(key);
      assert.equal(level.length, 10);
      assert.deepEqual(level, level.toSorted());
    }
  });

  for (const [state, statements] of Object.entries({
    // These statistics make tasks_created_at_idx appear cheapest.
    'all tasks are pending and have the same priority': ['ANALYZE tasks'],
    // These statistics make a skip scan of tasks_owner_status_idx appear cheapest on PostgreSQL 18.
    'a long queue has almost drained': [
      `UPDATE tasks SET status = 'failed', error_code = 'internal'
       WHERE id IN (SELECT id FROM tasks ORDER BY created_at DESC OFFSET 5)`,
      'VACUUM ANALYZE tasks',
    ],
  })) {
    test(`the ready-task query uses tasks_ready_idx when ${state}`, async () => {
      await insert('template');
      await client.query(
        `INSERT INTO tasks (id, owner, content_hash, circuit_id, circuit_digest, payload, group_key,
           priority, request_id, created_at)
         SELECT gen_random_uuid(), owner, sha256(n::text::bytea), circuit_id, circuit_digest, payload, group_key,
           5, 'r', created_at + n * interval '1 ms' FROM tasks, generate_series(1, 3000) AS n`,
      );
      for (const statement of statements) await client.query(statement);
      assert.equal((await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 4)).length, 4);
      // Close the store first, because PostgreSQL may not publish a connection's index statistics until the connection
      // ends.
      await store.close();
      await eventually(async () => {
        const { rows } = await client.query(
          "SELECT idx_tup_fetch::int AS fetched FROM pg_stat_user_indexes WHERE indexrelname = 'tasks_ready_idx'",
        );
        assert.deepEqual(rows, [{ fetched: 4 }]);
      });
    });
  }

  test('task lookups by request_id and by resubmitted_from use the indexes on those columns', async () => {
    await insert('looked for');
    await client.query(
      `INSERT INTO tasks (id, owner, content_hash, circuit_id, circuit_digest, payload, group_key,
         priority, request_id, status, error_code, completed_at)
       SELECT gen_random_uuid(), owner, sha256(n::text::bytea), circuit_id, circuit_digest, payload, group_key,
         5, 'r' || n, 'failed', 'internal', now() FROM tasks, generate_series(1, 3000) AS n`,
    );
    await client.query('ANALYZE tasks');
    const explain = async (condition: string): Promise<string> => {
      const { rows } = await client.query(
        `EXPLAIN SELECT id FROM tasks WHERE ${condition} ORDER BY created_at DESC, id DESC LIMIT 100`,
      );
      return JSON.stringify(rows);
    };
    assert.match(await explain(`request_id = 'r77'`), /tasks_request_id_idx/);
    assert.match(
      await explain(`resubmitted_from = '${readyFromStart({ owner: 'alice' })[0]?.id}'`),
      /tasks_resubmitted_from_idx/,
    );
  });

  test("a task awaiting retry becomes ready when the leader's clock reaches the task's not_before time", async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('back-off');
    const until = Date.now() + 60_000;
    await store.scheduling.project(CLUSTER, 0, 1, [
      pending(id, 1, { attempt: 1, notBeforeMs: until, errorCode: 'lease_expired' }),
    ]);
    assert.deepEqual(await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10), []);
    assert.deepEqual(
      await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10, { nowMs: until - 1 }),
      [],
    );
    const [ready] = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10, { nowMs: until });
    assert.deepEqual([ready?.id, ready?.attempt], [id, 1]);
  });

  test('a not_before time one day in the future is treated as clock skew, and the task is ready immediately', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('clock ahead');
    await store.scheduling.project(CLUSTER, 0, 1, [
      pending(id, 1, { attempt: 1, notBeforeMs: Date.now() + 86_400_000, errorCode: 'lease_expired' }),
    ]);
    const [ready] = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    assert.equal(ready?.id, id);
  });

  test('leasedTasks pages through assigned and in-progress tasks in ID order', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const ids = (await Promise.all(Array.from({ length: 9 }, (_, i) => insert(`leased-${i}`)))).toSorted();
    const startedAtMs = Date.now();
    await store.scheduling.project(CLUSTER, 0, 1, [
      ...ids.slice(0, 5).map((id) => assigned(id, 7)),
      ...ids.slice(5, 8).map((id) => assigned(id, 7, { status: 'in_progress', startedAtMs })),
    ]);
    const first = await store.scheduling.leasedTasks(undefined, 5);
    const second = await store.scheduling.leasedTasks(first.at(-1)?.id, 5);
    assert.deepEqual(
      [...first, ...second].map(({ id }) => id),
      ids.slice(0, 8),
    );
    assert.deepEqual(first[0] && { ...first[0], requestId: '' }, {
      id: ids[0],
      attempt: 1,
      requestId: '',
    });
  });

  test('store.project writes task statuses, timestamps, proofs and errors unchanged', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const [a, b, c] = [await insert('a'), await insert('b'), await insert('c')];
    const rows = [completed(a, 3), failed(b, 4), assigned(c, 5, { workerId: 'gpu-7', attempt: 2 })];
    assert.equal(await store.scheduling.project(CLUSTER, 0, 5, rows), true);
    const done = await find(a);
    assert.deepEqual(
      [done?.status, done?.worker_id, done?.started_at?.getTime(), done?.completed_at?.getTime()],
      ['completed', 'worker-1', 1_700_000_000_123, 1_700_000_000_456],
    );
    assert.deepEqual(done?.proof, Buffer.alloc(256, 7));
    assert.deepEqual(done?.public_signals, Buffer.alloc(64, 9));
    const lost = await find(b);
    assert.deepEqual(
      [lost?.status, lost?.error_code, lost?.error_message],
      ['failed', 'attempts_exhausted', 'three times'],
    );
    const leased = await find(c);
    assert.deepEqual([leased?.status, leased?.worker_id, leased?.attempt], ['assigned', 'gpu-7', 2]);
    assert.equal((await store.scheduling.claimCluster(CLUSTER.clusterId)).cursor, 5);
    assert.equal((await store.scheduling.countPending()).length, 0);
    await insert('d');
    assert.deepEqual(
      (await store.scheduling.countPending()).map((count) => [
        count.circuitDigest,
        count.tasks,
        count.isDedicated,
        count.ageMs >= 0,
      ]),
      [['ab'.repeat(32), 1, false, true]],
    );
  });

  test('store.project preserves text that contains SQL and array syntax', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('quotes');
    const errorMessage = `"NULL", {a,b}, 'x'; \\ \n -- $1 %s ü`;
    await store.scheduling.project(CLUSTER, 0, 1, [failed(id, 1, { errorMessage, workerId: 'NULL' })]);
    assert.deepEqual([(await find(id))?.error_message, (await find(id))?.worker_id], [errorMessage, 'NULL']);
  });

  test('store.project skips a task update unless its log index is higher than that of the last update stored for the task', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('fenced');
    assert.equal(await store.scheduling.project(CLUSTER, 0, 10, [assigned(id, 10, { workerId: 'new' })]), true);
    for (const index of [9, 10]) {
      const rows = [assigned(id, index, { workerId: 'old' })];
      assert.equal(await store.scheduling.project(CLUSTER, 10, 10, rows), true);
      assert.equal((await find(id))?.worker_id, 'new');
    }
    assert.equal(await store.scheduling.project(CLUSTER, 10, 11, [assigned(id, 11, { workerId: 'newer' })]), true);
    assert.equal((await find(id))?.worker_id, 'newer');
  });

  test('given several updates for one task, store.project writes the update with the highest log index', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('merged');
    const rows = [assigned(id, 3, { workerId: 'third' }), assigned(id, 5, { workerId: 'fifth' }), assigned(id, 4)];
    await store.scheduling.project(CLUSTER, 0, 5, rows);
    assert.equal((await find(id))?.worker_id, 'fifth');
  });

  test("store.project returns false and writes nothing if the caller's cursor (last written log index) is out of date", async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('cursor');
    assert.equal(await store.scheduling.project(CLUSTER, 0, 4, []), true);
    assert.equal(await store.scheduling.project(CLUSTER, 0, 9, [assigned(id, 9)]), false);
    assert.equal((await find(id))?.status, 'pending');
    assert.equal((await store.scheduling.claimCluster(CLUSTER.clusterId)).cursor, 4);
    await assert.rejects(store.scheduling.project(CLUSTER, 4, 3, []), { code: 'internal' });
  });

  test('exactly one of several concurrent store.project calls that start from the same log index succeeds', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const id = await insert('two leaders');
    const outcomes = await Promise.all(
      Array.from({ length: 12 }, (_, i) =>
        store.scheduling.project(CLUSTER, 0, 1, [assigned(id, 1, { workerId: `leader-${i}` })]),
      ),
    );
    assert.equal(outcomes.filter(Boolean).length, 1);
    assert.equal((await find(id))?.worker_id, `leader-${outcomes.indexOf(true)}`);
  });

  test('store.project fails with foreign_cluster and writes nothing if the cluster ID or generation is not that of the database', async () => {
    const id = await insert('foreign');
    const rows = [assigned(id, 1)];
    await assert.rejects(store.scheduling.project(CLUSTER, 0, 1, rows), { code: 'foreign_cluster' });
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    await assert.rejects(store.scheduling.project({ ...CLUSTER, clusterId: 'other' }, 0, 1, rows), {
      code: 'foreign_cluster',
    });
    await client.query('UPDATE cluster SET generation = 2');
    await assert.rejects(store.scheduling.project(CLUSTER, 0, 1, rows), {
      code: 'foreign_cluster',
      message: /generation 2/,
    });
    assert.equal((await find(id))?.status, 'pending');
    // A writer with the current generation succeeds.
    assert.equal(await store.scheduling.project({ ...CLUSTER, generation: 2 }, 0, 1, rows), true);
    assert.equal((await find(id))?.status, 'assigned');
  });

  test('store.project does not change a completed, failed or cancelled task [mutant:row-fence-ignored]', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const ended = await Promise.all(['x', 'y', 'z'].map((seed) => insert(seed)));
    const [x = '', y = '', z = ''] = ended;
    await store.scheduling.project(CLUSTER, 0, 3, [
      completed(x, 1),
      failed(y, 2),
      failed(z, 3, { status: 'cancelled' }),
    ]);
    const before = await Promise.all(ended.map(find));
    for (const [i, row] of [pending(x, 50), completed(y, 51), assigned(z, 52)].entries()) {
      assert.equal(await store.scheduling.project(CLUSTER, 3 + i, 4 + i, [row]), true);
    }
    assert.deepEqual(await Promise.all(ended.map(find)), before);
  });

  test('one invalid row makes store.project roll back all rows and leave the last written log index unchanged', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    const [good, bad] = [await insert('good'), await insert('bad')];
    const rows = [completed(good, 1), completed(bad, 2, { proof: new Uint8Array(255) })];
    await assert.rejects(store.scheduling.project(CLUSTER, 0, 2, rows), {
      code: 'internal',
      message: /tasks_proof_check/,
    });
    assert.equal((await find(good))?.status, 'pending');
    assert.equal((await store.scheduling.claimCluster(CLUSTER.clusterId)).cursor, 0);
  });

  test('store.project succeeds even if an updated task is not in the database', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    assert.equal(
      await store.scheduling.project(CLUSTER, 0, 1, [completed('00000000-0000-4000-8000-000000000000', 1)]),
      true,
    );
  });

  test('store.project accepts PROJECTION_ROWS_MAX rows and rejects more', async () => {
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    await insert('model');
    await client.query(
      `INSERT INTO tasks (id, owner, content_hash, circuit_id, circuit_digest, payload, group_key,
         priority, request_id)
       SELECT gen_random_uuid(), owner, sha256(n::text::bytea), circuit_id, circuit_digest, payload, group_key,
         5, 'r' FROM tasks, generate_series(1, $1) AS n`,
      [PROJECTION_ROWS_MAX - 1],
    );
    const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), PROJECTION_ROWS_MAX);
    assert.equal(ready.length, PROJECTION_ROWS_MAX);
    const rows = ready.map(({ id }) => completed(id, 1));
    assert.equal(await store.scheduling.project(CLUSTER, 0, 1, rows), true);
    assert.equal((await store.scheduling.countPending()).length, 0);
    await assert.rejects(store.scheduling.project(CLUSTER, 1, 2, [...rows, pending('x', 2)]), { code: 'internal' });
  });

  test('an onInserted callback gets coalesced notifications, and is not called for a duplicate task or after unsubscribing', async () => {
    let calls = 0;
    const stop = store.scheduling.onInserted(() => {
      calls += 1;
    });
    // Notifications arrive in commit order. `flush` sends a notification on the cancellation channel. The arrival of
    // that notification proves that all earlier insert notifications have been delivered.
    let markers = 0;
    store.scheduling.onCancelRequested(() => {
      markers += 1;
    });
    const flush = async (): Promise<void> => {
      const expected = markers + 1;
      await client.query('NOTIFY zkraft_task_cancel');
      await eventually(() => assert.equal(markers, expected));
    };
    await eventually(() => assert.deepEqual([calls, markers], [1, 1], 'each subscriber is called after connecting'));
    await Promise.all(Array.from({ length: 30 }, (_, i) => insert(`notified-${i}`)));
    await flush();
    assert.ok(calls >= 2 && calls <= 31);
    const beforeBurst = calls;
    await client.query(`SELECT pg_notify('zkraft_task_inserted', n::text) FROM generate_series(1, 500) AS n`);
    await flush();
    assert.ok(calls > beforeBurst && calls - beforeBurst < 50);
    const afterBurst = calls;
    await insert('notified-0');
    await flush();
    assert.equal(calls, afterBurst);
    stop();
    await insert('after unsubscribing');
    await flush();
    assert.equal(calls, afterBurst);
  });
});
