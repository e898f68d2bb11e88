import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { describe, type TestContext, test } from 'node:test';
import { COVERED, type SearchResult, search } from './index.ts';

const SEEDS = 300;
const TICKS = 10_000;
const FIGURE_8_SEEDS = 40;
const FIGURE_8_TICKS = 4_000;

const seeds = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);
const found = ({ violations }: SearchResult): string[] =>
  violations.map(({ seed, violation }) => `seed ${seed}: ${violation?.invariant}: ${violation?.message}`);

function report(t: TestContext, { coverage, seeds: count, operations }: SearchResult, startMs: number): void {
  const seconds = ((performance.now() - startMs) / 1_000).toFixed(0);
  t.diagnostic(`${count} seeds, ${operations} operations, ${coverage.faults} faults, in ${seconds} s`);
  t.diagnostic(COVERED.map((name) => `${name} ${coverage.count(name)}`).join(', '));
}

describe('long simulations', () => {
  test(`${SEEDS} simulations (${TICKS} ticks each) violate no invariant, and together increment every coverage counter`, async (t) => {
    const startMs = performance.now();
    const processes = availableParallelism();
    const result = await search({ seeds: seeds(SEEDS), ticks: TICKS, profile: 'swarm', processes });
    report(t, result, startMs);
    assert.deepEqual(found(result), []);
    assert.equal(result.seeds, SEEDS);
    assert.deepEqual(result.coverage.missing(), []);
  });

  test(`${FIGURE_8_SEEDS} simulations with rapid leader changes (Raft paper, Figure 8) violate no invariant`, async (t) => {
    const startMs = performance.now();
    const processes = availableParallelism();
    const result = await search({
      seeds: seeds(FIGURE_8_SEEDS),
      ticks: FIGURE_8_TICKS,
      profile: 'figure-8',
      processes,
    });
    report(t, result, startMs);
    assert.deepEqual(found(result), []);
    assert.ok(result.coverage.count('leaderChanges') > 10 * FIGURE_8_SEEDS);
    assert.ok(result.coverage.count('truncations') > 0);
  });
});
