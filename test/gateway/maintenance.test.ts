/** Tests the scheduling of the gateway's periodic cleanup. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Registry } from 'prom-client';
import { silentLogger } from '../../src/common/logging/index.ts';
import { runMaintenance } from '../../src/gateway/maintenance.ts';
import { createGatewayMetrics } from '../../src/gateway/metrics.ts';
import { CLOCK_SETTLE_MS, DatabaseClock } from '../../src/store/index.ts';

test('runMaintenance counts the failures of an operation and retries it, even if another operation always has more work', async (t) => {
  // The maintenance timer does not keep the process alive.
  const keepAlive = setInterval(() => {}, 1_000);
  t.after(() => clearInterval(keepAlive));
  const stop = new AbortController();
  const metrics = createGatewayMetrics(new Registry(), {});
  let attempts = 0;
  const failing = async () => {
    if (++attempts < 3) throw new Error('injected');
    stop.abort();
    return true;
  };
  await runMaintenance(
    { busy: async () => true, failing },
    {
      intervalMs: 5,
      clock: new DatabaseClock(async () => Date.now()),
      signal: stop.signal,
      logger: silentLogger,
      metrics,
    },
  );
  assert.equal(attempts, 3);
  assert.deepEqual((await metrics.maintenanceFailures.get()).values, [{ value: 2, labels: { operation: 'failing' } }]);
});

const DAY_MS = 86_400_000;

for (const [title, hostMs, databaseMs] of [
  ["the gateway's clock is ahead", DAY_MS, 0],
  ["the gateway's clock is behind", -DAY_MS, 0],
  ["the database's clock is ahead", 0, DAY_MS],
  ['a clock that both share has jumped', DAY_MS, DAY_MS],
] as const) {
  test(`cleanup stops while ${title}, and resumes after the correction [mutant:cleanup-trusts-clock]`, async (t) => {
    const keepAlive = setInterval(() => {}, 1_000);
    t.after(() => clearInterval(keepAlive));
    const stop = new AbortController();
    const metrics = createGatewayMetrics(new Registry(), {});
    // Time is counted in readings. The clocks are wrong for readings 2 to 4, and an hour passes before reading 8.
    let readings = 0;
    const isWrong = () => readings >= 2 && readings <= 4;
    const now = () => (readings >= 8 ? CLOCK_SETTLE_MS : 0);
    const read = async () => {
      readings += 1;
      return now() + (isWrong() ? databaseMs : 0);
    };
    const clock = new DatabaseClock(read, { now, wallNow: () => now() + (isWrong() ? hostMs : 0) });
    const prune = async () => {
      stop.abort();
      return false;
    };
    await runMaintenance({ prune }, { intervalMs: 1, clock, signal: stop.signal, logger: silentLogger, metrics });
    assert.equal(readings, databaseMs === 0 ? 5 : 8);
  });
}
