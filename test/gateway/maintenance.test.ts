/** Tests the scheduling of the gateway's periodic cleanup, and its pause while a clock may be wrong. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pino } from 'pino';
import { Registry } from 'prom-client';
import { silentLogger } from '../../src/common/logging/index.ts';
import { runMaintenance } from '../../src/gateway/maintenance.ts';
import { createGatewayMetrics } from '../../src/gateway/metrics.ts';
import { DatabaseClock } from '../../src/store/index.ts';

const MINUTE_MS = 60_000;
const YEAR_MS = 365 * 24 * 60 * MINUTE_MS;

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
    { byAge: {}, others: { busy: async () => true, failing } },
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

/** What happens to the clocks before a round of cleanup: time passes, and then each wall clock jumps. */
interface Round {
  readonly minutes?: number;
  readonly hostMs?: number;
  readonly databaseMs?: number;
}
const bothJump = (ms: number, minutes = 0): Round => ({ minutes, hostMs: ms, databaseMs: ms });

/** Runs the rounds with simulated clocks, and returns whether the cleanup by age ran in each. */
async function simulate(rounds: readonly Round[]) {
  const time = { monotonicMs: 0, hostMs: 50 * YEAR_MS, databaseMs: 50 * YEAR_MS };
  const clock = new DatabaseClock(async () => time.databaseMs, {
    now: () => time.monotonicMs,
    wallNow: () => time.hostMs,
  });
  const ran: boolean[] = [];
  const log: string[] = [];
  const stop = new AbortController();
  const metrics = createGatewayMetrics(new Registry(), {});
  const erase = async () => {
    if (ran.length > 0) ran[ran.length - 1] = true;
    return false;
  };
  // The rounds advance only if the other operations continue during a pause.
  const advance = async () => {
    if (ran.length === rounds.length) stop.abort();
    else {
      const { minutes = 0, hostMs = 0, databaseMs = 0 } = rounds[ran.push(false) - 1] as Round;
      time.monotonicMs += minutes * MINUTE_MS;
      time.hostMs += minutes * MINUTE_MS + hostMs;
      time.databaseMs += minutes * MINUTE_MS + databaseMs;
    }
    return false;
  };
  const logger = pino({}, { write: (line) => void log.push(line) });
  const keepAlive = setInterval(() => {}, 1_000);
  await runMaintenance(
    { byAge: { erase }, others: { advance } },
    { intervalMs: 0, clock, signal: stop.signal, logger, metrics },
  );
  clearInterval(keepAlive);
  return { ran, log, skipped: (await metrics.maintenanceFailures.get()).values };
}

test('cleanup pauses for as long as the host and the database disagree, and logs the cause once [mutant:cleanup-trusts-clock]', async () => {
  const { ran, log, skipped } = await simulate([
    { databaseMs: YEAR_MS },
    { minutes: 10_000 },
    { databaseMs: -YEAR_MS },
  ]);
  assert.deepEqual(ran, [false, false, true]);
  assert.equal(log.length, 2);
  assert.match(log[0] ?? '', /31536000 s behind the database's clock.*correct the wrong clock.*cleanup is paused/);
  assert.match(log[1] ?? '', /cleanup has resumed/);
  assert.deepEqual(skipped, [{ value: 2, labels: { operation: 'erase' } }]);
});

for (const [direction, ms] of [
  ['forward', YEAR_MS],
  ['back', -YEAR_MS],
] as const) {
  test(`cleanup does not run by a shared clock that is set ${direction} by a year and soon corrected`, async () => {
    const { ran, log } = await simulate([bothJump(ms), { minutes: 14 }, bothJump(-ms), { minutes: 1 }]);
    assert.deepEqual(ran, [false, false, false, true]);
    assert.match(log[0] ?? '', new RegExp(`jumped ${direction} by 31536000 s.*correct it.*resumes in 15 min`));
  });
}

test('cleanup resumes 15 minutes after a host wakes, even if it sleeps again meanwhile, and pauses at the next sleep', async () => {
  const sleep = bothJump(8 * 60 * MINUTE_MS, 6);
  assert.deepEqual((await simulate([sleep, sleep, sleep, { minutes: 3 }, sleep])).ran, [
    false,
    false,
    false,
    true,
    false,
  ]);
});

test('small corrections of a clock do not add up to a pause', async () => {
  const correction = bothJump(4 * MINUTE_MS, 60);
  assert.deepEqual((await simulate([correction, correction])).ran, [true, true]);
});
