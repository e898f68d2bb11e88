import assert from 'node:assert/strict';
import { availableParallelism } from 'node:os';
import { describe, type TestContext, test } from 'node:test';
import { SEED, scaled } from '../../support/scale.ts';
import { COVERED, type ProfileName, search } from './index.ts';

const FIXED_SEEDS = 30;
const SEEDS = scaled(FIXED_SEEDS, 300);
const TICKS = 10_000;
const FIGURE_8_SEEDS = scaled(4, 40);
const FIGURE_8_TICKS = 4_000;

const seedsFrom = (first: number, count: number): number[] => Array.from({ length: count }, (_, i) => first + i);

/** Runs the seeds, asserts that none violates an invariant, and returns their coverage. */
async function assertSafe(t: TestContext, seeds: number[], ticks: number, profile: ProfileName) {
  const result = await search({ seeds, ticks, profile, processes: availableParallelism() });
  const { coverage, operations, violations } = result;
  t.diagnostic(`${seeds.length} seeds, ${operations} operations, ${coverage.faults} faults`);
  t.diagnostic(COVERED.map((name) => `${name} ${coverage.count(name)}`).join(', '));
  const replay = `npm run sim -- --ticks ${ticks} --profile ${profile} --seed`;
  assert.deepEqual(
    violations.map(
      ({ seed, violation }) => `${violation?.invariant}: ${violation?.message}; replay with ${replay} ${seed}`,
    ),
    [],
  );
  assert.equal(result.seeds, seeds.length);
  return coverage;
}

describe('long simulations', () => {
  // Few simulations lose a disk, so new seeds alone could miss that case. The fixed seeds cover every case.
  const seeds = [...new Set([...seedsFrom(1, FIXED_SEEDS), ...seedsFrom(SEED, SEEDS)])];

  test(`${seeds.length} simulations (${TICKS} ticks each) violate no invariant, and together increment every coverage counter`, async (t) => {
    const coverage = await assertSafe(t, seeds, TICKS, 'swarm');
    assert.deepEqual(coverage.missing(), []);
  });

  test(`${FIGURE_8_SEEDS} simulations with rapid leader changes (Raft paper, Figure 8) violate no invariant`, async (t) => {
    const coverage = await assertSafe(t, seedsFrom(SEED, FIGURE_8_SEEDS), FIGURE_8_TICKS, 'figure-8');
    assert.ok(coverage.count('leaderChanges') > 10 * FIGURE_8_SEEDS);
    assert.ok(coverage.count('truncations') > 0);
  });
});
