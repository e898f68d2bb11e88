/** Tests how a worker's figures and the leader's become the timings of a task. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boundStages, timingsOf } from '../../src/tasks/index.ts';
import { fc } from '../support/fast-check.ts';

const REPORTED = { queue: 5, download: 2_600, load: 15, witness: 478, proof: 1_882, verification: 36 };

test("a task has its worker's stages, the leader's verification, and the rest of its time as queue and other", () => {
  const timings = timingsOf(boundStages(REPORTED, 5_020, 4), 5_840);
  assert.deepEqual(timings, { ...REPORTED, queue: 821, verification: 40, other: 4, total: 5_840 });
});

test('the time of a worker that reports no stages is under other', () => {
  const none = { download: 0, load: 0, witness: 0, proof: 0 };
  const timings = timingsOf(boundStages(undefined, 5_020, 4), 5_840);
  assert.deepEqual(timings, { ...none, queue: 816, verification: 4, other: 5_020, total: 5_840 });
});

test('whatever a worker claims and the clocks say, the stages are storable, stay within the lease and add up', () => {
  const claim = fc.oneof(fc.nat(10_000), fc.nat(2 ** 32 - 1));
  const claims = fc.record({
    queue: claim,
    download: claim,
    load: claim,
    witness: claim,
    proof: claim,
    verification: claim,
  });
  const span = fc.oneof(
    fc.integer({ min: -100, max: 50_000 }),
    fc.maxSafeInteger().map((ms) => Math.trunc(ms / 2)),
  );
  const property = fc.property(claims, span, fc.nat(1_000), span, (reported, heldMs, verifyingMs, elapsedMs) => {
    const stages = boundStages(reported, heldMs, verifyingMs);
    assert.ok(stages.every((ms) => Number.isInteger(ms) && ms >= 0 && ms < 2 ** 31));
    const { total, queue, ...attempt } = timingsOf(stages, elapsedMs);
    const attemptMs = Object.values(attempt).reduce((sum, ms) => sum + ms);
    assert.ok(attemptMs <= Math.max(0, heldMs) + verifyingMs);
    assert.ok(queue >= 0);
    assert.equal(queue + attemptMs, total);
    assert.equal(total, Math.max(elapsedMs, attemptMs));
  });
  fc.assert(property, { numRuns: 500 });
});
