import assert from 'node:assert/strict';
import { it } from 'node:test';
import { formatMs, plural } from '../../src/common/index.ts';

it('counts and durations are written as Intl writes them in English', () => {
  for (const count of [0, 2, 999, 1_000, 12_345, 1_234_567, -1_000, 1_234.5, 2 ** 53 - 1]) {
    assert.equal(plural(count, 'row'), `${count.toLocaleString('en')} rows`);
  }
  for (const ms of [0, 0.001234, 0.5, 81.26, 120, 999.7]) {
    assert.equal(formatMs(ms), `${ms.toLocaleString('en', { maximumSignificantDigits: 3 })} ms`);
  }
});
