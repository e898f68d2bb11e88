/** Tests the resumable output file of `trees export`. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { writeLines } from '../../src/cli/framework/outputs.ts';

test('simultaneous exports to one file all succeed, and leave one complete export', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-lines-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const path = join(dir, 'leaves.txt');
  const write = (leaf: string) =>
    writeLines(
      { path, isEarlier: () => true },
      leaf,
      async function* (start) {
        for (let i = start; i < 50; i++) yield `${leaf}\n`;
      },
      t.signal,
    );
  await Promise.all(['1', '1', '2'].map(write));
  assert.match(readFileSync(path, 'utf8'), /^(\d\n)\1{49}$/);
  assert.deepEqual(readdirSync(dir), ['leaves.txt']);
});
