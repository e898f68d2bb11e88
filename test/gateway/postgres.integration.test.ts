/** Tests the gateway with a real PostgreSQL database. */
import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { packElements } from '../../src/common/index.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import { openStore, type Store } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { until } from '../support/polling.ts';
import { type DedicatedPostgres, startDedicatedPostgres } from '../support/postgres.ts';
import { gatewayOn, get, submit } from './support.ts';

describe('gateway with PostgreSQL', () => {
  let postgres: DedicatedPostgres;
  let connectionString: string;
  let store: Store;
  let gateway: Gateway;
  let leaf = 1;

  before(async () => {
    postgres = await startDedicatedPostgres();
    connectionString = await postgres.createDatabase();
    store = await openStore({ encryptionKeys, connectionString, statementTimeoutMs: 60_000 });
    gateway = await gatewayOn(store);
  });
  after(async () => {
    await gateway?.close();
    await store?.close();
    await postgres?.stop();
  });
  beforeEach(() => {
    leaf += 1;
  });

  const body = () => ({ leaves: ['1', '2', String(leaf + 100)], leaf_index: 2 });
  const sql = async (text: string, values: unknown[] = []) => {
    const client = new Client({ connectionString });
    await client.connect();
    try {
      return await client.query(text, values);
    } finally {
      await client.end();
    }
  };

  test('the task row is committed before the gateway returns 202', async () => {
    const { status, json } = await submit(gateway.url, body());
    assert.equal(status, 202);
    const { rows } = await sql('SELECT status FROM tasks WHERE id = $1', [json.task_id]);
    assert.deepEqual(rows, [{ status: 'pending' }]);
    assert.equal((await get(gateway.url, `/api/v1/tasks/${json.task_id}`)).json.status, 'pending');
  });

  test('twenty concurrent identical submissions create one task', async () => {
    const responses = await Promise.all(Array.from({ length: 20 }, () => submit(gateway.url, body())));
    assert.equal(new Set(responses.map(({ json }) => json.task_id)).size, 1);
    assert.equal(responses.filter(({ status }) => status === 202).length, 1);
    assert.equal(responses.filter(({ status }) => status === 200).length, 19);
  });

  test('reusing an idempotency key with a different body returns 409', async () => {
    const headers = { 'idempotency-key': `key ${leaf}` };
    assert.equal((await submit(gateway.url, body(), headers)).status, 202);
    const other = await submit(gateway.url, { ...body(), leaf_index: 0 }, headers);
    assert.deepEqual([other.status, other.json.code], [409, 'idempotency_conflict']);
  });

  test('a long poll returns the proof when the task row is completed', async () => {
    const { json } = await submit(gateway.url, body());
    const waiting = get(gateway.url, `/api/v1/tasks/${json.task_id}?wait=20s`);
    await sleep(150);
    const cluster = await store.scheduling.claimCluster('11111111-1111-4111-8111-111111111111');
    const nowMs = Date.now();
    await store.scheduling.project(cluster, cluster.cursor, cluster.cursor + 1, [
      {
        taskId: json.task_id,
        fenceIndex: cluster.cursor + 1,
        status: 'completed',
        attempt: 1,
        workerId: 'worker-1',
        leaseEpoch: 1,
        notBeforeMs: null,
        startedAtMs: nowMs,
        completedAtMs: nowMs,
        proof: packElements([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n]),
        publicSignals: packElements([9n, 0n]),
        errorCode: null,
        errorMessage: null,
      },
    ]);
    const response = await waiting;
    assert.equal(response.json.status, 'completed');
    assert.deepEqual(response.json.public_signals, ['9', '0']);
    assert.equal(response.json.proof.pi_c[0], '7');
    assert.equal(response.json.completed_at, new Date(nowMs).toISOString());
  });

  test('task requests get 503 during a database outage, and an earlier task can be read again afterwards', async () => {
    const { json } = await submit(gateway.url, body());
    const path = `/api/v1/tasks/${json.task_id}`;
    await postgres.kill();
    leaf += 1;
    for (const response of [await submit(gateway.url, body()), await get(gateway.url, path)]) {
      assert.deepEqual([response.status, response.json.code], [503, 'database_unavailable']);
      assert.ok(response.headers.get('retry-after'));
    }
    assert.equal((await get(gateway.url, '/ready')).status, 503);
    assert.equal((await get(gateway.url, '/livez')).status, 200);
    await postgres.restart();
    await until(async () => (await get(gateway.url, '/ready')).status === 200);
    assert.equal((await get(gateway.url, path)).json.task_id, json.task_id);
    assert.equal((await submit(gateway.url, body())).status, 202);
  });
});
