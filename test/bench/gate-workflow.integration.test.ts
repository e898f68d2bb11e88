import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { delimiter, join } from 'node:path';
import { it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { WORKFLOW } from './gate-workflow.ts';

const env = { PATH: [join(PACKAGE_ROOT, '.cache/actionlint/bin'), process.env.PATH].join(delimiter) };
const actionlint = (input: string) => spawnSync('actionlint', ['-'], { input, env, encoding: 'utf8' });

it("actionlint accepts the guide's workflow", { skip: actionlint('').error && 'actionlint is not installed' }, () => {
  const { status, stdout } = actionlint(WORKFLOW);
  assert.equal(status, 0, stdout);
});
