/** Tests the task routes: submit, status, long polls, batches, cancel, resubmit and list. */
import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { after, before, beforeEach, describe, test } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { packElements, R, sha256Hex, ZkraftError } from '../../src/common/index.ts';
import { MerkleTree } from '../../src/prover/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';
import { until } from '../support/polling.ts';
import { execute } from '../support/postgres.ts';
import {
  get,
  HOUR_MS,
  hasher,
  memoryArtifacts,
  submit,
  type TestGateway,
  testGateway,
  VKEY_TEXT,
  withGateway,
} from './support.ts';

const BODY = { leaves: ['1', '2', '3'], leaf_index: 1 };
const PATH = (await MerkleTree.build({ leaves: [1n, 2n, 3n], depth: 8, hasher })).path(1);
const UNKNOWN_ID = '00000000-0000-4000-8000-000000000000';

const unavailable = () => Promise.reject(new ZkraftError('database_unavailable', 'PostgreSQL cannot be reached'));

// Starting a gateway takes longer than a test, so the suites that need no options share one.
const fixture = await testGateway();
const { url } = fixture.gateway;
after(() => fixture.gateway.close());

describe('task submission', () => {
  beforeEach(fixture.deleteTasks);

  test('submitting a new task returns 202 with X-Cache MISS and a Location header', async () => {
    const response = await submit(fixture.gateway.url, BODY);
    assert.equal(response.status, 202);
    assert.equal(response.headers.get('x-cache'), 'MISS');
    assert.deepEqual(Object.keys(response.json), ['success', 'task_id', 'status', 'message', 'request_id']);
    assert.equal(response.json.status, 'pending');
    assert.equal(response.headers.get('location'), `/api/v1/tasks/${response.json.task_id}`);
  });

  test('the task row is committed before the gateway returns 202', async () => {
    const { status, json } = await submit(url, BODY);
    assert.equal(status, 202);
    const rows = await execute(fixture.connectionString, 'SELECT id, status FROM tasks');
    assert.deepEqual(rows, [{ id: json.task_id, status: 'pending' }]);
  });

  test('twenty concurrent identical submissions create one task', async () => {
    const responses = await Promise.all(Array.from({ length: 20 }, () => submit(url, BODY)));
    assert.equal(new Set(responses.map(({ json }) => json.task_id)).size, 1);
    assert.deepEqual(responses.map(({ status }) => status).sort(), [...Array(19).fill(200), 202]);
  });

  test('a repeated request returns the same task with 200 and X-Cache HIT, whether its leaves are decimal or hex', async () => {
    const first = await submit(fixture.gateway.url, BODY);
    for (const leaves of [
      ['1', '2', '3'],
      ['0x1', '0x0002', '0X3'.toLowerCase()],
    ]) {
      const again = await submit(fixture.gateway.url, { leaf_index: BODY.leaf_index, leaves });
      assert.equal(again.status, 200);
      assert.equal(again.headers.get('x-cache'), 'HIT');
      assert.equal(again.json.task_id, first.json.task_id);
    }
  });

  test('deduplication compares the index, depth, leaves, leaf order and external hash, but not the priority', async () => {
    const first = await submit(fixture.gateway.url, BODY);
    const others = [
      { leaf_index: 2 },
      { depth: 10 },
      { leaves: ['1', '2', '4'] },
      { leaves: ['2', '1', '3'] },
      { leaves: ['1', '2', '3', '4'] },
      { external_hash: '9' },
    ];
    const ids = new Set([first.json.task_id]);
    for (const other of others) ids.add((await submit(fixture.gateway.url, { ...BODY, ...other })).json.task_id);
    assert.equal(ids.size, others.length + 1);
    const same = await submit(fixture.gateway.url, { ...BODY, priority: 9, depth: 8, external_hash: '0x0' });
    assert.equal(same.json.task_id, first.json.task_id);
  });

  test('a submission with "fresh": true creates a new task even if an identical one exists', async () => {
    const first = await submit(fixture.gateway.url, BODY);
    const second = await submit(fixture.gateway.url, { ...BODY, fresh: true });
    assert.equal(second.status, 202);
    assert.notEqual(second.json.task_id, first.json.task_id);
  });

  test('repeating the submission of a failed task creates a new task', async () => {
    const first = await submit(fixture.gateway.url, BODY);
    await fixture.finish(first.json.task_id, { status: 'failed', errorCode: 'attempts_exhausted', errorMessage: 'no' });
    assert.equal((await submit(fixture.gateway.url, BODY)).status, 202);
  });

  test('reusing an idempotency key with a different body returns 409', async () => {
    const headers = { 'idempotency-key': 'order 7' };
    const first = await submit(fixture.gateway.url, BODY, headers);
    assert.equal((await submit(fixture.gateway.url, BODY, headers)).json.task_id, first.json.task_id);
    const other = await submit(fixture.gateway.url, { ...BODY, leaf_index: 0 }, headers);
    assert.equal(other.status, 409);
    assert.equal(other.json.code, 'idempotency_conflict');
  });

  test('circuit_version must be the manifest digest of the circuit, and the task reports that digest', async () => {
    const circuit_version = (await memoryArtifacts().circuits.findVersion(undefined, 'merkle-8'))?.digest;
    const { json } = await submit(fixture.gateway.url, { ...BODY, circuit_version });
    assert.equal(
      (await get(fixture.gateway.url, `/api/v1/tasks/${json.task_id}`)).json.circuit_version,
      circuit_version,
    );
    const other = await submit(fixture.gateway.url, { ...BODY, depth: 10, circuit_version });
    assert.deepEqual([other.status, other.json.code], [404, 'circuit_not_found']);
  });

  test('the gateway passes all request fields and the Merkle path to the store', async (t) => {
    const insert = t.mock.method(fixture.store.tasks, 'insert');
    const external = '123';
    await submit(
      fixture.gateway.url,
      { ...BODY, priority: 3, external_hash: external },
      { 'x-request-id': 'my.request-1', 'idempotency-key': 'k' },
    );
    const task = insert.mock.calls[0]?.arguments[0];
    const { payload, input, group, priority, circuitId, requestId, idempotencyKey, fresh } = task ?? {};
    assert.deepEqual(
      { payload, input, group, priority, circuitId, requestId, idempotencyKey, fresh },
      {
        ...merkleTask(PATH, 123n),
        group: String(PATH.root),
        priority: 3,
        circuitId: 'merkle-8',
        requestId: 'my.request-1',
        idempotencyKey: 'k',
        fresh: false,
      },
    );
  });

  test('for submissions with the same leaves, the gateway builds the tree once per owner and depth', async (t) => {
    const build = t.mock.method(MerkleTree, 'build');
    const keys = ['alice', 'bob'].map((name) => ({ name, sha256: sha256Hex(`${name}-key`) }));
    await withGateway({ authentication: { mode: 'keys', keys } }, async ({ gateway }) => {
      await Promise.all([0, 1, 2].map((leaf_index) => submit(gateway.url, { ...BODY, leaf_index }, alice)));
      assert.equal(build.mock.callCount(), 1);
      await submit(gateway.url, { ...BODY, depth: 10 }, alice);
      await submit(gateway.url, BODY, bob);
      assert.equal(build.mock.callCount(), 3);
    });
  });

  test('a submission with 1000 leaves is accepted', async () => {
    const leaves = Array.from({ length: 1000 }, (_, i) => String(i + 1));
    assert.equal((await submit(fixture.gateway.url, { leaves, leaf_index: 999, depth: 10 })).status, 202);
  });

  test('submissions return 503 with Retry-After during a database outage and succeed afterwards', async (t) => {
    t.mock.method(fixture.store.tasks, 'insert', unavailable, { times: 1 });
    const duringOutage = await submit(fixture.gateway.url, BODY);
    assert.deepEqual([duringOutage.status, duringOutage.json.code], [503, 'database_unavailable']);
    assert.match(duringOutage.headers.get('retry-after') ?? '', /^\d+$/);
    assert.equal((await submit(fixture.gateway.url, BODY)).status, 202);
  });

  test('an unexpected exception returns 500 without revealing its message', async (t) => {
    for (const method of ['insert', 'find'] as const) {
      t.mock.method(fixture.store.tasks, method, () =>
        Promise.reject(new TypeError('cannot read secret of undefined')),
      );
    }
    for (const response of [
      await submit(fixture.gateway.url, BODY),
      await get(fixture.gateway.url, `/api/v1/tasks/${UNKNOWN_ID}`),
    ]) {
      assert.deepEqual([response.status, response.json.code], [500, 'internal']);
      assert.doesNotMatch(response.json.error, /secret/);
    }
  });
});

