/** Restarts PostgreSQL with another cluster's data, and later with the original data. */

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { renameSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { startPrivatePostgres } from '../../src/dev/postgres/index.ts';
import { migrate, openStore } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { COORDINATORS, copyData } from '../support/network/components.ts';
import type { Health, Network } from '../support/network/network.ts';
import { DEPTH, withNetwork } from '../support/network/network.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { assigned, sampleTask } from '../support/store-samples.ts';
import { auditScenario } from './audit.ts';
import { holdProofs, releaseProofs, tableDigests, until, workersWarm } from './probes.ts';
import { makeRequests, TaskLoad } from './task-load.ts';

const TASKS = 24;
const SWAPPED_MS = 4_000;
const LOAD_LIMIT_MS = 300_000;

describe('database replaced with that of another cluster', () => {
  it("the leader writes nothing to another cluster's database, and every task completes once the original database is back", async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const observed = await withNetwork({ report }, (network) => swap(network, report));
    assert.deepEqual(observed.ready, { status: 503, codes: ['foreign_cluster'] });
    assert.deepEqual(observed.foreignAfter, observed.foreignBefore, 'the foreign database was modified');
    // Proofs that the leader accepted before it detected the other cluster's database stay in the leader's outbox (the
    // queue of pending database writes). The leader rejects later proofs with a retryable error, so the workers keep
    // those proofs.
    report(`the outbox held ${observed.rejectingLeader.outbox} entries`);
    assert.match(observed.loggedErrors.join('\n'), /foreign_cluster/);
    assert.ok(
      observed.loggedErrors.every((line) => line.includes('foreign_cluster')),
      observed.loggedErrors.join('\n'),
    );
    assert.deepEqual(observed.audit.violations, []);
    assert.equal(observed.audit.verified, TASKS);
    assert.deepEqual(observed.droppedByWorkers, []);
    assert.deepEqual(observed.states.violations, []);
  });
});

async function swap(network: Network, report: (line: string) => void) {
  const data = network.postgres.dataDir;
  const [ours, theirs] = [`${data}.ours`, `${data}.theirs`];
  await makeForeign(network.dir, theirs);
  const random = new SeededRandom(3);
  const requests = makeRequests(random, TASKS, [DEPTH]);
  const signal = AbortSignal.timeout(LOAD_LIMIT_MS);
  let isSwapped = false;
  // The foreign database has neither the keys nor the tasks, so make the client retry until ours is back.
  const fetchUnlessSwapped: typeof fetch = async (input, init) => {
    const response = isSwapped ? undefined : await fetch(input, init);
    if (response === undefined || isSwapped) throw new Error('the database is swapped');
    return response;
  };
  const load = new TaskLoad({ requests, random, url: network.gatewayUrl, signal, fetch: fetchUnlessSwapped });
  const submitting = load.run();
  submitting.catch(() => {});
  load.releaseUpTo(TASKS / 4);
  await workersWarm(network);
  load.releaseUpTo(TASKS / 2);
  await holdProofs(network);
  isSwapped = true;
  await network.postgres.stop();
  renameSync(data, ours);
  renameSync(theirs, data);
  await network.postgres.start();
  const foreignBefore = await tableDigests(network);
  releaseProofs(network);
  const rejectingLeader = await until('the leader rejects the database', () => rejection(network));
  const ready = await readyOf(rejectingLeader.url);
  await sleep(SWAPPED_MS);
  const foreignAfter = await tableDigests(network);

  await network.postgres.stop();
  renameSync(data, theirs);
  renameSync(ours, data);
  await network.postgres.start();
  isSwapped = false;
  const backMs = performance.now();
  load.releaseUpTo(TASKS);
  await submitting;
  await until('all tasks have finished', async () => (await network.unfinishedTasks()) === 0);
  report(`${TASKS} tasks finished ${Math.round(performance.now() - backMs)} ms after the original database returned`);
  const audit = await auditScenario(network, load.submissions);
  const workerLogs = (['worker-1', 'worker-2'] as const).flatMap((name) => network.log(name).split('\n'));
  const droppedByWorkers = workerLogs.filter((line) => line.includes('foreign_cluster') && /discard/i.test(line));
  return { rejectingLeader, ready, foreignBefore, foreignAfter, audit, droppedByWorkers };
}

/** Creates a PostgreSQL data directory for another cluster, with one pending task and one leased task. */
async function makeForeign(dir: string, data: string): Promise<void> {
  const foreignDir = join(dir, 'foreign');
  const server = await startPrivatePostgres({ dir: foreignDir, durable: false });
  try {
    await migrate(server.connectionString, 'up');
    const store = await openStore({ encryptionKeys, connectionString: server.connectionString });
    const cluster = await store.scheduling.claimCluster(randomUUID());
    await store.tasks.insert(sampleTask('waiting'));
    const { task } = await store.tasks.insert(sampleTask('leased'));
    await store.scheduling.project(cluster, 0, 7, [assigned(task.id, 7)]);
    await store.close();
  } finally {
    await server.stop();
  }
  copyData(join(server.serverDir, 'data'), data);
  await removePrivatePostgres(foreignDir);
}

async function rejection(network: Network): Promise<(Health & { readonly url: string }) | undefined> {
  for (const name of COORDINATORS) {
    const health = await network.healthOf(name);
    if (health?.problems?.some(({ code }) => code === 'foreign_cluster'))
      return { ...health, url: network.coordinatorUrl(name) };
  }
  return undefined;
}

async function readyOf(url: string): Promise<{ status: number; codes: string[] }> {
  const response = await fetch(`${url}/ready`);
  const { problems } = (await response.json()) as { problems: { code: string }[] };
  return { status: response.status, codes: problems.map(({ code }) => code) };
}
