/**
 * Tests the submission, results, retries and retention of transition chains. Uses a real PostgreSQL database and
 * placeholder keys. The tests finish links as the leader would.
 */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { after, before, describe, type TestContext, test } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { Client as PgClient } from 'pg';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { type Batch, type BatchResult, type Client, createClient, type NewTree } from '../../src/client/index.ts';
import { sha256Hex, ZkraftError } from '../../src/common/index.ts';
import { untilCachesExpire } from '../../src/gateway/circuits/cache.ts';
import type { Gateway, GatewayOptions } from '../../src/gateway/index.ts';
import { encodeManifest } from '../../src/prover/artifacts/index.ts';
import { builtInCircuit, linkPublicSignals } from '../../src/prover/internal.ts';
import { Database } from '../../src/store/database.ts';
import type { Store } from '../../src/store/index.ts';
import type { Run } from '../../src/store/sql.ts';
import { kindOf } from '../../src/tasks/index.ts';
import { openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { completed, failed } from '../support/store-samples.ts';
import { gatewayOn } from './support.ts';

const DEPTH = 6;
const [APPEND_2, APPEND_8, UPDATE_2] = ['merkle-append-6-2', 'merkle-append-6-8', 'merkle-update-6-2'] as const;
const leavesOf = (count: number, first = 1): bigint[] => Array.from({ length: count }, (_, i) => BigInt(first + i));
const rootOf = (leaves: readonly bigint[]): string => String(new IMT(poseidon2, DEPTH, 0n, 2, [...leaves]).root);

describe('transition chains', () => {
  let postgres: TestPostgres;
  let connectionString: string;
  let store: Store;
  let gateway: Gateway;
  let client: Client;
  const digests: Record<string, string> = {};

  const startGateway = (options: Partial<GatewayOptions> = {}) =>
    gatewayOn(store, { artifacts: store.artifacts, ...options });
  const clientOf = ({ url }: Gateway, apiKey = ''): Client =>
    createClient({ url, ...(apiKey && { apiKey }), retry: { retriesMax: 0 } });

  async function publish(circuitId: string): Promise<void> {
    const { type, depth = 0, publicSignals } = builtInCircuit(circuitId) ?? assert.fail(circuitId);
    const { blobs, circuits } = store.artifacts;
    const file = { digest: await blobs.put(Buffer.from('key')), bytes: 3 };
    const manifest = encodeManifest({
      version: 1,
      circuitId,
      circuitType: type,
      depth,
      proofSystem: 'groth16',
      curve: 'bn254',
      trustedSetup: 'single-party',
      setupCheck: 'made-here',
      publicSignals,
      constraints: 1_000,
      wires: 1_000,
      createdAt: '2026-01-02T03:04:05.000Z',
      files: { r1cs: file, wasm: file, zkey: file, vkey: file },
    });
    digests[circuitId] = (await circuits.pin(circuitId, await blobs.put(manifest))).digest;
  }

  before(async () => {
    postgres = await startTestPostgres();
    connectionString = await postgres.createDatabase();
    store = await openTestStore({ connectionString });
    for (const circuitId of [APPEND_2, APPEND_8, UPDATE_2, 'merkle-append-17-1']) await publish(circuitId);
    gateway = await startGateway({
      authentication: { mode: 'keys', keys: ['alice', 'bob'].map((name) => ({ name, sha256: sha256Hex(name) })) },
    });
    client = clientOf(gateway, 'alice');
  });
  after(async () => {
    await gateway?.close();
    await store?.close();
    await postgres?.stop();
  });

  async function sql(text: string, values: unknown[] = []) {
    const database = new PgClient({ connectionString });
    await database.connect();
    return (await database.query(text, values).finally(() => database.end())).rows;
  }
  const createTree = async (options: NewTree = { public_leaves: true }) =>
    (await client.createTree({ depth: DEPTH, ...options })).tree_id;
  /** Submits the chain from version 1 to 2 without an idempotency key, so that it can join an unfinished one. */
  const join = async (treeId: string, url = gateway.url, apiKey = 'alice'): Promise<string> => {
    const response = await fetch(`${url}/api/v1/tasks/transition`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: `Bearer ${apiKey}` },
      body: JSON.stringify({ tree_id: treeId, from_version: 1, to_version: 2 }),
    });
    return ((await response.json()) as { task_id: string }).task_id;
  };
  const prove = (treeId: string, fromVersion: number, toVersion: number, circuitVersion?: string) =>
    client.submitTransition({
      tree_id: treeId,
      from_version: fromVersion,
      to_version: toVersion,
      circuit_version: circuitVersion,
    });

  /** Finishes the pending links of a chain. The links at `failing` positions fail. */
  async function finish(chainId: string | undefined, failing: readonly number[] = [], owner = client) {
    const links = await sql(`SELECT id, position FROM tasks WHERE batch_id = $1 AND status = 'pending'`, [chainId]);
    const rows = links.map(({ id, position }) => (failing.includes(position) ? failed : completed)(id, 1));
    const cluster = await store.scheduling.claimCluster('cluster');
    await store.scheduling.project(cluster, cluster.cursor, cluster.cursor + 1, rows);
    const results: BatchResult[] = [];
    for await (const result of owner.batchResults(chainId as string)) results.push(result);
    return results;
  }
  const circuitsOf = (results: readonly BatchResult[]) => results.map(({ link }) => link?.circuit_id);
  async function oldestAfterPruning(treeId: string): Promise<number> {
    while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
    return (await client.getTree(treeId)).oldest_version;
  }

  test('a chain merges versions, uses the cheapest circuits and passes through the roots of @zk-kit/imt', async () => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, leavesOf(3));
    await client.appendLeaves(treeId, leavesOf(2, 4));
    await client.appendLeaves(treeId, leavesOf(4, 6));
    await client.removeLeaves(treeId, [4]);
    await client.updateLeaves(treeId, [
      { leaf_index: 4, leaf: 50n },
      { leaf_index: 0, leaf: 0n },
    ]);
    await client.appendLeaves(treeId, [10n]);
    await client.removeLeaves(treeId, [9]);
    const { task_id: taskId } = await prove(treeId, 1, 6);
    const results = await finish(taskId);
    const updated = leavesOf(9).with(4, 50n);
    const roots = [
      leavesOf(3),
      leavesOf(8),
      leavesOf(9),
      updated,
      updated.with(0, 0n),
      [...updated.with(0, 0n), 10n],
    ].map(rootOf);
    const expected = [
      { circuit_id: APPEND_8, sequence: 3, type: 'append', start: 3, leaves: ['4', '5', '6', '7', '8'] },
      { circuit_id: APPEND_2, sequence: 8, type: 'append', start: 8, leaves: ['9'] },
      {
        circuit_id: UPDATE_2,
        sequence: 9,
        type: 'update',
        updates: [
          { leaf_index: 4, leaf: '0' },
          { leaf_index: 4, leaf: '50' },
        ],
      },
      { circuit_id: UPDATE_2, sequence: 11, type: 'update', updates: [{ leaf_index: 0, leaf: '0' }] },
      { circuit_id: APPEND_2, sequence: 12, type: 'append', start: 9, leaves: ['10'] },
    ];
    assert.deepEqual(
      results.map(({ link, circuit_version: circuitVersion }) => [link, circuitVersion]),
      expected.map((link, i) => [{ ...link, old_root: roots[i], new_root: roots[i + 1] }, digests[link.circuit_id]]),
    );
    const chain = await client.getTask<Batch>(taskId);
    assert.deepEqual(
      [chain.status, chain.from_version, chain.version, chain.verification_key_id],
      ['completed', 1, 6, undefined],
    );
    assert.deepEqual([(await prove(treeId, 1, 6)).task_id, (await client.getTree(treeId)).sequence], [taskId, 14]);

    // The coordinator accepts exactly the signals that follow from the published link.
    for (const { task_id: id, link } of results) {
      const { payload } = (await store.tasks.find('alice', id)) ?? assert.fail();
      const signals = linkPublicSignals(link ?? assert.fail()).map(BigInt);
      const matches = (values: bigint[]) => kindOf(payload).matchesSignals(payload, values, values.map(String));
      assert.deepEqual(
        [matches(signals), signals.some((value, i) => matches(signals.with(i, value + 1n)))],
        [true, false],
      );
      assert.equal(kindOf(payload).faultOf('unsatisfied_constraint'), 'worker');
    }

    await store.tasks.eraseInputs(0);
    await client.deleteTree(treeId);
    assert.deepEqual(await finish(taskId), results, 'links and calldata outlive the inputs and the tree');
  });

  test('a resubmitted link takes its position in the chain, and the chain can then complete', async () => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, leavesOf(20));
    const { task_id: taskId } = await prove(treeId, 0, 1);
    const [first, second, third] = await finish(taskId, [1]);
    assert.ok(first && second && third);
    assert.deepEqual([(await client.getTask<Batch>(taskId)).status, second.calldata], ['failed', undefined]);
    assert.ok((await prove(treeId, 0, 1)).created, 'an identical chain must not prevent the retry');

    const retries = await Promise.all([1, 2, 3].map(() => client.resubmitTask(second.task_id)));
    assert.equal(retries.filter(({ created }) => created).length, 1);
    const reopened = await client.getTask<Batch>(taskId);
    assert.deepEqual(
      [reopened.status, reopened.counts?.failed, reopened.counts?.pending, reopened.error],
      ['in_progress', 0, 1, undefined],
    );
    assert.equal((await store.batches.batchResults('alice', taskId, { after: undefined, limit: 9 }))?.items.length, 1);
    assert.equal((await finish(taskId, [1]))[1]?.task_id, retries[0]?.task_id);

    // The ID of the original link still works after its replacement has failed.
    const last = await client.resubmitTask(second.task_id);
    const results = await finish(taskId);
    assert.deepEqual(
      results.map((result) => result.task_id),
      [first.task_id, last.task_id, third.task_id],
    );
    assert.deepEqual([results[1]?.link, results[1]?.calldata?.slice(0, 2)], [second.link, '0x']);
    assert.equal((await client.getTask<Batch>(taskId)).status, 'completed');
    assert.equal((await client.tasks({ batch_id: taskId })).tasks.length, 3);
  });

  test('resubmitting a link while its chain is being deleted is task_not_found', async (t) => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, [1n]);
    const { task_id: taskId } = await prove(treeId, 0, 1);
    const [link] = await finish(taskId, [0]);
    const deleter = new PgClient({ connectionString });
    await deleter.connect();
    t.after(() => deleter.end());
    await deleter.query('BEGIN');
    await deleter.query('DELETE FROM batches WHERE id = $1', [taskId]);
    const resubmitted = client.resubmitTask(link?.task_id as string).catch(({ code }) => code);
    const waiting = 'SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))';
    await until(async () => (await deleter.query(waiting)).rows.length > 0);
    await deleter.query('COMMIT');
    assert.equal(await resubmitted, 'task_not_found');
  });

  test('zkraft trees prove --metadata tags a chain, which is still listed once after its first link is resubmitted', async () => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, [1n]);
    const args = ['trees', 'prove', treeId, '--metadata', 'block=7', '--no-wait', '--url', gateway.url];
    const { code, stderr } = await zkraft(args, { ZKRAFT_API_KEY: 'alice' });
    assert.equal(code, 0, stderr);
    const metadata = { block: '7' };
    const listed = async () => (await client.submissions({ metadata })).submissions.map(({ task_id }) => task_id);
    const [taskId = ''] = await listed();
    const [link] = await finish(taskId, [0]);
    const copy = await client.resubmitTask(link?.task_id ?? '');
    assert.deepEqual([(await client.getTask(copy.task_id)).metadata, await listed()], [metadata, [taskId]]);
    await finish(taskId);
  });

  test('zkraft trees prove --task resubmits only the links that have no proof', async () => {
    const treeId = await createTree({ prove_transitions: true });
    const { transition_task_id: taskId = '' } = await client.appendLeaves(treeId, leavesOf(20));
    await finish(taskId, [0, 2]);
    const args = ['trees', 'prove', treeId, '--task', taskId, '--no-wait', '--url', gateway.url];
    const { code, stderr } = await zkraft(args, { ZKRAFT_API_KEY: 'alice' });
    assert.equal(code, 0, stderr);
    const { counts } = await client.getTask<Batch>(taskId);
    assert.deepEqual([counts?.pending, counts?.completed, counts?.failed], [2, 1, 0]);
  });

  test('prove_transitions submits one chain per change, and retains every version until a chain proves it', async () => {
    const treeId = await createTree({ prove_transitions: true });
    const changes = [await client.appendLeaves(treeId, [1n], { idempotencyKey: 'once' })];
    assert.deepEqual(
      (await client.appendLeaves(treeId, [1n], { idempotencyKey: 'once' })).transition_task_id,
      changes[0]?.transition_task_id,
    );
    for (const leaf of [2n, 0n, 4n]) changes.push(await client.updateLeaves(treeId, [{ leaf_index: 0, leaf }]));
    const ids = changes.map((tree) => tree.transition_task_id);
    const { versions } = await client.treeVersions(treeId);
    assert.deepEqual(versions.map((version) => version.transition_task_id).reverse(), [undefined, ...ids]);
    assert.equal(await join(treeId), ids[1]);

    await finish(ids[0]);
    await finish(ids[1], [0]);
    const [link] = await finish(ids[2], [0]);
    await finish(ids[3]);
    await client.deleteTask(ids[1] as string);
    assert.equal(await oldestAfterPruning(treeId), 1);
    assert.deepEqual(
      (await client.treeVersions(treeId)).versions.map(({ proved }) => proved),
      [true, false, false, true],
    );
    await finish((await prove(treeId, 1, 2)).task_id);
    assert.equal(await oldestAfterPruning(treeId), 2);
    await client.resubmitTask(link?.task_id as string);
    await finish(ids[2]);
    assert.equal(await oldestAfterPruning(treeId), 4);
  });

  test('a tree of ranges retains the versions that a contract can reach and cannot leave', async () => {
    const treeId = await createTree();
    for (const leaf of leavesOf(5)) await client.appendLeaves(treeId, [leaf]);
    const { task_id: taskId } = await prove(treeId, 1, 2);
    assert.equal(await oldestAfterPruning(treeId), 1);
    await finish(taskId, [0]);
    assert.equal(await oldestAfterPruning(treeId), 1);
    await finish((await prove(treeId, 3, 4)).task_id);
    await finish((await prove(treeId, 1, 2)).task_id);
    assert.equal(await oldestAfterPruning(treeId), 2);
    await finish((await prove(treeId, 2, 3)).task_id);
    assert.equal(await oldestAfterPruning(treeId), 4);
    await client.rollbackTree(treeId, 4);
    assert.equal(await oldestAfterPruning(treeId), 6);
  });

  test('a removal by value submits the chain that updates every position of the member', async () => {
    const treeId = await createTree({ prove_transitions: true });
    await client.appendLeaves(treeId, [7n, 7n, 8n, 7n], { allow_duplicates: true });
    const { transition_task_id: taskId } = await client.removeMembers(treeId, [{ leaf: 7n }]);
    assert.equal((await client.getTask<Batch>(taskId as string)).counts?.pending, 2);
    assert.equal(await join(treeId), taskId);
  });

  test('a chain takes the pool of its circuit, and only a removal is accepted after that pool is lost', async (t) => {
    const treeId = await createTree({ prove_transitions: true });
    const chainOf = async (change: Promise<{ transition_task_id?: string | null | undefined }>) =>
      await client.getTask<Batch>((await change).transition_task_id as string);
    await client.appendLeaves(treeId, [1n]);
    await sql(`INSERT INTO pools VALUES ('gpu', true, '{}')`);
    const circuitIds = (await client.circuits()).map(({ circuit_id }) => circuit_id);
    const setPools = (pool: string | null) => Promise.all(circuitIds.map((id) => client.setCircuit(id, { pool })));
    await setPools('gpu');
    t.after(() => setPools(null));
    assert.equal((await chainOf(client.appendLeaves(treeId, [2n]))).pool, 'gpu');
    await sql('DELETE FROM pools');
    await untilCachesExpire();
    await assert.rejects(client.appendLeaves(treeId, [3n]), { code: 'pool_not_found' });
    assert.equal((await chainOf(client.removeMembers(treeId, [{ leaf: 1n }]))).pool, 'gpu');
  });

  test('a chain skips changes of the cursor, and continues after a rollback but cannot span it', async () => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, [1n]);
    await client.updateLeaves(treeId, [], { cursor: 'a' });
    await client.appendLeaves(treeId, [2n]);
    await client.appendLeaves(treeId, [], { cursor: 'b' });
    await client.appendLeaves(treeId, [3n, 4n]);
    await client.rollbackTree(treeId, 4);
    await client.appendLeaves(treeId, [5n], { reuse_positions: true });
    const linksOf = async (from: number, to: number) =>
      (await finish((await prove(treeId, from, to)).task_id)).map(({ link }) => [
        link?.sequence,
        link?.old_root,
        link?.new_root,
      ]);
    assert.deepEqual(await linksOf(0, 4), [[0, rootOf([]), rootOf([1n, 2n])]]);
    assert.deepEqual(await linksOf(6, 7), [[2, rootOf([1n, 2n]), rootOf([1n, 2n, 5n])]]);
    for (const [from, to] of [
      [0, 7],
      [5, 6],
      [4, 6],
    ] as const) {
      await assert.rejects(prove(treeId, from, to), { code: 'invalid_request', message: /version 6 is a rollback/ });
    }
    await assert.rejects(prove(treeId, 1, 2), { code: 'invalid_request', message: /nothing to prove/ });
    await client.truncateTree(treeId, 1);
    await assert.rejects(prove(treeId, 6, 8), { code: 'invalid_request', message: /version 8 is a truncation/ });
  });

  test('a tree with prove_transitions accepts a new cursor without a chain, and no rollback, truncation or sync', async () => {
    const treeId = await createTree({ prove_transitions: true });
    await finish((await client.appendLeaves(treeId, [1n])).transition_task_id);
    const moved = await client.updateLeaves(treeId, [], { cursor: 'a' });
    assert.deepEqual([moved.version, moved.transition_task_id], [2, undefined]);
    await assert.rejects(client.rollbackTree(treeId, 1), { code: 'invalid_request', message: /prove_transitions/ });
    await assert.rejects(client.truncateTree(treeId, 1), /prove_transitions/);
    await assert.rejects(client.appendLeaves(treeId, [2n], { syncing: true }), /prove_transitions/);
    await assert.rejects(client.importLeaves(treeId, [3n], { sync: true }), /proves its transitions/);
    const [result] = await finish((await client.appendLeaves(treeId, [2n])).transition_task_id);
    assert.deepEqual([result?.link?.sequence, result?.link?.old_root], [1, rootOf([1n])]);
    assert.equal(await oldestAfterPruning(treeId), 3);
  });

  test('a change and its chain are stored together or not at all', async (t) => {
    const limited = await startGateway({ 'server.pending_tasks_max': 3, treeLimits: { ownerBytesMax: 20_000 } });
    t.after(limited.close);
    const anonymous = clientOf(limited);
    const { tree_id: treeId } = await anonymous.createTree({ depth: DEPTH, prove_transitions: true });
    const stored = async () => [(await anonymous.getTree(treeId)).size, (await anonymous.tasks()).tasks.length];
    await assert.rejects(anonymous.appendLeaves(treeId, leavesOf(25)), { code: 'backlog_full' });
    assert.deepEqual(await stored(), [0, 0]);
    await anonymous.appendLeaves(treeId, leavesOf(16));
    // The storage quota is checked after the chain has been inserted.
    await assert.rejects(anonymous.appendLeaves(treeId, leavesOf(8, 17)), { code: 'storage_quota_exceeded' });
    assert.deepEqual(await stored(), [16, 2]);

    const full = await startGateway({ owners: store.owners, 'server.storage_bytes_max': 0 });
    t.after(full.close);
    const removal = await clientOf(full).updateLeaves(treeId, [{ leaf_index: 0, leaf: 0n }]);
    assert.deepEqual([removal.version, await stored()], [2, [16, 3]], 'a removal and its chain use the reserve');
  });

  test('a change that exceeds the daily quota is rejected whole', async (t) => {
    const limited = await startGateway({
      authentication: { mode: 'keys', keys: [{ name: 'carol', sha256: sha256Hex('carol') }] },
      owners: store.owners,
      'server.daily_proofs_max': 2,
    });
    t.after(limited.close);
    const carol = clientOf(limited, 'carol');
    const { tree_id: treeId } = await carol.createTree({ depth: DEPTH, prove_transitions: true });
    await assert.rejects(carol.appendLeaves(treeId, leavesOf(17)), { code: 'proof_quota_exceeded' });
    assert.deepEqual([(await carol.getTree(treeId)).version, (await carol.tasks()).tasks.length], [0, 0]);
    assert.equal((await carol.appendLeaves(treeId, leavesOf(16))).version, 1);
  });

  /** Returns a client of a new owner, on a gateway with the given settings. */
  async function ownerWith(t: TestContext, name: string, options: Partial<GatewayOptions> = {}): Promise<Client> {
    const authentication = { mode: 'keys', keys: [{ name, sha256: sha256Hex(name) }] } as const;
    const limited = await startGateway({ authentication, owners: store.owners, ...options });
    t.after(limited.close);
    return clientOf(limited, name);
  }
  const removals = (count: number) => Array.from({ length: count }, (_, i) => ({ leaf_index: i, leaf: 0n }));

  for (const [setting, code] of [
    ['server.daily_proofs_max', 'proof_quota_exceeded'],
    ['server.pending_tasks_max', 'backlog_full'],
  ] as const) {
    test(`at ${setting}, an owner can only remove leaves, within a daily reserve [mutant:removal-proofs-unbounded] [mutant:removal-blocked-by-proofs]`, async (t) => {
      const owner = await ownerWith(t, code, { [setting]: 1 });
      const { tree_id: id } = await owner.createTree({ depth: DEPTH, prove_transitions: true });
      await owner.appendLeaves(id, leavesOf(8));
      await assert.rejects(owner.updateLeaves(id, [...removals(1), { leaf_index: 1, leaf: 9n }]), { code });
      const removal = await owner.updateLeaves(id, removals(4));
      assert.equal((await owner.getTask<Batch>(removal.transition_task_id as string)).counts?.pending, 2);

      await sql('UPDATE removal_reserves SET proofs = proofs + 1021 WHERE owner = $1', [code]);
      const exhausted = { code: 'proof_quota_exceeded', message: /daily reserve of 1024 proofs/ };
      await assert.rejects(owner.updateLeaves(id, removals(4)), exhausted);
      assert.equal((await owner.updateLeaves(id, removals(2))).version, 3);
      await assert.rejects(owner.updateLeaves(id, removals(2)), exhausted);
      await sql('UPDATE removal_reserves SET day = day - 1 WHERE owner = $1', [code]);
      assert.equal((await owner.updateLeaves(id, removals(4))).version, 4);
    });
  }

  test('deleting a tree does not return the reserve that its chains still use [mutant:removal-reserve-recycled]', async (t) => {
    const before = await ownerWith(t, 'erin');
    const ids: string[] = [];
    for (let i = 0; i < 2; i++) {
      const { tree_id: id } = await before.createTree({ depth: DEPTH, prove_transitions: true });
      await finish((await before.appendLeaves(id, leavesOf(64))).transition_task_id, [], before);
      ids.push(id);
    }
    const erin = await ownerWith(t, 'erin', { 'server.storage_bytes_max': 0 });
    const storedBefore = await store.owners.storedBytes('erin');
    const chains: string[] = [];
    for (const id of ids) {
      const removeAll = async () => {
        for (let i = 0; i < 12; i++) {
          chains.push((await erin.updateLeaves(id, removals(64))).transition_task_id as string);
          await finish(chains.at(-1), [], erin);
        }
      };
      await assert.rejects(removeAll, { code: 'storage_quota_exceeded' });
      if (id === ids[0]) await erin.deleteTree(id);
    }
    const used = (await store.owners.storedBytes('erin')) - storedBefore;
    assert.ok(used > 2 ** 19 && used <= 2 ** 20, `${used} bytes`);
    for (const chain of chains) await erin.deleteTask(chain);
    await erin.updateLeaves(ids[1] as string, removals(64));
  });

  test('a chain that exceeds the quota is not planned, but a duplicate is still returned', async (t) => {
    const limited = await startGateway({
      authentication: { mode: 'keys', keys: [{ name: 'dave', sha256: sha256Hex('dave') }] },
      'server.pending_tasks_max': 1,
    });
    t.after(limited.close);
    const dave = clientOf(limited, 'dave');
    const { tree_id: treeId } = await dave.createTree({ depth: DEPTH, public_leaves: true });
    for (const leaf of [1n, 2n, 3n]) await dave.appendLeaves(treeId, [leaf]);
    const submit = (toVersion: number) =>
      dave.submitTransition({ tree_id: treeId, from_version: 1, to_version: toVersion });
    const taskId = await join(treeId, limited.url, 'dave');
    const read = t.mock.fn(() => Promise.reject(new Error('the planner read a page')));
    const history = store.trees.history.bind(store.trees);
    t.mock.method(store.trees, 'history', async (...args: Parameters<typeof history>) => ({
      ...(await history(...args)),
      read,
    }));
    await assert.rejects(submit(3), { code: 'backlog_full' });
    assert.deepEqual([await join(treeId, limited.url, 'dave'), read.mock.callCount()], [taskId, 0]);
  });

  test('planning stops when the client disconnects', async (t) => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, leavesOf(20));
    let socket: Socket;
    const onRequest = (message: unknown): void => {
      ({ socket } = message as { socket: Socket });
    };
    subscribe('http.server.request.start', onRequest);
    t.after(() => unsubscribe('http.server.request.start', onRequest));
    const stop = new AbortController();
    const history = store.trees.history.bind(store.trees);
    t.mock.method(store.trees, 'history', async (...args: Parameters<typeof history>) => {
      stop.abort();
      await once(socket, 'close').catch(() => {});
      return await history(...args);
    });
    // A submission ends with an insertion or, after a failure, with a search for a duplicate.
    const [insert, search] = [
      t.mock.method(store.batches, 'insertBatch'),
      t.mock.method(store.batches, 'findSameBatch'),
    ];
    const request = client.submitTransition(
      { tree_id: treeId, from_version: 0, to_version: 1 },
      { signal: stop.signal },
    );
    await assert.rejects(request, { code: 'cancelled' });
    await until(() => insert.mock.callCount() + search.mock.callCount() > 0);
    assert.equal(insert.mock.callCount(), 0);
  });

  test('the SDK waits for development keys beyond its retries, and reports the progress', async (t) => {
    const reports: string[] = [];
    let finish = (): void => {};
    const published = new Promise<void>((resolve) => {
      finish = resolve;
    }).then(() => publish('merkle-append-7-2'));
    const provide = () => published.then(() => {});
    const development = await startGateway({ keyProvider: { provide, hasAllDepths: true, describe: () => 'working' } });
    t.after(development.close);
    const onPreparing = (progress: string) => void (reports.push(progress) === 2 && finish());
    const client = createClient({ url: development.url, retry: { retriesMax: 1 }, onPreparing });
    assert.equal((await client.getCircuit('merkle-append-7-2')).depth, 7);
    assert.deepEqual(reports.slice(0, 2), ['working', 'working']);
  });

  test('a change waits for development keys without locking its tree', async (t) => {
    const provided: string[] = [];
    const provide = async (circuitId: string): Promise<void> => {
      await sql('SELECT FROM trees WHERE depth = 3 FOR UPDATE NOWAIT');
      await publish(circuitId.replace(/\d+$/, '2'));
      provided.push(circuitId);
    };
    const development = await startGateway({
      keyProvider: { provide, hasAllDepths: false, describe: () => undefined },
    });
    t.after(development.close);
    const anonymous = clientOf(development);
    const { tree_id: treeId } = await anonymous.createTree({ depth: 3, prove_transitions: true });
    await anonymous.appendLeaves(treeId, [1n]);
    await anonymous.removeLeaves(treeId, [0]);
    assert.deepEqual(provided, ['merkle-append-3-4', 'merkle-update-3-2']);
  });

  test('a chain that waits for development keys reserves the memory of its plan only once', async (t) => {
    const development = await startGateway({
      keyProvider: { provide: publish, hasAllDepths: false, describe: () => undefined },
      // One client gets 64 KiB, and the plan needs 48 KiB.
      memoryBytesMax: 128 * 1024,
      'server.body_limit_bytes': 1024,
    });
    t.after(development.close);
    const anonymous = clientOf(development);
    const { tree_id } = await anonymous.createTree({ depth: 2, public_leaves: true });
    await anonymous.appendLeaves(tree_id, [1n]);
    await anonymous.removeLeaves(tree_id, [0]);
    assert.equal((await anonymous.submitTransition({ tree_id, from_version: 0, to_version: 2 })).status, 'pending');
  });

  test('a range has a limit on updates, and reserves memory for its plan [mutant:gateway-plan-memory]', async (t) => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, [1n]);
    const updates = leavesOf(2_049).map((leaf) => ({ leaf_index: 0, leaf }));
    for (let i = 0; i < 2; i++) await client.updateLeaves(treeId, updates);
    await assert.rejects(prove(treeId, 0, 3), { code: 'chain_too_long', field: 'to_version', message: /4098 updates/ });

    // Each plan needs 32 MiB. Send a further request while the earlier ones hold their reservations.
    const codes: unknown[] = [];
    const interrupt = async (): Promise<never> => {
      await prove(treeId, 1, 2).catch(({ code }) => codes.push(code));
      throw new ZkraftError('tree_version_not_found', 'removed by the test');
    };
    t.mock.method(store.trees, 'history', interrupt, { times: 3 });
    await assert.rejects(prove(treeId, 1, 2), { code: 'tree_version_not_found' });
    assert.equal(codes[0], 'rate_limited');
    await finish((await prove(treeId, 0, 1)).task_id);
  });

  test('a chain uses only the circuit versions that the tree lists and that accept tasks', async (t) => {
    const [small, large] = [digests[APPEND_2], digests[APPEND_8]] as [string, string];
    const treeId = await createTree({ prove_transitions: true, circuit_versions: [small.slice(0, 8)] });
    assert.deepEqual((await client.getTree(treeId)).circuit_versions, [small]);
    assert.deepEqual((await client.setTreeCircuits(treeId, [small.slice(0, 9)])).circuit_versions, [small]);
    const append = async (leaves: bigint[]) =>
      circuitsOf(await finish((await client.appendLeaves(treeId, leaves)).transition_task_id));
    assert.deepEqual(await append(leavesOf(4)), [APPEND_2, APPEND_2]);
    await assert.rejects(client.removeLeaves(treeId, [0]), { code: 'circuit_unavailable', message: /set-circuits/ });
    await assert.rejects(prove(treeId, 0, 1, large), { code: 'invalid_request', field: 'circuit_version' });
    assert.equal((await client.setTreeCircuits(treeId, null)).circuit_versions, null);
    assert.deepEqual(await append(leavesOf(4, 5)), [APPEND_8]);
    assert.deepEqual(circuitsOf(await finish((await prove(treeId, 1, 2, small.slice(0, 8))).task_id)), [
      APPEND_2,
      APPEND_2,
    ]);

    const by = { actor: 'test', requestId: 'test' };
    await store.artifacts.circuits.suspend({ circuitId: APPEND_8 }, 'test', by);
    const uncached = await startGateway();
    t.after(uncached.close);
    const other = clientOf(uncached);
    const tree = await other.createTree({ depth: DEPTH, prove_transitions: true });
    const { transition_task_id: transitionTaskId = '' } = await other.appendLeaves(tree.tree_id, leavesOf(4));
    assert.equal((await other.getTask<Batch>(transitionTaskId)).size, 2);
    await assert.rejects(other.setTreeCircuits(tree.tree_id, [large]), { code: 'circuit_suspended' });
    await store.artifacts.circuits.resume({ circuitId: APPEND_8 }, by);
  });

  test('a change plans its chain without a second connection, even if no circuit or quota is cached', async (t) => {
    const cold = await startGateway();
    t.after(() => cold.close());
    const tree = await clientOf(cold).createTree({ depth: DEPTH, public_leaves: true, prove_transitions: true });
    const inTransaction = new AsyncLocalStorage<true>();
    t.after(() => inTransaction.disable());
    const { transaction, query } = Database.prototype;
    const nested: string[] = [];
    t.mock.method(
      Database.prototype,
      'transaction',
      function (this: Database, name: string, work: (run: Run) => never) {
        return transaction.call(this, name, (run) => inTransaction.run(true, work, run));
      },
    );
    t.mock.method(Database.prototype, 'query', function (this: Database, ...args: Parameters<typeof query>) {
      if (inTransaction.getStore()) nested.push(args[0]);
      return query.apply(this, args);
    });
    const { transition_task_id: chainId } = await clientOf(cold).appendLeaves(tree.tree_id, leavesOf(2));
    assert.deepEqual(nested, []);
    assert.deepEqual(circuitsOf(await finish(chainId, [], clientOf(cold))), [APPEND_2]);
  });

  test('a change never uses a circuit version that the tree dropped just before the change locked it', async (t) => {
    const [small = '', large = ''] = [digests[APPEND_2], digests[APPEND_8]];
    const treeId = await createTree({ public_leaves: true, prove_transitions: true, circuit_versions: [small] });
    const change = store.trees.change.bind(store.trees);
    t.mock.method(store.trees, 'change', async (...args: Parameters<typeof change>) => {
      await store.trees.setCircuitVersions(args[0], treeId, [large]);
      return await change(...args);
    });
    const { transition_task_id: chainId } = await client.appendLeaves(treeId, leavesOf(2));
    assert.deepEqual(circuitsOf(await finish(chainId)), [APPEND_8]);
  });

  test('a page of results ends early if its links have many leaves', async () => {
    const treeId = await createTree();
    await client.appendLeaves(treeId, leavesOf(24));
    const { task_id: taskId } = await prove(treeId, 0, 1);
    const padded = JSON.stringify({ leaves: leavesOf(7_000).map(String) });
    await sql('UPDATE tasks SET link = link::jsonb || $2::jsonb WHERE batch_id = $1', [taskId, padded]);
    assert.equal((await finish(taskId, [0, 1, 2])).length, 3);
    const response = await fetch(`${gateway.url}/api/v1/tasks/${taskId}/results`, {
      headers: { authorization: 'Bearer alice' },
    });
    assert.equal(((await response.json()) as { next_after: number }).next_after, 1);
  });

  test('a chain, even a failed one, expires only once its tree is deleted', async () => {
    const treeId = await createTree({ prove_transitions: true });
    const ids: string[] = [];
    for (const failing of [[], [1]]) {
      ids.push((await client.appendLeaves(treeId, leavesOf(10, 1 + 10 * ids.length))).transition_task_id as string);
      await finish(ids.at(-1), failing);
    }
    async function statusesAfterPruning(): Promise<string[]> {
      await sql("UPDATE batches SET ended_at = now() - interval '1 year' WHERE id = ANY ($1)", [ids]);
      while (await store.tasks.pruneFinished(0));
      return await Promise.all(
        ids.map((id) =>
          client.getTask(id).then(
            ({ status }) => status,
            ({ code }) => code,
          ),
        ),
      );
    }
    assert.deepEqual(await statusesAfterPruning(), ['completed', 'failed']);
    await client.deleteTree(treeId);
    while (await store.tasks.pruneFinished(0));
    assert.deepEqual(await sql('SELECT FROM batches WHERE id = ANY ($1)', [ids]), []);
  });

  test('bad input is rejected at submission with its field and remedy', async () => {
    const withChanges = async (options?: NewTree): Promise<string> => {
      const treeId = await createTree(options);
      for (const leaf of [1n, 2n]) await client.appendLeaves(treeId, [leaf]);
      return treeId;
    };
    const pruned = await withChanges();
    await oldestAfterPruning(pruned);
    const treeId = await withChanges();
    const proveNew = async (options: NewTree) => prove(await withChanges({ public_leaves: true, ...options }), 0, 1);
    const automatic = (options: NewTree) => createTree({ prove_transitions: true, ...options });
    const deep = await automatic({ depth: 17 });
    const cases: [() => Promise<unknown>, string, string | undefined, RegExp][] = [
      [() => prove(treeId, 2, 1), 'invalid_request', 'to_version', /swap the two/],
      [() => prove(treeId, 1, 1), 'invalid_request', 'to_version', /no change to prove/],
      [() => prove(treeId, 0, 3), 'tree_version_not_found', 'to_version', /does not exist yet.*0 to 2/],
      [() => prove(pruned, 0, 2), 'tree_version_not_found', 'from_version', /pruned.*version_retention/],
      [() => prove(treeId, 0, 1, digests['merkle-append-17-1']), 'circuit_not_found', 'circuit_version', /append-6-N/],
      [
        () => clientOf(gateway, 'bob').submitTransition({ tree_id: treeId, from_version: 0, to_version: 1 }),
        'tree_not_found',
        'tree_id',
        /your trees/,
      ],
      [() => proveNew({ kind: 'lean', depth: undefined }), 'invalid_request', 'tree_id', /lean.*use a fixed tree/],
      [() => proveNew({ zero_value: 1n }), 'invalid_request', 'tree_id', /whose zero value is 0/],
      [() => proveNew({ public_leaves: false }), 'invalid_request', 'tree_id', /public_leaves: true/],
      [
        () => proveNew({ depth: 20 }),
        'circuit_unavailable',
        undefined,
        /setup --circuit merkle-append-20-256 --publish/,
      ],
      [() => automatic({ public_leaves: false }), 'invalid_request', 'prove_transitions', /public_leaves: true/],
      [() => automatic({ zero_value: 1n }), 'invalid_request', 'prove_transitions', /whose zero value is 0/],
      [() => automatic({ depth: 5 }), 'circuit_unavailable', undefined, /merkle-append-5-32/],
      [() => automatic({ circuit_versions: ['ab'.repeat(32)] }), 'circuit_not_found', 'circuit_versions[0]', /lists/],
      [() => client.appendLeaves(deep, leavesOf(5_001)), 'chain_too_long', undefined, /5001 links.*larger circuit/],
    ];
    for (const [request, code, field, message] of cases) await assert.rejects(request, { code, field, message });
    assert.equal((await client.getTree(deep)).version, 0);
  });
});