describe('task status', () => {
  let fixture: TestGateway;
  let id: string;
  /** Number of calls of `waitTerminal` that have not returned. */
  let waiters = 0;
  async function start(): Promise<void> {
    fixture = await testGateway({ longPollMaxMs: HOUR_MS, longPollsMax: 4 });
    const { tasks } = fixture.store;
    const waitTerminal = tasks.waitTerminal.bind(tasks);
    tasks.waitTerminal = (...args) => {
      waiters += 1;
      return waitTerminal(...args).finally(() => waiters--);
    };
  }
  before(start);
  beforeEach(async () => {
    await fixture.deleteTasks();
    id = (await submit(fixture.gateway.url, BODY)).json.task_id;
  });
  after(() => fixture.gateway.close());

  const completed = {
    status: 'completed' as const,
    attempt: 1,
    workerId: 'worker-1',
    startedAtMs: Date.parse('2026-01-02T03:04:05.678Z'),
    proof: packElements([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n]),
    publicSignals: packElements([11n, 0n]),
  };

  test('the status response for a pending task includes its circuit and trusted setup, but no proof', async () => {
    const { status, json } = await get(fixture.gateway.url, `/api/v1/tasks/${id}`);
    assert.equal(status, 200);
    assert.equal(json.status, 'pending');
    assert.equal(json.circuit_id, 'merkle-8');
    assert.equal(json.circuit_type, 'merkle');
    assert.equal(json.trusted_setup, 'single-party');
    assert.equal(json.verification_key_id, sha256Hex(VKEY_TEXT));
    assert.equal(json.merkle_root, String(PATH.root));
    assert.match(json.created_at, /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$/);
    for (const absent of ['proof', 'public_signals', 'error', 'code', 'worker_id', 'started_at', 'completed_at']) {
      assert.equal(absent in json, false, absent);
    }
  });

  test('the status response for a completed task has its proof and public signals in snarkjs format', async () => {
    await fixture.finish(id, completed);
    const { json } = await get(fixture.gateway.url, `/api/v1/tasks/${id.toUpperCase()}`);
    assert.deepEqual(json.proof, {
      pi_a: ['1', '2', '1'],
      pi_b: [
        ['3', '4'],
        ['5', '6'],
        ['1', '0'],
      ],
      pi_c: ['7', '8', '1'],
      protocol: 'groth16',
      curve: 'bn128',
    });
    assert.deepEqual(json.public_signals, ['11', '0']);
    assert.deepEqual([json.attempt, json.worker_id, json.started_at], [1, 'worker-1', '2026-01-02T03:04:05.678Z']);
  });

  test("the status response includes the task's Merkle root both before and after completion", async () => {
    const root = String(PATH.root);
    assert.equal((await get(fixture.gateway.url, `/api/v1/tasks/${id}`)).json.merkle_root, root);
    await fixture.finish(id, completed);
    assert.equal((await get(fixture.gateway.url, `/api/v1/tasks/${id}`)).json.merkle_root, root);
  });

  test('reading a failed task returns 200 with its error message and code', async () => {
    await fixture.finish(id, { status: 'failed', errorCode: 'attempts_exhausted', errorMessage: 'tried 3 times' });
    const { status, json } = await get(fixture.gateway.url, `/api/v1/tasks/${id}`);
    assert.deepEqual([status, json.success, json.status], [200, true, 'failed']);
    assert.deepEqual([json.error, json.code], ['tried 3 times', 'attempts_exhausted']);
  });

  const longPoll = (wait = '1h') => get(fixture.gateway.url, `/api/v1/tasks/${id}?wait=${wait}`);
  const untilWaiters = (count: number) => until(() => waiters === count);
  const rawLongPoll = (): Socket => {
    const socket = connect(fixture.gateway.port, '127.0.0.1');
    socket.write(`GET /api/v1/tasks/${id}?wait=1h HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`);
    return socket;
  };

  test('a long poll returns as soon as the task finishes', async () => {
    const waiting = longPoll();
    await untilWaiters(1);
    const completedAt = new Date();
    await fixture.finish(id, { ...completed, completedAtMs: completedAt.getTime() });
    const { json } = await waiting;
    assert.deepEqual(
      [json.status, json.public_signals, json.proof.pi_c[0], json.completed_at],
      ['completed', ['11', '0'], '7', completedAt.toISOString()],
    );
  });

  test('a long poll waits for the requested time, capped at the maximum, then returns the current status', async (t) => {
    const timeouts: number[] = [];
    t.mock.method(fixture.store.tasks, 'waitTerminal', (owner: string, taskId: string, timeoutMs: number) => {
      timeouts.push(timeoutMs);
      return fixture.store.tasks.find(owner, taskId);
    });
    for (const wait of ['200ms', '5h']) {
      const { status, json } = await longPoll(wait);
      assert.deepEqual([status, json.status], [200, 'pending']);
    }
    assert.deepEqual(timeouts, [200, HOUR_MS]);
  });

  test('a long poll for a finished or unknown task returns without waiting', async () => {
    await fixture.finish(id, completed);
    assert.equal((await longPoll()).json.status, 'completed');
    assert.equal((await get(fixture.gateway.url, `/api/v1/tasks/${UNKNOWN_ID}?wait=1h`)).status, 404);
  });

  test('a client at its long-poll limit gets 429 until its open polls return [mutant:gateway-long-polls]', async () => {
    const waiting = [longPoll(), longPoll()];
    await untilWaiters(2);
    const rejected = await longPoll('1s');
    assert.deepEqual([rejected.status, rejected.json.code], [429, 'rate_limited']);
    assert.ok(rejected.headers.get('retry-after'));
    await fixture.finish(id, completed);
    for (const response of await Promise.all(waiting)) assert.equal(response.json.status, 'completed');
    id = (await submit(fixture.gateway.url, { ...BODY, fresh: true })).json.task_id;
    assert.equal((await longPoll('1ms')).status, 200);
  });

  test('a long poll stops waiting when the client disconnects', async () => {
    const socket = rawLongPoll();
    await untilWaiters(1);
    socket.destroy();
    await untilWaiters(0);
  });

  test('a long poll does not wait if the client disconnected during the initial lookup', async (t) => {
    let serverSocket: Socket;
    const onRequest = (event: unknown): void => {
      serverSocket = (event as { socket: Socket }).socket;
    };
    subscribe('http.server.request.start', onRequest);
    t.after(() => unsubscribe('http.server.request.start', onRequest));
    const socket = rawLongPoll();
    const find = fixture.store.tasks.find.bind(fixture.store.tasks);
    const disconnectThenFind = async (owner: string) => {
      socket.destroy();
      await once(serverSocket, 'close');
      return await find(owner, id);
    };
    t.mock.method(fixture.store.tasks, 'find', disconnectThenFind, { times: 1 });
    const waitTerminal = t.mock.method(fixture.store.tasks, 'waitTerminal');
    await until(() => waitTerminal.mock.callCount() === 1);
    await untilWaiters(0);
  });

  test('on shutdown, the gateway answers open long polls with the current task status and stops accepting requests', async (t) => {
    t.after(start);
    const waiting = longPoll();
    await untilWaiters(1);
    await fixture.gateway.close();
    const response = await waiting;
    assert.deepEqual([response.status, response.json.status], [200, 'pending']);
    await assert.rejects(get(fixture.gateway.url, '/livez'));
  });

  test('a long poll gets 503 if the database becomes unavailable during the wait', async (t) => {
    const waiting = longPoll();
    await untilWaiters(1);
    t.mock.method(fixture.store.tasks, 'find', unavailable);
    await fixture.finish(id, completed);
    assert.equal((await waiting).status, 503);
  });
});

