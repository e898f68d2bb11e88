import assert from 'node:assert/strict';
import { it } from 'node:test';
import { stripesOf } from '../../../src/prover/browser/stripes.ts';

it('the stripes of all shards cover each point once, and give the shards nearly equal numbers of points', () => {
  for (const points of [0, 1, 2, 7, 64, 1000, 4097, 65_536, 742_351]) {
    for (const shards of [1, 2, 3, 8, 32]) {
      const parts = Array.from({ length: shards }, (_, shard) => stripesOf(points, shard, shards));
      let next = 0;
      for (const { from, to } of parts.flatMap(({ stripes }) => stripes).sort((a, b) => a.from - b.from)) {
        assert.ok(from === next && to > from && to - from <= 4096, `${points} points, ${shards} shards`);
        next = to;
      }
      assert.equal(next, points);
      for (const { stripes, total } of parts) {
        let at = 0;
        for (const stripe of stripes) {
          assert.equal(stripe.at, at);
          at += stripe.to - stripe.from;
        }
        assert.equal(total, at);
        assert.ok(total <= points / shards + 200);
      }
    }
  }
});
