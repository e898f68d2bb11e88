/** Tests how two gateways with one database find, count and remove the members of a tree, by leaf and by row. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, test } from 'node:test';
import { poseidon2 } from 'poseidon-lite';
import { type Client, createClient, type Member, type NewTree, ref, type ZkraftError } from '../../src/client/index.ts';
import type { Scope } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { RequestAdmission } from '../../src/gateway/admission.ts';
import { type TreeShape, zeroValueOf } from '../../src/prover/internal.ts';
import type { CircuitVersion } from '../../src/store/index.ts';
import { readMerkleTask } from '../../src/tasks/index.ts';
import { createApiKey, eventually, openTestStore } from '../store/support.ts';
import { fc } from '../support/fast-check.ts';
import { PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';
import { execute, startTestPostgres } from '../support/postgres.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { scaled } from '../support/scale.ts';
import { gatewayOn, memoryArtifacts, submit } from './support.ts';

const artifacts = memoryArtifacts([10]);
const merkle = (await artifacts.circuits.findVersion(undefined, 'merkle-10')) as CircuitVersion;
const product = { ...merkle, circuitId: 'product', digest: 'a'.repeat(64), manifest: PRODUCT_MANIFEST };
artifacts.circuits.findVersion = async (_owner, id) => [merkle, product].find(({ circuitId }) => circuitId === id);

const postgres = await startTestPostgres();
const connectionString = await postgres.createDatabase();
const store = await openTestStore({ connectionString });
const otherStore = await openTestStore({ connectionString });
const options = { artifacts, authentication: { mode: 'keys', keys: [], lookup: store.keys } } as const;
const gateway = await gatewayOn(store, options);
const otherGateway = await gatewayOn(otherStore, options);
after(async () => {
  for (const resource of [gateway, otherGateway, store, otherStore]) await resource.close();
  await postgres.stop();
});

const OWNER = 'owner';
const clientWith = async (scopes: Scope[], { url } = gateway) =>
  createClient({ url, apiKey: await createApiKey(store, OWNER, scopes), retry: { retriesMax: 0 } });
const client = await clientWith(['submit', 'read', 'trees', 'leaves']);
const otherClient = await clientWith(['trees'], otherGateway);

const rowOf = (number: number): [bigint, bigint] => [7_000_000n + BigInt(number), BigInt(number % 3)];
const leafOf = (number: number): bigint => poseidon2(rowOf(number));
const positionsOf = (leaves: readonly bigint[], wanted: readonly bigint[]): number[] =>
  [...leaves.keys()].filter((index) => wanted.includes(leaves[index] as bigint));

const REPEATS = { allow_duplicates: true, restore_members: true, reuse_positions: true } as const;

async function treeOf(leaves: readonly bigint[], settings: NewTree = { depth: 10, row_length: 2 }): Promise<string> {
  const { tree_id: id } = await client.createTree(settings);
  if (leaves.length > 0) await client.appendLeaves(id, leaves, { ...REPEATS, row_length: settings.row_length });
  return id;
}

/** Makes a tree's versions look like those of a release that kept no counts, and removes those before `oldest`. */
async function forgetCounts(id: string, oldest = 0): Promise<void> {
  await execute(
    connectionString,
    `UPDATE tree_versions SET member_count = NULL, removed_count = NULL WHERE tree_id = '${id}' AND size > 0;
     DELETE FROM tree_versions WHERE tree_id = '${id}' AND version < ${oldest};
     UPDATE trees SET oldest_version = ${oldest} WHERE id = '${id}'`,
  );
}

async function countMembers(logger = silentLogger): Promise<void> {
  while (await store.trees.countMembers({ logger, signal: new AbortController().signal }));
}

