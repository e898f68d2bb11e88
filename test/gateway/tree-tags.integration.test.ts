/** Tests tags, and the retention of versions around them. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, describe, it } from 'node:test';
import { Client as PgClient } from 'pg';
import { type Client, createClient } from '../../src/client/node.ts';
import { fc } from '../support/fast-check.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { scaled } from '../support/scale.ts';
import { sampleTask } from '../support/store-samples.ts';
import { nextStep } from '../support/sync-steps.ts';
import { gatewayOn, HOUR_MS, type TestGateway, testGateway } from './support.ts';

const SHAPE = { kind: 'fixed', depth: 10, zeroValue: 0n } as const;
const MONTH_MS = 720 * HOUR_MS;
const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));

describe('tags and retention', () => {
  let fixture: TestGateway;
  let client: Client;
  let database: PgClient;
  before(async () => {
    fixture = await testGateway();
    client = createClient({ url: fixture.gateway.url });
    database = new PgClient(fixture.connectionString);
    await database.connect();
  });
  after(async () => {
    await database.end();
    await fixture.gateway.close();
  });

  const sql = async (text: string, ...values: unknown[]) => (await database.query(text, values)).rows;
  const create = async () => (await client.createTree({ depth: SHAPE.depth })).tree_id;
  const retained = async (id: string) =>
    (await client.treeVersions(id, { limit: 100 })).versions.map(({ version }) => version).reverse();
  async function prune(versionRetentionMs = 0, ownerBytesMax?: number): Promise<void> {
    while (await fixture.store.trees.prune({ versionsKept: 1, versionRetentionMs, ownerBytesMax }));
  }
  async function age(id: string, hours: number): Promise<void> {
    await sql(
      `UPDATE tree_versions SET created_at = created_at - $2 * interval '1 hour' WHERE tree_id = $1`,
      id,
      hours,
    );
    await sql(`UPDATE tree_tags SET released_at = released_at - $2 * interval '1 hour' WHERE tree_id = $1`, id, hours);
  }
  /** Returns a tree whose version n has the leaves 1 to n. */
  async function grown(versions: number): Promise<string> {
    const id = await create();
    for (const leaf of range(versions)) await client.appendLeaves(id, [leaf]);
    return id;
  }
  /** Asserts that every page row is visible in a retained version, and that the tree's counters add up to its rows. */
  async function assertNothingLeaks(id: string): Promise<void> {
    const [stored] = await sql(
      `SELECT (SELECT count(*)::int FROM tree_pages p WHERE tree_id = id AND NOT EXISTS (
           SELECT FROM tree_versions v WHERE tree_id = id AND pruned_at IS NULL AND p.version = (
             SELECT max(version) FROM tree_pages WHERE tree_id = id AND page_id = p.page_id AND version <= v.version))) AS unread,
         (storage_bytes + spare_bytes - (SELECT coalesce(sum(length(content)), 0) FROM tree_pages WHERE tree_id = id)
           - (SELECT sum(256 + coalesce(length(updates), 0)) FROM tree_versions WHERE tree_id = id AND pruned_at IS NULL))::int AS uncounted,
         (spare_bytes - (SELECT coalesce(sum(spare_bytes), 0) FROM tree_versions WHERE tree_id = id AND version >= oldest_version))::int AS spare
       FROM trees WHERE id = $1`,
      id,
    );
    assert.deepEqual(stored, { unread: 0, uncounted: 0, spare: 0 });
  }

  it('retain exactly the tagged versions, which match zk-kit and can be restored, through random changes [mutant:tagged-version-pruned] [mutant:tagged-pages-pruned]', async () => {
    const step = fc.record({
      type: fc.constantFrom(
        'append',
        'append',
        'update',
        'truncate',
        'rollback',
        'tag',
        'tag',
        'untag',
        'prune',
        'spare',
        'abandon',
      ),
      pick: fc.nat(),
      count: fc.constantFrom(1, 3, 70),
      tag: fc.constantFrom('a', 'b', 'constructor'),
    });
    const property = fc.asyncProperty(fc.array(step, { minLength: 40, maxLength: 40 }), async (steps) => {
      const id = await create();
      const history: (readonly bigint[])[] = [[]];
      const tags = new Map<string, number>();
      let kept = [0];
      let fresh = 1;
      async function checkPruned(pick: number): Promise<void> {
        await prune();
        kept = kept.filter((version) => version === history.length - 1 || [...tags.values()].includes(version));
        assert.deepEqual([await retained(id), (await client.getTree(id)).tags], [kept, Object.fromEntries(tags)]);
        await assertNothingLeaks(id);
        for (const [tag, version] of [...tags, [undefined, history.length - 1] as const]) {
          const leaves = history[version] as bigint[];
          assert.deepEqual((await client.treeLeaves(id, { tag }).next()).value ?? [], leaves.map(String));
          if (leaves.length === 0) continue;
          const { root, leaf, siblings } = (await ReferenceTree.create(SHAPE, leaves)).path(pick % leaves.length);
          const path = await client.lookupLeaf(id, leaf, { tag });
          assert.deepEqual([path.version, path.root, path.siblings], [version, `${root}`, siblings.map(String)]);
        }
      }
      for (const { type, pick, count, tag } of steps) {
        const leaves = history.at(-1) as bigint[];
        const version = kept[pick % kept.length] as number;
        let next: readonly bigint[] | undefined;
        if (type === 'tag') tags.set(tag, (await client.tagTree(id, tag, { version })).version);
        else if (type === 'untag' && tags.delete(tag)) await client.untagTree(id, tag);
        else if (type === 'prune') await checkPruned(pick);
        else if (type === 'spare') {
          await age(id, 25);
          await prune(MONTH_MS);
          kept = (await retained(id)).filter((it) => kept.includes(it));
          await assertNothingLeaks(id);
        } else if (type === 'abandon' && leaves.length > 0) {
          const begun = await client.updateLeaves(id, [{ leaf_index: pick % leaves.length, leaf: 0n }], {
            syncing: true,
          });
          const step = nextStep(await client.truncateTree(id, Math.min(count, leaves.length), nextStep(begun)));
          const { version: last } = await client.appendLeaves(id, range(70, 10_000), {
            ...step,
            reuse_positions: true,
          });
          await age(id, 25);
          await prune(MONTH_MS);
          await client.rollbackTree(id, last - 3);
          await assert.rejects(client.treeLeaves(id, { version: last }).next(), { code: 'tree_version_not_found' });
          await assertNothingLeaks(id);
          history.push([], [], [], leaves);
          kept = (await retained(id)).filter((it) => kept.includes(it) || it > last);
        } else if (type === 'rollback') {
          next = history[version];
          await client.rollbackTree(id, version, { restore_members: true });
        } else if (type === 'truncate' && leaves.length >= count) {
          next = leaves.slice(0, -count);
          await client.truncateTree(id, count);
        } else if (type === 'update' && leaves.length > 0) {
          next = leaves.with(pick % leaves.length, BigInt(fresh));
          await client.updateLeaves(id, [{ leaf_index: pick % leaves.length, leaf: BigInt(fresh) }]);
        } else if (leaves.length < 900) {
          next = [...leaves, ...range(count, fresh)];
          await client.appendLeaves(id, range(count, fresh), { reuse_positions: true });
        }
        fresh += count;
        if (next) kept.push(history.push(next) - 1);
      }
      await checkPruned(0);
      for (const tag of tags.keys()) await client.untagTree(id, tag);
      tags.clear();
      await checkPruned(1);
      await client.deleteTree(id);
    });
    await fc.assert(property, { numRuns: scaled(4, 100), endOnFailure: true });
  });

  it('select a version on every route, and pin a task to the version that the tag has at submission', async () => {
    const id = await grown(2);
    const { root } = await client.getTree(id);
    await client.appendLeaves(id, [3n]);
    const tagged = await fetch(`${fixture.gateway.url}/api/v1/trees/${id}/tags/next`, { method: 'PUT' });
    assert.equal(Reflect.get(Object(await tagged.json()), 'version'), 3);
    assert.deepEqual((await client.tagTree(id, 'live', { root: root as string })).tags, { next: 3, live: 2 });
    assert.deepEqual((await client.treeVersion(id, 2)).tags, ['live']);
    assert.equal((await client.treePath(id, 0, { tag: 'live' })).root, root);
    const download = await fetch(`${fixture.gateway.url}/api/v1/trees/${id}/leaves?tag=live`);
    assert.equal(await download.text(), '1\n2\n');
    const { task_id: taskId } = await client.submitMerkleTask({ tree_id: id, tree_tag: 'live', leaf: 2n });
    assert.equal((await client.rollbackTree(id, { tag: 'live' })).root, root);
    await client.tagTree(id, 'live');
    assert.equal(Reflect.get(await client.getTask(taskId), 'version'), 2);
    const missing = { code: 'tree_version_not_found', remedy: /\(live, next\)/ };
    await assert.rejects(client.submitMerkleTask({ tree_id: id, tree_tag: 'x', leaf: 2n }), {
      ...missing,
      field: 'tree_tag',
    });
    await assert.rejects(client.untagTree(id, 'toString'), missing);
    await assert.rejects(client.treePath(id, 0, { tag: 'live', version: 2 }), { code: 'invalid_request' });
  });

  it('keep a tree from being deleted unasked, but not after their own deletion', async () => {
    const [id, untagged] = [await grown(1), await grown(1)];
    for (const tree of [id, untagged]) await client.tagTree(tree, 'live');
    await assert.rejects(client.deleteTree(id), { code: 'tree_has_tags', message: /live.*delete_tagged/ });
    assert.equal((await client.treePath(id, 0, { tag: 'live' })).leaf, '1');
    await client.deleteTree(id, { delete_tagged: true });
    await client.untagTree(untagged, 'live');
    await client.deleteTree(untagged);
    for (const tree of [id, untagged]) await assert.rejects(client.getTree(tree), { code: 'tree_not_found' });
  });

  it('never name an unfinished sync, and are at most 100', async () => {
    const id = await grown(1);
    const begun = await client.appendLeaves(id, [2n], { syncing: true });
    await assert.rejects(client.tagTree(id, 'live'), { code: 'tree_syncing' });
    await client.appendLeaves(id, [3n], nextStep(begun, false));
    await assert.rejects(client.treePath(id, 0, { version: 2 }), { code: 'tree_syncing', remedy: /^(?!.*rollback)/ });
    for (const number of range(100)) await client.tagTree(id, `t${number}`, { version: 1 });
    await assert.rejects(client.tagTree(id, 'live', { version: 1 }), /100 tags/);
    assert.equal((await client.tagTree(id, 't1', { version: 0 })).tags.t1, 0);
  });

  it('keep a version for a day after it loses its tag, and while a task uses it, but no later version', async () => {
    const id = await grown(4);
    await client.tagTree(id, 'live', { version: 1 });
    const sample = sampleTask(randomUUID(), { owner: 'anonymous', trees: [{ id, version: 1 }] });
    const { task } = await fixture.store.tasks.insert(sample);
    await age(id, 721);
    await prune(MONTH_MS);
    assert.deepEqual(await retained(id), [1, 4]);
    await client.tagTree(id, 'live');
    await age(id, 25);
    await prune(MONTH_MS);
    assert.deepEqual(await retained(id), [1, 4]);
    await sql(`UPDATE tasks SET status = 'cancelled', completed_at = now() WHERE id = $1`, task.id);
    await age(id, -2);
    await prune(MONTH_MS);
    assert.deepEqual(await retained(id), [1, 4]);
    await age(id, 2);
    await prune(MONTH_MS);
    assert.deepEqual(await retained(id), [4]);
  });

  it('charge no more for a month of moving tags than for a day of them', async () => {
    const charged: number[] = [];
    for (const retentionMs of [24 * HOUR_MS, MONTH_MS]) {
      const id = await grown(1);
      for (const leaf of range(6, 2)) {
        await client.tagTree(id, 'live');
        await client.updateLeaves(id, [{ leaf_index: 0, leaf }]);
        await age(id, 25);
        await prune(retentionMs);
      }
      await assertNothingLeaks(id);
      charged.push((await client.getTree(id)).storage_bytes);
      await client.deleteTree(id, { delete_tagged: true });
    }
    assert.ok((charged[1] as number) <= (charged[0] as number), `${charged}`);
  });

  it('free what a sync stored if the quota refuses it', async (t) => {
    const id = await create();
    const { storage_bytes: before, root } = await client.appendLeaves(id, range(1000));
    const usedBytes = await fixture.store.owners.storedBytes('anonymous');
    const full = await gatewayOn(fixture.store, { 'server.storage_bytes_max': usedBytes + before / 2 });
    t.after(() => full.close());
    const options = { sync: true, moveMembers: true, appendLeavesMax: 100 };
    await client.truncateTree(id, 1000, { syncing: true });
    const syncing = createClient({ url: full.url }).importLeaves(id, range(999, 2), options);
    await assert.rejects(syncing, { code: 'storage_quota_exceeded', message: /again has the contents of version 1/ });
    const tree = await client.getTree(id);
    assert.deepEqual([tree.root, tree.storage_bytes], [root, before + 256 * (tree.version - 1)]);
    await client.deleteTree(id);
  });

  it('keep versions for 30 days without charging for more than one, and drop the oldest beyond a share of the quota', async (t) => {
    await prune();
    const [older, newer, brief] = [await grown(20), await grown(20), await grown(20)];
    await age(brief, 25);
    await prune(24 * HOUR_MS);
    await age(older, 700);
    await age(newer, 25);
    await prune(MONTH_MS);
    const { storage_bytes: charged } = await client.getTree(brief);
    for (const id of [older, newer]) {
      assert.equal((await retained(id)).length, 21);
      // The keyed hashes of two leaves can share a row of the index, and its format byte.
      assert.ok(Math.abs((await client.getTree(id)).storage_bytes - charged) < 20);
    }
    const [{ spare }] = await sql(`SELECT sum(spare_bytes)::int AS spare FROM trees WHERE deleted_at IS NULL`);
    await prune(MONTH_MS, 3 * spare);
    const left = await retained(older);
    assert.ok(left.length > 1 && left.length < 21 && left.at(-1) === 20, `${left}`);
    assert.equal((await retained(newer)).length, 21);
    await assertNothingLeaks(older);

    const usedBytes = await fixture.store.owners.storedBytes('anonymous');
    const full = await gatewayOn(fixture.store, { 'server.storage_bytes_max': usedBytes + 5_000 });
    t.after(() => full.close());
    assert.ok(spare > 5_000);
    await createClient({ url: full.url }).appendLeaves(newer, [21n]);
    // The unfinished sync keeps one spare version, which takes all the room.
    await client.appendLeaves(older, [21n], { syncing: true });
    await age(older, 25);
    await prune(MONTH_MS);
    await age(newer, 25);
    await prune(MONTH_MS, 4);
    assert.deepEqual([await retained(older), await retained(newer)], [[20, 21], [21]]);
  });
});
