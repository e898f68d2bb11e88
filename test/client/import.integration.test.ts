/** Tests syncs that keep positions, and imports that are interrupted, refused or disturbed, against a real gateway. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Client, createClient, type ImportOptions, type SyncChanges } from '../../src/client/node.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import { LeafFile } from '../../src/prover/index.ts';
import { leavesOf } from '../cli/tree-samples.ts';
import { gatewayOn, type TestGateway, testGateway } from '../gateway/support.ts';
import { createApiKey } from '../store/support.ts';
import { callCli, succeeded } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { dyingClient, interceptingClient } from './intercepting.ts';

const dir = temporaryDirectory('import');
const range = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const keys = (count: number, first?: number) => range(count, first).map((key) => ({ key }));
const KEEPING = { sync: true, keepPositions: true, confirm: () => true } as const;
/** One entry more than a change can have. */
const MANY = keys(4097);

function file(name: string, content: string): string {
  writeFileSync(join(dir, name), content);
  return join(dir, name);
}

let fixture: TestGateway;
let gateway: Gateway;
let client: Client;
const apiKeys = { full: '', blind: '' };
before(async () => {
  fixture = await testGateway();
  const { store } = fixture;
  gateway = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
  apiKeys.full = await createApiKey(store, 'ann', ['trees', 'leaves', 'read']);
  apiKeys.blind = await createApiKey(store, 'ann', ['trees', 'read']);
  client = createClient({ url: gateway.url, apiKey: apiKeys.full });
});
after(async () => {
  await gateway.close();
  await fixture.gateway.close();
});

const blind = () => createClient({ url: gateway.url, apiKey: apiKeys.blind });
const contentsOf = async (id: string) => (await leavesOf(client, id)).join();
const create = async (leaves: readonly bigint[], options?: ImportOptions) =>
  (await client.importLeaves({ depth: 13 }, leaves, { allowDuplicates: true, ...options })).tree.tree_id;
const createSparse = async (entries: readonly { key: bigint }[]) =>
  (await client.importEntries({}, entries)).tree.tree_id;
/** Returns a client before whose change number `at` another client interferes. */
const racing = (at: number, interfere: () => Promise<unknown>) =>
  interceptingClient(
    gateway.url,
    async (send, count) => {
      if (count === at) await interfere();
      return await send();
    },
    apiKeys.full,
  );
async function interrupt(changes: number, run: (via: Client, signal: AbortSignal) => Promise<unknown>): Promise<void> {
  const dying = dyingClient(gateway.url, changes, apiKeys.full);
  await assert.rejects(run(dying.client, dying.signal), {
    message: /resume it, or abandon it with zkraft trees rollback/,
  });
}
const call = (command: string, apiKey = apiKeys.full) =>
  callCli(command.split(' '), { ZKRAFT_URL: gateway.url, ZKRAFT_API_KEY: apiKey }, dir);
/** Returns the commands that a failed command recommends. */
async function recommended(command: string, apiKey?: string): Promise<string[]> {
  const { code, stderr } = await call(command, apiKey);
  assert.equal(code, 2, stderr);
  return [...stderr.matchAll(/^ {2}zkraft (.*)$/gm)].map((match) => match[1] as string);
}

