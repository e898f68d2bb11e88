import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { checkMemoryGrowth, type Sample } from './memory-growth.ts';

const run = (...megabytes: readonly number[]): Sample[] =>
  megabytes.map((size, i) => ({ proofs: 100 * (i + 1), elapsedMs: i, rssBytes: size * 1e6 }));

describe('checkMemoryGrowth', () => {
  it('checkMemoryGrowth ignores samples taken during the warm-up', () => {
    assert.equal(checkMemoryGrowth(run(900, 100, 300, 310, 305), 300, 1.1).pass, true);
  });

  it('checkMemoryGrowth reports a failure if any sample after the warm-up exceeds the growth limit', () => {
    assert.equal(checkMemoryGrowth(run(100, 200, 300, 330, 300), 300, 1.1).pass, true);
    assert.equal(checkMemoryGrowth(run(100, 200, 300, 331, 300), 300, 1.1).pass, false);
    assert.equal(checkMemoryGrowth(run(100, 200, 300, 310, 320, 340), 300, 1.1).pass, false);
  });

  it('checkMemoryGrowth reports the baseline and peak memory use, and the growth as a percentage', () => {
    assert.match(
      checkMemoryGrowth(run(100, 200, 250), 200, 1.1).text,
      /RSS 200.0 MB after 200 proofs, peak 250.0 MB .*\+25.0 %/,
    );
  });

  it('checkMemoryGrowth throws if fewer than two samples follow the warm-up', () => {
    assert.throws(() => checkMemoryGrowth(run(100, 200), 200, 1.1), /two samples/);
    assert.throws(() => checkMemoryGrowth([], 0, 1.1), /two samples/);
  });
});
