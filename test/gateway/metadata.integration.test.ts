/** Tests task metadata with PostgreSQL. notifications.integration.test.ts covers its delivery in events. */
import assert from 'node:assert/strict';
import { after, type TestContext, test } from 'node:test';
import { type Batch, type Client, createClient, type Metadata } from '../../src/client/index.ts';
import { readyFromStart } from '../../src/store/index.ts';
import { openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { execute, startTestPostgres } from '../support/postgres.ts';
import { failed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { gatewayOn, get, submit } from './support.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

const TREE = { leaves: ['11', '22'] };
const TASK = { ...TREE, leaf_index: 1 };
const BATCH = { ...TREE, leaf_indices: [0, 1] };

async function setUp(t: TestContext) {
  const connectionString = await postgres.createDatabase();
  const store = await openTestStore({ connectionString });
  const gateway = await gatewayOn(store);
  t.after(() => gateway.close().then(() => store.close()));
  const sql = (text: string) => execute(connectionString, text);
  const fail = async (...ids: string[]): Promise<void> => {
    const cluster = await store.scheduling.claimCluster('cluster');
    const rows = ids.map((id, i) => failed(id, cluster.cursor + 1 + i));
    assert.ok(await store.scheduling.project(cluster, cluster.cursor, cluster.cursor + ids.length, rows));
  };
  return { store, sql, fail, url: gateway.url, client: createClient({ url: gateway.url }) };
}

/** Follows the cursors of a filtered list, and returns the IDs on each page. */
async function pagesOf(client: Client, list: 'tasks' | 'submissions', query: object): Promise<string[][]> {
  const pages: string[][] = [];
  let cursor: string | undefined;
  do {
    const page = await client[list]({ ...query, cursor });
    pages.push(('tasks' in page ? page.tasks : page.submissions).map(({ task_id }) => task_id));
    cursor = page.next_cursor;
  } while (cursor !== undefined);
  return pages;
}

test('status and lists return the metadata of tasks, batches, items and resubmissions, but the scheduler does not read it', async (t) => {
  const { client, store, fail } = await setUp(t);
  const metadata = { order: '17', constructor: 'Zoë 👩‍💻 "\\ &=%', 'a.b': '' };
  const task = await client.submitMerkleTask({ ...TASK, metadata });
  const batch = await client.submitMerkleBatch({ ...BATCH, metadata });
  const plain = await client.submitMerkleTask(TASK);
  const items = (await client.tasks({ batch_id: batch.task_id })).tasks;
  await fail(task.task_id);
  const copy = await client.resubmitTask(task.task_id);
  for (const { task_id } of [task, batch, copy, ...items])
    assert.deepEqual((await client.getTask<Batch>(task_id)).metadata, metadata);
  assert.equal('metadata' in (await client.getTask(plain.task_id)), false);

  const entries = (list: readonly { task_id: string; metadata?: Metadata }[]) =>
    list.map((entry) => [entry.task_id, entry.metadata]);
  const expected = (...list: { task_id: string }[]) => list.map(({ task_id }) => [task_id, metadata]);
  assert.deepEqual(entries((await client.tasks({ metadata })).tasks), expected(copy, ...items.toReversed(), task));
  assert.deepEqual(entries((await client.submissions({ metadata })).submissions), expected(copy, batch, task));
  const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'anonymous' }), 10);
  assert.equal(ready.length, 4);
  assert.doesNotMatch(JSON.stringify(ready), /Zoë/);
});

test('metadata is part of deduplication and of idempotency, whatever the order of its keys [mutant:metadata-not-hashed]', async (t) => {
  const { url } = await setUp(t);
  for (const [key, body] of Object.entries({ task: TASK, batch: BATCH })) {
    const send = async (metadata: object | undefined, headers = {}) => {
      const { status, json } = await submit(url, { ...body, metadata }, headers);
      return [status, json.task_id ?? json.code];
    };
    const [, plain] = await send(undefined);
    assert.deepEqual(await send({}), [200, plain]);
    const [status, first] = await send({ a: '1', b: '2' }, { 'idempotency-key': key });
    assert.equal(status, 202);
    const [, unkeyed] = await send({ a: '1', b: '2' });
    assert.deepEqual(await send({ b: '2', a: '1' }), [200, unkeyed]);
    assert.deepEqual(await send({ b: '2', a: '1' }, { 'idempotency-key': key }), [200, first]);
    for (const other of [{ a: '2', b: '1' }, undefined])
      assert.deepEqual(await send(other, { 'idempotency-key': key }), [409, 'idempotency_conflict']);
    assert.equal((await send({ a: '2', b: '1' }))[0], 202);
  }
});

test('invalid metadata is rejected with its field and without its value, in a body and in a filter', async (t) => {
  const { url, sql } = await setUp(t);
  const pairs = (count: number, value: string) =>
    Object.fromEntries(Array.from({ length: count }, (_, i) => [String(i).padStart(64, 'k'), value]));
  const values = ['\0', '\ud800', '\u001b[2J', '\u009b', '\n', '\u202e', 'é'.repeat(126)].map((text) => `value${text}`);
  const cases: [unknown, string | undefined][] = [
    ...[...values, 17, null, {}].map((a): [unknown, string] => [{ a }, 'metadata.a']),
    ...['', 'a=b', '\u001b', 'k'.repeat(65)].map((key): [unknown, string] => [{ [key]: 5 }, 'metadata']),
    ...[pairs(17, ''), ['a'], 'a'].map((metadata): [unknown, string] => [metadata, 'metadata']),
    [JSON.parse('{"__proto__":"a"}'), undefined],
  ];
  for (const [metadata, field] of cases) {
    const { status, json } = await submit(url, { ...TASK, metadata });
    assert.deepEqual([status, json.code, json.field], [400, 'invalid_request', field], JSON.stringify(metadata));
    assert.doesNotMatch(json.error, /value|\p{C}/u);
  }
  assert.deepEqual(await sql('SELECT FROM tasks'), []);
  assert.equal((await submit(url, { ...TASK, metadata: pairs(16, 'é'.repeat(128)) })).status, 202);

  for (const list of ['tasks', 'submissions']) {
    for (const query of [
      'metadata=a',
      'metadata.=a',
      'metadata.a=%00',
      'metadata.a=1&metadata.a=2',
      'metadata.a=1&b=2',
    ])
      assert.equal((await get(url, `/api/v1/${list}?${query}`)).status, 400, query);
    assert.deepEqual((await get(url, `/api/v1/${list}?metadata.__proto__=a`)).json[list], []);
  }
});

