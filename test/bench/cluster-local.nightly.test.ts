/** Runs `bench cluster` on a cluster of its own, at a small size. The tests check the reports, not the speed. */
import assert from 'node:assert/strict';
import { chmodSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { childrenOf } from '../../bench/cluster/usage.ts';
import { isProcessAlive } from '../../src/common/index.ts';
import { BENCH_CACHE } from '../support/bench-circuits.ts';
import { start } from '../support/cli.ts';
import { BENIGN_INPUT, hostileCircuit } from '../support/hostile-calculators.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assertAbove, benchReport, rowsOf } from './reports.ts';

const SMALL = ['--runs', '1', '--seconds', '1'];

it('the default run gives the cost of Merkle proofs, and measures their storage', async () => {
  const report = await benchReport('cluster', ...SMALL, '--threads', '2', '--cache-dir', BENCH_CACHE);
  const rows = rowsOf(report, /merkle-20/);
  assert.equal(rows.length, 2);
  for (const { figures } of rows)
    assert.equal(((figures.core_hours_per_million ?? 0) / (figures.hours_per_million ?? 0)).toFixed(2), '2.00');
  // A proof alone has 256 bytes.
  assertAbove(rowsOf(report, /storage/), 'wal_bytes', 256e6);
  assert.equal(report.isRemote, false);
});

it("the user's own circuit is registered and measured", async () => {
  const dir = temporaryDirectory('bench-cluster');
  const { zkey, wasm } = await hostileCircuit('honest');
  const input = JSON.stringify([BENIGN_INPUT, { ...BENIGN_INPUT, a: 5 }]);
  const flags = Object.entries({ zkey, wasm, input }).flatMap(([flag, content]) => {
    writeFileSync(join(dir, `product.${flag}`), content);
    return [`--${flag}`, join(dir, `product.${flag}`)];
  });
  const report = await benchReport('cluster', ...SMALL, ...flags);
  assertAbove(rowsOf(report, /cost of product proofs/), 'core_hours_per_million', 0);
  assertAbove(rowsOf(report, /storage/), 'tables_bytes', 256e6);
});

it('an interrupted run ends as cancelled, and leaves no process or directory', async () => {
  const TMPDIR = temporaryDirectory('bench-cluster');
  // PostgreSQL may run as another user.
  chmodSync(TMPDIR, 0o755);
  const command = start(['bench', 'cluster', '--runs', '1000', '--cache-dir', BENCH_CACHE], { TMPDIR });
  await until(() => /proving \w+ leaves/.test(command.stderr), 'the rounds to begin');
  const services = childrenOf(command.pid);
  assert.ok(services.length >= 5, `${services}`);
  assert.equal(await command.stop('SIGINT'), 130, command.stderr);
  assert.deepEqual(services.filter(isProcessAlive), []);
  assert.deepEqual(readdirSync(TMPDIR), []);
});
