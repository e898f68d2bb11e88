import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { SharedCircuits } from '../../../src/prover/backends/shared-circuits.ts';

describe('SharedCircuits', () => {
  it('the SharedCircuits constructor accepts Number.MAX_SAFE_INTEGER as the maximum number of cached circuits', () => {
    assert.doesNotThrow(() => new SharedCircuits(Number.MAX_SAFE_INTEGER));
  });
});
