import assert from 'node:assert/strict';
import { syncBuiltinESMExports } from 'node:module';
import { test } from 'node:test';
import timers from 'node:timers/promises';
import pino from 'pino';
import { Backlog } from '../../src/coordinator/backlog.ts';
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

test('the reason for an idle worker depends on the waiting tasks that it may receive', () => {
  const MIB = 2 ** 20;
  // A digest stands for the size of its key in MiB.
  const cached = (digest: string) => ({
    isSuspended: digest === '0',
    cost: { keyBytes: Number(digest) * MIB, proofBytes: MIB },
  });
  const explain = (counts: object[], owners?: string[], freeSinceMs = -60_000): string => {
    const pending = counts.map((count) => ({
      owner: 'acme',
      circuitDigest: '99',
      isDedicated: false,
      tasks: 1,
      ageMs: 60_000,
      ...count,
    }));
    const { reason, remedy } = new Backlog(pending, { cached } as never, 0).explainIdle(
      { memoryBytes: 100 * MIB, ...(owners && { owners }) },
      freeSinceMs,
    );
    return `${reason} ${remedy}`;
  };
  assert.equal(explain([]), 'No tasks are waiting. null');
  assert.equal(explain([{ ageMs: 20 }]), 'No tasks are waiting. null');
  assert.match(explain([{}]), /holds them back/);
  // The worker became free after the count, or just before it.
  for (const freeSinceMs of [500, -500]) assert.equal(explain([{}], undefined, freeSinceMs), 'null null');
  assert.match(explain([{ circuitDigest: '200' }], undefined, 500), /at least 201 MiB/);
  assert.match(explain([{ isDedicated: true }], ['acme']), /holds them back/);
  assert.match(explain([{ isDedicated: true }]), /only their dedicated workers/);
  assert.match(explain([{}], ['other']), /invitation does not name/);
  assert.match(explain([{ pool: 'gpu' }]), /name pools to which/);
  assert.match(explain([{ circuitDigest: '0' }]), /suspended/);
  const large = [
    { circuitDigest: '200' },
    { circuitDigest: '300' },
    { circuitDigest: '0' },
    { owner: 'other', isDedicated: true },
  ];
  assert.match(explain(large), /at least 201 MiB .* offers 100 MiB.*--worker-memory-mb 201 /);
});
