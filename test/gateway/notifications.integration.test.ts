/** Tests the event stream and webhooks with PostgreSQL. The tests finish tasks through the projection. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, describe, type TestContext, test } from 'node:test';
import { EventSource } from 'eventsource';
import { Client as PgClient } from 'pg';
import Value from 'typebox/value';
import { taskEvent } from '../../src/api/events.ts';
import { dumpDatabase, restoreDatabase } from '../../src/backup/database.ts';
import { type Client, createClient, type Delivery, type EventOptions, type TaskEvent } from '../../src/client/index.ts';
import { sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { type EventStore, mayHaveMore, newApiKey, type Store, type TaskProjection } from '../../src/store/index.ts';
import { eventually, HOUR_MS, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { startDedicatedPostgres, startTestPostgres } from '../support/postgres.ts';
import { assigned, completed, failed, sampleBatch, sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { isSignedWith, startWebhookReceiver } from '../support/webhook-receiver.ts';
import { gatewayOn, get, testGateway } from './support.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

const KEYS = ['alice', 'bob'].map((name) => ({ name, sha256: sha256Hex(name) }));
const LIMITS = { allowedPrivateAddresses: ['127.0.0.0/8'], timeoutMs: HOUR_MS, retryDelayMs: 10 };
const bearer = (key: string) => ({ authorization: `Bearer ${key}` });

/** Opens a database, by default a new one. Everything that the fixture starts is closed when the test ends. */
async function setUp(t: TestContext, existingDatabase?: string) {
  const connectionString = existingDatabase ?? (await postgres.createDatabase());
  const cleanups: (() => PromiseLike<unknown>)[] = [];
  t.after(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup();
  });
  const open = async (): Promise<Store> => {
    const opened = await openTestStore({ connectionString });
    cleanups.push(() => opened.close());
    return opened;
  };
  const store = await open();
  const pg = new PgClient({ connectionString }).on('error', () => {});
  await pg.connect();
  cleanups.push(() => pg.end());
  const cluster = await store.scheduling.claimCluster('cluster');
  let { cursor } = cluster;
  const project = async (...rows: ((index: number) => TaskProjection)[]): Promise<void> => {
    const projections = rows.map((row, i) => row(cursor + 1 + i));
    assert.ok(await store.scheduling.project(cluster, cursor, cursor + rows.length, projections));
    cursor += rows.length;
  };
  const submit = async (owner = 'alice'): Promise<string> =>
    (await store.tasks.insert(sampleTask(randomUUID(), { owner }))).task.id;
  return {
    connectionString,
    store,
    project,
    submit,
    sql: async (text: string, values: unknown[] = []) => (await pg.query(text, values)).rows,
    /** Submits and completes a task, and returns its ID. */
    finish: async (owner = 'alice'): Promise<string> => {
      const id = await submit(owner);
      await project((index) => completed(id, index));
      return id;
    },
    /** Starts a gateway with its own store. */
    gateway: async (limits: GatewayOptions['notificationLimits'] = {}) => {
      const own = await open();
      const gateway = await gatewayOn(own, {
        notificationLimits: { ...LIMITS, ...limits },
        authentication: { mode: 'keys', keys: KEYS, lookup: own.keys },
      });
      cleanups.push(() => gateway.close());
      const [alice, bob] = KEYS.map(({ name }) => createClient({ url: gateway.url, apiKey: name })) as [Client, Client];
      return { ...gateway, alice, bob };
    },
    receiver: async (respond?: Parameters<typeof startWebhookReceiver>[0]) => {
      const receiver = await startWebhookReceiver(respond);
      cleanups.push(() => receiver[Symbol.asyncDispose]());
      return receiver;
    },
  };
}

/** Opens an SDK stream and collects its events. `ended` waits for the error that ends the stream. */
async function collect(t: TestContext, client: Client, options: EventOptions = {}) {
  const events: TaskEvent[] = [];
  const positions: string[] = [];
  let error: { code: string } | undefined;
  (async () => {
    const onOpen = (position: string) => positions.push(position);
    for await (const event of client.events({ signal: t.signal, onOpen, ...options })) events.push(event);
  })().catch((thrown) => {
    error = thrown;
  });
  await until(() => positions.length > 0);
  return { events, ended: () => until(() => error !== undefined).then(() => error) };
}

const statusAfter = async (url: string, id: string, key = 'alice'): Promise<number> => {
  const response = await fetch(`${url}/api/v1/events`, { headers: { ...bearer(key), 'last-event-id': id } });
  await response.body?.cancel();
  return response.status;
};

/** Waits until the webhook has `count` deliveries and none is pending, and returns them, newest first. */
async function settled(client: Client, webhookId: string, count = 1) {
  let log: readonly Delivery[] = [];
  await until(async () => {
    log = (await client.webhookDeliveries(webhookId)).deliveries;
    return log.length >= count && log.every(({ status }) => status !== 'pending');
  });
  return log;
}