describe('a sync that keeps positions', () => {
  it('removes the members that the source lacks, appends the new ones, and ignores rows of the zero value', async () => {
    const alike = 1n + 2n ** 53n - 111n;
    for (const [old, rows, expected, counts] of [
      [[1n, 2n, 3n], [5n, 3n, 4n, 1n], '1,0,3,5,4', [2, 1]],
      [[1n, 0n, 3n], [0n, 0n, 3n, 0n, 2n, 1n], '1,0,3,2', [1, 0]],
      [[1n, 2n], [alike, 2n], `0,2,${alike}`, [1, 1]],
      [[7n, 1n, 7n], [1n, 7n], '7,1,0', [0, 1]],
      [[1n, 7n], [7n, 7n, 1n], '1,7,7', [1, 0]],
      [[1n, 2n], [], '0,0', [0, 2]],
    ] as const) {
      const id = await create(old);
      const { tree, sync } = await client.importLeaves(id, rows, { ...KEEPING, allowDuplicates: true });
      assert.deepEqual([await contentsOf(id), [sync?.added, sync?.removed], sync?.moved], [expected, counts, 0]);
      const again = await client.importLeaves(id, rows, { ...KEEPING, allowDuplicates: true, confirm: () => false });
      assert.equal(again.tree.version, tree.version);
    }
  });

  it('resumes from the last complete version, also with another source', async () => {
    const id = await create(range(4100));
    await interrupt(3, (via, signal) =>
      via.importLeaves(id, range(5, 5000), { ...KEEPING, appendLeavesMax: 2, signal }),
    );
    await assert.rejects(client.treePath(id, 0), { code: 'tree_syncing' });
    const rows = [5001n, 6000n, ...range(4099, 2)];
    const { sync } = await client.importLeaves(id, rows, KEEPING);
    assert.deepEqual([sync?.added, sync?.removed, sync?.previous_version], [2, 1, 1]);
    assert.equal(await contentsOf(id), [0n, ...range(4099, 2), 5001n, 6000n].join());
  });

  it('asks before it appends a removed member, and fills no cleared index', async () => {
    const { tree_id: id } = (await client.importLeaves({ depth: 2 }, range(3))).tree;
    await client.removeLeaves(id, [1]);
    const asked: SyncChanges[] = [];
    const confirm = (changes: SyncChanges) => asked.push(changes) < 0;
    await assert.rejects(client.importLeaves(id, range(3), { ...KEEPING, confirm }), { code: 'cancelled' });
    await assert.rejects(client.importLeaves(id, [1n, 0n, 3n, 2n], { sync: true, confirm }), { code: 'cancelled' });
    await assert.rejects(client.importLeaves(id, range(4), { ...KEEPING, confirm }), { code: 'tree_full' });
    assert.deepEqual(
      asked.map(({ added, may_restore }) => [added, may_restore]),
      [
        [1, true],
        [1, true],
      ],
    );
    await assert.rejects(client.importLeaves(id, range(3), { ...KEEPING, confirm: undefined }), { field: 'confirm' });
    assert.equal(await contentsOf(id), '1,0,3');
  });

  it('changes nothing if the rows have other columns', async () => {
    const { tree } = await client.importLeaves({ depth: 8, name: 'columns' }, range(2), { rowLength: 3 });
    for (const rowLength of [2, undefined])
      await assert.rejects(client.importLeaves('columns', [7n, 8n], { ...KEEPING, rowLength }), {
        code: 'invalid_leaf',
      });
    assert.equal((await client.getTree('columns')).version, tree.version);
  });

  it('keeps the lowest position of a duplicate', async () => {
    const id = await create([]);
    await client.appendLeaves(id, [1n, 2n, 1n, 3n], { allow_duplicates: true });
    await client.importLeaves(id, [9n, 2n, 1n, 3n], KEEPING);
    assert.equal(await contentsOf(id), '1,2,0,3,9');
  });

  it('checks the root of its result, whether the caller or the file states it', async () => {
    const rootOf = async (leaves: bigint[]) => (await client.getTree(await create(leaves))).root as string;
    const id = await create(range(3));
    const rows = [4n, 3n];
    const stating = new LeafFile(file('group.json', JSON.stringify({ root: await rootOf(rows), leaves: ['4', '3'] })));
    await assert.rejects(client.importLeaves(id, stating, KEEPING), {
      code: 'tree_root_mismatch',
      remedy: /--leaves-only/,
    });
    await assert.rejects(client.importLeaves(id, rows, { ...KEEPING, resulting_root: await rootOf(rows) }), {
      code: 'tree_root_mismatch',
    });
    assert.equal((await client.treePath(id, 0)).leaf, '1');
    await client.importLeaves(id, rows, { ...KEEPING, resulting_root: await rootOf([0n, 0n, 3n, 4n]) });
  });

  it('or one that moves members must be chosen, and the printed commands work', async () => {
    await assert.rejects(client.importLeaves(await create(range(2)), [2n], { sync: true }), { field: 'keepPositions' });
    file('moved.txt', '2\n3\n');
    for (const [choice, expected] of ['0,2,3', '2,3'].entries()) {
      const id = await create(range(2));
      const commands = await recommended(`trees import ${id} --leaves moved.txt --sync --yes`);
      assert.equal(commands.length, 2);
      const [confirmed] = await recommended(commands[choice]?.replace(' --yes', '') as string);
      assert.equal(confirmed, commands[choice]);
      const { stdout } = succeeded(await call(confirmed as string));
      assert.equal(await contentsOf(id), expected);
      const undo = /To undo the sync: zkraft (.*)/.exec(stdout)?.[1] as string;
      // Its --yes must not cover a later change.
      await client.appendLeaves(id, [9n]);
      assert.match((await call(undo)).stderr, /\[tree_version_conflict\]/);
      await client.truncateTree(id, 1);
      succeeded(await call(undo));
      assert.equal(await contentsOf(id), '1,2');
    }
  });
});

