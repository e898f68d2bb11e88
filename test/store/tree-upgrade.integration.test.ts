/** Tests trees whose database is reverted to an earlier schema, which leaves what its release could store, and is migrated again. */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { after, test } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { packElements } from '../../src/common/index.ts';
import { migrate, type Store } from '../../src/store/index.ts';
import { gatewayOn } from '../gateway/support.ts';
import { execute, NEEDS_SERVER, startTestPostgres } from '../support/postgres.ts';
import { nextStep } from '../support/sync-steps.ts';
import { HOUR_MS, openTestStore } from './support.ts';

const RC4_SCHEMA = 1;
const TAGS_SCHEMA = 6;
const RC5_SCHEMA = 8;

const postgres = await startTestPostgres();
after(() => postgres.stop());

async function withTrees(url: string, use: (client: Client, store: Store) => Promise<void>): Promise<void> {
  const store = await openTestStore({ connectionString: url });
  try {
    await using gateway = await gatewayOn(store);
    await use(createClient({ url: gateway.url }), store);
  } finally {
    await store.close();
  }
}

const leavesOf = async (client: Client, tree: string): Promise<string> =>
  (await Readable.from(client.treeLeaves(tree)).toArray()).flat().join();

test(
  "rc.4's duplicates, unfinished syncs and sparse trees of the default depth work after the migration",
  NEEDS_SERVER,
  async () => {
    const url = await postgres.createDatabase();
    const longKey = { set: [{ key: 2n ** 160n, value: 1n }] };
    await withTrees(url, async (client) => {
      for (const name of ['repeats', 'resumed', 'abandoned']) {
        await client.createTree({ name, depth: 4 });
        await client.appendLeaves(name, [5n, 6n, 5n], { allow_duplicates: true });
        if (name !== 'repeats') await client.updateLeaves(name, [{ leaf_index: 1, leaf: 7n }], { syncing: true });
      }
      await client.createTree({ name: 'sparse', kind: 'sparse' });
      await assert.rejects(client.changeEntries('sparse', longKey), { code: 'key_collision' });
    });
    await migrate(url, 'down', { to: RC4_SCHEMA });
    await migrate(url, 'up');

    await withTrees(url, async (client) => {
      assert.deepEqual((await client.lookupLeaf('repeats', 5n)).leaf_indices, [0, 2]);
      await client.tagTree('repeats', 'live');
      await client.appendLeaves('repeats', [8n]);
      await assert.rejects(client.appendLeaves('repeats', [5n]), { code: 'duplicate_leaf' });
      assert.deepEqual((await client.removeMembers('repeats', [{ leaf: 5n }])).removed_indices, [0, 2]);
      assert.equal((await client.treePath('repeats', 2, { tag: 'live' })).leaf, '5');

      await assert.rejects(client.treePath('resumed', 0), { code: 'tree_syncing' });
      await client.appendLeaves('resumed', [8n], nextStep(await client.getTree('resumed'), false));
      await client.rollbackTree('abandoned', 1);
      assert.deepEqual([await leavesOf(client, 'resumed'), await leavesOf(client, 'abandoned')], ['5,7,5,8', '5,6,5']);
      for (const name of ['resumed', 'abandoned']) assert.equal((await client.treePath(name, 2)).leaf, '5');

      const { depth, size } = await client.changeEntries('sparse', longKey);
      assert.deepEqual([depth, size], [64, 1]);
    });
  },
);

