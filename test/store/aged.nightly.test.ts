/**
 * Bounds the buffers that each statement touches on an old database (aged-data.ts), as `pg_stat_statements` counts them.
 * Unlike durations, these counts do not depend on the load of the machine. The store has its production timeouts.
 */
import assert from 'node:assert/strict';
import { after, before, describe, mock, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { pino } from 'pino';
import { createClient } from '../../src/client/index.ts';
import { SCOPES, TASK_STATUSES } from '../../src/common/index.ts';
import { startCoordinator } from '../../src/coordinator/index.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import { publishCircuit } from '../../src/prover/internal.ts';
import { newApiKey, openStore, type SchedulingStore, type Store } from '../../src/store/index.ts';
import { FakeWorker } from '../coordinator/fake-worker.ts';
import { DEPTH, LEAVES, makeProofs, type Proofs } from '../coordinator/fixture.ts';
import { gatewayOn, HOUR_MS } from '../gateway/support.ts';
import { zkraft } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { until } from '../support/polling.ts';
import { execute, startDedicatedPostgres } from '../support/postgres.ts';
import { MemoryLog } from '../support/single-node-log.ts';
import { startWebhookReceiver } from '../support/webhook-receiver.ts';
import { addBacklog, addHistory, PENDING, type Seeds } from './aged-data.ts';
import { MISCOUNTED_TASKS } from './task-counts.ts';

const BUFFERS_MAX = 5_000;
const CIRCUIT = `merkle-${DEPTH}`;
const { key, hash } = newApiKey();
const cleanUps: (() => unknown)[] = [];
/** The errors that the services have logged. A periodic statement that times out appears only here. */
const errors: string[] = [];
const logger = pino({ level: 'debug' }, { write: (line) => void (/"(err|reason)":/.test(line) && errors.push(line)) });
let connectionString: string;
let pg: Client;
/** The connection that reads the counters, while an action may use `pg`. */
let observer: Client;
let store: Store;
let proofs: Proofs;
let seeds: Seeds;
let gateway: Gateway;

const startGateway = (maintenanceIntervalMs: number): Promise<Gateway> =>
  gatewayOn(store, {
    artifacts: store.artifacts,
    authentication: { mode: 'keys', keys: [], lookup: store.keys },
    'webhooks.allowed_private_addresses': ['127.0.0.1'],
    'trees.version_retention': 168 * HOUR_MS,
    maintenanceIntervalMs,
    logger,
  });

const scalar = async (text: string): Promise<string> => String(Object.values((await pg.query(text)).rows[0])[0]);

before(async () => {
  const postgres = await startDedicatedPostgres();
  cleanUps.push(postgres.stop);
  for (const setting of [`shared_preload_libraries = 'pg_stat_statements'`, 'autovacuum = off'])
    await execute(postgres.connectionString(), `ALTER SYSTEM SET ${setting}`);
  await postgres.restart();
  connectionString = await postgres.createDatabase();
  const connect = async (): Promise<Client> => {
    const client = await new Client({ connectionString, options: '-c pg_stat_statements.track=none' }).connect();
    cleanUps.push(() => client.end());
    return client;
  };
  [pg, observer] = [await connect(), await connect()];
  await pg.query(`CREATE EXTENSION pg_stat_statements;
    SET session_replication_role = replica; SET maintenance_work_mem = '256MB'; SET work_mem = '128MB'`);
  [store, proofs] = await Promise.all([openStore({ connectionString, encryptionKeys, logger }), makeProofs()]);
  await publishCircuit(proofs.artifacts, store.artifacts, CIRCUIT);
  await store.keys.create({ name: 'big', hash, scopes: SCOPES }, { actor: 'test', requestId: 'test' });
  const receiver = await startWebhookReceiver();
  gateway = await startGateway(HOUR_MS);
  cleanUps.push(store.close, proofs.close, receiver[Symbol.asyncDispose], () => gateway.close());

  const client = createClient({ url: gateway.url, apiKey: key });
  for (let i = 0; i < 100; i++) await client.createTree({ depth: DEPTH });
  await client.createTree({ name: 'sparse', kind: 'sparse' });
  await client.changeEntries('sparse', { set: [{ key: 1n, value: 2n }] });
  const { tree_id: treeId } = await client.createTree({ name: 'members', depth: 20 });
  for (let leaf = 1n; leaf <= 120n; leaf++) await client.appendLeaves(treeId, [leaf]);
  const { webhook_id: webhookId } = await client.createWebhook({ url: receiver.url });
  await gateway.close();
  seeds = { circuitId: CIRCUIT, circuitDigest: proofs.circuitDigest, payload: proofs.payload, treeId, webhookId };
  await addHistory(pg, seeds);
  await pg.query('VACUUM ANALYZE');
  await addBacklog(pg, seeds);
});

after(async () => {
  for (const cleanUp of cleanUps.reverse()) await cleanUp();
});

/**
 * Runs the actions one at a time, and asserts the bound. The counters are read after each action and five times a
 * second, so that few calls are averaged.
 */
async function assertBounded(t: TestContext, actions: Readonly<Record<string, () => Promise<unknown>>>): Promise<void> {
  const totals = new Map<string, { calls: number; buffers: number }>();
  const worst = new Map<string, { buffers: number; action: string }>();
  const read = async (action: string): Promise<void> => {
    const { rows } =
      await observer.query(`SELECT queryid, query, calls::int, (shared_blks_hit + shared_blks_read)::float8 AS buffers
      FROM pg_stat_statements WHERE toplevel`);
    for (const { queryid, query, ...total } of rows) {
      const earlier = totals.get(queryid) ?? { calls: 0, buffers: 0 };
      const buffers = Math.round((total.buffers - earlier.buffers) / (total.calls - earlier.calls));
      if (buffers > (worst.get(query)?.buffers ?? 0)) worst.set(query, { buffers, action });
      totals.set(queryid, total);
    }
  };
  await pg.query('SELECT pg_stat_statements_reset()');
  const failures: string[] = [];
  for (const [name, action] of Object.entries(actions)) {
    const done = action().then(
      () => true,
      (error) => failures.push(`${name}: ${error.message}`),
    );
    while (!(await Promise.race([done, sleep(200)]))) await read(name);
    await read(name);
  }
  const lines = [...worst]
    .sort(([, a], [, b]) => b.buffers - a.buffers)
    .map(([query, { buffers, action }]) => ({
      buffers,
      text: `${buffers} buffers for ${action}: ${query.replace(/\s+/g, ' ').slice(0, 160)}`,
    }));
  assert.ok(lines.length > 0, 'pg_stat_statements must have counted something');
  for (const { text } of lines.slice(0, 5)) t.diagnostic(text);
  const excessive = lines.filter(({ buffers }) => buffers > BUFFERS_MAX).map(({ text }) => text);
  assert.deepEqual([...excessive, ...failures, ...errors.splice(0)], []);
}

/** Starts a leader on the database. The stored inputs are filler, so it receives others after it has read them. */
async function startLeader() {
  await pg.query('DELETE FROM cluster; DELETE FROM cluster_status');
  const inputs: SchedulingStore['inputs'] = async (ids, options) => {
    await read(ids, options);
    return new Map(ids.map((id) => [id, Uint8Array.of(1)]));
  };
  const read = store.scheduling.inputs.bind(store.scheduling);
  const replaced = mock.method(store.scheduling, 'inputs', inputs);
  const coordinator = await startCoordinator({
    'coordinator.id': 'c1',
    'coordinator.grpc_port': 0,
    'coordinator.http_port': 0,
    'coordinator.cleanup_interval': 2_000,
    'coordinator.heartbeat_timeout': HOUR_MS,
    'coordinator.stale_task_timeout': HOUR_MS,
    deliveryTimeoutMs: HOUR_MS,
    store: store.scheduling,
    artifacts: store.artifacts,
    verifier: proofs.verifier,
    openLog: new MemoryLog().open('127.0.0.1:1'),
    logger,
  });
  const workers = await Promise.all(['w1', 'w2'].map((id) => new FakeWorker(coordinator.grpcPort, id).join(2, 1_000)));
  const close = async (): Promise<void> => {
    for (const worker of workers) worker.disconnect();
    await coordinator.close();
    replaced.mock.restore();
  };
  return { coordinator, workers, close };
}

/** Returns the requests to try for each GET route. A route that is not listed here is tried as it is. */
async function requestsByRoute(): Promise<Record<string, string[]>> {
  const firstOf = (table: string, condition: string) =>
    scalar(`SELECT id FROM ${table} WHERE owner = 'big' AND ${condition} ORDER BY created_at DESC LIMIT 1`);
  const task = await firstOf('tasks', `status = 'completed' AND circuit_id = '${CIRCUIT}'`);
  const batches: string[] = [];
  for (const status of ['open', 'completed', 'failed']) batches.push(await firstOf('batches', `status = '${status}'`));
  const each = (name: string, values: readonly string[]) => values.map((value) => `${name}=${value}`);
  const pages = (path: string, ...filters: string[]) => ['', ...filters].map((filter) => `${path}?limit=100&${filter}`);
  const metadata = ['metadata.env=production', 'metadata.env=production&metadata.order=0', 'metadata.env=none'];
  const windows = each('window', ['15m', '1h', '6h', '24h']);
  const outcomes = each('status', ['unfinished', 'completed', 'failed', 'cancelled']);
  const circuits = each('circuit_id', [CIRCUIT, 'c1', 'unused']);
  const month = `from=${await scalar('SELECT (current_date - 30)::text')}`;
  const yesterday = await scalar('SELECT (current_date - 1)::text');
  const filters = [
    `circuit_version=${seeds.circuitDigest}`,
    'circuit_version=0000',
    'tree_id=members',
    `created_after=${yesterday}`,
    `created_before=${yesterday}`,
  ];
  const [tree, webhook] = ['/trees/members', `/webhooks/${seeds.webhookId}`];
  return {
    '/usage': [`/usage?from=${await scalar('SELECT (current_date - 365)::text')}`],
    '/owners': pages('/owners', month),
    '/tasks': pages(
      '/tasks',
      ...each('status', TASK_STATUSES),
      ...each('batch_id', batches),
      ...metadata,
      `${metadata[0]}&status=failed`,
      ...filters,
      ...circuits.map((filter) => `${filter}&order=oldest&include=result`),
    ),
    '/tasks/{id}': [task, await firstOf('tasks', `status = 'pending'`), ...batches].map((id) => `/tasks/${id}`),
    '/tasks/by-key': [
      `/tasks/by-key?idempotency_key=${await scalar(`SELECT key FROM idempotency_keys WHERE owner = 'big' LIMIT 1`)}`,
    ],
    '/tasks/{id}/results': batches.map((id) => `/tasks/${id}/results`),
    '/tasks/{id}/calldata': [`/tasks/${task}/calldata`],
    '/tasks/{id}/history': [`/tasks/${task}/history`],
    '/task-ids/{prefix}': [`/task-ids/${task.slice(0, 8)}`],
    '/submissions': pages(
      '/submissions',
      ...outcomes,
      ...circuits,
      ...metadata,
      ...filters,
      `${circuits[1]}&status=failed`,
    ),
    '/submissions/counts': ['', ...circuits].map((filter) => `/submissions/counts?${filter}`),
    '/statistics': windows.map((window) => `/statistics?${window}`),
    '/cluster/statistics': windows.map((window) => `/cluster/statistics?${window}`),
    '/cluster/workers/{id}': ['/cluster/workers/w1'],
    '/audit': ['', 'action=key', 'action=task.delete', 'actor=o1'].map((filter) => `/audit?limit=100&${filter}`),
    '/keys': ['/keys?limit=1000'],
    '/trees': ['/trees?limit=100'],
    '/trees/{id}': [tree],
    '/trees/{id}/leaves': [`${tree}/leaves`, `${tree}/leaves?version=1`],
    '/trees/{id}/entries': ['/trees/sparse/entries'],
    '/trees/{id}/versions': [`${tree}/versions?limit=100`],
    '/trees/{id}/versions/{version}': [`${tree}/versions/1`],
    '/trees/{id}/path': [`${tree}/path?leaf_index=0`, `${tree}/path?leaf_index=0&version=1`],
    '/circuits/{id}': ['/circuits/c99', `/circuits/${CIRCUIT}?version=${seeds.circuitDigest.slice(0, 4)}`],
    '/circuits/{id}/verifier.sol': [`/circuits/${CIRCUIT}/verifier.sol`],
    '/circuits/{id}/verification-key': [`/circuits/${CIRCUIT}/verification-key`],
    '/circuits/{id}/files/{file}': [`/circuits/${CIRCUIT}/files/wasm`],
    '/registrations/{id}': [`/registrations/${await firstOf('circuit_registrations', 'true')}`],
    '/events': [`/events?after=${await store.notifications.events.head('big')}`],
    '/webhooks/{id}': [webhook],
    '/webhooks/{id}/deliveries': pages(`${webhook}/deliveries`, ...each('status', ['pending', 'succeeded', 'failed'])),
  };
}

/** Reads a response, and the second page of a list that is sorted by time. An event stream is closed after its start. */
async function get(path: string): Promise<void> {
  const response = await fetch(gateway.url + path, { headers: { authorization: `Bearer ${key}` } });
  if (response.headers.get('content-type')?.includes('event-stream')) return await response.body?.cancel();
  const text = await response.text();
  // A list refuses a circuit or a version that never existed only after its search, whose cost is measured here.
  const isRefusedFilter = /=(unused|0000)\b/.test(path) && text.includes('"circuit_not_found"');
  assert.equal(response.status, isRefusedFilter ? 404 : 200, text);
  const cursor = /"next_cursor":"(.*?)"/.exec(text)?.[1];
  if (cursor !== undefined && path.includes('&') && !path.includes('cursor=')) await get(`${path}&cursor=${cursor}`);
}

for (const isAnalyzed of [false, true]) {
  describe(isAnalyzed ? 'after a vacuum' : 'with a backlog that the table statistics do not show', () => {
    let leader: Awaited<ReturnType<typeof startLeader>>;
    before(async () => {
      if (isAnalyzed) await pg.query('VACUUM ANALYZE');
      [gateway, leader] = await Promise.all([startGateway(HOUR_MS), startLeader()]);
    });
    after(() => Promise.all([gateway.close(), leader.close()]));

    test('every GET route stays within the bound', async (t) => {
      const { paths } = (await (await fetch(`${gateway.url}/openapi.json`)).json()) as {
        paths: Record<string, object>;
      };
      const routes = Object.keys(paths).filter((path) => 'get' in (paths[path] ?? {}));
      assert.ok(routes.length > 30);
      const requests = await requestsByRoute();
      const urls = routes.flatMap(
        (route) => requests[route.replace('/api/v1', '')]?.map((path) => `/api/v1${path}`) ?? route,
      );
      assert.deepEqual(
        urls.filter((url) => url.includes('{')),
        [],
        'requestsByRoute must give the parameters of each route',
      );
      await assertBounded(t, Object.fromEntries(urls.map((url) => [url, () => get(url)])));
    });

    test('submissions, cancellations and changes of trees and webhooks stay within the bound', async (t) => {
      const client = createClient({ url: gateway.url, apiKey: key });
      const request = { leaves: LEAVES, depth: DEPTH, fresh: true, metadata: { env: 'production' } };
      await assertBounded(t, {
        task: async () => client.cancelTask((await client.submitMerkleTask({ ...request, leaf_index: 0 })).task_id),
        batch: async () =>
          client.cancelTask((await client.submitMerkleBatch({ ...request, leaf_indices: [0, 1] })).task_id),
        append: () => client.appendLeaves('members', [isAnalyzed ? 1_001n : 1_000n]),
        tag: () => client.tagTree('members', 'live'),
        untag: () => client.untagTree('members', 'live'),
        webhook: () => client.testWebhook(seeds.webhookId),
        upload: () => store.uploads.start('big', { digest: (isAnalyzed ? 'a' : 'b').repeat(64), bytes: 1 }, 2 ** 40),
      });
    });

    test('the admin commands that read the database stay within the bound', async (t) => {
      const id = await scalar(`SELECT id FROM tasks WHERE status = 'failed' LIMIT 1`);
      const request = await scalar(`SELECT request_id FROM tasks WHERE id = '${id}'`);
      const before = (await store.control.taskHistory(id))?.task;
      const filters = [undefined, ...TASK_STATUSES].flatMap((status) =>
        [{}, { owner: 'big' }, { owner: 'o1' }, { requestId: request }, { before }].map((more) => ({
          status,
          ...more,
        })),
      );
      const commands = [
        'tasks ls',
        `tasks show ${id.slice(0, 8)}`,
        'keys ls',
        'audit --action key',
        'encryption status',
      ];
      const run = async (command: string): Promise<void> => {
        const { code, stderr } = await zkraft(['admin', ...command.split(' ')], { DATABASE_URL: connectionString });
        assert.equal(code, 0, stderr);
      };
      await assertBounded(t, {
        ...Object.fromEntries(commands.map((command) => [command, () => run(command)])),
        ...Object.fromEntries(
          filters.map((filter) => [
            `tasks ls by ${Object.keys(filter)} ${filter.status}`,
            () => store.control.listTasks({ ...filter, limit: 1_000 } as never),
          ]),
        ),
      });
    });

    test('the leader and the delivery of webhooks stay within the bound while workers prove', async (t) => {
      let proved = 0;
      const prove = async (worker: FakeWorker): Promise<void> => {
        for (let n = 0; proved < 200; n++, proved++)
          await worker.complete((await worker.assignment(n)).lease, proofs.proof, proofs.signals);
      };
      const sampled = `SELECT count(*) FROM task_counts WHERE due_at < now() - interval '10 seconds'`;
      await assertBounded(t, {
        proving: () => Promise.all(leader.workers.map(prove)),
        sampling: () => until(async () => (await scalar(sampled)) === '0'),
      });
      const metrics = await (await fetch(`http://127.0.0.1:${leader.coordinator.httpPort}/metrics`)).text();
      const depth = Number(/^coordinator_queue_depth (\d+)$/m.exec(metrics)?.[1]);
      assert.ok(depth > PENDING - 1_000 && depth <= PENDING, `the leader counts ${depth} pending tasks`);
      assert.deepEqual((await pg.query(MISCOUNTED_TASKS)).rows, []);
    });

    test("the gateway's cleanup stays within the bound, with and without expired rows", async (t) => {
      await gateway.close();
      const rounds = t.mock.method(store.notifications.webhooks, 'prune');
      const expired = `SELECT EXISTS (SELECT FROM batches WHERE ended_at < now() - interval '720.5 hours')
        OR (SELECT min(bucket) FROM task_statistics) < now() - interval '26 hours'
        OR EXISTS (SELECT FROM task_inputs WHERE ended_at < now() - interval '25 hours')
        OR EXISTS (SELECT FROM webhook_deliveries WHERE finished_at < now() - interval '169 hours')
        OR EXISTS (SELECT FROM webhook_deliveries WHERE webhook_id NOT IN (SELECT id FROM webhooks))
        OR EXISTS (SELECT FROM events WHERE created_at < now() - interval '25 hours' GROUP BY owner HAVING count(*) > 1)
        OR EXISTS (SELECT FROM trees WHERE deleted_at IS NOT NULL OR name = ANY('{old-0,old-1,old-2}') AND oldest_version < 100)`;
      await assertBounded(t, {
        cleanup: async () => {
          gateway = await startGateway(1_000);
          await until(async () => (await scalar(expired)) === 'false');
          const earlier = rounds.mock.callCount();
          await until(() => rounds.mock.callCount() > earlier + 10);
        },
      });
    });
  });
}
