import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type Report, reportLines } from '../../bench/index.ts';
import { skipWithoutBrowser } from '../support/chromium.ts';
import { assertAbove, assertRatio, benchReport, rowsOf } from './reports.ts';

const requestsOf = (report: Report, request: RegExp) =>
  rowsOf(report, /requests/).filter(({ name }) => request.test(name));

it('the default measures of bench trees fit on one screen', async () => {
  const report = await benchReport('trees', '--sizes', '4,10', '--runs', '1');
  assert.deepEqual(
    report.answers.map(({ subject }) => subject),
    [
      'importing 1,024 leaves',
      'storage per imported leaf',
      'reading one path in a tree of 1,024 leaves',
      'updating one leaf in a tree of 1,024 leaves',
      'one Poseidon hash',
    ],
  );
  assert.equal(report.results[0]?.title, 'requests to a stored tree');
  const lines = reportLines(report);
  assert.ok(lines.length <= 20 && lines.every(({ length }) => length <= 100), lines.join('\n'));
});

it('bench trees compares each timing with its reference and gives the disk usage', async () => {
  const flags = ['--sizes', '4,10', '--depth', '10', '--runs', '2'];
  const measures = 'local,path,update,follow';
  const report = await benchReport('trees', ...flags, '--measures', measures);
  const imports = rowsOf(report, /importing/);
  assert.deepEqual(
    imports.map(({ name }) => name),
    ['import, 16 leaves', 'a local root, 16 leaves', 'import, 1,024 leaves', 'a local root, 1,024 leaves'],
  );
  const requests = [/one path/, /updating/].map((name) => requestsOf(report, name));
  for (const [reference, row] of [imports.slice(2), ...requests, rowsOf(report, /following 1,024/)])
    assertRatio(reference, row);
  const growth = rowsOf(report, /growth/).filter(({ name }) => name.endsWith('1,024 leaves'));
  assert.equal(growth.length, 2);
  // A random leaf occupies at least 32 bytes.
  for (const key of ['tables_bytes', 'wal_bytes']) assertAbove(growth, key, 31);
});

it('bench trees --kind sparse compares an import with js-merkletree, and times both kinds of lookup', async () => {
  const flags = ['--sizes', '2,6', '--depth', '32', '--runs', '2'];
  const measures = 'library,path,update';
  const report = await benchReport('trees', '--kind', 'sparse', ...flags, '--measures', measures);
  const imports = rowsOf(report, /importing/);
  assert.match(
    imports.map(({ name }) => name).join('; '),
    /^import, 4 entries; import, 64 entries; @iden3\/js-merkletree [\d.]+, 64 entries$/,
  );
  const names = [/present key/, /absent key/, /updating/];
  const requests = names.map((name) => requestsOf(report, name));
  for (const [reference, row] of [imports.slice(1), ...requests]) assertRatio(reference, row);
});

it("bench trees --measures blocks finds the gateway's path in Chromium with both libraries", {
  skip: skipWithoutBrowser,
}, async () => {
  const report = await benchReport('trees', '--measures', 'blocks', '--sizes', '13', '--runs', '2');
  const rows = rowsOf(report, /path among 8,192 leaves in Chromium/);
  assert.match(rows.map(({ name }) => name).join(), /^zkraft .*,@zk-kit\/lean-imt [\d.]+$/);
  assertRatio(rows[0], rows[1]);
  assertAbove(rowsOf(report, /exporting/), 'wall_ms', 0);
});
