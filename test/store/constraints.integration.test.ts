/** Writes invalid states with plain SQL, bypassing the store, and checks that the schema rejects them. */
import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { Client } from 'pg';
import type { Store } from '../../src/store/index.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { sampleTask } from '../support/store-samples.ts';
import { openTestStore } from './support.ts';

const PROOF = `proof = decode(repeat('07', 256), 'hex')`;
const SIGNALS = `public_signals = decode(repeat('09', 32), 'hex')`;
const DONE = `status = 'completed', ${PROOF}, ${SIGNALS}, completed_at = now()`;
const LEASED = `status = 'assigned', worker_id = 'w', lease_epoch = 1, attempt = 1`;

/** Invalid updates of a pending task: description, SET clause and violated constraint. */
const INVALID_UPDATES: readonly (readonly [string, string, string])[] = [
  ['an unknown status', `status = 'lost'`, 'tasks_status_check'],
  ['a completed task without a proof', `status = 'completed', ${SIGNALS}, completed_at = now()`, 'tasks_result_check'],
  [
    'a completed task without public signals',
    `status = 'completed', ${PROOF}, completed_at = now()`,
    'tasks_result_check',
  ],
  ['a completed task without a completion time', `status = 'completed', ${PROOF}, ${SIGNALS}`, 'tasks_result_check'],
  ['a completed task with an error code', `${DONE}, error_code = 'internal'`, 'tasks_result_check'],
  ['a completed task with a lease', `${DONE}, lease_epoch = 1`, 'tasks_lease_check'],
  ['a proof on a pending task', PROOF, 'tasks_result_check'],
  ['a proof on a failed task', `status = 'failed', error_code = 'internal', ${PROOF}`, 'tasks_result_check'],
  ['a proof of 255 bytes', DONE.replace('256', '255'), 'tasks_proof_check'],
  [
    'public signals that are not a multiple of 32 bytes',
    DONE.replace("'09', 32", "'09', 33"),
    'tasks_public_signals_check',
  ],
  ['a failed task without an error code', `status = 'failed', completed_at = now()`, 'tasks_failure_check'],
  ['an assigned task without a worker', `status = 'assigned', lease_epoch = 1, attempt = 1`, 'tasks_lease_check'],
  ['an assigned task without a lease', `status = 'assigned', worker_id = 'w', attempt = 1`, 'tasks_lease_check'],
  ['an assigned task with attempt 0', `status = 'assigned', worker_id = 'w', lease_epoch = 1`, 'tasks_lease_check'],
  ['an in-progress task without a worker', `status = 'in_progress', lease_epoch = 1, attempt = 1`, 'tasks_lease_check'],
  ['a lease on a pending task', 'lease_epoch = 1', 'tasks_lease_check'],
  ['a worker on a pending task', `worker_id = 'w'`, 'tasks_pending_check'],
  ['a completion time on an unfinished task', `${LEASED}, completed_at = now()`, 'tasks_completed_at_check'],
  ['a negative attempt', 'attempt = -1', 'tasks_attempt_check'],
  ['priority 10', 'priority = 10', 'tasks_priority_check'],
  ['priority -1', 'priority = -1', 'tasks_priority_check'],
  ['a payload without a kind', `payload = '{}'`, 'tasks_payload_check'],
  ['an empty group key', `group_key = ''`, 'tasks_group_key_check'],
  ['trees that are not a list', `trees = '{}'`, 'tasks_trees_check'],
  ['a content hash of 31 bytes', `content_hash = decode(repeat('01', 31), 'hex')`, 'tasks_content_hash_check'],
  ['a circuit digest of 20 bytes', `circuit_digest = decode(repeat('01', 20), 'hex')`, 'tasks_circuit_digest_check'],
  ['an empty owner', `owner = ''`, 'tasks_owner_check'],
  ['a negative fence', 'fence_index = -1', 'tasks_fence_index_check'],
  ['a single task without a payload', 'payload = NULL', 'tasks_inherited_check'],
];

