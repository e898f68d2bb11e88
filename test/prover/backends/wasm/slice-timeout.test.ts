/** Tests that a looping witness calculator delays the results of a batch slice by only one timeout period. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ErrorCode, ZkraftError } from '../../../../src/common/index.ts';
import { proveSlice } from '../../../../src/prover/backends/wasm/slice.ts';

test('proveSlice continues after an unsatisfiable input, but stops at the first witness calculator timeout', async () => {
  const codes: ErrorCode[] = ['unsatisfied_constraint', 'witness_timeout', 'witness_timeout'];
  const call = { circuit: { prepared: {} }, items: codes.map((_, position) => ({ position, input: { signals: {} } })) };
  const create = () => Promise.reject(new ZkraftError(codes.shift() ?? 'internal', 'no witness'));
  const results = await proveSlice(
    { incremental: () => ({}) } as never,
    { createEach: () => codes.map(() => create), wipe: () => {} },
    call as never,
  );
  assert.deepEqual(
    results.map((result) => 'error' in result && result.error.code),
    ['unsatisfied_constraint', 'witness_timeout'],
  );
});
