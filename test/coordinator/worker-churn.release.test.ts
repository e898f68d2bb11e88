/** What remains of ephemeral workers that were killed or stopped, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { ENDS_MAX, encodeState } from '../../src/coordinator/state/index.ts';
import { MINUTE, SECOND, scenario, times } from './simulation/network.ts';

scenario('the list, the status and the snapshot are as large after 20,000 workers as after 2,000', async (network) => {
  const [survivor] = await network.join({ invitation: 'lasting' });
  const list = (hasEnded?: boolean) => network.store.workerRequests.send('list', { after: '', limit: 5_000, hasEnded });
  const sizesAfter = async (waves: number): Promise<number[]> => {
    for (let wave = 0; wave < waves; wave++) {
      const workers = await network.join(...times(500, { isEphemeral: true }));
      await network.clock.sleep(SECOND);
      for (const [i, worker] of workers.entries()) {
        if (i % 2 === 0) worker.crash();
        else worker.stop(0);
      }
      await network.until(() => network.state.joined.size === 1, MINUTE);
    }
    const responses = [await list(), await network.publishedStatus()];
    return [...responses.map((response) => JSON.stringify(response).length), encodeState(network.state).length];
  };
  const before = await sizesAfter(4);
  const after = await sizesAfter(36);
  // Only the IDs and the counters have more digits.
  for (const [i, bytes] of after.entries()) assert.ok(bytes < 1.02 * (before[i] ?? 0), `${before} became ${after}`);
  assert.equal(await network.count('worker_deaths'), 10_000);
  const lastIds = network.workers.slice(-ENDS_MAX).map(({ id }) => id);
  assert.deepEqual(
    (await list(true)).map(({ worker_id: id }) => id),
    lastIds.sort(),
  );
  assert.deepEqual(
    (await list(false)).map(({ worker_id: id }) => id),
    [survivor.id],
  );
  const { workers, worker_count, ended_count } = await network.publishedStatus();
  assert.deepEqual([workers[0]?.worker_id, workers.length, worker_count, ended_count], [survivor.id, 21, 1_001, 1_000]);
});
