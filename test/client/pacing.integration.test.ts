/** Tests how the client paces itself, against the gateway's token buckets and on a simulated clock. */
import assert from 'node:assert/strict';
import { it, type TestContext } from 'node:test';
import { type ClientOptions, createClient } from '../../src/client/index.ts';
import { TokenBuckets } from '../../src/gateway/rate-limit.ts';

const REQUEST = { leaves: [1n], leaf_index: 0 };
const TASK = { task_id: 't', circuit_id: 'c', attempt: 1, created_at: '', proof: {}, public_signals: [] };
const LATENCY_MS = 10;

const rejection = (code: string, details = {}) =>
  Response.json({ code, error: 'too many', details }, { status: 429, headers: { 'retry-after': '1' } });

/** Resolves after `ms` of simulated time, or rejects when `signal` aborts. */
const sleep = (ms: number, signal?: AbortSignal | null) =>
  new Promise((resolve, reject) => {
    setTimeout(resolve, ms);
    signal?.addEventListener('abort', reject);
  });

function setUp(t: TestContext, limit = { requestsPerSecond: 10, burst: 20 }) {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'] });
  t.mock.method(performance, 'now', () => Date.now());
  let clock = setImmediate(function advance() {
    t.mock.timers.tick(LATENCY_MS);
    clock = setImmediate(advance);
  });
  t.after(() => clearImmediate(clock));
  const gateway = {
    buckets: new TokenBuckets({ ...limit, clientsMax: 10 }),
    /** False for a proxy, whose rejections name no rate. */
    namesRate: true,
    /** Replaces the response to a request that has passed the rate limit. */
    override: (_url: URL): Response | undefined => undefined,
    isFinished: (_id: string): boolean => true,
    statuses: [] as number[],
    polls: 0,
    pollsMax: 0,
    rejectedShare: () => gateway.statuses.filter((status) => status === 429).length / gateway.statuses.length,
  };
  async function respond(url: URL, { method, signal }: RequestInit): Promise<Response> {
    const scope = method === 'DELETE' || url.pathname.endsWith('/cancel') ? 'cancel' : String(method);
    const isLimited = gateway.buckets.take(scope, Date.now()) > 0;
    await sleep(LATENCY_MS, signal);
    if (isLimited) return rejection('rate_limited', gateway.namesRate ? { rate: limit.requestsPerSecond } : {});
    const isFinished = gateway.isFinished(url.pathname.split('/')[4] ?? '');
    if (url.searchParams.has('wait') && !isFinished) {
      gateway.pollsMax = Math.max(gateway.pollsMax, ++gateway.polls);
      await sleep(Number.parseInt(url.searchParams.get('wait') ?? '0', 10), signal).finally(() => gateway.polls--);
    }
    return gateway.override(url) ?? Response.json({ ...TASK, key: 'k', status: isFinished ? 'completed' : 'pending' });
  }
  const connect = (options: Partial<ClientOptions> = {}) =>
    createClient({
      url: 'http://gateway',
      allowPlaintext: true,
      async fetch(input, init = {}) {
        const response = await respond(input as URL, init);
        gateway.statuses.push(response.status);
        return response;
      },
      ...options,
    });
  return { gateway, connect, client: connect() };
}

const times = <T>(count: number, call: (i: number) => Promise<T>) => Array.from({ length: count }, (_, i) => call(i));

for (const [burst, secondsMax] of [
  [20, 25],
  [1, 35],
] as const) {
  it(`200 proofs at 10 requests per second and a burst of ${burst} complete with few rejections`, async (t) => {
    const { client, gateway } = setUp(t, { requestsPerSecond: 10, burst });
    await Promise.all(times(200, () => client.prove(REQUEST)));
    assert.ok(gateway.rejectedShare() < 0.25, `${gateway.rejectedShare()} were rejected`);
    assert.ok(Date.now() < secondsMax * 1_000, `${Date.now()} simulated ms`);
  });
}

it('several clients of one owner all finish', async (t) => {
  const { connect } = setUp(t);
  await Promise.all([connect(), connect(), connect()].flatMap((client) => times(100, () => client.getTask('t'))));
  assert.ok(Date.now() < 40_000, `${Date.now()} simulated ms`);
});

it('calls complete behind a proxy whose rejections name no rate', async (t) => {
  const { client, gateway } = setUp(t);
  gateway.namesRate = false;
  await Promise.all(times(200, () => client.submitMerkleTask(REQUEST)));
});

it('a request that is not idempotent waits too, and takes effect once', async (t) => {
  const { client, gateway } = setUp(t);
  await Promise.all(times(100, () => client.createKey({ name: 'o' })));
  assert.equal(gateway.statuses.filter((status) => status === 200).length, 100);
});

it('a rejected deletion is not taken for one that may have succeeded', async (t) => {
  const { client, gateway } = setUp(t);
  const responses = [rejection('rate_limited'), Response.json({ code: 'task_not_found', error: '' }, { status: 404 })];
  gateway.override = () => responses.shift();
  await assert.rejects(client.deleteTask('t'), { code: 'task_not_found' });
});

it('an exhausted quota fails at its first response', async (t) => {
  const { client, gateway } = setUp(t);
  for (const code of ['proof_quota_exceeded', 'storage_quota_exceeded']) {
    gateway.override = () => rejection(code);
    await assert.rejects(client.prove(REQUEST), { code });
  }
  assert.equal(gateway.statuses.length, 2);
});

