/** Tests failover between three scripted gateways, on a simulated clock. */
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { it, type TestContext } from 'node:test';
import { createClient } from '../../src/client/index.ts';

type Handler = (url: URL, init: RequestInit) => Response | Promise<Response>;

const BODY = { can_prove: true, problems: [], scopes: [], key: 'k', task_id: 't', status: 'pending' };
const DATABASE = { code: 'database_unavailable', severity: 'error', summary: 'No database' };

const up: Handler = () => Response.json(BODY);
const broken =
  (code: string): Handler =>
  () =>
    Promise.reject(new TypeError('fetch failed', { cause: { code } }));
const refused = broken('ECONNREFUSED');
const frozen: Handler = (_, { signal }) => new Promise((_, reject) => signal?.addEventListener('abort', reject));
const failing =
  (code: string, status = 503): Handler =>
  () =>
    Response.json({ code, error: code, can_prove: false, problems: [DATABASE] }, { status });
const noDatabase = failing('database_unavailable');
/** A gateway that answers probes, and gives other requests to `handler`. */
const healthyBut =
  (handler: Handler): Handler =>
  (url, init) =>
    (url.pathname === '/health' ? up : handler)(url, init);

/** A response that has `chunks`, and then ends, or fails like `end`. */
const streaming =
  (chunks: string[], end: Handler, headers = {}): Handler =>
  (url, init) => {
    const rest = [...chunks];
    async function pull(controller: ReadableStreamDefaultController): Promise<void> {
      if (rest.length > 0) return controller.enqueue(new TextEncoder().encode(rest.shift()));
      await end(url, init);
      controller.close();
    }
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), { headers });
  };

function setUp(t: TestContext, initial: Record<string, Handler> = {}) {
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'] });
  t.mock.method(performance, 'now', () => Date.now());
  let clock = setImmediate(function advance() {
    t.mock.timers.tick(50);
    clock = setImmediate(advance);
  });
  t.after(() => clearImmediate(clock));
  const gateways: Record<string, Handler> = { a: up, b: up, c: up, ...initial };
  const sent: { url: URL; key: string | null }[] = [];
  const probed: string[] = [];
  const client = createClient({
    url: ['http://a', 'http://b', 'http://c'],
    allowPlaintext: true,
    retry: { retriesMax: 0 },
    async fetch(input, init = {}) {
      const url = input as URL;
      if (url.pathname === '/health') probed.push(url.host);
      else sent.push({ url, key: new Headers(init.headers).get('idempotency-key') });
      return await (gateways[url.host] as Handler)(url, init);
    },
  });
  return { client, gateways, sent, probed, route: () => sent.map(({ url }) => url.host).join('') };
}

for (const [name, fault] of Object.entries({ killed: refused, frozen, 'without a database': noDatabase })) {
  it(`a new client probes a gateway that is ${name} once, and sends it no request`, async (t) => {
    const { client, route, probed } = setUp(t, { a: fault });
    await Promise.all([client.identity(), client.identity()]);
    await client.identity();
    assert.deepEqual([route(), probed], ['bbb', ['a', 'b']]);
  });

  it(`a submission leaves a gateway that is ${name} with the same idempotency key, and the client stays away`, async (t) => {
    const { client, gateways, route, sent } = setUp(t);
    await client.identity();
    gateways.a = fault;
    await client.submitMerkleTask({ leaves: [1n], leaf_index: 0 });
    assert.ok(Date.now() < 8_000, `${Date.now()} simulated ms`);
    assert.ok(sent[1]?.key && sent[1].key === sent[2]?.key);
    gateways.a = up;
    await client.identity();
    Object.assign(gateways, { b: fault, c: fault });
    await client.identity();
    assert.equal(route(), 'aabbba');
  });
}

it('a slow request is not abandoned if its gateway is healthy, or if no other one is', async (t) => {
  const slow = healthyBut((url, init) =>
    Promise.race([frozen(url, init), new Promise<Response>((resolve) => setTimeout(resolve, 20_000, up(url, init)))]),
  );
  const { client, gateways, route } = setUp(t, { a: slow });
  setTimeout(() => Object.assign(gateways, { a: refused, b: noDatabase, c: noDatabase }), 10_000);
  await client.identity();
  assert.equal(route(), 'a');
});

