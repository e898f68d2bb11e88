import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { MerkleTree, TreeHasher, treeShape } from '../../src/prover/internal.ts';
import { checkHistory } from './trees/tree-history.ts';

describe('Merkle trees at scale', () => {
  it('building a tree of 2^20 leaves increases the resident set size by less than 300 MB', async () => {
    function* leaves(): Generator<bigint> {
      for (let i = 1n; i <= 2n ** 20n; i++) yield i * 0x1234567890abcdef1234567890abcdef1234567890abcdefn;
    }
    const idle = process.memoryUsage.rss();
    let peak = idle;
    let reported = 0;
    const tree = await MerkleTree.build({
      depth: 20,
      leaves: leaves(),
      threads: 2,
      onProgress: () => {
        reported += 1;
        peak = Math.max(peak, process.memoryUsage.rss());
      },
    });
    assert.equal(tree.leafCount, 2 ** 20);
    assert.ok(reported >= 2 ** 20 / 4096, `measured ${reported} times`);
    assert.ok(peak - idle < 300e6, `${Math.round((peak - idle) / 1e6)} MB`);
  });

  it('fixed and lean trees match the reference libraries as they grow past 2^18 leaves', async () => {
    await using hasher = await TreeHasher.create({ threads: 2 });
    await checkHistory(hasher, treeShape({ depth: 20 }), [2 ** 18 - 1, 2 ** 18 + 4097]);
    await checkHistory(hasher, { kind: 'lean' }, [2 ** 18, 2 ** 18 + 1]);
  });
});