describe('an import of several versions', () => {
  const inPairs = { appendLeavesMax: 2 };

  it('of leaves is hidden until it is complete, and only a source with all its leaves continues it', async () => {
    const id = await create([9n]);
    const options = { ...inPairs, start: 1 };
    await interrupt(2, (via, signal) => via.importLeaves(id, range(7).values(), { ...options, signal }));
    const { version } = await client.getTree(id);
    for (const refused of [
      () => client.treePath(id, 0),
      () => client.importLeaves(id, range(7).with(3, 8n), options),
      () => client.importLeaves(id, range(3), { ...options, merge: true }),
      () => client.importLeaves(id, [20n], { start: 5 }),
      () => blind().importLeaves(id, range(7), options),
    ]) {
      await assert.rejects(refused, { code: 'tree_syncing', remedy: /abandon .*rollback .* --to-version 1$/ });
    }
    assert.equal((await client.getTree(id)).version, version);
    const { tree, appended, skipped } = await client.importLeaves(id, range(7), options);
    assert.deepEqual([appended, skipped, tree.sync_base, await contentsOf(id)], [3, 4, undefined, '9,1,2,3,4,5,6,7']);
  });

  it('of entries is hidden until it is complete, and only a source with all its entries continues it', async () => {
    const id = await createSparse([{ key: 0n }]);
    await interrupt(1, (via, signal) => via.importEntries(id, MANY, { merge: true, signal }));
    for (const refused of [
      () => client.lookupKey(id, 1n),
      () => client.importEntries(id, keys(2), { merge: true }),
      () => blind().importEntries(id, MANY, { merge: true }),
    ]) {
      await assert.rejects(refused, { code: 'tree_syncing', remedy: /abandon .*rollback .* --to-version 1$/ });
    }
    const { tree, written } = await client.importEntries(id, MANY, { merge: true });
    assert.deepEqual([written, tree.size, tree.sync_base], [1, 4098, undefined]);
  });

  it('names the rows that the tree already has, and says if its count is incomplete', async () => {
    const id = await create(range(150));
    const some = new LeafFile(file('some.txt', '201\n202\n1\n204\n205\n150\n207\n208\n3\n'));
    const message =
      /line 3 is .* index 0.*\n.*line 6 is .* index 149.*\n.*line 9 is .* index 2.*\n3 leaves are duplicates[.;] (?!The search)/;
    for (const options of [{}, inPairs])
      await assert.rejects(client.importLeaves(id, some, { start: 150, ...options }), { message });
    await assert.rejects(client.importLeaves(id, range(150), { start: 150 }), {
      message: /100 leaves .* may be duplicates too/,
    });
    await assert.rejects(blind().appendLeaves(id, range(3)), { details: {}, message: /one leaf twice, so/ });
  });

  it('returns the tree to its last complete version if it is refused', async () => {
    const id = await create([9n]);
    const options = { ...inPairs, start: 1 };
    const repeating = new LeafFile(file('repeating.txt', '1\n\n9\n2\n3\n'));
    for (const [refused, error] of [
      [
        () => client.importLeaves(id, repeating, options),
        { code: 'duplicate_leaf', message: /line 3 is already in the tree at index 0/ },
      ],
      [() => blind().importLeaves(id, repeating, options), { code: 'duplicate_leaf', remedy: /--allow-duplicates/ }],
      [
        () => client.importLeaves(id, [...range(8), 'x'].values(), options),
        { code: 'invalid_leaf', field: 'leaves[8]' },
      ],
      [
        () => client.importLeaves(id, range(5).values(), { ...options, resulting_root: 7n }),
        { code: 'tree_root_mismatch' },
      ],
    ] as const) {
      const { version } = await client.getTree(id);
      await assert.rejects(refused, error);
      const tree = await client.getTree(id);
      assert.deepEqual([tree.version > version, tree.sync_base, await contentsOf(id)], [true, undefined, '9']);
    }
  });

  it('is rolled back if it exceeds the quota, and stays resumable if its source breaks off', async () => {
    const id = await create([]);
    const quota = { success: false, code: 'storage_quota_exceeded', error: 'full' };
    const refuse = async (send: () => Promise<Response>, count: number) =>
      count === 2 ? Response.json(quota, { status: 429 }) : await send();
    await assert.rejects(interceptingClient(gateway.url, refuse, apiKeys.full).importLeaves(id, range(5), inPairs), {
      code: quota.code,
    });
    assert.deepEqual([(await client.getTree(id)).sync_base, await contentsOf(id)], [undefined, '']);
    function* breaking() {
      yield range(6);
      throw new Error('connection lost');
    }
    await assert.rejects(client.importLeaves(id, breaking(), inPairs), /connection lost.*resume/);
    assert.equal((await client.importLeaves(id, range(7))).skipped, 4);
  });

  it("undoes no other client's change when it is refused [mutant:import-undoes-others]", async () => {
    const id = await create([]);
    const completing = racing(3, () => client.importLeaves(id, range(3)));
    await assert.rejects(
      completing.importLeaves(id, range(4).values(), { ...inPairs, resulting_root: 7n }),
      /rollback to version 0 failed/,
    );
    assert.equal(await contentsOf(id), '1,2,3');
  });

  it('fails if another client has abandoned or replaced what it stored [mutant:import-replaced]', async () => {
    for (const others of [[], [7n, 8n]]) {
      const id = await create([]);
      const replace = () => client.rollbackTree(id, 0).then(() => client.importLeaves(id, others));
      await assert.rejects(racing(2, replace).importLeaves(id, range(3), inPairs), { code: 'tree_version_conflict' });
      assert.equal(await contentsOf(id), others.join());
    }
    const id = await createSparse([]);
    await assert.rejects(racing(2, () => client.rollbackTree(id, 0)).importEntries(id, MANY), {
      code: 'tree_version_conflict',
    });
  });

  it('continues after an outage, and after a change that leaves its rows alone', async () => {
    const id = await create([9n]);
    const flaky = interceptingClient(
      gateway.url,
      async (send, count) => {
        if (count <= 10) throw new TypeError('fetch failed');
        if (count === 11) await client.removeLeaves(id, [0]);
        if (count === 12) await client.appendLeaves(id, [1n], { syncing: true });
        return await send();
      },
      apiKeys.full,
    );
    const { appended } = await flaky.importLeaves(id, range(5).values(), { ...inPairs, start: 1 });
    assert.deepEqual([appended, await contentsOf(id)], [4, '0,1,2,3,4,5']);
    const sparse = await createSparse([]);
    const busy = racing(1, () => client.changeEntries(sparse, { set: [{ key: 9n, value: 1n }] }));
    assert.equal((await busy.importEntries(sparse, keys(2), { merge: true })).tree.size, 3);
  });

  it('fails if another client deletes an entry that it has skipped [mutant:import-skipped-lost]', async () => {
    const id = await createSparse(keys(1));
    const deleting = racing(1, () => client.changeEntries(id, { delete: [1n] }));
    await assert.rejects(deleting.importEntries(id, keys(2)), { code: 'tree_version_conflict' });
  });
});

