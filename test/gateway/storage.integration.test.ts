/** Tests the storage quota and what uses no quota, with a real gateway and PostgreSQL. */
import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import type { Client as Connection } from 'pg';
import { createClient } from '../../src/client/index.ts';
import { sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { QuotaAccount } from '../../src/gateway/quotas.ts';
import { ANONYMOUS_OWNER, readyFromStart, type Store, type TaskProjection } from '../../src/store/index.ts';
import { databasePerTest } from '../store/support.ts';
import { completed, failed, pending, sampleTask } from '../support/store-samples.ts';
import { freezeClock, gatewayOn, HOUR_MS, submit } from './support.ts';

const OWNER = ANONYMOUS_OWNER;
const LEAVES = ['1', '2', '3', '4', '5', '6', '7', '8'];
const FULL = { code: 'storage_quota_exceeded' };
const COUNTED = [
  'tasks',
  'task_inputs',
  'idempotency_keys',
  'audit',
  'events',
  'webhook_deliveries',
  'circuit_registrations',
];

describe('storage quota', () => {
  let store: Store;
  let database: Connection;
  databasePerTest((opened) => {
    ({ store, client: database } = opened);
  });

  async function serve(t: TestContext, options: Partial<GatewayOptions> = {}) {
    const gateway = await gatewayOn(store, options);
    t.after(gateway.close);
    const send = (fields: object = {}, headers = {}) =>
      submit(gateway.url, { leaves: LEAVES, leaf_index: 0, fresh: true, ...fields }, headers);
    return { client: createClient({ url: gateway.url }), send };
  }
  const column = async (text: string) => (await database.query({ text, rowMode: 'array' })).rows.flat();
  const stored = () => store.owners.storedBytes(OWNER);
  const upload = (bytes: number, bytesMax = Infinity) =>
    store.uploads.start(OWNER, { digest: sha256Hex(new Uint8Array(bytes)), bytes }, bytesMax);
  const cancelled = (id: string, index: number) => pending(id, index, { status: 'cancelled' });
  /** Finishes all pending tasks of the owner. */
  async function finishAll(outcome: (id: string, index: number) => TaskProjection, owner = OWNER) {
    const cluster = await store.scheduling.claimCluster('cluster');
    const index = cluster.cursor + 1;
    const rows = (await store.scheduling.readyTasks(readyFromStart({ owner }), 1_000)).map(({ id }) =>
      outcome(id, index),
    );
    await store.scheduling.project(cluster, cluster.cursor, index, rows);
  }

  test('cancelled tasks fill the quota, and deleting one makes room at once [mutant:task-bytes-unbounded]', async (t) => {
    freezeClock(t);
    const { client, send } = await serve(t, { 'server.storage_bytes_max': 100_000 });
    const batch = { leaf_index: undefined, leaf_indices: [0, 1, 2, 3, 4] };
    const responses = [];
    for (let i = 0; i < 7; i++) {
      responses.push(await send(batch));
      await finishAll(cancelled);
    }
    assert.deepEqual(
      responses.map(({ status }) => status),
      [202, 202, 202, 202, 429, 429, 429],
    );
    const [accepted, rejected] = [responses[0], responses[6]];
    assert.deepEqual([rejected?.json.code, rejected?.headers.get('retry-after')], [FULL.code, '60']);
    const usage = await client.usage();
    assert.equal(usage.task_bytes + usage.log_bytes, await stored());
    assert.ok(usage.task_bytes > 60_000 && usage.task_bytes < usage.storage_bytes_max, `${usage.task_bytes} bytes`);
    await assert.rejects(upload(20_000, 100_000), FULL);
    await client.deleteTask(accepted?.json.task_id);
    assert.equal((await send(batch)).status, 202);
  });

  test('the totals equal the sizes of the rows through the life of tasks and webhooks', async (t) => {
    const { client, send } = await serve(t);
    const check = async () => {
      const sizes = await column(COUNTED.map((table) => `SELECT storage_bytes FROM ${table}`).join(' UNION ALL '));
      assert.equal(
        await stored(),
        sizes.reduce((sum, bytes) => sum + bytes, 0),
      );
    };
    const { webhook_id: webhookId } = await client.createWebhook({ url: 'http://127.0.0.1:9/' });
    await client.testWebhook(webhookId);
    await client.deleteWebhook(webhookId);
    for (const outcome of [completed, failed, cancelled]) {
      const { json } = await send({}, { 'idempotency-key': outcome.name });
      await Promise.all([send(), send(), send({ leaf_index: undefined, leaf_indices: [1, 2] })]);
      await check();
      await finishAll(outcome);
      await check();
      await (outcome === failed ? client.resubmitTask(json.task_id) : client.deleteTask(json.task_id));
      await check();
    }
    await store.tasks.eraseInputs(0);
    await check();
    await store.tasks.pruneFinished(-HOUR_MS);
    await store.notifications.events.prune(0);
    await store.notifications.webhooks.prune(HOUR_MS);
    await check();
    const left = await column(COUNTED.map((table) => `SELECT '${table}' FROM ${table}`).join(' UNION ALL '));
    assert.deepEqual(left, ['events'], "only the owner's newest event remains");
  });

  test("a stalled transaction that has counted an owner's bytes blocks neither its submissions nor the projection", async () => {
    await store.tasks.insert(sampleTask('first'));
    await database.query(
      `BEGIN; INSERT INTO audit (actor, action, target, request_id) VALUES ('alice', 'task.x', 't', 'r')`,
    );
    await store.tasks.insert(sampleTask('second'));
    await finishAll(completed, 'alice');
    const before = await store.owners.storedBytes('alice');
    await database.query('COMMIT');
    assert.equal(await store.owners.storedBytes('alice'), before + 512);
  });

  test('duplicates and rejected requests use no quota [mutant:duplicates-use-quota]', async (t) => {
    freezeClock(t);
    const { send } = await serve(t, { 'server.daily_proofs_max': 3 });
    const key = { 'idempotency-key': 'k' };
    const statuses = [(await send({ fresh: false }, key)).status];
    for (let i = 0; i < 3; i++)
      statuses.push((await send({ fresh: false })).status, (await send({ leaf_index: 1 }, key)).status);
    statuses.push((await send({ fresh: false }, key)).status, (await send()).status);
    assert.deepEqual(statuses, [202, 202, 409, 200, 409, 200, 409, 200, 202]);
    const { status, json, headers } = await send();
    assert.deepEqual([status, json.code], [429, 'proof_quota_exceeded']);
    const sinceMidnight = (Date.now() / 1_000 + Number(headers.get('retry-after'))) % 86_400;
    assert.ok(sinceMidnight < 600, 'Retry-After leads to midnight UTC');
  });

  test('a request in progress holds its bytes across measurements, and returns them if it stores nothing [mutant:quota-reservations-ignored]', async () => {
    const storage = { bytesMax: 100, read: async () => 10 };
    const account = new QuotaAccount('alice', { max: 1, count: async () => 0, storage });
    (await account.prepare(0, 60))();
    assert.throws(await account.prepare(0, 60), { code: 'rate_limited' });
    assert.throws(await account.prepare(0, 91), FULL);
    account.release(0, 60, false);
    (await account.prepare(0, 90))();
  });

  test('at the quota, an owner can delete and cancel, but cannot add to its logs [mutant:log-bytes-unbounded]', async (t) => {
    const { client: before, send } = await serve(t);
    const done = (await send()).json.task_id;
    await finishAll(completed);
    const waiting = (await send()).json.task_id;
    const { tree_id: treeId } = await before.createTree({ depth: 4 });
    const { webhook_id: webhookId } = await before.createWebhook({ url: 'http://127.0.0.1:9/' });
    await upload(10);

    const { client } = await serve(t, { 'server.storage_bytes_max': 0 });
    await assert.rejects(client.testWebhook(webhookId), FULL);
    await assert.rejects(client.updateWebhook(webhookId, { description: 'new' }), FULL);
    await assert.rejects(client.setTreeCircuits(treeId, null), FULL);
    await assert.rejects(client.createTree({ depth: 4 }), FULL);
    await client.cancelTask(waiting);
    await client.deleteTask(done);
    await client.deleteTree(treeId);
    await client.deleteWebhook(webhookId);
    await client.discardUpload(new Uint8Array(10));
    const usage = await client.usage();
    assert.deepEqual([usage.tree_bytes, usage.file_bytes], [0, 0]);
  });

  test('beyond the quota, an owner can only remove leaves, within a reserve that pruning restores [mutant:removal-reserve-unbounded]', async (t) => {
    const { client: before } = await serve(t);
    const { tree_id: id } = await before.createTree({ depth: 13, zero_value: '7' });
    await before.appendLeaves(
      id,
      Array.from({ length: 4_096 }, (_, i) => BigInt(i + 8)),
    );
    const { client } = await serve(t, { 'server.storage_bytes_max': 1_000 });
    const update = (leaves: bigint[]) =>
      client.updateLeaves(
        id,
        leaves.map((leaf, i) => ({ leaf_index: 64 * i, leaf })),
      );
    await assert.rejects(client.appendLeaves(id, [1n]), FULL);
    await assert.rejects(update([7n, 0n]), FULL);

    const storedBefore = await stored();
    const remove = () => update(Array(64).fill(7n));
    await assert.rejects(
      async () => {
        for (let i = 0; i < 20; i++) await remove();
      },
      { ...FULL, message: /reserve of 1048576/ },
    );
    const used = (await stored()) - storedBefore;
    assert.ok(used > 2 ** 19 && used <= 2 ** 20, `${used} bytes`);
    while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
    await remove();
  });

  test('logs that grow beyond the quota do not use the reserve', async (t) => {
    const { client: before } = await serve(t);
    const { tree_id: id } = await before.createTree({ depth: 4 });
    await before.appendLeaves(id, [1n, 2n]);
    const { client } = await serve(t, { 'server.storage_bytes_max': 1_000 });
    await client.updateLeaves(id, [{ leaf_index: 0, leaf: 0n }]);
    await database.query('SELECT zkraft_add_storage($1, true, 2000000)', [OWNER]);
    assert.equal((await client.updateLeaves(id, [{ leaf_index: 1, leaf: 0n }])).version, 3);
  });

  test('deleted trees and uploads count until their content is gone [mutant:deleted-trees-not-counted] [mutant:deleted-files-not-counted]', async (t) => {
    const { client } = await serve(t);
    const sizes = async () => {
      const usage = await client.usage();
      return [usage.tree_bytes, usage.file_bytes];
    };
    await client.createTree({ depth: 4 });
    await upload(1_000);
    // This is the state after deleting more data than a request removes by itself.
    await database.query('UPDATE trees SET deleted_at = now(); DELETE FROM uploads');
    assert.deepEqual(await sizes(), [256, 1_000]);
    while ((await store.trees.purge()) || (await store.uploads.removeUnused()));
    assert.deepEqual(await sizes(), [0, 0]);
  });
});
