/** Tests the number of a coordinator's verifier threads. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { verifierThreads } from '../../src/launch/light-prover.ts';

const GIB = 2 ** 30;

test('a coordinator verifies on every second CPU, with at most 16 threads', () => {
  assert.deepEqual(
    [1, 2, 3, 16, 64].map((cpus) => verifierThreads(cpus, 8 * GIB)),
    [1, 1, 2, 8, 16],
  );
});

test('more than four verifier threads need memory beyond the first GiB', () => {
  assert.deepEqual(
    [0.5, 1, 1.5].map((gib) => verifierThreads(64, gib * GIB)),
    [4, 4, 8],
  );
});