describe('the consent of an import or a sync', () => {
  const BOTH = { restore_members: true, reuse_positions: true };
  /** Returns a tree with the leaves 1 and 2, from which a rollback has dropped 3 and 4. */
  async function shortened(): Promise<string> {
    const id = await create(range(2));
    await client.appendLeaves(id, [3n, 4n]);
    await client.rollbackTree(id, 1);
    return id;
  }
  /** Returns a client, and the URL and the body of each of its requests other than GET. */
  function recording(respond: (url: string, body: string) => Response | undefined = () => undefined) {
    const sent: string[] = [];
    const via = createClient({
      url: gateway.url,
      apiKey: apiKeys.full,
      async fetch(url, init) {
        if (init?.method !== 'GET') sent.push(`${url} ${init?.body}`);
        return respond(String(url), String(init?.body)) ?? (await fetch(url, init));
      },
    });
    return { via, sent };
  }

  it('is asked once with the counts, and only what was asked is sent [mutant:import-consents-unasked]', async () => {
    for (const mode of [{}, { start: 2 }, { merge: true }, { sync: true }, { sync: true, keepPositions: true }]) {
      for (const [added, members, indices] of [
        [[3n, 4n, 5n], 2, 0],
        [[7n, 8n, 9n], 0, 2],
        [[3n, 7n, 8n], 1, 1],
      ] as const) {
        const id = await shortened();
        const rows = [...('start' in mode ? [] : range(2)), ...added];
        const options = { ...mode, appendLeavesMax: 1 };
        const details = { returning_members: members, reused_positions: indices };
        await assert.rejects(client.importLeaves(id, rows, options), { field: 'confirm', details });
        await assert.rejects(client.importLeaves(id, rows, { ...options, confirm: () => false }), {
          code: 'cancelled',
        });
        assert.equal((await client.getTree(id)).version, 3);
        const asked: SyncChanges[] = [];
        const { via, sent } = recording();
        await via.importLeaves(id, rows, { ...options, confirm: (changes) => asked.push(changes) > 0 });
        assert.deepEqual(
          asked.map((changes) => [changes.returning_members, changes.reused_positions, changes.may_restore]),
          [[members, indices, true]],
        );
        assert.deepEqual(
          Object.keys(BOTH).map((field) => sent.join().includes(field)),
          [members > 0, indices > 0],
        );
      }
    }
  });

  it('is not needed for new members of a tree that has lost others', async () => {
    const id = await create(range(3));
    await client.removeLeaves(id, [0]);
    await client.importLeaves(id, [4n], { start: 3 });
    await blind().importLeaves(id, [5n].values(), { start: 4 });
    const { sync } = await client.importLeaves(id, range(5, 2), { ...KEEPING, confirm: () => false });
    assert.deepEqual([sync?.may_restore, await contentsOf(id)], [false, '0,2,3,4,5,6']);
  });

  it('covers a replaced member that a sync would write at a stored index', async () => {
    const id = await create(range(2));
    await client.updateLeaves(id, [{ leaf_index: 1, leaf: 7n }]);
    await assert.rejects(client.importLeaves(id, range(2), { sync: true }), { field: 'confirm' });
    const { sync } = await client.importLeaves(id, range(2), { sync: true, restore_members: true });
    assert.deepEqual([sync?.returning_members, await contentsOf(id)], [1, '1,2']);
  });

  it('is asked again by a run that resumes, and a refusal leaves the unfinished import alone', async () => {
    for (const sync of [false, true]) {
      const id = await shortened();
      const options = { sync, appendLeavesMax: 3 };
      await interrupt(1, (via, signal) => via.importLeaves(id, range(9), { ...options, ...BOTH, signal }));
      const details = { returning_members: 2, reused_positions: 0 };
      await assert.rejects(client.importLeaves(id, range(9), options), { field: 'confirm', details });
      assert.equal((await client.getTree(id)).sync_base, 3);
      await client.importLeaves(id, range(9), { ...options, confirm: () => true });
      assert.deepEqual([(await client.getTree(id)).sync_base, await contentsOf(id)], [undefined, range(9).join()]);
    }
  });

  it('does not cover a member that leaves after the question', async () => {
    const id = await shortened();
    const confirm = () => client.removeLeaves(id, [0]).then(() => true);
    await assert.rejects(client.importLeaves(id, [3n, 4n, 1n], { start: 2, confirm }), {
      code: 'tree_version_conflict',
    });
    assert.equal(await contentsOf(id), '0,2');
  });

  it('must be in the options for a stream or without the leaves scope, or the import rolls back', async () => {
    const rows = [0n, 0n, 5n, 3n];
    const options = { start: 2, appendLeavesMax: 1, confirm: () => true };
    for (const [via, source] of [
      [client, () => rows.values()],
      [blind(), () => rows],
    ] as const) {
      const id = await shortened();
      await assert.rejects(via.importLeaves(id, source(), options), {
        code: 'change_restores_members',
        remedy: /restore_members and reuse_positions/,
      });
      assert.deepEqual([(await client.getTree(id)).sync_base, await contentsOf(id)], [undefined, '1,2']);
      await via.importLeaves(id, source(), { ...options, ...BOTH });
      assert.equal(await contentsOf(id), '1,2,0,0,5,3');
    }
    const id = await shortened();
    const [confirmed] = await recommended(
      `trees import ${id} --leaves ${file('back.txt', '7\n3\n')} --start 2 --append-size 1`,
      apiKeys.blind,
    );
    succeeded(await call(confirmed as string, apiKeys.blind));
    assert.equal(await contentsOf(id), '1,2,7,3');
  });

  it('is given by the command that a refusal prints, with the same start', async () => {
    const id = await shortened();
    const [confirmed] = await recommended(`trees import ${id} --leaves ${file('again.txt', '3\n')} --start=2`);
    succeeded(await call(confirmed as string));
    assert.equal(await contentsOf(id), '1,2,3');
  });

  it('to reuse indices is implied only for the appends that stand for updates', async () => {
    const id = await create(range(4200));
    const { via, sent } = recording();
    await via.importLeaves(id, range(4300, 2), { sync: true, moveMembers: true });
    const appends = sent.filter((request) => request.includes('/leaves?'));
    assert.deepEqual(
      appends.map((request) => request.includes('reuse_positions')),
      [true, false],
    );
    assert.equal(await contentsOf(id), range(4300, 2).join());
  });

  it('costs no preview if no member has left, and a preview is halved until a proxy accepts it', async () => {
    const fresh = recording();
    const id = await create(range(2));
    await fresh.via.importLeaves(id, range(40));
    assert.equal(fresh.sent.length, 1);
    await client.truncateTree(id, 38);
    const { via } = recording((_, body) => (body.length > 100 ? new Response('', { status: 413 }) : undefined));
    await assert.rejects(via.importLeaves(id, range(41).with(20, 99n)), {
      details: { returning_members: 37, reused_positions: 1 },
    });
  });

  it('is needed for every new member of a tree whose departures are unknown, with any scope and source', async () => {
    const unknowing = (apiKey: string) =>
      createClient({
        url: gateway.url,
        apiKey,
        async fetch(url, init) {
          const response = await fetch(url, init);
          const text = (await response.text()).replace(/"departures":"\w+"/, '"departures":"unknown"');
          return new Response(text, { status: response.status, headers: response.headers });
        },
      });
    const [full, limited] = [unknowing(apiKeys.full), unknowing(apiKeys.blind)];
    const [id, sparse] = [await create(range(2)), await createSparse(keys(2))];
    await full.importLeaves(id, range(2));
    await full.importLeaves(id, [2n, 1n], { sync: true, moveMembers: true });
    await full.importEntries(sparse, keys(2));
    for (const refused of [
      () => full.importLeaves(id, [2n, 1n, 3n]),
      () => full.importLeaves(id, [2n, 3n], { sync: true }),
      () => full.importLeaves(id, [3n].values(), { start: 2 }),
      () => limited.importLeaves(id, [3n], { start: 2 }),
      () => full.importEntries(sparse, keys(3)),
      () => limited.importEntries(sparse, keys(1, 3), { merge: true }),
    ]) {
      await assert.rejects(refused, { field: 'confirm', message: /before an upgrade/ });
    }
    await limited.importLeaves(id, [3n].values(), { start: 2, confirm: (changes) => changes.unknown_departures });
    await full.importLeaves(id, [4n], { start: 3, restore_members: true });
    assert.equal(await contentsOf(id), '2,1,3,4');
  });
});

