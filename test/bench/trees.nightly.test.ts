import assert from 'node:assert/strict';
import { it } from 'node:test';
import { skipWithoutBrowser } from '../support/chromium.ts';
import { assertAbove, benchReport, rowsOf, valuesOf } from './reports.ts';

it('bench trees compares each timing with its reference and gives disk and memory usage', async () => {
  const flags = ['--sizes', '4,10', '--depth', '10', '--runs', '1', '--batch', '8', '--threads', '1'];
  const report = await benchReport('trees', ...flags);
  const imports = rowsOf(report, /importing/);
  assert.deepEqual(
    imports.map(({ name }) => name),
    ['local root, 16 leaves', 'import, 16 leaves', 'local root, 1,024 leaves', 'import, 1,024 leaves'],
  );
  const others = [
    /one path/,
    /updating/,
    /rolling back/,
    /proving one leaf/,
    /proving 8 leaves/,
    /registered circuit/,
    /following 1,024 events/,
  ].map((title) => rowsOf(report, title));
  for (const rows of [imports.slice(2), ...others]) {
    const [reference = 0, own = 0] = valuesOf(rows, 'wall_ms');
    assert.equal(rows[1]?.figures.ratio_wall, Number((own / reference).toPrecision(4)));
  }
  const growth = rowsOf(report, /growth/).filter(({ name }) => name.endsWith('1,024 leaves'));
  assert.equal(growth.length, 2);
  // A random leaf occupies at least 32 bytes.
  for (const key of ['tables_bytes', 'wal_bytes']) assertAbove(growth, key, 31);
  if (process.platform !== 'linux') return;
  const services = rowsOf(report, /memory/);
  assert.deepEqual(services.map(({ name }) => name).sort(), [
    'coordinator-1',
    'coordinator-2',
    'coordinator-3',
    'gateway',
    'postgres, largest process',
    'worker-1',
  ]);
  assertAbove([...services, ...imports], 'peak_rss_mb', 10);
});

it('bench trees --kind sparse compares the time per entry with js-merkletree, and times both kinds of lookup', async () => {
  const flags = ['--sizes', '2,6', '--depth', '32', '--runs', '1', '--batch', '4', '--threads', '1'];
  const report = await benchReport('trees', '--kind', 'sparse', ...flags);
  const [library, ...imports] = rowsOf(report, /per entry/);
  assert.match(library?.name ?? '', /^@iden3\/js-merkletree [\d.]+, 64 entries$/);
  assert.deepEqual(
    imports.map(({ name }) => name),
    ['import, 4 entries', 'import, 64 entries'],
  );
  const { wall_ms: entryMs = 0, speedup } = imports[1]?.figures ?? {};
  assert.equal(entryMs, Number(((rowsOf(report, /importing/)[3]?.figures.wall_ms ?? 0) / 64).toPrecision(5)));
  assert.equal(speedup, Number(((library?.figures.wall_ms ?? 0) / entryMs).toPrecision(4)));
  for (const title of [
    /present key/,
    /absent key/,
    /updating/,
    /rolling back/,
    /proving one entry/,
    /proving 4 entries/,
  ]) {
    assertAbove(rowsOf(report, title).slice(1), 'ratio_wall', 0);
  }
});

it("bench trees --measures blocks finds the gateway's path in Chromium with both libraries", {
  skip: skipWithoutBrowser,
}, async () => {
  const report = await benchReport('trees', '--measures', 'blocks', '--sizes', '13', '--runs', '1');
  const rows = rowsOf(report, /path among 8,192 leaves in Chromium/);
  assert.match(rows.map(({ name }) => name).join(), /^zkraft .*,@zk-kit\/lean-imt [\d.]+$/);
  const [own = 0, baseline = 0] = valuesOf(rows, 'wall_ms');
  assert.equal(rows[1]?.figures.ratio_wall, Number((baseline / own).toPrecision(4)));
  assertAbove(rowsOf(report, /exporting/), 'wall_ms', 0);
});
