/** A network whose PostgreSQL primary is killed, and whose standby is promoted, while the services keep running. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, createClient, type Task, type Tree } from '../../src/client/index.ts';
import { openStore } from '../../src/store/index.ts';
import { createApiKey } from '../store/support.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { DEPTH, type Network, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { auditDatabase } from './audit.ts';
import { request, until } from './probes.ts';
import { makeRequests, submitRequest } from './task-load.ts';

const FAILOVERS = 5;
/** Time for which the standby receives nothing before the primary is killed. Asynchronous commits would be lost. */
const HOLD_MS = 1_500;
/** Concurrent clients that submit tasks. Together they submit faster than the workers prove. */
const SUBMITTERS = 8;
const LIMIT_MS = 180_000;
const SERVICES = [...COORDINATORS, 'gateway', 'worker-1', 'worker-2'] as const;
const OPTIONS = {
  standby: true,
  env: { ZKRAFT_AUTH_MODE: 'keys', ZKRAFT_CIRCUITS_ALLOW_SINGLE_PARTY_KEYS: 'true' },
  coordinators: RELAXED_TIMEOUTS,
  workers: { 'zkp-backend': 'wasm' },
};

describe('database failover', () => {
  it('with a synchronous standby, five failovers under load lose no acknowledged task, result, tree change or revocation, and restart no service', async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const { states, loggedErrors } = await withNetwork({ report, ...OPTIONS }, async (network) => {
      const pids = () => SERVICES.map((name) => network.command(name).pid);
      const pidsBefore = pids();
      const client = await connect(network);
      const load = await Load.start(client);
      try {
        for (let round = 1; round <= FAILOVERS; round++) {
          await load.untilProgress();
          await network.replicated.holdReplication();
          await sleep(HOLD_MS);
          await network.replicated.failOver();
          const readyMs = performance.now();
          await load.untilProgress(1);
          report(
            `failover ${round}: all clients succeeded ${Math.round(performance.now() - readyMs)} ms after the new standby was ready`,
          );
        }
      } finally {
        await load.stop();
      }
      await until('all tasks finish', async () => (await network.unfinishedTasks()) === 0, LIMIT_MS);

      const submissions = load.taskIds.map((id) => ({ taskIds: new Set([id]) }));
      assert.deepEqual(await auditDatabase(network, submissions), []);
      for (const { task_id, proof } of load.results) assert.deepEqual((await client.getTask(task_id)).proof, proof);
      for (const [i, { version, root }] of load.versions.entries()) {
        assert.deepEqual([version, (await client.treeVersion('tree', version)).root], [i + 1, root]);
      }
      assert.equal((await client.getTree('tree')).version, load.versions.length);
      for (const key of load.revokedKeys) assert.equal(await statusWith(network, key), 401);
      assert.deepEqual(pids(), pidsBefore);
      report(
        `kept ${load.taskIds.length} tasks, ${load.results.length} results, ${load.versions.length} tree changes and ${load.revokedKeys.length} revocations`,
      );
      return {};
    });
    assert.deepEqual([states.violations, loggedErrors], [[], []]);
  });

  it('an asynchronous standby loses the last tasks, tree versions and revocations, and expected_root detects the fork', async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const { loggedErrors } = await withNetwork({ report, ...OPTIONS }, async (network) => {
      const client = await connect(network);
      const submit = (leaf: string) => client.submitMerkleTask({ leaves: [leaf], leaf_index: 0, depth: DEPTH });
      await client.createTree({ name: 'tree', depth: DEPTH });
      await client.appendLeaves('tree', ['1']);
      const leaked = await client.createKey({ name: 'leaked' });
      await network.replicated.setSynchronous(false);
      await network.replicated.holdReplication();
      const lost = await client.appendLeaves('tree', ['2']);
      const lostTask = await submit('5');
      await client.revokeKey(leaked.id);
      assert.equal(await statusWith(network, leaked.key), 401);
      await network.replicated.failOver();

      const other = await client.appendLeaves('tree', ['999']);
      assert.equal(other.version, lost.version);
      await assert.rejects(
        client.appendLeaves('tree', ['3'], { expected_version: lost.version, expected_root: lost.root as string }),
        { code: 'tree_version_conflict', field: 'expected_root' },
      );
      await assert.rejects(client.getTask(lostTask.task_id), { code: 'task_not_found' });
      assert.equal(await statusWith(network, leaked.key), 200);
      const { task_id } = await submit('5');
      assert.equal((await client.waitForTask(task_id, { timeoutMs: LIMIT_MS })).status, 'completed');
      return {};
    });
    assert.deepEqual(loggedErrors, []);
  });
});

