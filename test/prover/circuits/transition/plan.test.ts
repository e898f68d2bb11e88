import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { packElements, R } from '../../../../src/common/index.ts';
import {
  appendLeaves,
  emptyTree,
  type LeafChanges,
  MerkleTree,
  type PageId,
  planTransition,
  splitTransition,
  type TransitionLink,
  type TreeEdit,
  TreeHasher,
  treeShape,
} from '../../../../src/prover/internal.ts';
import { isCodedError } from '../../../support/coded-errors.ts';

const DEPTH = 10;
const shape = treeShape({ depth: DEPTH });
const CIRCUITS = [
  ...[256, 4, 16].map((n) => `merkle-append-10-${n}`),
  ...[3, 1].map((n) => `merkle-update-10-${n}`),
  ...['merkle-append-11-2', 'merkle-10', 'custom'],
];
const sequenceOf = (length: number, first = 1): bigint[] => Array.from({ length }, (_, i) => BigInt(first + i));

describe('splitTransition', () => {
  const updatesTo = (leaves: bigint[]) =>
    ({ type: 'update', updates: leaves.map((leaf) => ({ leafIndex: 0, leaf })) }) as const;
  const split = (size: number, ...changes: [type: 'append' | 'update', count: number][]): string[] =>
    splitTransition(
      { shape, size },
      changes.map(([type, count]) =>
        type === 'append' ? { type, leaves: new Uint8Array(32 * count) } : updatesTo(sequenceOf(count)),
      ),
      CIRCUITS,
    ).map(({ circuitId, count }) => `${count} in ${circuitId.replace(/merkle-|-10/g, '')}`);

  it('an append is split at the subtrees of the largest circuit, and each link uses the smallest circuit that fits', () => {
    assert.deepEqual(split(0, ['append', 4]), ['4 in append-4']);
    assert.deepEqual(split(1, ['append', 4]), ['4 in append-16']);
    assert.deepEqual(split(15, ['append', 2]), ['2 in append-256']);
    assert.deepEqual(split(250, ['append', 263]), ['6 in append-16', '256 in append-256', '1 in append-4']);
  });

  it('consecutive changes of one type are merged, and empty changes are ignored', () => {
    assert.deepEqual(
      split(0, ['append', 1], ['update', 0], ['append', 2], ['update', 2], ['update', 2], ['append', 2]),
      ['3 in append-4', '3 in update-3', '1 in update-1', '2 in append-16'],
    );
  });

  it('no link ends with two equal updates, even if they belong to different changes', () => {
    const counts = (...changes: bigint[][]): number[] =>
      splitTransition({ shape, size: 1 }, changes.map(updatesTo), CIRCUITS).map(({ count }) => count);
    assert.deepEqual(counts([1n, 1n, 2n]), [3]);
    assert.deepEqual(counts([1n, 2n], [2n, 3n]), [2, 2]);
    assert.deepEqual(counts([1n, 2n, 3n, 3n, 3n, 3n]), [3, 1, 1, 1]);
  });

  it('a missing circuit, a full tree and an unsupported tree are rejected with a remedy', () => {
    const update = [updatesTo([1n])];
    assert.throws(
      () => splitTransition({ shape, size: 1 }, update, ['merkle-update-9-1', 'merkle-append-10-4']),
      isCodedError('circuit_not_found', /zkraft setup --circuit merkle-update-10-1/),
    );
    assert.throws(() => split(1000, ['append', 25]), isCodedError('tree_full'));
    for (const other of [treeShape({ kind: 'lean' }), treeShape({ depth: DEPTH, zeroValue: 1n })]) {
      assert.throws(
        () => splitTransition({ shape: other, size: 1 }, update, CIRCUITS),
        isCodedError('invalid_request'),
      );
    }
  });
});

