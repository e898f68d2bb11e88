/** Tests `zkraft admin tasks` and `zkraft admin workers` against a running `zkraft dev` instance, while proofs are in progress. */

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { type DevProcess, startDev, zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';

const DEPTH = 8;
const leaves = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'examples/leaves.json'), 'utf8')) as string[];

interface HistoryEvent {
  readonly kind: string;
  readonly attempt: number;
  readonly worker_id: string | null;
  readonly code: string | null;
  readonly message: string | null;
  readonly request_id: string;
}

describe('task and worker administration', () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'zkraft-control-'));
  const log = join(dataDir, 'dev.log');
  let network: DevProcess;
  let client: ReturnType<typeof createClient>;

  before(async () => {
    const logging = ['--logging-level', 'debug', '--logging-format', 'json', '--logging-output', log];
    // Use the slow backend, so that commands arrive while a proof is in progress.
    const slow = ['--zkp-backend', 'snarkjs'];
    const flags = [...slow, '--worker-concurrency', '1', '--worker-id', 'worker-1', ...logging];
    network = await startDev(dataDir, flags, [DEPTH]);
    client = createClient({ url: network.gatewayUrl });
  });
  after(async () => {
    await network?.stop();
    rmSync(dataDir, { recursive: true, force: true });
  });

  const workerHealth = async () =>
    (await (await fetch(`${network.ready.worker_url}/health`)).json()) as { running: number; connected: boolean };
  const submit = async (leafIndex: number): Promise<string> =>
    (await client.submitMerkleTask({ leaves, leaf_index: leafIndex, depth: DEPTH })).task_id;
  const tasks = async (...args: string[]) =>
    zkraft(['admin', 'tasks', ...args, '--json'], {
      DATABASE_URL: network.ready.database_url,
      ZKRAFT_ENCRYPTION_KEY_FILE: join(dataDir, 'encryption.key'),
    });
  const workers = async (...args: string[]) =>
    zkraft(['admin', 'workers', ...args, '--url', network.gatewayUrl, '--json']);
  const logged = (): Record<string, unknown>[] =>
    readFileSync(log, 'utf8')
      .split('\n')
      .filter((line) => line.startsWith('{'))
      .map((line) => JSON.parse(line) as Record<string, unknown>);

  it('cancelling a running task aborts the proof, frees the worker and is recorded in the event history', async () => {
    const { task_id: taskId, request_id: requestId } = await client.submitMerkleTask({
      leaves,
      leaf_index: 1,
      depth: DEPTH,
    });
    await until(async () => (await workerHealth()).running === 1);
    // Wait until the worker has downloaded the circuit and started proving.
    await until(async () =>
      logged().some((line) => line.msg === 'generating a proof' && line.request_id === requestId),
    );
    await client.cancelTask(taskId);
    await until(async () => (await workerHealth()).running === 0);
    assert.ok(
      !logged().some((line) => line.msg === 'proof generated' && line.request_id === requestId),
      'the proof must be aborted',
    );
    const task = await client.waitForTask(taskId);
    assert.deepEqual([task.status, task.code, task.proof], ['cancelled', 'task_cancelled', undefined]);
    await assert.rejects(client.cancelTask(taskId), { code: 'task_ended' });

    const result = await tasks('show', taskId);
    assert.equal(result.code, 0, result.stdout + result.stderr);
    const { events, task: row } = result.json() as { events: HistoryEvent[]; task: Record<string, unknown> };
    // Ignore the `started` event, which may be missing. The worker delays its start report, so the task can be
    // cancelled before the report arrives.
    const transitions = events.filter(({ kind }) => kind !== 'started');
    assert.deepEqual(
      transitions.map(({ kind, attempt, worker_id }) => [kind, attempt, worker_id]),
      [
        ['assigned', 1, 'worker-1'],
        ['cancelled', 1, 'worker-1'],
      ],
    );
    for (const event of events) assert.equal(event.request_id, requestId);
    assert.match(events.at(-1)?.message ?? '', /at the request of anonymous/);
    assert.equal(row.cancel_requested_by, 'anonymous');
    const entries = logged().filter((line) => line.request_id === requestId || line.task_id === taskId);
    for (const msg of [
      'task submitted',
      'task leased',
      'generating a proof',
      'cancellation requested',
      'task cancelled',
    ]) {
      assert.ok(
        entries.some((line) => line.msg === msg),
        `the log has no "${msg}" for request ${requestId}`,
      );
    }
  });

  it('zkraft admin tasks requeue resubmits a cancelled task as a new task', async () => {
    const listed = await tasks('ls', '--status', 'cancelled');
    const [cancelled] = (listed.json() as { tasks: { task_id: string; owner: string }[] }).tasks;
    assert.ok(cancelled);
    assert.equal(cancelled.owner, 'anonymous');
    const again = await tasks('requeue', cancelled.task_id);
    assert.equal(again.code, 0, again.stdout + again.stderr);
    const { task } = again.json() as { task: { task_id: string } };
    assert.notEqual(task.task_id, cancelled.task_id);
    const done = await client.waitForTask(task.task_id);
    assert.deepEqual([done.status, done.resubmitted_from], ['completed', cancelled.task_id]);
    const twice = await tasks('requeue', task.task_id);
    assert.equal(twice.code, 2);
    assert.match(twice.stdout, /task_not_failed/);
    const late = await tasks('cancel', task.task_id);
    assert.equal(late.code, 1);
    assert.match(late.stdout, /task_ended/);
    const humanReadable = await zkraft(['admin', 'tasks', 'show', task.task_id], {
      DATABASE_URL: network.ready.database_url,
    });
    assert.match(humanReadable.stdout, /submitted .*by anonymous, request cli-/);
    assert.match(humanReadable.stdout, /completed +1 +worker-1/);
  });

  it('zkraft admin tasks prune rejects --days 0 and keeps recent tasks', async () => {
    const wrong = await tasks('prune', '--days', '0');
    assert.deepEqual([wrong.code, /--days must be from 1 to 36500, got 0/.test(wrong.stdout)], [2, true]);
    const pruned = await tasks('prune', '--days', '1');
    assert.equal(pruned.code, 0, pruned.stdout + pruned.stderr);
    assert.equal(pruned.json().tasks, 0);
  });

  it('zkraft admin tasks cancel accepts a batch ID and cancels the batch', async () => {
    const leafIndices = Array.from({ length: 8 }, (_, i) => 4 + i);
    const { task_id: taskId } = await client.submitMerkleBatch({ leaves, leaf_indices: leafIndices, depth: DEPTH });
    const cancelled = await tasks('cancel', taskId);
    assert.equal(cancelled.code, 0, cancelled.stdout + cancelled.stderr);
    const { batch } = cancelled.json() as { batch: { batch_id: string; size: number } };
    assert.deepEqual([batch.batch_id, batch.size], [taskId, 8]);
    assert.equal((await client.waitForTask(taskId)).status, 'cancelled');
    assert.match((await tasks('cancel', taskId)).stdout, /task_ended.*batch/s);
  });

  it('a drained worker receives no tasks until it is released', async () => {
    const drained = await workers('drain', 'worker-1');
    assert.equal(drained.code, 0, drained.stdout + drained.stderr);
    const id = await submit(2);
    // Wait longer than a heartbeat interval, to show that a heartbeat does not clear the drained state.
    await sleep(6_000);
    assert.equal((await client.getTask(id)).status, 'pending');
    const listed = (await workers('ls')).json() as { workers: { worker_id: string; state: string }[] };
    assert.deepEqual(
      listed.workers.map((worker) => [worker.worker_id, worker.state]),
      [['worker-1', 'drained']],
    );
    assert.equal((await workers('release', 'worker-1')).code, 0);
    assert.equal((await client.waitForTask(id)).status, 'completed');
  });

  it('a quarantined worker loses its leases and is disconnected until it is released', async () => {
    // Submit enough tasks that the worker is still busy when the quarantine command takes effect.
    const ids = await Promise.all([3, 4, 5, 6, 7].map(submit));
    await until(async () => (await workerHealth()).running === 1);
    assert.equal((await workers('quarantine', 'worker-1')).code, 0);
    await until(async () => !(await workerHealth()).connected);
    const result = await workers('show', 'worker-1');
    assert.match(result.stdout, /"quarantined": true/);
    const statuses = async () => (await Promise.all(ids.map((id) => client.getTask(id)))).map(({ status }) => status);
    const before = await statuses();
    assert.ok(before.includes('pending') && !before.includes('in_progress'), `${before}`);
    await sleep(2_000);
    assert.deepEqual(await statuses(), before, 'no task may progress during the quarantine');
    assert.equal((await workers('release', 'worker-1')).code, 0);
    await until(async () => (await workerHealth()).connected);
    for (const id of ids) assert.equal((await client.waitForTask(id)).status, 'completed');
    assert.equal((await workers('show', 'unknown-worker')).code, 2);
  });
});
