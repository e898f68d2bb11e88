import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { parse } from 'yaml';
import { CI_TIERS, TIERS } from '../runner/tiers.ts';

it('the nightly workflow runs every shard of each tier that .ci/run omits', () => {
  const { jobs } = parse(readFileSync('.github/workflows/nightly.yml', 'utf8'));
  const { tier, shard } = jobs.tests.strategy.matrix as Record<'tier' | 'shard', string[]>;
  assert.deepEqual([...CI_TIERS, ...tier], TIERS);
  assert.deepEqual(
    shard,
    shard.map((_, i) => `${i + 1}/${shard.length}`),
  );
});

it('the jobs of the CI workflow together run every check of .ci/run once', () => {
  const { jobs } = parse(readFileSync('.github/workflows/ci.yml', 'utf8'));
  const all = /^all='(.*)'$/m.exec(readFileSync('.ci/run', 'utf8'))?.[1];
  assert.deepEqual(jobs.linux.strategy.matrix.checks.join(' ').split(' ').sort(), all?.split(' ').sort());
});
