import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { parseTimeFlag } from '../../src/cli/framework/options.ts';
import { type NewTask, type RequeueSelection, readyFromStart, type Store } from '../../src/store/index.ts';
import type { Fault } from '../../src/tasks/index.ts';
import { start, zkraft } from '../support/cli.ts';
import { scaled } from '../support/scale.ts';
import { sampleBatch, sampleContent, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, eventually } from './support.ts';

test('--since takes an age or an unambiguous past time', () => {
  assert.equal(parseTimeFlag('2020-03-01 14:00+02:00', 'since').toISOString(), '2020-03-01T12:00:00.000Z');
  for (const text of ['', '2', '2w', 'yesterday', '2020-02-30', '2020-03-01T14:00', '2999-01-01'])
    assert.throws(() => parseTimeFlag(text, 'since'), { field: 'since' }, text);
});

describe('requeue', () => {
  let url: string;
  let store: Store;
  let client: Client;
  databasePerTest((database) => ({ url, store, client } = database));

  const since = parseTimeFlag('1h', 'since');
  const COPIED =
    'owner, content_hash, fresh, circuit_id, circuit_digest, payload, group_key, priority, request_id, batch_id, position';
  const COMMAND = ['admin', 'tasks', 'requeue'];
  const cli = (...args: string[]) => zkraft([...COMMAND, ...args, '--json'], { DATABASE_URL: url });
  const column = async (text: string, ...values: unknown[]) =>
    (await client.query({ text, values, rowMode: 'array' })).rows.flat();
  const end = (ids: unknown[], change: string, age = '0') =>
    column(`UPDATE tasks SET ${change}, completed_at = now() - $2::interval WHERE id = ANY($1)`, ids, age);
  const fail = (ids: unknown[], fault: Fault = 'worker', age?: string) => {
    const failures = JSON.stringify({ excused: 0, recent: [{ fault: 'input' }, { fault }] });
    return end(ids, `status = 'failed', error_code = 'attempts_exhausted', failures = '${failures}'`, age);
  };
  const complete = (ids: unknown[]) =>
    end(ids, `status = 'completed', proof = repeat('p', 256)::bytea, public_signals = ''`);
  const insert = async (seed: string, overrides?: Partial<NewTask>) =>
    (await store.tasks.insert(sampleTask(seed, overrides))).task.id;
  async function insertBatch(seed: string, size: number) {
    const items = new Array(size).fill(sampleContent(seed));
    const { id } = (await store.batches.insertBatch(sampleBatch(seed, [], { items }))).batch;
    return { id, items: await column('SELECT id FROM tasks WHERE batch_id = $1 ORDER BY position', id) };
  }
  const originals = () => column('SELECT resubmitted_from FROM tasks WHERE resubmitted_from IS NOT NULL ORDER BY 1');
  const pending = () => column(`SELECT id FROM tasks WHERE status = 'pending'`);
  async function requeue(selection: RequeueSelection, afterStep?: () => Promise<unknown>) {
    const counts: Record<string, number> = {};
    for await (const step of store.successors.requeue(selection, { by: 'operator', requestId: 'r' })) {
      for (const { outcome } of step) {
        const name = typeof outcome === 'string' ? outcome : outcome.code;
        counts[name] = (counts[name] ?? 0) + 1;
      }
      await afterStep?.();
    }
    return counts;
  }

  test('a time selects neither input faults, earlier failures nor cancelled work', async () => {
    const selected = [];
    // These tasks are identical, and each needs its own successor.
    for (const fault of ['worker', 'infrastructure', 'circuit'] as const) {
      selected.push(await insert('same'));
      await fail(selected.slice(-1), fault);
    }
    await fail([await insert('input')], 'input');
    await fail([await insert('old')], 'worker', '2 hours');
    await fail([await insert('other', { owner: 'bob' })]);
    await end([await insert('cancelled')], `status = 'cancelled'`);
    const unwanted = await insert('unwanted');
    await store.tasks.requestCancel('alice', unwanted, 'r');
    const [open, cancelled] = [await insertBatch('open', 2), await insertBatch('cancelled', 2)];
    await fail([unwanted, open.items[0], cancelled.items[0]]);
    await store.batches.cancelBatch('alice', cancelled.id, 'r');

    assert.deepEqual(await requeue({ since, owner: 'alice' }), { created: 4 });
    assert.deepEqual(await originals(), [...selected, open.items[0]].sort());
    assert.deepEqual(await requeue({ since }), { created: 1, duplicate: 4 });
    assert.deepEqual(await requeue({ batchId: cancelled.id }), { cancellation_pending: 1 });
  });

  test('a batch reopens under its ID, keeps its proofs and its order, and finishes again', async () => {
    const { id, items } = await insertBatch('batch', 8);
    assert.deepEqual(await requeue({ batchId: id }), { task_not_failed: 1 });
    await complete([items[0]]);
    await end([items[1]], `status = 'cancelled'`);
    await fail(items.slice(2), 'input');
    await complete((await insertBatch('batch', 8)).items);

    assert.deepEqual(await requeue({ batchId: id }), { created: 7 });
    const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10);
    assert.deepEqual(
      ready.map(({ batchItem }) => batchItem?.position),
      [1, 2, 3, 4, 5, 6, 7],
    );
    await fail([ready[0]?.id]);
    assert.deepEqual(await requeue({ taskId: items[1] }), { created: 1 });
    await complete(await pending());
    const page = await store.batches.batchResults('alice', id, { after: undefined, limit: 100 });
    assert.deepEqual(
      page?.items.map(({ status }) => status),
      new Array(8).fill('completed'),
    );
    assert.equal(page?.items[0]?.id, items[0]);
    assert.deepEqual(await column('SELECT status FROM events WHERE task_id = $1 ORDER BY seq', id), [
      'failed',
      'completed',
    ]);
  });

  test('an owner can add only a bounded number of successors to a batch, and the operator any number', async () => {
    const { id, items } = await insertBatch('batch', 2);
    await complete([items[1]]);
    const resubmit = async () => {
      await fail(await pending());
      return await store.tasks.resubmit('alice', items[0], 'r');
    };
    for (let count = 0; count < 12; count++) assert.equal((await resubmit())?.outcome, 'created');
    await assert.rejects(resubmit(), { code: 'invalid_request', message: /submit the original request again/ });
    assert.equal((await requeue({ batchId: id })).created, 1);
  });

  test('concurrent requeues create one successor each, and a requeue ends although its successors fail', async () => {
    await Promise.all([insertBatch('a', 300), insert('b'), insert('c'), insertBatch('d', 300)]);
    const ids = await pending();
    await fail(ids);
    await Promise.all([requeue({ since }), requeue({ since }), requeue({ since })]);
    assert.deepEqual(await originals(), ids.sort());
    await fail(await pending());
    assert.deepEqual(await requeue({ since }, async () => fail(await pending())), { created: 602, duplicate: 602 });
  });

  test('admin tasks ls says how to continue a full page', async () => {
    for (const seed of 'abc') await insert(seed);
    const ls = async (...args: string[]) =>
      (await zkraft(['admin', 'tasks', 'ls', '--limit=2', ...args, '--json'], { DATABASE_URL: url })).json();
    const last = await ls(`--before=${(await ls()).next_before}`);
    assert.deepEqual([(last.tasks as object[]).length, last.next_before], [1, undefined]);
  });

  test('the command checks its arguments before any change, and continues after a damaged input', async () => {
    const [id, damaged, batch] = [await insert('a'), await insert('b'), await insertBatch('c', 2)];
    await fail(await pending());
    await column(`UPDATE task_inputs SET ciphertext = ciphertext || 'x' WHERE task_id = $1`, damaged);
    for (const args of [
      [id, randomUUID()],
      [id, '--since=1h'],
      ['--since=1h', '--owner=alise'],
    ])
      assert.notEqual((await cli(...args)).code, 0);
    assert.equal((await cli('--since=1h', '--dry-run')).json().requeued, 4);
    assert.deepEqual(await originals(), []);
    const { requeued, error } = JSON.parse((await cli(damaged, id.slice(0, 8), batch.id)).stdout);
    assert.deepEqual([requeued, error.code], [3, 'data_corrupt']);
    const { success, created, task } = JSON.parse((await cli(id)).stdout);
    assert.deepEqual([success, created], [true, false]);
    assert.deepEqual((await store.tasks.find('alice', id))?.resubmitted_as, [task.task_id]);
  });

  const GROUP = scaled(100, 1_000);
  const TASKS = scaled(1_100, 100_000);
  for (const kind of ['batch items', 'single tasks']) {
    test(`a killed and repeated command leaves one successor for each of ${TASKS} ${kind}, and counts erased inputs`, async (t) => {
      const ids: string[] = [];
      while (ids.length < TASKS) {
        const task = sampleTask(`${ids.length}`, { fresh: true });
        const group =
          kind === 'batch items'
            ? (await insertBatch(task.group, GROUP)).items
            : await Promise.all(Array.from({ length: GROUP }, async () => (await store.tasks.insert(task)).task.id));
        await fail(group);
        ids.push(...group);
      }
      await column('DELETE FROM task_inputs WHERE task_id = ANY($1)', ids.splice(0, 7));
      // An uncommitted successor of the last task keeps the command from finishing before it is killed.
      await client.query(`BEGIN; INSERT INTO tasks (id, resubmitted_from, ${COPIED})
        SELECT gen_random_uuid(), id, ${COPIED} FROM tasks WHERE id = '${ids.at(-1)}'`);
      const killed = start([...COMMAND, '--since=1h'], { DATABASE_URL: url });
      await eventually(() => assert.match(killed.stderr, new RegExp(`Requeuing: \\d+/${TASKS} tasks`)));
      await killed.kill();
      const { length } = await originals();
      assert.ok(length > 1 && length < ids.length);
      await client.query('ROLLBACK');

      const startMs = performance.now();
      const { code, stdout } = await cli('--since=1h');
      const {
        requeued,
        already_requeued,
        not_requeued: [refusal],
      } = JSON.parse(stdout);
      t.diagnostic(`requeued ${requeued} ${kind} in ${Math.round(performance.now() - startMs)} ms`);
      assert.deepEqual(
        [code, requeued + already_requeued, refusal.code, refusal.count],
        [2, ids.length, 'task_input_erased', 7],
      );
      assert.deepEqual(await originals(), ids.sort());
      assert.equal(await store.tasks.countPendingOf('alice'), ids.length);
      assert.deepEqual(await column('SELECT sum(failed)::int FROM batches'), [kind === 'batch items' ? 7 : null]);
    });
  }
});
