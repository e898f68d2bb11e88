/** Tests the reading of `traceparent` against the rules of W3C Trace Context, section 3.2. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { traceIdOf, traceparentOf } from '../../src/common/index.ts';

const TRACE = '4bf92f3577b34da6a3ce929d0e0e4736';
const SPAN = '00f067aa0ba902b7';
const VALID = `00-${TRACE}-${SPAN}-01`;
const read = (traceparent?: string) => traceparentOf({ headers: { traceparent } });

test('a header of version 00 is kept, and one of a later version loses its further fields', () => {
  for (const header of [VALID, `cc-${TRACE}-${SPAN}-01`, `cc-${TRACE}-${SPAN}-01-later`])
    assert.equal(read(header), VALID);
  assert.equal(traceIdOf(VALID), TRACE);
});

test('an invalid or repeated header is ignored', () => {
  const invalid = [
    undefined,
    '',
    `ff-${TRACE}-${SPAN}-01`,
    `00-${'0'.repeat(32)}-${SPAN}-01`,
    `00-${TRACE}-${'0'.repeat(16)}-01`,
    `00-${TRACE.toUpperCase()}-${SPAN}-01`,
    `00-${TRACE.slice(1)}-${SPAN}-01`,
    `${VALID}-more`,
    `cc-${TRACE}-${SPAN}-01.more`,
    `${VALID}, ${VALID}`,
  ];
  for (const header of invalid) assert.equal(read(header), undefined, header);
});
