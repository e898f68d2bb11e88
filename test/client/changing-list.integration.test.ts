/**
 * Applies every kind of change to a list, through HTTP and the SDK, with interruptions, tags, pruning and concurrent clients.
 * Every complete version is compared with a model, whose roots and paths zk-kit computes, and so is every request for consent.
 */
import assert from 'node:assert/strict';
import { after, before, it } from 'node:test';
import { type Client, createClient, type ImportOptions, ZkraftError } from '../../src/client/node.ts';
import { leavesOf } from '../cli/tree-samples.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { nextStep } from '../support/sync-steps.ts';
import {
  ALL_CONSENT,
  type Consent,
  importIfConfirmed,
  needsOf,
  sendIfAllowed,
  sendOverHttp,
} from './departure-model.ts';
import { dyingClient } from './intercepting.ts';

const DEPTH = 10;
/** What a client can meet if another one changes the tree at the same time, or has left it unfinished. */
const CONFLICTS = ['tree_version_conflict', 'tree_syncing', 'duplicate_leaf'];
const CONSENTS = ['change_restores_members', 'change_reuses_positions'];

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
  const needs = (next: bigint[], appendedFrom = model.length) =>
    needsOf([...versions.values()], next, zero, appendedFrom);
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
  const sync = (via: Client, rows: bigint[], options: ImportOptions = {}) =>
    via.importLeaves(id, rows, {
      sync: true,
      keepPositions: true,
      confirm: () => true,
      appendLeavesMax: 1 + random.below(3),
      ...options,
    });

  /** Returns some leaves that the tree lacks: new ones, former members, or those that its next indices had. */
  function absentLeaves(): bigint[] {
    const past = pick([...versions.values()]);
    const candidates = (i: number) => [
      newLeaf(),
      newLeaf(),
      100n + random.bigintBelow(nextLeaf - 100n),
      past[model.length + i] ?? zero,
      pick([...past, zero]),
    ];
    const leaves = Array.from({ length: 1 + random.below(3) }, (_, i) => pick(candidates(i)));
    return [...new Set(leaves.map((leaf) => (model.includes(leaf) ? zero : leaf)))];
  }
  const viaHttp = (method: string, route: string, body: object | string, options: object) =>
    sendOverHttp(`${fixture.gateway.url}/api/v1/trees/${id}/${route}`, method, body, options);
  const append = (leaves: bigint[], options: object) =>
    pick<() => Promise<unknown>>([
      () => client.appendLeaves(id, leaves, options),
      () => viaHttp('POST', 'leaves', { leaves }, options),
      () => viaHttp('POST', 'leaves', `${leaves.join('\n')}\n`, options),
    ])();
  const update = (updates: { leaf_index: number; leaf: bigint }[], options: object) =>
    random.below(2) ? client.updateLeaves(id, updates, options) : viaHttp('PATCH', 'leaves', { updates }, options);
  const truncate = (count: number, options = {}) =>
    random.below(2) ? client.truncateTree(id, count, options) : viaHttp('POST', 'truncate', { count }, options);

  /** Makes one change that gives `next`, if the model and chance allow it. */
  async function change(next: bigint[], send: (consent: Consent) => Promise<unknown>): Promise<void> {
    const isSent = await sendIfAllowed(needs(next), random, send);
    await check(() => next);
    assert.equal(model.join() === next.join(), isSent);
  }
  /** Runs an import that gives `next`, and must leave no trace if it is declined. */
  async function confirmed(next: bigint[], rows: bigint[], options: ImportOptions): Promise<void> {
    const { version } = await client.getTree(id);
    const run = (confirm: ImportOptions['confirm']) =>
      client.importLeaves(id, rows, { ...options, confirm, appendLeavesMax: pick([1, 2, 100]) });
    if (!(await importIfConfirmed(needs(next), random, options.sync === true, run)))
      return assert.equal((await client.getTree(id)).version, version);
    await check(() => next);
    assert.deepEqual(await leavesOf(client, id), next.map(String));
  }
  /** Abandons an unfinished sync, whose steps then count for neither rule. */
  async function abandon(): Promise<void> {
    const { sync_base } = await client.getTree(id);
    if (sync_base !== undefined) await viaHttp('POST', 'rollback', { to_version: sync_base }, {});
    await check((leaves) => leaves);
  }

  /** The changes of a complete tree that has leaves. */
  const edits = {
    async append() {
      const leaves = absentLeaves();
      await change([...model, ...leaves], (consent) => append(leaves, consent));
    },
    async update() {
      const updates = absentLeaves().map((leaf) => ({
        leaf_index: Math.max(0, model.length - 1 - random.below(6)),
        leaf,
      }));
      const next = updates.reduce((leaves, { leaf_index, leaf }) => leaves.with(leaf_index, leaf), model);
      await change(next, (consent) => update(updates, consent));
    },
    async remove() {
      const leaf = pick(model);
      if (leaf === zero) return;
      const remove = [{ leaf }];
      await change(model.with(model.indexOf(leaf), zero), () =>
        random.below(2) ? client.removeMembers(id, remove) : viaHttp('PATCH', 'leaves', { remove }, {}),
      );
    },
    async truncate() {
      const count = Math.min(model.length, 1 + random.below(5));
      await change(model.slice(0, -count), () => truncate(count));
    },
    async import() {
      const leaves = absentLeaves();
      const start = pick([0, model.length]);
      await confirmed([...model, ...leaves], [...model, ...leaves].slice(start), { start });
    },
    /** A stream cannot be previewed, so the gateway refuses one of its steps, and the import rolls back. */
    async stream() {
      const leaves = absentLeaves();
      const next = [...model, ...leaves];
      const run = (consent: Consent) =>
        client.importLeaves(id, new Set(leaves).values(), { start: model.length, appendLeavesMax: 1, ...consent });
      const { returning_members: returning, reused_positions: reused } = needs(next);
      if (returning + reused > 0) await assert.rejects(run({}), (error: ZkraftError) => CONSENTS.includes(error.code));
      await check((unchanged) => unchanged);
      await run({ restore_members: returning > 0, reuse_positions: reused > 0 });
      await check(() => next);
    },
    /** A sync by hand that drops the last leaf, and then appends that one or others. */
    async rewrite() {
      const leaves = pick([absentLeaves(), [model.at(-1) as bigint, newLeaf()]]);
      const next = [...model.slice(0, -1), ...leaves];
      const keepsLast = leaves[0] === model.at(-1);
      await truncate(1, { syncing: true });
      const ends = random.below(3) > 0;
      const step = nextStep(await client.getTree(id), !ends);
      await sendIfAllowed(needs(next, model.length - (keepsLast ? 0 : 1)), random, (consent) =>
        append(leaves, { ...step, ...consent }),
      );
      await check(() => next);
      await abandon();
    },
  };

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
      await confirmed(synced(model, list), list, { sync: true, keepPositions: true });
    },
    async reorder() {
      list = edited();
      await confirmed(list, list, { sync: true, moveMembers: true });
    },
    async edit() {
      await abandon();
      for (let count = 0; count < 4; count++) await (model.length > 0 ? pick(Object.values(edits)) : edits.append)();
    },
    async kill() {
      if (random.below(3) > 0) list = edited();
      const dying = dyingClient(fixture.gateway.url, 1 + random.below(3));
      await sync(dying.client, list, { signal: dying.signal }).catch((error) => assert.ok(dying.signal.aborted, error));
      await check((leaves) => synced(leaves, list));
    },
    async race() {
      const lists = [edited(), edited()];
      // The syncs may append the same leaf.
      const leaf = nextLeaf - 1n;
      const changes = [
        ...lists.map((rows) => sync(client, rows)),
        client.appendLeaves(id, [leaf], ALL_CONSENT),
        client.appendLeaves(id, [leaf], ALL_CONSENT),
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
    await pick([...Object.values(steps), steps.kill, steps.edit, steps.edit])();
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
  it(`in a changing ${kind} tree, members return and indices are reused only with consent, tagged roots stay provable and no duplicate appears [mutant:member-returns-unasked] [mutant:index-reused-unasked] [mutant:sync-departures-forgotten]`, async () => {
    const random = new SeededRandom(SEED + kind.length);
    for (let history = 0; history < scaled(2, 30); history++) await runHistory(kind, random, scaled(30, 50));
  });
}

async function runSparseHistory(random: SeededRandom, actions: number): Promise<void> {
  type Entries = ReadonlyMap<bigint, bigint>;
  const { tree_id: id } = await client.createTree({ kind: 'sparse' });
  const versions = new Map<number, Entries>([[0, new Map()]]);
  let model: Entries = new Map();
  const listOf = (entries: Entries) => [...entries].map(([key, value]) => ({ key, value }));
  const textOf = (entries: readonly { key: unknown; value: unknown }[]) =>
    entries.map(({ key, value }) => `${key}:${value}`).sort();
  // A page has up to 32 entries.
  const someKeys = () => [
    ...new Set(Array.from({ length: 1 + random.below(random.below(2) ? 3 : 40) }, () => random.bigintBelow(150n))),
  ];
  function needs(next: Entries, protectsValues: boolean) {
    const returns = ([key, value]: [bigint, bigint]) =>
      [...versions.values()].some((past) =>
        model.has(key) ? protectsValues && past.get(key) === value && model.get(key) !== value : past.has(key),
      );
    return { returning_members: [...next].filter(returns).length, reused_positions: 0 };
  }

  for (let action = 0; action < actions; action++) {
    const set = new Map(someKeys().map((key) => [key, random.bigintBelow(3n)]));
    const deleted = someKeys().filter((key) => !set.has(key));
    const merged: Entries = new Map([...model, ...set]);
    const edited: Entries = new Map([...merged].filter(([key]) => !deleted.includes(key)));
    const body = { set: listOf(set), delete: deleted };
    const send = (options: object) =>
      random.below(2)
        ? client.changeEntries(id, body, options)
        : sendOverHttp(`${fixture.gateway.url}/api/v1/trees/${id}/entries`, 'PATCH', body, options);
    const importing = async (next: Entries, rows: Entries, options: { sync?: true; merge?: true }) =>
      (await importIfConfirmed(needs(next, true), random, !options.merge, (confirm) =>
        client.importEntries(id, listOf(rows), { ...options, confirm }),
      ))
        ? next
        : model;
    const steps: (() => Promise<Entries>)[] = [
      async () => ((await sendIfAllowed(needs(edited, false), random, send)) ? edited : model),
      () => importing(merged, set, { merge: true }),
      () => importing(edited, edited, { sync: true }),
      // A sync by hand, which is ended or abandoned.
      async () => {
        await sendIfAllowed(needs(edited, false), random, (consent) => send({ ...consent, syncing: true }));
        const tree = await client.getTree(id);
        if (tree.sync_base === undefined) return model;
        const ends = random.below(2) === 0;
        await (ends ? client.changeEntries(id, {}, nextStep(tree, false)) : client.rollbackTree(id, tree.sync_base));
        return ends ? edited : model;
      },
      async () => {
        const { oldest_version } = await client.getTree(id);
        const retained = [...versions].filter(([version]) => version >= oldest_version);
        const [version, past] = retained[random.below(retained.length)] as [number, Entries];
        const differs = textOf(listOf(past)).join() !== textOf(listOf(model)).join();
        if (differs) await assert.rejects(client.rollbackTree(id, version), { code: 'rollback_restores_members' });
        await client.rollbackTree(id, version, { restore_members: differs });
        while (await fixture.store.trees.prune({ versionsKept: 3, versionRetentionMs: 0 }));
        return past;
      },
    ];
    model = await (steps[random.below(steps.length)] as () => Promise<Entries>)();
    versions.set((await client.getTree(id)).version, model);
    assert.deepEqual(textOf((await client.treeEntries(id).next()).value ?? []), textOf(listOf(model)));
  }
}

it('in a changing sparse tree, keys return, and imports bring values back, only with consent [mutant:key-returns-unasked]', async () => {
  const random = new SeededRandom(SEED);
  for (let history = 0; history < scaled(3, 30); history++) await runSparseHistory(random, scaled(25, 50));
});
