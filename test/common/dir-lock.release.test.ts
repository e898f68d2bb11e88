import { test } from 'node:test';
import { containerSkip, contest } from '../support/lock-holders.ts';

test('16 containers acquire one lock 1,000 times while they are killed and paused, and never hold it together', {
  skip: containerSkip(),
}, async (t) => {
  // The first pause is longer than the lease of a holder on another host.
  t.diagnostic(JSON.stringify(await contest({ processes: 16, acquisitions: 1_000, firstPauseMs: 40_000 })));
});
