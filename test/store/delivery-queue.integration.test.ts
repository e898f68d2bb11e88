/** Tests the leases of the webhook queue. No gateway runs, so only the tests take deliveries. */
import assert from 'node:assert/strict';
import { after, type TestContext, test } from 'node:test';
import type { DeliveryLease } from '../../src/store/index.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { eventually, HOUR_MS, openTestStore } from './support.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

const ATTEMPT = { at: '2026-01-02T03:04:05.000Z', duration_ms: 1 };
const ownersOf = (leases: readonly DeliveryLease[]): string[] => leases.map(({ owner }) => owner).sort();

async function setUp(t: TestContext) {
  const store = await openTestStore({ connectionString: await postgres.createDatabase() });
  t.after(() => store.close());
  const { webhooks, queue } = store.notifications;
  /** Creates a webhook with `count` due deliveries, and returns its ID. */
  const add = async (owner: string, count: number): Promise<string> => {
    const settings = {
      url: 'https://hooks.invalid/',
      headers: {},
      secret: '',
      eventTypes: [],
      description: '',
      enabled: true,
    };
    const { id } = await webhooks.create({ owner, requestId: 'test' }, settings, { webhooksMax: 1 });
    for (let i = 0; i < count; i++) await webhooks.test(owner, id);
    return id;
  };
  return { webhooks, queue, add };
}

test('concurrent callers lease each delivery once', async (t) => {
  const { queue, add } = await setUp(t);
  await add('alice', 40);
  const ids: string[] = [];
  for (let round = 0; round < 20; round++) {
    const leases = await Promise.all(Array.from({ length: 8 }, () => queue.lease([], 2, HOUR_MS)));
    ids.push(...leases.flat().map(({ id }) => id));
  }
  assert.deepEqual([ids.length, new Set(ids).size], [40, 40]);
});

test('a lease takes one delivery of each owner that is not skipped, those due longest first', async (t) => {
  const { queue, add } = await setUp(t);
  await add('carol', 2);
  await add('bob', 5);
  await add('alice', 1);
  assert.deepEqual(ownersOf(await queue.lease([], 2, HOUR_MS)), ['bob', 'carol']);
  assert.deepEqual(ownersOf(await queue.lease(['bob'], 100, HOUR_MS)), ['alice', 'carol']);
  assert.deepEqual(await queue.lease(['bob'], 100, HOUR_MS), []);
});

test('an expired lease passes to another caller, and only one of the two attempts is logged', async (t) => {
  const { webhooks, queue, add } = await setUp(t);
  const webhookId = await add('alice', 1);
  const [expired] = await queue.lease([], 1, -1);
  const [current] = await queue.lease([], 1, HOUR_MS);
  assert.ok(expired && current);
  await queue.record(current, ATTEMPT);
  await queue.record(expired, { ...ATTEMPT, error: 'late' }, 0);
  const [delivery] = await webhooks.deliveries('alice', webhookId, { limit: 1 });
  assert.deepEqual([delivery?.status, delivery?.attempts], ['succeeded', [ATTEMPT]]);
});

test('a new delivery wakes the watchers', async (t) => {
  const { queue, add } = await setUp(t);
  const wake = t.mock.fn();
  queue.watch(wake);
  // The first call reports that the notification connection is open.
  await eventually(() => assert.equal(wake.mock.callCount(), 1));
  await add('alice', 1);
  await eventually(() => assert.equal(wake.mock.callCount(), 2));
});
