/** Tests the monitoring routes through the SDK and PostgreSQL: their results, their isolation and the rows they read. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client as Pg } from 'pg';
import { statusLines } from '../../src/cli/shared/network/status-view.ts';
import {
  type Client,
  createClient,
  type Statistics,
  type StatisticsPoint,
  type Submission,
  type SubmissionsQuery,
} from '../../src/client/index.ts';
import { SCOPES, type Scope } from '../../src/common/index.ts';
import { liveOf } from '../../src/gateway/diagnosis.ts';
import { publishCircuit } from '../../src/prover/internal.ts';
import { Database } from '../../src/store/database.ts';
import type { TaskEvent, TaskProjection } from '../../src/store/index.ts';
import { newApiKey, type PublishedStatus, type Store } from '../../src/store/index.ts';
import { compile } from '../../src/store/sql.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { start, zkraft } from '../support/cli.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { scaled } from '../support/scale.ts';
import { assigned, completed, failed, sampleBatch, sampleTask, sampleWorker } from '../support/store-samples.ts';
import { gatewayOn, withGateway } from './support.ts';

const CLUSTER = { clusterId: 'cluster-1', generation: 1 };
const cleanUps: (() => Promise<unknown>)[] = [];
let connectionString: string;
let store: Store;
let pg: Pg;
let url: string;
let cursor = 0;

before(async () => {
  const [postgres, keys] = await Promise.all([startTestPostgres(), makeMerkleKeys(4)]);
  connectionString = await postgres.createDatabase();
  store = await openTestStore({ connectionString });
  pg = new Pg({ connectionString });
  await pg.connect();
  await publishCircuit(keys.store, store.artifacts, 'merkle-4');
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  const gateway = await gatewayOn(store, {
    authentication: { mode: 'keys', keys: [], lookup: store.keys },
  });
  ({ url } = gateway);
  cleanUps.push(...[gateway, store].map((part) => () => part.close()), () => pg.end(), postgres.stop, keys.remove);
});

after(async () => {
  for (const cleanUp of cleanUps) await cleanUp();
});

const clientOf = async (name: string, scopes: readonly Scope[] = ['read']): Promise<Client> =>
  createClient({ url, apiKey: await createApiKey(store, name, scopes) });

const project = (rows: TaskProjection[], events: TaskEvent[] = []) =>
  store.scheduling.project(CLUSTER, cursor, ++cursor, rows, events);
const insert = async (owner: string, seed: string) =>
  (await store.tasks.insert(sampleTask(seed, { owner, circuitId: 'merkle-4' }))).task.id;

const statusOf = (leader: string, term: number): PublishedStatus => ({
  leader,
  term,
  members: [],
  worker_count: 1,
  ended_count: 0,
  steady_ms: 0,
  symptoms: {},
  backend_problems: [],
  workers: [sampleWorker('w1', { host: 'nul\0' })],
});

test('statistics count each outcome once, for its owner and for the network', async () => {
  const [ann, ben, admin] = await Promise.all([clientOf('ann'), clientOf('ben'), clientOf('root', ['admin'])]);
  assert.equal((await ann.statistics()).queue, null);
  const [a, b, c, d] = (await Promise.all([...'abcde'].map((seed) => insert('ann', seed)))) as string[] as [
    string,
    string,
    string,
    string,
  ];
  const own = await insert('ben', 'a');
  await store.scheduling.leaderStatus.sampleQueue('another-cluster');
  assert.equal((await pg.query('SELECT FROM queue_samples')).rowCount, 0, 'another cluster must not write samples');
  await store.scheduling.leaderStatus.sampleQueue(CLUSTER.clusterId);
  const completedAfter = async (owner: string, id: string, ms: number) =>
    completed(id, 5, { completedAtMs: ((await store.tasks.find(owner, id))?.created_at.getTime() ?? 0) + ms });
  const first = await completedAfter('ann', a, 1_000);
  await project([first, failed(c, 5), assigned(d, 5), await completedAfter('ben', own, 9_000)]);
  await project([{ ...first, fenceIndex: 6 }, await completedAfter('ann', b, 3_000)]);
  await store.scheduling.leaderStatus.sampleQueue(CLUSTER.clusterId);

  assert.equal((await ann.statistics()).queue, null, 'without a leader, the queue is unknown');
  await store.scheduling.leaderStatus.publishStatus(CLUSTER.clusterId, statusOf('c1', 1));

  const totals = async (client: Client, network = false) => {
    const { points, queue } = await client.statistics({ window: '24h', network });
    const sum = (of: (point: (typeof points)[number]) => number) => points.reduce((n, point) => n + of(point), 0);
    assert.deepEqual([points.length, points[0]?.pending], [96, null]);
    return [
      sum((point) => point.completed),
      sum((point) => point.failed),
      sum((point) => point.completed * (point.latency_mean_ms ?? 0)),
      Math.max(...points.map((point) => point.latency_max_ms ?? 0)),
      Math.max(...points.map((point) => point.pending ?? 0)),
      queue,
    ];
  };
  assert.deepEqual(await totals(ann), [2, 1, 4_000, 3_000, 5, { pending: 1, running: 1 }]);
  assert.deepEqual(await totals(ben), [1, 0, 9_000, 9_000, 1, { pending: 0, running: 0 }]);
  const [proofs, , , slowestMs, peak] = await totals(admin, true);
  assert.deepEqual([proofs, slowestMs, peak], [3, 9_000, 6]);

  await pg.query("UPDATE task_statistics SET bucket = bucket - interval '26 hours'");
  await store.monitoring.prune();
  assert.equal((await pg.query('SELECT FROM task_statistics')).rowCount, 0);
});

test('percentiles are within 5% of the exact ones, however the outcomes are spread over writes and steps', async () => {
  const kim = await clientOf('kim');
  const percentiles = (of: Statistics['total']) => [of.latency_p50_ms, of.latency_p95_ms, of.latency_p99_ms];
  assert.deepEqual(percentiles((await kim.statistics()).total), [null, null, null]);
  // From 0 ms to 6 hours, with repeated values. Neighbouring ranks differ by 18%, so an error of one rank fails.
  const latencies = Array.from({ length: 100 }, (_, i) => (i < 10 ? 0 : Math.round(1.18 ** (i + 3))));
  const { batch } = await store.batches.insertBatch(
    sampleBatch('percentiles', [...Array(101).keys()], { owner: 'kim', circuitId: 'merkle-4' }),
  );
  const { rows } = await pg.query('SELECT id, created_at FROM tasks WHERE batch_id = $1', [batch.id]);
  const outcomes = latencies.map((ms, i) =>
    completed(rows[i].id, 1, { completedAtMs: rows[i].created_at.getTime() + ms }),
  );
  await project(outcomes.slice(80));
  await pg.query("UPDATE task_statistics SET bucket = bucket - interval '5 minutes'");
  await project(outcomes.slice(0, 30));
  await project([failed(rows[100].id, 1)]);
  await project(outcomes.slice(30, 80));

  const { total, points } = await kim.statistics();
  const slowest = points.find((point) => point.completed === 20) as StatisticsPoint;
  const estimates = [...percentiles(total), ...percentiles(slowest)];
  for (const [i, rank] of [50, 95, 99, 90, 99, 100].entries()) {
    const [estimate, exact] = [estimates[i] ?? 0, latencies[rank - 1] ?? 0];
    assert.ok(Math.abs(estimate / exact - 1) < 0.05, `rank ${rank} is ${exact} ms, not ${estimate} ms`);
  }
  assert.deepEqual([total.completed, total.failed, total.latency_max_ms], [100, 1, latencies[99]]);
});

test('submissions show a batch as one entry, can be filtered and paged, and are private', async () => {
  const [cat, dan] = await Promise.all([clientOf('cat'), clientOf('dan', ['admin'])]);
  const single = await insert('cat', 'single');
  const { batch } = await store.batches.insertBatch(
    sampleBatch('batch', [0, 1, 2], { owner: 'cat', circuitId: 'merkle-4' }),
  );
  const ids = async (options: SubmissionsQuery) => (await cat.submissions(options)).submissions.map((s) => s.task_id);
  const entry = async () => (await cat.submissions()).submissions.find(({ progress }) => progress) as Submission;
  assert.equal((await entry()).status, 'pending');

  const page = await cat.tasks({ batch_id: batch.id, limit: 2 });
  const rest = await cat.tasks({ batch_id: batch.id, cursor: page.next_cursor });
  const items = [...page.tasks, ...rest.tasks];
  assert.deepEqual(
    items.map(({ position }) => position),
    [0, 1, 2],
  );
  const fullPages = [
    cat.tasks({ batch_id: batch.id, limit: 3 }),
    cat.tasks({ limit: 4 }),
    cat.submissions({ limit: 2 }),
  ];
  for (const last of await Promise.all(fullPages)) assert.equal(last.next_cursor, undefined);
  await project([failed(items[0]?.task_id ?? '', 1), completed(items[1]?.task_id ?? '', 1), completed(single, 1)]);
  const { task_id: taskId, status, progress, code, leaf_index: leafIndex, batch_id: batchId } = await entry();
  assert.deepEqual(
    [taskId, status, progress, code ?? leafIndex ?? batchId],
    [batch.id, 'in_progress', { size: 3, completed: 1, failed: 1, cancelled: 0 }, undefined],
  );
  assert.deepEqual(await ids({ status: 'unfinished' }), [batch.id]);
  assert.deepEqual(await ids({ status: 'completed', circuit_id: 'merkle-4' }), [single]);
  assert.deepEqual(await ids({ status: 'failed' }), []);
  assert.deepEqual(await ids({ circuit_id: 'merkle-8' }), []);
  const { next_cursor: nextCursor } = await cat.submissions({ limit: 1 });
  assert.deepEqual([...(await ids({ limit: 1 })), ...(await ids({ cursor: nextCursor }))], await ids({}));
  assert.deepEqual((await cat.submissionCounts()).counts, { unfinished: 1, completed: 1, failed: 0, cancelled: 0 });
  for (const { counts } of [await cat.submissionCounts({ circuit_id: 'merkle-8' }), await dan.submissionCounts()]) {
    assert.deepEqual(Object.values(counts), [0, 0, 0, 0]);
  }
  assert.deepEqual((await dan.submissions()).submissions, []);
  assert.deepEqual((await dan.tasks({ batch_id: batch.id })).tasks, []);
});

test("a task's history gives the worker and error of each attempt, only to its owner", async () => {
  const taskId = await insert('eve', 'history');
  const event = { taskId, atMs: 1_000, attempt: 1, workerId: 'w1', requestId: 'r' };
  await project(
    [failed(taskId, 2)],
    [
      { ...event, logIndex: 1, kind: 'assigned', code: null, message: null },
      { ...event, logIndex: 2, kind: 'failed', code: 'internal', message: 'out of memory' },
    ],
  );
  const { events } = await (await clientOf('eve')).taskHistory(taskId);
  assert.deepEqual(
    events.map(({ kind, worker_id: workerId, error }) => [kind, workerId, error]),
    [
      ['submitted', undefined, undefined],
      ['assigned', 'w1', undefined],
      ['failed', 'w1', 'out of memory'],
    ],
  );
  await assert.rejects((await clientOf('other', ['admin'])).taskHistory(taskId), { code: 'task_not_found' });
});

test('a deposed leader cannot replace the status, and an old status is marked as stale', async () => {
  const admin = await clientOf('root', ['admin']);
  const { leaderStatus } = store.scheduling;
  await pg.query('DELETE FROM cluster_status');
  assert.equal((await admin.clusterStatus()).leader, null);
  await leaderStatus.publishStatus(CLUSTER.clusterId, statusOf('c2', 2));
  await leaderStatus.publishStatus(CLUSTER.clusterId, statusOf('c1', 1));
  await leaderStatus.publishStatus('another-cluster', statusOf('c9', 9));
  await pg.query("UPDATE cluster_status SET updated_at = now() - interval '6 seconds'");
  const { leader, is_stale: isStale } = await admin.clusterStatus();
  assert.deepEqual([leader, isStale], ['c2', true]);
});

test('the CLI lists submissions, and shows a history and the status through the gateway', async () => {
  const env = { ZKRAFT_API_KEY: await createApiKey(store, 'fay', ['admin']) };
  const run = async (...args: string[]) => (await zkraft([...args, '--url', url], env)).stdout;
  const taskId = await insert('fay', 'cli');
  await store.scheduling.leaderStatus.publishStatus(CLUSTER.clusterId, statusOf('c2', 2));
  assert.match(await run('tasks', 'ls', '--status', 'unfinished'), new RegExp(`${taskId} +pending +merkle-4`));
  assert.match(await run('tasks', 'ls', '--count'), /^unfinished +1\ncompleted +0$/m);
  assert.match(await run('tasks', 'show', taskId.slice(0, 8)), new RegExp(`^Task +${taskId}$.*submitted`, 'ms'));
  await run('tasks', 'cancel', taskId.slice(0, 8));
  assert.match(await run('tasks', 'show', taskId), /pending, cancellation requested/);
  const { identity, cluster } = JSON.parse(await run('status', '--json'));
  assert.deepEqual([identity.is_admin, cluster.workers[0].state], [true, 'drained']);
});

test('an abbreviated ID finds only the tasks and batches of its owner, and must be unambiguous', async () => {
  const [gus, hal] = await Promise.all([clientOf('gus'), clientOf('hal')]);
  const taskId = await insert('gus', 'abbreviated');
  const { batch } = await store.batches.insertBatch(
    sampleBatch('abbreviated', [0, 1], { owner: 'gus', circuitId: 'merkle-4' }),
  );
  for (const id of [taskId, batch.id]) {
    assert.equal(await gus.resolveTaskId(id.slice(0, 8)), id);
    assert.equal(await gus.resolveTaskId(id.slice(0, 14).toUpperCase()), id);
    await assert.rejects(hal.resolveTaskId(id.slice(0, 8)), { code: 'task_not_found' });
  }
  await assert.rejects(gus.resolveTaskId(taskId.slice(0, 7)), { code: 'invalid_task_id', message: /8 characters/ });
  const twin = `${taskId.slice(0, 8)}-0000-0000-0000-000000000000`;
  const copied = 'owner, content_hash, circuit_id, circuit_digest, payload, group_key, priority, request_id';
  await pg.query(`INSERT INTO tasks (id, fresh, ${copied}) SELECT $2, true, ${copied} FROM tasks WHERE id = $1`, [
    taskId,
    twin,
  ]);
  await assert.rejects(gus.resolveTaskId(taskId.slice(0, 8)), { code: 'invalid_task_id', message: new RegExp(twin) });
  assert.equal(await gus.resolveTaskId(taskId.slice(0, 18)), taskId);
  await pg.query('DELETE FROM tasks WHERE id = $1', [twin]);
});

test('zkraft status shows a key without the admin scope what it may see, and --watch repeats until interrupted', async () => {
  const env = { ZKRAFT_API_KEY: await createApiKey(store, 'ida', ['read']) };
  const { code, stdout, stderr } = await zkraft(['status', '--url', url], env);
  assert.equal(code, 4, stderr);
  assert.match(stdout, /^The network cannot prove/);
  assert.match(stdout, /^Usage +0 proofs/m);
  assert.doesNotMatch(stdout, /WORKER|Capacity/);
  const { child: watching } = start(['status', '--watch', '--interval', '1s', '--json', '--url', url], {
    ZKRAFT_API_KEY: await createApiKey(store, 'jo', ['submit']),
  });
  const exited = once(watching, 'exit');
  const frames = [];
  for await (const line of createInterface({ input: watching.stdout as NodeJS.ReadableStream })) {
    const { identity, usage } = JSON.parse(line);
    if (frames.push([identity.owner, usage]) === 2) watching.kill('SIGINT');
  }
  assert.deepEqual(frames.slice(0, 2), [
    ['jo', undefined],
    ['jo', undefined],
  ]);
  assert.deepEqual(await exited, [4, null]);
});

test('/health diagnoses from the database, in detail only for a valid admin key', async () => {
  const [admin, kim] = await Promise.all([clientOf('root', ['admin']), clientOf('kim', ['trees'])]);
  const { leaderStatus } = store.scheduling;
  const problemsOf = async (client: Client) => {
    // The gateway reuses a result for 250 ms.
    await sleep(300);
    return (await client.health()).problems;
  };
  for (const tree of [{ depth: 4 }, { depth: 5 }, { depth: 6, zero_value: 1n }, { kind: 'sparse', depth: 7 }] as const)
    await kim.createTree(tree);
  const certificates = [{ setting: 'tls.cert_file', isCa: false, expiresAtMs: 0 }];
  await leaderStatus.report({ role: 'coordinator', name: 'foreign', certificates }, 'another-cluster');
  await leaderStatus.publishStatus(CLUSTER.clusterId, statusOf('c2', 2));
  assert.deepEqual((await problemsOf(admin)).map(({ code, command }) => `${code}: ${command}`).slice(1), [
    'no_circuit_key: zkraft setup --circuit merkle-5,merkle-sparse-7 --publish',
  ]);
  await pg.query("UPDATE cluster_status SET updated_at = now() + interval '1 day'");
  for (const client of [kim, createClient({ url }), createClient({ url, apiKey: newApiKey().key })]) {
    const problems = await problemsOf(client);
    assert.deepEqual(
      problems.map(({ code, detail }) => [code, detail]),
      [['no_majority', undefined]],
    );
  }
});

test("the status, the metrics and a task's reason agree on full disks, releases and unusable circuits", async (t) => {
  const apiKey = await createApiKey(store, 'root', ['admin']);
  const { leaderStatus } = store.scheduling;
  const member = { role: 'voter', is_active: true, lag_entries: 0, raft_address: '' } as const;
  const members = ['c1', 'c2', 'c3'].map((name) => ({ ...member, name, is_leader: name === 'c2' }));
  const publish = async (isDiskFull: boolean) => {
    await leaderStatus.publishStatus(CLUSTER.clusterId, { ...statusOf('c2', 2), members });
    for (const { name, is_leader: isLeader } of members)
      await leaderStatus.report(
        { role: 'coordinator', name, certificates: [], isLeader, isDiskFull },
        CLUSTER.clusterId,
      );
    await pg.query(`UPDATE service_reports SET report = report || '{"version": "9.0.0"}' WHERE name = 'c3'`);
    await sleep(300);
  };
  t.after(() => pg.query(`DELETE FROM service_reports; DELETE FROM circuit_versions WHERE owner = 'acme'`));
  await store.scheduling.publishCapacity(CLUSTER.clusterId, { merkle: 2 ** 40 }, []);
  const digest = Buffer.from(await store.artifacts.blobs.put(Buffer.from('age')), 'hex');
  await pg.query(
    `INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, is_default) VALUES ($1, 'acme', 'age', $2, true)`,
    [digest, { circuitId: 'age', owner: 'acme', trustedSetup: 'single-party' }],
  );
  const listed = async (allowsSingleParty: boolean) =>
    (await store.monitoring.healthFacts(true, allowsSingleParty)).circuits.map(({ id }) => id);
  assert.deepEqual([await listed(true), await listed(false)], [['merkle-4'], ['merkle-4', 'age']]);

  const admin = createClient({ url, apiKey });
  const metrics = async () =>
    (await fetch(`${url}/metrics`, { headers: { authorization: `Bearer ${apiKey}` } })).text();
  const taskId = await insert('root', 'full');
  await pg.query(
    `UPDATE tasks SET circuit_digest = (SELECT digest FROM circuit_versions WHERE owner = '') WHERE id = $1`,
    [taskId],
  );
  await publish(true);
  assert.equal((await createClient({ url }).health()).problems[0]?.code, 'disk_full');
  assert.match(await metrics(), /^gateway_can_prove 0$.*^gateway_problems{code="disk_full",level="error"} 1$/ms);
  assert.match(JSON.stringify(await admin.getTask(taskId)), /no coordinator is scheduling/);
  assert.equal((await admin.clusterStatus()).failures_tolerated, 0);
  await publish(false);
  assert.doesNotMatch(await metrics(), /disk_full|^gateway_can_prove 0/m);
  const [health, identity, cluster] = await Promise.all([admin.health(), admin.identity(), admin.clusterStatus()]);
  const text = statusLines({ ...health, identity, cluster, window: '15m' }, { withDays: false }).join('\n');
  assert.match(text, /different releases.*^c3 +follower +active +0 +9\.0\.0\n.*can still be lost: 1\./ms);
  assert.match(text, /^Releases of the workers: \S+ \(1\)/m);
});

test('a gateway warns if its latest submission failed, although others could be stored', async () => {
  await using gateway = await gatewayOn(store, { artifacts: store.artifacts, maintenanceIntervalMs: 100 });
  const client = createClient({ url: gateway.url, retry: { retriesMax: 0 } });
  const submit = () => client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 0, depth: 4 });
  const warns = async () =>
    (await client.health()).problems.some(
      ({ code, severity }) => `${severity} ${code}` === 'warning submissions_failing',
    );
  await pg.query(`ALTER TABLE tasks ADD CONSTRAINT broken CHECK (circuit_id <> 'merkle-4') NOT VALID`);
  await assert.rejects(
    submit().finally(() => pg.query('ALTER TABLE tasks DROP CONSTRAINT broken')),
    { code: 'internal' },
  );
  await until(warns, 'the warning');
  await submit();
  await until(async () => !(await warns()), 'the end of the warning');
});

test('only the admin scope reaches the routes under /cluster', async () => {
  const scopes = SCOPES.filter((scope) => scope !== 'admin');
  const user = await clientOf('user', scopes);
  const calls = (client: Client) => [
    () => client.clusterStatus(),
    () => client.statistics({ network: true }),
    () => client.drainWorker('w1'),
    () => client.releaseWorker('w1'),
  ];
  for (const call of calls(user)) await assert.rejects(call, { code: 'forbidden' });
  for (const call of calls(createClient({ url }))) await assert.rejects(call, { code: 'unauthenticated' });
  const { authentication, owner, is_admin: isAdmin } = await (await clientOf('writer', ['submit'])).identity();
  assert.deepEqual([authentication, owner, isAdmin], ['keys', 'writer', false]);
});

test('without authentication, only a local gateway has an administrator, and no other web page can act as one', async () => {
  await withGateway({ monitoring: store.monitoring }, async ({ gateway }) => {
    assert.equal((await createClient({ url: gateway.url }).identity()).is_admin, true);
    const init = { method: 'POST', headers: { origin: 'https://attacker.example' } };
    assert.equal((await fetch(`${gateway.url}/api/v1/cluster/workers/w1/drain`, init)).status, 403);
  });
  await withGateway({ 'server.trust_proxy': ['127.0.0.1'] }, async ({ gateway }) => {
    await assert.rejects(createClient({ url: gateway.url }).clusterStatus(), { code: 'forbidden' });
  });
});

const HISTORY = scaled(10_000, 1_000_000);
const BATCH_SIZE = 50;

test(`with ${HISTORY} finished tasks, no query of the console or the leader's status scans the task table [mutant:submission-counts-unbounded]`, async (t) => {
  // One owner has nearly all tasks. The older half are single tasks, which a scan by time would have to search for.
  const common = `'big', sha256(n::text::bytea), true, 'merkle-8', sha256(''), 0, 'r', now() - ($1 - n) * interval '10 ms'`;
  const columns = 'owner, content_hash, fresh, circuit_id, circuit_digest, priority, request_id, created_at';
  await pg.query(
    `INSERT INTO batches (id, ${columns}, size, completed, ended_at)
     SELECT md5('b' || n / ${BATCH_SIZE})::uuid, ${common}, ${BATCH_SIZE}, ${BATCH_SIZE}, now()
     FROM generate_series($1::int / 2, $1 - 1, ${BATCH_SIZE}) AS n`,
    [HISTORY],
  );
  await pg.query(
    `INSERT INTO tasks (id, ${columns}, payload, group_key, status, completed_at, proof, public_signals, batch_id, position)
     SELECT md5(n::text)::uuid, ${common}, $2, sha256(''), 'completed', now(), decode(repeat('00', 256), 'hex'), '',
            CASE WHEN n >= $1 / 2 THEN md5('b' || n / ${BATCH_SIZE})::uuid END, CASE WHEN n >= $1 / 2 THEN n % ${BATCH_SIZE} END
     FROM generate_series(0, $1::int - 1) AS n`,
    [HISTORY, sampleTask('').payload],
  );
  await pg.query('ANALYZE');
  const big = await clientOf('big', ['admin']);
  assert.equal((await big.submissionCounts()).counts.completed, scaled(5_100, 10_000));
  const query = t.mock.method(Database.prototype, 'query');
  const { submissions, next_cursor: nextCursor } = await big.submissions();
  const batchId = submissions[0]?.task_id ?? '';
  await big.submissions({ cursor: nextCursor });
  for (const status of [undefined, 'unfinished', 'completed', 'failed', 'cancelled'] as const) {
    for (const circuitId of [undefined, 'merkle-8', 'merkle-10'])
      await big.submissions({ status, circuit_id: circuitId });
  }
  for (const status of [undefined, 'pending', 'completed', 'failed'] as const) {
    await big.tasks({ status });
    await big.tasks({ status, batch_id: batchId });
  }
  const items = await big.tasks({ batch_id: batchId });
  await big.tasks({ batch_id: batchId, cursor: items.next_cursor });
  const taskId = items.tasks[0]?.task_id ?? '';
  await Promise.all([big.getTask(batchId), big.getTask(taskId), big.taskHistory(taskId), big.clusterStatus()]);
  await Promise.all([big.statistics(), big.statistics({ network: true, window: '24h' })]);
  await store.scheduling.leaderStatus.sampleQueue(CLUSTER.clusterId);
  assert.equal((await store.monitoring.submissionCounts('big', undefined, BATCH_SIZE)).completed, BATCH_SIZE);
  const statements = query.mock.calls.map(({ arguments: [, statement] }) => compile(statement));
  query.mock.restore();

  // PostgreSQL's own counters cover index scans with a filter as well as sequential scans.
  const rowsRead = async (): Promise<number> => {
    const { rows } = await pg.query(`SELECT sum(pg_stat_get_xact_tuples_returned(id))::int AS rows FROM (
      SELECT indexrelid AS id FROM pg_index WHERE indrelid = 'tasks'::regclass UNION SELECT 'tasks'::regclass) AS relations`);
    return rows[0].rows;
  };
  let most = 0;
  await pg.query('BEGIN');
  for (const { text, values } of statements) {
    const start = await rowsRead();
    await pg.query(text, values);
    const rows = (await rowsRead()) - start;
    assert.ok(rows <= 4 * BATCH_SIZE, `${rows} rows read by ${text} with ${JSON.stringify(values)}`);
    most = Math.max(most, rows);
  }
  await pg.query('ROLLBACK');
  assert.ok(most >= BATCH_SIZE, 'the counters work');
  t.diagnostic(`${statements.length} statements read at most ${most} task rows each`);
});

test('an exit leaves the age of a report unchanged, and the next report or start removes it', async () => {
  const { monitoring } = store;
  const exit = { at: new Date().toISOString(), code: 'port_in_use', message: 'the port is in use' } as const;
  const read = async () => {
    const { services } = await monitoring.healthFacts(false, true);
    const isExiting = ({ name }: { name: string }) => name === 'exiting';
    return { exit: services.find(isExiting)?.exit, isLive: liveOf(services).some(isExiting) };
  };
  await monitoring.recordExit('gateway', 'exiting', exit);
  assert.deepEqual(await read(), { exit, isLive: false });
  for (const at of ['2100-01-01T00:00:00.000Z', '2100-01-02T00:00:00.000Z']) {
    await monitoring.recordExit('gateway', 'exiting', { ...exit, at });
    assert.deepEqual((await read()).exit, { ...exit, at, firstAt: exit.at });
  }
  await monitoring.recordExit('gateway', 'exiting', { ...exit, code: 'config_invalid' });
  assert.equal((await read()).exit?.firstAt, undefined);
  await monitoring.report({ role: 'gateway', name: 'exiting', certificates: [] });
  assert.deepEqual(await read(), { exit: undefined, isLive: true });
  await monitoring.recordExit('gateway', 'exiting', exit);
  assert.deepEqual(await read(), { exit, isLive: true });
  await monitoring.clearExit('gateway', 'exiting');
  assert.deepEqual(await read(), { exit: undefined, isLive: true });
});
