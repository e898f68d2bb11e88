import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LeaderWatch } from '../../src/worker/link/leader-watch.ts';

test('a worker calls a failed follower less and less often, until a call has lasted', async () => {
  const callsMs = [0, 0, 0, 0, 0, 0, 60_000, 0];
  const delaysMs: number[] = [];
  let nowMs = 0;
  const watchLeader = async () => {
    const ms = callsMs.shift();
    if (ms === undefined) return { leaderGrpcAddress: 'next:1' };
    nowMs += ms;
    throw new Error('the call failed');
  };
  const after = (ms: number, work: () => void) => {
    delaysMs.push(ms);
    setImmediate(work);
    return () => {};
  };
  await new Promise((onReplaced) =>
    new LeaderWatch({
      leader: { clusterId: 'cluster', term: 1n },
      connect: () => ({ watchLeader, end() {} }),
      onReplaced,
      clock: { nowMs: () => nowMs, after },
      random: () => 1,
    }).follow(['follower:1']),
  );
  assert.deepEqual(delaysMs, [1_500, 3_000, 6_000, 12_000, 15_000, 15_000, 1_500, 3_000]);
});
