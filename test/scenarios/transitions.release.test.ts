/**
 * Proves every change of a stored tree through a cluster, and kills the leader and a worker on the way. Then applies
 * the chains to the reference contract.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { auditDatabase } from './audit.ts';
import { holdProofs, killLeaderAndWorker, until, untilLeader } from './probes.ts';
import { auditTransitions, TransitionLoad } from './transition-load.ts';

/** The smallest depth that holds the leaves of the full size. */
const DEPTH = 14;
const CIRCUITS = ['merkle-append-14-64', 'merkle-append-14-8', 'merkle-update-14-2'];
/** The kills follow the last append of the first half, which must be a large one. */
const ROUNDS = scaled(6, 14);
/** Each round is one append and one update, of these sizes. */
const APPENDS = [1, 7, 1_500, 63, 2, 640, 3_001, 129, 5, 977, 64, 2_222, 3, 1_386].slice(0, ROUNDS);
const UPDATES = [1, 2, 9, 4, 1, 16, 7, 12, 3, 10, 6, 15, 2, 12].slice(0, ROUNDS);
const TIMEOUT_MS = 30 * 60_000;

const sum = (counts: readonly number[]): number => counts.reduce((total, count) => total + count, 0);

it(`the contract accepts the proofs of ${sum(APPENDS)} appends and ${sum(UPDATES)} updates and removals although a worker and the leader are killed`, async (t) => {
  const report = (line: string): void => t.diagnostic(line);
  const options = {
    report,
    depths: [],
    circuits: CIRCUITS,
    // A paused worker must not reconnect, which it does if a heartbeat takes longer than the heartbeat interval.
    coordinators: RELAXED_TIMEOUTS,
    workers: { 'zkp-backend': 'wasm' },
  } as const;
  const { record, retried, states, loggedErrors } = await withNetwork(options, async (network) => {
    const client = createClient({ url: network.gatewayUrl, retry: { retriesMax: 20, capMs: 1_000 } });
    const random = new SeededRandom(SEED);
    const load = await TransitionLoad.create(client, random, DEPTH);
    await untilLeader(network);
    for (const [round, count] of APPENDS.entries()) {
      await load.append(count);
      if (round === APPENDS.length / 2 - 1) {
        const unfinished = await network.unfinishedTasks();
        const isHalfDone = async () => (await network.unfinishedTasks()) <= unfinished / 2;
        await until('half of the submitted links are proved', isHalfDone, TIMEOUT_MS, 500);
        await holdProofs(network);
        await killLeaderAndWorker(network);
      }
      await load.update(UPDATES[round] as number);
    }
    const record = await load.collect(TIMEOUT_MS);
    const accepted = record.links.map(({ task_id: taskId }) => ({ taskIds: new Set([taskId]) }));
    assert.deepEqual(await auditDatabase(network, accepted), []);
    assert.deepEqual(await network.query('SELECT version FROM tree_versions WHERE needs_proof'), []);
    return { record, retried: (await network.query('SELECT FROM tasks WHERE attempt > 1')).length };
  });
  assert.deepEqual([...states.violations, ...loggedErrors], []);
  assert.ok(retried > 0, 'the kills interrupted no link');
  assert.deepEqual(Object.keys(record.verifiers).sort(), CIRCUITS.toSorted());
  const gas = await auditTransitions(record);
  report(`${record.links.length} links, ${retried} of them retried, ${gas} gas`);
});