it('an error of all gateways is tried once on each, and a rate limit on only one', async (t) => {
  const { client, gateways, route } = setUp(t, { a: healthyBut(failing('rate_limited', 429)) });
  await assert.rejects(client.identity(), { code: 'rate_limited' });
  Object.assign(gateways, { a: noDatabase, b: noDatabase, c: noDatabase });
  await assert.rejects(client.identity(), { code: 'database_unavailable' });
  assert.equal(route(), 'aabc');
});

it('a request that is not idempotent avoids a frozen gateway, and is repeated only if it cannot have arrived', async (t) => {
  const { client, gateways, route, sent } = setUp(t);
  await client.identity();
  Object.assign(gateways, { a: frozen, b: healthyBut(refused) });
  const key = { name: 'ann' };
  await client.createKey(key);
  assert.equal(route(), 'abc');
  const lossy = healthyBut(broken('ECONNRESET'));
  Object.assign(gateways, { a: lossy, b: lossy, c: lossy });
  const options = { retriesMax: 5 };
  for (const call of [
    () => client.createKey(key, options),
    () => client.createInvitation({}, options),
    () => client.testWebhook('w', options),
    () => client.retryDelivery('w', 'd', options),
  ]) {
    sent.length = 0;
    await assert.rejects(call(), /may have taken effect/);
    assert.equal(sent.length, 1);
  }
});

it('a deletion whose response was lost succeeds on the next gateway', async (t) => {
  const { client } = setUp(t, { a: healthyBut(broken('ECONNRESET')), b: healthyBut(failing('tree_not_found', 404)) });
  await client.deleteTree('t');
  await assert.rejects(client.deleteTree('t'), { code: 'tree_not_found' });
});

it('a download yields each byte once across gateways, and never joins two different files', async (t) => {
  const file = (chunks: string[], end: Handler, etag = '1') => healthyBut(streaming(chunks, end, { etag }));
  const { client, gateways } = setUp(t, {
    a: file(['012'], refused),
    b: file(['01', '234'], frozen),
    c: file(['0123456', '7'], up),
  });
  assert.equal(String(await buffer(client.circuitFile('c', 'zkey'))), '01234567');
  Object.assign(gateways, { c: file(['012'], refused), a: file(['abcdef'], up, '2') });
  await assert.rejects(buffer(client.circuitFile('c', 'zkey')), /the file has changed/);
});

it('an event stream leaves a frozen gateway, and continues after the last complete event', async (t) => {
  const event = (id: string) => `id: ${id}\ndata: ${JSON.stringify({ id, type: 'task.completed', data: {} })}\n\n`;
  const { client, gateways, sent } = setUp(t, {
    a: healthyBut(streaming([event('1'), event('2').slice(0, 20)], frozen)),
    b: healthyBut(streaming([event('2')], frozen)),
  });
  const ids: string[] = [];
  for await (const { id } of client.events()) {
    gateways.a = frozen;
    if (ids.push(id) === 2) break;
  }
  assert.deepEqual([ids, sent[1]?.url.href], [['1', '2'], 'http://b/api/v1/events?after=1']);
  assert.ok(Date.now() < 8_000, `${Date.now()} simulated ms`);
});

it('health warns of each unusable gateway, and the state is unknown only if none responds', async (t) => {
  const { client, gateways } = setUp(t, { a: noDatabase, b: frozen });
  const { can_prove, problems } = await client.health();
  assert.deepEqual(
    [can_prove, ...problems.map(({ severity, summary }) => `${severity}: ${summary}`)],
    [true, 'warning: No database (a)', 'warning: The gateway is unreachable (b)'],
  );
  Object.assign(gateways, { b: refused, c: refused });
  assert.equal((await client.health()).can_prove, false);
  gateways.a = refused;
  assert.equal((await client.health()).can_prove, null);
  await assert.rejects(client.identity(), { code: 'gateway_unavailable', message: /\/a .*\/b .*\/c / });
});

it('aborting one call does not end the search for a gateway that it shares with another', async (t) => {
  const { client, route } = setUp(t, { a: frozen });
  const stop = new AbortController();
  const [aborted, other] = [client.identity({ signal: stop.signal }), client.identity()];
  stop.abort();
  await assert.rejects(aborted, { code: 'cancelled' });
  await other;
  assert.equal(route(), 'b');
});

it('a list of URLs must be an array that is not empty and has one scheme', () => {
  for (const [url, message] of [
    [[], /empty/],
    [['https://a', 'http://b'], /mix/],
    ['http://a,http://b', /array/],
  ] as const) {
    assert.throws(() => createClient({ url }), { field: 'url', message });
  }
});
