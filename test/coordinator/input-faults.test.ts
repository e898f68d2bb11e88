/** Checks that the reason for an invalid input reaches the task's error, although workers send no free text. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ZkraftError } from '../../src/common/index.ts';
import { describeClaim } from '../../src/coordinator/service/faults.ts';
import { withPhrase } from '../../src/prover/drop-in/phrases.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { locationOf } from '../../src/worker/link/report.ts';
import { cachedCompile } from '../support/compiled-circuits.ts';
import { withException } from '../support/patched-calculators.ts';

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

test('a deep chain of templates keeps the constraint and the outermost callers, locally and in a task', async () => {
  const { wasm } = await cachedCompile({
    text: `pragma circom 2.1.6;
    template Nest(n) { signal input x; if (n == 0) { x === 1; } else {
      Nest(n - 1)(x); } }
    template Top() { signal input x; Nest(40)(x); }
    component main = Top();`,
  });
  assert.throws(
    () => new WitnessCalculator(wasm).run({ x: 987654321 }),
    (error: ZkraftError) => {
      assert.match(
        error.message,
        /template Nest, line 2, fails \(called from \.{3}; (Nest, line 3; ){30}Top, line 4\)$/,
      );
      assert.match(
        describeClaim(error.code, locationOf(error)),
        /template Nest, line 2 \(called from \.{3}; (Nest, line 3; )+Top, line 4\)\.$/,
      );
      return true;
    },
  );
});

for (const [exception, cause, phrase] of [
  [7, 'an array index is out of bounds', 'Out of bounds array access.'],
  [8, 'the circuit divides by zero', 'Division by zero error.'],
  [9, 'an array index is too large', 'Failed to convert field number to int32 in an array access.'],
] as const) {
  test(`exception ${exception} blames the input, with its cause and line: locally, in a task and in the drop-in`, async () => {
    const { wasm } = await cachedCompile({
      text: `pragma circom 2.1.6;
      template One() { signal input x; x === 1; }
      template Top() { signal input x; One()(x); }
      component main = Top();`,
    });
    assert.throws(
      () => new WitnessCalculator(withException(wasm, exception)).run({ x: 2 }),
      (error: ZkraftError) => {
        assert.equal(error.code, 'unsatisfied_constraint');
        const explanation = new RegExp(`${cause}.* template One, line 2 \\(called from Top, line 3\\)`);
        assert.match(error.message, explanation);
        assert.match(describeClaim(error.code, locationOf(error)), explanation);
        assert.equal(withPhrase(error).lines[0], `Error: ${phrase} Error in template One_0 line: 2`);
        return true;
      },
    );
  });
}

test("a task's error names a known cause without a line, and ignores any other reason", () => {
  assert.match(describeClaim('unsatisfied_constraint', { reason: 'division' }), /divides by zero/);
  for (const reason of ['987654321', 'constructor'])
    assert.equal(describeClaim('unsatisfied_constraint', { reason }), describeClaim('unsatisfied_constraint', {}));
});

test("a worker's list of callers cannot put free text or more than 500 characters into a task's error", () => {
  const longest = { template: 'T'.repeat(64), line: 2 ** 32 - 1 };
  const describe = (callers: (typeof longest)[]) => describeClaim('unsatisfied_constraint', { ...longest, callers });
  for (const template of ['987654321', 'x = 5', '\u001b[31m', 'T\n', 'T'.repeat(65)]) {
    assert.match(describe([{ template, line: 1 }]), /\(called from \.{3}\)\.$/);
  }
  assert.ok(describe(Array(100_000).fill(longest)).length <= 500);
});