/** Every request that names a member of a tree, other than a removal. The last two need a tree for the Merkle circuit. */
const requestsFor = (via: Client, tree_id: string, member: Member, at: { root?: string } = {}) => {
  const source = { tree_id, ...at, ...member } as { tree_id: string; leaf: bigint };
  const input = { a: ref('member', 'leaf'), b: 1 };
  return [
    () => via.lookupLeaf(tree_id, member, at),
    () => via.submitProof({ circuit_id: 'product', paths: { member: source }, input }),
    () => via.submitMerkleTask(source),
    () => via.submitMerkleBatch({ tree_id, ...at, items: [{ ...member, external_hash: '1' }] } as never),
  ];
};

const shapes: Record<string, TreeShape> = {
  'a fixed tree': { kind: 'fixed', depth: 10, zeroValue: 0n },
  'a fixed tree with another zero value': { kind: 'fixed', depth: 10, zeroValue: 3n },
  'a lean tree': { kind: 'lean' },
};
for (const [title, shape] of Object.entries(shapes)) {
  test(`random changes of ${title} with repeated leaves match zk-kit, and a removed member has no proof [mutant:removal-first-position-only]`, async () => {
    const zero = zeroValueOf(shape);
    const isProvable = shape.kind === 'fixed' && zero === 0n;
    const members = Array.from({ length: 6 }, (_, number) => leafOf(number));
    const leaf = fc.constantFrom(zero, ...members);
    const step = fc.record({
      type: fc.constantFrom('append', 'append', 'update', 'remove', 'remove', 'race', 'truncate', 'rollback'),
      leaves: fc.constantFrom(1, 3, 70).chain((length) => fc.array(leaf, { minLength: length, maxLength: length })),
      numbers: fc.array(fc.nat(members.length - 1), { minLength: 1, maxLength: 3 }),
      pick: fc.nat(),
    });
    const property = fc.asyncProperty(fc.array(step, { minLength: 12, maxLength: 12 }), async (steps) => {
      const settings = shape.kind === 'fixed' ? { depth: shape.depth, zero_value: zero } : shape;
      const start = [...members, ...new Array(64).fill(zero), ...members];
      const id = await treeOf(start, settings);
      const history: (readonly bigint[])[] = [[], start];
      const latest = () => history.at(-1) as readonly bigint[];
      const countOf = (leaves: readonly bigint[]) => leaves.filter((value) => value !== zero).length;
      const without = (leaves: readonly bigint[], gone: bigint[]) =>
        leaves.map((value) => (gone.includes(value) ? zero : value));

      async function remove(numbers: readonly number[], pick: number, isRace: boolean): Promise<void> {
        const gone = numbers.map(leafOf);
        const named = numbers.map((number, i) => ((pick + i) % 2 ? { row: rowOf(number) } : { leaf: leafOf(number) }));
        if (!gone.every((value) => latest().includes(value))) {
          return await assert.rejects(client.removeMembers(id, named), { code: 'leaf_not_found' });
        }
        const append = () => otherClient.appendLeaves(id, gone, REPEATS);
        const early = isRace && pick % 2 === 0 ? append() : undefined;
        const removing = client.removeMembers(id, named);
        const [removal, appended] = await Promise.all([removing, isRace ? (early ?? append()) : undefined]);
        if (appended && appended.version < removal.version) history.push([...latest(), ...gone]);
        const positions = positionsOf(latest(), gone);
        history.push(without(latest(), gone));
        assert.deepEqual(removal.removed_indices, positions);
        assert.equal(removal.root, `${(await ReferenceTree.create(shape, latest())).root}`);
        const { change } = await client.treeVersion(id, removal.version);
        assert.deepEqual(change, { type: 'update', count: positions.length, removed: positions.length });
        if (appended && appended.version > removal.version) history.push([...latest(), ...gone]);
        const root = removal.root as string;
        for (const member of named) {
          for (const request of requestsFor(client, id, member, { root }).slice(0, isProvable ? 4 : 2)) {
            await assert.rejects(request(), { code: 'leaf_not_found' });
          }
        }
        if (!isProvable) return;
        const byIndex = client.submitMerkleBatch({ tree_id: id, root, leaf_indices: positions });
        await assert.rejects(
          byIndex,
          ({ details }: ZkraftError) => details.rejected_items?.length === positions.length,
        );
      }

      for (const { type, leaves, numbers, pick } of steps) {
        const { length } = latest();
        if (type === 'remove' || type === 'race') {
          await remove(numbers, pick, type === 'race');
        } else if (type === 'rollback') {
          const version = pick % history.length;
          await client.rollbackTree(id, version, { restore_members: true });
          history.push(history[version] as bigint[]);
        } else if (type === 'append' || length === 0) {
          await client.appendLeaves(id, leaves, REPEATS);
          history.push([...latest(), ...leaves]);
        } else if (type === 'truncate') {
          await client.truncateTree(id, length - (pick % length));
          history.push(latest().slice(0, pick % length));
        } else {
          const updates = leaves.map((value, i) => ({ leaf_index: (pick + i * i) % length, leaf: value }));
          await client.updateLeaves(id, updates, REPEATS);
          history.push(updates.reduce((all, update) => all.with(update.leaf_index, update.leaf), latest()));
        }
        const model = await ReferenceTree.create(shape, latest());
        const tree = await client.getTree(id);
        assert.deepEqual(
          [tree.version, tree.root, tree.member_count],
          [history.length - 1, `${model.root}`, countOf(latest())],
        );
        const number = pick % members.length;
        const positions = positionsOf(latest(), [leafOf(number)]);
        const lookup = client.lookupLeaf(id, { row: rowOf(number) });
        if (positions[0] === undefined) {
          await assert.rejects(lookup, { code: 'leaf_not_found' });
          continue;
        }
        const { leaf_indices, leaf_index, siblings } = await lookup;
        const expected = [positions, positions[0], model.path(positions[0]).siblings.map(String)];
        assert.deepEqual([leaf_indices, leaf_index, siblings], expected);
      }
      const { versions } = await client.treeVersions(id, { limit: 100 });
      assert.deepEqual(versions.map((version) => version.member_count).reverse(), history.map(countOf));

      // As after an upgrade from a release without counts, which may have pruned the oldest versions.
      const oldest = (steps[0]?.pick ?? 0) % 4;
      await forgetCounts(id, oldest);
      await countMembers();
      const counted = await client.treeVersions(id, { limit: 100 });
      const [first, ...later] = versions.toReversed().slice(oldest);
      assert.deepEqual(counted.versions.toReversed().slice(1), later);
      assert.equal(counted.versions.at(-1)?.member_count, first?.member_count);
    });
    await fc.assert(property, { numRuns: scaled(3, 40), endOnFailure: true });
  });
}

