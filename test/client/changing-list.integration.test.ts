/**
 * Applies random edits to a list, with syncs that keep positions, interruptions, tags, rollbacks, pruning and concurrent
 * clients. Every complete version is compared with a model, whose roots and paths zk-kit computes.
 */
import assert from 'node:assert/strict';
import { after, before, it } from 'node:test';
import { type Client, createClient, ZkraftError } from '../../src/client/node.ts';
import { leavesOf } from '../cli/tree-samples.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { dyingClient } from './intercepting.ts';

const DEPTH = 10;
/** What a client can meet if another one changes the tree at the same time, or has left it unfinished. */
const CONFLICTS = ['tree_version_conflict', 'tree_syncing', 'duplicate_leaf'];

let fixture: TestGateway;
let client: Client;
before(async () => {
  fixture = await testGateway();
  client = createClient({ url: fixture.gateway.url });
});
after(() => fixture.gateway.close());

async function runHistory(kind: 'fixed' | 'lean', random: SeededRandom, actions: number): Promise<void> {
  const zero = kind === 'fixed' ? 9n : 0n;
  const shape = kind === 'fixed' ? { kind, depth: DEPTH, zeroValue: zero } : { kind };
  const pick = <T>(items: readonly T[]): T => items[random.below(items.length)] as T;
  const membersOf = (leaves: readonly bigint[]) => leaves.filter((leaf) => leaf !== zero);
  let nextLeaf = 100n;
  const newLeaf = () => nextLeaf++;
  // A page of the tree has 64 leaves.
  let list = Array.from({ length: pick([1, 5, 63, 130]) }, newLeaf);
  const created = await client.importLeaves(kind === 'fixed' ? { depth: DEPTH, zero_value: zero } : { kind }, list);
  const id = created.tree.tree_id;
  /** The leaves of each complete version that has been checked, and of the latest one. */
  const versions = new Map([[created.tree.version, list]]);
  let model = list;
  let checked = created.tree.version;
  const tags = new Map<string, number>();

  function edited(): bigint[] {
    const rows = [...list];
    for (let edits = 1 + random.below(6); edits > 0; edits--) {
      const at = random.below(rows.length + 1);
      const edit = pick(['add', 'add', 'change', 'remove', 'move', 'restore']);
      const gone = edit === 'add' || edit === 'restore' ? [] : rows.splice(at, 1);
      if (edit === 'add' || edit === 'change') rows.splice(at, 0, newLeaf());
      if (edit === 'move') rows.splice(random.below(rows.length + 1), 0, ...gone);
      if (edit === 'restore') rows.splice(at, 0, 100n + random.bigintBelow(nextLeaf - 100n));
    }
    return [...new Set(rows)];
  }
  /** The specification of a sync that keeps positions. */
  const synced = (leaves: bigint[], rows: bigint[]) => [
    ...leaves.map((leaf) => (rows.includes(leaf) ? leaf : zero)),
    ...rows.filter((leaf) => !leaves.includes(leaf)),
  ];
  const sync = (via: Client, rows: bigint[], signal?: AbortSignal) =>
    via.importLeaves(id, rows, {
      sync: true,
      keepPositions: true,
      confirm: () => true,
      appendLeavesMax: 1 + random.below(3),
      signal,
    });

  /** Checks that each new complete version is one of the `allowed` successors of the one before it. */
  async function check(...allowed: ((leaves: bigint[]) => bigint[])[]): Promise<void> {
    const tree = await client.getTree(id);
    for (let version = checked + 1; version <= tree.version; version++) {
      const { sync_base, root } = await client.treeVersion(id, version);
      if (sync_base !== undefined) {
        await assert.rejects(client.treePath(id, 0, { version }), { code: 'tree_syncing' });
        continue;
      }
      const leaves: bigint[] = [];
      for await (const page of client.treeLeaves(id, { version })) leaves.push(...page.map(BigInt));
      assert.ok(
        allowed.some((next) => next(model).join() === leaves.join()),
        `version ${version}: ${model} became ${leaves}`,
      );
      assert.equal(new Set(membersOf(leaves)).size, membersOf(leaves).length, 'a duplicate has appeared');
      assert.equal(root, String((await ReferenceTree.create(shape, leaves)).root));
      model = leaves;
      versions.set(version, leaves);
    }
    checked = tree.version;
  }

  const steps = {
    async sync() {
      list = edited();
      const expected = synced(model, list);
      await sync(client, list);
      await check(() => expected);
      assert.deepEqual(await leavesOf(client, id), expected.map(String));
    },
    async kill() {
      if (random.below(3) > 0) list = edited();
      const dying = dyingClient(fixture.gateway.url, 1 + random.below(3));
      await sync(dying.client, list, dying.signal).catch((error) => assert.ok(dying.signal.aborted, error));
      await check((leaves) => synced(leaves, list));
    },
    async race() {
      const lists = [edited(), edited()];
      // The syncs may append the same leaf.
      const leaf = nextLeaf - 1n;
      const changes = [
        ...lists.map((rows) => sync(client, rows)),
        client.appendLeaves(id, [leaf]),
        client.appendLeaves(id, [leaf]),
      ];
      const outcomes = await Promise.allSettled(changes);
      await check(...lists.map((rows) => (leaves: bigint[]) => synced(leaves, rows)), (leaves) => [...leaves, leaf]);
      for (const [i, outcome] of outcomes.entries()) {
        if (outcome.status === 'rejected')
          assert.ok(CONFLICTS.includes(ZkraftError.from(outcome.reason).code), outcome.reason);
        else if ('tree' in outcome.value) {
          const members = membersOf(versions.get(outcome.value.tree.version) ?? []);
          assert.deepEqual(new Set(members), new Set(lists[i]), 'a sync has reported success for another list');
        }
      }
    },
    async rollback() {
      const { oldest_version, sync_base } = await client.getTree(id);
      const retained = [...versions.keys()].filter((version) => version >= oldest_version);
      const version = pick([...retained, ...tags.values(), ...(sync_base === undefined ? [] : [sync_base, sync_base])]);
      const past = versions.get(version) as bigint[];
      const restores = membersOf(past).some((leaf) => !model.includes(leaf));
      if (restores) await assert.rejects(client.rollbackTree(id, version), { code: 'rollback_restores_members' });
      await client.rollbackTree(id, version, { restore_members: restores });
      await check(() => past);
    },
    async tag() {
      const tag = pick(['live', 'next', 'old']);
      const version = Math.max(...versions.keys());
      await client.tagTree(id, tag, { version });
      tags.set(tag, version);
    },
    async prune() {
      while (await fixture.store.trees.prune({ versionsKept: 1 + random.below(3), versionRetentionMs: 0 }));
    },
  };
  for (let action = 0; action < actions; action++) {
    await pick([...Object.values(steps), steps.kill])();
    for (const [tag, version] of tags) {
      const leaves = versions.get(version) as bigint[];
      if (membersOf(leaves).length === 0) continue;
      const leaf = pick(membersOf(leaves));
      const { root, siblings } = (await ReferenceTree.create(shape, leaves)).path(leaves.indexOf(leaf));
      const path = await client.lookupLeaf(id, leaf, { tag });
      assert.deepEqual(
        [path.leaf_index, path.root, path.siblings],
        [leaves.indexOf(leaf), String(root), siblings.map(String)],
      );
    }
  }
  await steps.sync();
}

for (const kind of ['fixed', 'lean'] as const) {
  it(`in a changing ${kind} tree, members keep their indices, tagged roots stay provable and no duplicate appears`, async () => {
    const random = new SeededRandom(SEED + kind.length);
    for (let history = 0; history < scaled(2, 30); history++) await runHistory(kind, random, scaled(20, 50));
  });
}
