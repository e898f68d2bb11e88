/** The limit on registered workers, under a flood of registrations. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import {
  CONCURRENCY,
  type CoordinatorFixture,
  flood,
  type HonestWorker,
  newKey,
  startCoordinatorFixture,
  underAttack,
} from './coordinator-fixture.ts';

const WORKERS_MAX = 10_000;

let fixture: CoordinatorFixture;
let honest: HonestWorker;
before(async () => {
  fixture = await startCoordinatorFixture();
  honest = await fixture.honest('honest');
});
after(async () => {
  honest?.stop();
  await fixture?.close();
});

describe('a registration flood', () => {
  it('the coordinator rejects new registrations with "overloaded" once about 10,000 workers are registered', async () => {
    // Each key stays within its limit on Raft entries.
    const clients = Array.from({ length: 420 }, () => fixture.worker('guest', newKey()));
    const { total } = (JSON.parse((await fixture.http('/health')).text) as { workers: { total: number } }).workers;
    await underAttack(fixture, honest, async () => {
      const responses = await flood(10_500, async (n) => await clients[n % 420]?.register({ workerId: `guest-${n}` }));
      // The limit can be exceeded slightly, because concurrent registrations all pass the check before any is
      // committed.
      const over = (responses.ok ?? 0) - (WORKERS_MAX - total);
      assert.ok(
        over >= 0 && over <= CONCURRENCY,
        `${responses.ok} registrations succeeded in addition to the existing ${total}`,
      );
      assert.deepEqual(Object.keys(responses).sort(), ['ok', 'overloaded']);
    });
    for (const client of clients) client.disconnect();
  });
});
