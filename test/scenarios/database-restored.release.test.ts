/**
 * Replaces PostgreSQL's data with an earlier copy while the coordinators keep running. Tasks that are unfinished in the
 * copy must complete again. Tasks that the copy lacks are lost, but can be resubmitted.
 */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { describe, it } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { COORDINATORS, copyData } from '../support/network/components.ts';
import type { Network } from '../support/network/network.ts';
import { DEPTH, withNetwork } from '../support/network/network.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { verifyProofs } from './audit.ts';
import { holdProofs, releaseProofs, request, until } from './probes.ts';
import { makeRequests, type Request, type Submission, submitRequest } from './task-load.ts';

const TASK_LIMIT_MS = 60_000;

describe('database restored from an earlier copy', () => {
  it("after a database restore, the backup's completed tasks are unchanged, its unfinished tasks complete, and tasks submitted after the backup are not found", async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const observed = await withNetwork({ report }, (network) => restore(network, report));
    assert.ok(observed.openInBackup >= 1, 'the backup must contain unfinished tasks');
    assert.ok(observed.lastStatuses.every((status) => status === 'completed'));
    assert.deepEqual(
      observed.keptRows,
      observed.keptRowsBefore,
      'tasks that were completed in the backup must not change',
    );
    assert.deepEqual(observed.lostStatuses, [404, 404]);
    assert.deepEqual(observed.proofs, { verified: observed.submittedCount, violations: [] });
    assert.match(observed.logs, /the database is behind the Raft log/);
    assert.deepEqual(observed.states.violations, []);
    assert.deepEqual(observed.loggedErrors, []);
  });
});

async function restore(network: Network, report: (line: string) => void) {
  const client = createClient({ url: network.gatewayUrl, retry: { retriesMax: 100, initialMs: 100, capMs: 1_000 } });
  const requests = makeRequests(new SeededRandom(2), 12, [DEPTH]);
  const [kept, open, lost, later] = [
    requests.slice(0, 3),
    requests.slice(3, 8),
    requests.slice(8, 10),
    requests.slice(10),
  ];
  const keptTasks = await submitted(client, kept);
  await completed(client, keptTasks);
  const keptRowsBefore = await rowsOf(network, keptTasks);
  const unfinishedTasks = await submitted(client, open);
  await holdProofs(network);
  const data = network.postgres.dataDir;
  const backup = `${data}.backup`;
  await network.postgres.stop();
  copyData(data, backup);
  await network.postgres.start();
  releaseProofs(network);
  await completed(client, unfinishedTasks);
  const lostTasks = await submitted(client, lost);
  await completed(client, lostTasks);
  report(`${keptTasks.length + unfinishedTasks.length + lostTasks.length} tasks completed; restoring the backup`);

  await network.postgres.stop();
  rmSync(data, { recursive: true });
  copyData(backup, data);
  await network.postgres.start();
  const backMs = performance.now();
  const openInBackup = await network.unfinishedTasks();
  await until(
    'the tasks that are unfinished in the backup complete again',
    async () => (await network.unfinishedTasks()) === 0,
  );
  report(
    `${openInBackup} tasks were unfinished in the backup and completed again after ${Math.round(performance.now() - backMs)} ms`,
  );
  const again = await Promise.all([...keptTasks, ...unfinishedTasks].map(({ taskId }) => client.getTask(taskId)));
  const keptRows = await rowsOf(network, keptTasks);
  const lostStatuses = await Promise.all(
    lostTasks.map(async ({ taskId }) => (await request(`${network.gatewayUrl}/api/v1/tasks/${taskId}`)).status),
  );
  const resubmitted = [...(await submitted(client, lost)), ...(await submitted(client, later))];
  await completed(client, resubmitted);
  const submissions = [...keptTasks, ...unfinishedTasks, ...resubmitted];
  return {
    openInBackup,
    lastStatuses: again.map(({ status }) => status),
    keptRowsBefore,
    keptRows,
    lostStatuses,
    proofs: await verifyProofs(network.gatewayUrl, submissions),
    submittedCount: submissions.length,
    logs: COORDINATORS.map((name) => network.log(name)).join(''),
  };
}

interface Submitted extends Submission {
  readonly taskId: string;
}

async function submitted(client: Client, requests: readonly Request[]): Promise<Submitted[]> {
  const all: Submitted[] = [];
  for (const taskRequest of requests) {
    const { task_id: taskId } = await submitRequest(client, taskRequest);
    all.push({ request: taskRequest, taskId, taskIds: new Set([taskId]) });
  }
  return all;
}

async function completed(client: Client, tasks: readonly Submitted[]): Promise<void> {
  for (const { taskId } of tasks) {
    const { status, error } = await client.waitForTask(taskId, { timeoutMs: TASK_LIMIT_MS });
    assert.equal(status, 'completed', error);
  }
}

const rowsOf = (network: Network, tasks: readonly Submitted[]): Promise<object[]> =>
  network.query('SELECT tasks::text FROM tasks WHERE id = ANY($1::uuid[]) ORDER BY id', [
    tasks.map(({ taskId }) => taskId),
  ]);
