/** Makes calculators of the built-in compiler behave like those of circom 2.3, which npm does not have. */
import assert from 'node:assert/strict';

/** `call $printErrorMessage`, which precedes `i32.const CODE` and `return` where a check fails. */
const REPORT = '\x10\x01';
const failWith = (code: number): string => `${REPORT}\x41${String.fromCharCode(code)}\x0f`;

function replaceFailures(wasm: Uint8Array, instructions: string): Uint8Array {
  const text = Buffer.from(wasm).toString('latin1');
  assert.ok(text.includes(failWith(4)), 'the calculator must check a constraint');
  return Buffer.from(text.replaceAll(failWith(4), instructions), 'latin1');
}

/** Returns a calculator whose failed constraints raise another exception, as the checks of `--sanity_check 3` do. */
export const withException = (wasm: Uint8Array, code: number): Uint8Array => replaceFailures(wasm, failWith(code));

/** Returns a calculator that continues after a failed constraint, like one compiled with `--sanity_check 0`. */
export const withoutChecks = (wasm: Uint8Array): Uint8Array => replaceFailures(wasm, `${REPORT}\x01\x01\x01`);
