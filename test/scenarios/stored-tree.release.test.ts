/**
 * Imports a stored tree, and kills the gateway during the import. Then proves a batch while two gateways change the
 * tree, and kills a worker and the leader before the batch finishes.
 *
 * The expected roots come from @zk-kit/imt with the Poseidon of circomlibjs. The test computes them after the network
 * has stopped, because hashing would stall the proxies that carry Raft traffic through this process.
 */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { after, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { IMT } from '@zk-kit/imt';
import { Client as PgClient } from 'pg';
import { type BatchResult, type Client, createClient, type Tree } from '../../src/client/index.ts';
import { R } from '../../src/common/index.ts';
import { oraclePoseidon } from '../support/merkle-circuits.ts';
import { type Network, RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { auditDatabase } from './audit.ts';
import { pick } from './fault-plan.ts';
import { holdProofs, killLeaderAndWorker, pauseWorkers, until, untilLeader } from './probes.ts';

const TREE = 'members';
const DEPTH = scaled(8, 20);
const SIZE = scaled(160, 1_000_000);
const ITEM_COUNT = scaled(16, 1_000);
const PROVED_BEFORE_KILLS = scaled(0, 500);
const TIMEOUT_MS = scaled(2, 30) * 60_000;
const CHANGE_INTERVAL_MS = scaled(200, 500);

const random = new SeededRandom(SEED);
const randomElement = (): bigint => 1n + random.bigintBelow(R - 1n);
const LEAVES = Array.from({ length: SIZE }, randomElement);
/** The batch items have even leaf indices. The test removes only odd indices, so every item is always provable. */
const ITEMS = Array.from({ length: ITEM_COUNT }, () => ({
  leaf_index: 2 * random.below(SIZE / 2),
  external_hash: randomElement(),
}));

/** A change that a gateway acknowledged. An append has no leaf index. */
interface Change {
  readonly leafIndex: number | undefined;
  readonly leaf: bigint;
  readonly response: Tree;
}

after(closeSnarkjs);

it(`a stored tree of ${SIZE} leaves applies each change once and yields ${ITEM_COUNT} valid proofs although a gateway, a worker and the leader are killed`, async (t) => {
  const report = (line: string): void => t.diagnostic(line);
  const options = {
    report,
    depths: [DEPTH],
    gateways: 2,
    // Use a long heartbeat interval, because a worker reconnects if a heartbeat takes longer than that interval. A
    // worker that is paused while reconnecting would receive no lease.
    coordinators: RELAXED_TIMEOUTS,
    workers: { 'zkp-backend': 'wasm' },
  } as const;
  const { imported, changes, pinnedVersion, results, key, final, finalLeaves, states, loggedErrors } =
    await withNetwork(options, async (network) => {
      const client = clientOf(network.gatewayUrl);
      await client.createTree({ name: TREE, depth: DEPTH });
      await importThroughKills(network);
      const imported = await client.getTree(TREE);
      assert.equal(imported.size, SIZE);
      const changes: Change[] = [];
      const stop = new AbortController();
      const [proved] = await Promise.all([
        proveThroughKills(network, client).finally(() => stop.abort()),
        changeTree(network, changes, stop.signal),
      ]);
      const finalLeaves = (await Readable.from(client.treeLeaves(TREE)).toArray()).flat().map(BigInt);
      const key = await client.verificationKey(`merkle-${DEPTH}`);
      return { ...proved, imported, changes, key, finalLeaves, final: await client.getTree(TREE) };
    });
  report(
    `imported at version ${imported.version}, pinned at version ${pinnedVersion}, ended at version ${final.version}`,
  );
  assert.deepEqual([...states.violations, ...loggedErrors], []);

  const hash = await oraclePoseidon();
  const reference = new IMT(([left, right]) => hash(left as bigint, right as bigint), DEPTH, 0n, 2, [...LEAVES]);
  let { version, size } = imported;
  let pinnedRoot = '';
  const assertMatchesReference = (tree: Tree): void =>
    assert.deepEqual([tree.version, tree.size, BigInt(tree.root ?? 0)], [version, size, reference.root]);
  assertMatchesReference(imported);
  for (const { leafIndex, leaf, response } of changes.sort((a, b) => a.response.version - b.response.version)) {
    if (leafIndex === undefined) {
      reference.insert(leaf);
      size += 1;
    } else reference.update(leafIndex, leaf);
    version += 1;
    assertMatchesReference(response);
    if (version === pinnedVersion) pinnedRoot = String(reference.root);
  }
  assertMatchesReference(final);
  assert.equal(finalLeaves.length, size);
  assert.equal(
    reference.leaves.findIndex((leaf, i) => leaf !== finalLeaves[i]),
    -1,
    'an exported leaf is wrong',
  );

  assert.equal(results.length, ITEM_COUNT);
  for (const [i, { leaf_index: leafIndex, external_hash: externalHash }] of ITEMS.entries()) {
    const result = results[i];
    const signals = [pinnedRoot, String(externalHash)];
    assert.deepEqual([result?.leaf_index, result?.public_signals], [leafIndex, signals]);
    assert.ok(await snarkjsVerify(key as never, signals, result?.proof as never), `snarkjs rejects proof ${i}`);
  }
});

const clientOf = (url: string): Client => createClient({ url, retry: { retriesMax: 20, capMs: 1_000 } });

/**
 * SQL triggers that block one append: the append that crosses the middle of the leaf file. That append waits for
 * advisory lock 1 inside the transaction, and for advisory lock 2 during COMMIT. If the gateway is killed during the
 * first wait, PostgreSQL rolls the append back. If the gateway is killed during the second wait, PostgreSQL commits the
 * append, but the client receives no response.
 */
const BLOCK_APPEND = `
CREATE FUNCTION block_append() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS
  'BEGIN PERFORM pg_advisory_xact_lock_shared(TG_ARGV[0]::bigint); RETURN NULL; END';
CREATE TRIGGER before_commit AFTER INSERT ON tree_versions
  FOR EACH ROW WHEN (NEW.size > ${SIZE / 2}) EXECUTE FUNCTION block_append(1);
CREATE CONSTRAINT TRIGGER during_commit AFTER INSERT ON tree_versions INITIALLY DEFERRED
  FOR EACH ROW WHEN (NEW.size > ${SIZE / 2}) EXECUTE FUNCTION block_append(2);
SELECT pg_advisory_lock(1), pg_advisory_lock(2)`;
const WAITING_FOR_LOCK = `SELECT FROM pg_locks WHERE locktype = 'advisory' AND classid = 0 AND objid = $1 AND NOT granted`;

/** Imports the leaves with the CLI, and kills the gateway during each of the two lock waits in `BLOCK_APPEND`. */
async function importThroughKills(network: Network): Promise<void> {
  const file = join(network.dir, 'leaves.txt');
  await writeFile(file, LEAVES.join('\n'));
  const database = new PgClient({ connectionString: network.connectionString });
  const runImport = async (): Promise<void> => {
    const command = network.startCli('import', [
      'trees',
      'import',
      TREE,
      '--leaves',
      file,
      '--url',
      network.gatewayUrl,
    ]);
    assert.equal(await command.waitForExit(TIMEOUT_MS), 0, `the import failed: ${command.tail()}`);
  };
  const killGateway = async (): Promise<void> => {
    for (const lock of [1, 2]) {
      const isBlocked = async () => (await database.query(WAITING_FOR_LOCK, [lock])).rows.length > 0;
      await until(`an append waits for advisory lock ${lock}`, isBlocked, TIMEOUT_MS);
      await network.component('gateway').kill();
      await database.query('SELECT pg_advisory_unlock($1)', [lock]);
      await network.component('gateway').start();
    }
  };
  await database.connect();
  try {
    await database.query(BLOCK_APPEND);
    await Promise.all([runImport(), killGateway()]);
  } finally {
    await database.end();
  }
}

/** Appends, replaces and removes leaves until `signal` is aborted. Both gateways receive a request at the same time. */
async function changeTree(network: Network, changes: Change[], signal: AbortSignal): Promise<void> {
  const clients = network.gatewayUrls.map(clientOf);
  let freeLeaves = 2 ** DEPTH - SIZE;
  const nextChange = (): Omit<Change, 'response'> => {
    const choice = random.below(3);
    if (choice === 0 && freeLeaves-- > 0) return { leafIndex: undefined, leaf: randomElement() };
    const { leaf_index: leafIndex } = pick(random, ITEMS);
    return choice === 1 ? { leafIndex: leafIndex + 1, leaf: 0n } : { leafIndex, leaf: randomElement() };
  };
  const send = async (client: Client): Promise<Change> => {
    const { leafIndex, leaf } = nextChange();
    const response = await (leafIndex === undefined
      ? client.appendLeaves(TREE, [leaf])
      : client.updateLeaves(TREE, [{ leaf_index: leafIndex, leaf }]));
    return { leafIndex, leaf, response };
  };
  while (!signal.aborted) {
    changes.push(...(await Promise.all(clients.map(send))));
    await sleep(CHANGE_INTERVAL_MS);
  }
}

/** Submits the batch, kills both the leader and a worker that holds a lease, and collects the results. */
async function proveThroughKills(network: Network, client: Client) {
  const untilTreeChanges = async (): Promise<void> => {
    const { root } = await client.getTree(TREE);
    await until('the root changes', async () => (await client.getTree(TREE)).root !== root);
  };
  await untilLeader(network);
  await untilTreeChanges();
  // Pause the workers, because a small batch could otherwise finish before the processes are killed.
  if (PROVED_BEFORE_KILLS === 0) pauseWorkers(network);
  const { task_id: taskId, version: pinnedVersion } = await client.submitMerkleBatch({ tree_id: TREE, items: ITEMS });
  if (PROVED_BEFORE_KILLS > 0) {
    const isUnderWay = async () => (await network.unfinishedTasks()) <= ITEM_COUNT - PROVED_BEFORE_KILLS;
    await until('the batch is under way', isUnderWay, TIMEOUT_MS, 500);
    await holdProofs(network);
  }
  await untilTreeChanges();
  await killLeaderAndWorker(network);
  const results: BatchResult[] = [];
  for await (const result of client.batchResults(taskId, { timeoutMs: TIMEOUT_MS })) results.push(result);
  assert.deepEqual(
    await auditDatabase(
      network,
      results.map((result) => ({ taskIds: new Set([result.task_id]) })),
    ),
    [],
  );
  return { pinnedVersion, results };
}