describe('planTransition', () => {
  it('the links lead through the roots of the tree, and each stored page is read once and left unchanged', async () => {
    const hasher = await TreeHasher.create({ threads: 0 });
    const initial = sequenceOf(200);
    const stored = await appendLeaves(
      await emptyTree(shape, hasher),
      packElements(initial),
      async () => new Map(),
      hasher,
    );
    const before = structuredClone(stored.pages);
    const requested: PageId[] = [];
    const read = async (ids: readonly PageId[]) => {
      requested.push(...ids);
      return new Map(ids.map((id) => [id, stored.pages.get(id) as Uint8Array]));
    };
    const updates = [3, 269, 3, 130].map((leafIndex, i) => ({ leafIndex, leaf: BigInt(i) }));
    const changes: LeafChanges[] = [
      { type: 'append', leaves: packElements(sequenceOf(70, 1000)) },
      { type: 'update', updates },
      { type: 'append', leaves: packElements([5n]) },
    ];
    const links: TransitionLink[] = [];
    const options = { state: stored.state, sequence: 207, read, hasher, changes, circuits: CIRCUITS };
    for await (const { link } of planTransition(options)) links.push(link);

    assert.deepEqual(
      links.map(({ sequence }) => sequence),
      [207, 263, 277, 280, 281],
    );
    const tree = await MerkleTree.build({ depth: DEPTH, leaves: initial, hasher });
    for (const link of links) {
      assert.equal(link.old_root, String(tree.root));
      if (link.type === 'append') await tree.append(link.leaves);
      else await tree.update(link.updates.map(({ leaf_index, leaf }) => ({ leafIndex: leaf_index, leaf })));
      assert.equal(link.new_root, String(tree.root));
    }
    const leaves = Object.assign([...initial, ...sequenceOf(70, 1000), 5n], { 3: 2n, 130: 3n, 269: 1n });
    assert.equal(tree.root, (await MerkleTree.build({ depth: DEPTH, leaves, hasher })).root);
    assert.equal(new Set(requested).size, requested.length);
    assert.deepEqual(structuredClone(stored.pages), before);
  });
});

describe('MerkleTree.applyChanges', () => {
  const append: TreeEdit = { type: 'append', leaves: ['7'] };

  it('the sequence number counts all appended leaves and updates, and continues from an explicit value', async () => {
    const tree = await MerkleTree.build({ depth: DEPTH, leaves: sequenceOf(3), threads: 0 });
    const next = async (sequence?: number) => {
      const update: TreeEdit = { type: 'update', updates: [{ leafIndex: 0, leaf: 0n }] };
      return (await tree.applyChanges([append, update], { circuits: CIRCUITS, sequence }))[0]?.link.sequence;
    };
    await tree.remove(1);
    assert.deepEqual([await next(), await next(), await next(50), await next(), tree.sequence], [4, 6, 50, 52, 54]);
    await assert.rejects(next(6), isCodedError('invalid_request', /sequence/));
    assert.deepEqual([tree.leafCount, tree.leaf(6), tree.path(6).root], [7, 7n, tree.root]);
  });

  it('a bad or cancelled change leaves the tree as it was', async () => {
    const tree = await MerkleTree.build({ depth: DEPTH, leaves: sequenceOf(3), threads: 0 });
    const { root } = tree;
    for (const [edit, code, message] of [
      [{ type: 'update', updates: [{ leafIndex: 4, leaf: 1n }] }, 'invalid_leaf_index', /changes\[1\]\.updates\[0\]/],
      [{ type: 'update', updates: [{ leafIndex: 0, leaf: R }] }, 'invalid_leaf', /changes\[1\]\.updates\[0\]/],
      [{ type: 'append', leaves: ['x'] }, 'invalid_leaf', /leaves\[0\]/],
      [{ type: 'remove' } as never, 'invalid_request', /changes\[1\]/],
    ] as const) {
      await assert.rejects(tree.applyChanges([append, edit], { circuits: CIRCUITS }), isCodedError(code, message));
    }
    const signal = AbortSignal.abort();
    await assert.rejects(tree.applyChanges([append], { circuits: CIRCUITS, signal }), isCodedError('cancelled'));
    assert.deepEqual([tree.root, tree.leafCount, tree.sequence], [root, 3, 3]);
  });
});
