/** Tests the tree routes of two gateways that share a real PostgreSQL database. */
import assert from 'node:assert/strict';
import { createCipheriv, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { after, before, beforeEach, describe, type TestContext, test } from 'node:test';
import { Client } from 'pg';
import { packElements, R, toBytesBE } from '../../src/common/index.ts';
import type { Gateway, GatewayOptions } from '../../src/gateway/index.ts';
import { TreeHasher, type TreeShape, zeroValueOf } from '../../src/prover/index.ts';
import { DataKey } from '../../src/store/encryption.ts';
import { newApiKey, type Scope, type Store } from '../../src/store/index.ts';
import { LookupIndex } from '../../src/store/trees/lookup-index.ts';
import { eventually, HOUR_MS, openTestStore } from '../store/support.ts';
import { fc } from '../support/fast-check.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { sampleTask } from '../support/store-samples.ts';
import { gatewayOn, type JsonResponse, parseRaw } from './support.ts';

interface CallOptions {
  readonly via?: Gateway;
  readonly key?: string;
  readonly idempotencyKey?: string;
}

const range = (count: number, first = 1): number[] => Array.from({ length: count }, (_, i) => first + i);
const lines = (leaves: readonly (number | bigint)[]): string => leaves.map((leaf) => `${leaf}\n`).join('');

function assertError({ status, json }: JsonResponse, expectedStatus: number, code: string, message = /./): void {
  assert.deepEqual([status, json.code], [expectedStatus, code], json.error);
  assert.match(json.error, message);
}

describe('stored trees', () => {
  let postgres: TestPostgres;
  let connectionString: string;
  let database: Client;
  let hasher: TreeHasher;
  let store: Store;
  let otherStore: Store;
  let first: Gateway;
  let second: Gateway;
  let owner: string;
  let ownerKey: string;

  const start = (on: Store, options: Partial<GatewayOptions> = {}) =>
    gatewayOn(on, {
      artifacts: on.artifacts,
      authentication: { mode: 'keys', keys: [], lookup: on.keys },
      ...options,
    });

  /**
   * Starts a gateway for one test. The gateway has its own store, so that the cleanup can wait for a running
   * maintenance step by closing that store.
   */
  async function extraGateway(t: TestContext, options: Partial<GatewayOptions>): Promise<Gateway> {
    const ownStore = await openTestStore({ connectionString });
    const gateway = await start(ownStore, options);
    t.after(() => gateway.close().then(() => ownStore.close()));
    return gateway;
  }

  async function createKey(name: string, scopes: Scope[] = ['read', 'trees', 'leaves']): Promise<string> {
    const { key, hash } = newApiKey();
    await store.keys.create({ name, hash, scopes }, { actor: 'test', requestId: 'test' });
    return key;
  }

  before(async () => {
    postgres = await startTestPostgres();
    connectionString = await postgres.createDatabase();
    database = new Client({ connectionString });
    await database.connect();
    hasher = await TreeHasher.create({ threads: 1 });
    store = await openTestStore({ connectionString });
    otherStore = await openTestStore({ connectionString });
    first = await start(store);
    second = await start(otherStore);
  });
  after(async () => {
    for (const resource of [first, second, hasher, store, otherStore]) await resource?.close();
    await database?.end();
    await postgres?.stop();
  });
  beforeEach(async () => {
    owner = randomUUID();
    ownerKey = await createKey(owner);
  });

  /**
   * Calls a tree route. A string body is sent as text. If the response is not JSON, the `json` field holds the text.
   */
  async function call(method: string, path: string, body?: unknown, options: CallOptions = {}): Promise<JsonResponse> {
    const { via = first, key = ownerKey, idempotencyKey } = options;
    const isText = typeof body === 'string';
    const response = await fetch(`${via.url}/api/v1/trees${path}`, {
      method,
      headers: {
        authorization: `Bearer ${key}`,
        ...(body !== undefined && { 'content-type': isText ? 'text/plain; charset=utf-8' : 'application/json' }),
        ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
      },
      body: isText ? body : JSON.stringify(body),
    });
    const { status, headers } = response;
    return {
      status,
      headers,
      json: await (headers.get('content-type')?.includes('json') ? response.json() : response.text()),
    };
  }
  async function ok(...request: Parameters<typeof call>) {
    const { status, json } = await call(...request);
    assert.ok(status < 300, `${status} ${json.error}`);
    return json;
  }
  const read = (path: string, options?: CallOptions) => ok('GET', path, undefined, options);
  const update = (leafIndex: number, leaf: number | bigint) => ({
    updates: [{ leaf_index: leafIndex, leaf: `${leaf}` }],
  });
  const sql = async (text: string, ...values: unknown[]) => (await database.query(text, values)).rows;

  /** Creates a tree with the leaves 1 to `count`, and returns its ID. */
  async function createTree(count = 0, fields: object = { name: 't' }): Promise<string> {
    const { tree_id: id } = await ok('POST', '', fields);
    if (count > 0) await ok('POST', `/${id}/leaves`, lines(range(count)));
    return id;
  }
  async function prune(versionsKept: number, versionRetentionMs = 0): Promise<void> {
    while (await store.trees.prune({ versionsKept, versionRetentionMs }));
  }
  async function pinTask(id: string, version: number) {
    const { task } = await store.tasks.insert(sampleTask(randomUUID(), { owner, tree: { id, version } }));
    return {
      id: task.id,
      finish: () => sql(`UPDATE tasks SET status = 'cancelled', completed_at = now() WHERE id = $1`, task.id),
    };
  }
  /** Sends the first part of a text/plain request that appends leaves to the tree named `t`. */
  function startUpload(framing: string, body: string, via = first) {
    const socket = connect(via.port, '127.0.0.1');
    socket.write(
      `POST /api/v1/trees/t/leaves HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer ${ownerKey}\r\nContent-Type: text/plain\r\nConnection: close\r\n${framing}\r\n\r\n${body}`,
    );
    return socket;
  }

  const shapes: Record<string, TreeShape> = {
    'a fixed tree': { kind: 'fixed', depth: 20, zeroValue: 0n },
    'a fixed tree with another zero value': { kind: 'fixed', depth: 12, zeroValue: 3n },
    'a lean tree': { kind: 'lean' },
  };
  for (const [title, shape] of Object.entries(shapes)) {
    test(`random changes to ${title} match the reference libraries at every retained version`, async () => {
      const zero = zeroValueOf(shape);
      const leaf = fc.oneof(fc.constant(zero), fc.bigInt(0n, 5n), fc.bigInt(0n, R - 1n));
      const step = fc.record({
        leaves: fc.constantFrom(1, 2, 31, 63, 64, 70).chain((n) => fc.array(leaf, { minLength: n, maxLength: n })),
        updates: fc.array(fc.tuple(fc.oneof(fc.nat(2), fc.nat()), leaf), { minLength: 1, maxLength: 6 }),
        type: fc.constantFrom('text', 'json', 'update', 'update'),
      });
      const property = fc.asyncProperty(
        fc.array(step, { minLength: 5, maxLength: 8 }),
        fc.nat(),
        async (steps, seed) => {
          const id = await createTree(0, shape.kind === 'lean' ? shape : { depth: shape.depth, zero_value: `${zero}` });
          const model = await ReferenceTree.create(shape);
          const history = [model.snapshot()];
          for (const { type, leaves, updates: picks } of steps) {
            const options = { via: history.length % 2 ? first : second };
            let tree: Record<string, unknown>;
            if (type === 'update' && model.size > 0) {
              const updates = picks.map(([at, value]) => ({ leaf_index: at % model.size, leaf: `${value}` }));
              model.update(picks.map(([at, value]) => ({ leafIndex: at % model.size, leaf: value })));
              tree = await ok('PATCH', `/${id}/leaves`, { updates }, options);
              assert.deepEqual((await read(`/${id}/versions/${tree.version}`)).updates, updates);
            } else {
              model.append(leaves);
              tree = await ok(
                'POST',
                `/${id}/leaves`,
                type === 'text' ? lines(leaves) : { leaves: leaves.map(String) },
                options,
              );
            }
            assert.deepEqual(
              [tree.version, tree.size, tree.depth, tree.root],
              [history.length, model.size, model.depth, `${model.root}`],
            );
            history.push(model.snapshot());
          }
          for (const kept of [history.length, 3, 1]) {
            await prune(kept);
            const { versions } = await read(`/${id}/versions`);
            assert.equal(versions.length, kept);
            for (const { version, root } of versions) {
              const past = history[version] as ReferenceTree;
              assert.equal(root, `${past.root}`);
              assert.equal(await read(`/${id}/leaves?version=${version}`), lines(past.leaves));
              for (const i of past.size === 0 ? [] : [seed % past.size, past.size - 1]) {
                const path = await read(`/${id}/path?leaf_index=${i}&version=${version}`, { via: second });
                const expected = past.path(i);
                assert.deepEqual(
                  [path.root, path.leaf, path.siblings, path.path_indices, path.index],
                  [root, `${expected.leaf}`, expected.siblings.map(String), expected.pathIndices, expected.index],
                );
              }
            }
          }
          for (const value of new Set([
            0n,
            1n,
            3n,
            ...steps.flatMap(({ updates }) => updates.map((pick) => pick[1])),
          ])) {
            const { json } = await call('POST', `/${id}/lookup`, { leaf: `${value}` });
            const index = value === zero ? -1 : model.leaves.indexOf(value);
            assert.equal(json.leaf_index ?? json.code, index < 0 ? 'leaf_not_found' : index);
          }
          const [stored] = await sql(
            `SELECT (count(*) - count(DISTINCT page_id))::int AS stale, sum(length(content))::int AS pages,
             (SELECT sum(256 + coalesce(length(updates), 0))::int FROM tree_versions WHERE tree_id = $1) AS versions,
             (SELECT coalesce(sum(length(entries)), 0)::int / 8 FROM tree_lookup WHERE tree_id = $1) AS entries
           FROM tree_pages WHERE tree_id = $1`,
            id,
          );
          assert.equal(stored.stale, 0);
          assert.equal(stored.entries, model.leaves.filter((value) => value !== zero).length);
          assert.equal((await read(`/${id}`)).storage_bytes, stored.pages + stored.versions + 8 * model.size);
        },
      );
      await fc.assert(property, { numRuns: 4, endOnFailure: true });
    });
  }

  test('tree names are unique, and the lists of trees, versions and leaves are paginated', async () => {
    const created = await call('POST', '', { name: 't', public_leaves: true });
    const { tree_id: id, kind, depth, version, public_leaves: isPublic } = created.json;
    assert.deepEqual([created.status, kind, depth, version, isPublic], [201, 'fixed', 20, 0, true]);
    assertError(await call('POST', '', { name: 't' }), 409, 'tree_name_taken');
    for (const body of [
      { name: id },
      { name: 'a/b' },
      { kind: 'lean', depth: 4 },
      { zero_value: `${R}` },
      { depth: 33 },
    ]) {
      assert.equal((await call('POST', '', body)).status, 400, JSON.stringify(body));
    }
    const ids = [id, await createTree(0, {}), await createTree(0, {})];
    const page = await read('?limit=2');
    const rest = await read(`?limit=1&cursor=${page.next_cursor}`);
    assert.deepEqual([...page.trees, ...rest.trees].map((tree) => tree.tree_id).sort(), ids.sort());
    assert.equal(rest.next_cursor, undefined);

    await ok('POST', '/t/leaves', '\ufeff1\r\n0x2\r\n 3');
    await ok('POST', `/${id.toUpperCase()}/leaves`, { leaves: ['4'] });
    await ok('PATCH', '/t/leaves', update(0, 0));
    const newer = await read('/t/versions?limit=2');
    const older = await read(`/t/versions?limit=2&cursor=${newer.next_cursor}`);
    assert.deepEqual(
      [...newer.versions, ...older.versions].map((entry) => entry.change),
      [
        { type: 'update', count: 1 },
        { type: 'append', start: 3, count: 1 },
        { type: 'append', start: 0, count: 3 },
        { type: 'create' },
      ],
    );
    assert.equal(older.next_cursor, undefined);
    const { json, headers } = await call('GET', '/t/leaves?version=1&start=1&count=9');
    assert.deepEqual([json, headers.get('x-tree-version'), headers.get('x-tree-size')], ['2\n3\n', '1', '3']);
    assertError(await call('GET', '/t/leaves?version=4'), 404, 'tree_version_not_found', /0 to 3/);
    assertError(await call('GET', '/t/path?version=1&leaf_index=3'), 400, 'invalid_leaf_index');
  });

  test('an invalid change leaves the tree unmodified, and the error gives the line or index but not the value', async () => {
    await createTree(3, { name: 't', depth: 2 });
    const cases: [string, unknown, number, string, RegExp][] = [
      ['POST', `1\n7777x\n${lines(range(100_000))}`, 400, 'invalid_leaf', /^line 2 /],
      ['POST', `${lines(range(30_000))}${R}`, 400, 'invalid_leaf', /^line 30001 /],
      ['POST', '1\n\n2\n', 400, 'invalid_leaf', /^line 2 /],
      ['POST', `${' '.repeat(200)}7777\n`, 400, 'invalid_leaf', /^line 1 /],
      ['POST', '1\n'.repeat(2 ** 18 + 1), 413, 'body_too_large', /262144/],
      ['POST', '1\n'.repeat(2 ** 18), 409, 'tree_full', /3 of at most 4/],
      ['POST', '', 400, 'invalid_leaves', /empty/],
      ['POST', undefined, 400, 'invalid_leaves', /empty/],
      ['POST', null, 400, 'invalid_request', /object/],
      ['POST', { leaves: [] }, 400, 'invalid_leaves', /^leaves /],
      ['POST', { leaves: ['1', 7777] }, 400, 'invalid_leaf', /^leaves\[1\] /],
      ['POST', { leaves: [...range(3_000), R].map(String) }, 400, 'invalid_leaf', /^leaves\[3000\] /],
      ['POST', { leaves: ['1'], expected_version: 0 }, 409, 'tree_version_conflict', /at version 1/],
      ['PATCH', { ...update(0, 5), expected_version: 2 }, 409, 'tree_version_conflict', /at version 1/],
      ['PATCH', update(0, R), 400, 'invalid_leaf', /^updates\[0\]\.leaf /],
      ['PATCH', { updates: [0, 7777].flatMap((i) => update(i, 5).updates) }, 400, 'invalid_leaf_index', /updates\[1\]/],
      ['PATCH', { updates: range(4_097).flatMap(() => update(0, 5).updates) }, 400, 'invalid_request', /4096/],
      ['PATCH', '1\n', 415, 'unsupported_media_type', /json/],
    ];
    for (const [method, body, status, code, message] of cases) {
      const response = await call(method, '/t/leaves', body);
      assertError(response, status, code, message);
      assert.doesNotMatch(response.json.error, /7777/);
    }
    assertError(await call('POST', '/t/leaves?expected_version=0', '4'), 409, 'tree_version_conflict');
    assertError(
      await call('POST', '/t/leaves?expected_version=0', { leaves: ['4'], expected_version: 1 }),
      400,
      'invalid_request',
    );
    const endless = startUpload('Content-Length: 1000000', '1'.repeat(200));
    assert.match(`${await once(endless, 'data')}`, /^HTTP\/1.1 400/);
    endless.destroy();
    await ok('POST', '/t/leaves?expected_version=1', '4');
    assert.equal(await read('/t/leaves'), lines(range(4)));
  });

  test('a change with expected_root applies only to a tree that has this root [mutant:expected-root-ignored]', async () => {
    await createTree(2);
    const changes = [
      (root: string) => call('POST', `/t/leaves?expected_root=${root}`, '7'),
      (root: string) => call('POST', `/t/leaves?expected_root=${root}`, { leaves: ['8'] }),
      (root: string) => call('POST', '/t/leaves', { leaves: ['9'], expected_root: root }),
      (root: string) => call('PATCH', '/t/leaves', { ...update(0, 5), expected_root: root }),
    ];
    for (const change of changes) {
      const { root, version } = await read('/t');
      assertError(await change('1'), 409, 'tree_version_conflict', /expected_root/);
      assertError(await change(`${R}`), 400, 'invalid_request', /^expected_root /);
      assert.equal((await change(`0x${BigInt(root).toString(16)}`)).json.version, version + 1);
    }
    assertError(
      await call('POST', '/t/leaves?expected_root=1', { leaves: ['4'], expected_root: '2' }),
      400,
      'invalid_request',
    );
    const { root } = await read('/t');
    const retry = (expected: string) =>
      call('POST', `/t/leaves?expected_root=${expected}`, '6', { idempotencyKey: 'k' });
    assert.deepEqual([(await retry(root)).status, (await retry(root)).status], [200, 200]);
    assert.equal((await retry('1')).json.code, 'idempotency_conflict');
  });

  test('leaf uploads do not lock the tree, and an interrupted upload changes nothing', async (t) => {
    await createTree();
    const admitted = t.mock.method(store.trees, 'idOf');
    const uploads = range(4).map((i) =>
      i % 2
        ? startUpload('Content-Length: 1000000', '8\n9\n')
        : startUpload('Transfer-Encoding: chunked', '4\r\n8\n9\n\r\n'),
    );
    await eventually(() => assert.equal(admitted.mock.callCount(), 4));
    await ok('POST', '/t/leaves', '1', { via: second });
    await Promise.all(uploads.map((socket) => readText(socket.end())));
    await eventually(() => ok('POST', '/t/leaves', '2'));
    assert.equal(await read('/t/leaves'), '1\n2\n');
  });

  test('a retried change is applied only once, even after the tree version that the change created is pruned', async () => {
    const onBoth = (method: string, path: string, body: unknown, idempotencyKey: string) =>
      Promise.all([first, second].map((via) => call(method, path, body, { via, idempotencyKey })));
    const requests = [
      ['POST', '', { name: 't' }, 'a'],
      ['POST', '/t/leaves?expected_version=0', '1\n2', 'b'],
      ['PATCH', '/t/leaves', update(0, 5), 'c'],
    ] as const;
    const identify = ({ json }: JsonResponse) => [json.tree_id, json.version, json.size, json.root];
    const originals: unknown[] = [];
    for (const [method, path, body, key] of requests) {
      const responses = await onBoth(method, path, body, key);
      assert.deepEqual(responses.map(({ headers }) => headers.get('x-cache')).sort(), ['HIT', 'MISS']);
      originals.push(responses.map(identify));
    }
    await ok('PATCH', '/t/leaves', update(0, 6));
    await prune(1);
    assertError(await call('GET', '/t/versions/2'), 404, 'tree_version_not_found');
    for (const [method, path, body, key] of requests)
      assert.deepEqual((await onBoth(method, path, body, key)).map(identify), originals.shift());
    assertError(await call('POST', '', { name: 'u' }, { idempotencyKey: 'a' }), 409, 'idempotency_conflict');
    assertError(await call('PATCH', '/t/leaves', update(1, 5), { idempotencyKey: 'c' }), 409, 'idempotency_conflict');
    assert.equal(await read('/t/leaves'), '6\n2\n');
    await sql(`UPDATE tree_versions SET pruned_at = pruned_at - interval '25 hours'`);
    await prune(1);
    assert.equal((await ok('PATCH', '/t/leaves', update(1, 5), { idempotencyKey: 'c' })).version, 4);
  });

  test('concurrent changes through two gateways are serialized', async () => {
    await createTree();
    const appendAll = (query: string) =>
      Promise.all(
        range(20).map((leaf) => call('POST', `/t/leaves${query}`, `${leaf}`, { via: leaf % 2 ? first : second })),
      );
    const leaves: bigint[] = [];
    for (const [i, { json }] of (await appendAll('')).entries()) leaves[json.version - 1] = BigInt(i + 1);
    assert.equal(await read('/t/leaves'), lines(leaves));
    assert.equal(
      (await read('/t')).root,
      `${(await ReferenceTree.create({ kind: 'fixed', depth: 20, zeroValue: 0n }, leaves)).root}`,
    );
    assert.deepEqual((await appendAll('?expected_version=20')).map(({ status }) => status).sort(), [
      200,
      ...range(19).fill(409),
    ]);
  });

  test("each route requires its scope and returns 404 for another owner's tree", async () => {
    const id = await createTree(1, { name: 't', kind: 'lean' });
    const other = { key: await createKey(randomUUID(), ['admin']) };
    const reader = { key: await createKey(owner, ['read']) };
    // The root of a lean tree with one leaf is that leaf.
    const roots = async (options?: CallOptions) => [
      (await read('/t', options)).root,
      (await read('', options)).trees[0].root,
      (await read('/t/versions', options)).versions[0].root,
    ];
    assert.deepEqual(await roots(), ['1', '1', '1']);
    assert.deepEqual(await roots(reader), [null, null, null]);
    assert.deepEqual((await read('', other)).trees, []);
    assertError(await call('POST', '', {}, reader), 403, 'forbidden');
    const routes: [Scope, string, string, unknown?][] = [
      ['read', 'GET', ''],
      ['read', 'GET', '/versions'],
      ['leaves', 'GET', '/versions/1'],
      ['leaves', 'GET', '/leaves'],
      ['leaves', 'GET', '/path?leaf_index=0'],
      ['leaves', 'POST', '/lookup', { leaf: '1' }],
      ['trees', 'POST', '/leaves', '2'],
      ['trees', 'PATCH', '/leaves', update(0, 3)],
      ['trees', 'DELETE', ''],
    ];
    for (const [scope, method, path, body] of routes) {
      for (const reference of [id, 't'])
        assertError(await call(method, `/${reference}${path}`, body, other), 404, 'tree_not_found');
      const remaining = (['submit', 'read', 'cancel', 'trees', 'leaves'] as const).filter((name) => name !== scope);
      assertError(await call(method, `/t${path}`, body, { key: await createKey(owner, remaining) }), 403, 'forbidden');
      await ok(method, `/t${path}`, body, { key: await createKey(owner, [scope]) });
    }
    const audit = await auditRows(connectionString, { target: id });
    assert.deepEqual(
      audit.map(({ action }) => action),
      ['tree.create', 'tree.append', 'tree.append', 'tree.update', 'tree.delete'],
    );
  });

  test('retention keeps recently replaced versions, the newest versions and the versions of unfinished tasks', async (t) => {
    const id = await createTree(100);
    for (const i of range(5)) await ok('PATCH', '/t/leaves', update(0, 200 + i));
    const opened = await store.trees.get(owner, id, 1);
    const task = await pinTask(id, 3);
    const assertOldest = async (version: number) => assert.equal((await read('/t')).oldest_version, version);
    await sql(
      `UPDATE tree_versions SET created_at = created_at - interval '2 hours' WHERE tree_id = $1 AND version <= 2`,
      id,
    );
    await prune(1, HOUR_MS);
    await assertOldest(2);
    await assert.rejects(store.trees.leaves(opened, 0, 1), { code: 'tree_version_not_found' });
    await prune(1);
    await assertOldest(3);
    assert.equal((await read('/t/path?leaf_index=0&version=3')).leaf, '202');
    await task.finish();
    await extraGateway(t, {
      maintenanceIntervalMs: 20,
      'server.task_input_retention': 0,
      treeLimits: { versionsKept: 2, versionRetentionMs: 0 },
    });
    await eventually(() => assertOldest(5));
    await eventually(async () =>
      assert.deepEqual(await sql('SELECT FROM task_inputs WHERE task_id = $1', task.id), []),
    );
  });

  test('concurrent requests for different trees cannot exceed the quota together [mutant:tree-bytes-unbounded] [mutant:trees-unbounded]', async (t) => {
    const via = await extraGateway(t, { treeLimits: { ownerTreesMax: 4, ownerBytesMax: 11_000 } });
    const codes = (responses: JsonResponse[]) => responses.map(({ json }) => json.code ?? 'ok').sort();
    const rejected = range(3).map(() => 'storage_quota_exceeded');
    const created = await Promise.all(range(7).map(() => call('POST', '', {}, { via })));
    assert.deepEqual(codes(created), ['ok', 'ok', 'ok', 'ok', ...rejected]);
    const ids: string[] = created.flatMap(({ json }) => json.tree_id ?? []);
    const append = (id: string | undefined) => call('POST', `/${id}/leaves`, lines(range(64)), { via });
    // Block the last statement of each append until all four appends wait for a lock.
    await database.query('BEGIN; LOCK tree_versions IN SHARE MODE');
    const appending = Promise.all(ids.map(append));
    const waiting =
      'SELECT FROM pg_locks JOIN pg_database d ON d.oid = database WHERE NOT granted AND datname = current_database()';
    await eventually(async () => assert.equal((await sql(waiting)).length, 4)).finally(() => sql('COMMIT'));
    const appended = await appending;
    assert.deepEqual(codes(appended), ['ok', ...rejected]);
    const winner = appended.findIndex(({ status }) => status === 200);
    await ok('DELETE', `/${ids[winner]}`);
    assert.equal((await append(ids[(winner + 1) % 4])).json.version, 1);
  });

  test("a tree with unfinished tasks cannot be deleted, and deletion removes the tree's data key, rows and task inputs", async (t) => {
    const id = await createTree(100);
    const task = await pinTask(id, 1);
    const unrelated = await pinTask(await createTree(1, { name: 'u' }), 1);
    await unrelated.finish();
    const opened = await otherStore.trees.get(owner, id);
    assertError(await call('DELETE', '/t'), 409, 'tree_in_use');
    await task.finish();
    // Add more rows than the DELETE request removes, so that periodic maintenance must remove the rest.
    await sql(`INSERT INTO tree_pages SELECT $1, 9, n, '' FROM generate_series(1, 20000) n`, id);
    await ok('DELETE', '/t');
    assert.deepEqual(await sql('SELECT FROM data_keys WHERE id = $1', id), []);
    assert.deepEqual(await sql('SELECT task_id FROM task_inputs WHERE task_id IN ($1, $2)', task.id, unrelated.id), [
      { task_id: unrelated.id },
    ]);
    assertError(await call('GET', `/${id}`, undefined, { via: second }), 404, 'tree_not_found');
    await assert.rejects(otherStore.trees.leaves(opened, 0, 1), { code: 'tree_version_not_found' });
    assert.notEqual(await createTree(), id);
    await extraGateway(t, { maintenanceIntervalMs: 20 });
    await eventually(async () => assert.deepEqual(await sql('SELECT FROM trees WHERE id = $1', id), []));
    for (const table of ['tree_pages', 'tree_lookup', 'tree_versions'])
      assert.deepEqual(await sql(`SELECT FROM ${table} WHERE tree_id = $1`, id), []);
    assert.equal(await read('/u/leaves'), '1\n');
  });

  const copyPage = (from: string) =>
    `UPDATE tree_pages p SET content = o.content FROM tree_pages o WHERE p.tree_id = $1 AND p.version = 2 AND o.tree_id = $1 AND length(o.content) = length(p.content) AND ${from}`;
  const damages = {
    'an altered page':
      'UPDATE tree_pages SET content = set_byte(content, 40, get_byte(content, 40) # 1) WHERE tree_id = $1',
    'a page from another position': copyPage('o.version = 2 AND o.page_id <> p.page_id'),
    'a page from another version': copyPage('o.version = 1 AND o.page_id = p.page_id'),
    'a missing page': 'DELETE FROM tree_pages WHERE tree_id = $1',
    'a root from another version':
      'UPDATE tree_versions SET root = (SELECT root FROM tree_versions WHERE tree_id = $1 AND version = 1) WHERE tree_id = $1',
    'an altered depth': 'UPDATE trees SET depth = 19 WHERE id = $1',
  };
  for (const [title, statement] of Object.entries(damages)) {
    test(`${title} is reported as data_corrupt, and the tree can still be deleted`, async () => {
      const id = await createTree(128);
      await ok('PATCH', '/t/leaves', { updates: [0, 64].flatMap((i) => update(i, 500).updates) });
      await sql(statement, id);
      assertError(await call('GET', '/t/path?leaf_index=0'), 500, 'data_corrupt');
      assertError(await call('GET', '/t/leaves'), 500, 'data_corrupt');
      assertError(await call('PATCH', '/t/leaves', update(1, 9)), 500, 'data_corrupt');
      await ok('DELETE', '/t');
    });
  }

  test('a tree with a damaged root is listed without its root, together with the other trees', async () => {
    const id = await createTree(2);
    const intact = await ok('POST', '', { name: 'intact' });
    await sql(damages['an altered depth'], id);
    const { trees } = await ok('GET', '');
    assert.deepEqual(Object.fromEntries(trees.map(({ name, root }: Record<string, unknown>) => [name, root])), {
      t: null,
      intact: intact.root,
    });
  });

  test('4,096 updates fit in one request, and an export that fails midway aborts the connection', async (t) => {
    await createTree(9_000);
    const leaves = range(9_000).map((leaf, i) => (i % 2 === 0 && i < 8_192 ? R - BigInt(leaf) : leaf));
    await ok('PATCH', '/t/leaves', {
      updates: range(4_096, 0).flatMap((i) => update(2 * i, leaves[2 * i] as bigint).updates),
    });
    assert.equal(await read('/t/leaves'), lines(leaves));
    assert.equal((await ok('POST', '/t/lookup', { leaf: `${leaves[8_190]}` })).leaf_index, 8_190);
    t.mock.method(store.trees, 'leaves').mock.mockImplementationOnce(() => Promise.reject(new Error('injected')), 2);
    await assert.rejects(call('GET', '/t/leaves'), TypeError);
  });

  test('LookupIndex stores CBC-MAC tags, searches across segments and returns the first match that the caller confirms', async () => {
    const tree = await store.trees.get(owner, await createTree());
    const key = new DataKey(new Uint8Array(32));
    const index = new LookupIndex((text, values = []) => sql(text, ...values), key, tree);
    const [leaf, boundary] = [R - 1n, 2 ** 24 - 2 ** 17];
    await index.append(boundary - 2, packElements([5n, leaf, 6n, leaf]));
    const find = (value: bigint) => index.find(value, async () => true);
    assert.equal(await find(leaf), boundary - 1);
    assert.equal(await index.find(leaf, async (i) => i >= boundary), boundary + 1);
    await index.update(
      [
        { leafIndex: boundary, leaf },
        { leafIndex: boundary - 1, leaf: 0n },
      ],
      [6n, leaf],
    );
    assert.deepEqual([await find(leaf), await find(5n), await find(6n)], [boundary, boundary - 2, undefined]);
    const tag = createCipheriv('aes-256-cbc', key.mac('tree lookup'), Buffer.alloc(16))
      .update(toBytesBE(leaf))
      .subarray(16, 21);
    assert.equal(
      (await sql('SELECT FROM tree_lookup WHERE tree_id = $1 AND position($2 IN entries) = 1', tree.id, tag)).length,
      1,
    );
  });

  test('a text/plain append may take longer than the read timeout, but gets 408 after the upload timeout', async (t) => {
    await createTree();
    const generous = await extraGateway(t, {
      'server.read_timeout': 300,
      uploadIdleMs: HOUR_MS,
      treeLimits: { uploadTimeoutMs: HOUR_MS },
    });
    // On a busy machine the read timeout can expire before the gateway admits the upload, so the attempt is repeated.
    await eventually(async () => {
      const upload = startUpload('Content-Length: 4', '1\n', generous);
      const response = readText(upload).catch(String);
      // The timeout of a later request shows that the upload's read timeout has also expired.
      const later = connect(generous.port, '127.0.0.1');
      later.write('GET /');
      assert.match(await readText(later), /^HTTP\/1.1 408/);
      upload.write('2\n');
      assert.equal(parseRaw(await response).status, 200);
    });
    const strict = await extraGateway(t, { 'server.read_timeout': 200, treeLimits: { uploadTimeoutMs: 500 } });
    assertError(parseRaw(await readText(startUpload('Content-Length: 4', '3\n', strict))), 408, 'request_timeout');
    assert.equal(await read('/t/leaves'), '1\n2\n');
  });
});
