import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { packElements, R } from '../../../src/common/index.ts';
import {
  appendLeaves,
  capacityOf,
  emptyTree,
  MerkleTree,
  readPaths,
  TreeHasher,
  treeShape,
  updateLeaves,
} from '../../../src/prover/internal.ts';
import { LaneHasher } from '../../../src/prover/kernels/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { fc } from '../../support/fast-check.ts';
import { oraclePoseidon } from '../../support/merkle-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { checkHistory, readerOf } from './tree-history.ts';

let inline: TreeHasher;
let threaded: TreeHasher;
before(async () => {
  inline = await TreeHasher.create({ threads: 0 });
  threaded = await TreeHasher.create({ threads: 2 });
});
after(() => threaded.close());

const counting = (count: number): bigint[] => Array.from({ length: count }, (_, i) => BigInt(i + 1));
const build = async (depth: number, leaves: bigint[], hasher = inline, signal?: AbortSignal) =>
  appendLeaves(await emptyTree(treeShape({ depth }), hasher), packElements(leaves), () => assert.fail(), hasher, {
    signal,
  });

describe('paged trees match the reference libraries at current and past versions', () => {
  const size = fc.oneof(fc.constantFrom(1, 2, 63, 64, 65, 128), fc.integer({ min: 1, max: 140 }));
  const sizes = fc.array(size, { minLength: 2, maxLength: 4 }).map((list) => list.sort((a, b) => a - b));

  it('fixed trees of depths 1 to 32 match the reference after random changes', async () => {
    const zeroValues = fc.oneof(fc.constant(0n), fc.bigInt(1n, R - 1n));
    for (let depth = 1; depth <= 32; depth++) {
      const property = fc.asyncProperty(sizes, zeroValues, fc.nat(), (list, zeroValue, seed) => {
        const shape = treeShape({ depth, zeroValue });
        return checkHistory(
          inline,
          shape,
          list.map((size) => Math.min(size, capacityOf(shape))),
          { seed },
        );
      });
      await fc.assert(property, { numRuns: scaled(1, 10), endOnFailure: true });
    }
  });

  it('lean trees match the reference after random changes', async () => {
    const property = fc.asyncProperty(sizes, fc.nat(), (list, seed) =>
      checkHistory(inline, { kind: 'lean' }, list, { seed }),
    );
    await fc.assert(property, { numRuns: scaled(15, 200), endOnFailure: true, examples: [[[1, 2, 3, 64, 65], 1]] });
  });

  it('trees match the reference after appends that end before, at and after a 4,096-leaf block boundary', async () => {
    await checkHistory(threaded, treeShape({ depth: 12 }), [4096]);
    await checkHistory(inline, { kind: 'lean' }, [4096, 4097]);
    await checkHistory(threaded, treeShape({ depth: 13, zeroValue: 7n }), [4095, 4096, 4097]);
  });

  it('a tree matches the reference after an unaligned multi-block append and updates that need several hashing jobs', async () => {
    await checkHistory(threaded, treeShape({ depth: 20 }), [70, 3 * 4096 + 5], { updatesMax: 150 });
  });
});

describe('paged tree operations', () => {
  it('a page stores its non-empty nodes in pre-order, big-endian', async () => {
    const hash = await oraclePoseidon();
    const { pages } = await build(2, [1n, 2n, 3n]);
    assert.deepEqual([...pages], [[0, packElements([0n, 0n, 0n, 0n, hash(1n, 2n), 1n, 2n, hash(3n, 0n), 3n])]]);
  });

  it('a single update replaces one page for every six levels', async () => {
    const tree = await build(20, counting(200));
    const { pages } = await updateLeaves(tree.state, [{ leafIndex: 130, leaf: 9n }], readerOf(tree), inline);
    assert.deepEqual([...pages.keys()], [2, 2 ** 24, 2 * 2 ** 24, 3 * 2 ** 24]);
  });

  it('the paged tree functions reject invalid and aborted changes, and omit the requested leaf index from errors', async () => {
    await assert.rejects(build(2, counting(5)), isCodedError('tree_full', /at most 4 leaves/));
    await assert.rejects(build(2, [1n, R]), isCodedError('invalid_leaf', /leaves\[1\]/));
    await assert.rejects(build(2, [1n], inline, AbortSignal.abort()), isCodedError('cancelled'));
    const tree = await build(2, counting(3));
    const update = (leafIndex: number, leaf: bigint) =>
      updateLeaves(tree.state, [{ leafIndex, leaf }], readerOf(tree), inline);
    await assert.rejects(update(0, R), { code: 'invalid_leaf', field: 'updates[0].leaf' });
    await assert.rejects(update(3, 1n), { code: 'invalid_leaf_index', field: 'updates[0].leaf_index' });
    await assert.rejects(readPaths(tree.state, [777], readerOf(tree), inline), {
      message: 'leaf_index is out of range; with 3 leaves it must be from 0 to 2',
    });
  });

  it('appendLeaves reports data_corrupt if a page is missing or belongs to a version with a different leaf count', async () => {
    const { state } = await build(2, counting(3));
    for (const pages of [new Map(), (await build(2, counting(2))).pages]) {
      await assert.rejects(
        appendLeaves(state, packElements([4n]), async () => pages, inline),
        isCodedError('data_corrupt'),
      );
    }
  });
});

describe('TreeHasher', () => {
  it('a hasher with threads runs a small build or update as one job, off the calling thread', async (t) => {
    const hashWords = t.mock.method(LaneHasher.prototype, 'hashWords');
    await emptyTree(treeShape({ zeroValue: 12_345n }), threaded);
    const run = t.mock.method(threaded, 'run');
    const tree = await MerkleTree.build({ leaves: counting(1000), zeroValue: 12_345n, hasher: threaded });
    await tree.update(5, 6n);
    assert.deepEqual([run.mock.callCount(), hashWords.mock.callCount()], [2, 0]);
  });

  it('a hasher without threads yields to the event loop at least every 256 hashes', async (t) => {
    const { mock } = t.mock.method(LaneHasher.prototype, 'hashWords');
    let done = false;
    const building = build(13, counting(5000)).finally(() => {
      done = true;
    });
    let most = 0;
    while (!done) {
      await nextTurn();
      most = Math.max(
        most,
        mock.calls.reduce((sum, call) => sum + call.arguments[0].length / 32, 0),
      );
      mock.resetCalls();
    }
    await building;
    assert.ok(most > 0 && most <= 256, `${most} hashes in one turn`);
  });

  it('a hasher runs a small job before queued block jobs, and rejects jobs after close()', async () => {
    await using hasher = await TreeHasher.create({ threads: 1 });
    const order: string[] = [];
    const block = () =>
      hasher.run({ kind: 'block', leaves: new Uint8Array(4096 * 32) }).then(() => order.push('block'));
    const path = () =>
      hasher.rootOf({ root: 0n, leaf: 1n, leafIndex: 0, siblings: [2n] }).then(() => order.push('path'));
    await Promise.all([block(), block(), path()]);
    assert.deepEqual(order, ['block', 'path', 'block']);
    await hasher.close();
    await assert.rejects(path(), isCodedError('shutting_down'));
  });

  it('rootOf uses all 32 bits of the leaf index', async () => {
    const hash = await oraclePoseidon();
    const siblings = counting(32);
    const root = siblings.reduce(
      (node, sibling, i) => (i === 1 || i === 31 ? hash(sibling, node) : hash(node, sibling)),
      5n,
    );
    assert.equal(await threaded.rootOf({ root: 0n, leaf: 5n, leafIndex: 2 ** 31 + 2, siblings }), root);
  });
});
