/** Tests how the generator of the reference pages selects the entries that it prints once. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type Entry, SharedEntries } from '../../scripts/docs/shared-entries.ts';

const long = (name: string, word = 'word'): Entry => ({ name, text: `${word} `.repeat(50) });
const headings = (shared: SharedEntries<Entry>): string[] => shared.sections(() => []).filter(Boolean);

it('entries with the same users share one heading, and a section links only to the entries that it has', () => {
  const first = [long('a'), long('b'), long('c'), long('own')];
  const shared = new SharedEntries('Field', [first, [long('a'), long('b'), long('c')], [long('c')]]);
  assert.deepEqual(headings(shared), ['### Fields a, b', '### Field c']);
  assert.deepEqual(shared.links(first), ['[`a`, `b`](#fields-a-b)', '[`c`](#field-c)']);
  assert.deepEqual(shared.links([long('c')]), ['[`c`](#field-c)']);
  assert.equal(shared.has(long('own')), false);
});

it('entries with the same name and different texts get different headings', () => {
  const sections = ['old', 'old', 'new', 'new'].map((word) => [long('a', word)]);
  const shared = new SharedEntries('Field', sections);
  assert.deepEqual(headings(shared), ['### Field a', '### Field a (2)']);
  assert.deepEqual(shared.links([long('a', 'new')]), ['[`a`](#field-a-2)']);
});

it('a short entry stays in place until many sections have it', () => {
  const entry = { name: 'id', text: 'the ID of a tree' };
  assert.equal(new SharedEntries('Field', Array(2).fill([entry])).has(entry), false);
  assert.equal(new SharedEntries('Field', Array(20).fill([entry])).has(entry), true);
});
