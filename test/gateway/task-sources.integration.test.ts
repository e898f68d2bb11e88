/**
 * Tests the submission of tasks that specify a stored tree or a Merkle path. Also tests request retries, input erasure
 * and task deletion. Uses a real PostgreSQL database.
 */
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { MerkleTree as FixedMerkleTree } from 'fixed-merkle-tree';
import { poseidon2 } from 'poseidon-lite';
import { sha256Hex } from '../../src/common/index.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import type { Store } from '../../src/store/index.ts';
import { readMerkleTask } from '../../src/tasks/index.ts';
import { openTestStore } from '../store/support.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { failed } from '../support/store-samples.ts';
import { gatewayOn, type JsonResponse, referencePath } from './support.ts';

const LEAVES = ['11', '12', '0', '14'];

describe('task sources and deletion', () => {
  let postgres: TestPostgres;
  let store: Store;
  let gateway: Gateway;

  before(async () => {
    postgres = await startTestPostgres();
    store = await openTestStore({ connectionString: await postgres.createDatabase() });
    const keys = ['alice', 'bob'].map((name) => ({ name, sha256: sha256Hex(name) }));
    gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys } });
  });
  after(async () => {
    await gateway?.close();
    await store?.close();
    await postgres?.stop();
  });

  const bob = { authorization: 'Bearer bob' };
  const call = async (method: string, path: string, body?: object, headers = {}): Promise<JsonResponse> => {
    const response = await fetch(`${gateway.url}/api/v1${path}`, {
      method,
      headers: { authorization: 'Bearer alice', ...(body && { 'content-type': 'application/json' }), ...headers },
      ...(body && { body: JSON.stringify(body) }),
    });
    return { status: response.status, headers: response.headers, json: await response.json() };
  };
  const read = async (path: string) => (await call('GET', path)).json;
  const submit = (body: object, headers = {}) => call('POST', '/tasks/merkle', body, headers);
  const created = async (body: object, headers = {}): Promise<string> => {
    const { status, json } = await submit(body, headers);
    assert.equal(status, 202, json.error);
    return json.task_id;
  };
  const assertError = ({ status, json }: JsonResponse, expected: [number, string], message = /./) => {
    assert.deepEqual([status, json.code], expected);
    assert.match(json.error, message);
  };
  const createTree = async (options: object = { depth: 8 }): Promise<string> => {
    const id = (await call('POST', '/trees', options)).json.tree_id;
    assert.equal((await call('POST', `/trees/${id}/leaves`, { leaves: LEAVES })).status, 200);
    return id;
  };
  const setLeaf = async (id: string, leaf_index: number, leaf: string) => {
    const body = { updates: [{ leaf_index, leaf }], allow_duplicates: true };
    assert.equal((await call('PATCH', `/trees/${id}/leaves`, body)).status, 200);
  };
  const storedPath = async (id: string) => {
    const row = await store.tasks.find('alice', id);
    assert.ok(row?.input && row.payload.kind === 'merkle');
    return readMerkleTask({ payload: row.payload, input: row.input }).path;
  };
  const failPendingTasks = async () => {
    const cluster = await store.scheduling.claimCluster('cluster');
    const rows = (await store.control.listTasks({ status: 'pending', limit: 100 })).map(({ id }) => failed(id, 1));
    await store.scheduling.project(cluster, cluster.cursor, cluster.cursor + 1, rows);
  };

  test('the gateway stores the same Merkle path whether a request specifies leaves, a stored tree or a path', async () => {
    const tree_id = await createTree({ name: 'members', depth: 8 });
    const path = await read(`/trees/${tree_id}/path?leaf_index=3`);
    const sources = [{ leaves: LEAVES }, { tree_id }, { tree_id: 'members' }];
    for (const body of [...sources.map((source) => ({ ...source, leaf_index: 3 })), { path }]) {
      assert.deepEqual(await storedPath(await created({ ...body, fresh: true })), await referencePath(LEAVES, 3));
    }
  });

  test('leaf selects the first leaf with that value, and root the newest version with that root', async () => {
    const tree_id = await createTree();
    const leaves = LEAVES.with(3, '12');
    for (const leaf of ['12', '15', '12']) await setLeaf(tree_id, 3, leaf);
    await setLeaf(tree_id, 1, '0');
    const expected = await referencePath(leaves, 1);
    const root = String(expected.root);
    const id = await created({ tree_id, root, leaf: '0xc' });
    assert.deepEqual([await storedPath(id), (await read(`/tasks/${id}`)).version], [expected, 4]);
    assert.deepEqual(await storedPath(await created({ leaves, leaf: '12' })), expected);
    assert.equal((await storedPath(await created({ tree_id, leaf: '12' }))).leafIndex, 3);
    for (const [body, field] of [
      [{ tree_id, root, version: 4, leaf: '12' }, 'root'],
      [{ leaves, root, leaf: '12' }, 'root'],
      [{ tree_id, leaf: '12', leaf_index: 1 }, 'leaf'],
    ] as const) {
      const { json } = await submit(body);
      assert.deepEqual([json.code, json.field], ['invalid_request', field]);
    }
    const key = { 'idempotency-key': 'by-value' };
    await created({ tree_id, root, leaf: '11' }, key);
    for (const other of [{ leaf: '11' }, { root, leaf_index: 11 }, { root, key: '11' }]) {
      assertError(await submit({ tree_id, ...other }, key), [409, 'idempotency_conflict']);
    }
  });

  test('a retry may change the order of its fields, the notation of its values, priority and fresh, but nothing else', async () => {
    const tree_id = await createTree();
    const items = [
      { leaf: '11', external_hash: '1' },
      { leaf_index: 0, external_hash: '0' },
    ];
    const path = () => read(`/trees/${tree_id}/path?leaf_index=0`);
    const cases: [original: object, same: object, ...others: object[]][] = [
      [
        { tree_id, items, metadata: { a: '1', b: '2' } },
        {
          metadata: { b: '2', a: '1' },
          priority: 3,
          fresh: true,
          items: items.with(0, { external_hash: '0x1', leaf: '0x0b' }),
          tree_id,
        },
        { tree_id, items, metadata: { a: '0x1', b: '2' } },
        { tree_id, items: items.toReversed(), metadata: { a: '1', b: '2' } },
        { tree_id, items, depth: 8, metadata: { a: '1', b: '2' } },
      ],
      // The second request is malformed, and must not be taken for the one that has a valid index in that place.
      [
        { tree_id, leaf_indices: [0] },
        { tree_id, leaf_indices: [0], external_hash: '0', metadata: {} },
        { tree_id, leaf_indices: [-1] },
      ],
      [
        { leaves: LEAVES, depth: 8, leaf: '12' },
        { leaves: LEAVES.with(0, '0xb'), depth: 8, leaf: '0xc' },
        { leaves: LEAVES.with(0, '5'), depth: 8, leaf: '12' },
      ],
      [{ path: await path() }, { path: await path() }, { path: { ...(await path()), leaf: '12' } }],
    ];
    for (const [i, [original, same, ...others]] of cases.entries()) {
      const key = { 'idempotency-key': `retry ${i}` };
      const id = await created({ ...original, fresh: true }, key);
      assert.equal((await submit(same, key)).json.task_id, id);
      for (const other of others) assertError(await submit(other, key), [409, 'idempotency_conflict']);
    }
  });

  test("the error for another library's path names its format, and the one for a number asks for quotes", async () => {
    const hash = (...nodes: unknown[]) => String(poseidon2(nodes.flat() as string[]));
    const imt = new IMT(hash, 8, '0', 2, [...LEAVES]).createProof(1);
    const fixed = new FixedMerkleTree(8, LEAVES, { hashFunction: hash, zeroElement: '0' }).path(1);
    assertError(await submit({ path: imt }), [400, 'invalid_request'], /@zk-kit\/imt; convert.*siblings\.flat/);
    assertError(await submit({ path: fixed }), [400, 'invalid_request'], /fixed-merkle-tree; convert.*pathElements/);
    // The conversions are those that the errors give.
    for (const path of [
      { root: imt.root, leaf: imt.leaf, leaf_index: imt.leafIndex, siblings: imt.siblings.flat() },
      { root: fixed.pathRoot, leaf: '12', leaf_index: 1, siblings: fixed.pathElements },
    ]) {
      await created({ path, fresh: true });
    }
    const { json } = await submit({ leaves: LEAVES, leaf_index: 0, external_hash: 77 });
    assert.deepEqual([json.code, json.remedy], ['invalid_external_hash', 'put it in quotes']);
  });

  test('a task keeps its tree version, and only a request that resolves to that version is a duplicate', async () => {
    const body = { tree_id: await createTree(), leaf_index: 1 };
    const first = await created(body);
    await setLeaf(body.tree_id, 0, '99');
    const second = await created(body);
    assert.equal((await submit({ ...body, version: 1 })).json.task_id, first);
    for (const [id, version, leaves] of [
      [first, 1, LEAVES],
      [second, 2, ['99', ...LEAVES.slice(1)]],
    ] as const) {
      const task = await read(`/tasks/${id}`);
      const { root } = await referencePath(leaves, 1);
      assert.deepEqual([task.tree_id, task.version, task.merkle_root], [body.tree_id, version, String(root)]);
    }
  });

  for (const selection of [{ leaf_index: 1 }, { leaf_indices: [1, 0] }]) {
    test(`a retry with ${Object.keys(selection)} and an idempotency key returns the original task after any change to the tree`, async () => {
      const tree_id = await createTree();
      const [body, key] = [{ tree_id, ...selection }, { 'idempotency-key': tree_id }];
      const { task_id: id, version } = (await submit(body, key)).json;
      assert.equal(version, 1);
      await failPendingTasks();
      for (const change of [
        () => setLeaf(tree_id, 3, '99'),
        () => setLeaf(tree_id, 1, '0'),
        async () => assert.equal((await call('DELETE', `/trees/${tree_id}`)).status, 200),
      ]) {
        await change();
        const { status, json } = await submit(body, key);
        assert.deepEqual([status, json.task_id, json.tree_id, json.version], [200, id, tree_id, 1]);
        assertError(await submit({ ...body, external_hash: '1' }, key), [409, 'idempotency_conflict']);
        assertError(await submit(body, { ...key, ...bob }), [404, 'tree_not_found']);
      }
    });
  }

  test('each item of a batch has its own path and external hash, in request order', async () => {
    const tree_id = await createTree();
    const items = [3, 0, 3].map((leaf_index, i) => ({ leaf_index, external_hash: String(70 + i) }));
    const id = await created({ tree_id, items });
    const batch = await read(`/tasks/${id}`);
    assert.deepEqual([batch.tree_id, batch.version, batch.size, batch.external_hash], [tree_id, 1, 3, undefined]);
    await failPendingTasks();
    const { results } = await read(`/tasks/${id}/results`);
    for (const [position, item] of items.entries()) {
      const { leaf_index, external_hash, task_id } = results[position];
      assert.deepEqual({ leaf_index, external_hash }, item);
      assert.deepEqual(await storedPath(task_id), await referencePath(LEAVES, item.leaf_index));
    }
  });

  test('the gateway explains why the Merkle circuit does not support a tree, whether the request specifies tree_id or path', async () => {
    for (const [options, code, message] of [
      [{ kind: 'lean' }, 'invalid_request', /lean trees/],
      [{ depth: 8, zero_value: '5' }, 'invalid_request', /membership of the padding/],
      [{ depth: 9 }, 'circuit_unavailable', /zkraft setup --depth 9/],
    ] as const) {
      const tree_id = await createTree(options);
      for (const body of [{ tree_id, leaf_index: 0 }, { path: await read(`/trees/${tree_id}/path?leaf_index=0`) }]) {
        const { json } = await submit(body);
        assert.equal(json.code, code);
        assert.match(json.error, message);
      }
    }
  });

  test('the gateway rejects a removed leaf, an unknown tree version and an out-of-range index, and never quotes the index', async () => {
    const tree_id = await createTree();
    assertError(await submit({ tree_id, leaf_indices: [0, 2] }), [400, 'invalid_leaf'], /^leaf_indices\[1\]\D*$/);
    assertError(await submit({ tree_id, version: 2, leaf_index: 0 }), [404, 'tree_version_not_found']);
    assertError(await submit({ tree_id, leaf_index: 177 }), [400, 'invalid_leaf_index'], /^(?!.*177)/);
  });

  test('the error for a removed leaf or an index beyond the tree names the field that selects the leaf', async () => {
    for (const source of [{ tree_id: await createTree() }, { leaves: LEAVES }]) {
      for (const leaf_index of [2, 177]) {
        for (const [field, selection] of Object.entries({
          leaf_index: { leaf_index },
          'leaf_indices[1]': { leaf_indices: [0, leaf_index] },
          'items[0].leaf_index': { items: [{ leaf_index, external_hash: '1' }] },
        })) {
          assert.equal((await submit({ ...source, ...selection })).json.field, field);
        }
      }
    }
  });

  test('a path with any altered field is rejected [mutant:path-root-unchecked]', async () => {
    const { root, leaf, leaf_index, siblings } = await read(`/trees/${await createTree()}/path?leaf_index=0`);
    const path = { root, leaf, leaf_index, siblings };
    await created({ path, fresh: true });
    for (const change of [{ root: '1' }, { leaf: '1' }, { leaf_index: 1 }, { siblings: [...siblings].reverse() }]) {
      assertError(await submit({ path: { ...path, ...change } }), [400, 'wrong_path']);
    }
  });

  test('a gateway erases the input of a finished task, which then has no leaf_index and cannot be resubmitted', async () => {
    const id = await created({ leaves: LEAVES, leaf_index: 1, fresh: true });
    await failPendingTasks();
    assert.equal((await read(`/tasks/${id}`)).leaf_index, 1);
    const eraser = await gatewayOn(store, { 'server.task_input_retention': 0, maintenanceIntervalMs: 10 });
    await until(async () => (await read(`/tasks/${id}`)).leaf_index === undefined).finally(eraser.close);
    assert.equal((await read(`/tasks/${id}`)).status, 'failed');
    assertError(await call('POST', `/tasks/${id}/resubmit`), [410, 'task_input_erased'], /original request/);
  });

  test('only the owner can delete a task or batch, and unfinished tasks and individual batch items cannot be deleted', async () => {
    const task = await created({ leaves: ['5'], leaf_index: 0 });
    const batch = await created({ leaves: ['5'], leaf_indices: [0] });
    for (const id of [task, batch]) assertError(await call('DELETE', `/tasks/${id}`), [409, 'task_not_finished']);
    await failPendingTasks();
    const item = (await read(`/tasks/${batch}/results`)).results[0].task_id;
    assertError(await call('DELETE', `/tasks/${item}`), [400, 'invalid_request'], new RegExp(batch));
    for (const id of [task, batch]) {
      assertError(await call('DELETE', `/tasks/${id}`, undefined, bob), [404, 'task_not_found']);
      assert.equal((await call('DELETE', `/tasks/${id}`)).status, 200);
    }
    for (const id of [task, batch, item]) assertError(await call('GET', `/tasks/${id}`), [404, 'task_not_found']);
  });
});
