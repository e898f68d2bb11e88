/** Tests the filters, the orders and the results of the lists of tasks and submissions, with PostgreSQL. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import { Client as Pg } from 'pg';
import { createClient, type ListedTask, type SubmissionsQuery, type TasksQuery } from '../../src/client/index.ts';
import { sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { addFinishedTasks, FIRST_TIME_MS } from '../store/finished-tasks.ts';
import { createApiKey } from '../store/support.ts';
import { checkSelectiveFilters } from './selective-filters.ts';
import { gatewayOn, testGateway } from './support.ts';

async function setUp(t: TestContext, options: Partial<GatewayOptions> = {}) {
  const fixture = await testGateway(options);
  const pg = await new Pg({ connectionString: fixture.connectionString }).connect();
  t.after(() => pg.end().then(() => fixture.gateway.close()));
  return { ...fixture, pg, client: createClient({ url: fixture.gateway.url }) };
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

const idsOf = (entries: readonly { task_id: string }[]): string[] => entries.map(({ task_id }) => task_id);
const at = (ms: number): Date => new Date(FIRST_TIME_MS + ms);

type Filter = Omit<SubmissionsQuery, 'status'> & { readonly status?: 'completed' | 'failed' };

const matches = (filter: Filter) => (entry: ListedTask) =>
  new Date(entry.created_at) >= new Date(filter.created_after ?? 0) &&
  new Date(entry.created_at) < new Date(filter.created_before ?? '2100-01-01') &&
  entry.circuit_version.startsWith(filter.circuit_version ?? '') &&
  (['circuit_id', 'tree_id', 'status'] as const).every((name) => (filter[name] ?? entry[name]) === entry[name]) &&
  Object.entries(filter.metadata ?? {}).every(([key, value]) => entry.metadata?.[key] === value);

test('filters select the same entries as a filter of the whole list, in both orders and across pages', async (t) => {
  const { client, pg } = await setUp(t);
  const [large, small] = [await client.createTree({ depth: 8 }), await client.createTree({ depth: 8 })];
  const columns = {
    owner: `CASE WHEN first % 13 = 0 THEN 'other' ELSE 'anonymous' END`,
    circuit_id: `CASE WHEN first % 7 < 5 THEN 'a' ELSE 'b' END`,
    circuit_digest: `sha256(((first % 7 < 5)::text || (first % 3 = 0))::bytea)`,
    tree_id: `CASE WHEN first % 11 = 0 THEN '${small.tree_id}' WHEN first % 11 < 9 THEN '${large.tree_id}' END`,
    metadata: `jsonb_build_object('k', (first % 19 < 15)::text)`,
    status: `CASE WHEN n % 17 = 0 AND n / 50 % 2 = 0 THEN 'failed' ELSE 'completed' END`,
    // Several submissions share each time.
    ms: 'first / 4',
  };
  await addFinishedTasks(pg, { to: 2_600, run: 50 }, columns);
  const submissionsOf = async (query: SubmissionsQuery) => {
    let page = await client.submissions({ ...query, limit: 100 });
    const all = [...page.submissions];
    while (page.next_cursor !== undefined) {
      page = await client.submissions({ ...query, limit: 100, cursor: page.next_cursor });
      all.push(...page.submissions);
    }
    return all;
  };
  const [tasks, submissions] = [await collect(client.allTasks()), await submissionsOf({})];
  const { rows } = await pg.query(
    `SELECT id AS task_id FROM tasks WHERE owner = 'anonymous' ORDER BY created_at DESC, id DESC`,
  );
  assert.deepEqual(idsOf(tasks), idsOf(rows));
  const range = { created_after: at(37), created_before: at(612) };
  const filters: Filter[] = [
    range,
    { ...range, status: 'failed' },
    { circuit_id: 'a' },
    { circuit_id: 'b', status: 'failed' },
    { circuit_version: sha256Hex('truefalse').slice(0, 6) },
    { circuit_id: 'a', circuit_version: sha256Hex('truetrue'), ...range },
    { tree_id: large.tree_id },
    { tree_id: small.tree_id, ...range },
    { metadata: { k: 'true' }, circuit_id: 'a', tree_id: large.tree_id, created_before: at(612) },
    { metadata: { k: 'true' }, circuit_version: sha256Hex('falsefalse'), created_after: at(37) },
  ];
  for (const filter of filters) {
    const name = JSON.stringify(filter);
    const expected = idsOf(tasks.filter(matches(filter)));
    assert.ok(expected.length > 10 && expected.length < tasks.length, name);
    assert.deepEqual(idsOf(await collect(client.allTasks({ ...filter, limit: 173 }))), expected, name);
    assert.deepEqual(idsOf(await collect(client.allTasks({ ...filter, order: 'oldest' }))), expected.reverse(), name);
    assert.deepEqual(idsOf(await submissionsOf(filter)), idsOf(submissions.filter(matches(filter))), name);
  }
});

test('a filter that matches 10 tasks does not read the others', (t) => checkSelectiveFilters(t, 4_000));

test('a search that reaches its limit ends the page with a cursor [mutant:metadata-search-unbounded]', async (t) => {
  const { client, pg } = await setUp(t);
  const { tree_id: deletedTree } = await client.createTree({ depth: 8 });
  await client.deleteTree(deletedTree);
  await addFinishedTasks(pg, { to: 20_200 }, { tree_id: `CASE WHEN first = 0 THEN '${deletedTree}' END` });
  const query = { tree_id: deletedTree, created_after: at(0) };
  const { tasks, next_cursor: cursor } = await client.tasks(query);
  assert.deepEqual([tasks, typeof cursor], [[], 'string']);
  assert.equal((await collect(client.allTasks(query))).length, 1);
});

test('the filter by circuit finds a successor of an item, and a link whose circuit is not that of its chain', async (t) => {
  const { client, pg, finishItem } = await setUp(t);
  const batch = await client.submitMerkleBatch({ leaves: ['1', '2', '3'], leaf_indices: [0, 1, 2], depth: 8 });
  const items = idsOf((await client.tasks({ batch_id: batch.task_id })).tasks);
  await finishItem(batch.task_id, 1, { status: 'failed' });
  const { task_id: successor } = await client.resubmitTask(items[1] as string);
  await pg.query(`BEGIN; SET LOCAL session_replication_role = replica;
    UPDATE tasks SET circuit_id = 'update', link = '{}' WHERE id = '${items[2]}'; COMMIT`);
  const list = async (query: TasksQuery) => idsOf(await collect(client.allTasks({ ...query, limit: 1 })));
  assert.deepEqual(await list({ circuit_id: 'merkle-8', order: 'oldest' }), [items[0], items[1], successor]);
  assert.deepEqual(await list({ circuit_id: 'update' }), [items[2]]);
  assert.deepEqual(await list({ batch_id: batch.task_id }), [items[0], successor, items[2]]);
  assert.deepEqual(await list({ batch_id: batch.task_id, include_replaced: true }), items.toSpliced(2, 0, successor));
  const { circuit_version: version } = await client.getTask(successor);
  assert.deepEqual(idsOf((await client.submissions({ circuit_version: version })).submissions), [batch.task_id]);
});

test('a tree is selected by its name or ID, and once deleted by its ID', async (t) => {
  const { client, finish } = await setUp(t);
  const { tree_id } = await client.createTree({ name: 'members', depth: 8 });
  await client.appendLeaves('members', [5n]);
  const { task_id } = await client.submitMerkleTask({ tree_id, leaf_index: 0 });
  await client.submitMerkleTask({ leaves: ['5'], leaf_index: 0 });
  await finish(task_id, { status: 'completed' });
  for (const tree of ['members', tree_id])
    assert.deepEqual(idsOf((await client.tasks({ tree_id: tree })).tasks), [task_id]);
  await client.deleteTree('members');
  for (const tree of ['members', randomUUID()])
    await assert.rejects(client.tasks({ tree_id: tree, created_after: at(0) }), { code: 'tree_not_found' });
  assert.deepEqual(idsOf((await client.tasks({ tree_id })).tasks), [task_id]);
  assert.deepEqual(idsOf((await client.submissions({ tree_id: tree_id.toUpperCase() })).submissions), [task_id]);
});

test('the lists and the counts refuse a circuit that has never existed', async (t) => {
  const { client } = await setUp(t);
  for (const list of [client.tasks, client.submissions, client.submissionCounts]) {
    await assert.rejects(list({ circuit_id: 'merkel-8' }), { code: 'circuit_not_found', field: 'circuit_id' });
    await list({ circuit_id: 'merkle-8' });
  }
});

test('a time that is invalid or has no zone, and a range that ends before it starts, are refused', async (t) => {
  const { client } = await setUp(t);
  for (const time of ['2026-02-30', '2026-03-01T14:00', '2026-03-01T25:00Z', '1d', '', new Date(Number.NaN)])
    await assert.rejects(client.tasks({ created_after: time }), { code: 'invalid_request', field: 'created_after' });
  await assert.rejects(client.submissions({ created_after: at(1), created_before: at(0) }), {
    field: 'created_before',
  });
});

test('include=result adds the proof and the cost, and shows no more than the task itself does to that key', async (t) => {
  const { store, finish } = await setUp(t);
  await using gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
  const clientOf = async (...key: [string, Parameters<typeof createApiKey>[2]]) =>
    createClient({ url: gateway.url, apiKey: await createApiKey(store, ...key) });
  const [owner, reader] = [await clientOf('ann', ['admin']), await clientOf('ann', ['read'])];
  const { tree_id } = await owner.createTree({ depth: 8 });
  await owner.appendLeaves(tree_id, [5n, 6n]);
  const { task_id } = await owner.submitMerkleTask({ tree_id, leaf_index: 1, metadata: { order: '17' } });
  await finish(task_id, { status: 'completed', provingMs: 1_500 });
  for (const [client, leafIndex] of [
    [owner, 1],
    [reader, undefined],
  ] as const) {
    const { priority: _priority, ...listed } = (await client.tasks({ tree_id, include: 'result' }))
      .tasks[0] as ListedTask;
    const task = await client.getTask(task_id);
    assert.deepEqual({ ...task, ...listed }, task);
    assert.deepEqual([listed.leaf_index, listed.proof, listed.proving_seconds], [leafIndex, task.proof, 1.5]);
  }
  assert.equal((await owner.tasks()).tasks[0]?.proof, undefined);
  const stranger = await clientOf('bob', ['admin']);
  await assert.rejects(stranger.tasks({ tree_id }), { code: 'tree_not_found' });
  await owner.deleteTree(tree_id);
  await assert.rejects(stranger.tasks({ tree_id }), { code: 'tree_not_found' });
});

test('a page with large results ends early, and loses no task', async (t) => {
  const { client, pg } = await setUp(t);
  await addFinishedTasks(pg, { to: 6 }, { public_signals: `decode(repeat('00', 4096 * 32), 'hex')` });
  const query = { include: 'result', circuit_id: 'merkle-8' } as const;
  assert.equal((await client.tasks(query)).tasks.length, 4);
  assert.equal(new Set(idsOf(await collect(client.allTasks(query)))).size, 6);
});