describe('leaf validation', () => {
  beforeEach(fixture.deleteTasks);

  test('a submission with an out-of-range, oversized or non-numeric leaf gets 400 and is not stored', async () => {
    const long = [`0x1${'0'.repeat(64)}`, '9'.repeat(100)];
    const bad = [...long, R.toString(), `0x${'f'.repeat(64)}`, '-1', 'leaf'];
    for (const leaf of bad) {
      const { status, json } = await submit(fixture.gateway.url, { leaves: ['1', leaf], leaf_index: 0 });
      assert.deepEqual([status, json.code], [400, 'invalid_leaf'], leaf);
      assert.match(json.error, /leaves\[1\]/);
    }
    assert.equal(await fixture.countTasks(), 0);
  });

  test('a submission with an out-of-range leaf index gets 400 and is not stored', async () => {
    for (const index of [2, 999]) {
      const { status, json } = await submit(fixture.gateway.url, { leaves: ['1', '2'], leaf_index: index });
      assert.deepEqual([status, json.code], [400, 'invalid_leaf_index']);
    }
    assert.equal(await fixture.countTasks(), 0);
  });
});

const BATCH_BODY = { leaves: ['1', '2', '3'], leaf_indices: [2, 0, 2] };
const PROOF = {
  status: 'completed' as const,
  proof: packElements([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n]),
  publicSignals: packElements([9n, 0n]),
};

