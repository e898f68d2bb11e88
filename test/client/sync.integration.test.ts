/** Tests imports of changed lists, with and without `sync`, against a real gateway and the trees of other libraries. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { InMemoryDB, Merkletree } from '@iden3/js-merkletree';
import {
  type Client,
  createClient,
  type ImportOptions,
  type NewTree,
  proveItems,
  type SyncChanges,
} from '../../src/client/node.ts';
import { EntryFile, LeafFile } from '../../src/prover/index.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { fc } from '../support/fast-check.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { scaled } from '../support/scale.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { dyingClient } from './intercepting.ts';

const SHAPES = {
  fixed: { kind: 'fixed', depth: 8, zero_value: 9n },
  lean: { kind: 'lean' },
  sparse: { kind: 'sparse', depth: 20 },
} as const;
type Kind = keyof typeof SHAPES;

const dir = temporaryDirectory('sync');
const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const countsOf = (changes?: SyncChanges) => [changes?.added, changes?.changed, changes?.moved, changes?.removed];
/** Of four consecutive rows, two have the same key with different values, and the other two a key that collides with it. */
const entriesOf = (rows: readonly bigint[]) => [
  ...new Map(rows.map((row) => [row >> 2n, { key: (row >> 2n) + ((row & 2n) << 40n), value: row & 1n }])).values(),
];

const store = (via: Client, kind: Kind, tree: string | NewTree, rows: readonly bigint[], options?: ImportOptions) =>
  kind === 'sparse'
    ? via.importEntries(tree, entriesOf(rows), { confirm: () => true, ...options })
    : via.importLeaves(tree, rows, {
        allowDuplicates: true,
        moveMembers: options?.sync,
        confirm: () => true,
        ...options,
      });

async function referenceRoot(kind: Kind, rows: readonly bigint[]): Promise<string> {
  if (kind !== 'sparse') {
    return String(
      (await ReferenceTree.create(kind === 'lean' ? { kind } : { kind, depth: 8, zeroValue: 9n }, rows)).root,
    );
  }
  const tree = new Merkletree(new InMemoryDB(new Uint8Array()), true, SHAPES.sparse.depth);
  for (const { key, value } of entriesOf(rows)) await tree.add(key, value);
  return String((await tree.root()).bigInt());
}

