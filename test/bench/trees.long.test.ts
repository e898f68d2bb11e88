import assert from 'node:assert/strict';
import { it } from 'node:test';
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
    'worker-1',
  ]);
  assertAbove([...services, ...imports], 'peak_rss_mb', 10);
});
