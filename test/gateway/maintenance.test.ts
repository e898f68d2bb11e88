/** Tests the scheduling of the gateway's periodic cleanup. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Registry } from 'prom-client';
import { silentLogger } from '../../src/common/logging/index.ts';
import { runMaintenance } from '../../src/gateway/maintenance.ts';
import { createGatewayMetrics } from '../../src/gateway/metrics.ts';

test('runMaintenance counts the failures of an operation and retries it, even if another operation always has more work', async (t) => {
  // The maintenance timer does not keep the process alive.
  const keepAlive = setInterval(() => {}, 1_000);
  t.after(() => clearInterval(keepAlive));
  const stop = new AbortController();
  const metrics = createGatewayMetrics(new Registry(), {});
  let attempts = 0;
  const failing = async () => {
    if (++attempts < 3) throw new Error('injected');
    stop.abort();
    return true;
  };
  await runMaintenance(
    { busy: async () => true, failing },
    { intervalMs: 5, signal: stop.signal, logger: silentLogger, metrics },
  );
  assert.equal(attempts, 3);
  assert.deepEqual((await metrics.maintenanceFailures.get()).values, [{ value: 2, labels: { operation: 'failing' } }]);
});