describe('batches', () => {
  beforeEach(fixture.deleteTasks);

  const submitted = async (): Promise<string> => (await submit(url, BATCH_BODY)).json.task_id;

  test('a repeated batch is deduplicated unless "fresh" is set or the leaf indices, index order or external hash differ', async () => {
    const first = await submit(url, BATCH_BODY);
    assert.deepEqual([first.status, first.headers.get('x-cache')], [202, 'MISS']);
    const again = await submit(url, BATCH_BODY);
    assert.deepEqual([again.status, again.json.task_id], [200, first.json.task_id]);
    const ids = new Set([first.json.task_id]);
    for (const other of [
      { leaf_indices: [0, 2, 2] },
      { leaf_indices: [2, 0] },
      { external_hash: '5' },
      { fresh: true },
    ]) {
      ids.add((await submit(url, { ...BATCH_BODY, ...other })).json.task_id);
    }
    assert.equal(ids.size, 5);
    const { json } = await submit(url, { leaves: BATCH_BODY.leaves, leaf_index: 2 });
    assert.ok(await fixture.store.tasks.find('anonymous', json.task_id), 'leaf_index creates a single task');
  });

  test('the status response for a batch counts its pending items and reports the error of a failed item', async (t) => {
    const waitBatch = t.mock.method(fixture.store.batches, 'waitBatch');
    const id = await submitted();
    await fixture.finishItem(id, 0, PROOF);
    const partial = await get(url, `/api/v1/tasks/${id}`);
    assert.deepEqual([partial.json.status, partial.json.size, partial.json.counts.pending], ['in_progress', 3, 2]);
    await fixture.finishItem(id, 1, { status: 'failed', errorCode: 'attempts_exhausted', errorMessage: 'five times' });
    const waiting = get(url, `/api/v1/tasks/${id}?wait=20s`);
    await until(() => waitBatch.mock.callCount() > 0);
    await fixture.finishItem(id, 2, PROOF);
    const { json } = await waiting;
    assert.deepEqual([json.status, json.code], ['failed', 'attempts_exhausted']);
    assert.match(json.error, /position 1: five times/);
  });

  test('the status of a batch has a rate and an estimated end until its last item has finished', async () => {
    const id = await submitted();
    const proof = { ...PROOF, startedAtMs: Date.now() - 500 };
    const finish = (position: number) =>
      fixture.finishItem(id, position, { ...proof, completedAtMs: proof.startedAtMs + 500 });
    await finish(2);
    const { json: advancing } = await get(url, `/api/v1/tasks/${id}`);
    assert.equal(advancing.proofs_per_second, 2);
    assert.ok(advancing.estimated_completion_at > advancing.created_at);
    await finish(0);
    await finish(1);
    const { json: finished } = await get(url, `/api/v1/tasks/${id}`);
    assert.deepEqual([finished.proofs_per_second, finished.estimated_completion_at], [undefined, undefined]);
  });

  test('batch results are returned in request order as items finish, and every page but the last has next_after', async (t) => {
    const id = await submitted();
    const path = `/api/v1/tasks/${id}/results`;
    assert.deepEqual([(await get(url, path)).json.results, (await get(url, path)).json.next_after], [[], -1]);
    const waitItem = t.mock.method(fixture.store.batches, 'waitItem');
    const waiting = get(url, `${path}?after=-1&wait=20s`);
    await until(() => waitItem.mock.callCount() > 0);
    await fixture.finishItem(id, 0, PROOF);
    const first = (await waiting).json;
    assert.equal(first.results.length, 1);
    const { proof, position, leaf_index, status, public_signals } = first.results[0];
    assert.deepEqual([position, leaf_index, status, public_signals], [0, 2, 'completed', ['9', '0']]);
    assert.deepEqual(proof.pi_a, ['1', '2', '1']);
    assert.equal(first.next_after, 0);
    await fixture.finishItem(id, 1, { status: 'cancelled', errorCode: 'task_cancelled', errorMessage: 'not wanted' });
    await fixture.finishItem(id, 2, PROOF);
    const rest = (await get(url, `${path}?after=0`)).json;
    assert.deepEqual(
      rest.results.map((r: { status: string; code?: string }) => [r.status, r.code]),
      [
        ['cancelled', 'task_cancelled'],
        ['completed', undefined],
      ],
    );
    assert.equal(rest.next_after, undefined);
    assert.equal((await get(url, `${path}?limit=2`)).json.next_after, 1);
  });

  test('a page of results ends early if its items have many public signals', async () => {
    const { json } = await submit(url, {
      leaves: ['71', '72'],
      items: Array.from({ length: 20 }, (_, i) => ({ leaf_index: 0, external_hash: String(i) })),
    });
    const result = { ...PROOF, publicSignals: new Uint8Array(1024 * 32) };
    for (let position = 0; position < 20; position++) await fixture.finishItem(json.task_id, position, result);
    const page = (await get(url, `/api/v1/tasks/${json.task_id}/results`)).json;
    assert.deepEqual([page.results.length, page.next_after], [16, 15]);
  });

  test('a batch can be cancelled but not resubmitted', async () => {
    const id = await submitted();
    const cancellation = await post(url, `/api/v1/tasks/${id}/cancel`);
    assert.deepEqual([cancellation.status, cancellation.json.task_id], [202, id]);
    assert.equal((await post(url, `/api/v1/tasks/${id}/cancel`)).status, 200);
    const again = await post(url, `/api/v1/tasks/${id}/resubmit`);
    assert.deepEqual([again.status, again.json.code], [400, 'invalid_request']);
    assert.match(String(again.json.error), /send the original request/);
    for (const position of [0, 1, 2]) await fixture.finishItem(id, position, { status: 'cancelled' });
    assert.equal((await post(url, `/api/v1/tasks/${id}/cancel`)).json.code, 'task_ended');
  });

  test('the results route returns 404 for a task that is not a batch', async () => {
    const { json } = await submit(url, { leaves: ['1'], leaf_index: 0 });
    const response = await get(url, `/api/v1/tasks/${json.task_id}/results`);
    assert.deepEqual([response.status, response.json.code], [404, 'task_not_found']);
  });
});

