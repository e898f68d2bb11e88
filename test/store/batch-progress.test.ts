/** The rule that gives a batch an estimate or a waiting reason. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type BatchActivity, batchProgress, type ProofTimes } from '../../src/store/tasks/batch-progress.ts';

const NOW_MS = 1_800_000_000_000;
const WAITING = { waiting_reason: 'queued' };

/** Returns `count` consecutive bursts of `size` proofs each. */
const bursts = (count: number, size: number, burstMs: number, fromMs = 0): ProofTimes[] =>
  Array.from({ length: count * size }, (_, i) => {
    const startMs = fromMs + (i % count) * burstMs;
    return { startMs, endMs: startMs + burstMs };
  });

const progress = (proofs: ProofTimes[], changes: Partial<BatchActivity> = {}) =>
  batchProgress({
    proofs,
    remaining: 100,
    isProving: true,
    wait: { reason: 'queued', needsAction: false },
    lastProofAtMs: NOW_MS,
    nowMs: NOW_MS,
    ...changes,
  });

const RATES: [string, ProofTimes[], number][] = [
  ['quick proofs', bursts(900, 1, 50), 20],
  ['a first chunk', bursts(1, 32, 1_600), 20],
  ['chunks that do not fit the window evenly', bursts(20, 56, 2_800), 20],
  ['slow proofs on three slots', [0, 1_000, 2_000].flatMap((ms) => bursts(12, 1, 300_000, ms)), 0.01],
  ['proofs after a pause', [...bursts(100, 1, 50), ...bursts(10, 1, 50, 20_000)], 20],
  ['turns with another owner', bursts(61, 10, 1_000).filter(({ startMs }) => startMs % 2_000 === 0), 5],
  ['a fleet that has grown', [...bursts(100, 1, 1_000), ...bursts(30, 4, 1_000, 100_000)], 4],
];
for (const [title, proofs, proofsPerSecond] of RATES) {
  test(`the rate and the end are exact for ${title}`, () => {
    const completionAt = new Date(NOW_MS + 100_000 / proofsPerSecond);
    assert.deepEqual(progress(proofs), { estimate: { proofsPerSecond, completionAt } });
  });
}

test('an estimate lasts until the next proof is overdue, or the batch has paused', () => {
  const after = (ms: number, isProving: boolean) => progress(bursts(2, 1, 300_000), { nowMs: NOW_MS + ms, isProving });
  assert.ok(after(400_000, true).estimate);
  assert.deepEqual(after(700_000, true), {});
  assert.ok(after(9_000, false).estimate);
  assert.deepEqual(after(11_000, false), WAITING);
});

test('a clock that was set back gives no estimate', () => {
  assert.deepEqual(progress([{ startMs: 60_000, endMs: 0 }]), {});
  assert.deepEqual(progress(bursts(2, 1, 50), { nowMs: NOW_MS - 60_000, isProving: false }), WAITING);
});
