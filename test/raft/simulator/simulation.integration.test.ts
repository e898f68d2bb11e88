import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { PACKAGE_ROOT } from '../../../src/common/index.ts';
import { scaled } from '../../support/scale.ts';
import { type ProfileName, simulate } from './index.ts';

interface FailingSeed {
  readonly seed: number;
  readonly ticks: number;
  readonly profile: ProfileName;
}

describe('short simulations', () => {
  test('the simulator produces identical traces for the same seed and different traces for different seeds', async () => {
    const run = async (seed: number): Promise<string> => (await simulate({ seed, ticks: 500 })).traceHash;
    const first = await run(11);
    assert.match(first, /^[0-9a-f]{16}$/);
    assert.equal(await run(11), first);
    assert.notEqual(await run(12), first);
  });

  for (let seed = 1; seed <= scaled(2, 20); seed += 1) {
    test(`the simulation with seed ${seed} violates no invariant`, async (t) => {
      const { violation, events, faults, operations } = await simulate({ seed, ticks: 800 });
      t.diagnostic(`${events} events, ${faults} faults, ${operations} operations`);
      assert.equal(violation, undefined, violation?.message);
      assert.ok(operations > 0);
    });
  }

  test('simulations with the seeds in failing-seeds.json no longer violate an invariant', async () => {
    const { seeds } = JSON.parse(
      readFileSync(join(PACKAGE_ROOT, 'test/raft/simulator/failing-seeds.json'), 'utf8'),
    ) as {
      readonly seeds: readonly FailingSeed[];
    };
    for (const { seed, ticks, profile } of seeds) {
      const { violation } = await simulate({ seed, ticks, profile });
      assert.equal(violation, undefined, `seed ${seed} x ${ticks} ticks, ${profile}: ${violation?.message}`);
    }
  });
});
