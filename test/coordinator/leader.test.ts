/** Tests how the leader acts on a log entry that concerns many tasks, on a simulated network. */
import assert from 'node:assert/strict';
import { mock } from 'node:test';
import { tasksOf } from '../../src/coordinator/state/index.ts';
import { MINUTE, SECOND, scenario } from './simulation/network.ts';

scenario('the tasks of a dead worker cause one scan of the queue, and another worker proves them', async (network) => {
  await network.stopPolling();
  const circuit = network.circuit(45, 'alice');
  const [worker] = await network.join({ slots: 64 });
  await network.clock.sleep(SECOND);
  await network.finish(network.submit('alice', circuit, 1), MINUTE);
  const tasks = network.submit('alice', circuit, 600);
  await network.until(() => tasksOf(network.state, worker.id).length > 100, MINUTE);
  worker.crash();
  const retries = network.watchEvents('retry_scheduled');
  await network.until(() => retries.length > 0, MINUTE);
  const rescan = mock.method(network.leader.scheduler, 'rescan');
  await network.clock.sleep(2 * SECOND);
  assert.ok(retries.length > 100);
  assert.equal(rescan.mock.callCount(), 1);
  await network.join({ slots: 64 });
  await network.finish(tasks, MINUTE);
});
