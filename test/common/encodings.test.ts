import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  ERROR_TABLE,
  formatDurationMs,
  fromBytesBE,
  packElements,
  parseDurationMs,
  parseElement,
  Q,
  R,
  toBytesBE,
  unpackElements,
  ZkraftError,
} from '../../src/common/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { fc } from '../support/fast-check.ts';

describe('field elements', () => {
  it('parseElement accepts canonical decimal and hexadecimal strings', () => {
    assert.equal(parseElement('0', 'x'), 0n);
    assert.equal(parseElement('42', 'x'), 42n);
    assert.equal(parseElement(42n, 'x'), 42n);
    assert.equal(parseElement('0x2A', 'x'), 42n);
    assert.equal(parseElement(`0x${'0'.repeat(62)}2a`, 'x'), 42n);
    assert.equal(parseElement(String(R - 1n), 'x'), R - 1n);
  });

  it('parseElement rejects malformed text, other types and values at or above the scalar field modulus', () => {
    const bad = [
      '',
      ' 1',
      '1 ',
      '01',
      '+1',
      '-1',
      '1.0',
      '1e3',
      '0x',
      '0X1',
      `0x${'0'.repeat(65)}`,
      'abc',
      '１',
      `${R}`,
      `0x${R.toString(16)}`,
      `${Q}`,
    ];
    for (const text of bad)
      assert.throws(
        () => parseElement(text, 'leaves[3]', 'invalid_leaf'),
        isCodedError('invalid_leaf'),
        JSON.stringify(text),
      );
    for (const value of [1, -1n, R, null, undefined, [], {}, true])
      assert.throws(() => parseElement(value, 'x'), isCodedError('invalid_input'));
    assert.throws(
      () => parseElement('9'.repeat(1_000_000), 'x'),
      (error) => error instanceof ZkraftError && error.message.length < 400,
    );
    assert.throws(
      () => parseElement('0987654', 'x'),
      (error: Error) => !error.message.includes('987654'),
    );
    assert.throws(() => parseElement('z', 'leaves[3]'), /leaves\[3\]/);
  });

  it('parseElement suggests the other byte order only for a value that would then be below the modulus', () => {
    const reversed = (value: bigint) => fromBytesBE(toBytesBE(value).reverse());
    for (const [value, hasHint] of [
      [reversed(255n), true],
      [reversed(R - 2n), true],
      [reversed(R + 254n), false],
      [2n ** 256n + reversed(255n), false],
    ] as const) {
      assert.throws(
        () => parseElement(value, 'x'),
        ({ remedy = '' }: ZkraftError) => /byte order/.test(remedy) === hasHint,
      );
    }
  });

  it('field elements round-trip through the text and binary encodings', () => {
    fc.assert(
      fc.property(fc.bigInt({ min: 0n, max: R - 1n }), (value) => {
        assert.equal(parseElement(String(value), 'x'), value);
        assert.equal(parseElement(`0x${value.toString(16)}`, 'x'), value);
        assert.equal(toBytesBE(value).length, 32);
        assert.equal(fromBytesBE(toBytesBE(value)), value);
      }),
    );
  });

  it('unpackElements rejects an element equal to the scalar field modulus, and input that is not a multiple of 32 bytes', () => {
    assert.deepEqual(unpackElements(packElements([1n, R - 1n]), 'leaves'), [1n, R - 1n]);
    assert.throws(() => unpackElements(packElements([1n, R]), 'leaves'), /leaves\[1\]/);
    assert.throws(() => unpackElements(new Uint8Array(33), 'leaves'), isCodedError('invalid_input'));
  });
});

describe('durations', () => {
  it('parseDurationMs accepts only an integer followed by ms, s, m or h', () => {
    assert.equal(parseDurationMs('50ms'), 50);
    assert.equal(parseDurationMs('1s'), 1000);
    assert.equal(parseDurationMs('5m'), 300_000);
    assert.equal(parseDurationMs('2h'), 7_200_000);
    for (const text of ['', '5', 's', '1 s', '1.5s', '-1s', '1w', '1000000000000s'])
      assert.throws(() => parseDurationMs(text), isCodedError('invalid_request'));
  });

  it('durations round-trip through formatDurationMs and parseDurationMs', () => {
    fc.assert(
      fc.property(fc.integer({ min: 0, max: 10_000_000 }), (ms) =>
        assert.equal(parseDurationMs(formatDurationMs(ms)), ms),
      ),
    );
  });
});

describe('errors', () => {
  it('ZkraftError round-trips through JSON, and unrecognized exceptions get the code "internal"', () => {
    const error = new ZkraftError('invalid_leaf', 'leaf 3 is zero', { field: 'leaves[3]' });
    const back = ZkraftError.fromJSON(JSON.parse(JSON.stringify(error)));
    assert.deepEqual(
      [back.code, back.message, back.field, back.retryable],
      ['invalid_leaf', 'leaf 3 is zero', 'leaves[3]', false],
    );
    const cloned = Object.assign(new Error('gone'), { code: 'prover_crashed' });
    assert.equal(ZkraftError.from(cloned).code, 'prover_crashed');
    assert.equal(ZkraftError.from(Object.assign(new Error('x'), { code: 'ENOENT' })).code, 'internal');
    assert.equal(ZkraftError.from('text').code, 'internal');
  });

  it('every error code has a valid HTTP status, exit code and description', () => {
    for (const [code, row] of Object.entries(ERROR_TABLE)) {
      assert.match(code, /^[a-z0-9_]+$/);
      assert.ok(row.http >= 400 && row.http < 600, code);
      assert.ok([1, 2, 3, 4, 130].includes(row.exit), code);
      assert.match(row.text, /^[A-Z'"].*[.!]$/, code);
    }
  });
});
