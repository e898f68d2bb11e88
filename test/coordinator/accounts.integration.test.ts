/** Tests the timings, cost and trace of tasks, with three coordinators, PostgreSQL, a gateway and simulated workers. */
import assert from 'node:assert/strict';
import { after, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pino } from 'pino';
import { type Batch, createClient } from '../../src/client/index.ts';
import type { TaskAssignment } from '../../src/common/rpc/index.ts';
import { publishCircuit } from '../../src/prover/internal.ts';
import { gatewayOn, submit } from '../gateway/support.ts';
import { eventually, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { execute, startTestPostgres } from '../support/postgres.ts';
import { scaled } from '../support/scale.ts';
import { ClusterFixture, type ClusterNode, whenServing } from './cluster-fixture.ts';
import { type FakeWorker, leasesOf } from './fake-worker.ts';
import { DEPTH, LEAVES, makeProofs } from './fixture.ts';

const [proofs, postgres] = await Promise.all([makeProofs(), startTestPostgres()]);
after(() => Promise.all([proofs.close(), postgres.stop()]));

const TREE = { leaves: LEAVES.map(String), fresh: true };
const TRACE_ID = '4bf92f3577b34da6a3ce929d0e0e4736';
const TRACED = { traceparent: `00-${TRACE_ID}-00f067aa0ba902b7-01`, 'x-request-id': 'order-17' };

async function setUp(t: TestContext) {
  const connectionString = await postgres.createDatabase();
  const store = await openTestStore({ connectionString });
  await publishCircuit(proofs.artifacts, store.artifacts, `merkle-${DEPTH}`);
  const lines: Record<string, unknown>[] = [];
  const logger = pino({ level: 'info' }, { write: (line) => void lines.push(JSON.parse(line)) });
  const gateway = await gatewayOn(store, { artifacts: store.artifacts, logger, 'zkp.merkle_tree_depth': DEPTH });
  const project: typeof store.scheduling.project = async (...args) => {
    assert.ok(!database.isReadOnly, 'the test keeps the outcomes from the database');
    return await store.scheduling.project(...args);
  };
  const database = { isReadOnly: false };
  const scheduling = new Proxy(store.scheduling, {
    get: (target, key) => {
      const value: unknown = key === 'project' ? project : Reflect.get(target, key, target);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
  const cluster = await ClusterFixture.start(proofs, { store: scheduling, logger });
  t.after(async () => {
    await Promise.all([cluster.close(), gateway.close()]);
    await store.close();
    assert.deepEqual(cluster.differences, []);
  });
  const changeLeader = async (): Promise<ClusterNode> => {
    const old = await cluster.leader();
    await cluster.handOver(old);
    return await cluster.leader([old.name]);
  };
  const { url } = gateway;
  const sql = (text: string) => execute(connectionString, text);
  return { cluster, changeLeader, database, lines, sql, url, client: createClient({ url }) };
}

test("a task's timings, cost and trace survive a change of leader, and its log lines have the trace ID", async (t) => {
  const { cluster, changeLeader, database, lines, url, client } = await setUp(t);
  const worker = await cluster.joined(await cluster.leader(), 'w1');
  const id: string = (await submit(url, { ...TREE, leaf_index: 1 }, TRACED)).json.task_id;
  const assignment = await worker.assignment();
  assert.equal(assignment.items[0]?.traceId, TRACE_ID);
  await sleep(120);
  database.isReadOnly = true;
  const reported = { queue: 0, download: 40, load: 30, witness: 20, proof: 10, verification: 0 };
  await worker.completeAll([assignment.lease], proofs.proof, proofs.signals, reported);
  await changeLeader();
  assert.equal((await client.getTask(id)).proving_seconds, undefined);
  database.isReadOnly = false;

  const task = await client.waitForTask(id);
  const { total, ...stages } = task.timings_ms ?? assert.fail();
  assert.deepEqual([stages.download, stages.load, stages.witness, stages.proof], [40, 30, 20, 10]);
  assert.ok(stages.other >= 10);
  assert.equal(
    Object.values(stages).reduce((sum, ms) => sum + ms),
    total,
  );
  assert.equal(total, Date.parse(task.completed_at ?? '') - Date.parse(task.created_at));
  assert.ok(Number(task.proving_seconds) >= 0.1);
  assert.equal(task.proving_seconds, (await client.usage()).proving_seconds);
  assert.deepEqual([task.submission_request_id, task.trace_id], ['order-17', TRACE_ID]);
  const aboutTask = lines.filter((line) => line.task_id === id);
  assert.ok(aboutTask.length >= 3);
  assert.deepEqual(new Set(aboutTask.map((line) => line.trace_id)), new Set([TRACE_ID]));
  const { stdout } = await zkraft(['tasks', 'show', id, '--url', url]);
  assert.match(stdout, new RegExp(`${total} ms: queue \\d+, download 40, load 30, witness 20, proof 10, verification`));
});

test("a worker's figures are bounded by its lease, and a worker without figures has its time under other", async (t) => {
  const { cluster, url, client } = await setUp(t);
  const worker = await cluster.joined(await cluster.leader(), 'w1');
  const hour = 3_600_000;
  const boast = { queue: 0, download: hour, load: 0, witness: 0, proof: hour, verification: 0 };
  for (const [i, reported] of [boast, undefined].entries()) {
    const id: string = (await submit(url, { ...TREE, leaf_index: 1 })).json.task_id;
    const { lease } = await worker.assignment(i);
    await sleep(60);
    await worker.completeAll([lease], proofs.proof, proofs.signals, reported);
    const task = await client.waitForTask(id);
    const { total, download, proof, other } = task.timings_ms ?? assert.fail();
    assert.equal(total, Date.parse(task.completed_at ?? '') - Date.parse(task.created_at));
    assert.equal(download, proof);
    assert.ok(reported ? proof >= 25 : proof === 0 && other >= 50);
    assert.equal('trace_id' in task, false);
  }
});

test('the items of a batch have its trace, a resubmission has its own, and a cancelled task has a cost', async (t) => {
  const { lines, sql, url, client } = await setUp(t);
  const id: string = (await submit(url, { ...TREE, leaf_indices: [0, 1] }, TRACED)).json.task_id;
  await client.cancelTask(id);
  await eventually(async () => assert.equal((await client.getTask(id)).proving_seconds, 0));
  const [first = assert.fail()] = (await client.tasks({ batch_id: id })).tasks;
  const item = await client.getTask(first.task_id);
  assert.deepEqual([item.trace_id, item.proving_seconds, item.timings_ms], [TRACE_ID, 0, undefined]);
  assert.equal(lines.findLast((line) => line.task_id === item.task_id)?.trace_id, TRACE_ID);
  // An item that finished before the upgrade has no cost, so its batch has no total.
  await sql(`SET session_replication_role = replica; UPDATE tasks SET proving_ms = NULL WHERE position = 1`);
  assert.equal((await client.getTask(id)).proving_seconds, undefined);
  const headers = { traceparent: TRACED.traceparent.replace(TRACE_ID, 'ab'.repeat(16)) };
  const response = await fetch(`${url}/api/v1/tasks/${item.task_id}/resubmit`, { method: 'POST', headers });
  const successor = (await response.json()) as { task_id: string };
  assert.equal((await client.getTask(successor.task_id)).trace_id, 'ab'.repeat(16));
  const batch = await client.getTask<Batch>(id);
  assert.deepEqual(
    [batch.trace_id, batch.submission_request_id, batch.proving_seconds],
    [TRACE_ID, 'order-17', undefined],
  );
});

test('the cost of all tasks is the usage, with retries, cancellations and two changes of leader', async (t) => {
  const { cluster, changeLeader, sql, client } = await setUp(t);
  const BATCHES = 10;
  const size = scaled(40, 1_000);
  let attempts = 0;
  async function prove(worker: FakeWorker, assignment: TaskAssignment): Promise<void> {
    const leases = leasesOf(assignment);
    await sleep(10);
    attempts += 1;
    const odd = attempts % 3 === 0 ? leases.pop() : undefined;
    if (leases.length > 0) await worker.completeAll(leases, proofs.proof, proofs.signals);
    if (odd === undefined) return;
    await sleep(10);
    if (attempts % 2 === 0) await client.cancelTask(odd.taskId);
    else await worker.fail(odd, 'storage_unavailable');
  }
  async function connect(leader: ClusterNode): Promise<void> {
    for (const worker of cluster.workers.splice(0)) worker.disconnect();
    for (const id of ['w1', 'w2']) {
      const worker = cluster.worker(leader, id);
      // The reports that are under way at a change of leader fail.
      worker.onAssignment = (assignment) => void prove(worker, assignment).catch(() => undefined);
      await whenServing(() => worker.join(2, 50, scaled(8, 32)));
    }
  }
  const request = { ...TREE, leaf_indices: new Array<number>(size).fill(1) };
  const batches = await Promise.all(Array.from({ length: BATCHES }, () => client.submitMerkleBatch(request)));
  const finished = async (): Promise<number> => Number((await sql('SELECT count(completed_at) AS n FROM tasks'))[0]?.n);
  for (const third of [1, 2, 3]) {
    await connect(third === 1 ? await cluster.leader() : await changeLeader());
    while ((await finished()) < Math.floor((BATCHES * size * third) / 3)) await sleep(30);
  }

  const [seen] = await sql(`SELECT count(*) FILTER (WHERE attempt > 1) > 0 AS retried,
    count(*) FILTER (WHERE status = 'cancelled' AND proving_ms > 0) > 0 AS charged FROM tasks`);
  assert.deepEqual(seen, { retried: true, charged: true });
  let seconds = 0;
  for (const { task_id } of batches) seconds += (await client.getTask<Batch>(task_id)).proving_seconds ?? assert.fail();
  const usage = await client.usage();
  t.diagnostic(`${BATCHES * size} tasks cost ${seconds.toFixed(3)} s, and the usage is ${usage.proving_seconds} s`);
  assert.equal(seconds.toFixed(3), usage.proving_seconds.toFixed(3));
});
