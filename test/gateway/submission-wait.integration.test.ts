/** Tests `wait` on a submission, over HTTP and through the SDK and the CLI. */
import assert from 'node:assert/strict';
import { after, beforeEach, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { packElements, ZkraftError } from '../../src/common/index.ts';
import { newApiKey } from '../../src/store/index.ts';
import { callCli } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { assertError, get, HOUR_MS, type JsonResponse, type TestGateway, testGateway, withGateway } from './support.ts';

const BODY = { leaves: ['1', '2', '3'], leaf_index: 1 };
const COMPLETED = {
  status: 'completed',
  proof: packElements([1n, 2n, 3n, 4n, 5n, 6n, 7n, 8n]),
  publicSignals: packElements([11n, 0n]),
} as const;

// One client gets two long polls.
const fixture = await testGateway({ longPollMaxMs: HOUR_MS, longPollsMax: 4 });
const { url } = fixture.gateway;
beforeEach(fixture.deleteTasks);
after(() => fixture.gateway.close());

async function post(path: string, body: object, init: RequestInit = {}, base = url): Promise<JsonResponse> {
  const headers = { 'content-type': 'application/json', ...init.headers };
  const request = { ...init, method: 'POST', headers, body: JSON.stringify(body) };
  const response = await fetch(`${base}/api/v1/tasks/${path}`, request);
  return { status: response.status, headers: response.headers, json: await response.json() };
}

/** Returns a function that resolves to the ID of the task of the gateway's `n`th long poll, once that has begun. */
function watchPolls(t: TestContext, { store }: TestGateway = fixture): (n?: number) => Promise<string> {
  const { mock } = t.mock.method(store.tasks, 'waitTerminal');
  const ids: string[] = [];
  const { waitTerminal } = Object.getPrototypeOf(store.tasks);
  mock.mockImplementation((...args) => {
    ids.push(args[1]);
    return waitTerminal.apply(store.tasks, args);
  });
  return async (n = 1) => {
    await until(() => ids.length >= n);
    return ids[n - 1] as string;
  };
}

async function metric(series: string): Promise<number> {
  const lines = (await (await fetch(`${url}/metrics`)).text()).split('\n');
  const [name = '', label = ''] = series.split(' ');
  const matching = lines.filter((line) => line.startsWith(`${name}{`) && line.includes(label));
  return matching.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
}

function assertReceipt({ status, json }: JsonResponse): void {
  assert.deepEqual([status, Object.keys(json)], [202, ['success', 'task_id', 'status', 'message', 'request_id']]);
}

/** Returns a client, and the requests that it has sent. `alter` can replace the nth response. */
function recordingClient(alter = (r: Response, _n: number) => r) {
  const sent: string[] = [];
  const send: typeof fetch = async (input, init) => {
    const n = sent.push(`${init?.method}${String(input).includes('wait=') ? ' wait' : ''}`);
    return alter(await fetch(input, init), n);
  };
  return { sent, client: createClient({ url, fetch: send, retry: { initialMs: 1 } }) };
}

test('the response is the whole task, with 202, and with 200 for a retry that has another wait', async (t) => {
  const polled = watchPolls(t);
  const headers = { 'idempotency-key': 'one', 'x-request-id': 'r' };
  const waiting = post('merkle?wait=1h', BODY, { headers });
  const id = await polled();
  await fixture.finish(id, COMPLETED);
  const { json: task } = await get(url, `/api/v1/tasks/${id}`, headers);
  assert.deepEqual(task.public_signals, ['11', '0']);
  const responses = [await waiting, await post('merkle?wait=0s', BODY, { headers })];
  assert.deepEqual(
    responses.map(({ status, json: { message: _, ...rest } }) => [status, rest]),
    [202, 200].map((status) => [status, task]),
  );
  const plain = await post('merkle', BODY, { headers });
  assert.deepEqual([plain.json.task_id, plain.json.proof], [id, undefined]);
});

test('a batch that ends in time is returned with its counts', async () => {
  const waiting = post('merkle?wait=1h', { leaves: BODY.leaves, leaf_indices: [0] });
  await until(async () => (await fixture.countTasks()) === 1);
  await fixture.finish((await get(url, '/api/v1/tasks')).json.tasks[0].task_id, COMPLETED);
  const { status, json } = await waiting;
  assert.deepEqual([status, json.status, json.counts.completed], [202, 'completed', 1]);
});

test('a wait that times out, fails or exceeds the limit gives the usual response', async (t) => {
  const fresh = { ...BODY, fresh: true };
  assertReceipt(await post('merkle?wait=1ms', fresh));
  const outage = () => Promise.reject(new ZkraftError('database_unavailable', 'PostgreSQL cannot be reached'));
  t.mock.method(fixture.store.tasks, 'find', outage, { times: 1 });
  assertReceipt(await post('merkle?wait=1h', fresh));
  const polled = watchPolls(t);
  const waiting = [post('merkle?wait=1h', fresh), post('merkle?wait=1h', fresh)];
  await polled(2);
  assertReceipt(await post('merkle?wait=1h', fresh));
  for (const n of [1, 2]) await fixture.finish(await polled(n), { status: 'failed' });
  for (const { json } of await Promise.all(waiting)) assert.deepEqual([json.status, 'code' in json], ['failed', true]);
});

test('a shutdown ends the wait with the usual response', (t) =>
  withGateway({}, async (own) => {
    const polled = watchPolls(t, own);
    const waiting = post('merkle?wait=1h', BODY, {}, own.gateway.url);
    await polled();
    await own.gateway.close();
    assertReceipt(await waiting);
  }));

test('a waiting submission holds no slot and no memory, and is counted even if its client leaves', async (t) => {
  const counted = () =>
    Promise.all(
      ['gateway_submissions_total created', 'gateway_http_request_duration_seconds_count /tasks/merkle'].map(metric),
    );
  const before = await counted();
  const polled = watchPolls(t);
  const abort = new AbortController();
  const waiting = post('merkle?wait=1h', BODY, { headers: { 'idempotency-key': 'held' }, signal: abort.signal });
  await polled();
  const used = (resource: string) => metric(`gateway_admission_used "${resource}"`);
  assert.deepEqual(await Promise.all(['memory', 'handlers', 'long_polls'].map(used)), [0, 0, 1]);
  abort.abort();
  await assert.rejects(waiting);
  await until(async () => (await used('requests')) === 0);
  assert.deepEqual(
    await counted(),
    before.map((count) => count + 1),
  );
});

test('without the read scope, wait stores nothing, also in prove', async () => {
  const { key, hash } = newApiKey();
  const lookup = fixture.store.keys;
  await lookup.create({ name: 'writer', hash, scopes: ['submit'] }, { actor: 'operator', requestId: 'test' });
  await withGateway({ authentication: { mode: 'keys', keys: [], lookup } }, async ({ gateway, countTasks }) => {
    const init = { headers: { authorization: `Bearer ${key}` } };
    for (const [path, body] of [
      ['merkle', BODY],
      ['prove', { circuit_id: 'c', input: {} }],
    ] as const)
      assertError(await post(`${path}?wait=1s`, body, init, gateway.url), 403, 'forbidden', /scope read/);
    await assert.rejects(createClient({ url: gateway.url, apiKey: key }).prove(BODY), { code: 'forbidden' });
    assert.equal(await countTasks(), 0);
  });
});

test('prove takes one request, and returns what getTask returns', async (t) => {
  const polled = watchPolls(t);
  const { client, sent } = recordingClient();
  const proving = client.prove(BODY, { requestId: 'r' });
  const id = await polled();
  await fixture.finish(id, COMPLETED);
  const task = await proving;
  assert.deepEqual(sent, ['POST wait']);
  assert.deepEqual(task, await client.getTask(id, { requestId: 'r' }));
});

test('prove outlasts a gateway that is lost during its wait, for longer than the usual retries', async (t) => {
  const polled = watchPolls(t);
  const { client, sent } = recordingClient((response, n) => (n > 8 ? response : new Response('', { status: 502 })));
  const proving = client.prove({ ...BODY, fresh: true });
  const id = await polled();
  await sleep(150);
  await fixture.finish(id, COMPLETED);
  assert.equal((await proving).task_id, id);
  assert.deepEqual([sent.slice(0, 9), await fixture.countTasks()], [['POST wait', ...new Array(8).fill('POST')], 1]);
});

test('an abort during the wait names the task, and an abort before the request creates none', async (t) => {
  const { client } = recordingClient();
  const [early, late] = [new AbortController(), new AbortController()];
  const unsent = client.prove({ ...BODY, fresh: true }, { signal: early.signal });
  early.abort();
  await assert.rejects(unsent, { code: 'cancelled' });
  const polled = watchPolls(t);
  const proving = client.prove({ ...BODY, fresh: true }, { signal: late.signal });
  const id = await polled();
  late.abort();
  await assert.rejects(proving, { code: 'cancelled', message: new RegExp(id) });
  assert.equal(await fixture.countTasks(), 1);
});

for (const fresh of [false, true]) {
  test(`an aborted prove finds its task without sending the input again, with fresh ${fresh}`, async (t) => {
    const { client, sent } = recordingClient();
    const abort = new AbortController();
    const polled = watchPolls(t);
    const proving = client.prove({ ...BODY, fresh }, { signal: abort.signal });
    const id = await polled();
    abort.abort();
    await assert.rejects(proving, { code: 'cancelled', message: new RegExp(id) });
    assert.deepEqual(sent, ['POST wait', 'GET']);
  });
}

test('an aborted submission that never reached the gateway stores no task', async () => {
  const abort = new AbortController();
  const stalling: typeof fetch = async (input, init) => {
    if (abort.signal.aborted) return await fetch(input, init);
    await sleep(10);
    abort.abort();
    throw abort.signal.reason;
  };
  await assert.rejects(createClient({ url, fetch: stalling }).prove(BODY, { signal: abort.signal }), {
    code: 'cancelled',
  });
  assert.equal(await fixture.countTasks(), 0);
});

test("an idempotency key finds its owner's task or batch", async () => {
  const client = createClient({ url });
  const task = await client.submitMerkleTask(BODY, { idempotencyKey: 'a b&c/..' });
  const batch = await client.submitMerkleBatch({ leaves: BODY.leaves, leaf_indices: [0, 1] }, { idempotencyKey: 'b' });
  assert.equal((await client.getTaskByKey('a b&c/..')).task_id, task.task_id);
  assert.equal((await client.getTaskByKey('b')).task_id, batch.task_id);
  await assert.rejects(client.getTaskByKey('c'), { code: 'task_not_found' });
  await assert.rejects(client.getTaskByKey(''), { code: 'invalid_idempotency_key' });
  assert.equal(await fixture.store.tasks.idOfKey('another', 'b'), undefined);
});

test('zkraft submit gets a fast outcome with its submission, and names the task after --timeout', async (t) => {
  const polled = watchPolls(t);
  const leaves = new URL('../../../examples/leaves.json', import.meta.url).pathname;
  const args = ['submit', '--url', url, '--leaves', leaves, '--index', '0', '--json'];
  const reads = () => metric('gateway_http_requests_total /tasks/:id"');
  const before = await reads();
  const running = callCli(args);
  await fixture.finish(await polled(), { status: 'failed' });
  const { tasks } = JSON.parse((await running).stdout);
  assert.deepEqual([tasks[0].status, tasks[0].created, await reads()], ['failed', true, before]);
  const { error } = JSON.parse((await callCli([...args, '--timeout', '100ms'])).stdout);
  assert.equal(error.code, 'request_timeout');
  assert.match(error.message, new RegExp(await polled(2)));
});

test("a command's JSON error has the request ID and the status", async () => {
  const { error } = JSON.parse((await callCli(['trees', 'show', 'missing', '--url', url, '--json'])).stdout);
  assert.deepEqual([error.code, error.status], ['tree_not_found', 404]);
  assert.match(error.request_id, /^[0-9a-f-]{36}$/);
});
