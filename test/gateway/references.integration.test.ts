/**
 * Tests `paths` and references in `POST /tasks/prove`, and the rules that Merkle tasks share with them. Uses real stored
 * trees and placeholder circuits.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, beforeEach, describe, test } from 'node:test';
import { type Client, createClient, ref } from '../../src/client/index.ts';
import { R, type Scope, sha256Hex, toHex } from '../../src/common/index.ts';
import type { Gateway, GatewayOptions } from '../../src/gateway/index.ts';
import { signalNameHash, type TreeShape } from '../../src/prover/internal.ts';
import type { CircuitInput } from '../../src/prover/types.ts';
import { DataKey } from '../../src/store/encryption.ts';
import { type CircuitVersion, readyFromStart, type Store } from '../../src/store/index.ts';
import { circuitTask, encodeSignals } from '../../src/tasks/index.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { gatewayOn, type JsonResponse, memoryArtifacts } from './support.ts';

const LEAN: TreeShape = { kind: 'lean' };
const FIXED: TreeShape = { kind: 'fixed', depth: 8, zeroValue: 0n };
/** The leaves are recognizable, so that a test can search a response for them. */
const leafAt = (index: number): bigint => 987_654_000n + BigInt(index);
const range = (count: number): number[] => [...Array(count).keys()];
const padded = (values: readonly (bigint | number)[], length: number) => range(length).map((i) => values[i] ?? 0);

const artifacts = memoryArtifacts();
const merkle = (await artifacts.circuits.findVersion(undefined, 'merkle-8')) as CircuitVersion;

/** Creates a circuit with four outputs. Without `lengths`, it reports no inputs and therefore accepts any. */
function circuit(circuitId: string, lengths?: Record<string, number>): CircuitVersion {
  let end = 4;
  const privateInputs = Object.entries(lengths ?? {}).map(([name, length]) => {
    end += length;
    return { name, nameHash: signalNameHash(name), position: end - length, length };
  });
  const publicSignals = ['a', 'b', 'c', 'd'];
  const manifest = {
    ...PRODUCT_MANIFEST,
    circuitId,
    publicSignals,
    publicInputs: [],
    ...(lengths && { privateInputs }),
  };
  return { ...merkle, circuitId, digest: sha256Hex(circuitId), manifest };
}
const ANY = circuit('any');
const SIZED = circuit('sized', { siblings: 10, 'bus[0].bits': 10 });
const CIRCUITS = [
  merkle,
  ANY,
  SIZED,
  circuit('short', { siblings: 2 }),
  circuit('long', { ['x'.repeat(100)]: 1 }),
  circuit('vast', { siblings: 2 ** 31 }),
];
artifacts.circuits.findVersion = async (_owner, id) => CIRCUITS.find(({ circuitId }) => circuitId === id);

