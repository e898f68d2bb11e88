/** Assertions on the code and message of a `ZkraftError`. */
import assert from 'node:assert/strict';
import { type ErrorCode, ZkraftError } from '../../src/common/index.ts';

/**
 * Returns a validator for `assert.throws` and `assert.rejects` that expects a `ZkraftError` with `code`. If the pattern
 * `message` is given, the error's message must match it.
 */
export function isCodedError(code: ErrorCode, message?: RegExp): (thrown: unknown) => true {
  return (thrown) => {
    assert.ok(thrown instanceof ZkraftError, `expected a ZkraftError, got ${thrown}`);
    assert.equal(thrown.code, code, thrown.message);
    if (message) assert.match(thrown.message, message);
    return true;
  };
}

/**
 * Returns the code of the `ZkraftError` that `f` throws, or undefined if `f` does not throw. Rethrows an error that has
 * the code `internal` or is not a `ZkraftError`.
 */
export function thrownCode(f: () => unknown): ErrorCode | undefined {
  try {
    f();
    return undefined;
  } catch (thrown) {
    if (thrown instanceof ZkraftError && thrown.code !== 'internal') return thrown.code;
    throw thrown;
  }
}