describe('the event stream', () => {
  test("yields the owner's finished tasks, items and batches in order, and nothing else", async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway();
    await db.finish();
    const all = await collect(t, alice);
    const failures = await collect(t, alice, { types: ['item.failed', 'batch.failed'] });
    const [task, other] = [await db.submit(), await db.submit('bob')];
    const batchId = (await db.store.batches.insertBatch(sampleBatch('batch', [1, 2]))).batch.id;
    const items = await db.sql('SELECT id FROM tasks WHERE batch_id = $1 ORDER BY position', [batchId]);
    const [first, second] = items.map(({ id }) => id);
    await db.project((index) => assigned(task, index));
    await db.project(
      (index) => failed(second, index),
      (index) => completed(other, index),
      (index) => completed(task, index),
    );
    // The projection repeats a row after a leader change.
    await db.project(
      (index) => completed(task, index),
      (index) => completed(first, index),
    );
    await until(() => all.events.length >= 4 && failures.events.length >= 2);
    for (const event of all.events) assert.ok(Value.Check(taskEvent, event), JSON.stringify(event));
    assert.deepEqual(
      all.events.map(({ type, data }) => [type, data.task_id, data.batch_id, data.position, data.code]),
      [
        ['item.failed', second, batchId, 1, 'attempts_exhausted'],
        ['task.completed', task, undefined, undefined, undefined],
        ['item.completed', first, batchId, 0, undefined],
        ['batch.failed', batchId, undefined, undefined, undefined],
      ],
    );
    assert.deepEqual(failures.events, [all.events[0], all.events[3]]);
  });

  test('a standard EventSource resumes on another gateway, even if it had received no event', async (t) => {
    const db = await setUp(t);
    const [first, second] = [await db.gateway(), await db.gateway()];
    await db.finish();
    let url = Promise.resolve(first.url);
    const source = new EventSource(`${first.url}/api/v1/events`, {
      fetch: async (_, init) =>
        fetch(`${await url}/api/v1/events`, { ...init, headers: { ...init.headers, ...bearer('alice') } }),
    });
    t.after(() => source.close());
    const received: string[] = [];
    source.addEventListener('task.completed', ({ data }) => received.push(JSON.parse(data).data.task_id));
    await new Promise((resolve) => source.addEventListener('heartbeat', resolve));
    const missed = first.close().then(async () => [await db.finish(), await db.finish()]);
    url = missed.then(() => second.url);
    const expected = await missed;
    await until(() => received.length >= 2);
    expected.push(await db.finish());
    await until(() => received.length >= 3);
    assert.deepEqual(received, expected);
  });

  test('the SDK resumes after a disconnection, through a backlog of several pages', async (t) => {
    const db = await setUp(t);
    const [first, second] = [await db.gateway(), await db.gateway()];
    let { port } = first;
    const redirect: typeof fetch = (input, init) => fetch(Object.assign(new URL(String(input)), { port }), init);
    const stream = await collect(t, createClient({ url: first.url, apiKey: 'alice', fetch: redirect }));
    const task = await db.finish();
    await until(() => stream.events.length === 1);
    port = 1;
    await first.close();
    const batchId = (
      await db.store.batches.insertBatch(
        sampleBatch(
          'batch',
          [...new Array(450).keys()].map((i) => i % 256),
        ),
      )
    ).batch.id;
    const items = (await db.sql('SELECT id FROM tasks WHERE batch_id = $1', [batchId])).map(({ id }) => id);
    await db.project(...items.map((id) => (index: number) => completed(id, index)));
    port = second.port;
    await until(() => stream.events.at(-1)?.type === 'batch.completed');
    assert.deepEqual(
      stream.events.map(({ data }) => data.task_id),
      [task, ...items, batchId],
    );
  });

  test('a page of events with large metadata is limited by its size, and the stream continues after it [mutant:event-page-unbounded]', async (t) => {
    const db = await setUp(t);
    const metadata = Object.fromEntries(Array.from({ length: 16 }, (_, i) => [`key-${i}`, 'x'.repeat(256)]));
    await db.store.batches.insertBatch({ ...sampleBatch('batch', Array(80).fill(1)), metadata });
    const items = await db.sql('SELECT id FROM tasks');
    await db.project(
      ...items.map(
        ({ id }) =>
          (index: number) =>
            completed(id, index),
      ),
    );
    const page = await db.store.notifications.events.read('alice', '0', 200);
    assert.ok(page.length > 0 && JSON.stringify(page).length < 256 * 1024, `${page.length} events`);
    assert.ok(mayHaveMore(page, 200));
    const stream = await collect(t, (await db.gateway()).alice, { after: '0' });
    await until(() => stream.events.length === 81);
    assert.deepEqual(stream.events.at(-1)?.data.metadata, metadata);
  });

  test('a stream reads the events of 2,000 items in two pages, and the SDK reads the results of a batch in one', async (t) => {
    const db = await setUp(t);
    const { batch } = await db.store.batches.insertBatch(sampleBatch('batch', Array(1_000).fill(1)));
    await db.store.batches.insertBatch(sampleBatch('other', Array(1_000).fill(2)));
    const items = await db.sql('SELECT id FROM tasks');
    await db.project(...items.map(({ id }) => failed.bind(undefined, id)));
    const eventReads = t.mock.method(Object.getPrototypeOf(db.store.notifications.events) as EventStore, 'read');
    const resultReads = t.mock.method(Object.getPrototypeOf(db.store.batches), 'batchResults');
    const { alice } = await db.gateway();

    const stream = await collect(t, alice, { after: '0' });
    await until(() => stream.events.length === 2_002);
    const pages = await Promise.all(eventReads.mock.calls.map(({ result }) => result ?? []));
    const [first = [], ...others] = pages.filter((page) => page.length > 0);
    assert.equal(others.length, 1);
    // Otherwise the stream would wait for the next event before it reads the second page.
    assert.ok(eventReads.mock.calls.some((call) => call.arguments[2] === first.length));

    let position = 0;
    for await (const result of alice.batchResults(batch.id)) assert.equal(result.position, position++);
    assert.deepEqual([position, resultReads.mock.callCount()], [1_000, 1]);
  });

  test('an event cannot become visible before an earlier one, and a rollback leaves no gap', async (t) => {
    const db = await setUp(t);
    const [slow, fast] = [await db.submit(), await db.submit()];
    await db.sql('BEGIN');
    await db.sql(`UPDATE tasks SET status = 'cancelled' WHERE id = $1`, [slow]);
    const projecting = db.project((index) => completed(fast, index));
    const waiting = 'SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))';
    await until(async () => (await db.sql(waiting)).length > 0);
    assert.deepEqual(await db.store.notifications.events.read('alice', '0', 10), []);
    await db.sql('ROLLBACK');
    await projecting;
    const events = await db.store.notifications.events.read('alice', '0', 10);
    assert.deepEqual(
      events.map(({ data }) => data.task_id),
      [fast],
    );
  });

  test('a pruned ID, an ID from before a restore and the ID of another owner are rejected', async (t) => {
    const db = await setUp(t);
    const { url, alice } = await db.gateway();
    const { events } = db.store.notifications;
    const ids: string[] = [];
    for (let i = 0; i < 3; i++) ids.push(await db.finish().then(() => events.head('alice')));
    const [oldest, middle, newest] = ids as [string, string, string];
    await events.prune(HOUR_MS);
    assert.deepEqual([await statusAfter(url, '0'), await statusAfter(url, oldest)], [200, 200]);
    await events.prune(0);
    const statuses = await Promise.all(['0', oldest, middle, newest, 'x'].map((id) => statusAfter(url, id)));
    assert.deepEqual(statuses, [410, 410, 410, 200, 400]);
    assert.equal(await statusAfter(url, newest, 'bob'), 410);

    // A restored database loses the fourth event, and then gives its number to another one.
    const stream = await collect(t, alice, { after: newest });
    await db.finish();
    await until(() => stream.events.length === 1);
    await db.sql('DELETE FROM events WHERE seq = 4');
    await db.finish();
    await db.finish();
    assert.equal((await stream.ended())?.code, 'events_expired');
    assert.equal(stream.events.length, 1);
  });

  test('pruning leaves no gap after the clock has stepped backwards', async (t) => {
    const db = await setUp(t);
    for (let i = 0; i < 4; i++) await db.finish();
    await db.sql(`UPDATE events SET created_at = now() - interval '2 hours' WHERE seq IN (2, 3)`);
    await db.store.notifications.events.prune(HOUR_MS);
    assert.deepEqual(await db.sql('SELECT seq::int FROM events ORDER BY seq'), [{ seq: 3 }, { seq: 4 }]);
  });

  test("a delivery and an input that were dated while the database's clock was ahead do not wait for that date", async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway({ retryDelayMs: HOUR_MS });
    const receiver = await db.receiver((response, _request, index) =>
      response.writeHead(index === 0 ? 500 : 200).end(),
    );
    const { webhook_id: webhookId } = await alice.createWebhook({ url: receiver.url });
    const taskId = await db.submit();
    await db.project((index) => failed(taskId, index));
    await until(async () => (await db.sql('SELECT FROM webhook_deliveries WHERE attempt_count = 1')).length > 0);
    await db.sql(`UPDATE webhook_deliveries SET next_attempt_at = now() + interval '100 days'`);
    await db.sql(`UPDATE task_inputs SET ended_at = now() + interval '100 days'`);
    while (await db.store.resetFutureTimes());
    assert.equal((await settled(alice, webhookId))[0]?.status, 'succeeded');
    assert.equal((await db.sql('SELECT FROM task_inputs WHERE ended_at <= now()')).length, 1);
  });

  test('an open stream ends when its API key is revoked', async (t) => {
    const db = await setUp(t);
    const { url } = await db.gateway();
    const { key, hash } = newApiKey();
    const by = { actor: 'test', requestId: 'test' };
    const { id } = await db.store.keys.create({ name: 'alice', hash, scopes: ['read'] }, by);
    const client = createClient({ url, apiKey: key });
    const stream = await collect(t, client);
    await assert.rejects(client.webhooks(), { code: 'forbidden' });
    await db.store.keys.revoke(id, by);
    await until(async () => (await get(url, '/api/v1/tasks', bearer(key))).status === 401);
    await db.finish();
    assert.equal((await stream.ended())?.code, 'unauthenticated');
    assert.deepEqual(stream.events, []);
  });

  test('the gateway stops reading events for a client that does not read, and then disconnects it', async (t) => {
    const event = { id: '1-1', type: 'task.completed', timestamp: '', data: { circuit_id: 'x'.repeat(10_000) } };
    let reads = 0;
    let isWatched = false;
    const events = {
      head: async () => '0',
      // The supply ends after about 200 MB, far more than the socket buffers hold.
      read: async (_owner: string, _position: string, limit: number) =>
        new Array(++reads < 100 ? limit : 0).fill(event),
      watch: () => {
        isWatched = true;
        return () => {
          isWatched = false;
        };
      },
    };
    const notifications = { events, webhooks: { isInUse: async () => false } } as never;
    const { gateway } = await testGateway({ notifications, 'server.write_timeout': 300 });
    const socket = connect(gateway.port, '127.0.0.1').on('error', () => {});
    t.after(() => socket.destroy() && gateway.close());
    socket.write('GET /api/v1/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n');
    await until(() => reads > 0 && !isWatched);
    assert.ok(reads < 100, `${reads} pages were read`);
  });

  test('a stream that skips a backlog of unwanted events pauses between its reads', async (t) => {
    const readAtMs: number[] = [];
    const events = {
      head: async () => '0',
      read: async (_owner: string, _position: string, limit: number) =>
        new Array(readAtMs.push(performance.now()) < 5 ? limit : 0).fill({ id: '1-1', type: 'task.completed' }),
      watch: () => () => {},
    };
    const { gateway } = await testGateway({
      notifications: { events, webhooks: { isInUse: async () => false } } as never,
    });
    t.after(gateway.close);
    await collect(t, createClient({ url: gateway.url }), { types: ['task.failed'] });
    await until(() => readAtMs.length >= 5);
    // The first two reads can be adjacent. Three intervals of 100 ms follow.
    assert.ok(Number(readAtMs[4]) - Number(readAtMs[0]) > 250);
  });
});

