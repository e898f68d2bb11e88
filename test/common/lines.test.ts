import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { splitLines } from '../../src/common/index.ts';
import { SeededRandom } from '../support/seeded-random.ts';

const tooLong = (line: number): Error => new RangeError(String(line));

/** Returns the lines that are yielded, followed by the number in the error, if there is one. */
async function split(texts: Iterable<string>, charsMax: number): Promise<(string | number)[]> {
  const found: (string | number)[] = [];
  try {
    for await (const lines of splitLines(Readable.from(texts), charsMax, tooLong)) {
      assert.ok(lines.length > 0);
      found.push(...lines);
    }
  } catch (error) {
    assert.ok(error instanceof RangeError);
    found.push(Number(error.message));
  }
  return found;
}

test('the lines and the error do not depend on where the chunks end', async () => {
  const random = new SeededRandom(1);
  for (let round = 0; round < 2_000; round++) {
    const text = Array.from({ length: random.below(30) }, () => 'aaab \u2028\r\n'[random.below(8)]).join('');
    const charsMax = 1 + random.below(12);
    const lines = text.split(/(?<=\n|\r(?!\n))/).filter((line) => line !== '');
    const long = lines.findIndex((line) => line.replace(/[\r\n]/g, '').length > charsMax);
    const chunks: string[] = [];
    for (let at = 0; at < text.length; at += chunks.at(-1)?.length ?? 0)
      chunks.push(text.slice(at, at + random.below(2 + (round % 20))));
    const expected = long < 0 ? lines : [...lines.slice(0, long), long + 1];
    assert.deepEqual(await split(chunks, charsMax), expected, JSON.stringify([chunks, charsMax]));
  }
});

test('a line that never ends is refused', async () => {
  function* endless(): Generator<string> {
    yield 'first\r';
    for (;;) yield 'x';
  }
  assert.deepEqual(await split(endless(), 100), ['first\r', 2]);
});