test(
  "rc.5's trees get their records from their retained versions, and are marked if those leave gaps",
  NEEDS_SERVER,
  async () => {
    const url = await postgres.createDatabase();
    const pruneAll = async (store: Store) => {
      while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
    };
    const grow = async (client: Client, name: string) => {
      await client.createTree({ name, depth: 10 });
      for (const leaf of [1n, 2n, 3n]) await client.appendLeaves(name, [leaf]);
    };
    await withTrees(url, async (client, store) => {
      for (const name of ['grown', 'unaudited', 'removed', 'undone', 'tagged']) await grow(client, name);
      await client.tagTree('tagged', 'live');
      for (const name of ['removed', 'tagged']) await client.removeLeaves(name, [1]);
      await client.rollbackTree('undone', 2);
      for (const name of ['removed', 'undone', 'tagged'])
        await client.appendLeaves(name, [4n], { reuse_positions: true });
      await pruneAll(store);
      await execute(url, 'DELETE FROM audit WHERE target = $1', [(await client.getTree('unaudited')).tree_id]);

      for (const name of ['busy', 'damaged', 'abandoned']) await grow(client, name);
      // One transaction derives 256 versions.
      for (let leaf = 10n; leaf < 270n; leaf++) await client.updateLeaves('busy', [{ leaf_index: 0, leaf }]);
      await client.rollbackTree('busy', 2, { restore_members: true });
      await client.updateLeaves('busy', [], { syncing: true });
      await client.removeLeaves('damaged', [0]);
      await client.appendLeaves('abandoned', [4n], { syncing: true });
      await client.rollbackTree('abandoned', 3);
      await client.createTree({ name: 'sparse', kind: 'sparse' });
      await client.changeEntries('sparse', { set: [1n, 2n].map((key) => ({ key, value: 1n })) });
      await client.changeEntries('sparse', { delete: [1n] });
      await execute(url, 'DELETE FROM tree_pages WHERE tree_id = $1 AND version = 3', [
        (await client.getTree('damaged')).tree_id,
      ]);
    });
    await migrate(url, 'down', { to: RC5_SCHEMA });
    await migrate(url, 'up');

    // A store without a gateway derives nothing in the background.
    const store = await openTestStore({ connectionString: url });
    try {
      await pruneAll(store);
      const id = await store.trees.idOf('anonymous', 'busy');
      const leaves = packElements([3n, ...Array.from({ length: 261 }, (_, i) => BigInt(10 + i))]);
      const affected = await store.trees.preview('anonymous', id, { leaves, indexOf: (position) => 2 + position });
      assert.deepEqual(affected, { returning_members: 261, reused_positions: 0 });
      while (await store.trees.deriveRecords());
      await pruneAll(store);
    } finally {
      await store.close();
    }

    await withTrees(url, async (client) => {
      const { trees } = await client.trees();
      const named = (state: string) =>
        trees.flatMap(({ name, departures }) => (departures === state ? name : [])).sort();
      assert.deepEqual(['none', 'recorded', 'unknown'].map(named), [
        ['abandoned', 'grown'],
        ['busy', 'sparse'],
        ['damaged', 'removed', 'tagged', 'unaudited', 'undone'],
      ]);
      assert.ok(trees.every(({ oldest_version }) => oldest_version > 0));
      const restores = { code: 'change_restores_members' };
      await assert.rejects(client.appendLeaves('tagged', [2n]), restores);
      await assert.rejects(client.changeEntries('sparse', { set: [{ key: 1n, value: 2n }] }), restores);
      await assert.rejects(client.importLeaves('removed', [5n], { start: 4 }), { field: 'confirm' });
      for (const name of ['abandoned', 'grown']) await client.importLeaves(name, [1n, 2n, 3n, 5n, 4n]);
    });
  },
);

test('the schemas with tags and with records exclude every earlier build', async () => {
  const oldestUser = 'SELECT compatible_from FROM schema_migrations WHERE version = $1';
  const url = await postgres.createDatabase();
  for (const schema of [TAGS_SCHEMA, RC5_SCHEMA + 1])
    assert.deepEqual(await execute(url, oldestUser, [schema]), [{ compatible_from: schema }]);
});

test(
  'reverting the tags drops the versions that only they retained, and charges the quota for spare ones',
  NEEDS_SERVER,
  async () => {
    const url = await postgres.createDatabase();
    const retention = { versionsKept: 1, versionRetentionMs: 720 * HOUR_MS };
    const versionsOf = async (client: Client) =>
      (await client.treeVersions('t')).versions.map(({ version }) => version);
    await withTrees(url, async (client, store) => {
      await client.createTree({ name: 't', depth: 4 });
      for (const leaf of [1n, 2n, 3n, 4n]) await client.appendLeaves('t', [leaf]);
      await client.tagTree('t', 'live', { version: 1 });
      while (await store.trees.prune({ versionsKept: 2, versionRetentionMs: 0 }));
      const bytesBeforeSparing = (await client.getTree('t')).storage_bytes;
      await execute(url, "UPDATE tree_versions SET created_at = created_at - interval '2 days'");
      while (await store.trees.prune(retention));
      assert.ok((await client.getTree('t')).storage_bytes < bytesBeforeSparing);
      assert.deepEqual(await versionsOf(client), [4, 3, 1]);
    });
    await migrate(url, 'down', { to: TAGS_SCHEMA - 1 });
    const accounts = `SELECT (SELECT count(*)::int FROM tree_pages WHERE page_id = 0) AS leaf_pages,
      (storage_bytes - (SELECT sum(length(content)) FROM tree_pages) - 256 * (SELECT count(*) FROM tree_versions WHERE pruned_at IS NULL))::int AS uncounted
      FROM trees`;
    assert.deepEqual(await execute(url, accounts), [{ leaf_pages: 2, uncounted: 0 }]);
    await migrate(url, 'up');

    await withTrees(url, async (client, store) => {
      assert.deepEqual([await versionsOf(client), (await client.getTree('t')).tags], [[4, 3], {}]);
      assert.equal((await client.treePath('t', 2, { version: 3 })).leaf, '3');
      await client.appendLeaves('t', [5n]);
      while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
      assert.deepEqual([await versionsOf(client), await leavesOf(client, 't')], [[5], '1,2,3,4,5']);
    });
  },
);
