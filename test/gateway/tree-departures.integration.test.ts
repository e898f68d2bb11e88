/** Tests the record of those who left a tree. test/client/changing-list.integration.test.ts compares its rules with a model. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { type Client, createClient } from '../../src/client/node.ts';
import { toBytesBE } from '../../src/common/index.ts';
import { createApiKey } from '../store/support.ts';
import { execute } from '../support/postgres.ts';
import { nextStep } from '../support/sync-steps.ts';
import { gatewayOn, type TestGateway, testGateway } from './support.ts';

const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const entries = (keys: readonly bigint[], value = 1n) => keys.map((key) => ({ key, value }));
const affected = (returning: number, reused: number) => ({ returning_members: returning, reused_positions: reused });

describe('the record of departures', () => {
  let fixture: TestGateway;
  let client: Client;
  before(async () => {
    fixture = await testGateway({}, { isNew: true });
    client = createClient({ url: fixture.gateway.url });
  });
  after(() => fixture.gateway.close());

  async function create(leaves: readonly bigint[]): Promise<string> {
    const { tree_id: id } = await client.createTree();
    await client.appendLeaves(id, leaves);
    return id;
  }
  async function preview(...request: Parameters<Client['previewChange']>) {
    const { returning_members, reused_positions } = await client.previewChange(...request);
    return { returning_members, reused_positions };
  }
  async function recordOf(id: string): Promise<Buffer[]> {
    const rows = await execute(
      fixture.connectionString,
      'SELECT content FROM tree_departures WHERE tree_id = $1 ORDER BY row_id',
      [id],
    );
    return rows.map(({ content }) => content as Buffer);
  }

  it('covers a rollback of many pages, and does not grow when the same members leave again', async () => {
    const leaves = range(20_000);
    const id = await create(leaves);
    assert.equal((await client.getTree(id)).departures, 'none');
    assert.equal((await client.rollbackTree(id, 0)).departures, 'recorded');
    assert.deepEqual(await preview(id, { leaves, start: 0 }), affected(20_000, 0));
    assert.deepEqual(await preview(id, { leaves: range(20_000, 15_001), start: 3_000 }), affected(5_000, 17_000));
    const record = await recordOf(id);
    await client.rollbackTree(id, 1, { restore_members: true });
    assert.deepEqual(await preview(id, { leaves, start: 0 }), affected(0, 0));
    await client.truncateTree(id, 20_000);
    assert.deepEqual(await recordOf(id), record);
  });

  it('tells the entries that left a sparse tree from those that moved to other pages', async () => {
    const { tree_id: id } = await client.createTree({ kind: 'sparse' });
    const keys = range(4_000);
    const { version } = await client.changeEntries(id, { set: entries(keys) });
    const step = await client.changeEntries(id, { set: entries(range(4_000, 5_000)) }, { syncing: true });
    await client.changeEntries(id, { set: entries(range(10, 1_000), 2n), delete: range(700) }, nextStep(step, false));
    assert.deepEqual(await preview(id, { set: entries(keys) }), affected(710, 0));
    assert.deepEqual(await preview(id, { set: entries(keys, 3n) }), affected(700, 0));
    await client.rollbackTree(id, version, { restore_members: true });
    assert.deepEqual(await preview(id, { set: entries(keys, 2n) }), affected(10, 0));
    assert.deepEqual(await preview(id, { set: entries(range(4_096, 4_950)) }), affected(4_000, 0));
  });

  it('counts what a rollback within a sync has dropped, and an update of what the sync has appended', async () => {
    const id = await create([1n]);
    await client.appendLeaves(id, [2n]);
    const begun = await client.rollbackTree(id, 1, { syncing: true });
    await assert.rejects(client.appendLeaves(id, [3n], nextStep(begun, false)), { details: affected(0, 1) });
    await client.appendLeaves(id, [3n], { ...nextStep(begun, false), reuse_positions: true });
    await client.truncateTree(id, 1);
    const end = nextStep(await client.appendLeaves(id, [0n], { syncing: true }), false);
    await assert.rejects(client.updateLeaves(id, [{ leaf_index: 1, leaf: 2n }], end), { details: affected(1, 1) });
  });

  it('has other hashes in each tree and no leaf, and goes with its tree', async () => {
    const leaf = 0x123456789abcdef0123456789abcdefn;
    const ids = [await create([leaf]), await create([leaf])];
    for (const id of ids) await client.truncateTree(id, 1);
    const [first, second] = (await Promise.all(ids.map(recordOf))).map((rows) => Buffer.concat(rows));
    assert.notDeepEqual(first, second);
    assert.equal(first?.includes(Buffer.from(toBytesBE(leaf).subarray(-6))), false);
    await client.deleteTree(ids[0] as string);
    assert.deepEqual(await recordOf(ids[0] as string), []);
  });

  it('counts against the quota, but never against a removal, a truncation or a rollback', async (t) => {
    const id = await create(range(3));
    const storedBytes = () => fixture.store.owners.storedBytes('anonymous');
    const full = await gatewayOn(fixture.store, { 'server.storage_bytes_max': (await storedBytes()) + 100_000 });
    t.after(() => full.close());
    const limited = createClient({ url: full.url });
    await limited.appendLeaves(id, [4n]);
    await execute(fixture.connectionString, 'UPDATE trees SET departure_bytes = 1e9 WHERE id = $1', [id]);
    assert.ok((await client.getTree(id)).storage_bytes > 1e9);
    await assert.rejects(limited.appendLeaves(id, [5n]), { code: 'storage_quota_exceeded' });
    await limited.removeLeaves(id, [0]);
    await limited.truncateTree(id, 1);
    await limited.rollbackTree(id, 0);
    assert.deepEqual(await execute(fixture.connectionString, 'SELECT FROM removal_reserves'), []);
    await client.deleteTree(id);
  });

  it('is previewed only with the leaves scope, and for the kind of the tree', async (t) => {
    const { store } = fixture;
    const gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
    t.after(() => gateway.close());
    const id = await create([1n]);
    const previewAs = async (...key: [owner: string, scopes: ('trees' | 'leaves')[]]) =>
      createClient({ url: gateway.url, apiKey: await createApiKey(store, ...key) }).previewChange(id, { leaves: [1n] });
    await assert.rejects(previewAs('anonymous', ['trees']), { code: 'forbidden' });
    await assert.rejects(previewAs('other', ['leaves']), { code: 'tree_not_found' });
    await assert.rejects(preview(id, { set: entries([1n]) }), { code: 'wrong_tree_kind' });
    await assert.rejects(preview(id, { leaves: [1n], set: [] }), { code: 'invalid_request' });
  });
});
