import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { readyFromStart, type Store, type TaskEvent } from '../../src/store/index.ts';
import type { Fault } from '../../src/tasks/index.ts';
import { auditRows, execute } from '../support/postgres.ts';
import { assigned, completed, failed, pending, sampleTask } from '../support/store-samples.ts';
import { databasePerTest, eventually } from './support.ts';

const CLUSTER = { clusterId: 'b0a9c1de-0000-4000-8000-000000000001', generation: 1 };
const failuresOf = (...faults: Fault[]) => ({
  excused: 0,
  recent: faults.map((fault) => ({ workerId: 'w1', fault, code: 'internal' })),
});

describe('task cancellation, resubmission and history', () => {
  let connectionString: string;
  let store: Store;
  let cursor = 0;

  databasePerTest(async (database) => {
    ({ url: connectionString, store } = database);
    await store.scheduling.claimCluster(CLUSTER.clusterId);
    cursor = 0;
  });

  const insert = async (seed: string, fresh = false) => (await store.tasks.insert(sampleTask(seed, { fresh }))).task.id;
  const project = async (row: ReturnType<typeof failed>, history: readonly TaskEvent[] = []) => {
    assert.equal(await store.scheduling.project(CLUSTER, cursor, row.fenceIndex, [row], history), true);
    cursor = row.fenceIndex;
  };

  test('concurrent cancellations of a task store one request, send one notification and remove the task from the ready queue', async () => {
    const id = await insert('cancel');
    let notifications = 0;
    const stop = store.scheduling.onCancelRequested(() => {
      notifications += 1;
    });
    // Wait for the initial call that the store makes to each subscriber when the store's LISTEN connection opens.
    await eventually(() => assert.equal(notifications, 1));
    const before = notifications;
    const requested = await Promise.all(
      Array.from({ length: 12 }, (_, i) => store.tasks.requestCancel('alice', id, `r-${i}`)),
    );
    assert.equal(requested.filter((result) => result?.outcome === 'requested').length, 1);
    assert.equal(requested.filter((result) => result?.outcome === 'already_requested').length, 11);
    await eventually(() => assert.equal(notifications, before + 1));
    stop();
    const [request] = await store.scheduling.cancelRequests({}, 10);
    assert.deepEqual([request?.taskId, request?.by, request?.attempt], [id, 'alice', 0]);
    assert.match(request?.cancelRequestId ?? '', /^r-\d+$/);
    assert.deepEqual(await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10), []);
  });

  test('cancelRequests pages by task ID for each owner and omits finished tasks', async () => {
    const ids = [];
    for (let i = 0; i < 7; i++) ids.push(await insert(`page-${i}`));
    for (const id of ids) await store.tasks.requestCancel('alice', id, 'r');
    const seen: string[] = [];
    for (let after = {}; ; after = { alice: seen.at(-1) }) {
      const page = await store.scheduling.cancelRequests(after, 3);
      seen.push(...page.map(({ taskId }) => taskId));
      if (page.length < 3) break;
    }
    assert.deepEqual(seen, ids.toSorted());
    await project({ ...failed(ids[0] as string, 1), status: 'cancelled' });
    assert.equal((await store.scheduling.cancelRequests({}, 10)).length, 6);
    const other = (await store.tasks.insert(sampleTask('other', { owner: 'bob' }))).task.id;
    await store.tasks.requestCancel('bob', other, 'r');
    const owners = (await store.scheduling.cancelRequests({}, 2)).map(({ owner }) => owner);
    assert.deepEqual(owners, ['alice', 'alice', 'bob']);
  });

  test('every task that has not started says why it waits', async () => {
    const id = await insert('waiting');
    await execute(
      connectionString,
      `SET session_replication_role = replica; -- The version needs no files.
       INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, cost)
       SELECT circuit_digest, '', 'c', '{"circuitId":"c"}', '{"keyBytes":2097152,"proofBytes":1048576}' FROM tasks`,
    );
    const reason = async () => (await store.tasks.find('alice', id))?.waiting_reason ?? '';
    await store.scheduling.publishCapacity(CLUSTER.clusterId, {}, []);
    assert.match(await reason(), /no coordinator/);
    const status = {
      leader: 'c1',
      term: 1,
      members: [],
      workers: [],
      worker_count: 0,
      ended_count: 0,
      steady_ms: 0,
      symptoms: {},
      backend_problems: [],
    };
    await store.scheduling.leaderStatus.publishStatus(CLUSTER.clusterId, status);
    assert.match(await reason(), /no worker/);
    await store.scheduling.publishCapacity(CLUSTER.clusterId, { merkle: 2 ** 20 }, []);
    assert.match(await reason(), /needs 3 MiB of memory, but the largest worker offers 1 MiB; add a larger worker/);
    await store.scheduling.publishCapacity(CLUSTER.clusterId, { merkle: 2 ** 40 }, []);
    assert.match(await reason(), /queued for a free slot/);
    await project(pending(id, 1, { errorCode: 'prover_crashed', notBeforeMs: Date.now() + 60_000 }));
    assert.match(await reason(), /prover_crashed; the task is retried after a delay/);
    await project(pending(id, 2, { errorCode: 'internal', notBeforeMs: 1, failures: failuresOf('worker') }));
    assert.match(await reason(), /internal; the retry is queued/);
    await project(pending(id, 3, { errorCode: 'preempted', notBeforeMs: 1 }));
    assert.match(await reason(), /preempted/);
    await project(pending(id, 4, { errorCode: 'shutting_down', notBeforeMs: 1 }));
    assert.match(await reason(), /a stopping worker returned the task/);
    await project(pending(id, 5, { errorCode: 'invalid_input', notBeforeMs: 1, failures: failuresOf('input') }));
    assert.match(await reason(), /invalid_input.*waits for another worker to confirm it/);
    await project(
      pending(id, 6, { errorCode: 'disk_full', errorMessage: 'the amounts', notBeforeMs: 1, failures: failuresOf() }),
    );
    assert.match(await reason(), /disk_full.*: the amounts/);
    await project(pending(id, 7, { errorCode: 'artifact_corrupt', errorMessage: 'the remedy', notBeforeMs: 1 }));
    assert.match(await reason(), /artifact_corrupt.*: the remedy/);
    await execute(connectionString, "UPDATE cluster_status SET updated_at = now() - interval '1 minute'");
    assert.match(await reason(), /no coordinator/);
    await project(assigned(id, 8));
    assert.equal(await reason(), '');
    const row = (await store.tasks.find('alice', id)) ?? assert.fail();
    const workerId = row.worker_id ?? '';
    for (const [downloadedBytes, expected] of [
      [1024, `worker ${workerId} is downloading the circuit (1 KiB of 4 KiB)`],
      [4096, `worker ${workerId} is loading the circuit (4 KiB)`],
    ] as const) {
      const preparations = { [`${workerId}/${row.circuit_digest}`]: { workerId, downloadedBytes, totalBytes: 4096 } };
      const leader = { role: 'coordinator', name: 'c1', certificates: [], isLeader: true, preparations } as const;
      await store.scheduling.leaderStatus.report(leader, CLUSTER.clusterId);
      assert.equal(await reason(), expected);
    }
  });

  test('readyTasks can omit the tasks whose fault awaits confirmation', async () => {
    const ids = [await insert('new')];
    for (const fault of ['infrastructure', 'input', 'circuit', 'unknown'] as const) {
      const id = await insert(fault);
      await project(pending(id, ids.push(id), { notBeforeMs: 1, failures: failuresOf('worker', fault) }));
    }
    for (const exceptUnconfirmed of [false, true]) {
      const ready = await store.scheduling.readyTasks(readyFromStart({ owner: 'alice' }), 10, { exceptUnconfirmed });
      assert.deepEqual(new Set(ready.map(({ id }) => id)), new Set(exceptUnconfirmed ? ids.slice(0, 2) : ids));
    }
  });

  test('repeated preemption adds to the usage and the cost, but not to the history [mutant:preemptions-kept]', async () => {
    const taskId = await insert('preempted');
    const common = { taskId, atMs: 0, attempt: 1, workerId: 'w1', code: null, message: null, requestId: 'r' };
    for (const index of [2, 4, 6]) {
      const row = pending(taskId, index, { attempt: 0, errorCode: 'preempted', provingMs: 1_000 });
      const events = ['assigned', 'preempted'].map((kind, i) => ({ ...common, kind, logIndex: index - 1 + i }));
      // The second write repeats the first, as after a lost response.
      for (let i = 0; i < 2; i++) await project(row, events);
    }
    const events = await execute(connectionString, 'SELECT log_index::int FROM task_events ORDER BY log_index');
    assert.deepEqual(events, [{ log_index: 5 }, { log_index: 6 }]);
    const usage = await execute(connectionString, 'SELECT failed::int, proving_ms::int FROM owner_usage');
    assert.deepEqual(usage, [{ failed: 0, proving_ms: 3_000 }]);
    assert.equal((await store.tasks.find('alice', taskId))?.proving_seconds, undefined);
    for (let i = 0; i < 2; i++) await project(completed(taskId, 8, { provingMs: 500 }));
    assert.equal((await store.tasks.find('alice', taskId))?.proving_seconds, 3.5);
  });

  test("requestCancel has no effect on a finished task or on another owner's task", async () => {
    const id = await insert('ended');
    assert.equal(await store.tasks.requestCancel('mallory', id, 'r'), undefined);
    assert.equal(await store.tasks.requestCancel('alice', 'no uuid', 'r'), undefined);
    await project(completed(id, 1));
    const late = await store.tasks.requestCancel('alice', id, 'r');
    assert.deepEqual([late?.outcome, late?.task.status], ['finished', 'completed']);
    assert.equal((await store.tasks.find('alice', id))?.cancel_requested_at, null);
  });

  test('when requestCancel races with completion, it returns "requested" if it stored the request and "finished" otherwise', async () => {
    for (let i = 1; i <= 20; i++) {
      const id = await insert(`race-${i}`);
      const [result] = await Promise.all([store.tasks.requestCancel('alice', id, 'r'), project(completed(id, i))]);
      const row = await store.tasks.find('alice', id);
      assert.equal(row?.status, 'completed');
      assert.equal(result?.outcome, row?.cancel_requested_at === null ? 'finished' : 'requested');
    }
  });

  test('concurrent resubmissions of a failed task create one new task with the same payload and input', async () => {
    for (const fresh of [false, true]) {
      const id = await insert(`again-${fresh}`, fresh);
      assert.equal((await store.tasks.resubmit('alice', id, 'r'))?.outcome, 'rejected');
      await project(failed(id, cursor + 1));
      const results = await Promise.all(
        Array.from({ length: 10 }, (_, i) => store.tasks.resubmit('alice', id, `r-${i}`)),
      );
      const created = results.filter((result) => result?.outcome === 'created');
      assert.equal(created.length, 1);
      const again = created[0]?.task;
      assert.ok(again);
      for (const result of results) assert.equal(result?.task.id, again.id);
      const earlier = await store.tasks.find('alice', id);
      const copy = await store.tasks.find('alice', again.id);
      for (const field of ['payload', 'input', 'circuit_digest', 'priority'] as const) {
        assert.deepEqual(copy?.[field], earlier?.[field]);
      }
      assert.deepEqual([again.status, again.attempt, again.resubmitted_from], ['pending', 0, id]);
      assert.equal(earlier?.status, 'failed');
      assert.deepEqual((await store.tasks.taskHistory(id))?.task.resubmitted_as, [again.id]);
      // If the replacement also fails, the original ID resubmits the replacement.
      await project(failed(again.id, cursor + 1));
      const third = await store.tasks.resubmit('alice', id, 'r');
      assert.deepEqual([third?.outcome, third?.task.resubmitted_from], ['created', again.id]);
    }
  });

  test('a failed admission check prevents a resubmission, but does not affect requests that would create no task', async () => {
    const id = await insert('admission');
    const full = { admit: () => Promise.reject(new Error('the queue is full')) };
    assert.equal((await store.tasks.resubmit('alice', id, 'r', full))?.outcome, 'rejected');
    await project(failed(id, cursor + 1));
    assert.equal(await store.tasks.resubmit('bob', id, 'r', full), undefined);
    await assert.rejects(store.tasks.resubmit('alice', id, 'r', full), /the queue is full/);
    assert.equal((await store.tasks.resubmit('alice', id, 'r'))?.outcome, 'created');
    assert.equal((await store.tasks.resubmit('alice', id, 'r', full))?.outcome, 'duplicate');
  });

  test("countPendingOf counts one owner's pending tasks", async () => {
    const ids = await Promise.all(['a', 'b', 'c', 'd'].map((seed) => insert(`count-${seed}`)));
    await store.tasks.insert(sampleTask('count-other', { owner: 'bob' }));
    await project(completed(ids[0] as string, 1));
    assert.equal(await store.tasks.countPendingOf('alice'), 3);
    assert.equal(await store.tasks.countPendingOf('nobody'), 0);
  });

  test('a submission identical to a task that is being cancelled is rejected, unless it has an idempotency key', async () => {
    const first = await insert('regret');
    await store.tasks.requestCancel('alice', first, 'r');
    const pending = { code: 'cancellation_pending', retryable: true };
    await assert.rejects(store.tasks.insert(sampleTask('regret')), pending);
    const second = await store.tasks.insert(sampleTask('regret', { idempotencyKey: 'new key' }));
    assert.deepEqual([second.created, second.task.status], [true, 'pending']);
  });

  test('a duplicate submission returns the existing task if that task completed despite a cancellation request', async () => {
    const id = await insert('too late');
    await store.tasks.requestCancel('alice', id, 'r');
    await project(completed(id, 1));
    const again = await store.tasks.insert(sampleTask('too late'));
    assert.deepEqual([again.created, again.task.id, again.task.status], [false, id, 'completed']);
  });

  test('findSameTask finds a task by content hash, unless the request is fresh or keyed, or the task is being cancelled', async () => {
    assert.equal(await store.tasks.findSameTask(sampleTask('same')), undefined);
    const { task } = await store.tasks.insert(sampleTask('same'));
    assert.equal((await store.tasks.findSameTask(sampleTask('same')))?.id, task.id);
    for (const options of [{ fresh: true }, { idempotencyKey: 'same key' }])
      assert.equal(await store.tasks.findSameTask(sampleTask('same', options)), undefined);
    await store.tasks.requestCancel('alice', task.id, 'r');
    assert.equal(await store.tasks.findSameTask(sampleTask('same')), undefined);
  });

  test('a resubmission is audited as task.submit with the original task ID', async () => {
    const id = await insert('noted');
    await project(failed(id, 1));
    const again = await store.tasks.resubmit('alice', id, 'request-7', { keyId: 'key-1' });
    const [row] = await auditRows(connectionString, { target: again?.task.id ?? '' });
    assert.deepEqual([row?.actor, row?.action, row?.requestId], ['alice', 'task.submit', 'request-7']);
    assert.deepEqual([row?.detail.resubmitted_from, row?.detail.key_id], [id, 'key-1']);
  });

  test('resubmit returns the existing task if an identical one has been submitted since the original ended', async () => {
    const id = await insert('equal');
    await project({ ...failed(id, 1), status: 'cancelled' });
    const second = await store.tasks.insert(sampleTask('equal'));
    assert.equal(second.created, true);
    const result = await store.tasks.resubmit('alice', id, 'r');
    assert.deepEqual([result?.outcome, result?.task.id], ['duplicate', second.task.id]);
  });

  test('repeating the submission of a failed or cancelled task creates a new task, unless the request reuses the idempotency key', async () => {
    for (const status of ['failed', 'cancelled'] as const) {
      const seed = `second-${status}`;
      const first = (await store.tasks.insert(sampleTask(seed, { idempotencyKey: seed }))).task.id;
      await project({ ...failed(first, cursor + 1), status });
      const keyed = await store.tasks.insert(sampleTask(seed, { idempotencyKey: seed }));
      assert.deepEqual([keyed.created, keyed.task.id, keyed.task.status], [false, first, status]);
      const second = await store.tasks.insert(sampleTask(seed));
      assert.equal(second.created, true);
      const row = await store.tasks.find('alice', second.task.id);
      assert.deepEqual([row?.status, row?.resubmitted_from], ['pending', null]);
      assert.equal((await store.tasks.insert(sampleTask(seed))).task.id, second.task.id);
    }
  });

  test('store.project stores a repeated task event only once, and stores no events if the caller passes an outdated starting log index', async () => {
    const id = await insert('history');
    const event = (logIndex: number, kind: string): TaskEvent => ({
      taskId: id,
      logIndex,
      kind,
      atMs: 1_700_000_000_000 + logIndex,
      attempt: 1,
      workerId: 'worker-1',
      code: kind === 'failed' ? 'internal' : null,
      message: kind === 'failed' ? 'why' : null,
      requestId: 'request-history',
    });
    await project(assigned(id, 3), [event(3, 'assigned')]);
    assert.equal(await store.scheduling.project(CLUSTER, 2, 9, [], [event(9, 'failed')]), false);
    const absent = { ...event(4, 'assigned'), taskId: '00000000-0000-4000-8000-000000000000' };
    await project(failed(id, 5), [event(3, 'assigned'), event(4, 'started'), event(5, 'failed'), absent]);
    const history = await store.tasks.taskHistory(id);
    assert.deepEqual(history?.events, [event(3, 'assigned'), event(4, 'started'), event(5, 'failed')]);
    assert.equal(history?.task.owner, 'alice');
    assert.equal(await store.tasks.taskHistory('00000000-0000-4000-8000-000000000000'), undefined);
  });

  test('an operator can list, filter, cancel and resubmit the tasks of all owners', async () => {
    const ids = [];
    for (let i = 0; i < 5; i++) ids.push(await insert(`list-${i}`));
    const others = (await store.tasks.insert(sampleTask('list-0', { owner: 'bob' }))).task.id;
    const all = (await store.control.listTasks({ limit: 10 })).map((task) => task.id);
    assert.deepEqual(all.toSorted(), [...ids, others].toSorted());
    const first = await store.control.listTasks({ limit: 4 });
    const last = first.at(-1);
    assert.ok(last);
    const rest = await store.control.listTasks({ limit: 4, before: last });
    assert.deepEqual(
      [...first, ...rest].map((task) => task.id),
      all,
    );
    assert.deepEqual(
      (await store.control.listTasks({ limit: 9, owner: 'bob' })).map((task) => task.id),
      [others],
    );
    assert.deepEqual(
      (await store.control.listTasks({ limit: 9, requestId: 'request-list-3' })).map((task) => task.id),
      [ids[3]],
    );
    await project(failed(ids[2] as string, 1));
    assert.deepEqual(
      (await store.control.listTasks({ limit: 9, status: 'failed' })).map((task) => task.id),
      [ids[2]],
    );
    await assert.rejects(store.control.listTasks({ limit: 0 }), { code: 'invalid_request' });
    const requested = await store.control.requestCancel({
      id: others,
      owner: undefined,
      by: 'operator ann',
      requestId: 'r',
    });
    assert.deepEqual([requested?.outcome, requested?.task.cancel_requested_by], ['requested', 'operator ann']);
    const outcomes = [];
    const by = { by: 'operator ann', requestId: 'r' };
    for await (const step of store.successors.requeue({ taskId: ids[2] as string }, by))
      outcomes.push(...step.map(({ outcome }) => outcome));
    assert.deepEqual(outcomes, ['created']);
  });
});
