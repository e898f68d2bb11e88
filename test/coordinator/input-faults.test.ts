/** Checks that the reason for an invalid input reaches the task's error, although workers send no free text. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ZkraftError } from '../../src/common/index.ts';
import { describeClaim } from '../../src/coordinator/service/faults.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { locationOf } from '../../src/worker/report.ts';
import { cachedCompile } from '../support/compiled-circuits.ts';

const SOURCE = `pragma circom 2.1.6;
template Sum() { signal input a[2]; signal input b; signal output c <== a[0] * a[1] + b; }
component main = Sum();`;

test("a task's error distinguishes a short array, an unknown signal and a missing signal", async () => {
  const calculator = new WitnessCalculator((await cachedCompile({ text: SOURCE })).wasm);
  for (const [input, expected] of [
    [{ a: [1], b: 1 }, /^a has the wrong number of values: the circuit expects 2$/],
    [{ a: [1, 2], d: 1 }, /^d is not an input of this circuit/],
    [{ a: [1, 2] }, /the circuit expects 3; check whether a signal is missing$/],
  ] as const) {
    assert.throws(
      () => calculator.run(input),
      (error: ZkraftError) => expected.test(describeClaim(error.code, locationOf(error))),
    );
  }
});