test('a tree without counts reports none and accepts changes, until a gateway that starts has counted it', async () => {
  const id = await treeOf([1n, 0n, 3n, 4n], { depth: 10 });
  await forgetCounts(id);
  const changed = [await client.removeMembers(id, [{ leaf: 3n }]), await client.appendLeaves(id, [5n, 6n])];
  for (const tree of [...changed, await client.getTree(id)]) assert.ok(!('member_count' in tree));
  await using _started = await gatewayOn(otherStore, options);
  await eventually(async () => assert.equal((await client.getTree(id)).member_count, 4));
  assert.deepEqual((await client.treeVersion(id, 2)).change, { type: 'update', count: 1, removed: 1 });
});

test('a damaged tree is reported, and does not keep the others from being counted', async (t) => {
  const [damaged = '', intact = ''] = [await treeOf([1n], { depth: 10 }), await treeOf([1n], { depth: 10 })].sort();
  for (const id of [damaged, intact]) await forgetCounts(id);
  await execute(connectionString, 'DELETE FROM tree_pages WHERE tree_id = $1', [damaged]);
  const logger = silentLogger.child({});
  const error = t.mock.method(logger, 'error');
  await countMembers(logger);
  assert.deepEqual(
    [(await client.getTree(damaged)).member_count, (await client.getTree(intact)).member_count],
    [undefined, 1],
  );
  assert.match(JSON.stringify(error.mock.calls[0]?.arguments), new RegExp(`${damaged}.*page of the tree is missing`));
  await client.deleteTree(damaged);
});