describe('webhooks', () => {
  test('two gateways deliver each subscribed event once, signed, with retries that the log records', async (t) => {
    const db = await setUp(t);
    const { alice, bob } = await db.gateway();
    const target = await db.receiver();
    const receiver = await db.receiver((response, _, index) =>
      response.writeHead([500, 307][index] ?? 204, { location: target.url }).end(),
    );
    await db.finish();
    const { webhook_id: webhookId, secret } = await alice.createWebhook({
      url: receiver.url,
      event_types: ['task.completed'],
    });
    await (await db.gateway()).bob.createWebhook({ url: target.url, event_types: ['task.failed'] });
    const ignored = await db.submit();
    await db.project((index) => failed(ignored, index));
    await db.finish('bob');
    const tasks = [await db.finish()];
    const [delivery] = await settled(alice, webhookId);
    assert.equal(delivery?.status, 'succeeded');
    assert.deepEqual(
      delivery.attempts.map(({ http_status: httpStatus, error }) => [httpStatus, error]),
      [
        [500, 'the endpoint returned HTTP 500'],
        [307, 'the endpoint returned HTTP 307; redirects are not followed'],
        [204, undefined],
      ],
    );
    for (const { headers, body } of receiver.requests) {
      assert.deepEqual([headers['webhook-id'], JSON.parse(body)], [delivery.delivery_id, delivery.event]);
    }

    for (let i = 0; i < 12; i++) tasks.push(await db.finish());
    await settled(alice, webhookId, tasks.length);
    const received = receiver.requests.slice(2).map(({ body }) => JSON.parse(body).data.task_id);
    assert.deepEqual(received.sort(), tasks.toSorted());
    assert.ok(receiver.requests.every((request) => isSignedWith(secret, request)));
    assert.deepEqual(target.requests, []);

    const page = await alice.webhookDeliveries(webhookId, { limit: 10 });
    const rest = await alice.webhookDeliveries(webhookId, { limit: 10, cursor: page.next_cursor });
    assert.deepEqual(
      [...page.deliveries, ...rest.deliveries].map(({ event }) => (event as TaskEvent).data.task_id),
      tasks.toReversed(),
    );
    assert.equal(rest.next_cursor, undefined);
    assert.deepEqual((await alice.webhookDeliveries(webhookId, { status: 'failed' })).deliveries, []);

    for (const call of [
      () => bob.getWebhook(webhookId),
      () => bob.updateWebhook(webhookId, { url: target.url }),
      () => bob.deleteWebhook(webhookId),
      () => bob.testWebhook(webhookId),
      () => bob.webhookDeliveries(webhookId),
      () => bob.retryDelivery(webhookId, delivery.delivery_id),
    ]) {
      await assert.rejects(call, { code: 'webhook_not_found' });
    }
    const [bobs] = await bob.webhooks();
    await assert.rejects(bob.retryDelivery(bobs?.webhook_id ?? '', delivery.delivery_id), {
      code: 'delivery_not_found',
    });
    await db.store.notifications.webhooks.prune(0);
    assert.deepEqual((await alice.webhookDeliveries(webhookId)).deliveries, []);
  });

  test('events carry metadata, and every attempt carries the headers, which go to no other origin [mutant:webhook-headers-follow-url]', async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway();
    const other = await db.receiver();
    const receiver = await db.receiver((response, _, index) =>
      response.writeHead(index === 0 ? 307 : 204, { location: other.url }).end(),
    );
    const created = await alice.createWebhook({
      url: receiver.url,
      headers: { Authorization: 'Bearer example', 'user-agent': 'example' },
      event_types: ['task.completed'],
    });
    const { webhook_id: id } = created;
    const stream = await collect(t, alice);
    const metadata = { order: '17' };
    const task = await alice.submitMerkleTask({ leaves: ['11', '22'], leaf_index: 1, metadata });
    const batch = await alice.submitMerkleBatch({ leaves: ['11', '22'], leaf_indices: [1], metadata: { order: '18' } });
    const { tasks: items } = await alice.tasks({ batch_id: batch.task_id });
    for (const { task_id } of [task, ...items]) await db.project((index) => completed(task_id, index));
    await until(() => stream.events.length === 3);
    assert.deepEqual(
      stream.events.map(({ type, data }) => `${type} ${data.metadata?.order}`),
      ['task.completed 17', 'item.completed 18', 'batch.completed 18'],
    );
    const [delivery] = await settled(alice, id);
    assert.deepEqual(JSON.parse(receiver.requests[1]?.body ?? '').data.metadata, metadata);

    const moved = await alice.updateWebhook(id, { url: `${receiver.url}/2` });
    await assert.rejects(alice.updateWebhook(id, { url: other.url }), { code: 'invalid_request', field: 'headers' });
    await alice.retryDelivery(id, delivery?.delivery_id ?? '');
    await alice.testWebhook(id);
    const log = await settled(alice, id, 2);
    assert.deepEqual(
      receiver.requests.map(({ headers }) => [headers.authorization, headers['user-agent']]),
      Array(4).fill(['Bearer example', 'example']),
    );
    assert.ok(receiver.requests.every((request) => isSignedWith(created.secret, request)));
    assert.deepEqual(moved.header_names, ['authorization', 'user-agent']);
    const stored = await db.sql(
      `SELECT encode(endpoint, 'escape') FROM webhooks UNION ALL SELECT audit::text FROM audit`,
    );
    assert.doesNotMatch(JSON.stringify([created, moved, log, await alice.webhooks(), stored]), /example/);

    await alice.updateWebhook(id, { url: other.url, headers: {} });
    await alice.testWebhook(id);
    await settled(alice, id, 3);
    assert.deepEqual(
      other.requests.map(({ headers }) => headers.authorization),
      [undefined],
    );
  });

  test('headers or a query need allow_plaintext for each http:// origin beyond loopback', async (t) => {
    const { alice } = await (await setUp(t)).gateway();
    const [url, headers] = ['http://hooks.invalid/', { authorization: 'hidden' }];
    const refused = { code: 'plaintext_refused', field: 'url', message: /^(?!.*hidden).*allow_plaintext/ };
    await assert.rejects(alice.createWebhook({ url, headers }), refused);
    await assert.rejects(alice.createWebhook({ url: `${url}?token=hidden` }), refused);
    const { webhook_id: id } = await alice.createWebhook({ url, enabled: false });
    await assert.rejects(alice.updateWebhook(id, { headers }), refused);
    assert.equal((await alice.updateWebhook(id, { headers, allow_plaintext: true })).warning, undefined);
    assert.equal((await alice.updateWebhook(id, { url: `${url}2`, headers })).warning, undefined);
    await assert.rejects(alice.updateWebhook(id, { allow_plaintext: false }), refused);
    await assert.rejects(alice.updateWebhook(id, { url: 'http://other.invalid/', headers }), refused);
    await alice.createWebhook({ url, headers, allow_plaintext: true, enabled: false });
  });

  test('a stored webhook that would expose its headers keeps its deliveries until it is corrected', async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway({ retryDelayMs: HOUR_MS });
    const receiver = await db.receiver();
    const headers = { authorization: 'hidden' };
    const { webhook_id: id } = await alice.createWebhook({ url: 'http://a.invalid/', headers, allow_plaintext: true });
    // Earlier releases stored no such field.
    await db.store.notifications.webhooks.update({ owner: 'alice', requestId: 'r' }, id, { allowPlaintext: undefined });
    await db.finish();
    const latest = async () => (await alice.webhookDeliveries(id)).deliveries[0];
    await until(async () => ((await latest())?.attempt_count ?? 0) > 0);
    const held = (await latest()) ?? assert.fail();
    assert.equal(held.status, 'pending');
    assert.match(held.attempts[0]?.error ?? '', /^not sent, .* without TLS/);
    assert.match((await alice.updateWebhook(id, { description: 'old' })).warning ?? '', /held back.*allow_plaintext/);
    await assert.rejects(alice.updateWebhook(id, { enabled: true }), { code: 'plaintext_refused' });

    await alice.updateWebhook(id, { url: receiver.url, headers });
    await alice.retryDelivery(id, held.delivery_id);
    assert.equal((await settled(alice, id))[0]?.status, 'succeeded');
  });

  test('invalid and reserved headers are rejected without their values', async (t) => {
    const { alice } = await (await setUp(t)).gateway();
    const url = 'https://hooks.invalid/';
    const reserved = ['Host', 'Content-Length', 'content-type', 'Transfer-Encoding', 'connection', 'Webhook-Signature'];
    const cases: [Record<string, string>, string][] = [
      ...reserved.map((name): (typeof cases)[0] => [{ [name]: 'hidden' }, `headers.${name}`]),
      [{ a: 'hidden\r\nhost: b' }, 'headers.a'],
      [{ a: 'hidden\u0100' }, 'headers.a'],
      [{ a: 'hidden', A: 'hidden' }, 'headers.A'],
      [{ 'a: hidden': '' }, 'headers'],
      [{ a: 'hidden'.padEnd(8_192) }, 'headers'],
      [Object.fromEntries(Array.from({ length: 17 }, (_, i) => [`a${i}`, 'hidden'])), 'headers'],
    ];
    for (const [headers, field] of cases) {
      await assert.rejects(alice.createWebhook({ url, headers }), {
        code: 'invalid_request',
        field,
        message: /^(?!.*hidden)/s,
      });
    }
    await assert.rejects(alice.createWebhook({ url: 'https://a:b@hooks.invalid/' }), /credentials in headers/);
    const create = (headers: Record<string, string>) =>
      alice.createWebhook({ url, headers }, { idempotencyKey: 'key' });
    assert.equal((await create({ a: '1', b: '2' })).webhook_id, (await create({ B: '2', a: '1' })).webhook_id);
    await assert.rejects(create({ a: '1' }), { code: 'idempotency_conflict' });
  });

  test('a webhook has a warning if its URL names a private address that is not allowed', async (t) => {
    const { alice } = await (await setUp(t)).gateway({
      allowedPrivateAddresses: ['10.0.0.0/24'],
      ownerWebhooksMax: 20,
    });
    const hosts = ['127.0.0.1:25020', 'localhost', '[::1]', '10.0.1.1', '10.0.0.1', 'hooks.invalid'];
    const warned: string[] = [];
    for (const host of hosts) {
      if ((await alice.createWebhook({ url: `http://${host}/hook`, enabled: false })).warning) warned.push(host);
    }
    assert.deepEqual(warned, hosts.slice(0, 4));
  });

  for (const allowedPrivateAddresses of [[], ['10.0.0.0/8', 'fd00::/8']]) {
    test(`no form of a loopback address is reached if the allowed ranges are [${allowedPrivateAddresses}]`, async (t) => {
      const db = await setUp(t);
      const { alice } = await db.gateway({ allowedPrivateAddresses, retryDelayMs: HOUR_MS, ownerWebhooksMax: 20 });
      const receiver = await db.receiver();
      const hosts = ['127.0.0.1', 'localhost', '2130706433', '0x7f.1', '0.0.0.0', '[::ffff:127.0.0.1]', '[::1]'];
      // 127.0.0.1 as an IPv4-compatible, IPv4-translated, NAT64, 6to4 and Teredo address, and under an unassigned prefix.
      for (const prefix of ['::', '::ffff:0:', '64:ff9b::', '2002:7f00:1::', '2001:0:7f00:1::', '4000::']) {
        hosts.push(`[${prefix}7f00:1]`);
      }
      const urls = hosts.map((host) => receiver.url.replace('127.0.0.1', host));
      for (const url of [...urls, receiver.url.replace('http://127.0.0.1', 'HTTPS://localhost')]) {
        await alice.createWebhook({ url });
      }
      await db.finish();
      for (const { webhook_id: webhookId, url } of await alice.webhooks()) {
        let error: string | undefined;
        await until(async () => {
          error = (await alice.webhookDeliveries(webhookId)).deliveries[0]?.attempts[0]?.error;
          return error !== undefined || receiver.requests.length > 0;
        });
        assert.match(String(error), /^the host has a private or reserved address/, url);
      }
      assert.deepEqual(receiver.requests, []);
    });
  }

  test('creation is validated, idempotent and limited, and URLs and secrets are stored encrypted [mutant:webhook-rows-unbounded]', async (t) => {
    const db = await setUp(t);
    const { alice, bob } = await db.gateway({ ownerWebhooksMax: 1 });
    const url = 'https://hooks.invalid/private-token';
    for (const [settings, field] of [
      [{ url: 'ftp://hooks.invalid/' }, 'url'],
      [{ url: 'https://user:password@hooks.invalid/' }, 'url'],
      [{ url: 'hooks.invalid' }, 'url'],
      [{ url, secret: 'whsec_c2hvcnQ=' }, 'secret'],
      [{ url, description: 'a\0b' }, 'description'],
      [{ url, event_types: ['task.started' as never] }, 'event_types[0]'],
    ] as const) {
      await assert.rejects(alice.createWebhook(settings), { code: 'invalid_request', field });
    }
    const create = () => alice.createWebhook({ url }, { idempotencyKey: 'key' });
    const [first, second] = await Promise.all([create(), create()]);
    assert.deepEqual([second.webhook_id, second.secret], [first.webhook_id, first.secret]);
    for (const other of [{ url: `${url}2` }, { url, enabled: false }, { url, secret: `whsec_${'A'.repeat(32)}` }]) {
      await assert.rejects(alice.createWebhook(other, { idempotencyKey: 'key' }), { code: 'idempotency_conflict' });
    }
    await assert.rejects(alice.createWebhook({ url }), { code: 'storage_quota_exceeded' });
    assert.notEqual((await bob.createWebhook({ url }, { idempotencyKey: 'key' })).webhook_id, first.webhook_id);
    assert.doesNotMatch(JSON.stringify([await alice.webhooks(), await alice.getWebhook(first.webhook_id)]), /whsec_/);
    for (const { endpoint } of await db.sql('SELECT endpoint FROM webhooks')) {
      assert.doesNotMatch(endpoint.toString('latin1'), /whsec_|private-token/);
    }
    await alice.deleteWebhook(first.webhook_id);
    assert.deepEqual(await alice.webhooks(), []);
  });

  test("reusing the Idempotency-Key of a deleted webhook does not revive the webhook's deliveries", async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway({ retryDelayMs: HOUR_MS });
    const { url } = await db.receiver((response) => response.writeHead(500).end());
    const deleted = await alice.createWebhook({ url }, { idempotencyKey: 'key' });
    await alice.testWebhook(deleted.webhook_id);
    await alice.deleteWebhook(deleted.webhook_id);
    const { webhook_id: webhookId } = await alice.createWebhook({ url }, { idempotencyKey: 'key' });
    assert.deepEqual((await alice.webhookDeliveries(webhookId)).deliveries, []);
  });

  test('events wait while a webhook has 10,000 pending deliveries, and a manual retry is still accepted', async (t) => {
    const db = await setUp(t);
    // No gateway runs, so the deliveries stay pending.
    const { webhooks, queue } = db.store.notifications;
    const { id } = await webhooks.create(
      { owner: 'alice', requestId: 'test' },
      {
        url: 'https://hooks.invalid/',
        headers: {},
        secret: '',
        eventTypes: ['task.completed'],
        description: '',
        enabled: true,
      },
      { webhooksMax: 1 },
    );
    await db.sql(
      `INSERT INTO webhook_deliveries (id, webhook_id, owner, body, next_attempt_at)
       SELECT gen_random_uuid(), $1, 'alice', '', 'infinity' FROM generate_series(1, 9999)`,
      [id],
    );
    const tasks = [await db.finish(), await db.finish(), await db.finish()];
    await db.sql(`UPDATE events SET created_at = created_at - interval '1 hour'`);
    const fanOut = async () => {
      await webhooks.fanOut();
      return await db.sql(
        `SELECT id, body::json #>> '{data,task_id}' AS task FROM webhook_deliveries WHERE body <> '' ORDER BY seq`,
      );
    };
    const [first, ...others] = await fanOut();
    assert.deepEqual([first.task, others, (await fanOut()).length], [tasks[0], [], 1]);
    const lease = () => queue.lease([], 2, HOUR_MS);
    const [due] = await lease();
    assert.ok(Number(due?.ageMs) > HOUR_MS - 1, 'the retry period starts at the time of the event');
    await assert.rejects(webhooks.test('alice', id), { code: 'storage_quota_exceeded' });
    await webhooks.retry('alice', id, first.id);
    assert.deepEqual(
      (await lease()).map(({ id }) => id),
      [first.id],
    );

    await db.sql(`DELETE FROM webhook_deliveries WHERE body = ''`);
    assert.deepEqual(
      (await fanOut()).map(({ task }) => task),
      tasks,
    );
  });

  test('HTTP 410 disables a webhook, Retry-After delays a retry, and the retry period ends a delivery', async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway({ retryPeriodMs: HOUR_MS });
    const responses = [[410], [429, '1800'], [503, '7200'], [200]] as const;
    const receiver = await db.receiver((response, _, index) => {
      const [status, retryAfter = ''] = responses[index] ?? [200];
      response.writeHead(status, { 'retry-after': retryAfter }).end();
    });
    const { webhook_id: webhookId, secret } = await alice.createWebhook({ url: receiver.url });
    await db.finish();
    const { delivery_id: deliveryId = '', status } = (await settled(alice, webhookId))[0] ?? {};
    assert.deepEqual([status, (await alice.getWebhook(webhookId)).enabled], ['failed', false]);
    await assert.rejects(alice.retryDelivery(webhookId, deliveryId), { code: 'webhook_disabled' });
    await db.finish();
    await alice.updateWebhook(webhookId, { enabled: true });

    await alice.retryDelivery(webhookId, deliveryId);
    await eventually(async () => {
      const [delivery] = (await alice.webhookDeliveries(webhookId)).deliveries;
      assert.equal(delivery?.attempt_count, 2);
      assert.ok(Date.parse(delivery.next_attempt_at ?? '') - Date.parse(delivery.created_at) >= 1_800_000);
    });
    await alice.retryDelivery(webhookId, deliveryId);
    assert.equal((await settled(alice, webhookId))[0]?.status, 'failed');

    const rotated = await alice.rotateWebhookSecret(webhookId);
    await alice.updateWebhook(webhookId, { secret: rotated.secret });
    await alice.retryDelivery(webhookId, deliveryId);
    const log = await settled(alice, webhookId);
    assert.deepEqual(
      log.map((delivery) => [delivery.status, delivery.attempt_count]),
      [['succeeded', 4]],
    );
    const last = receiver.requests[3];
    assert.ok(last && secret !== rotated.secret && isSignedWith(secret, last) && isSignedWith(rotated.secret, last));
  });

  test("an endpoint that never responds occupies only its owner's share of the requests [mutant:gateway-webhook-slots]", async (t) => {
    const db = await setUp(t);
    const { alice, bob } = await db.gateway({ concurrency: 8 });
    const [silent, receiver] = [await db.receiver(() => {}), await db.receiver()];
    await alice.createWebhook({ url: silent.url });
    const { webhook_id: webhookId } = await bob.createWebhook({ url: receiver.url });
    const tasks = await Promise.all(Array.from({ length: 20 }, () => db.submit()));
    await db.project(...tasks.map((id) => (index: number) => completed(id, index)));
    await until(() => silent.requests.length >= 2);
    await db.finish('bob');
    await until(() => receiver.requests.length > 0 || silent.requests.length > 2);
    assert.equal(silent.requests.length, 2);
    await settled(bob, webhookId);
  });

  test('another gateway repeats an attempt that a shutdown interrupted, without waiting for its lease', async (t) => {
    const db = await setUp(t);
    const first = await db.gateway();
    const receiver = await db.receiver((response, _, index) => index > 0 && response.end());
    const { webhook_id: webhookId } = await first.alice.createWebhook({ url: receiver.url });
    await first.alice.testWebhook(webhookId);
    await until(() => receiver.requests.length === 1);
    await first.close();
    const [delivery] = await settled((await db.gateway()).alice, webhookId);
    assert.deepEqual([delivery?.status, delivery?.attempt_count, receiver.requests.length], ['succeeded', 1, 2]);
  });

  test('a request that exceeds the timeout is logged as failed', async (t) => {
    const db = await setUp(t);
    const { alice } = await db.gateway({ timeoutMs: 50, retryDelayMs: HOUR_MS, retryPeriodMs: HOUR_MS / 4 });
    const { webhook_id: webhookId } = await alice.createWebhook({ url: (await db.receiver(() => {})).url });
    await alice.testWebhook(webhookId);
    assert.match(String((await settled(alice, webhookId))[0]?.attempts[0]?.error), /did not respond within 50/);
  });

  test('a delivery that was in flight during a backup is sent after the restore, and deliveries survive lost connections', async (t) => {
    const source = await setUp(t);
    const receiver = await source.receiver((response, _, index) => index > 0 && response.end());
    const first = await source.gateway();
    const { webhook_id: webhookId, secret } = await first.alice.createWebhook({
      url: receiver.url,
      headers: { a: '1' },
    });
    await source.finish();
    await until(() => receiver.requests.length === 1);
    const dir = temporaryDirectory('test-webhooks');
    const files = { file: join(dir, 'dump'), env: process.env };
    const dump = await dumpDatabase({ ...files, database: { connectionString: source.connectionString } });
    const database = { connectionString: await postgres.createDatabase() };
    await restoreDatabase({ ...files, database, replace: true, pgDumpMajor: Number.parseInt(dump.pgDumpVersion, 10) });

    // The restored delivery is leased by a process that does not serve this database, as after a crash.
    const db = await setUp(t, database.connectionString);
    await db.sql(`UPDATE webhook_deliveries SET lease_expires_at = lease_expires_at - interval '2 hours'`);
    const second = await db.gateway();
    await settled(second.alice, webhookId);
    assert.deepEqual(receiver.requests[1]?.headers['webhook-id'], receiver.requests[0]?.headers['webhook-id']);
    assert.equal(receiver.requests[1]?.headers.a, '1');

    await db.sql(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                  WHERE datname = current_database() AND application_name = 'zkraft-listen'`);
    const task = await db.finish();
    await until(() => receiver.requests.some(({ body }) => body.includes(task)));
    assert.ok(receiver.requests.every((request) => isSignedWith(secret, request)));
  });

  test('an open stream and a delivery in flight survive a crash of PostgreSQL', async (t) => {
    const server = await startDedicatedPostgres();
    const db = await setUp(t, await server.createDatabase()).finally(() => t.after(() => server.stop()));
    // The timeout also determines when the lease of the interrupted attempt expires.
    const { alice } = await db.gateway({ timeoutMs: 5_000 });
    const held: ServerResponse[] = [];
    const receiver = await db.receiver((response, _, index) => (index === 0 ? held.push(response) : response.end()));
    const { webhook_id: webhookId } = await alice.createWebhook({ url: receiver.url });
    const stream = await collect(t, alice);
    const tasks = [await db.finish()];
    await until(() => held.length > 0);
    await server.kill();
    // The gateway cannot log this attempt.
    held[0]?.end();
    await server.restart();
    await eventually(async () => tasks.push(await db.submit()));
    await eventually(() => db.project((index) => completed(tasks[1] ?? '', index)));
    const log = await settled(alice, webhookId, 2);
    assert.deepEqual(
      log.map(({ event, status }) => [(event as TaskEvent).data.task_id, status]),
      tasks.toReversed().map((id) => [id, 'succeeded']),
    );
    await until(() => stream.events.length >= 2);
    assert.deepEqual(
      stream.events.map(({ data }) => data.task_id),
      tasks,
    );
  });

  test('the CLI creates and tests a webhook, and prints events', async (t) => {
    const db = await setUp(t);
    const { url } = await db.gateway();
    const receiver = await db.receiver();
    const cli = (...args: string[]) => zkraft([...args, '--url', url], { ZKRAFT_API_KEY: 'alice' });
    const task = await db.finish();
    const file = join(temporaryDirectory('test-headers'), 'headers.txt');
    writeFileSync(file, 'Authorization: Bearer a:b\r\nb: 2\r\n');
    const flags = ['--types', 'batch.failed', '--header', `@${file}`, '--header', 'c:3', '--json'];
    const created = (await cli('webhooks', 'add', receiver.url, ...flags)).json();
    assert.deepEqual(created.event_types, ['batch.failed']);
    const tested = await cli('webhooks', 'test', String(created.webhook_id));
    assert.equal(tested.code, 0, tested.stderr);
    assert.match(tested.stdout, /webhook\.test +succeeded +1 +HTTP 200/);
    assert.ok(receiver.requests[0] && isSignedWith(String(created.secret), receiver.requests[0]));
    const { authorization, b, c } = receiver.requests[0].headers;
    assert.deepEqual([authorization, b, c], ['Bearer a:b', '2', '3']);
    const cleared = await cli('webhooks', 'update', String(created.webhook_id), '--clear-headers', '--json');
    assert.deepEqual(cleared.json().header_names, []);
    const rotated = await cli('webhooks', 'rotate-secret', String(created.webhook_id));
    assert.match(rotated.stdout, /^whsec_\S+\n$/);
    assert.ok(rotated.stderr.includes(String(created.webhook_id)));
    const printed = await cli('tasks', 'watch', '--after', '0', '--count', '1');
    assert.match(printed.stdout, new RegExp(`^\\S+  1-\\d+  task.completed +${task}  merkle-8\\n$`));
  });
});
