import assert from 'node:assert/strict';
import { syncBuiltinESMExports } from 'node:module';
import { test } from 'node:test';
import timers from 'node:timers/promises';
import pino from 'pino';
import { StatusPublisher } from '../../src/coordinator/status.ts';

for (const [sampleMs, pauseMs] of [
  [1, 1_000],
  [100, 3_000],
  [5_000, 10_000],
] as const) {
  test(`after a queue sample of ${sampleMs} ms, the next one starts in ${pauseMs} ms`, async (t) => {
    const sleep = t.mock.method(timers, 'setTimeout', () => new Promise(() => {}));
    syncBuiltinESMExports();
    let nowMs = 0;
    const never = () => new Promise(() => {});
    const publisher = new StatusPublisher({
      replica: { status: () => ({}), log: { readIndex: never } },
      store: { sampleQueue: async () => (nowMs += sampleMs) },
      clock: { refresh: never },
      ownsDatabase: () => true,
      logger: pino({ enabled: false }),
      now: () => nowMs,
    } as never);
    publisher.start();
    await timers.setImmediate();
    assert.deepEqual(
      sleep.mock.calls.map((call) => call.arguments[0]),
      [pauseMs],
    );
  });
}
