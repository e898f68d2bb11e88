/** A whole network behind one PgBouncer with its default settings, which allow 20 server connections. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { DEPTH, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { startPgBouncer, WITHOUT_PGBOUNCER } from '../support/pgbouncer.ts';
import { untilLeader } from './probes.ts';

const CLIENTS = 40;

it('behind PgBouncer with its defaults, more clients than server connections all succeed without a retry', {
  skip: WITHOUT_PGBOUNCER,
}, async (t) => {
  const report = (line: string): void => t.diagnostic(line);
  const options = { report, coordinators: RELAXED_TIMEOUTS, workers: { 'zkp-backend': 'wasm' } };
  const { loggedErrors } = await withNetwork(options, async (network) => {
    const port = await startPgBouncer(t, network.connectionString);
    const services = [...COORDINATORS, 'gateway'] as const;
    await Promise.all(
      services.map(async (name) => {
        await network.component(name).kill();
        network.configure(name, {}, { DATABASE_URL: `postgresql://zkraft:secret@127.0.0.1:${port}/db` });
        await network.component(name).start();
      }),
    );
    await untilLeader(network);
    const client = createClient({ url: network.gatewayUrl, retry: { retriesMax: 0 } });
    const startMs = performance.now();
    let submittedMs = 0;
    const run = async (i: number): Promise<string> => {
      const { tree_id } = await client.createTree({ depth: DEPTH });
      for (const leaf of ['1', '2', '3']) await client.appendLeaves(tree_id, [leaf]);
      const { task_id } = await client.submitMerkleTask({ leaves: [`${i + 1}`], leaf_index: 0, depth: DEPTH });
      submittedMs = performance.now() - startMs;
      return (await client.waitForTask(task_id, { timeoutMs: 180_000 })).status;
    };
    const statuses = await Promise.all(Array.from({ length: CLIENTS }, (_, i) => run(i)));
    report(
      `submitted after ${Math.round(submittedMs)} ms, and proved after ${Math.round(performance.now() - startMs)} ms`,
    );
    assert.deepEqual(new Set(statuses), new Set(['completed']));
    return {};
  });
  assert.deepEqual(loggedErrors, []);
});