const post = async (url: string, path: string, headers: Record<string, string> = {}) => {
  const response = await fetch(url + path, { method: 'POST', headers });
  return {
    status: response.status,
    headers: response.headers,
    json: (await response.json()) as Record<string, string>,
  };
};

describe('task cancellation and resubmission', () => {
  beforeEach(fixture.deleteTasks);

  const submitted = async (): Promise<string> => (await submit(url, BODY)).json.task_id;

  test('cancelling a pending task returns 202 and sets cancel_requested_at, and repeating the request returns 200', async () => {
    const id = await submitted();
    const first = await post(url, `/api/v1/tasks/${id.toUpperCase()}/cancel`);
    assert.equal(first.status, 202);
    assert.deepEqual([first.json.task_id, first.json.status], [id, 'pending']);
    assert.equal((await post(url, `/api/v1/tasks/${id}/cancel`)).status, 200);
    assert.match((await get(url, `/api/v1/tasks/${id}`)).json.cancel_requested_at, /^\d{4}-.*Z$/);
  });

  test('cancelling a finished task returns 409 task_ended and the status of the task', async () => {
    for (const status of ['completed', 'failed', 'cancelled'] as const) {
      const id = (await submit(url, { ...BODY, fresh: true })).json.task_id;
      await fixture.finish(id, { status });
      const { status: http, json } = await post(url, `/api/v1/tasks/${id}/cancel`);
      assert.deepEqual([http, json.code, json.status, json.success], [409, 'task_ended', status, false]);
    }
  });

  test('resubmitting a failed or cancelled task creates one new task that refers to the original', async () => {
    for (const status of ['failed', 'cancelled'] as const) {
      const id = (await submit(url, { ...BODY, fresh: true })).json.task_id;
      await fixture.finish(id, { status, errorCode: 'internal' });
      const again = await post(url, `/api/v1/tasks/${id}/resubmit`);
      assert.equal(again.status, 202);
      assert.equal(again.headers.get('location'), `/api/v1/tasks/${again.json.task_id}`);
      assert.notEqual(again.json.task_id, id);
      assert.equal((await get(url, `/api/v1/tasks/${again.json.task_id}`)).json.resubmitted_from, id);
      const twice = await post(url, `/api/v1/tasks/${id}/resubmit`);
      assert.deepEqual([twice.status, twice.json.task_id], [200, again.json.task_id]);
      const { json: original } = await get(url, `/api/v1/tasks/${id}`);
      assert.deepEqual([original.status, original.resubmitted_as], [status, [again.json.task_id]]);
    }
  });

  test('resubmitting a pending or completed task returns 409', async () => {
    const id = await submitted();
    const pending = await post(url, `/api/v1/tasks/${id}/resubmit`);
    assert.deepEqual([pending.status, pending.json.code, pending.json.status], [409, 'task_not_failed', 'pending']);
    await fixture.finish(id, { status: 'completed' });
    assert.equal((await post(url, `/api/v1/tasks/${id}/resubmit`)).json.status, 'completed');
  });

  test('the cancel route accepts an empty body with a JSON Content-Type', async () => {
    const id = await submitted();
    const response = await fetch(`${url}/api/v1/tasks/${id}/cancel`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
    });
    assert.equal(response.status, 202);
  });

  test('repeating the submission of a cancelled task creates a new task', async () => {
    const id = await submitted();
    await fixture.finish(id, { status: 'cancelled' });
    const again = await submit(url, BODY);
    assert.equal(again.status, 202);
    assert.notEqual(again.json.task_id, id);
  });

  test('the cancel and resubmit routes reject malformed and unknown task IDs', async () => {
    for (const action of ['cancel', 'resubmit']) {
      assert.equal((await post(url, `/api/v1/tasks/seven/${action}`)).json.code, 'invalid_task_id');
      assert.equal((await post(url, `/api/v1/tasks/${UNKNOWN_ID}/${action}`)).json.code, 'task_not_found');
    }
  });

  test("an owner cannot cancel or resubmit another owner's task", async () => {
    const keys = ['alice', 'mallory'].map((name) => ({ name, sha256: sha256Hex(`key-of-${name}`) }));
    const keyed = await testGateway({ authentication: { mode: 'keys', keys } });
    try {
      const as = (name: string) => ({ authorization: `Bearer key-of-${name}` });
      const id = (await submit(keyed.gateway.url, BODY, as('alice'))).json.task_id;
      assert.equal((await post(keyed.gateway.url, `/api/v1/tasks/${id}/cancel`, as('mallory'))).status, 404);
      assert.equal((await keyed.store.tasks.find('alice', id))?.cancel_requested_at, null);
      await keyed.finish(id, { status: 'failed', errorCode: 'internal' });
      assert.equal((await post(keyed.gateway.url, `/api/v1/tasks/${id}/resubmit`, as('mallory'))).status, 404);
      assert.equal(await keyed.countTasks(), 1);
    } finally {
      await keyed.gateway.close();
    }
  });

  test('the SDK reports a successful cancellation even if the first response was lost', async () => {
    const cancelAndLoseResponse = async (status: 'cancelled' | 'failed') => {
      const id = await submitted();
      let calls = 0;
      const client = createClient({
        url,
        fetch: async (input, init) => {
          const response = await fetch(input, init);
          if (calls++ > 0) return response;
          await fixture.finish(id, { status, errorCode: 'internal' });
          throw new TypeError('fetch failed');
        },
      });
      return await client.cancelTask(id);
    };
    assert.equal((await cancelAndLoseResponse('cancelled')).status, 'cancelled');
    await assert.rejects(cancelAndLoseResponse('failed'), { code: 'task_ended' });
  });

  test('the SDK cancels and resubmits a task', async () => {
    const client = createClient({ url });
    const id = await submitted();
    const cancellation = await client.cancelTask(id);
    assert.deepEqual([cancellation.task_id, cancellation.status], [id, 'pending']);
    assert.ok((await client.getTask(id)).cancel_requested_at);
    await fixture.finish(id, { status: 'cancelled' });
    await assert.rejects(client.cancelTask(id), { code: 'task_ended' });
    const again = await client.resubmitTask(id);
    assert.equal(again.created, true);
    assert.equal((await client.getTask(again.task_id)).resubmitted_from, id);
    assert.equal((await client.resubmitTask(id)).created, false);
    await assert.rejects(client.resubmitTask(again.task_id), { code: 'task_not_failed' });
  });
});

