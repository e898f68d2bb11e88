/** Tests that a tree has the depth, the zero value and the root that its file states. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { Group } from '@semaphore-protocol/group';
import { IMT } from '@zk-kit/imt';
import { poseidon2 } from 'poseidon-lite';
import { R } from '../../../src/common/index.ts';
import { EntryFile, LeafFile, type LeafFileOptions, MerkleTree, SparseMerkleTree } from '../../../src/prover/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const path = join(temporaryDirectory('stated'), 'tree.json');
/** The zero value and the root of group 1 with depth 16 and these members, from @semaphore-protocol/group 3.15.2. */
const ZERO = 312829776796408387545637016147278514583116203736587368460269838669765409292n;
const ROOT = 12793028904602173859599500440596811649860480878671471101881919668673391338001n;
const members = [11n, ZERO, 33n, 44n];
const leaves = [1n, 2n, 3n];
const KECCAK_ROOT = `0x${'f'.repeat(64)}`;

const imt = (depth: number, zero = 0n, values = leaves): IMT => new IMT(poseidon2, depth, zero, 2, [...values]);

function write(document: unknown): string {
  writeFileSync(
    path,
    JSON.stringify(document, (_, value) => (typeof value === 'bigint' ? String(value) : value)),
  );
  return path;
}

const build = (document: unknown, shape = {}, options: LeafFileOptions = {}): Promise<MerkleTree> =>
  MerkleTree.build({ leaves: new LeafFile(write(document), options), threads: 0, ...shape });