describe('importing a changed list', () => {
  let fixture: TestGateway;
  let client: Client;
  before(async () => {
    // With `--size full`, the property tests below create more than the 1,000 trees that an owner may have by default.
    fixture = await testGateway({ treeLimits: { ownerTreesMax: 10_000 } });
    client = createClient({ url: fixture.gateway.url });
  });
  after(() => fixture.gateway.close());

  const create = async (kind: Kind, rows: readonly bigint[]) => (await store(client, kind, SHAPES[kind], rows)).tree;

  /** Runs a sync that stops for good once the gateway has committed `changes` changes, without seeing the last response. */
  async function interrupt(kind: Kind, id: string, rows: readonly bigint[], changes: number, appendLeavesMax = 2) {
    const { client: dying, signal } = dyingClient(fixture.gateway.url, changes);
    await store(dying, kind, id, rows, { sync: true, appendLeavesMax, signal }).catch((error) => {
      if (!signal.aborted) throw error;
    });
    return await client.getTree(id);
  }

  async function prune(): Promise<void> {
    while (await fixture.store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
  }

  async function assertLookups(id: string, rows: readonly bigint[], leaves: Iterable<bigint>): Promise<void> {
    for (const leaf of leaves) {
      const found = await client.lookupLeaf(id, leaf).then(
        (path) => path.leaf_index,
        (error) => error.code,
      );
      assert.equal(found, rows.includes(leaf) ? rows.indexOf(leaf) : 'leaf_not_found');
    }
  }

  for (const kind of ['fixed', 'lean', 'sparse'] as const) {
    it(`a sync gives a ${kind} tree the root and size of a new import, also after interrupted syncs of any list`, async () => {
      const row = fc.bigInt(0n, 40n);
      const edit = fc.record({
        type: fc.constantFrom('change', 'add', 'remove', 'move', 'cut'),
        at: fc.nat(),
        to: fc.nat(),
        rows: fc.array(row, { minLength: 1, maxLength: 5 }),
      });
      // Without edits, a run repeats the list of the run before it.
      const run = fc.record({ edits: fc.array(edit, { maxLength: 3 }), stopAfter: fc.integer({ min: 1, max: 4 }) });
      const sizes = fc.constantFrom(0, 1, 2, 7, ...(kind === 'sparse' ? [30] : [63, 64, 65, 129]));
      const property = fc.asyncProperty(
        sizes,
        fc.array(run, { minLength: 1, maxLength: 3 }),
        fc.boolean(),
        async (size, runs, isLastStopped) => {
          const rows = range(size);
          const { tree_id: id, root, version } = await create(kind, rows);
          let completeRoot = root;
          for (const [i, { edits, stopAfter }] of runs.entries()) {
            for (const { type, at, to, rows: fresh } of edits) {
              const gone = rows.splice(
                at % (rows.length + 1),
                { add: 0, cut: Infinity, change: 1, remove: 1, move: 1 }[type],
                ...fresh.slice(0, { add: 5, change: 1, cut: 0, remove: 0, move: 0 }[type]),
              );
              if (type === 'move') rows.splice(to % (rows.length + 1), 0, ...gone);
            }
            if (i === runs.length - 1 && !isLastStopped) break;
            const left = await interrupt(kind, id, rows, stopAfter);
            if (left.sync_base !== undefined) continue;
            completeRoot = left.root;
            assert.equal(left.root, await referenceRoot(kind, rows), 'a usable version is complete');
          }
          const { tree, sync } = await store(client, kind, id, rows, { sync: true });
          const fresh = await create(kind, rows);
          assert.deepEqual(
            [tree.root, tree.size, tree.depth, tree.sync_base],
            [fresh.root, fresh.size, fresh.depth, undefined],
          );
          assert.equal(tree.root, await referenceRoot(kind, rows));
          assert.equal(sync?.previous_root, completeRoot);
          if (kind === 'sparse' || size === 0) return;
          await assertLookups(
            id,
            rows,
            [1n, BigInt(size), ...rows.slice(-2)].filter((leaf) => leaf !== BigInt(tree.zero_value)),
          );
          assert.equal((await client.lookupLeaf(id, BigInt(size), { version })).root, root);
        },
      );
      await fc.assert(property, { numRuns: scaled(6, 120) });
    });
  }

  for (const kind of ['lean', 'sparse'] as const) {
    it(`a sync of a ${kind} tree that exceeds one change can be interrupted after each change`, async () => {
      const size = kind === 'lean' ? scaled(4300, 2 ** 18 + 70) : scaled(2100, 20_000);
      const old = range(size).map((row) => 4n * row);
      const rows = old.slice(1).map((row) => (kind === 'sparse' ? row + 2n : row));
      let tree = await create(kind, old);
      const { tree_id: id, version } = tree;
      tree = await interrupt(kind, id, rows, 1);
      assert.equal(tree.sync_base, version);
      if (kind === 'sparse') {
        await assert.rejects(client.lookupKey(id, 1n), { code: 'tree_syncing' });
        await assert.rejects(store(client, kind, id, rows, { sync: true, resulting_root: 7n }), {
          code: 'tree_root_mismatch',
        });
        assert.equal((await client.lookupKey(id, 1n)).exists, true);
      } else await client.rollbackTree(id, version);
      do tree = await interrupt(kind, id, rows, kind === 'lean' ? 2 : 1, 2 ** 16);
      while (tree.sync_base !== undefined);
      const fresh = await create(kind, rows);
      assert.deepEqual([tree.root, tree.size], [fresh.root, fresh.size]);
      if (kind === 'sparse') return;
      await assertLookups(id, rows, [4n, 8n, ...rows.slice(4095, 4097), ...rows.slice(-1)]);
      // After pruning, nothing remains of the dropped pages and of their index.
      await client.truncateTree(id, rows.length - 70);
      const short = await create(kind, rows.slice(0, 70));
      await prune();
      // The store counts the record of departures separately.
      const stored = (tree: string) => fixture.store.trees.get('anonymous', tree);
      const [shrunk, expected] = [await stored(id), await stored(short.tree_id)];
      assert.equal(shrunk.root, expected.root);
      // Each tree's key spreads the 70 leaves differently over the rows of the index, and a row has a format byte.
      const extraBytes = shrunk.storageBytes - expected.storageBytes;
      assert.ok(Math.abs(extraBytes) < 70, `${extraBytes} bytes more than a new tree`);
    });
  }

  it('a sync counts added, changed, moved and removed rows, and asks only about more than additions', async () => {
    for (const [kind, old, rows, counts] of [
      ['lean', [1, 2, 3], [1, 2, 3, 4], [1, 0, 0, 0]],
      ['lean', [1, 2, 3], [1, 7, 3], [0, 1, 0, 0]],
      ['lean', [1, 2, 3], [7, 1, 2, 3], [1, 0, 3, 0]],
      ['lean', [1, 2, 3], [2, 3, 7], [1, 0, 2, 1]],
      ['lean', [1, 2, 3, 4], [2, 7, 4], [0, 1, 2, 1]],
      ['lean', [1, 2, 1, 1], [2, 1, 1], [0, 0, 2, 1]],
      ['sparse', [4, 8, 12, 16], [20, 9, 4], [1, 1, 0, 2]],
    ] as const) {
      const { tree_id: id, version } = await create(kind, old.map(BigInt));
      const sync = (answer: boolean) =>
        store(client, kind, id, rows.map(BigInt), { sync: true, confirm: () => answer });
      const asks = counts.slice(1).some(Boolean);
      if (asks) await assert.rejects(sync(false), { code: 'cancelled' });
      const result = await sync(asks);
      assert.deepEqual([countsOf(result.sync), result.sync?.previous_version], [counts, version]);
    }
  });

  it('a partly synced version serves no task, job or other change, and its base stays usable [mutant:sync-half-usable]', async () => {
    const { tree_id: id, root } = (await client.importLeaves({ name: 'half', depth: 8 }, range(3))).tree;
    await interrupt('fixed', id, range(9, 2), 2);
    await prune();
    const items = [{ leaf_index: 0, external_hash: 1n }];
    for (const refused of [
      () => client.submitMerkleTask({ tree_id: id, leaf_index: 0 }),
      () => client.treePath(id, 0),
      () => proveItems(client, { tree_id: id, items, out: join(dir, 'job') }),
      () => client.appendLeaves(id, [50n]),
      () => client.importLeaves(id, range(5, 2)),
    ]) {
      await assert.rejects(refused, { code: 'tree_syncing', message: /zkraft trees rollback half --to-version 1$/ });
    }
    for (const refused of [() => client.treePath(id, 0, { version: 2 }), () => client.rollbackTree(id, 2)])
      await assert.rejects(refused, { code: 'tree_syncing', message: /use version 1\b/ });
    await client.submitMerkleBatch({ tree_id: id, version: 1, items });
    assert.equal((await client.treePath(id, 0, { root: root as string })).version, 1);
    // The tree already holds this list, but the list differs from the last complete one.
    const { tree, sync } = await client.importLeaves(id, range(5, 2), { sync: true, moveMembers: true });
    assert.deepEqual([countsOf(sync), tree.sync_base], [[3, 0, 2, 1], undefined]);
  });

  it('a file without rows never empties a tree, and the error says what does', async () => {
    const path = join(dir, 'empty');
    const [leaves, entries] = [await create('fixed', [4n, 8n]), await create('sparse', [4n, 8n])];
    const refusal = (command: string) => ({
      code: 'file_invalid',
      message: new RegExp(`no rows.*zkraft trees ${command}$`),
    });
    const [truncate, rollback] = [
      refusal(`truncate ${leaves.tree_id} --count 2`),
      refusal(`rollback ${entries.tree_id} --to-version 0 --yes`),
    ];
    for (const content of ['', ' \r\n', '\ufeff', '# none\n', 'a,b\n', '[]', '{}', '{"data":{"rows":[]}}']) {
      writeFileSync(path, content);
      for (const sync of [true, false]) {
        await assert.rejects(
          client.importLeaves(leaves.tree_id, new LeafFile(path, { column: 1 }), { sync }),
          truncate,
        );
        await assert.rejects(
          client.importEntries(entries.tree_id, new EntryFile(path, { keyColumn: 1 }), { sync }),
          rollback,
        );
      }
    }
    await assert.rejects(client.importEntries(entries.tree_id, [].values(), { sync: true }), rollback);
    for (const tree of [leaves, entries]) assert.equal((await client.getTree(tree.tree_id)).version, tree.version);
    assert.equal((await client.importLeaves(leaves.tree_id, new LeafFile(path), { start: 2 })).appended, 0);
    assert.equal((await client.truncateTree(leaves.tree_id, 2)).size, 0);
    assert.equal((await client.rollbackTree(entries.tree_id, 0, { restore_members: true })).size, 0);
  });

  it('a refused import leaves no empty tree behind, and deletes no tree that it found', async () => {
    const path = join(dir, 'header.csv');
    writeFileSync(path, 'key,value\n');
    const name = 'unborn';
    const wrong = { resulting_root: 7n };
    const refusals = [
      ['file_invalid', () => client.importLeaves({ name }, new LeafFile(path, { column: 'key' }))],
      ['file_invalid', () => client.importEntries({ name }, new EntryFile(path))],
      ['tree_root_mismatch', () => client.importEntries({ name }, [{ key: 1n }], wrong)],
      ['tree_root_mismatch', () => client.importEntries({ name }, [{ key: 1n }], { sync: true, ...wrong })],
      ['tree_root_mismatch', () => client.importLeaves({ name }, [1n, 2n].values(), wrong)],
      ['tree_root_mismatch', () => client.importLeaves({ name }, range(2).values(), { appendLeavesMax: 1, ...wrong })],
    ] as const;
    for (const [code, importing] of refusals) {
      await assert.rejects(importing(), { code });
      await assert.rejects(client.getTree(name), { code: 'tree_not_found' });
    }
    await client.createTree({ name: 'found', kind: 'sparse' });
    await assert.rejects(client.importEntries({ name: 'found' }, [{ key: 1n }], wrong));
    assert.equal((await client.getTree('found')).size, 0);
  });

  it('a refused import keeps its new tree if another client has just filled it', async () => {
    const racing = createClient({
      url: fixture.gateway.url,
      async fetch(url, init) {
        if (init?.method === 'DELETE') await client.changeEntries('raced', { set: [{ key: 5n, value: 1n }] });
        return await fetch(url, init);
      },
    });
    await assert.rejects(racing.importEntries({ name: 'raced' }, [{ key: 1n }], { resulting_root: 7n }));
    assert.equal((await client.getTree('raced')).size, 1);
  });

  it('an import reports each failed attempt that it repeats', async () => {
    let failures = 2;
    const flaky = createClient({
      url: fixture.gateway.url,
      retry: { initialMs: 1 },
      fetch: (url, init) =>
        String(url).includes('/leaves') && failures-- > 0 ? Promise.reject(new TypeError()) : fetch(url, init),
    });
    const codes: string[] = [];
    await flaky.importLeaves({ kind: 'lean' }, [1n, 2n], { onFailure: ({ code }) => codes.push(code) });
    assert.deepEqual(codes, ['gateway_unavailable', 'gateway_unavailable']);
  });

  it('a sync overwrites no change that another client makes after the comparison', async () => {
    for (const kind of ['lean', 'sparse'] as const) {
      const { tree_id: id } = await create(kind, [4n, 8n]);
      const confirm = () => store(client, kind, id, [4n, 8n, 12n]).then(() => true);
      await assert.rejects(store(client, kind, id, [4n], { sync: true, confirm }), /another client changed/);
      assert.equal((await client.getTree(id)).size, 3);
    }
  });

  it('an import without sync rejects a changed or shorter list', async () => {
    const refusal = { code: 'tree_version_conflict', message: /with --sync/ };
    for (const kind of ['lean', 'sparse'] as const) {
      const { tree_id: id } = await create(kind, [4n, 8n]);
      for (const rows of [[], [4n], [4n, 9n], [12n]]) await assert.rejects(store(client, kind, id, rows), refusal);
      assert.equal((await store(client, kind, id, [4n], { merge: true })).tree.version, 1);
    }
  });

  it('an import refuses exactly the sources that would add a duplicate, also if their hashes collide', async (t) => {
    // With this, all leaves have the same slot in the hash table of the client.
    t.mock.method(Math, 'random', () => 0);
    const modulus = 2n ** 53n - 111n;
    const list = fc.array(fc.constantFrom(0n, 9n, 1n, 1n + modulus, 1n + 2n * modulus, 2n, 3n, 4n, 5n), {
      maxLength: 5,
    });
    const kinds = fc.constantFrom<Kind>('fixed', 'lean');
    const property = fc.asyncProperty(
      kinds,
      list,
      list,
      fc.nat(),
      fc.boolean(),
      async (kind, old, added, at, isStream) => {
        const { tree_id: id, zero_value: zero } = await create(kind, old);
        const all = [...old, ...added];
        const start = at % (old.length + 1);
        const source = isStream ? all.slice(start).values() : all.slice(start);
        const importing = client.importLeaves(id, source, { start, appendLeavesMax: 2 });
        const index = all.findIndex((leaf, i) => i >= old.length && leaf !== BigInt(zero) && all.indexOf(leaf) < i);
        if (index < 0) return assert.equal((await importing).tree.root, await referenceRoot(kind, all));
        const { code, field, message } = await importing.then(
          () => assert.fail('a duplicate is stored'),
          (error) => error,
        );
        const [first = 0, second = 0] = [...message.matchAll(/index (\d+)/g)].map((match) => Number(match[1]));
        assert.deepEqual([code, field, all[first]], ['duplicate_leaf', `leaves[${second - start}]`, all[second]]);
        assert.ok(first < second);
        const { root, sync_base } = await client.getTree(id);
        assert.deepEqual([root, sync_base], [await referenceRoot(kind, old), undefined]);
      },
    );
    const colliding = [1n + modulus, 2n, 1n + 2n * modulus];
    const examples = [false, true].flatMap((isStream): [Kind, bigint[], bigint[], number, boolean][] => [
      ['lean', [1n], colliding, 1, isStream],
      ['lean', [1n], [...colliding, 1n + modulus], 1, isStream],
      ['lean', [1n, 1n], [0n, 0n], 0, isStream],
      ['fixed', [2n, 9n], [9n, 2n], 2, isStream],
      ['fixed', [], [0n, 0n], 0, isStream],
    ]);
    await fc.assert(property, { examples, numRuns: scaled(25, 400) });
  });

  for (const kind of ['fixed', 'lean', 'sparse'] as const) {
    it(`an import and a sync of a ${kind} tree halve their requests until a proxy accepts them`, async () => {
      let refusals = 0;
      const limited = createClient({
        url: fixture.gateway.url,
        async fetch(url, init) {
          if (String(init?.body).length <= 400) return await fetch(url, init);
          refusals += 1;
          return new Response('', { status: 413 });
        },
      });
      const rows = range(200, 10_000);
      const resulting_root = await referenceRoot(kind, rows);
      const { tree } = await store(limited, kind, SHAPES[kind], rows, { resulting_root });
      assert.equal(tree.root, resulting_root);
      assert.ok(refusals > 0 && refusals <= Math.log2(rows.length), 'later requests keep the smaller size');

      const changed = [...range(40, 20_000), ...rows.slice(40), ...range(50, 30_000)];
      const options = { sync: true, resulting_root: await referenceRoot(kind, changed) };
      refusals = 0;
      const synced = await store(limited, kind, tree.tree_id, changed, options);
      assert.deepEqual([synced.tree.root, synced.tree.sync_base], [options.resulting_root, undefined]);
      assert.ok(refusals > 0);
    });
  }

  it('a duplicate is found among many leaves, and a sync checks only its source', async () => {
    await assert.rejects(client.importLeaves({ kind: 'lean' }, [...range(5000), 7n]), { field: 'leaves[5000]' });
    const { tree_id: id } = await create('lean', [1n, 2n]);
    await assert.rejects(client.importLeaves(id, [2n, 2n], { sync: true }), { code: 'duplicate_leaf' });
    assert.equal((await client.importLeaves(id, [3n, 2n, 1n], { sync: true, moveMembers: true })).tree.size, 3);
  });
});
