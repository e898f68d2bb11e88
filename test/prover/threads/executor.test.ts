import assert from 'node:assert/strict';
import { it } from 'node:test';
import { unlessAborted } from '../../../src/prover/threads/executor.ts';

it('one abort signal rejects 50 pending unlessAborted calls without causing a listener leak warning', async (t) => {
  const warnings: string[] = [];
  const note = ({ name }: Error): void => void warnings.push(name);
  process.on('warning', note);
  t.after(() => process.off('warning', note));
  const stop = new AbortController();
  const never = new Promise<never>(() => {});
  const proofs = Array.from({ length: 50 }, () => unlessAborted(never, stop.signal));
  const outcomes = Promise.allSettled(proofs);
  stop.abort();
  const codes = new Set((await outcomes).map((one) => one.status === 'rejected' && one.reason.code));
  await new Promise(setImmediate);
  assert.deepEqual([...codes], ['prover_aborted']);
  assert.deepEqual(warnings, []);
});
