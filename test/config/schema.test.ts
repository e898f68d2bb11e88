/** Compares the settings validator with Ajv. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { Ajv } from 'ajv';
import { SETTINGS } from '../../src/config/index.ts';
import { findViolation } from '../../src/config/schema.ts';

const PEER = { id: 'a', address: 'host:1' };
const MAPPINGS = [{}, PEER, { id: 'a' }, { ...PEER, id: 1 }, { ...PEER, constructor: 'x' }];
const SAMPLES = [null, true, Number.NaN, Infinity, '', '5s', '5 s', '1.2.3', 'x'.repeat(513), [], ...MAPPINGS];

test('the settings validator agrees with Ajv for every setting but durations, on values of each type and around each limit', () => {
  const ajv = new Ajv({ formats: { path: true, address: /^\S*$/ } });
  for (const [key, { schema, default: defaultValue }] of Object.entries(SETTINGS)) {
    // Durations are not JSON Schema; config.test.ts covers them.
    if (schema.type === 'duration') continue;
    const limits = Object.values(schema).filter((limit) => typeof limit === 'number');
    const numbers = limits.flatMap((limit) => [limit - 1, limit, limit + 0.5, limit + 1]);
    const lengths = 'minimum' in schema ? [] : numbers.filter(Number.isInteger);
    const sized = lengths.flatMap((n) => [
      'x'.repeat(n),
      '\u{1d11e}'.repeat(n),
      Array(n).fill('x'),
      Array(n).fill(PEER),
    ]);
    for (const value of [defaultValue, ...SAMPLES, ...SAMPLES.map((item) => [item]), ...numbers, ...sized]) {
      if ((findViolation(schema, value) === undefined) !== ajv.validate(schema, value)) {
        assert.fail(`the validators disagree on ${inspect(value)} for ${key}`);
      }
    }
  }
});
