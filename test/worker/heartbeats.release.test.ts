/**
 * Checks that proving does not block the event loop that sends heartbeats. On Linux, the measured delay excludes time
 * spent waiting for a CPU, which reduces the effect of machine load.
 */
import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { after, before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { MerkleTree } from '../../src/prover/index.ts';
import { FakeCoordinator } from '../support/fake-coordinator.ts';
import { latenessText } from '../support/loop-delay.ts';
import { type MerkleKeys, makeMerkleKeys } from '../support/merkle-circuits.ts';
import type { Measured } from '../support/proving-worker-child.ts';
import { assignmentFor } from '../support/worker-fixtures.ts';

const DEPTH = 20;
const THREADS = 2;
const WARM_UP = 10;
const PROOFS = 50;
const P99_MAX_MS = 20;
const INTERVAL_MS = 250;
const LEAVES = Array.from({ length: 100 }, (_, i) => BigInt(i + 1));

describe('heartbeats under full proving load', () => {
  let keys: MerkleKeys;
  let tree: MerkleTree;
  let child: ChildProcess | undefined;
  before(async () => {
    keys = await makeMerkleKeys(DEPTH);
    tree = await MerkleTree.build({ leaves: LEAVES, depth: DEPTH });
  });
  after(async () => {
    child?.kill('SIGKILL');
    await keys.remove();
  });

  // The worker splits a lone proof across its threads, and gives each of several proofs one thread.
  for (const held of [6, 1]) {
    it(`proving with a backlog of ${held} does not block the worker's event loop`, async (t) => {
      const leader = await FakeCoordinator.start();
      leader.heartbeatIntervalMs = INTERVAL_MS;
      const script = fileURLToPath(new URL('../support/proving-worker-child.js', import.meta.url));
      child = fork(script, [leader.address, keys.dir, String(THREADS)], { execArgv: [] });
      const ended = once(child, 'exit');
      await leader.until(() => leader.streams === 1, 'the worker is registered', 60_000);

      let assigned = 0;
      const more = (upTo: number): void => {
        const { circuitId, digest } = keys.circuits.get(DEPTH) ?? { circuitId: '', digest: '' };
        while (assigned < upTo && assigned - leader.completions.length < held) {
          const statement = { path: tree.path(assigned % LEAVES.length), externalHash: BigInt(assigned) };
          leader.assign(assignmentFor('w1', { circuitId, depth: DEPTH, digest }, statement));
          assigned += 1;
        }
      };
      const proved = (count: number): Promise<void> =>
        leader.until(
          () => {
            assert.deepEqual(leader.failures, []);
            more(count);
            return leader.completions.length >= count;
          },
          `${count} proofs are reported`,
          120_000,
        );
      await proved(WARM_UP);
      const [beatsBefore, startMs] = [leader.heartbeats.length, performance.now()];
      child.send('begin');
      await proved(WARM_UP + PROOFS);
      const beats = (leader.heartbeats.length - beatsBefore) / ((performance.now() - startMs) / INTERVAL_MS);
      const measured = once(child, 'message') as Promise<[Measured, unknown]>;
      child.send('end');
      const [{ own, all, samples, cores }] = await measured;
      await ended;
      leader.stop();

      t.diagnostic(`${cores.toFixed(2)} cores: event-loop delay ${latenessText(all)}, ${samples} samples`);
      t.diagnostic(`delay excluding CPU wait: ${latenessText(own)}; ${(100 * beats).toFixed()}% of heartbeats arrived`);
      assert.ok(samples > 100, `${samples} samples`);
      assert.ok(own.p99Ms <= P99_MAX_MS, `p99 event-loop delay excluding CPU wait is ${own.p99Ms} ms`);
      assert.ok(beats > 0, 'no heartbeat arrived while proving');
    });
  }
});
