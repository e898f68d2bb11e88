/** The chaos run's pool: one further worker, which must receive all tasks that name its pool and no other. */
import { join } from 'node:path';
import type { Client } from '../../src/client/index.ts';
import { DEPTH, type Network } from '../support/network/network.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { expectationsOf } from './audit.ts';
import { idOf, resultsOf, type Workload } from './chaos-workloads.ts';
import type { Submission } from './task-load.ts';

const POOL = 'chaos';

/** Starts the pool's worker, which the audit stops. Call it before the first fault. */
export async function poolWorkload(
  network: Network,
  admin: Client,
  client: Client,
  random: SeededRandom,
): Promise<Workload> {
  const { token } = await admin.createInvitation({ pool: POOL, pool_only: true });
  const flags = ['--worker-concurrency', '1', '--metrics-port', '0', '--json'];
  const env = { ZKRAFT_WORKER_TOKEN: token, ZKRAFT_DATA_DIR: join(network.dir, 'pooled') };
  const worker = network.startCli('pooled', ['worker', ...flags], env);
  await worker.untilReady();
  const tree = { leaves: [1n + random.bigintBelow(1n << 250n)], depth: DEPTH };
  const submissions: Submission[] = [];
  const step = async (): Promise<void> => {
    const items = [0, 1].map(() => ({ leaf_index: 0, external_hash: random.bigintBelow(1n << 250n) }));
    const results = await resultsOf(client, (await client.submitMerkleBatch({ ...tree, items, pool: POOL })).task_id);
    submissions.push(...items.map((item, i) => ({ taskIds: idOf(results[i]), request: { ...tree, ...item } })));
  };
  const audit = async () => {
    const pooled = (await admin.workers()).workers.filter(({ pool }) => pool === POOL).map(({ worker_id: id }) => id);
    const misplaced = await network.query<{ task_id: string; worker_id: string }>(
      `SELECT task_id, task_history.worker_id FROM task_history JOIN tasks ON id = task_id
       WHERE kind = 'assigned' AND (pool IS NOT NULL) <> (task_history.worker_id = ANY($1))`,
      [pooled],
    );
    await worker.stop();
    return {
      counts: { 'tasks of the pool': submissions.length },
      expectations: await expectationsOf(submissions),
      violations: misplaced.map((row) => `task ${row.task_id} was assigned to ${row.worker_id}, against its pool`),
    };
  };
  return { name: 'pools', pauseMs: 2_000, step, audit };
}
