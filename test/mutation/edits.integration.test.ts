/** Checks, without running the mutation tests, that each mutant's edits still match the source code. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { BOUND_MUTANTS } from './bounds.ts';
import { applyEdit, testFileOf } from './checkout.ts';
import { MUTANTS } from './mutants.ts';

for (const mutant of MUTANTS) {
  it(`mutant ${mutant.id} applies to the current code and has a tagged test`, () => {
    for (const edit of mutant.edits) applyEdit(readFileSync(join(PACKAGE_ROOT, edit.file), 'utf8'), edit);
    testFileOf(mutant);
  });
}

it('each row of the resource tables in SECURITY.md names the mutants that remove its bound', () => {
  const [, section = ''] = readFileSync(join(PACKAGE_ROOT, 'SECURITY.md'), 'utf8').split('## Resources and bounds');
  const rows = section.split('\n## ')[0]?.match(/^\| (?!Resource \|).*$/gm) ?? [];
  const named = rows.flatMap(
    (row) =>
      row
        .split('|')
        .at(-2)
        ?.match(/[\w-]+/g) ?? [row],
  );
  assert.deepEqual(new Set(named), new Set(BOUND_MUTANTS.map(({ id }) => id)));
});
