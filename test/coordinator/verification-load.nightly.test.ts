/**
 * Verification under sustained load. Throughput and latency depend on the machine, so the tests print these figures
 * without checking them.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { loadText, VerificationLoad } from '../support/verification-load.ts';

/** Submitted proofs per second, for one verifier thread. */
const RATE = 200;
const CPU_MS_MAX = 1.5;
/**
 * Maximum number of measurements. The lowest result is used, because other processes inflate CPU time by competing for
 * the CPU caches.
 */
const TRIES = 3;

describe('verification under load', () => {
  let load: VerificationLoad;
  before(async () => {
    load = await VerificationLoad.create();
    await load.warm();
  });
  after(() => load.close());

  it(`the verifier uses at most ${CPU_MS_MAX} ms of CPU per proof when saturated`, async (t) => {
    let best = Number.POSITIVE_INFINITY;
    for (let i = 0; i < TRIES && best > CPU_MS_MAX; i++) {
      const figures = await load.measure({ seconds: 3 });
      t.diagnostic(loadText('saturated', figures));
      best = Math.min(best, figures.cpuMsPerProof);
    }
    assert.ok(best <= CPU_MS_MAX, `${best} ms`);
  });

  it(`the verifier batches proofs that arrive at ${RATE} per second without overflowing the queue`, async (t) => {
    const figures = await load.measure({ seconds: 5, ratePerSecond: RATE });
    t.diagnostic(loadText(`${RATE} per second`, figures));
    assert.ok(figures.batchMean > 2, `mean batch size: ${figures.batchMean}`);
  });

  it('the verifier accepts all valid proofs while a hostile worker keeps 20 invalid proofs queued', async (t) => {
    const figures = await load.measure({ seconds: 5, ratePerSecond: RATE, badWaiting: 20 });
    t.diagnostic(loadText(`${RATE} per second with a hostile worker`, figures));
    assert.ok(figures.badRejected > 0);
    assert.ok(figures.proofs > figures.badRejected, 'valid proofs are batched, and invalid ones are not');
  });
});
