/** Tests the tree routes of two gateways that share a real PostgreSQL database. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { after, before, beforeEach, describe, type TestContext, test } from 'node:test';
import { Client } from 'pg';
import * as poseidon from 'poseidon-lite';
import { R, type Scope } from '../../src/common/index.ts';
import type { Gateway, GatewayOptions } from '../../src/gateway/index.ts';
import { TreeHasher, type TreeShape, zeroValueOf } from '../../src/prover/internal.ts';
import type { Store } from '../../src/store/index.ts';
import { createApiKey, eventually, HOUR_MS, openTestStore } from '../store/support.ts';
import { fc } from '../support/fast-check.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { scaled } from '../support/scale.ts';
import { SparseOracle } from '../support/sparse-oracles.ts';
import { sampleTask } from '../support/store-samples.ts';
import { assertError, gatewayOn, type JsonResponse, parseRaw } from './support.ts';

interface CallOptions {
  readonly via?: Gateway;
  readonly key?: string;
  readonly idempotencyKey?: string;
}

const range = (count: number, first = 1): number[] => Array.from({ length: count }, (_, i) => first + i);
const lines = (leaves: readonly (number | bigint)[]): string => leaves.map((leaf) => `${leaf}\n`).join('');

const RECORD_BYTES = '(SELECT coalesce(sum(length(content)), 0)::int FROM tree_departures WHERE tree_id = $1)';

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

  const createKey = (name: string, scopes: Scope[] = ['read', 'trees', 'leaves']) => createApiKey(store, name, scopes);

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
  const entry = (key: number | bigint | string, value: number | bigint = 1) => ({ key: `${key}`, value: `${value}` });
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
    const { task } = await store.tasks.insert(sampleTask(randomUUID(), { owner, trees: [{ id, version }] }));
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
    test(`random changes and rollbacks of ${title} match the reference libraries at every retained version [mutant:rollback-keeps-later-pages]`, async () => {
      const zero = zeroValueOf(shape);
      const leaf = fc.oneof(fc.constant(zero), fc.bigInt(0n, 5n), fc.bigInt(0n, R - 1n));
      const step = fc.record({
        leaves: fc.constantFrom(1, 2, 31, 63, 64, 70).chain((n) => fc.array(leaf, { minLength: n, maxLength: n })),
        updates: fc.array(fc.tuple(fc.oneof(fc.nat(2), fc.nat()), leaf), { minLength: 1, maxLength: 6 }),
        type: fc.constantFrom('text', 'json', 'update', 'update', 'rollback', 'rollback', 'cursor'),
        pick: fc.nat(),
        cursor: fc.option(fc.string({ unit: 'binary' }), { nil: undefined, freq: 2 }),
        versionsKept: fc.option(fc.integer({ min: 1, max: 4 }), { freq: 2 }),
      });
      const steps = fc.array(step, { minLength: scaled(10, 30), maxLength: scaled(12, 50) });
      const property = fc.asyncProperty(steps, async (steps) => {
        const id = await createTree(0, shape.kind === 'lean' ? shape : { depth: shape.depth, zero_value: `${zero}` });
        const history = [{ model: await ReferenceTree.create(shape), cursor: null as string | null, sequence: 0 }];
        const at = (version: number) => history.at(version) as (typeof history)[number];
        const everWritten = new Set([0n, zero]);
        let oldest = 0;

        async function checkVersion(version: number, pick: number): Promise<void> {
          const { model } = at(version);
          assert.equal(await read(`/${id}/leaves?version=${version}`), lines(model.leaves));
          // A root selects the newest version that has it.
          const newest = history.findLastIndex((past) => past.model.root === model.root);
          for (const [query, selected] of Object.entries({
            [`version=${version}`]: version,
            [`root=${model.root}`]: newest,
          })) {
            const { model: past } = at(selected);
            if (past.size === 0) continue;
            const path = await read(`/${id}/path?leaf_index=${pick % past.size}&${query}`, { via: second });
            const { root, leaf, siblings, pathIndices, index } = past.path(pick % past.size);
            assert.deepEqual(
              [path.version, path.root, path.leaf, path.siblings, path.path_indices, path.index],
              [selected, `${root}`, `${leaf}`, siblings.map(String), pathIndices, index],
            );
          }
          const lookUp = (values: bigint[]) =>
            store.trees.paths(
              owner,
              id,
              { version },
              values.map((leaf) => ({ leaf, field: 'leaf' })),
              hasher,
            );
          const present = model.leaves.filter((value) => value !== zero);
          assert.deepEqual(
            (await lookUp(present)).paths,
            present.map((value) => model.path(model.leaves.indexOf(value))),
          );
          const absent = [...everWritten].filter((value) => !present.includes(value));
          for (const value of new Set([...absent.slice(0, 3), ...absent.slice(-3), absent[pick % absent.length]])) {
            assertError(await call('POST', `/${id}/lookup`, { leaf: `${value}`, version }), 404, 'leaf_not_found');
          }
        }
        async function checkRetained(pick: number): Promise<void> {
          const { versions } = await read(`/${id}/versions?limit=100`);
          assert.deepEqual(
            versions
              .map(({ root, size, cursor, sequence }: Record<string, unknown>) => [root, size, cursor, sequence])
              .reverse(),
            history.slice(oldest).map(({ model, cursor, sequence }) => [`${model.root}`, model.size, cursor, sequence]),
          );
          for (const { version } of versions) await checkVersion(version, pick);
        }

        for (const [i, { type, leaves, updates: picks, pick, versionsKept, ...given }] of steps.entries()) {
          const toVersion = oldest + (pick % (history.length - oldest));
          const base = at(type === 'rollback' ? toVersion : -1);
          const model = base.model.snapshot();
          const cursor = type === 'cursor' ? `step ${i}` : given.cursor;
          const send = (method: string, path: string, body: object | string) => {
            const fields = { resulting_root: `${model.root}`, ...(cursor !== undefined && { cursor }) };
            const consent = { allow_duplicates: true, restore_members: true, reuse_positions: true };
            const query = Object.keys(consent)
              .map((field) => `${field}=true`)
              .join('&');
            const options = { via: i % 2 ? first : second };
            if (typeof body === 'object')
              return ok(method, `/${id}/${path}`, { ...body, ...fields, ...consent }, options);
            return ok(method, `/${id}/${path}?${query}&${new URLSearchParams(fields)}`, body, options);
          };
          let written: bigint[] = [];
          let tree: Record<string, unknown>;
          if (type === 'rollback') {
            tree = await send('POST', 'rollback', { to_version: toVersion, restore_members: true });
          } else if (type === 'cursor') {
            tree = await (pick % 2 ? send('POST', 'leaves', { leaves: [] }) : send('PATCH', 'leaves', { updates: [] }));
          } else if (type === 'update' && model.size > 0) {
            written = picks.map(([, value]) => value);
            const updates = picks.map(([index, value]) => ({ leaf_index: index % model.size, leaf: `${value}` }));
            model.update(picks.map(([index, value]) => ({ leafIndex: index % model.size, leaf: value })));
            tree = await send('PATCH', 'leaves', { updates });
            assert.deepEqual((await read(`/${id}/versions/${tree.version}`)).updates, updates);
          } else {
            written = leaves;
            model.append(leaves);
            tree = await send('POST', 'leaves', type === 'text' ? lines(leaves) : { leaves: leaves.map(String) });
          }
          for (const value of written) everWritten.add(value);
          history.push({ model, cursor: cursor ?? base.cursor, sequence: base.sequence + written.length });
          assert.deepEqual(
            [tree.version, tree.size, tree.depth, tree.root, tree.cursor],
            [i + 1, model.size, model.depth, `${model.root}`, at(-1).cursor],
          );
          assert.equal(tree.storage_bytes, (await read(`/${id}`)).storage_bytes);
          if (versionsKept === null || i % 3 !== 2) continue;
          await checkRetained(pick);
          await prune(versionsKept);
          oldest = Math.max(oldest, history.length - versionsKept);
        }
        // Every run ends with a rollback whose target is then pruned.
        await ok('POST', `/${id}/rollback`, { to_version: oldest, restore_members: true });
        history.push(at(oldest));
        await checkRetained(0);
        await prune(1);
        oldest = history.length - 1;
        await checkRetained(1);

        // What remains is what a new tree with the same leaves stores, and the quota counts exactly that.
        const { model } = at(-1);
        const [stored] = await sql(
          `SELECT count(*) FILTER (WHERE page_id BETWEEN 0 AND 16777215)::int AS leaf_pages,
             (count(*) - count(DISTINCT page_id) FILTER (WHERE content <> ''))::int AS stale,
             coalesce(sum(length(content) / 6) FILTER (WHERE page_id < 0), 0)::int AS entries,
             coalesce(sum(length(content)), 0)::int
               + (SELECT sum(256 + coalesce(length(cursor), 0))::int FROM tree_versions WHERE tree_id = $1)
               + ${RECORD_BYTES} AS bytes
           FROM tree_pages WHERE tree_id = $1`,
          id,
        );
        assert.deepEqual(stored, {
          leaf_pages: Math.ceil(model.size / 64),
          stale: 0,
          entries: new Set(model.leaves.flatMap((value, i) => (value === zero ? [] : `${i >> 6} ${value}`))).size,
          bytes: (await read(`/${id}`)).storage_bytes,
        });
      });
      await fc.assert(property, { numRuns: scaled(3, 15), endOnFailure: true });
    });
  }

  test('random insertions, updates, deletions and rollbacks of a sparse tree match both reference libraries at every retained version', async () => {
    // A key is small, so that changes meet it again; or shares a long prefix with a small key; or is random.
    const small = fc.bigInt(0n, 7n);
    const key = fc.oneof(
      small,
      fc.tuple(small, fc.bigInt(3n, 18n)).map(([low, bit]) => low + (1n << bit)),
      fc.bigInt(0n, R - 1n),
    );
    const step = fc.record({
      edits: fc.uniqueArray(fc.tuple(key, fc.option(fc.oneof(fc.constant(0n), fc.bigInt(0n, R - 1n)), { freq: 3 })), {
        selector: ([key]) => key,
        maxLength: scaled(12, 40),
        size: 'max',
      }),
      type: fc.constantFrom('change', 'change', 'change', 'thin', 'rollback'),
      pick: fc.nat(),
    });
    const steps = fc.array(step, { minLength: scaled(7, 20), maxLength: scaled(8, 30) });
    const property = fc.asyncProperty(fc.constantFrom(20, 64, 254), steps, async (depth, steps) => {
      const id = await createTree(0, { kind: 'sparse', depth });
      const history = [await SparseOracle.empty(depth)];
      const at = (version: number) => history.at(version) as SparseOracle;
      const named = new Set([0n]);
      let oldest = 0;

      async function checkVersion(version: number, pick: number): Promise<void> {
        const model = at(version);
        const exported = model.entries.map(({ key, value }) => `${key},${value}\n`);
        assert.equal(await read(`/${id}/entries?version=${version}`), exported.join(''));
        const newest = history.findLastIndex(({ root }) => root === model.root);
        const sample = [...named].filter((_, i) => i === 0 || (i + pick) % Math.ceil(named.size / scaled(5, 20)) === 0);
        for (const [i, key] of sample.entries()) {
          const selector = i % 2 ? { root: `${model.root}` } : { version };
          const { request_id: _, ...path } = await ok(
            'POST',
            `/${id}/lookup`,
            { key: `${key}`, ...selector },
            { via: second },
          );
          const { exists, value, siblings, oldKey, oldValue, isOld0 } = await model.path(key);
          assert.deepEqual(path, {
            ...{ success: true, tree_id: id, kind: 'sparse', version: i % 2 ? newest : version, root: `${model.root}` },
            ...{ ...entry(key, value), exists, siblings: siblings.map(String), fnc: exists ? 0 : 1 },
            ...{ old_key: `${oldKey}`, old_value: `${oldValue}`, is_old0: isOld0 ? 1 : 0 },
          });
        }
      }

      // Every run begins with the empty tree, and with one entry whose key and value are 0.
      for (const [i, { edits, type, pick }] of [
        { edits: [[0n, 0n] as const], type: 'change', pick: 0 },
        ...steps,
      ].entries()) {
        let tree: Record<string, unknown>;
        if (type === 'rollback') {
          const toVersion = oldest + (pick % (history.length - oldest));
          tree = await ok('POST', `/${id}/rollback`, { to_version: toVersion, restore_members: true });
          history.push(at(toVersion));
        } else {
          const set = type === 'thin' ? [] : edits.flatMap(([key, value]) => (value === null ? [] : { key, value }));
          const deleted =
            type === 'thin'
              ? at(-1)
                  .entries.filter((_, k) => k % 8 >= pick % 4)
                  .map(({ key }) => key)
              : edits.flatMap(([key, value]) => (value === null ? key : []));
          const body = { set: set.map(({ key, value }) => entry(key, value)), delete: deleted.map(String) };
          const response = await call('PATCH', `/${id}/entries`, { ...body, cursor: `${i}`, restore_members: true });
          const changing = at(-1).change({ set, delete: deleted });
          if (response.json.code === 'key_collision') {
            await assert.rejects(changing);
            continue;
          }
          tree = response.json;
          history.push(await changing);
          for (const [key] of edits) named.add(key);
          const stored = await read(`/${id}/versions/${tree.version}`);
          const change = { type: 'entries', count: set.length + deleted.length };
          assert.deepEqual([stored.change, stored.set, stored.delete], [change, body.set, body.delete]);
        }
        assert.deepEqual([tree.version, tree.size, tree.root], [history.length - 1, at(-1).size, `${at(-1).root}`]);
        if (i % 4 !== 3 && i < steps.length) continue;
        for (let version = oldest; version < history.length; version++) await checkVersion(version, pick);
        await prune(3);
        oldest = Math.max(0, history.length - 3);
      }
      await checkVersion(oldest, 0);
    });
    await fc.assert(property, { numRuns: scaled(3, 15), endOnFailure: true });
  });

  test('bad entries and routes for the other kind of tree change nothing, and no error quotes a key', async () => {
    const KEY = 987_654_321n;
    const twin = (bit: bigint) => KEY + (1n << bit);
    const tree = await ok('POST', '', { kind: 'sparse' });
    assert.deepEqual([tree.kind, tree.depth, tree.root], ['sparse', 64, '0']);
    await createTree(0, { name: 's', kind: 'sparse', depth: 64 });
    await ok('PATCH', '/s/entries', { set: [entry(KEY)] });
    await createTree(1);
    const many = range(2_049).map(String);
    const transitions = /no transition proofs; use a fixed tree/;
    const cases: [string, unknown, string, string, RegExp?][] = [
      [
        'PATCH /s/entries',
        { set: [entry(KEY), entry(`0x${KEY.toString(16)}`)] },
        'invalid_entry',
        'set[1].key',
        /set\[0\]/,
      ],
      ['PATCH /s/entries', { set: [entry(KEY)], delete: [`${KEY}`] }, 'invalid_entry', 'delete[0]'],
      ['PATCH /s/entries', { delete: ['5', '5'] }, 'invalid_entry', 'delete[1]'],
      [
        'PATCH /s/entries',
        { set: [entry(2), entry(twin(63n))] },
        'key_collision',
        'set[1].key',
        /^set\[1\]\.key .* low 63 bits/,
      ],
      ['PATCH /s/entries', { set: [entry(2), entry(2n + 2n ** 63n)] }, 'key_collision', 'set[1].key'],
      [`PATCH /${tree.tree_id}/entries`, { set: [entry(twin(63n))] }, 'key_collision', 'set[0].key', /at least 65/],
      ['PATCH /s/entries', { set: [entry(R + KEY)] }, 'invalid_entry', 'set[0].key'],
      ['PATCH /s/entries', { set: [entry(`${KEY}x`)] }, 'invalid_entry', 'set[0].key'],
      ['PATCH /s/entries', { set: [entry(KEY, R)] }, 'invalid_entry', 'set[0].value'],
      ['PATCH /s/entries', { delete: [`${R}`] }, 'invalid_entry', 'delete[0]'],
      [
        'PATCH /s/entries',
        { set: many.map((key) => entry(key)), delete: many },
        'invalid_request',
        'set',
        /at most 4096/,
      ],
      ['PATCH /s/entries', {}, 'invalid_request', 'set', /or a cursor/],
      ['PATCH /s/entries', { set: [entry(2)], resulting_root: '1' }, 'tree_root_mismatch', 'resulting_root'],
      ['PATCH /s/entries', { set: [entry(2)], expected_root: '0' }, 'tree_version_conflict', 'expected_root'],
      ['POST /s/lookup', { key: `${R}` }, 'invalid_entry', 'key'],
      ['POST /s/lookup', { key: '1', leaf: '1' }, 'invalid_request', 'leaf'],
      ['POST /s/lookup', {}, 'invalid_request', 'leaf'],
      ['POST /s/lookup', { leaf: `${KEY}` }, 'wrong_tree_kind', 'leaf', /lookup/],
      ['GET /s/path?leaf_index=0', undefined, 'wrong_tree_kind', 'leaf_index', /lookup/],
      ['GET /s/leaves', undefined, 'wrong_tree_kind', 'tree', /\/entries/],
      ['POST /s/leaves', '1\n', 'wrong_tree_kind', 'tree', /\/entries/],
      ['PATCH /s/leaves', update(0, 0), 'wrong_tree_kind', 'tree', /\/entries/],
      ['PATCH /s', { circuit_versions: ['0'.repeat(64)] }, 'wrong_tree_kind', 'circuit_versions', transitions],
      ['POST ', { kind: 'sparse', prove_transitions: true }, 'wrong_tree_kind', 'prove_transitions', transitions],
      ['POST ', { kind: 'sparse', zero_value: '1' }, 'invalid_request', 'zero_value'],
      ...[1, 255].map((depth): (typeof cases)[0] => [
        'POST ',
        { kind: 'sparse', depth },
        'invalid_depth',
        'depth',
        /254/,
      ]),
      ['POST ', { depth: 33 }, 'invalid_depth', 'depth', /32/],
      ['PATCH /t/entries', { set: [entry(KEY)] }, 'wrong_tree_kind', 'tree', /\/leaves/],
      ['GET /t/entries', undefined, 'wrong_tree_kind', 'tree', /\/leaves/],
      ['POST /t/lookup', { key: `${KEY}` }, 'wrong_tree_kind', 'key', /\/path/],
    ];
    const { trees } = await read('');
    for (const [route, body, code, field, message = /./] of cases) {
      const { json } = await call(...(route.split(' ') as [string, string]), body);
      assert.deepEqual([json.code, json.field], [code, field], `${route}: ${json.error}`);
      assert.match(json.error, message);
      assert.doesNotMatch(json.error.replace(`${R}`, ''), /\d{9}/);
    }
    const chain = { tree_id: 's', from_version: 0, to_version: 1 };
    const submitter = { key: await createKey(owner, ['submit']) };
    assertError(await call('POST', '/../tasks/transition', chain, submitter), 400, 'wrong_tree_kind', transitions);
    assert.deepEqual((await read('')).trees, trees);
    assert.equal((await ok('PATCH', '/s/entries', { set: [entry(twin(62n))] })).size, 2);
  });

  test('4,096 entries fit in one idempotent request, download in ranges, and can be deleted beyond the quota', async (t) => {
    await createTree(0, { name: 's', kind: 'sparse', depth: 64 });
    const set = range(4_096).map((i) => entry(R - BigInt(i), R - 1n));
    const retry = (body: object) => call('PATCH', '/s/entries', body, { idempotencyKey: 'k' });
    assert.deepEqual([(await retry({ set })).json.version, (await retry({ set })).json.version], [1, 1]);
    assertError(await retry({ set: set.slice(1) }), 409, 'idempotency_conflict');
    const all = (await read('/s/entries')).split(/(?<=\n)/);
    assert.deepEqual(all.toSorted(), set.map(({ key, value }) => `${key},${value}\n`).sort());
    assert.equal(await read('/s/entries?start=1000&count=1500'), all.slice(1_000, 2_500).join(''));
    assert.equal(await read('/s/entries?start=5000'), '');
    const via = await extraGateway(t, { treeLimits: { ownerBytesMax: 1_000 } });
    const deletion = { delete: [`${R - 1n}`] };
    assertError(
      await call('PATCH', '/s/entries', { ...deletion, set: [entry(5)] }, { via }),
      429,
      'storage_quota_exceeded',
    );
    assert.equal((await ok('PATCH', '/s/entries', deletion, { via })).size, 4_095);
    const headers = { authorization: `Bearer ${await createKey(owner, ['admin'])}` };
    const metrics = await (await fetch(`${via.url}/metrics`, { headers })).text();
    for (const name of ['versions', 'leaves_written'])
      assert.ok(metrics.includes(`tree_${name}_total{type="entries"} 1\n`));
  });

  test('keys with long common prefixes count against the quota, and a change that reads too many nodes must be split [mutant:sparse-change-unbounded]', async (t) => {
    const id = await createTree(0, { name: 's', kind: 'sparse', depth: 254 });
    // Each of the numbers 0 to 511 begins a path with 240 branches. Their hashes do not matter, and would take long.
    const comb = (low: number) => range(240, 10).map((bit) => BigInt(low) + (1n << BigInt(bit)));
    const set = range(512, 0)
      .flatMap(comb)
      .map((key) => ({ key, value: 1n }));
    const noHasher = { hashWords: async (words, arity) => new Uint8Array(words.length / arity) } as TreeHasher;
    const quota = { ownerBytesMax: Infinity, ownerTreesMax: 1 };
    await store.trees.change({ owner, requestId: 'test' }, id, { type: 'entries', set, delete: [] }, quota, noHasher);
    const tips = range(512, 0).map((low) => `${comb(low).at(-1)}`);
    assertError(await call('PATCH', '/s/entries', { delete: tips }), 413, 'body_too_large', /split it/);

    // Each of these keys has 32 bytes, but rewrites the 40 kB of pages on its path.
    const { storage_bytes: bytes } = await read('/s');
    const via = await extraGateway(t, { treeLimits: { ownerBytesMax: bytes + 100_000 } });
    const replace = (count: number) =>
      call('PATCH', '/s/entries', { set: tips.slice(0, count).map((key) => entry(key, 2)) }, { via });
    assertError(await replace(4), 429, 'storage_quota_exceeded');
    const { version, storage_bytes: counted } = (await replace(1)).json;
    const [stored] = await sql(
      `SELECT (SELECT sum(length(content)) FROM tree_pages WHERE tree_id = $1)::int
         + ${RECORD_BYTES} + sum(256 + coalesce(length(updates), 0))::int AS bytes FROM tree_versions WHERE tree_id = $1`,
      id,
    );
    assert.deepEqual([version, counted], [2, stored.bytes]);
  });

  test('a rollback undoes an append, and an earlier root or version selects a path', async () => {
    const roots = {
      '11 22': '1827964288545250284843299140819229108810328753457865284098308150451142241746',
      '11 22 44': '21863558685995602033280974278602781546209684124255584635101511879202932976194',
    };
    await createTree(0, { name: 't', kind: 'lean' });
    await ok('POST', '/t/leaves', '11\n22');
    const { root: dropped } = await ok('POST', '/t/leaves', '33\n');
    for (const path of [
      await read(`/t/path?leaf_index=0&root=${roots['11 22']}`),
      await ok('POST', '/t/lookup', { leaf: '11', root: roots['11 22'] }),
      await ok('POST', '/t/lookup', { leaf: '11', version: 1 }),
    ]) {
      assert.deepEqual([path.version, path.siblings], [1, ['22']]);
    }
    assert.equal((await ok('POST', '/t/rollback', { to_version: 1 })).root, roots['11 22']);
    assert.deepEqual((await read('/t/versions/3')).change, { type: 'rollback', to_version: 1 });
    assert.equal((await ok('POST', '/t/leaves?reuse_positions=true', '44\n')).root, roots['11 22 44']);
    assertError(await call('POST', '/t/lookup', { leaf: '33' }), 404, 'leaf_not_found', /version 4/);
    assert.equal((await ok('POST', '/t/lookup', { leaf: '33', root: dropped })).leaf_index, 2);
    assertError(await call('GET', `/t/path?leaf_index=0&version=2&root=${dropped}`), 400, 'invalid_request', /^root /);

    await prune(2);
    const pruned = await call('POST', '/t/lookup', { leaf: '33', root: dropped });
    assertError(pruned, 404, 'tree_version_not_found', /^root .*3 to 4/);
    assert.ok(!pruned.json.error.includes(dropped));
    for (const toVersion of [2, 5]) {
      const { status, json } = await call('POST', '/t/rollback', { to_version: toVersion });
      assert.deepEqual([status, json.code, json.field], [404, 'tree_version_not_found', 'to_version']);
    }
  });

  test('a change that would not give resulting_root changes nothing [mutant:resulting-root-ignored]', async () => {
    const id = await createTree(1, { name: 't', kind: 'lean' });
    await ok('PATCH', '/t/leaves', update(0, 7777));
    const stored = async () => [
      (await read('/t/versions')).versions,
      await sql('SELECT * FROM tree_pages WHERE tree_id = $1 ORDER BY page_id, version', id),
    ];
    const before = await stored();
    const wrong = { resulting_root: '8888', cursor: 'c' };
    for (const response of [
      await call('POST', '/t/leaves?resulting_root=8888', '2\n'),
      await call('POST', '/t/leaves', { leaves: ['2'], ...wrong }),
      await call('POST', '/t/leaves', { leaves: [], ...wrong }),
      await call('PATCH', '/t/leaves', { ...update(0, 7777), ...wrong }),
      await call('POST', '/t/rollback', { to_version: 1, ...wrong }),
    ]) {
      assertError(response, 422, 'tree_root_mismatch', /resulting_root/);
      assert.doesNotMatch(response.json.error, /7777|8888/);
    }
    assert.deepEqual(await stored(), before);
  });

  test('a cursor has at most 256 bytes, is stored encrypted, and is part of the identity of a request', async () => {
    const id = await createTree(2);
    const setCursor = (cursor: string) => call('PATCH', '/t/leaves', { updates: [], cursor });
    for (const cursor of ['é'.repeat(129), 'a\ud800'])
      assertError(await setCursor(cursor), 400, 'invalid_request', /^cursor /);
    for (const cursor of ['', 'a\0b', '\ufeff😀', 'é'.repeat(128), 'secret']) {
      await setCursor(cursor);
      assert.equal((await read('/t')).cursor, cursor);
    }
    assert.deepEqual(
      await sql(`SELECT FROM tree_versions WHERE tree_id = $1 AND position('secret' IN cursor) > 0`, id),
      [],
    );
    assertError(await call('PATCH', '/t/leaves', { updates: [] }), 400, 'invalid_request', /^updates is empty/);
    const { root, version } = await ok('POST', '/t/leaves?cursor=text', '');

    const retry = (fields: object) =>
      call('POST', '/t/rollback', { to_version: 1, cursor: 'a', ...fields }, { idempotencyKey: 'k' });
    await retry({});
    await setCursor('later');
    await prune(1);
    const { json } = await retry({});
    assert.deepEqual([json.version, json.cursor], [version + 1, 'a']);
    for (const fields of [{ cursor: 'b' }, { cursor: undefined }, { resulting_root: root }, { to_version: 2 }]) {
      assertError(await retry(fields), 409, 'idempotency_conflict');
    }
  });

  test('a rollback may use the reserve of a full quota, but a new cursor may not', async (t) => {
    await createTree(20_000);
    await ok('POST', '/t/leaves', '20001\n');
    const via = await extraGateway(t, { treeLimits: { ownerBytesMax: 1_000 } });
    const rollBack = (toVersion: number) =>
      call('POST', '/t/rollback', { to_version: toVersion, restore_members: true }, { via });
    assertError(await call('PATCH', '/t/leaves', { updates: [], cursor: 'c' }, { via }), 429, 'storage_quota_exceeded');
    assert.deepEqual([(await rollBack(1)).json.size, (await rollBack(0)).json.size], [20_000, 0]);
    // Pages that exist in neither version need no further row.
    const rows = () => sql('SELECT count(*) FROM tree_pages');
    const before = await rows();
    assert.equal((await rollBack(0)).status, 200);
    assert.deepEqual(await rows(), before);
    assertError(await rollBack(1), 429, 'storage_quota_exceeded');
    assert.equal((await ok('POST', '/t/rollback', { to_version: 1, restore_members: true })).size, 20_000);
    assert.equal(await read('/t/leaves'), lines(range(20_000)));
  });

  test('lookups cross segments of the index in one statement, and equal leaves keep its rows small', async (t) => {
    const size = 2 ** 17 + 1_000;
    await createTree(0, { name: 't', kind: 'lean' });
    const before = await ok(
      'POST',
      '/t/leaves?allow_duplicates=true',
      `${'1\n'.repeat(size - 1_500)}${lines(range(1_500, 2))}`,
    );
    const after = await ok('PATCH', '/t/leaves', {
      updates: [...update(0, 1_501).updates, ...update(64, 0).updates],
      allow_duplicates: true,
    });
    await ok('PATCH', '/t/leaves', { updates: range(63).flatMap((i) => update(i, 0).updates) });
    const { storage_bytes: bytes } = await read('/t');
    assert.ok(bytes - before.storage_bytes < 50_000, `${bytes - before.storage_bytes} bytes`);
    const indices = async (version: number, values: number[]) => {
      const selection = values.map((value) => ({ leaf: BigInt(value), field: 'leaf' }));
      return (await store.trees.paths(owner, 't', { version }, selection, hasher)).paths.map((path) =>
        'code' in path ? path.code : path.leafIndex,
      );
    };
    const statements = t.mock.method(Client.prototype, 'query');
    assert.deepEqual(await indices(before.version, range(1_500, 2)), range(1_500, size - 1_500));
    const searches = statements.mock.calls.filter((call) => JSON.stringify(call.arguments[0]).includes('int4send'));
    assert.equal(searches.length, 1);
    assert.deepEqual(await indices(after.version, [1, 1_501]), [1, 0]);
    assert.deepEqual(await indices(after.version + 1, [1, 1_501]), [65, 0]);
  });

  test('a lookup skips false matches of its tag, and reports an index that has too many', async () => {
    const id = await createTree();
    await ok(
      'POST',
      '/t/leaves?allow_duplicates=true',
      lines(range(129, 0).map((i) => (i === 64 || i === 128 ? 5 : 0))),
    );
    const [{ content }] = await sql('SELECT content FROM tree_pages WHERE tree_id = $1 AND page_id < 0', id);
    const tag = content.subarray(1, 5).toString('hex');
    const lookUpAfter = async (entries: string) => {
      const row = Buffer.concat([Buffer.from(`01${entries}`, 'hex'), content.subarray(1)]);
      await sql('UPDATE tree_pages SET content = $2 WHERE tree_id = $1 AND page_id < 0', id, row);
      return await call('POST', '/t/lookup', { leaf: '5' });
    };
    // A page without the leaf, a page beyond the tree, and bytes of two entries that resemble an entry for the third page.
    assert.equal((await lookUpAfter(`${tag}0000${tag}0009ffff${tag}0002ffffffff`)).json.leaf_index, 64);
    assertError(await lookUpAfter(`${tag}0000`.repeat(16)), 500, 'data_corrupt');
    // In a row of a later format, a tag that is not found may still be there.
    await sql("UPDATE tree_pages SET content = '\\x02ff' WHERE tree_id = $1 AND page_id < 0", id);
    assertError(await call('POST', '/t/lookup', { leaf: '5' }), 500, 'data_corrupt');
  });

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
        { type: 'update', count: 1, removed: 1 },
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
      ['POST', {}, 400, 'invalid_request', /one of leaves and rows/],
      ['POST', { leaves: ['1'], rows: [['7777']] }, 400, 'invalid_request', /one of leaves and rows/],
      ['POST', { rows: [] }, 400, 'invalid_leaves', /^rows /],
      ['POST', { rows: [[]] }, 400, 'invalid_leaf', /^rows\[0\] /],
      ['POST', { rows: [Array(17).fill('7777')] }, 400, 'invalid_leaf', /^rows\[0\] .* 1 to 16 values/],
      ['POST', { rows: [['1', '2'], ['7777']] }, 400, 'invalid_leaf', /^rows\[1\] has length 1/],
      ['POST', { rows: [['1', 7777]] }, 400, 'invalid_leaf', /^rows\[0\]\[1\] /],
      [
        'POST',
        { rows: [...range(999), R].map((v) => ['7777', `${v}`, '1']) },
        400,
        'invalid_leaf',
        /^rows\[999\]\[1\] /,
      ],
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
    assertError(await call('POST', '/t/leaves?expected_version=0', '4\n'), 409, 'tree_version_conflict');
    assertError(
      await call('POST', '/t/leaves?expected_version=0', { leaves: ['4'], expected_version: 1 }),
      400,
      'invalid_request',
    );
    const endless = startUpload('Content-Length: 1000000', '1'.repeat(200));
    assert.match(`${await once(endless, 'data')}`, /^HTTP\/1.1 400/);
    endless.destroy();
    await ok('POST', '/t/leaves?expected_version=1', '4\n');
    assert.equal(await read('/t/leaves'), lines(range(4)));
  });

  test('rows are appended as their Poseidon hashes, which the response and its replay return', async () => {
    // The last list needs two calls to a thread.
    for (const [columns, count] of [
      [1, 1],
      [2, 3],
      [16, 2],
      [3, 2_740],
    ] as const) {
      const path = `/${await createTree(0, {})}/leaves`;
      const distinct = range(7).map((i) => range(columns).map((j) => `0x${(R - BigInt(i * j)).toString(16)}`));
      const hashes = distinct.map((row) => Reflect.get(poseidon, `poseidon${columns}`)(row));
      const rows = range(count, 0).map((i) => distinct[i % 7]);
      const leaves = range(count, 0).map((i) => hashes[i % 7] as bigint);
      const appended = await ok('POST', path, { rows, allow_duplicates: true }, { idempotencyKey: 'k' });
      assert.deepEqual([appended.leaves, appended.row_length], [leaves.map(String), columns]);
      const { json } = await call('POST', path, { rows: [range(columns === 1 ? 2 : 1).map(String)] });
      assert.deepEqual([json.code, json.field], ['invalid_leaf', 'rows']);
      assert.equal(await read(path), lines(leaves));
      await ok('PATCH', path, { ...update(0, 5), row_length: columns });
      const replayed = await ok('POST', path, { rows, allow_duplicates: true }, { idempotencyKey: 'k', via: second });
      assert.deepEqual([replayed.version, replayed.leaves], [1, appended.leaves]);
      assertError(
        await call('POST', path, { rows: [['1']], allow_duplicates: true }, { idempotencyKey: 'k' }),
        409,
        'idempotency_conflict',
      );
    }
  });

  test('a list that is too long gets the limit and the remedy of its route, whichever check it fails', async (t) => {
    const via = await extraGateway(t, { 'server.body_limit_bytes': 1_000 });
    for (const [method, path, field, item, limit] of [
      ['POST', 'leaves', 'leaves', '1', 32_768],
      ['POST', 'leaves', 'rows', ['1', '2'], 16_663],
      ['PATCH', 'leaves', 'updates', { leaf_index: 0, leaf: '1' }, 4_096],
      ['PATCH', 'entries', 'set', entry(1), 4_096],
      ['PATCH', 'entries', 'delete', '1', 4_096],
    ] as const) {
      const options = { expected_version: 0, expected_root: '1', resulting_root: '1', cursor: '', syncing: false };
      const send = (count: number, to?: CallOptions) =>
        call(method, `/absent/${path}`, { [field]: Array(count).fill(item), ...options }, to);
      assertError(await send(limit), 404, 'tree_not_found');
      for (const { json } of [await send(limit + 2), await send(50_000), await send(300, { via })]) {
        assert.match(json.error, new RegExp(`\\b${limit} `));
        assert.match(json.remedy, /^split the \w+ into several requests/);
      }
    }
  });

  test('a change with expected_root applies only to a tree that has this root [mutant:expected-root-ignored]', async () => {
    await createTree(2);
    const changes = [
      (root: string) => call('POST', `/t/leaves?expected_root=${root}`, '7\n'),
      (root: string) => call('POST', `/t/leaves?expected_root=${root}`, { leaves: ['8'] }),
      (root: string) => call('POST', '/t/leaves', { leaves: ['9'], expected_root: root }),
      (root: string) => call('PATCH', '/t/leaves', { ...update(0, 5), expected_root: root }),
      (root: string) => call('POST', '/t/rollback', { to_version: 1, restore_members: true, expected_root: root }),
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
      call('POST', `/t/leaves?reuse_positions=true&expected_root=${expected}`, '6\n', { idempotencyKey: 'k' });
    assert.deepEqual([(await retry(root)).status, (await retry(root)).status], [200, 200]);
    assert.equal((await retry('1')).json.code, 'idempotency_conflict');
  });

  test('leaf uploads do not lock the tree, and an interrupted upload changes nothing', async (t) => {
    await createTree();
    const admitted = t.mock.method(store.trees, 'get');
    const uploads = range(4).map((i) =>
      i % 2
        ? startUpload('Content-Length: 1000000', '8\n9\n')
        : startUpload('Transfer-Encoding: chunked', '4\r\n8\n9\n\r\n'),
    );
    await eventually(() => assert.equal(admitted.mock.callCount(), 4));
    await ok('POST', '/t/leaves', '1\n', { via: second });
    await Promise.all(uploads.map((socket) => readText(socket.end())));
    await eventually(() => ok('POST', '/t/leaves', '2\n'));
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
    assert.equal((await ok('PATCH', '/t/leaves', update(1, 7), { idempotencyKey: 'c' })).version, 4);
  });

  test('concurrent changes through two gateways are serialized', async () => {
    await createTree();
    const appendAll = (query: string, firstLeaf = 1) =>
      Promise.all(
        range(20, firstLeaf).map((leaf) =>
          call('POST', `/t/leaves${query}`, lines([leaf]), { via: leaf % 2 ? first : second }),
        ),
      );
    const leaves: bigint[] = [];
    for (const [i, { json }] of (await appendAll('')).entries()) leaves[json.version - 1] = BigInt(i + 1);
    assert.equal(await read('/t/leaves'), lines(leaves));
    assert.equal(
      (await read('/t')).root,
      `${(await ReferenceTree.create({ kind: 'fixed', depth: 20, zeroValue: 0n }, leaves)).root}`,
    );
    assert.deepEqual((await appendAll('?expected_version=20', 21)).map(({ status }) => status).sort(), [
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
      ['trees', 'POST', '/leaves', '2\n'],
      ['trees', 'PATCH', '/leaves', update(0, 3)],
      ['trees', 'PUT', '/tags/live', { version: 1 }],
      ['trees', 'POST', '/rollback', { to_version: 1, restore_members: true }],
      ['trees', 'DELETE', '/tags/live'],
      ['trees', 'DELETE', ''],
    ];
    const sparseId = await createTree(0, { name: 's', kind: 'sparse' });
    const sparseRoutes: typeof routes = [
      ['trees', 'PATCH', '/entries', { set: [entry(2)] }],
      ['leaves', 'GET', '/versions/1'],
      ['leaves', 'GET', '/entries'],
      ['leaves', 'POST', '/lookup', { key: '2' }],
    ];
    for (const route of [...routes, ...sparseRoutes]) {
      const [scope, method, path, body] = route;
      const [treeId, tree] = routes.includes(route) ? [id, 't'] : [sparseId, 's'];
      for (const reference of [treeId, tree])
        assertError(await call(method, `/${reference}${path}`, body, other), 404, 'tree_not_found');
      const remaining = (['submit', 'read', 'cancel', 'trees', 'leaves'] as const).filter((name) => name !== scope);
      assertError(
        await call(method, `/${tree}${path}`, body, { key: await createKey(owner, remaining) }),
        403,
        'forbidden',
      );
      await ok(method, `/${tree}${path}`, body, { key: await createKey(owner, [scope]) });
    }
    const audit = await auditRows(connectionString, { target: id });
    assert.deepEqual(
      audit.map(({ action }) => action),
      [
        'tree.create',
        'tree.append',
        'tree.append',
        'tree.update',
        'tree.tag',
        'tree.rollback',
        'tree.untag',
        'tree.delete',
      ],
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
    await sql(`INSERT INTO tree_pages SELECT $1, 9, n, NULL, '' FROM generate_series(1, 20000) n`, id);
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
    for (const table of ['tree_pages', 'tree_versions', 'tree_departures'])
      assert.deepEqual(await sql(`SELECT FROM ${table} WHERE tree_id = $1`, id), []);
    assert.equal(await read('/u/leaves'), '1\n');
  });

  const copyPage = (from: string) =>
    `UPDATE tree_pages p SET content = o.content FROM tree_pages o WHERE p.tree_id = $1 AND p.version = 2 AND o.tree_id = $1 AND length(o.content) = length(p.content) AND ${from}`;
  const damages = {
    'an altered page':
      'UPDATE tree_pages SET content = set_byte(content, 40, get_byte(content, 40) # 1) WHERE tree_id = $1 AND page_id >= 0',
    'a page of a later format':
      'UPDATE tree_pages SET content = set_byte(content, 0, 2) WHERE tree_id = $1 AND page_id >= 0',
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
      await ok('PATCH', '/t/leaves', { updates: [0, 64].flatMap((i) => update(i, 500 + i).updates) });
      await sql(statement, id);
      assertError(await call('GET', '/t/path?leaf_index=0'), 500, 'data_corrupt');
      assertError(await call('GET', '/t/leaves'), 500, 'data_corrupt');
      assertError(await call('PATCH', '/t/leaves', update(1, 999)), 500, 'data_corrupt');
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
