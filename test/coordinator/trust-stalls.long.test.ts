/** Runs a stalling worker in real time, with the default limits. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../src/coordinator/options.ts';
import { CoordinatorFixture } from './fixture.ts';
import { proofs } from './fixture-tests.ts';
import { addHostile, harvest } from './harvest.ts';

test('a new worker that sits on its leases gets at most 8 of 200 inputs and delays no task by more than 30 s', async (t) => {
  const fixture = await CoordinatorFixture.start(proofs, { ...LIMITS, 'coordinator.heartbeat_timeout': 30_000 });
  t.after(() => fixture.close());
  const { inputs, seconds } = await harvest(fixture, [await addHostile(fixture, 'a', 'stalls')]);
  t.diagnostic(`received ${inputs} of 200 inputs; the last task completed after ${seconds.toFixed(1)} s`);
  assert.ok(inputs <= 8);
  assert.ok(seconds <= 30);
});