test('a removal that waits for the lock also removes the position that an append adds meanwhile', async (t) => {
  const id = await treeOf([leafOf(1), leafOf(2)]);
  const change = store.trees.change.bind(store.trees);
  t.mock.method(store.trees, 'change', async (...args: Parameters<typeof change>) => {
    await otherClient.appendLeaves(id, [leafOf(1)], { ...REPEATS, row_length: 2 });
    return await change(...args);
  });
  assert.deepEqual((await client.removeMembers(id, [{ row: rowOf(1) }])).removed_indices, [0, 2]);
});

test('a row selects the same path as its leaf, in a stored tree and among the leaves of a request', async () => {
  const leaves = [leafOf(1), leafOf(2), leafOf(2)];
  const { root, leaf, leafIndex, siblings } = (
    await ReferenceTree.create(shapes['a fixed tree'] as TreeShape, leaves)
  ).path(1);
  for (const source of [{ tree_id: await treeOf(leaves) }, { leaves, depth: 10 }]) {
    const { task_id: taskId } = await client.submitMerkleTask({ ...source, row: rowOf(2) });
    const { payload, input } = (await store.tasks.find(OWNER, taskId)) ?? {};
    assert.ok(input && payload?.kind === 'merkle');
    assert.deepEqual(readMerkleTask({ payload, input }).path, { root, leaf, leafIndex, siblings });
    const items = [rowOf(1), rowOf(3), rowOf(2)].map((row) => ({ row, external_hash: '1' }));
    await assert.rejects(client.submitMerkleBatch({ ...source, items }), (error: ZkraftError) => {
      assert.deepEqual(
        [error.field, error.details.rejected_items],
        ['items[1].row', [{ position: 1, code: 'leaf_not_found' }]],
      );
      return !error.message.includes(`${rowOf(3)[0]}`) && !error.message.includes(`${leafOf(3)}`);
    });
  }
});

test("without the leaves scope, a member's row and a stranger's get the same 403 [mutant:row-tested-without-scope] [mutant:removal-without-scope]", async () => {
  const id = await treeOf([leafOf(1), leafOf(2)]);
  const weak = await clientWith(['submit', 'read', 'cancel', 'trees']);
  const idempotencyKey = randomUUID();
  await client.removeMembers(id, [{ row: rowOf(2) }], { idempotencyKey });
  const errorsFor = async (member: Member) => {
    const removals = [{}, { idempotencyKey }].map((key) => () => weak.removeMembers(id, [member], key));
    const errors: unknown[] = [];
    for (const request of [...requestsFor(weak, id, member), ...removals]) {
      const { code, message, details } = await request().then(
        () => assert.fail('accepted'),
        (error: ZkraftError) => error,
      );
      assert.equal(code, 'forbidden');
      errors.push([message, details]);
    }
    return errors;
  };
  const ofMember = await errorsFor({ row: rowOf(1) });
  for (const other of [{ row: rowOf(2) }, { row: rowOf(3) }, { row: [1n] }, { leaf: leafOf(1) }]) {
    assert.deepEqual(await errorsFor(other), ofMember);
  }
  assert.equal((await client.getTree(id)).member_count, 1);
});