describe('paths in the input of a circuit', () => {
  let postgres: TestPostgres;
  let connectionString: string;
  let store: Store;
  let gateway: Gateway;
  let owner: string;
  let ownerKey: string;
  let client: Client;

  const start = (options: Partial<GatewayOptions> = {}) =>
    gatewayOn(store, { artifacts, authentication: { mode: 'keys', keys: [], lookup: store.keys }, ...options });

  const createKey = (scopes: Scope[], name = owner) => createApiKey(store, name, scopes);

  before(async () => {
    postgres = await startTestPostgres();
    connectionString = await postgres.createDatabase();
    store = await openTestStore({ connectionString });
    gateway = await start();
  });
  after(async () => {
    for (const resource of [gateway, store]) await resource?.close();
    await postgres?.stop();
  });
  beforeEach(async () => {
    owner = randomUUID();
    ownerKey = await createKey(['submit', 'read', 'trees', 'leaves', 'cancel']);
    client = createClient({ url: gateway.url, apiKey: ownerKey });
  });

  async function prove(
    body: object,
    { key = ownerKey, headers = {}, via = gateway, route = 'prove' } = {},
  ): Promise<JsonResponse> {
    const response = await fetch(`${via.url}/api/v1/tasks/${route}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${key}`, 'content-type': 'application/json', ...headers },
      body: JSON.stringify({ circuit_id: 'any', ...body }, (_, v) => (typeof v === 'bigint' ? String(v) : v)),
    });
    return { status: response.status, headers: response.headers, json: await response.json() };
  }

  const proveMerkle = (body: object, options = {}) =>
    prove({ circuit_id: undefined, ...body }, { route: 'merkle', ...options });

  /** Creates a stored tree at version 1, and the same tree in a third-party library. */
  async function createTree(name: string, shape: TreeShape, size: number) {
    const { tree_id: id } = await client.createTree(shape === LEAN ? { name, kind: 'lean' } : { name, depth: 8 });
    const leaves = range(size).map(leafAt);
    await client.appendLeaves(id, leaves);
    return { id, reference: await ReferenceTree.create(shape, leaves) };
  }

  /** Creates a sparse tree at version 1, in which each key has the value key + 1. */
  async function createSparse(name: string, keys: readonly bigint[], depth = 8) {
    await client.createTree({ name, kind: 'sparse', depth });
    return await client.changeEntries(name, { set: keys.map((key) => ({ key, value: key + 1n })) });
  }

  const sql = (text: string, ...values: unknown[]) => execute(connectionString, text, values);
  const queue = () => store.scheduling.readyTasks(readyFromStart({ owner }), 1000);
  const cancel = (id: string) =>
    sql(`UPDATE tasks SET status = 'cancelled', completed_at = now() WHERE $1 IN (id, batch_id)`, id);
  async function prune(): Promise<void> {
    while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
  }

  /** Asserts that a stored task is the task of a request with these literal values. */
  async function assertTask(id: string, input: CircuitInput, expected?: (bigint | null)[], { manifest } = ANY) {
    const stored = (await store.scheduling.inputs([id])).get(id) as Uint8Array;
    assert.equal(toHex(stored), toHex(circuitTask(manifest, await encodeSignals(input), expected).input));
  }

  test('each numeric field of the path response can stand for a value, in arrays, buses and expected signals', async () => {
    const { id, reference } = await createTree('group', LEAN, 5);
    const path = reference.path(2);
    const { success, request_id, tree_id, kind, ...fields } = await client.treePath('group', 2);
    const names = Object.keys(fields) as Parameters<typeof ref>[1][];
    const submitted = await client.submitProof({
      circuit_id: 'any',
      paths: { m: { tree_id: 'group', leaf: leafAt(2), pad_to: 3 } },
      input: {
        ...Object.fromEntries(names.map((name) => [name, ref('m', name)])),
        nested: [[true, ref('m', 'length')], ref('m', 'siblings')],
        buses: [{ x: 1 }, { x: { y: ref('m', 'leaf') } }],
      },
      expected_public_signals: [null, ref('m', 'siblings')],
    });
    assert.deepEqual(submitted.trees, [{ tree_id: id, name: 'group', version: 1, root: String(reference.root) }]);
    const nested = [1, 3, ...path.siblings];
    const buses = [{ x: 1 }, { x: { y: path.leaf } }];
    await assertTask(submitted.task_id, { ...fields, nested, buses } as unknown as CircuitInput, [
      null,
      ...path.siblings,
    ]);
    assert.deepEqual((await client.getTask(submitted.task_id)).trees, [{ tree_id: id, version: 1 }]);
  });

  test('an address with a wrong checksum is refused anywhere in an input', async () => {
    const typo = '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee';
    const submit = (to: string) => client.submitProof({ circuit_id: 'any', input: { pay: [{ to }] } });
    await assert.rejects(submit(typo), { code: 'invalid_input', field: 'input.pay', message: /EIP-55/ });
    await submit(typo.toLowerCase());
  });

  test("a lean path is padded to its signal's length, and other paths only to pad_to", async () => {
    const lean = (await createTree('lean', LEAN, 5)).reference.path(4);
    const fixed = (await createTree('fixed', FIXED, 5)).reference.path(4);
    const input = { siblings: '$m.siblings', bus: [{ bits: '$m.path_indices' }] };
    for (const [m, path] of [
      [{ tree_id: 'lean' }, lean],
      [{ tree_id: 'lean', pad_to: 4 }, lean],
      [{ tree_id: 'fixed', pad_to: 10 }, fixed],
    ] as const) {
      const { json } = await prove({ circuit_id: 'sized', paths: { m: { ...m, leaf_index: 4 } }, input });
      const literal = { siblings: padded(path.siblings, 10), bus: [{ bits: padded(path.pathIndices, 10) }] };
      await assertTask(json.task_id, literal, undefined, SIZED);
    }
    const { json } = await prove({
      paths: { l: { tree_id: 'lean', leaf_index: 4, pad_to: 6 }, f: { tree_id: 'fixed', leaf_index: 4 } },
      input: { l: '$l.siblings', length: '$l.length', f: '$f.siblings' },
    });
    await assertTask(json.task_id, { l: padded(lean.siblings, 6), length: 1, f: fixed.siblings });
  });

  test('each field of the lookup of a key can be referenced, and siblings take the length of their signal', async () => {
    const { tree_id: id, root } = await createSparse('s', [2n, 6n, 3n], 64);
    await client.changeEntries('s', { delete: [3n] });
    for (const [key, length] of [
      [2n, 3],
      [3n, 1],
      [10n, 3],
      [4n, 2],
    ] as const) {
      const { success, request_id, tree_id, kind, ...fields } = await client.lookupKey('s', key, { version: 1 });
      const m = { tree_id: 's', key, root };
      const input = Object.fromEntries([...Object.keys(fields), 'length'].map((name) => [name, `$m.${name}`]));
      const { json } = await prove({ paths: { m }, input });
      assert.deepEqual(json.trees, [{ tree_id: id, name: 's', version: 1, root }]);
      await assertTask(json.task_id, { ...fields, exists: Number(fields.exists), length } as unknown as CircuitInput);
      const siblings = padded(fields.siblings.map(BigInt), 10);
      const sized = await prove({
        circuit_id: 'sized',
        paths: [{ m }],
        inputs: [{ siblings: '$m.siblings', bus: [{ bits: siblings }] }],
      });
      const [item] = (await client.tasks({ batch_id: sized.json.task_id })).tasks;
      await assertTask(item?.task_id as string, { siblings, bus: [{ bits: siblings }] }, undefined, SIZED);
    }
    const short = (m: object, headers = {}) =>
      prove(
        { circuit_id: 'short', paths: { m: { tree_id: 's', version: 1, ...m } }, input: { siblings: '$m.siblings' } },
        { headers },
      );
    const headers = { 'idempotency-key': 'k' };
    assert.equal((await short({ key: 3n }, headers)).status, 202);
    assert.equal((await short({ key: '0x3' }, headers)).status, 200);
    for (const other of [{ key: 5n }, { leaf: 3n }])
      assert.equal((await short(other, headers)).json.code, 'idempotency_conflict');
    assert.match((await short({ key: 4n })).json.error, /has 2 values, too few .* final 0; .*64 fit every key/);
    assert.equal((await short({ key: 4n, pad_to: 2 })).status, 202);
    assert.equal((await short({ key: 2n, pad_to: 2 })).json.field, 'paths.m.pad_to');
  });

  test('the items of a batch with keys are scheduled so that each subtree is contiguous', async () => {
    const keys = range(32).map(BigInt);
    await createSparse('s', keys);
    await prove({
      paths: keys.map((key) => ({ m: { tree_id: 's', key } })),
      inputs: keys.map(() => ({ x: '$m.key' })),
    });
    const order = (await queue()).map(({ batchItem }) => batchItem?.position as number);
    for (const subtrees of [2, 4, 8, 16]) {
      assert.equal(
        order.filter((key, i) => key % subtrees !== (order[i - 1] ?? Number.NaN) % subtrees).length,
        subtrees,
      );
    }
  });

  test('a batch can use several trees and versions, selected by number or by root', async () => {
    const [a, b] = [await createTree('a', FIXED, 6), await createTree('b', LEAN, 3)];
    const old = a.reference.snapshot();
    await client.updateLeaves('a', [{ leaf_index: 1, leaf: 7n }]);
    a.reference.update([{ leafIndex: 1, leaf: 7n }]);
    const items = [
      [{ tree_id: 'a', leaf: 7n }, a.reference.path(1)],
      [{ tree_id: a.id, version: 1, leaf: leafAt(1) }, old.path(1)],
      [{ tree_id: 'a', root: old.root, leaf_index: 5 }, old.path(5)],
      [{ tree_id: 'a', root: a.reference.root, leaf_index: 0 }, a.reference.path(0)],
    ] as const;
    const batch = await client.submitProof({
      circuit_id: 'any',
      paths: items.map(([x]) => ({ x, y: { tree_id: 'b', leaf_index: 2 } })),
      inputs: items.map(() => ({ s: ref('x', 'siblings'), leaves: [ref('x', 'leaf'), ref('y', 'leaf')] })),
      expected_public_signals: items.map(() => [ref('x', 'root'), ref('y', 'root'), null, null]),
    });
    assert.deepEqual(batch.trees, [
      { tree_id: a.id, name: 'a', version: 2, root: String(a.reference.root) },
      { tree_id: b.id, name: 'b', version: 1, root: String(b.reference.root) },
      { tree_id: a.id, name: 'a', version: 1, root: String(old.root) },
    ]);
    const { tasks } = await client.tasks({ batch_id: batch.task_id });
    for (const [i, [, { siblings, leaf, root }]] of items.entries()) {
      const expected = [root, b.reference.root, null, null];
      await assertTask(tasks[i]?.task_id as string, { s: siblings, leaves: [leaf, leafAt(2)] }, expected);
    }
  });

  test('a tree that changes during a request is read at one version, by name and by ID [mutant:paths-mixed-versions]', async (t) => {
    const { id } = await createTree('t', FIXED, 2);
    const get = store.trees.get.bind(store.trees);
    let isChanging = false;
    t.mock.method(store.trees, 'get', async (...args: Parameters<typeof get>) => {
      const tree = await get(...args);
      if (isChanging) return tree;
      isChanging = true;
      await client.appendLeaves(id, [BigInt(tree.version)]);
      isChanging = false;
      return tree;
    });
    const paths = ['t', id.toUpperCase(), id].map((tree_id) => ({ m: { tree_id, leaf_index: 0 } }));
    const { json } = await prove({ paths, inputs: paths.map(() => ({ root: '$m.root' })) });
    assert.deepEqual(
      json.trees.map(({ version }: { version: number }) => version),
      [1],
    );
  });

  test('a retry returns the original task and roots after the tree changes, and the task after the tree is gone', async () => {
    const { id } = await createTree('t', FIXED, 4);
    const m = { tree_id: 't', leaf: leafAt(1) };
    const bodies = [
      { paths: { m }, input: { x: '$m.root', y: 1 } },
      { paths: [{ m }], inputs: [{ x: '$m.root' }] },
    ];
    const send = () => Promise.all(bodies.map((body, i) => prove(body, { headers: { 'idempotency-key': `${i}` } })));
    const outcomes = async () => (await send()).map(({ status, json }) => [status, json.task_id, json.trees]);
    const first = await send();
    const repeated = first.map(({ json }) => [200, json.task_id, json.trees]);
    await client.appendLeaves(id, [1n]);
    assert.deepEqual(await outcomes(), repeated);
    await client.updateLeaves(id, [{ leaf_index: 1, leaf: 0n }]);
    assert.deepEqual(await outcomes(), repeated);

    const headers = { 'idempotency-key': '0' };
    const respelt = { input: { y: '0x1', x: '$m.root' }, paths: { m: { ...m, leaf: `0x${m.leaf.toString(16)}` } } };
    assert.equal((await prove(respelt, { headers })).status, 200);
    for (const other of [
      { input: { x: '$m.leaf', y: 1 } },
      { input: { x: 1, y: '$m.root' } },
      ...[{ leaf: '1' }, { version: 1 }, { pad_to: 9 }].map((change) => ({ paths: { m: { ...m, ...change } } })),
    ]) {
      assert.equal((await prove({ ...bodies[0], ...other }, { headers })).json.code, 'idempotency_conflict');
    }

    for (const { json } of first) await cancel(json.task_id);
    await client.deleteTree(id);
    assert.deepEqual(
      await outcomes(),
      first.map(({ json }) => [200, json.task_id, [{ tree_id: id, version: 1 }]]),
    );
  });

  test('an error names the item and the field but no value, and the request stores nothing', async () => {
    const { reference } = await createTree('lean', LEAN, 5);
    await createTree('fixed', FIXED, 5);
    await createSparse('sparse', [leafAt(0)]);
    const foreign = createClient({ url: gateway.url, apiKey: await createKey(['trees'], 'other') });
    const { tree_id: foreignId } = await foreign.createTree({});
    await client.appendLeaves('lean', [1n]);
    await prune();
    const SECRET = '987654321';
    const good = { tree_id: 'lean', leaf_index: 0 };
    const whole = { siblings: '$m.siblings' };
    type Case = { m?: object; input?: object; expected?: unknown[]; circuit_id?: string };
    const cases: [Case, string, string, RegExp?][] = [
      [{ input: { x: [1, `$${SECRET}.leaf`] } }, 'invalid_input', 'input.x[1]', /names no path/],
      [{ input: { bus: { x: `$m.${SECRET}` } } }, 'invalid_input', 'input.bus.x', /unknown field/],
      ...['$', '$m', '$m.leaf.0', '$m.kind', '$m.tree_id', '$m.constructor', '$constructor.name'].map(
        (x): [Case, string, string] => [{ input: { x } }, 'invalid_input', 'input.x'],
      ),
      [{ expected: [null, `$${SECRET}`, null, null] }, 'invalid_input', 'expected_public_signals[1]'],
      [{ m: { tree_id: 'lean', leaf: SECRET } }, 'leaf_not_found', 'paths.m.leaf'],
      [{ m: { tree_id: 'lean', leaf: `${SECRET}x` } }, 'invalid_leaf', 'paths.m.leaf'],
      [{ m: { tree_id: 'lean', leaf: SECRET.repeat(9).slice(0, 78) } }, 'invalid_leaf', 'paths.m.leaf'],
      [{ m: { ...good, leaf_index: Number(SECRET) } }, 'invalid_leaf_index', 'paths.m.leaf_index'],
      [{ m: { ...good, tree_id: foreignId } }, 'tree_not_found', 'paths.m.tree_id'],
      [{ m: { ...good, root: reference.root } }, 'tree_version_not_found', 'paths.m.root'],
      [{ m: { ...good, version: 1 } }, 'tree_version_not_found', 'paths.m.version'],
      [{ m: { ...good, version: 2, root: SECRET } }, 'invalid_request', 'paths.m.root'],
      [{ m: { ...good, leaf: SECRET } }, 'invalid_request', 'paths.m'],
      [{ m: { ...good, key: SECRET } }, 'invalid_request', 'paths.m'],
      [{ m: { tree_id: 'lean', key: SECRET } }, 'wrong_tree_kind', 'paths.m.key'],
      [{ m: { tree_id: 'sparse', leaf: SECRET } }, 'wrong_tree_kind', 'paths.m.leaf'],
      [{ m: { tree_id: 'sparse', key: SECRET.repeat(9).slice(0, 78) } }, 'invalid_entry', 'paths.m.key'],
      [
        { m: { tree_id: 'sparse', key: SECRET }, input: { x: '$m.leaf' } },
        'invalid_input',
        'input.x',
        /one of root.*old_key/,
      ],
      [{ input: { x: '$m.fnc' } }, 'invalid_input', 'input.x', /lean tree does not have/],
      [{ m: { tree_id: 'lean' } }, 'invalid_request', 'paths.m'],
      [{ m: { ...good, pad_to: 257 } }, 'invalid_request', 'paths.m.pad_to'],
      [{ m: { ...good, pad_to: 2 } }, 'invalid_input', 'paths.m.pad_to'],
      [{ m: { ...good, tree_id: 'fixed' }, input: { x: '$m.index' } }, 'invalid_input', 'input.x', /use leaf_index/],
      [{ input: whole }, 'invalid_input', 'input.siblings', /does not report; set paths.*m.pad_to/],
      [{ input: whole, circuit_id: 'short' }, 'invalid_input', 'input.siblings', /paths\S+ is longer/],
      [{ input: { sibling: '$m.siblings' }, circuit_id: 'short' }, 'invalid_input', 'input.sibling', /not an input/],
      [
        { m: { ...good, tree_id: 'fixed' }, input: whole, circuit_id: 'sized' },
        'invalid_input',
        'input.siblings',
        /pad_to/,
      ],
    ];
    const valid: Record<string, object> = {
      any: {},
      short: { siblings: [0, 0] },
      sized: { siblings: padded([], 10), bus: [{ bits: padded([], 10) }] },
    };
    for (const [{ m = good, input = {}, expected, circuit_id = 'any' }, code, field, message = /./] of cases) {
      const single = { paths: { m }, input, expected_public_signals: expected };
      const batch = {
        paths: [{ m: good }, { m }],
        inputs: [valid[circuit_id], input],
        expected_public_signals: [null, expected ?? null],
      };
      const inBatch = field.replace(/^\w+/, (list) => `${list === 'input' ? 'inputs' : list}[1]`);
      for (const [body, wanted] of [[single, field] as const, [batch, inBatch] as const]) {
        const { json } = await prove({ circuit_id, ...body });
        assert.deepEqual([json.code, json.field], [code, wanted], json.error);
        assert.deepEqual(json.details?.rejected_items, body === batch ? [{ position: 1, code }] : undefined);
        assert.match(json.error, message);
        assert.doesNotMatch(json.error.replace(String(R), ''), /987654|\d{20}/);
      }
    }
    for (const body of [
      { input: {}, paths: [{}] },
      { inputs: [{}], paths: {} },
      { inputs: [{}], paths: [{}, {}] },
      { input: {}, paths: { 'a.b': good } },
      { input: {}, paths: Object.fromEntries(range(17).map((i) => [`p${i}`, good])) },
    ]) {
      const { json } = await prove(body);
      assert.deepEqual([json.code, json.field], ['invalid_request', 'paths'], json.error);
    }
    assert.match((await prove({ input: whole })).json.error, /add the path to paths/);
    assert.deepEqual(await queue(), []);
  });

  /** Asserts that a batch is rejected with these codes by position, where `undefined` stands for a valid item. */
  function assertRejected({ json }: JsonResponse, codes: readonly (string | undefined)[]): void {
    const expected = codes.map((code, position) => ({ position, code })).filter(({ code }) => code !== undefined);
    assert.deepEqual(json.details?.rejected_items, expected, json.error);
    assert.deepEqual([json.code, json.error], [expected[0]?.code, json.details.item_errors[0]]);
    for (const [i, { position }] of expected.entries())
      assert.ok(json.details.item_errors[i].includes(`[${position}]`));
    assert.doesNotMatch(JSON.stringify(json.details), /987654/);
  }

  test('the error of a batch of inputs lists every rejected item, whichever check rejects it', async () => {
    await createTree('t', FIXED, 4);
    const good = { tree_id: 't', leaf: leafAt(1) };
    const cases: [object, unknown, string?][] = [
      [good, {}],
      [good, { x: '$m.index' }, 'invalid_input'],
      [{ ...good, leaf: leafAt(7) }, {}, 'leaf_not_found'],
      [{ ...good, leaf: leafAt(8) }, {}, 'leaf_not_found'],
      [{ ...good, tree_id: 'absent' }, {}, 'tree_not_found'],
      [{ ...good, tree_id: 'absent' }, {}, 'tree_not_found'],
      [{ ...good, root: '5' }, {}, 'tree_version_not_found'],
      [{ ...good, root: '5' }, {}, 'tree_version_not_found'],
      [good, { x: 'text' }, 'invalid_input'],
      [{ ...good, leaf: R }, {}, 'invalid_leaf'],
      [{ ...good, leaf: 'text' }, { x: '$m.leaf' }, 'invalid_leaf'],
      [good, null, 'invalid_input'],
      [good, { x: '$m.leaf' }],
    ];
    const batchOf = (list: typeof cases) => ({
      paths: list.map(([m]) => ({ m })),
      inputs: list.map(([, input]) => input),
    });
    const headers = { 'idempotency-key': 'k' };
    assertRejected(
      await prove(batchOf(cases), { headers }),
      cases.map(([, , code]) => code),
    );
    assert.deepEqual(await queue(), []);
    const valid = cases.filter(([, , code]) => code === undefined);
    assert.equal((await prove(batchOf(valid), { headers })).status, 202);
    assert.equal((await prove(batchOf([...valid, [good, null]]), { headers })).json.code, 'idempotency_conflict');
  });

  test('a similar name is not searched where that is expensive, because every item could ask for it', async () => {
    const { json } = await prove({ circuit_id: 'long', inputs: [{ y: 1 }, { ['y'.repeat(200)]: 1 }] });
    assert.deepEqual(
      json.details.item_errors.map((text: string) => text.includes('did you mean')),
      [true, false],
    );
  });

  test('the error of a Merkle batch lists every rejected item, whichever check rejects it', async () => {
    await createTree('t', FIXED, 3);
    await client.removeLeaves('t', [2]);
    for (const source of [{ tree_id: 't' }, { leaves: [leafAt(0), leafAt(1), 0n] }]) {
      const cases: [object, string?][] = [
        [{ leaf: leafAt(1) }],
        [{ leaf_index: 2 }, 'invalid_leaf'],
        [{ leaf: leafAt(2) }, 'leaf_not_found'],
        [{ leaf: '0' }, 'invalid_leaf'],
        [{ leaf_index: 987654 }, 'invalid_leaf_index'],
        [{ key: leafAt(0) }, 'tree_id' in source ? 'wrong_tree_kind' : 'invalid_request'],
        [{ leaf: R }, 'invalid_leaf'],
        [{ leaf: leafAt(0), leaf_index: 0 }, 'invalid_request'],
        [{ leaf: `${leafAt(0)}x` }, 'invalid_leaf'],
        [{ leaf_index: 0, external_hash: -1 }, 'invalid_external_hash'],
        [{ leaf_index: 0 }],
      ];
      const items = cases.map(([item]) => ({ external_hash: '1', ...item }));
      assertRejected(
        await proveMerkle({ ...source, items }),
        cases.map(([, code]) => code),
      );
      const codes = ['invalid_leaf', undefined, 'invalid_leaf_index', 'invalid_leaf_index'];
      assertRejected(await proveMerkle({ ...source, leaf_indices: [2, 1, -1, 3] }), codes);
    }
    const { json } = await proveMerkle({ tree_id: 't', root: '5', leaf_indices: [0, 1] });
    assert.deepEqual([json.code, json.field, json.details], ['tree_version_not_found', 'root', undefined]);
    assert.deepEqual(await queue(), []);
  });

  test('without the leaves scope, a leaf of a stored tree gets 403 before any lookup or replay [mutant:leaf-tested-without-scope]', async (t) => {
    const { reference } = await createTree('t', FIXED, 4);
    const body = { tree_id: 't', leaf: leafAt(1) };
    const headers = { 'idempotency-key': 'k' };
    assert.equal((await proveMerkle(body, { headers })).status, 202);
    const key = await createKey(['submit', 'read', 'trees', 'cancel']);
    const { mock } = t.mock.method(store.trees, 'paths');
    const items = [{ leaf_index: 0 }, { leaf: leafAt(9) }].map((item) => ({ ...item, external_hash: '1' }));
    assert.equal((await proveMerkle(body, { key, headers })).status, 403);
    assert.equal((await proveMerkle({ tree_id: 't', items }, { key })).status, 403);
    assert.equal(mock.callCount(), 0);
    await createTree('lean', LEAN, 1);
    for (const root of [leafAt(0), leafAt(1)]) {
      assert.equal((await proveMerkle({ tree_id: 'lean', root, leaf_index: 0 }, { key })).json.field, 'tree_id');
    }
    // Neither request tells its sender anything about the leaves. The first one would, if it were a duplicate.
    assert.equal((await proveMerkle({ leaves: range(4).map(leafAt), leaf: leafAt(1) }, { key })).status, 202);
    assert.equal((await proveMerkle({ tree_id: 't', root: reference.root, leaf_index: 0 }, { key })).status, 202);
  });

  test('without the leaves scope, paths get 403 before any lookup or replay [mutant:paths-without-leaves-scope] [mutant:paths-replayed-without-scope]', async (t) => {
    await createTree('t', FIXED, 4);
    const body = { paths: { m: { tree_id: 't', leaf_index: 1 } }, input: { x: '$m.leaf' } };
    const headers = { 'idempotency-key': 'k' };
    assert.equal((await prove(body, { headers })).status, 202);
    const key = await createKey(['submit', 'read', 'trees', 'cancel']);
    const reads = [
      t.mock.method(store.trees, 'get'),
      t.mock.method(store.trees, 'paths'),
      t.mock.method(store.tasks, 'findByIdempotencyKey'),
    ];
    for (const { status, json } of [
      await prove(body, { key, headers }),
      await prove(body, { key }),
      await prove({ paths: [{ m: { tree_id: 'absent', leaf: '5' } }], inputs: [{}] }, { key }),
    ]) {
      assert.deepEqual([status, json.code], [403, 'forbidden']);
    }
    assert.deepEqual(
      reads.map(({ mock }) => mock.callCount()),
      [0, 0, 0],
    );
  });

  test('a key without the leaves scope cannot confirm a guess, read a root or resubmit [mutant:paths-deduplicated-with-literals] [mutant:paths-resubmitted-without-scope]', async () => {
    await createTree('t', LEAN, 1);
    const { json } = await prove({ paths: { m: { tree_id: 't', leaf_index: 0 } }, input: { x: '$m.leaf' } });
    const key = await createKey(['submit', 'read']);
    const reader = createClient({ url: gateway.url, apiKey: key });
    const visible = [await reader.getTask(json.task_id), await reader.tasks(), await sql('SELECT trees FROM tasks')];
    assert.doesNotMatch(JSON.stringify(visible), /987654000/);
    assert.equal((await prove({ input: { x: leafAt(0) } }, { key })).status, 202);
    await cancel(json.task_id);
    await assert.rejects(reader.resubmitTask(json.task_id), { code: 'forbidden' });
    assert.equal((await client.resubmitTask(json.task_id)).created, true);
  });

  test('a task retains its version of every tree, and deleting any of them erases its input [mutant:paths-first-tree-only]', async () => {
    for (const name of ['a', 'b']) await createTree(name, FIXED, 2);
    const [a, b] = ['a', 'b'].map((tree_id) => ({ tree_id, leaf_index: 0 }));
    await client.appendLeaves('b', [1n]);
    const paths = [{ a, b, c: { ...b, version: 1 } }, { a }];
    const { json } = await prove({ paths, inputs: [{ x: '$b.leaf' }, { x: '$a.leaf' }] });
    const [both = '', onlyA = ''] = (await client.tasks({ batch_id: json.task_id })).tasks.map((task) => task.task_id);
    for (const name of ['a', 'b']) await client.appendLeaves(name, [2n]);
    const oldest = async () => {
      await prune();
      return [(await client.getTree('a')).oldest_version, (await client.getTree('b')).oldest_version];
    };
    assert.deepEqual(await oldest(), [1, 1]);
    await cancel(json.task_id);
    const { task_id: copy } = await client.resubmitTask(both);
    assert.deepEqual(await oldest(), [1, 1]);
    await assert.rejects(client.deleteTree('b'), { code: 'tree_in_use' });
    await cancel(copy);
    assert.deepEqual(await oldest(), [2, 3]);
    await client.deleteTree('b');
    assert.deepEqual([...(await store.scheduling.inputs([both, onlyA, copy])).keys()], [onlyA]);
  });

  test('a shuffled batch reads as few pages and changes as few values as a sorted one, and keeps its positions [mutant:paths-order-reveals-indices]', async (t) => {
    const SIZE = 256;
    await createTree('t', FIXED, SIZE);
    const shuffled = range(SIZE).map((i) => (i * 101) % SIZE);
    const decrypt = t.mock.method(DataKey.prototype, 'decrypt');
    /** Returns the pages that a submission reads, and the leaves in the order in which the leader assigns them. */
    async function work(indices: readonly number[], submit: () => Promise<{ task_id: string }>) {
      decrypt.mock.resetCalls();
      const { task_id: id } = await submit();
      const pages = decrypt.mock.calls.filter((call) => call.arguments[0].startsWith('tree_pages/')).length;
      const tasks = await queue();
      const inputs = await store.scheduling.inputs(tasks.map((task) => task.id));
      await cancel(id);
      const values = tasks.map((task) => toHex((inputs.get(task.id) as Uint8Array).subarray(-9 * 32)).match(/.{64}/g));
      // A proof is derived from the previous one, at a cost for each value that differs.
      const changes = values.slice(1).flatMap((own, i) => own?.filter((value, k) => value !== values[i]?.[k])).length;
      const order = tasks.map(({ batchItem }) => indices[batchItem?.position as number] as number);
      assert.equal(new Set(tasks.map(({ groupKey }) => groupKey)).size, 1);
      const leaves = values.map((own) => BigInt(`0x${own?.[0]}`));
      assert.deepEqual(leaves, order.map(leafAt));
      return { pages, changes, order };
    }
    const asMerkle = (indices: number[]) =>
      work(indices, () => client.submitMerkleBatch({ tree_id: 't', leaf_indices: indices }));
    const withPaths = (indices: number[], select: (i: number) => object) =>
      work(indices, () =>
        client.submitProof({
          circuit_id: 'any',
          paths: indices.map((i) => ({ m: { tree_id: 't', ...select(i) } })),
          inputs: indices.map(() => ({ path: [ref('m', 'leaf'), ref('m', 'siblings')] })),
        }),
      );
    const best = await asMerkle(range(SIZE));
    assert.deepEqual(best.order, range(SIZE));
    const merkleByIndex = await asMerkle(shuffled);
    assert.deepEqual([merkleByIndex.pages, merkleByIndex.changes], [best.pages, best.changes]);
    const items = shuffled.map((i) => ({ leaf: leafAt(i), external_hash: '0' }));
    const merkleByLeaf = await work(
      shuffled,
      async () => (await proveMerkle({ leaves: range(SIZE).map(leafAt), items })).json,
    );
    assert.equal(merkleByLeaf.changes, best.changes);
    assert.notDeepEqual(merkleByLeaf.order, merkleByIndex.order);
    assert.deepEqual(await withPaths(range(SIZE), (i) => ({ leaf_index: i })), best);
    const byIndex = await withPaths(shuffled, (i) => ({ leaf_index: i }));
    assert.deepEqual([byIndex.pages, byIndex.changes], [best.pages, best.changes]);
    const byLeaf = await withPaths(shuffled, (i) => ({ leaf: leafAt(i) }));
    assert.equal(byLeaf.changes, best.changes);
    assert.ok(byLeaf.pages <= 2 * best.pages, `${byLeaf.pages} pages`);
    assert.notDeepEqual(byLeaf.order, byIndex.order);
  });

  test('references cannot expand a small body without bound [mutant:references-expand-unbounded] [mutant:path-sources-unbounded]', async () => {
    await createTree('t', LEAN, 2);
    const m = { tree_id: 't', leaf_index: 0, pad_to: 256 };
    const repeated = (count: number) => ({ x: Array(count).fill('$m.siblings') });
    const versions = range(501).map((i) => ({ a: { ...m, version: i }, b: { ...m, version: 1000 + i } }));
    for (const [body, message] of [
      [{ paths: { m }, input: repeated(20_000) }, /references stand for more than/],
      [{ paths: { m }, input: { siblings: '$m.siblings' }, circuit_id: 'vast' }, /references stand for more than/],
      [{ paths: { m }, input: {}, expected_public_signals: repeated(17).x }, /at most 4096 values/],
      [{ paths: Array(30).fill({ m }), inputs: Array(30).fill(repeated(100)) }, /^the encoded inputs exceed/],
      [{ paths: Array(30).fill({ m }), inputs: Array(30).fill(repeated(200)) }, /^the encoded inputs exceed/],
      [{ paths: versions, inputs: versions.map(() => ({})) }, /more than 1000 different trees/],
    ] as const) {
      assert.match((await prove(body)).json.error, message);
    }
  });

  test('paths reserve memory, and the largest number of them fits in the default share [mutant:paths-reserve-no-memory]', async () => {
    await createTree('t', FIXED, 4);
    const named = Object.fromEntries(range(16).map((i) => [`p${i}`, { tree_id: 't', leaf_index: i % 4 }]));
    const batch = (size: number) => ({ paths: Array(size).fill(named), inputs: Array(size).fill({ x: '$p15.leaf' }) });
    await using via = await start({ memoryBytesMax: 16 * 2 ** 20, 'server.body_limit_bytes': 1024 });
    assert.equal((await prove(batch(10), { via })).status, 202);
    assert.equal((await prove(batch(100), { via })).json.code, 'body_too_large');
    assert.equal((await prove(batch(1000))).status, 202);
  });

  test('the paths of keys reserve memory for their lengths, not for the depth of the tree [mutant:key-lookup-memory] [mutant:key-sibling-memory]', async () => {
    // Each of the numbers 0 to 63 begins a path with 240 branches. The paths of 64 to 127 are short.
    const comb = (low: number) => range(240).map((bit) => BigInt(low) + (128n << BigInt(bit)));
    await createSparse('s', comb(0), 254);
    for (const low of range(63))
      await client.changeEntries('s', { set: comb(low + 1).map((key) => ({ key, value: 1n })) });
    await using via = await start({ memoryBytesMax: 16 * 2 ** 20, 'server.body_limit_bytes': 1024 });
    const outcome = async (inputs: number, keyOf: (i: number) => number, version?: (i: number) => number) => {
      const paths = range(inputs).map((i) => ({ m: { tree_id: 's', key: BigInt(keyOf(i)), version: version?.(i) } }));
      return (await prove({ paths, inputs: paths.map(() => ({ x: '$m.length' })) }, { via })).json.code;
    };
    assert.equal(await outcome(600, (i) => 64 + (i % 64)), undefined);
    assert.equal(await outcome(64, (i) => i), 'body_too_large');
    // The paths of different versions are looked up one after another, so only their siblings add up.
    const inTurn = (inputs: number) =>
      outcome(
        inputs,
        () => 0,
        (i) => 1 + (i % 40),
      );
    assert.deepEqual([await inTurn(200), await inTurn(600)], [undefined, 'body_too_large']);
  });

  test('the SDK rejects data that looks like a reference, at any depth [mutant:sdk-data-becomes-reference]', async () => {
    await createTree('t', FIXED, 2);
    const paths = { m: { tree_id: 't', leaf_index: 0 } };
    const real = ref('m', 'leaf');
    const imitations = [
      '$m.leaf',
      [[1, '$m.leaf']],
      [{ bus: { x: '$m.leaf' } }],
      JSON.parse(JSON.stringify(real)),
      JSON.parse('{"__proto__": {"x": "$m.leaf"}}'),
      { text: '$m.leaf' },
      { toJSON: () => '$m.leaf' },
      Object('$m.leaf'),
      Object.create(real),
    ];
    for (const x of imitations) {
      for (const [request, field] of [
        [{ paths, input: { x } }, /^input\.x/],
        [{ paths: [paths], inputs: [{ x }] }, /^inputs\[0\]\.x/],
        [{ paths, input: {}, expected_public_signals: [x, null, null, null] }, /^expected_public_signals\[0\]/],
      ] as const) {
        const submitting = client.submitProof({ circuit_id: 'any', ...request });
        await assert.rejects(submitting, { code: 'invalid_input', field, message: /^(?!.*m\.leaf)/ });
      }
    }
    assert.deepEqual(await queue(), []);
  });
});