describe('the rules of an import', () => {
  it('leaves for a tree of rows must be declared with its row length', async () => {
    const id = await create([1n], { rowLength: 2 });
    for (const mode of [{}, KEEPING]) {
      const importing = (rowLength?: number) =>
        client.importLeaves(id, range(5), { ...mode, rowLength, appendLeavesMax: 2 });
      await assert.rejects(importing(), { code: 'invalid_leaf', remedy: /--hash-columns .* --row-length 2$/ });
      await assert.rejects(importing(3), { code: 'invalid_leaf', field: '--row-length' });
    }
    const emptied = await create([], { rowLength: 2 });
    await assert.rejects(client.importLeaves(emptied, range(5), { rowLength: 3, appendLeavesMax: 2 }), {
      code: 'invalid_leaf',
    });
    file('hashes.txt', '1\n2\n');
    succeeded(await call(`trees import ${id} --leaves hashes.txt --row-length 2`));
    assert.equal((await client.importLeaves(id, [7n], { sync: true, rowLength: 3 })).tree.row_length, 3);
    for (const [rowLength, rows] of [
      [3, []],
      [4, [8n]],
      [5, [9n]],
    ] as const) {
      const { tree } = await client.importLeaves(emptied, rows, { sync: true, rowLength });
      assert.deepEqual([tree.row_length, tree.sync_base], [rowLength, undefined]);
    }
  });

  it('an import does not end a sync that has only replaced the row length', async () => {
    const id = await create([1n], { rowLength: 3 });
    await client.updateLeaves(id, [], { syncing: true, row_length: 2 });
    await assert.rejects(client.importLeaves(id, [2n], { start: 1, rowLength: 2 }), { code: 'tree_syncing' });
  });

  it('an array or an iterable with a wrong checksum is refused', async () => {
    const typo = '0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAee';
    for (const refused of [
      () => client.importLeaves({}, [typo]),
      () => client.importLeaves({}, [typo].values()),
      () => client.importEntries({ depth: 161 }, [{ key: typo }]),
      () => client.importEntries({}, [{ key: 1n, value: typo }].values()),
    ]) {
      await assert.rejects(refused, /checksum/);
    }
  });

  it('a sparse tree without a chosen depth refuses long keys, and the error gives the depth for all of them', async () => {
    const entries = [{ key: 2n ** 70n }, ...MANY.map(({ key }) => ({ key: 2n * key })), { key: 2n ** 100n + 1n }];
    await assert.rejects(client.importEntries({ name: 'shallow' }, entries), {
      code: 'key_collision',
      message: /entries\[0\].*--depth 102 /,
    });
    await assert.rejects(client.getTree('shallow'), { code: 'tree_not_found' });
  });

  it('entries need confirmation exactly if their keys were deleted or replaced', async () => {
    const id = await createSparse(keys(3));
    await client.changeEntries(id, { delete: [2n] });
    await client.rollbackTree(id, (await client.changeEntries(id, { set: [{ key: 3n, value: 0n }] })).version);
    for (const [entries, mode] of [
      [[{ key: 1n }, { key: 2n }, { key: 3n, value: 0n }], {}],
      [[{ key: 2n }], { merge: true }],
      [[{ key: 3n }], { merge: true }],
      [keys(3), { sync: true }],
    ] as const) {
      await assert.rejects(client.importEntries(id, entries, mode), { code: 'invalid_request', field: 'confirm' });
      await assert.rejects(client.importEntries(id, entries, { ...mode, confirm: () => false }), { code: 'cancelled' });
    }
    await client.importEntries(id, [{ key: 1n }, { key: 4n }], { merge: true });
    await blind().importEntries(id, [{ key: 5n }], { merge: true });
    while (await fixture.store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
    await client.importEntries(id, [{ key: 6n }], { merge: true });
    for (const key of [2n, 3n])
      await assert.rejects(blind().importEntries(id, [{ key }], { merge: true }), { code: 'change_restores_members' });
    file('keys.txt', '2\n');
    const [confirmed] = await recommended(`trees import ${id} --entries keys.txt --merge`);
    succeeded(await call(confirmed as string));
    assert.equal((await client.lookupKey(id, 2n)).exists, true);
  });
});