describe('schema constraints', () => {
  let postgres: TestPostgres;
  let store: Store;
  let client: Client;
  let id: string;
  let seed = 0;

  before(async () => {
    postgres = await startTestPostgres();
    const url = await postgres.createDatabase();
    store = await openTestStore({ connectionString: url });
    client = new Client({ connectionString: url });
    await client.connect();
  });
  after(async () => {
    await client?.end();
    await store?.close();
    await postgres?.stop();
  });
  beforeEach(async () => {
    seed += 1;
    id = (await store.tasks.insert(sampleTask(`schema-${seed}`))).task.id;
  });

  const change = (set: string) => client.query(`UPDATE tasks SET ${set} WHERE id = '${id}'`);

  for (const [description, set, constraint] of INVALID_UPDATES) {
    test(`the schema rejects ${description}`, async () => {
      await assert.rejects(change(set), { constraint });
    });
  }

  test('the schema accepts a task that is assigned, started, retried and completed', async () => {
    await change(`${LEASED}, fence_index = 1`);
    await change(`status = 'in_progress', started_at = now(), fence_index = 2`);
    await change(
      `status = 'pending', worker_id = NULL, lease_epoch = NULL, started_at = NULL, error_code = 'internal'`,
    );
    await change(LEASED.replace('attempt = 1', 'attempt = 2'));
    await change(`${DONE}, lease_epoch = NULL, error_code = NULL`);
  });

  for (const terminal of [DONE, `status = 'failed', error_code = 'internal'`, `status = 'cancelled'`]) {
    test(`a ${/'(\w+)'/.exec(terminal)?.[1]} task cannot be updated`, async () => {
      await change(terminal);
      const unfinished = 'proof = NULL, public_signals = NULL, completed_at = NULL';
      for (const set of [`status = 'pending', ${unfinished}`, `${LEASED}, ${unfinished}`, 'priority = 1']) {
        await assert.rejects(change(set), { constraint: 'tasks_terminal_check' });
      }
    });
  }

  test("the schema rejects an update that lowers a task's (fence_generation, fence_index) pair", async () => {
    await change('fence_generation = 2, fence_index = 10');
    await assert.rejects(change('fence_index = 9'), { constraint: 'tasks_fence_check' });
    await assert.rejects(change('fence_generation = 1, fence_index = 99'), { constraint: 'tasks_fence_check' });
    await change('fence_generation = 3, fence_index = 0');
  });

  test('the cluster table allows one row, with a positive generation and a non-negative cursor', async () => {
    await client.query(`INSERT INTO cluster (cluster_id) VALUES ('one')`);
    await assert.rejects(client.query(`INSERT INTO cluster (cluster_id) VALUES ('two')`), { code: '23505' });
    await assert.rejects(client.query(`INSERT INTO cluster (singleton, cluster_id) VALUES (false, 'two')`), {
      constraint: 'cluster_singleton_check',
    });
    await assert.rejects(client.query('UPDATE cluster SET generation = 0'), { constraint: 'cluster_generation_check' });
    await assert.rejects(client.query('UPDATE cluster SET cursor = -1'), { constraint: 'cluster_cursor_check' });
    await client.query('DELETE FROM cluster');
  });

  test('the schema rejects a permanent blob without its content, and an update of a permanent blob', async () => {
    const id = `md5('x')::uuid`;
    await client.query(`INSERT INTO blob_objects (id, bytes) VALUES (${id}, 3)`);
    const insert = `INSERT INTO blobs VALUES (sha256('x'), ${id}, true)`;
    await assert.rejects(client.query(insert), { constraint: 'blobs_size_check' });
    await client.query(`INSERT INTO blob_chunks VALUES (${id}, 0, 'xyz'); ${insert}`);
    await assert.rejects(client.query(`UPDATE blobs SET permanent = false WHERE digest = sha256('x')`), {
      constraint: 'blobs_immutable_check',
    });
    await assert.rejects(client.query(`INSERT INTO blob_chunks VALUES (${id}, 1, '')`), {
      constraint: 'blob_chunks_content_check',
    });
    await assert.rejects(client.query(`DELETE FROM blob_objects WHERE id = ${id}`), { code: '23503' });
    await assert.rejects(client.query(`INSERT INTO blobs VALUES ('short', ${id})`), {
      constraint: 'blobs_digest_check',
    });
  });

  test('a circuit must reference a stored manifest with the same circuit ID', async () => {
    const circuit = (name: string, manifest: string, digest = `sha256('x')`) =>
      client.query(
        `INSERT INTO circuit_versions (owner, circuit_id, digest, manifest) VALUES ('', '${name}', ${digest}, '${manifest}')`,
      );
    await assert.rejects(circuit('merkle-8', '{"circuitId": "merkle-9"}'), {
      constraint: 'circuit_versions_manifest_check',
    });
    await assert.rejects(circuit('merkle-8', '[]'), { constraint: 'circuit_versions_manifest_check' });
    await assert.rejects(circuit('merkle-8', '{"circuitId": "merkle-8"}', `sha256('nowhere')`), { code: '23503' });
  });
});
