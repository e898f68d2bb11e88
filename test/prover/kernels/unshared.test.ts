import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { withoutSharing } from '../../../src/prover/kernels/core.ts';

/** Returns a module whose only section imports the memory `a.b` with the given limits flags. */
const moduleWith = (flags: number): number[] => [
  ...[0, 0x61, 0x73, 0x6d, 1, 0, 0, 0],
  ...[2, 9, 1, 1, 0x61, 1, 0x62, 2, flags, 1, 1],
];
const SHARED = moduleWith(3);
const UNSHARED = moduleWith(1);

describe('withoutSharing', () => {
  for (const input of [Uint8Array.from(SHARED), Buffer.from(SHARED)]) {
    it(`withoutSharing returns a copy of a wasm module with the shared-memory flag cleared, and leaves the input ${input.constructor.name} unchanged`, () => {
      assert.deepEqual([...withoutSharing(input)], UNSHARED);
      assert.deepEqual([...input], SHARED);
    });
  }
});