describe('a file of leaves', () => {
  it('gives the root of a Semaphore 3 group in each of its usual forms', async () => {
    const merkleTree = { root: ROOT, depth: 16, zeroValue: ZERO, numberOfLeaves: 4 };
    const rows = members.map((identityCommitment, index) => ({ identityCommitment, index }));
    // The earlier library keeps the root outside the levels.
    const levels = Reflect.get(imt(16, ZERO, members), '_nodes').slice(0, -1);
    for (const [document, options] of [
      [{ id: '1', name: 'voters', members, depth: 16, zeroValue: ZERO, merkleRoot: ROOT }],
      [{ id: '1', members, depth: 16, zeroValue: ZERO }],
      [{ id: '1', members, depth: 16, merkleRoot: ROOT }],
      [{ id: '1', treeDepth: 16, fingerprint: ROOT, fingerprintDuration: 3600, members }],
      [{ id: '1', merkleTree, members }],
      [{ data: { group: { id: '1', merkleTree, members: rows } } }, { column: 'identityCommitment' }],
      [{ depth: '16.0', zero_value: `0x${ZERO.toString(16)}`, data: { members } }],
      [{ _id: 1, merkleTree: { _depth: 16, _arity: 2, _zeroes: [ZERO], _nodes: levels, _root: ROOT } }],
    ] as const) {
      const { root, shape } = await build(document, {}, options);
      assert.deepEqual([root, shape], [ROOT, { kind: 'fixed', depth: 16, zeroValue: ZERO }]);
    }
  });

  it('gets the shape that has its root', async () => {
    const group = new Group(leaves);
    for (const [document, root, kind] of [
      [{ merkleTree: { root: group.root, depth: group.depth, size: 3 }, members: leaves }, group.root, 'lean'],
      [group, group.root, 'lean'],
      [{ root: group.root, leaves }, group.root, 'lean'],
      [{ root: imt(8).root, leaves }, imt(8).root, 'fixed'],
      [{ root: imt(21).root, leaves }, imt(21).root, 'fixed'],
      [{ root: imt(2).root, depth: 2, leaves }, imt(2).root, 'fixed'],
      [{ id: 1, depth: 16, root: imt(16).root, members: leaves }, imt(16).root, 'fixed'],
    ] as const) {
      const tree = await build(document);
      assert.deepEqual([tree.root, tree.shape.kind], [root, kind]);
    }
  });

  it('states nothing through its rows, through null or through other names', async () => {
    for (const document of [
      { root: null, height: 5, block: { stateRoot: '7' }, leaves: leaves.map((leaf) => ({ leaf })) },
      { rows: leaves.map((leaf) => ({ leaf, root: '7', depth: 3 })) },
    ]) {
      assert.equal((await build(document, {}, { column: 'leaf' })).root, imt(8).root);
    }
    assert.equal((await build({ leaf: '1', root: '7', depth: 3 }, {}, { column: 'leaf' })).depth, 8);
  });

  it('is refused if the tree contradicts it, unless leavesOnly is set', async () => {
    for (const [stated, shape, code, message] of [
      [{ depth: 16 }, { depth: 8 }, 'invalid_leaves', /use a tree with --depth 16,/],
      [{ depth: 16 }, { kind: 'lean' }, 'invalid_leaves', /use a tree with --depth 16,/],
      [{ zeroValue: 9 }, { zeroValue: 0n }, 'invalid_leaves', /use a tree with --zero-value 9,/],
      [{ root: '7' }, {}, 'tree_root_mismatch', /differs from the root in that file/],
      [{ root: imt(9).root }, { depth: 8 }, 'tree_root_mismatch', /differs from the root in that file/],
      [{ merkleRoot: KECCAK_ROOT }, {}, 'invalid_leaves', /too large for a Poseidon tree.*Keccak/],
      [{ root: R }, {}, 'invalid_leaves', /too large for a Poseidon tree/],
      [{ root: 'ab'.repeat(32) }, {}, 'invalid_leaves', /root that is not a decimal or 0x number/],
      [{ depth: 33 }, {}, 'invalid_leaves', /depth that is not an integer of at most 32/],
      [{ depth: 8, tree: { depth: 9 } }, {}, 'invalid_leaves', /describes its tree with tree.depth, instead of/],
      [{ merkle_tree_depth: 9 }, {}, 'invalid_leaves', /describes its tree with merkle_tree_depth, instead of/],
      [{ previous: { root: '7' } }, {}, 'invalid_leaves', /describes its tree with previous.root, instead of/],
    ] as const) {
      await assert.rejects(build({ ...stated, leaves }, shape), { code, message });
      await assert.rejects(build({ ...stated, leaves }, shape), /pass --leaves-only/);
      const tree = await build({ ...stated, leaves }, shape, { leavesOnly: true });
      assert.equal(tree.root, 'kind' in shape ? new Group(leaves).root : imt(8).root);
    }
  });

  it('is refused if its tree is not binary', async () => {
    await assert.rejects(build({ depth: 8, arity: 5, leaves }), { code: 'file_invalid', message: /not binary/ });
    assert.equal((await build({ depth: 8, arity: 2, leaves })).root, imt(8).root);
  });

  it('is refused if it looks like a Semaphore group and leaves its zero value open', async () => {
    const group = { id: '1', name: 'voters', members, depth: 16 };
    await assert.rejects(build(group), new RegExp(`pass --depth 16 --zero-value ${ZERO};`));
    assert.equal((await build(group, { zeroValue: ZERO })).root, ROOT);
    assert.equal((await build(group, { zeroValue: 0n })).root, imt(16, 0n, members).root);
  });

  it('is checked against the tree to which it is appended, which a refusal leaves unchanged', async () => {
    const tree = await MerkleTree.build({ leaves: [1n], depth: 8, threads: 0 });
    const file = (stated: object) => new LeafFile(write({ ...stated, leaves: [2, 3] }));
    const circuits = ['merkle-append-8-4'];
    await assert.rejects(tree.append(file({ depth: 9 })), { code: 'invalid_leaves' });
    await assert.rejects(tree.append(file({ root: '7' })), { code: 'tree_root_mismatch' });
    await assert.rejects(tree.applyChanges([{ type: 'append', leaves: file({ root: '7' }) }], { circuits }), {
      code: 'tree_root_mismatch',
    });
    await tree.append(file({ root: imt(8).root }));
    assert.equal(tree.root, imt(8).root);
  });
});

describe('a file of entries', () => {
  const entries = leaves.map((key) => ({ key, value: 10n * key }));
  const buildSparse = (stated: object, depth?: number, leavesOnly?: boolean) =>
    SparseMerkleTree.build({
      entries: new EntryFile(write({ ...stated, entries }), { leavesOnly }),
      depth,
      threads: 0,
    });

  it('supplies the depth, and is refused if the tree contradicts it, unless leavesOnly is set', async () => {
    const { root } = await SparseMerkleTree.build({ entries, threads: 0 });
    assert.equal((await buildSparse({ root, depth: 161 })).depth, 161);
    for (const [stated, code] of [
      [{ depth: 161 }, 'invalid_entry'],
      [{ root: KECCAK_ROOT }, 'invalid_entry'],
      [{ root: '7' }, 'tree_root_mismatch'],
    ] as const) {
      await assert.rejects(buildSparse(stated, 64), { code, message: /pass --leaves-only/ });
      assert.equal((await buildSparse(stated, 64, true)).root, root);
    }
  });
});