const alice = { authorization: 'Bearer alice-key' };
const bob = { authorization: 'Bearer bob-key' };

describe('task list', () => {
  let fixture: TestGateway;
  const ids: string[] = [];
  const list = (query = '', headers = alice) => get(fixture.gateway.url, `/api/v1/tasks${query}`, headers);

  before(async () => {
    fixture = await testGateway({
      authentication: {
        mode: 'keys',
        keys: [
          { name: 'alice', sha256: sha256Hex('alice-key') },
          { name: 'bob', sha256: sha256Hex('bob-key') },
        ],
      },
    });
    for (let i = 0; i < 25; i++) {
      const { json } = await submit(fixture.gateway.url, { leaves: ['1', String(i + 2)], leaf_index: 0 }, alice);
      ids.push(json.task_id);
    }
    await fixture.finish(ids[3] as string, {
      status: 'failed',
      errorCode: 'attempts_exhausted',
      errorMessage: 'five times',
    });
  });
  after(() => fixture.gateway.close());

  test("pagination returns each of the owner's tasks once, 20 per page by default", async () => {
    const seen: string[] = [];
    let query = '';
    for (let pages = 1; ; pages++) {
      const { status, json } = await list(query);
      assert.equal(status, 200);
      seen.push(...json.tasks.map((task: { task_id: string }) => task.task_id));
      if (json.next_cursor === undefined) {
        assert.equal(pages, 2);
        break;
      }
      assert.equal(json.tasks.length, 20);
      query = `?cursor=${json.next_cursor}`;
    }
    assert.deepEqual([...seen].sort(), [...ids].sort());
  });

  test("the task list does not show another owner's tasks, even when given that owner's pagination cursor", async () => {
    const { json } = await list('?limit=1');
    for (const query of ['', `?cursor=${json.next_cursor}`, '?status=pending']) {
      assert.deepEqual((await list(query, bob)).json.tasks, []);
    }
  });

  test('the task list can be filtered by status and includes the error of a failed task', async () => {
    const { json } = await list('?status=failed');
    assert.deepEqual(
      json.tasks.map((task: { task_id: string; code: string; error: string }) => [task.task_id, task.code, task.error]),
      [[ids[3], 'attempts_exhausted', 'five times']],
    );
    assert.equal('proof' in json.tasks[0], false);
    assert.equal((await list('?status=pending&limit=100')).json.tasks.length, 24);
  });

  test('the task list rejects an invalid or unknown query parameter with a 400 that names the parameter', async () => {
    const forged = Buffer.from("1 ' OR true --").toString('base64url');
    for (const [query, field] of [
      ['?limit=0', 'limit'],
      ['?limit=1001', 'limit'],
      ['?limit=ten', 'limit'],
      ['?limit=5&limit=6', 'limit'],
      ['?cursor=', 'cursor'],
      ['?cursor=abc', 'cursor'],
      [`?cursor=${forged}`, 'cursor'],
      ['?cursor=%00', 'cursor'],
      ['?status=done', 'status'],
      ['?owner=bob', 'owner'],
    ]) {
      const { status, json } = await list(query);
      assert.deepEqual([status, json.code], [400, 'invalid_request'], query);
      assert.match(json.error, new RegExp(field as string), query);
    }
  });
});
