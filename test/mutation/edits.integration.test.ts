import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { applyEdit, testFileOf } from './checkout.ts';
import { MUTANTS } from './mutants.ts';

for (const mutant of MUTANTS) {
  it(`mutant ${mutant.id} applies to the current code and has a tagged test`, () => {
    for (const edit of mutant.edits) applyEdit(readFileSync(join(PACKAGE_ROOT, edit.file), 'utf8'), edit);
    testFileOf(mutant);
  });
}
