/** Tests usage, weights, quotas and automatic retention through the SDK and CLI, with a real gateway and PostgreSQL. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { type Client, createClient } from '../../src/client/index.ts';
import { type Scope, sha256Hex } from '../../src/common/index.ts';
import type { Gateway } from '../../src/gateway/index.ts';
import { readyFromStart, type Store } from '../../src/store/index.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { completed, failed, pending } from '../support/store-samples.ts';
import { gatewayOn, HOUR_MS } from './support.ts';

const CLUSTER = { clusterId: 'owners', generation: 1 };
const LEAVES = Array.from({ length: 8 }, (_, i) => BigInt(i + 1));

let postgres: TestPostgres;
let connectionString: string;
let store: Store;
let gateway: Gateway;
let admin: Client & { key: string };
let cursor = 0;

async function addOwner(name: string, scopes: readonly Scope[] = ['submit', 'read', 'trees']) {
  const key = await createApiKey(store, name, scopes);
  return { ...createClient({ url: gateway.url, apiKey: key }), key };
}

const submit = (client: Client, proofs: number) =>
  client.submitMerkleBatch(
    { leaves: LEAVES, leaf_indices: [...LEAVES.keys()].slice(0, proofs), fresh: true },
    { retriesMax: 0 },
  );

const pendingIds = async (owner: string) =>
  (await store.scheduling.readyTasks(readyFromStart({ owner }), 100)).map(({ id }) => id);

const project = (rows: Parameters<Store['scheduling']['project']>[3]) =>
  store.scheduling.project(CLUSTER, cursor, ++cursor, rows);

before(async () => {
  postgres = await startTestPostgres();
  connectionString = await postgres.createDatabase();
  store = await openTestStore({ connectionString });
  await store.scheduling.claimCluster(CLUSTER.clusterId);
  gateway = await gatewayOn(store, {
    authentication: { mode: 'keys', keys: [], lookup: store.keys },
    'server.daily_proofs_max': 100,
    'server.task_retention': HOUR_MS,
    maintenanceIntervalMs: 100,
  });
  admin = await addOwner('root', ['admin']);
});
after(async () => {
  await gateway?.close();
  await store?.close();
  await postgres?.stop();
});

test('usage counts each finished task once, and survives the automatic deletion of old tasks', async () => {
  const [alice, bob] = [await addOwner('alice'), await addOwner('bob')];
  const batch = await submit(alice, 3);
  const [first = '', second = '', third = ''] = await pendingIds('alice');
  const single = async () => (await alice.submitMerkleTask({ leaves: LEAVES, leaf_index: 0, fresh: true })).task_id;
  const [old, recent, waiting] = [await single(), await single(), await single()];
  const rows = (index: number) => [
    ...[first, second, old].map((id) => completed(id, index, { provingMs: 500 })),
    failed(third, index),
    completed(recent, index, { provingMs: 250, completedAtMs: Date.now() }),
  ];
  await project(rows(1));
  await project(rows(2));
  await until(async () => (await store.batches.findBatch('alice', batch.task_id)) === undefined);
  assert.equal(await store.tasks.pruneFinished(HOUR_MS), false);
  assert.equal((await alice.tasks()).tasks.length, 3, 'the tasks that were created recently are kept');
  await until(
    async () => !(await store.tasks.pruneFinished(0)) && (await store.tasks.find('alice', recent)) === undefined,
  );
  assert.deepEqual(
    (await alice.tasks()).tasks.map(({ task_id: taskId }) => taskId),
    [waiting],
  );

  await alice.appendLeaves((await alice.createTree({ depth: 4 })).tree_id, LEAVES);
  await store.uploads.start('alice', { digest: sha256Hex('file'), bytes: 1_234 }, 10_000);
  const period = { from: '2020-01-01', to: '2999-01-01' };
  const {
    proofs,
    failed: failures,
    proving_seconds: provingSeconds,
    days,
    tree_bytes: treeBytes,
    file_bytes: fileBytes,
  } = await alice.usage(period);
  assert.deepEqual([proofs, failures, provingSeconds, fileBytes], [4, 1, 1.75, 1_234]);
  assert.deepEqual(
    days.map((day) => day.proofs),
    [4],
  );
  assert.ok(treeBytes > 0);
  const other = await bob.usage(period);
  assert.deepEqual([other.proofs, other.tree_bytes, other.file_bytes, other.daily_proofs_max], [0, 0, 0, 100]);
  assert.equal((await alice.usage({ to: '2020-01-31' })).proofs, 0);

  const page = await admin.owners({ ...period, limit: 1 });
  assert.deepEqual([page.owners[0]?.proofs, page.owners[0]?.tree_bytes, page.next_cursor], [4, treeBytes, 'alice']);
  assert.equal((await admin.owners({ cursor: 'alice' })).owners[0]?.owner, 'bob');
});

test('quotas count the proofs in a batch, and the daily quota includes completed, failed and cancelled tasks [mutant:daily-quota-ignores-cancelled]', async () => {
  const [carol, dave] = [await addOwner('carol'), await addOwner('dave')];
  await admin.updateOwner('carol', { pending_proofs_max: 5 });
  await submit(carol, 4);
  await assert.rejects(submit(carol, 2), { code: 'backlog_full' });
  await submit(carol, 1);

  await admin.updateOwner('dave', { daily_proofs_max: 5 });
  await submit(dave, 4);
  await assert.rejects(submit(dave, 2), { code: 'proof_quota_exceeded', message: /limit is 5/ });
  const [done = '', lost = '', dropped = ''] = await pendingIds('dave');
  await project([completed(done, 10), failed(lost, 10), pending(dropped, 10, { status: 'cancelled' })]);
  assert.equal((await dave.usage({ from: '2020-01-01' })).cancelled, 1);
  const { daily_proofs } = await store.owners.quota('dave', null);
  const today = (await dave.usage({ from: new Date().toISOString().slice(0, 10) })).proofs;
  // The finished tasks no longer count if the UTC day has just changed.
  assert.ok(daily_proofs === 4 || today === 0, `${daily_proofs} proofs`);
});

test('only an administrator changes settings, omitted settings are kept, and the leader reads the weights', async () => {
  const erin = await addOwner('erin');
  await assert.rejects(erin.updateOwner('erin', { weight: 9 }), { code: 'forbidden' });
  await assert.rejects(erin.owners(), { code: 'forbidden' });
  await assert.rejects(admin.updateOwner('erin', { weight: 0 }), { code: 'invalid_request', field: 'weight' });
  await assert.rejects(erin.usage({ to: '2026-02-30' }), { code: 'invalid_request', field: 'to' });
  await assert.rejects(erin.usage({ from: '2026-02-02', to: '2026-02-01' }), { field: 'from' });
  await admin.updateOwner('erin', { pending_proofs_max: 7, daily_proofs_max: 8 });

  const args = ['admin', 'owners', 'set', 'erin', '--weight', '3', '--daily-proofs-max', 'default', '--json'];
  const { stdout } = await zkraft([...args, '--url', gateway.url], { ZKRAFT_API_KEY: admin.key });
  const { weight, pending_proofs_max, daily_proofs_max } = JSON.parse(stdout);
  assert.deepEqual([weight, pending_proofs_max, daily_proofs_max], [3, 7, null]);
  assert.equal((await auditRows(connectionString, { target: 'erin' })).length, 2);

  await submit(erin, 2);
  const { lanes, weights } = await store.scheduling.readyLanes();
  const owners = lanes.map(({ owner }) => owner);
  assert.deepEqual([owners.filter((name) => name >= 'erin'), [...weights]], [['erin'], [['erin', 3]]]);
});

test('only the access scope changes dedicated_workers, which applies at once to reading tasks and inputs', async () => {
  const [team, access] = [await addOwner('team'), await addOwner('keeper', ['access'])];
  const { task_id: taskId } = await team.submitMerkleTask({ leaves: LEAVES, leaf_index: 0 });
  await submit(team, 2);
  for (const [client, changes] of [
    [team, { dedicated_workers: true }],
    [admin, { dedicated_workers: true }],
    [admin, { dedicated_workers: false, weight: 2 }],
    [access, { dedicated_workers: true, weight: 2 }],
    [access, {}],
  ] as const) {
    await assert.rejects(client.updateOwner('team', changes), { code: 'forbidden' });
  }
  const { scheduling } = store;
  const isDedicated = async () =>
    (await scheduling.readyTasks(readyFromStart({ owner: 'team' }), 1))[0]?.isDedicated === true;
  assert.deepEqual([await isDedicated(), (await scheduling.inputs([taskId], { isShared: true })).size], [false, 1]);

  await access.updateOwner('team', { dedicated_workers: true });
  await admin.updateOwner('team', { weight: 2 });
  assert.deepEqual([await isDedicated(), (await team.usage()).dedicated_workers], [true, true]);
  await assert.rejects(scheduling.inputs([taskId], { isShared: true }), { code: 'forbidden' });
  assert.equal((await scheduling.inputs([taskId])).size, 1);
  assert.equal((await scheduling.countPending()).find(({ isDedicated }) => isDedicated)?.tasks, 3);
});
