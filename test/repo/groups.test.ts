import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { parse } from 'yaml';
import { GROUP_MINUTES_MAX, GROUPS, groupOf, listLongFiles, minutesOf } from '../runner/groups.ts';

it(`each group of the long tier has files, which take at most ${GROUP_MINUTES_MAX} minutes`, () => {
  const files = listLongFiles();
  for (const group of GROUPS) {
    const own = files.filter((path) => groupOf(path) === group);
    assert.notEqual(own.length, 0, `${group.name} has no files`);
    const minutes = minutesOf(own, group.jobs);
    assert.ok(minutes <= GROUP_MINUTES_MAX, `${group.name} takes ${minutes} min; split it in test/runner/groups.ts`);
  }
});

it('the nightly workflow runs every group that a hosted runner can run', () => {
  const { jobs } = parse(readFileSync('.github/workflows/nightly.yml', 'utf8'));
  const hosted = GROUPS.filter(({ notHosted }) => notHosted === undefined).map(({ name }) => name);
  assert.deepEqual(jobs.long.strategy.matrix.group.toSorted(), hosted.toSorted());
});

it('the jobs of the CI workflow together run every check of .ci/run once', () => {
  const { jobs } = parse(readFileSync('.github/workflows/ci.yml', 'utf8'));
  const all = /^all='(.*)'$/m.exec(readFileSync('.ci/run', 'utf8'))?.[1];
  assert.deepEqual(jobs.linux.strategy.matrix.checks.join(' ').split(' ').sort(), all?.split(' ').sort());
});

it('test/README.md says which changes need each group', () => {
  const [, section = ''] = readFileSync('test/README.md', 'utf8').split('\n## The long tier\n');
  const listed = section.split('\n#')[0]?.match(/(?<=^\| `)\w+/gm) ?? [];
  assert.deepEqual(listed.toSorted(), GROUPS.map(({ name }) => name).toSorted());
});
