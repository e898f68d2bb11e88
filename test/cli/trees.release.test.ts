/** Tests `zkraft trees` with large trees, and with imports that are killed. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import type { Client } from '../../src/client/node.ts';
import { R } from '../../src/common/index.ts';
import { SparseMerkleTree } from '../../src/prover/index.ts';
import { devNetwork } from './dev-network.ts';
import { ENTRIES, LEAVES, leavesOf, OTHER_ENTRY, referenceRoot } from './tree-samples.ts';

const { file, cli, killAtSecond, startNetwork, stopNetwork } = devNetwork('trees');
let client: Client;

describe('stored trees', () => {
  before(async () => {
    ({ client } = await startNetwork([4]));
    file('leaves.txt', LEAVES.join('\n'));
  });
  after(stopNetwork);

  it('an import of entries that is killed resumes, and sends only what is missing or different', async () => {
    const command = `trees import many --kind sparse --depth 64 --entries ${file('many.txt', ENTRIES.map(({ key }) => key).join('\n'))}`;
    await killAtSecond(/^PATCH/, command);
    assert.equal((await cli('trees root many')).error?.code, 'tree_syncing');
    assert.equal((await cli(command)).skipped, 8192);
    await client.changeEntries('many', { set: [{ key: 0n, value: 2n }, OTHER_ENTRY], delete: [4096n] });
    const { written, skipped, root } = await cli(`${command} --merge --yes`);
    const expected = await SparseMerkleTree.build({ entries: [...ENTRIES, OTHER_ENTRY] });
    assert.deepEqual([written, skipped, root], [2, 8198, String(expected.root)]);
    const again = await client.importEntries('many', client.treeEntries('many'), { resulting_root: root });
    assert.deepEqual([again.written, again.tree.version], [0, 5]);
    await assert.rejects(client.importEntries('many', ENTRIES, { merge: true, resulting_root: 7n }), /size of 8201/);
    const colliding = client.importEntries('many', [{ key: 9000n }, { key: OTHER_ENTRY.key + 2n ** 63n }], {
      merge: true,
    });
    await assert.rejects(colliding, {
      code: 'key_collision',
      message: /entries\[1\] and of a stored.* at least 65 /,
    });
  });

  it('a sync that is killed blocks new jobs until it is run again', async () => {
    await client.importLeaves({ name: 'half', depth: 4 }, LEAVES.slice(1, 4));
    const sync = 'trees import half --leaves leaves.txt --append-size 2 --sync --move-members --yes';
    const job = `submit --tree half --items ${file('half.csv', 'leaf_index,external_hash\n0,1\n')} --out half`;
    await killAtSecond(/^POST/, sync);
    for (const command of [job, 'trees root half', 'trees export half --out half.txt'])
      assert.equal((await cli(command)).error?.code, 'tree_syncing', command);
    assert.equal((await cli(`${job}-old --tree-version 1`)).proved, 1);
    const { added, moved, root } = await cli(sync);
    assert.deepEqual([added, moved, root], [7, 3, await referenceRoot(LEAVES)]);
    assert.equal((await cli(job)).trees[0].root, root);
  });

  it('a tree that needs more than one append and more than one download page is returned unchanged', async () => {
    const leaves = Array.from({ length: 2 ** 16 + 1 }, (_, i) => String(i));
    const { tree_id: treeId } = await client.createTree();
    assert.equal((await client.importLeaves(treeId, [leaves])).tree.version, 2);
    assert.ok((await leavesOf(client, treeId)).join() === leaves.join());
  });

  it('an export of several pages of the longest entries imports to the same root', async () => {
    const lines = Array.from({ length: 2 ** 16 + 1 }, (_, i) => `${R - 1n - BigInt(i)},${R - 1n}\n`);
    const { root } = await cli(
      `trees import long --kind sparse --depth 254 --entries ${file('long.csv', lines.join(''))}`,
    );
    assert.equal((await cli('trees export long --out copy.csv')).size, lines.length);
    const copy = await cli('trees import long-copy --kind sparse --depth 254 --entries copy.csv');
    assert.deepEqual([copy.root, copy.size], [root, lines.length]);
  });
});
