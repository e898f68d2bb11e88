/** Compares what a calculator does with and without the rewrite of its field routines. */
import assert from 'node:assert/strict';
import { sha256Hex, ZkraftError } from '../../../src/common/index.ts';
import type { CircuitInput, WitnessLimits } from '../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';

/** Returns the digest of the witness, or the code and message of the error. The message has the failure's location. */
export function outcomeOf(calculator: WitnessCalculator, input: CircuitInput): string {
  try {
    return `witness ${sha256Hex(calculator.run(input).values)}`;
  } catch (error) {
    if (!(error instanceof ZkraftError)) throw error;
    return `${error.code}: ${error.message}`;
  }
}

/** `outcome` asserts that an input has the same outcome with and without the rewrite, and returns that outcome. */
export function bothWays(wasm: Uint8Array, limits?: WitnessLimits) {
  const original = new WitnessCalculator(wasm, limits, { rewrite: false });
  const rewritten = new WitnessCalculator(wasm, limits);
  assert.equal(original.isRewritten, false);
  return {
    isRewritten: rewritten.isRewritten,
    outcome(input: CircuitInput): string {
      const outcome = outcomeOf(original, input);
      assert.deepEqual({ input, outcome: outcomeOf(rewritten, input) }, { input, outcome });
      return outcome;
    },
  };
}
