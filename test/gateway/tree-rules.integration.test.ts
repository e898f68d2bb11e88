/** Tests the rules that the gateway applies to every change of a tree, whichever client sends it. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { type Client, createClient, type Tree } from '../../src/client/node.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { createApiKey } from '../store/support.ts';
import { fc } from '../support/fast-check.ts';
import { scaled } from '../support/scale.ts';
import { nextStep } from '../support/sync-steps.ts';
import { gatewayOn, type TestGateway, testGateway } from './support.ts';

/** An example of EIP-55, and the same with another last digit. */
const ADDRESS = '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed';
const TYPO = `${ADDRESS.slice(0, -1)}e`;

const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const count = (leaves: readonly bigint[], leaf: bigint): number => leaves.filter((other) => other === leaf).length;
const outcomeOf = (change: Promise<Tree>) => change.catch((error) => ZkraftError.from(error));

describe('the rules of a change', () => {
  let fixture: TestGateway;
  let client: Client;
  before(async () => {
    fixture = await testGateway();
    client = createClient({ url: fixture.gateway.url });
  });
  after(() => fixture.gateway.close());

  async function create(leaves: readonly bigint[], shape = {}): Promise<string> {
    const { tree_id: id } = await client.createTree(shape);
    if (leaves.length > 0) await client.appendLeaves(id, leaves, { allow_duplicates: true });
    return id;
  }
  async function send(method: string, path: string, body: object | string) {
    const isText = typeof body === 'string';
    const headers = { 'content-type': isText ? 'text/plain' : 'application/json' };
    const init = { method, headers, body: isText ? body : JSON.stringify(body) };
    const response = await fetch(`${fixture.gateway.url}/api/v1/${path}`, init);
    return (await response.json()) as { code?: string; error: string; size?: number };
  }

  it('refuse exactly the results with a new duplicate, and the rollbacks that restore a member [mutant:sync-end-unchecked] [mutant:rollback-restores-unasked]', async () => {
    const leaf = fc.oneof(fc.bigInt(0n, 4n), fc.bigInt(5n, 400n), fc.bigInt(1000n, 1100n));
    const step = fc.record({
      type: fc.constantFrom('append', 'update', 'swap', 'truncate', 'rollback'),
      writes: fc.array(fc.tuple(fc.oneof(fc.nat(3), fc.nat()), leaf), { minLength: 1, maxLength: 3 }),
      syncs: fc.constantFrom(false, false, true),
      isAllowed: fc.constantFrom(false, false, false, true),
    });
    const property = fc.asyncProperty(fc.array(step, { minLength: 25, maxLength: 25 }), async (steps) => {
      const history = [{ leaves: [...range(140, 5), 5n, 6n], version: 1 }];
      let leaves = history[0]?.leaves as bigint[];
      const id = await create(leaves);
      for (const { type, writes, syncs, isAllowed } of steps) {
        const complete = history.at(-1)?.leaves as bigint[];
        const [pick = 0, other = 0] = writes.map(([index]) => index % leaves.length);
        let next = [...leaves];
        if (type === 'rollback') {
          const target = history[pick % history.length] as (typeof history)[number];
          const restored = new Set(target.leaves.filter((it) => it !== 0n && !complete.includes(it))).size;
          const outcome = await outcomeOf(client.rollbackTree(id, target.version, { restore_members: isAllowed }));
          const repeats = target.leaves.some((it) => it !== 0n && count(target.leaves, it) > count(complete, it));
          assert.equal(outcome instanceof ZkraftError, repeats && !isAllowed);
          if (outcome instanceof ZkraftError) {
            assert.match(
              `${outcome.code} ${outcome.message}`,
              RegExp(`^rollback_restores_members.* back ${restored || 'a'} `),
            );
            continue;
          }
          ({ leaves } = target);
          history.push({ leaves, version: outcome.version });
          continue;
        }
        const consent = { allow_duplicates: isAllowed, restore_members: true, reuse_positions: true };
        const options = { ...nextStep(await client.getTree(id), syncs), ...consent };
        let changing: Promise<Tree>;
        if (type === 'append') {
          next.push(...writes.map(([, value]) => value));
          changing = client.appendLeaves(id, next.slice(leaves.length), options);
        } else if (type === 'truncate') {
          next = next.slice(0, -writes.length);
          changing = client.truncateTree(id, writes.length, options);
        } else {
          const swap = [pick, other].map((index, i) => [index, leaves[i ? pick : other] as bigint] as const);
          const updates = (type === 'swap' ? swap : writes).map(([i, leaf]) => ({ leaf_index: i % next.length, leaf }));
          for (const update of updates) next[update.leaf_index] = update.leaf;
          changing = client.updateLeaves(id, updates, options);
        }
        const isNew = (it: bigint): boolean => it !== 0n && count(next, it) > Math.max(1, count(complete, it));
        const outcome = await outcomeOf(changing);
        assert.equal(outcome instanceof ZkraftError, !syncs && !isAllowed && next.some(isNew));
        if (outcome instanceof ZkraftError) {
          const [first = -1, written = -1] = outcome.details.leaf_indices ?? [];
          assert.ok(first !== written && next[first] === next[written] && isNew(next[written] as bigint));
          assert.notEqual(next[written], complete[written]);
          const listed = [written, ...(outcome.details.other_duplicates ?? []).map(([, index]) => index as number)];
          assert.deepEqual(listed.map((index) => next[index]).sort(), [...new Set(next.filter(isNew))].sort());
          continue;
        }
        leaves = next;
        if (!syncs) history.push({ leaves, version: outcome.version });
      }
      assert.deepEqual((await client.treeLeaves(id).next()).value.map(BigInt), leaves);
    });
    await fc.assert(property, { numRuns: scaled(8, 200), endOnFailure: true });
  });

  it('find a duplicate and a removed member across the segments of the index', async () => {
    const size = 2 ** 17 + 70;
    const id = await create(range(size), { kind: 'lean' });
    await assert.rejects(client.appendLeaves(id, [7n]), { details: { leaf_indices: [6, size] } });
    const update = [{ leaf_index: 3, leaf: BigInt(size) }];
    await assert.rejects(client.updateLeaves(id, update), { details: { leaf_indices: [size - 1, 3] } });
    await client.updateLeaves(id, [...update, { leaf_index: size - 1, leaf: 4n }]);
    await client.rollbackTree(id, 1);
    await client.truncateTree(id, 71);
    await assert.rejects(client.rollbackTree(id, 1), /bring back 71 /);
  });

  it('find a duplicate, within a page or across pages, in a change of every page', async () => {
    const pages = 256;
    const id = await create(range(64 * pages));
    const removals = Array.from({ length: pages }, (_, page) => ({ leaf_index: 64 * page, leaf: 0n }));
    const writing = (leaf: bigint) => client.updateLeaves(id, [...removals, { leaf_index: 70, leaf }]);
    await assert.rejects(writing(72n), { details: { leaf_indices: [71, 70] } });
    await assert.rejects(writing(2n), { details: { leaf_indices: [1, 70] } });
    assert.equal((await writing(1n)).member_count, 63 * pages);
  });

  it('bring back a removed duplicate only if asked', async () => {
    const id = await create([5n, 6n, 5n]);
    await client.removeLeaves(id, [2]);
    await assert.rejects(client.rollbackTree(id, 1), { code: 'rollback_restores_members' });
  });

  it('store one of many simultaneous appends of a leaf, and replay it', async () => {
    const id = await create([1n]);
    const append = (key: bigint) => outcomeOf(client.appendLeaves(id, [42n], { idempotencyKey: `key-${key}` }));
    const codes = async () => (await Promise.all(range(6).map(append))).map((it) => Reflect.get(it, 'code'));
    const first = await codes();
    assert.deepEqual(first.toSorted(), [...Array(5).fill('duplicate_leaf'), undefined]);
    assert.deepEqual(await codes(), first);
  });

  it('name positions only to a key with the leaves scope', async (t) => {
    const { store } = fixture;
    const gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
    t.after(() => gateway.close());
    const writer = createClient({ url: gateway.url, apiKey: await createApiKey(store, 'ann', ['trees']) });
    const { tree_id: id } = await writer.createTree();
    await writer.appendLeaves(id, [5n, 5n, 6n], { allow_duplicates: true });
    const error = (await outcomeOf(writer.appendLeaves(id, [7n, 6n]))) as ZkraftError;
    assert.deepEqual([error.code, error.field, error.details], ['duplicate_leaf', undefined, {}]);
    assert.doesNotMatch(error.message, /\d/);
    const updated = await writer.updateLeaves(id, [{ leaf_index: 0, leaf: 0n }], { report_replaced: true });
    assert.equal(updated.remaining_indices, undefined);
  });

  it('report the cleared positions that were empty, and where replaced members remain', async () => {
    const id = await create([5n, 0n, 6n, 5n, 7n, 5n]);
    const updates = [0n, 0n, 7n, undefined, 6n].flatMap((leaf, i) =>
      leaf === undefined ? [] : { leaf_index: i, leaf },
    );
    const tree = await client.updateLeaves(id, updates, { report_replaced: true });
    assert.deepEqual([tree.empty_indices, tree.remaining_indices], [[1], [3, 5]]);
  });

  it('refuse a wrong EIP-55 checksum wherever an address can stand, and accept lower case', async () => {
    const sparse = `trees/${await create([], { kind: 'sparse', depth: 161 })}`;
    const requests = async (address: string) => {
      const list = async () => `trees/${await create([1n])}`;
      const member = await create([BigInt(address)], { depth: 8 });
      return [
        ['POST', `${await list()}/leaves`, { leaves: [address] }],
        ['POST', `${await list()}/leaves`, `${address}\n`],
        ['POST', `${await list()}/leaves`, { rows: [['1', address]] }],
        ['PATCH', `${await list()}/leaves`, { updates: [{ leaf_index: 0, leaf: address }] }],
        ['POST', `trees/${member}/lookup`, { leaf: address }],
        ['POST', 'tasks/merkle', { tree_id: member, leaf: address }],
        ['POST', 'tasks/merkle', { leaves: [address], leaf_index: 0, depth: 8 }],
        ['POST', 'tasks/merkle', { tree_id: member, leaf_index: 0, external_hash: address }],
        ['PATCH', `trees/${member}/leaves`, { remove: [{ leaf: address }] }],
        ['PATCH', `${sparse}/entries`, { set: [{ key: address, value: '1' }] }],
        ['PATCH', `${sparse}/entries`, { set: [{ key: '1', value: address }] }],
        ['POST', `${sparse}/lookup`, { key: address }],
        ['PATCH', `${sparse}/entries`, { delete: [address] }],
      ] as const;
    };
    for (const [method, path, body] of await requests(TYPO)) {
      const { error } = await send(method, path, body);
      assert.match(error, /wrong EIP-55 checksum.*lower case/);
      assert.doesNotMatch(error, /5aAeb/i);
    }
    for (const address of [ADDRESS, TYPO.toLowerCase()]) {
      for (const [method, path, body] of await requests(address)) {
        assert.equal((await send(method, path, body)).error, undefined);
      }
    }
  });

  it('accept only declared hashes and the zero value in a tree of rows, also in a sync', async () => {
    const id = await create([], { zero_value: 9n, row_length: 2 });
    const undeclared = { code: 'invalid_leaf', field: 'row_length' };
    await client.appendLeaves(id, [5n], { row_length: 2 });
    for (const options of [{}, { syncing: true }]) {
      await assert.rejects(client.appendLeaves(id, [9n, 0n], options), undeclared);
      await assert.rejects(client.updateLeaves(id, [{ leaf_index: 0, leaf: 6n }], options), undeclared);
      await assert.rejects(client.appendLeaves(id, [6n], { ...options, row_length: 3 }), undeclared);
    }
    await client.appendLeaves(id, [9n]);
    const replace = (syncing: boolean) =>
      client.updateLeaves(id, [{ leaf_index: 0, leaf: 6n }], { syncing, row_length: 3 });
    await assert.rejects(replace(false), undeclared);
    const step = nextStep(await replace(true), false);
    await assert.rejects(client.rollbackTree(id, step.sync_base as number, { row_length: 4 }), undeclared);
    assert.equal((await client.updateLeaves(id, [], step)).row_length, 3);
    assert.equal((await client.removeLeaves(id, [0])).member_count, 0);
  });

  it('let only its own steps continue or end a sync, and anyone abandon it [mutant:sync-ended-by-anyone]', async () => {
    const id = await create([1n]);
    const append = (options: object) => client.appendLeaves(id, [3n], options);
    await assert.rejects(client.appendLeaves(id, [], { syncing: false }), { code: 'invalid_leaves' });
    const stale = { code: 'tree_version_conflict' };
    await assert.rejects(append({ syncing: false, sync_base: 1, expected_version: 1 }), stale);
    const step = nextStep(await client.appendLeaves(id, [2n], { syncing: true }));
    for (const syncing of [true, false]) {
      for (const fault of [
        { sync_base: undefined },
        { sync_base: 0 },
        { expected_version: undefined },
        { syncing: undefined },
      ])
        await assert.rejects(append({ ...step, syncing, ...fault }), { code: 'tree_syncing' });
      await assert.rejects(append({ ...step, syncing, expected_version: 1 }), stale);
    }
    await assert.rejects(client.rollbackTree(id, 1, { syncing: true }), { code: 'tree_syncing' });
    assert.equal((await send('POST', `trees/${id}/leaves?syncing=false`, '3\n')).code, 'tree_syncing');
    assert.equal((await send('POST', `trees/${id}/leaves?syncing=true&sync_base=1&expected_version=2`, '3\n')).size, 3);
    const { size, sync_base } = await client.rollbackTree(id, 1, { syncing: false });
    assert.deepEqual([size, sync_base], [1, undefined]);
  });

  it('refuse a text body without any line break', async () => {
    const path = `trees/${await create([])}/leaves`;
    for (const body of ['112233', '1'.repeat(200)])
      assert.match((await send('POST', path, body)).error, /--data-binary/);
    assert.equal((await send('POST', path, '11\n')).size, 1);
    assert.equal((await send('POST', path, '22\r33')).size, 3);
  });

  it('refuse a key that could collide, unless the depth was chosen', async () => {
    const set = (id: string, key: bigint) => client.changeEntries(id, { set: [{ key, value: 1n }] });
    const id = await create([], { kind: 'sparse' });
    await set(id, 2n ** 63n - 1n);
    await assert.rejects(set(id, 2n ** 63n), { code: 'key_collision', remedy: /at least 65\b/ });
    await assert.rejects(set(id, 2n ** 160n - 1n), { remedy: /at least 161\b/ });
    assert.equal((await set(await create([], { kind: 'sparse', depth: 64 }), 2n ** 160n - 1n)).size, 1);
  });

  it('change the entries of a sparse tree in a rollback only if asked, or to abandon a sync', async () => {
    const id = await create([], { kind: 'sparse' });
    await client.changeEntries(id, { set: [{ key: 1n, value: 1n }] });
    await client.changeEntries(id, { set: [{ key: 2n, value: 1n }], delete: [1n] }, { syncing: true });
    await assert.rejects(client.rollbackTree(id, 0), { code: 'rollback_restores_members' });
    await client.rollbackTree(id, 1);
    await assert.rejects(client.rollbackTree(id, 0), { code: 'rollback_restores_members' });
    assert.equal((await client.rollbackTree(id, 0, { restore_members: true })).size, 0);
  });
});