test('without the leaves scope, no response has the leaf index of a task', async () => {
  const tree_id = await treeOf([0, 1, 2].map(leafOf));
  const single = await client.submitMerkleTask({ tree_id, leaf: leafOf(2) });
  const batch = await client.submitMerkleBatch({ tree_id, leaf_indices: [2] });
  // Only a finished item is among the results.
  await execute(
    connectionString,
    `UPDATE tasks SET status = 'cancelled', completed_at = now() WHERE batch_id = '${batch.task_id}'`,
  );
  const paths = [`tasks/${single.task_id}`, `tasks/${batch.task_id}/results`, 'tasks?limit=1', 'submissions?limit=2'];
  for (const scopes of [['read'], ['read', 'leaves'], ['admin']] satisfies Scope[][]) {
    const headers = { authorization: `Bearer ${await createApiKey(store, OWNER, scopes)}` };
    for (const path of paths) {
      const text = await (await fetch(`${gateway.url}/api/v1/${path}`, { headers })).text();
      assert.match(text, /"merkle_root"/, path);
      assert.equal(text.includes('leaf_index'), scopes.join() !== 'read', `${path} with ${scopes}`);
    }
  }
});

test("without the leaves scope, submitting the right index does not find another key's task", async () => {
  const tree_id = await treeOf([0, 1, 2].map(leafOf));
  const scopes: Scope[][] = [['submit', 'leaves'], ['submit'], ['submit']];
  const keys = await Promise.all(scopes.map((each) => createApiKey(store, OWNER, each)));
  for (const status of [202, 200]) {
    for (const key of keys) {
      for (const selection of [{ leaf_index: 2 }, { leaf_indices: [1, 2] }]) {
        const response = await submit(gateway.url, { tree_id, ...selection }, { authorization: `Bearer ${key}` });
        assert.equal(response.status, status);
      }
    }
  }
});

test('a removal with a stranger, or with more than 4,096 positions, changes nothing', async () => {
  // The positions of the first member lie in more pages than one round of a search reads, and in two segments of the index.
  const leaves = Array.from({ length: 2 ** 17 + 640 }, (_, i) =>
    i % 32 === 0 ? 5n : BigInt(i % 32 === 1 && i < 2 ** 17) * 6n,
  );
  leaves[2] = 7n;
  const id = await treeOf(leaves, { kind: 'lean' });
  assert.deepEqual((await client.lookupLeaf(id, 5n)).leaf_indices, positionsOf(leaves, [5n]).slice(0, 4096));
  for (const [values, code, field] of [
    [[5n], 'invalid_request', 'remove'],
    [[6n, 7n], 'invalid_request', 'remove'],
    [[7n, 8n], 'leaf_not_found', 'remove[1].leaf'],
    [[5n, 8n], 'leaf_not_found', 'remove[1].leaf'],
    [[0n], 'leaf_not_found', 'remove[0].leaf'],
    [[], 'invalid_request', 'remove'],
  ] as const) {
    await assert.rejects(
      client.removeMembers(
        id,
        values.map((leaf) => ({ leaf })),
      ),
      { code, field },
    );
  }
  await assert.rejects(client.removeMembers(id, [{ leaf: 7n, row: [7n] }]), { field: 'remove[0]' });
  const removal = await client.removeMembers(id, [{ leaf: 6n }, { leaf: '0x6' }]);
  assert.deepEqual([removal.version, removal.removed_indices], [2, positionsOf(leaves, [6n])]);
  const { version } = await client.removeLeaves(id, positionsOf(leaves, [5n]).slice(0, 4090));
  const rest = await client.lookupLeaf(id, 5n, { version });
  assert.deepEqual(rest.leaf_indices, positionsOf(leaves, [5n]).slice(4090));
});