test("a filter combines with the other filters and with paging, and finds only the caller's tasks", async (t) => {
  const { client, store, fail } = await setUp(t);
  const add = async (metadata: Metadata) => (await client.submitMerkleTask({ ...TASK, metadata })).task_id;
  const first = await add({ shop: 'a', order: '1' });
  await add({ shop: 'b', order: '2' });
  const batch = (await client.submitMerkleBatch({ ...BATCH, metadata: { shop: 'a', order: '2' } })).task_id;
  await store.tasks.insert(sampleTask('other', { owner: 'bob', metadata: { shop: 'a' } }));
  const last = await add({ shop: 'a', order: '3' });
  await fail(first);
  const [items = []] = await pagesOf(client, 'tasks', { batch_id: batch });
  const metadata = { shop: 'a' };
  for (const [list, query, pages] of [
    [
      'tasks',
      { metadata, limit: 2 },
      [
        [last, items[1]],
        [items[0], first],
      ],
    ],
    ['tasks', { metadata, status: 'failed' }, [[first]]],
    ['tasks', { metadata, batch_id: batch }, [items]],
    ['tasks', { metadata: { shop: 'b' }, batch_id: batch }, [[]]],
    ['submissions', { metadata, limit: 1 }, [[last], [batch], [first]]],
    ['submissions', { metadata, status: 'unfinished' }, [[last, batch]]],
    ['submissions', { metadata, circuit_id: 'merkle-10' }, [[]]],
    ['submissions', { metadata: { order: '2', shop: 'a' } }, [[batch]]],
    ['submissions', { metadata: { order: '3', shop: 'b' } }, [[]]],
  ] as const)
    assert.deepEqual(await pagesOf(client, list, query), pages, `${list} ${JSON.stringify(query)}`);
});

test('a search continues past the first 1,000 tasks of a pair', async (t) => {
  const { client, store, fail } = await setUp(t);
  const { task_id: old } = await client.submitMerkleTask({ ...TASK, metadata: { shop: 'a', order: '17' } });
  await fail(old);
  for (const name of ['first', 'second']) {
    const batch = sampleBatch(name, Array(600).fill(1));
    await store.batches.insertBatch({ ...batch, owner: 'anonymous', metadata: { shop: 'a' } });
  }
  const metadata = { shop: 'a' };
  assert.deepEqual(await pagesOf(client, 'tasks', { metadata, status: 'failed' }), [[old]]);
  assert.deepEqual(await pagesOf(client, 'tasks', { metadata: { ...metadata, order: '17' } }), [[old]]);
  assert.deepEqual(await pagesOf(client, 'submissions', { metadata, status: 'failed' }), [[old]]);
  const all = (await pagesOf(client, 'tasks', { metadata, limit: 100 })).flat();
  assert.deepEqual([all.length, new Set(all).size], [1_201, 1_201]);
});

test('metadata counts against the storage quota for each item and event, until they are deleted', async (t) => {
  const { client, store, sql, fail } = await setUp(t);
  const stored = () => store.owners.storedBytes('anonymous');
  const growth = async (metadata?: Metadata) => {
    const before = await stored();
    const { task_id } = await client.submitMerkleBatch({ ...BATCH, metadata });
    const submitted = (await stored()) - before;
    await fail(...(await client.tasks({ batch_id: task_id })).tasks.map((item) => item.task_id));
    await client.deleteTask(task_id);
    return { submitted, deleted: (await stored()) - before };
  };
  const [plain, tagged] = [await growth(), await growth({ a: 'é'.repeat(100) })];
  assert.equal(tagged.submitted - plain.submitted, 2 * (320 + 201));
  // The events of two items and of the batch remain.
  assert.equal(tagged.deleted - plain.deleted, 3 * ('{"a": ""}'.length + 200));
  assert.deepEqual(await sql('SELECT FROM metadata_index'), []);
});

test('the CLI filters by metadata and shows it', async (t) => {
  const { client, url } = await setUp(t);
  const { task_id } = await client.submitMerkleTask({ ...TASK, metadata: { shop: 'a=b', order: '17' } });
  await client.submitMerkleTask({ ...TASK, metadata: { order: '17' } });
  const [list, shown, malformed] = await Promise.all([
    zkraft(['tasks', 'ls', '--metadata', 'order=17', '--metadata', 'shop=a=b', '--url', url]),
    zkraft(['tasks', 'show', task_id, '--url', url]),
    zkraft(['tasks', 'ls', '--metadata', 'order', '--url', url]),
  ]);
  assert.match(list.stdout, new RegExp(`^TASK .* METADATA\n${task_id} .* shop=a=b, order=17\n$`));
  assert.match(shown.stdout, /^Metadata +shop=a=b, order=17$/m);
  assert.match(malformed.stderr, /each --metadata must be KEY=VALUE/);
});
