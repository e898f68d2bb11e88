import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { promisify } from 'node:util';
import { pathsIn } from '../../bench/circuits/files.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assertAbove, benchReport, rowsOf } from './reports.ts';

const directory = temporaryDirectory('bench-fixtures');

// A shallow tree is full, and 10,000 random keys give a path of about 14 levels.
for (const [circuit, signal, levels] of [
  ['authv2', 'gistMtp', 14],
  ['merkle-sparse-3', 'siblings', 2],
  ['merkle-sparse-32', 'siblings', 14],
] as const) {
  it(`bench circuits prepares and proves ${circuit}, with a path of ${levels} levels`, async () => {
    const flags = ['--measures', 'first', '--contenders', 'zkraft', '--runs', '1', '--cache-dir', directory];
    assertAbove(rowsOf(await benchReport('circuits', '--circuits', circuit, ...flags), /first call/), 'wall_ms', 0);
    const siblings: string[] = JSON.parse(readFileSync(pathsIn(join(directory, circuit)).input, 'utf8'))[signal];
    assert.equal(1 + siblings.findLastIndex((sibling) => sibling !== '0'), levels);
  });
}

it('the committed input of authv2 matches the output of npm run gen:auth-input', async ({ signal }) => {
  const out = join(directory, 'input.json');
  await promisify(execFile)(process.execPath, [join(PACKAGE_ROOT, 'dist/scripts/authv2-input.js'), out], { signal });
  assert.equal(readFileSync(join(PACKAGE_ROOT, 'bench/circuits/authv2-input.json'), 'utf8'), readFileSync(out, 'utf8'));
});