test('a repeated removal returns its original positions, also after the member has returned and the version is pruned', async () => {
  const id = await treeOf([leafOf(1), leafOf(2), leafOf(1)]);
  const key = { idempotencyKey: randomUUID() };
  const original = await client.removeMembers(id, [{ row: rowOf(1) }], key);
  await client.appendLeaves(id, [leafOf(1)], { row_length: 2, restore_members: true });
  while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
  await assert.rejects(client.treeVersion(id, original.version), { code: 'tree_version_not_found' });
  const replay = await client.removeMembers(id, [{ row: rowOf(1).map((value) => `0x${value.toString(16)}`) }], key);
  assert.deepEqual([replay.version, replay.member_count, replay.removed_indices], [original.version, 1, [0, 2]]);
  await assert.rejects(client.removeMembers(id, [{ row: rowOf(2) }], key), { code: 'idempotency_conflict' });
  assert.deepEqual((await client.lookupLeaf(id, leafOf(1))).leaf_indices, [3]);
});

test('row_length rejects rows of another length, is replaced only by a sync, and is restored by a rollback', async () => {
  const creation = [{ depth: 10 }, { idempotencyKey: randomUUID() }] as const;
  const { tree_id: id, row_length: initial } = await client.createTree(...creation);
  const declared = await client.appendLeaves(id, [leafOf(1)], { row_length: 2 });
  assert.deepEqual([initial, declared.row_length], [null, 2]);
  const { tree_id: again, row_length: replayed } = await client.createTree(...creation);
  assert.deepEqual([again, replayed], [id, null]);
  await assert.rejects(client.createTree({ depth: 10, row_length: 2 }, creation[1]), { code: 'idempotency_conflict' });
  const short = { row: [rowOf(1)[0]] };
  for (const request of [
    ...requestsFor(client, id, short),
    () => client.removeMembers(id, [short]),
    () => client.appendLeaves(id, [leafOf(2)]),
    () => client.appendLeaves(id, new Array(2_000).fill(1n), { row_length: 3 }),
    () => client.updateLeaves(id, [{ leaf_index: 0, leaf: 1n }], { row_length: 1 }),
  ]) {
    await assert.rejects(request(), { code: 'invalid_leaf' });
  }
  assert.equal((await client.appendLeaves(id, [0n])).row_length, 2);
  assert.equal((await client.updateLeaves(id, [], { row_length: 3, syncing: true })).row_length, 3);
  assert.equal((await client.rollbackTree(id, 0)).row_length, null);
  await assert.rejects(client.createTree({ kind: 'sparse', row_length: 2 }), { code: 'wrong_tree_kind' });
  assert.equal((await client.createTree({ kind: 'sparse' })).member_count, undefined);
});

test("a batch is ordered only in its owner's turn of parsing", async (t) => {
  const id = await treeOf([1n, 2n, 3n, 4n]);
  const indices = [0, 2, 1, 3];
  const { parse } = RequestAdmission.prototype;
  const results: unknown[] = [];
  t.mock.method(RequestAdmission.prototype, 'parse', async function (this: RequestAdmission, work: () => unknown) {
    results.push(await parse.call(this, work));
    return results.at(-1);
  });
  const inserted = t.mock.method(store.batches, 'insertBatch');
  await client.submitMerkleBatch({ tree_id: id, leaf_indices: indices });
  const paths = indices.map((index) => ({ member: { tree_id: id, leaf_index: index } }));
  await client.submitProof({
    circuit_id: 'product',
    paths,
    inputs: indices.map(() => ({ a: ref('member', 'leaf'), b: 1 })),
  });
  const orders = inserted.mock.calls.map((call) => call.arguments[0].order);
  assert.deepEqual(
    orders.map((order) => order !== undefined && results.includes(order)),
    [true, true],
  );
});

test('the error for a root from within one append names that cause, and does not blame pruning', async () => {
  const id = await treeOf([11n, 22n, 33n]);
  const { root } = await ReferenceTree.create(shapes['a fixed tree'] as TreeShape, [11n, 22n]);
  await assert.rejects(client.submitMerkleTask({ tree_id: id, root, leaf: 22n }), ({ code, message }: ZkraftError) => {
    assert.match(message, /within one append.*one leaf at a time/);
    assert.doesNotMatch(message, /pruned/);
    return code === 'tree_version_not_found';
  });
});