/** Returns a client that has all scopes and retries through a failover. */
async function connect(network: Network): Promise<Client> {
  const store = await openStore({ connectionString: network.databaseUrl });
  const scopes = ['submit', 'read', 'trees', 'leaves', 'admin', 'access'] as const;
  const key = await createApiKey(store, 'operator', scopes);
  await store.close();
  return createClient({ url: network.gatewayUrl, apiKey: key, retry: { retriesMax: 200, initialMs: 50, capMs: 500 } });
}

async function statusWith(network: Network, key: string): Promise<number> {
  return (await request(`${network.gatewayUrl}/api/v1/trees`, { headers: { authorization: `Bearer ${key}` } })).status;
}

/** Concurrent clients, and everything that the gateway acknowledged to them. */
class Load {
  readonly taskIds: string[] = [];
  readonly results: Task[] = [];
  readonly versions: Tree[] = [];
  readonly revokedKeys: string[] = [];
  #clients: Promise<unknown> = Promise.resolve();
  #isStopped = false;

  static async start(client: Client): Promise<Load> {
    const load = new Load();
    const requests = makeRequests(new SeededRandom(1), 10_000, [DEPTH]);
    const created = await client.createTree({ name: 'tree', depth: 16 });
    load.#clients = Promise.all([
      ...Array.from({ length: SUBMITTERS }, () =>
        load.#repeat(400, async () => {
          load.taskIds.push((await submitRequest(client, requests.pop() as (typeof requests)[number])).task_id);
        }),
      ),
      load.#repeat(20, async () => {
        const id = load.taskIds[load.results.length];
        if (id !== undefined) load.results.push(await client.waitForTask(id, { timeoutMs: LIMIT_MS }));
      }),
      load.#repeat(100, async (i) => {
        const expected = { expected_root: (load.versions.at(-1) ?? created).root as string };
        const leaf = String(i + 1);
        load.versions.push(
          await (i % 3 === 2
            ? client.updateLeaves('tree', [{ leaf_index: 0, leaf }], expected)
            : client.appendLeaves('tree', [leaf], expected)),
        );
      }),
      load.#repeat(100, async (i) => {
        // The client does not retry the creation of a key, which is not idempotent.
        const key = await client.createKey({ name: `owner-${i}` }).catch(() => undefined);
        if (key === undefined) return;
        await client.revokeKey(key.id);
        load.revokedKeys.push(key.key);
      }),
    ]);
    load.#clients.catch(() => {});
    return load;
  }

  /** Waits until each client has had `count` more successes. Rejects if a client fails. */
  async untilProgress(count = 5): Promise<void> {
    const lists = [this.taskIds, this.results, this.versions, this.revokedKeys];
    const goals = lists.map(({ length }) => length + count);
    const isReached = async () => this.#isStopped || lists.every(({ length }, i) => length >= (goals[i] as number));
    await Promise.race([this.#clients, until('every client makes progress', isReached, LIMIT_MS)]);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#clients;
  }

  async #repeat(pauseMs: number, step: (i: number) => Promise<void>): Promise<void> {
    for (let i = 0; !this.#isStopped; i++) {
      await step(i);
      await sleep(pauseMs);
    }
  }
}