it('a call gives up after the time of all its attempts, unless it has a timeout of its own', async (t) => {
  const { connect } = setUp(t);
  const client = connect({ timeoutMs: 1_000, retry: { retriesMax: 2 } });
  const outcomes = await Promise.allSettled(times(100, () => client.submitMerkleTask(REQUEST)));
  assert.ok(Date.now() < 3_100, `${Date.now()} simulated ms`);
  const codes = new Set(outcomes.map((outcome) => (outcome.status === 'rejected' ? outcome.reason.code : 'done')));
  assert.deepEqual(codes, new Set(['done', 'rate_limited']));
  await Promise.all(times(100, () => client.prove(REQUEST)));
});

it('the timeout of prove names the limit that delayed its submission', async (t) => {
  const { client, gateway } = setUp(t);
  gateway.override = () => rejection('rate_limited', { rate: 10 });
  await assert.rejects(client.prove(REQUEST, { timeoutMs: 300 }), { code: 'request_timeout', message: /too many/ });
});

it('a call waits ten minutes for development keys, and then only for its retries', async (t) => {
  const { client, gateway } = setUp(t);
  let skippedMs = 0;
  t.mock.method(performance, 'now', () => Date.now() + skippedMs);
  gateway.override = () => {
    skippedMs += 60_000;
    if (gateway.statuses.length === 30) return undefined;
    return Response.json({ code: 'circuit_preparing', error: 'generating' }, { status: 503 });
  };
  await assert.rejects(client.submitMerkleTask(REQUEST), { code: 'circuit_preparing' });
  assert.equal(gateway.statuses.length, 15);
});

it('aborted calls leave the queue at once, and are never sent', async (t) => {
  const { client, gateway } = setUp(t);
  const abort = new AbortController();
  const calls = Promise.allSettled(times(200, () => client.submitMerkleTask(REQUEST, { signal: abort.signal })));
  await sleep(500);
  abort.abort();
  const codes = (await calls).flatMap((outcome) => (outcome.status === 'rejected' ? outcome.reason.code : []));
  assert.deepEqual(codes, Array(180).fill('cancelled'));
  await client.submitMerkleTask(REQUEST);
  assert.ok(Date.now() < 1_500, `${Date.now()} simulated ms`);
  assert.equal(gateway.statuses.filter((status) => status === 200).length, 21);
});

it('a cancellation and a read overtake queued submissions', async (t) => {
  const { client } = setUp(t);
  const submissions = Promise.all(times(100, () => client.submitMerkleTask(REQUEST)));
  await sleep(500);
  await Promise.all([client.cancelTask('t'), client.getTask('t')]);
  assert.ok(Date.now() < 1_000, `${Date.now()} simulated ms`);
  await submissions;
});

for (const [where, waits, pollsMax] of [
  ['Node.js', 1_000, 250],
  ['a browser', 50, 4],
] as const) {
  it(`in ${where}, waits for slow tasks leave connections for other calls, and take turns`, async (t) => {
    if (pollsMax === 4) inPage(t);
    const { client, gateway } = setUp(t, { requestsPerSecond: 200, burst: 400 });
    gateway.isFinished = (id) => id !== 'slow';
    const abort = new AbortController();
    const slow = Promise.allSettled(times(waits, () => client.waitForTask('slow', { signal: abort.signal })));
    await sleep(10_000);
    const startMs = Date.now();
    await Promise.all([client.submitMerkleTask(REQUEST), client.waitForTask('t')]);
    assert.ok(Date.now() < startMs + 100, `${Date.now()} simulated ms`);
    gateway.isFinished = (id) => id === 'later' && Date.now() > startMs + 1_000;
    await client.waitForTask('later');
    assert.ok(Date.now() < startMs + 45_000, `${Date.now()} simulated ms`);
    assert.equal(gateway.pollsMax, pollsMax);
    abort.abort();
    assert.match(String(Object((await slow)[0]).reason), /task slow .* continues/);
  });
}

it('submissions that wait for slow tasks leave room for other submissions', async (t) => {
  const { client, gateway } = setUp(t, { requestsPerSecond: 200, burst: 400 });
  gateway.isFinished = () => false;
  const waiting = Promise.all(times(100, () => client.submitMerkleTask(REQUEST, { waitMs: 5_000 })));
  await client.submitMerkleTask(REQUEST);
  assert.ok(Date.now() < 1_000, `${Date.now()} simulated ms`);
  await waiting;
  assert.equal(gateway.pollsMax, 32);
});

it('a busy client speeds up after the limit has been raised', async (t) => {
  const { client, gateway } = setUp(t);
  const calls = Promise.all(times(1_500, () => client.getTask('t')));
  await sleep(2_000);
  gateway.buckets = new TokenBuckets({ requestsPerSecond: 200, burst: 400, clientsMax: 10 });
  await calls;
  assert.ok(Date.now() < 80_000, `${Date.now()} simulated ms`);
});

it('in a page of another origin, a failed request names the CORS settings', async (t) => {
  const { connect } = setUp(t);
  const remedyAt = (url: string) =>
    connect({ url, fetch: () => Promise.reject(new TypeError('Failed to fetch')) })
      .identity()
      .catch((error) => error.remedy);
  assert.doesNotMatch(await remedyAt('http://gateway'), /cors/);
  inPage(t);
  assert.doesNotMatch(await remedyAt('http://page'), /cors/);
  assert.match(await remedyAt('http://gateway'), /cors\.allowed_origins must list http:\/\/page/);
});

function inPage(t: TestContext): void {
  Object.assign(globalThis, { location: { origin: 'http://page' } });
  t.after(() => Reflect.deleteProperty(globalThis, 'location'));
}
