/** Tests the gateway's access controls: bind addresses, API keys, rate limits, CORS and the pending task limit. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { addressKey, addressMatcher, sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { createQuotas, type Quotas } from '../../src/gateway/quotas.ts';
import { TokenBuckets } from '../../src/gateway/rate-limit.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { freezeClock, get, parseRaw, raw, submit, testGateway, withGateway } from './support.ts';

const BODY = { leaves: ['1', '2', '3'], leaf_index: 1 };
const KEYS: GatewayOptions['authentication'] = {
  mode: 'keys',
  keys: [
    { name: 'alice', sha256: sha256Hex('alice-key') },
    { name: 'bob', sha256: sha256Hex('bob-key') },
  ],
};
const alice = { authorization: 'Bearer alice-key' };
const bob = { authorization: 'Bearer bob-key' };

describe('gateway bind address', () => {
  for (const host of ['0.0.0.0', '::', '192.0.2.1', 'gateway.example', '', '127.0.0.1.example']) {
    test(`the gateway refuses to listen on "${host}" without authentication, and the error names the settings to change`, async () => {
      await assert.rejects(
        testGateway({ 'server.host': host }),
        isCodedError('bind_unauthenticated', /auth\.mode.*server\.host/),
      );
    });
  }

  test('with API keys and without TLS, the gateway listens on 0.0.0.0 only behind a proxy or on a private network', async () => {
    const exposed = { 'server.host': '0.0.0.0', authentication: KEYS };
    await assert.rejects(testGateway(exposed), { code: 'plaintext_refused', remedy: /server\.private_network/ });
    for (const declared of [{ 'server.private_network': true }, { 'server.trust_proxy': ['192.0.2.1'] }]) {
      await withGateway({ ...exposed, ...declared }, async ({ gateway }) => {
        assert.equal((await get(gateway.url, '/livez')).status, 200);
      });
    }
  });

  test('the gateway fails to start if its port is in use, and the error names the port and its setting', () =>
    withGateway({}, async ({ gateway }) => {
      const { port } = gateway;
      await assert.rejects(
        testGateway({ 'server.port': port }),
        isCodedError('port_in_use', new RegExp(`127\\.0\\.0\\.1:${port}.*server\\.port`)),
      );
    }));

  test('the gateway fails to start with config_invalid if its listen address does not belong to this machine', async () => {
    await assert.rejects(
      testGateway({ 'server.host': '192.0.2.1', 'server.private_network': true, authentication: KEYS }),
      isCodedError('config_invalid', /192\.0\.2\.1/),
    );
  });
});

describe('API keys', () => {
  test('a missing, wrong or malformed Authorization header returns 401 before the body is parsed [mutant:authentication-skipped]', () =>
    withGateway({ authentication: KEYS }, async ({ gateway, countTasks }) => {
      for (const headers of [
        {},
        { authorization: 'Bearer wrong' },
        { authorization: 'Bearer ' },
        { authorization: 'Basic YWxpY2Uta2V5' },
        { authorization: `Bearer ${sha256Hex('alice-key')}` },
        { authorization: 'Bearer alice-key, Bearer alice-key' },
      ] as Record<string, string>[]) {
        const response = await submit(gateway.url, '{bad', headers);
        assert.deepEqual([response.status, response.json.code], [401, 'unauthenticated']);
        assert.equal(response.headers.get('www-authenticate'), 'Bearer');
      }
      assert.equal(await countTasks(), 0);
    }));

  test('owners see only their own tasks, and requests are not deduplicated across owners', () =>
    withGateway({ authentication: KEYS }, async ({ gateway }) => {
      const first = await submit(gateway.url, BODY, alice);
      const path = `/api/v1/tasks/${first.json.task_id}`;
      assert.equal((await get(gateway.url, path, alice)).status, 200);
      const otherOwner = await get(gateway.url, path, bob);
      assert.deepEqual([otherOwner.status, otherOwner.json.code], [404, 'task_not_found']);
      const second = await submit(gateway.url, BODY, bob);
      assert.equal(second.status, 202);
      assert.notEqual(second.json.task_id, first.json.task_id);
    }));

  test('the health routes, console page and OpenAPI document need no API key', () =>
    withGateway({ authentication: KEYS }, async ({ gateway }) => {
      for (const path of ['/livez', '/health', '/ready', '/openapi.json', '/']) {
        assert.equal((await get(gateway.url, path)).status, 200, path);
      }
      assert.equal((await get(gateway.url, '/api/v1/circuits')).status, 401);
    }));

  test('any Host header is accepted when authentication is enabled', () =>
    withGateway({ authentication: KEYS }, async ({ gateway }) => {
      const request = 'GET /livez HTTP/1.1\r\nHost: zkraft.example\r\nConnection: close\r\n\r\n';
      assert.equal(parseRaw(await raw(gateway.port, [request])).status, 200);
    }));
});

describe('rate limit', () => {
  const rateLimit = { 'rate_limit.enabled': true, 'rate_limit.requests_per_second': 5, 'rate_limit.burst': 4 };
  const sendRequests = (url: string, count: number, headers: (i: number) => Record<string, string> = () => ({})) =>
    Promise.all(Array.from({ length: count }, (_, i) => get(url, '/api/v1/circuits', headers(i))));
  const passed = (responses: readonly { status: number }[]): number =>
    responses.filter(({ status }) => status === 200).length;
  const assertOnlyBurstPasses = async (responses: Promise<readonly { status: number }[]>): Promise<void> =>
    assert.equal(passed(await responses), rateLimit['rate_limit.burst']);

  test("requests beyond the burst size get 429 with Retry-After until the client's token bucket refills [mutant:gateway-request-rate]", (t) =>
    withGateway(rateLimit, async ({ gateway }) => {
      const clock = freezeClock(t);
      const responses = await sendRequests(gateway.url, 12);
      assert.equal(passed(responses), rateLimit['rate_limit.burst']);
      const rejected = responses.find(({ status }) => status === 429);
      assert.equal(rejected?.json.code, 'rate_limited');
      assert.equal(rejected?.headers.get('retry-after'), '1');
      assert.deepEqual(rejected?.json.details, { rate: 5 });
      assert.match(String(rejected?.json.remedy), /batch.*rate_limit\.requests_per_second/);
      clock.advance(450);
      assert.equal(passed(await sendRequests(gateway.url, 6)), 2);
    }));

  test('a client cannot evade the rate limit with forged forwarding headers', (t) =>
    withGateway(rateLimit, async ({ gateway }) => {
      freezeClock(t);
      await assertOnlyBurstPasses(
        sendRequests(gateway.url, 12, (i) => ({
          'x-forwarded-for': `198.51.100.${i}`,
          'x-real-ip': `198.51.100.${i}`,
          forwarded: `for=198.51.100.${i}`,
        })),
      );
    }));

  test('clients behind a trusted proxy are rate-limited separately, by the address that the proxy adds to X-Forwarded-For', (t) =>
    withGateway({ ...rateLimit, 'server.trust_proxy': ['127.0.0.1'] }, async ({ gateway }) => {
      freezeClock(t);
      assert.equal(passed(await sendRequests(gateway.url, 12, (i) => ({ 'x-forwarded-for': `198.51.100.${i}` }))), 12);
      // The proxy appends the client's real address to X-Forwarded-For. Earlier entries come from the client, so the
      // gateway must ignore them.
      await assertOnlyBurstPasses(
        sendRequests(gateway.url, 12, (i) => ({ 'x-forwarded-for': `203.0.113.${i}, 198.51.100.77` })),
      );
    }));

  test('X-Forwarded-For is ignored if the connection does not come from a trusted proxy', (t) =>
    withGateway({ ...rateLimit, 'server.trust_proxy': ['10.0.0.0/8'] }, async ({ gateway }) => {
      freezeClock(t);
      await assertOnlyBurstPasses(sendRequests(gateway.url, 12, (i) => ({ 'x-forwarded-for': `198.51.100.${i}` })));
    }));

  test('requests with a valid API key are rate-limited per owner, and requests with an invalid key are rate-limited per client address', (t) =>
    withGateway({ ...rateLimit, authentication: KEYS }, async ({ gateway }) => {
      freezeClock(t);
      await assertOnlyBurstPasses(sendRequests(gateway.url, 12, () => alice));
      assert.equal(passed(await sendRequests(gateway.url, 4, () => bob)), 4);
      const guesses = await sendRequests(gateway.url, 12, (i) => ({ authorization: `Bearer guess-${i}` }));
      assert.equal(guesses.filter(({ status }) => status === 401).length, rateLimit['rate_limit.burst']);
      assert.equal(guesses.filter(({ status }) => status === 429).length, 12 - rateLimit['rate_limit.burst']);
    }));

  test('the default rate limit does not let an address guess more keys', (t) =>
    withGateway({ 'rate_limit.enabled': true, authentication: KEYS }, async ({ gateway }) => {
      freezeClock(t);
      assert.equal(passed(await sendRequests(gateway.url, 30, () => alice)), 30);
      const guesses = await sendRequests(gateway.url, 30, (i) => ({ authorization: `Bearer guess-${i}` }));
      assert.equal(guesses.filter(({ status }) => status === 401).length, 20);
    }));

  test('a client that has exhausted its rate limit for reads can still submit tasks', (t) =>
    withGateway(rateLimit, async ({ gateway }) => {
      freezeClock(t);
      await assertOnlyBurstPasses(sendRequests(gateway.url, 12));
      const submissions = await Promise.all(Array.from({ length: 12 }, () => submit(gateway.url, BODY)));
      assert.equal(
        submissions.filter(({ status }) => status === 200 || status === 202).length,
        rateLimit['rate_limit.burst'],
      );
    }));

  test('whitelisted addresses are not rate-limited', () =>
    withGateway({ ...rateLimit, 'rate_limit.whitelist': ['127.0.0.0/8'] }, async ({ gateway }) => {
      assert.equal(passed(await sendRequests(gateway.url, 30)), 30);
    }));

  test('liveness probes are not rate-limited', () =>
    withGateway(rateLimit, async ({ gateway }) => {
      const responses = await Promise.all(Array.from({ length: 30 }, () => get(gateway.url, '/livez')));
      assert.equal(passed(responses), 30);
    }));

  test('the gateway fails to start if rate_limit.whitelist or server.trust_proxy has an invalid entry', async () => {
    await assert.rejects(
      testGateway({ 'rate_limit.whitelist': ['10.0.0.0/33'] }),
      isCodedError('config_invalid', /rate_limit\.whitelist\[0\]/),
    );
    await assert.rejects(
      testGateway({ 'server.trust_proxy': ['the proxy'] }),
      isCodedError('config_invalid', /server\.trust_proxy/),
    );
  });

  test('a token bucket starts full, refills at the configured rate and is capped at the burst size', () => {
    const buckets = new TokenBuckets({ requestsPerSecond: 10, burst: 3, clientsMax: 2 });
    const takeAll = (nowMs: number): number => {
      let taken = 0;
      while (buckets.take('a', nowMs) === 0) taken += 1;
      return taken;
    };
    assert.equal(takeAll(0), 3);
    assert.equal(buckets.take('a', 50), 50);
    assert.equal(takeAll(250), 2);
    assert.equal(takeAll(1e9), 3);
    buckets.take('b', 1e9);
    buckets.take('c', 1e9);
    assert.equal(buckets.size, 2, 'the number of buckets must not exceed clientsMax');
  });

  test('addressKey expands "::" in an IPv6 address before taking its /64 prefix', () => {
    assert.equal(addressKey('2001::5:a:b:c:d'), '2001:0:0:5::/64');
    assert.equal(addressKey('::2:3:4:a:b:c:d'), '0:2:3:4::/64');
    assert.equal(addressKey('2001::5:a:b:192.0.2.7%eth0'), '2001:0:0:5::/64');
    assert.equal(addressKey('::'), '0:0:0:0::/64');
  });

  test('IPv6 clients are grouped by /64, and IPv4-mapped addresses count as IPv4', () => {
    assert.equal(addressKey('2001:db8:0:1::1'), addressKey('2001:db8:0:1:ffff:ffff:ffff:ffff'));
    assert.notEqual(addressKey('2001:db8:0:1::1'), addressKey('2001:db8:0:2::1'));
    assert.equal(addressKey('::1'), addressKey('0:0:0:0:0:0:0:2'));
    assert.equal(addressKey('::ffff:192.0.2.7'), '192.0.2.7');
    assert.equal(addressKey('x'.repeat(1_000)), addressKey('y'), 'all invalid addresses share one key');
    assert.equal(addressMatcher(['192.0.2.0/24'], 'x')('::ffff:192.0.2.7'), true);
    assert.equal(addressMatcher(['2001:db8::/32'], 'x')('192.0.2.7'), false);
  });
});

describe('requests without an API key', () => {
  test('without authentication, a page of another origin cannot cancel or submit tasks, but the gateway page can', () =>
    withGateway({}, async ({ gateway }) => {
      const { task_id: id } = (await submit(gateway.url, BODY)).json;
      const cancel = async (origin: string) =>
        (await fetch(`${gateway.url}/api/v1/tasks/${id}/cancel`, { method: 'POST', headers: { origin } })).status;
      assert.deepEqual([await cancel('http://evil.example'), await cancel('null')], [403, 403]);
      assert.equal((await submit(gateway.url, BODY, { origin: 'http://evil.example' })).status, 403);
      assert.equal(await cancel(gateway.url), 202);
    }));

  test('without authentication, the gateway page works behind a proxy that replaces the Host header', () =>
    withGateway({}, async ({ gateway }) => {
      const statusFrom = async (site: string) =>
        (await submit(gateway.url, BODY, { origin: 'https://proxy.example', 'sec-fetch-site': site })).status;
      assert.deepEqual([await statusFrom('cross-site'), await statusFrom('same-site')], [403, 403]);
      assert.equal(await statusFrom('same-origin'), 202);
    }));

  test('with authentication, the metrics require the metrics token, which grants nothing else', () => {
    const metrics = { 'metrics.token': 'metrics-token-0123' };
    return withGateway({ authentication: KEYS, ...metrics }, async ({ gateway }) => {
      const statusOf = async (path: string, headers = {}) => (await fetch(`${gateway.url}${path}`, { headers })).status;
      const scraper = { authorization: `Bearer ${metrics['metrics.token']}` };
      assert.equal(await statusOf('/metrics'), 401);
      assert.equal(await statusOf('/metrics', alice), 403);
      assert.equal(await statusOf('/metrics', scraper), 200);
      assert.equal(await statusOf('/api/v1/tasks', scraper), 401);
    });
  });
});

describe('CORS', () => {
  const origin = 'https://app.example';
  const preflight = (url: string, from: string) =>
    fetch(`${url}/api/v1/tasks/merkle`, {
      method: 'OPTIONS',
      headers: {
        origin: from,
        'access-control-request-method': 'POST',
        'access-control-request-headers': 'content-type',
      },
    });

  test('CORS is off by default: responses have no CORS header and preflights get 405', () =>
    withGateway({}, async ({ gateway }) => {
      const response = await submit(gateway.url, BODY, { origin });
      assert.equal(response.headers.get('access-control-allow-origin'), null);
      assert.equal((await preflight(gateway.url, origin)).status, 405);
    }));

  test('only allowed origins receive CORS headers, including on error responses', () =>
    withGateway(
      { 'cors.enabled': true, 'cors.allowed_origins': [origin], authentication: KEYS },
      async ({ gateway }) => {
        const allowed = await preflight(gateway.url, origin);
        assert.equal(allowed.status, 204);
        assert.equal(allowed.headers.get('access-control-allow-origin'), origin);
        assert.match(allowed.headers.get('access-control-allow-methods') ?? '', /POST/);
        assert.match(allowed.headers.get('access-control-allow-headers') ?? '', /Authorization/);
        const unauthorized = await submit(gateway.url, BODY, { origin });
        assert.deepEqual([unauthorized.status, unauthorized.headers.get('access-control-allow-origin')], [401, origin]);
        for (const response of [
          await preflight(gateway.url, 'https://evil.example'),
          await submit(gateway.url, BODY, { ...alice, origin: 'https://evil.example' }),
        ]) {
          assert.equal(response.headers.get('access-control-allow-origin'), null);
        }
      },
    ));
});

const BACKLOG_FULL = { code: 'backlog_full', message: /server\.pending_tasks_max/ };

describe('pending task limit', () => {
  async function storeTasks(quotas: Quotas, owner: string, tasks: number): Promise<void> {
    (await quotas.memo(owner).prepare(tasks, 0))();
    quotas.memo(owner).release(tasks, 0, true);
  }

  test('the gateway recounts the pending tasks of an owner only if the estimated count would exceed the limit, and at most once a second', async (t) => {
    const clock = freezeClock(t);
    let pending = 90;
    let counts = 0;
    const count = async (): Promise<number> => {
      counts += 1;
      return pending;
    };
    const quotas = createQuotas({ max: 100, count });
    await Promise.all(Array.from({ length: 10 }, () => storeTasks(quotas, 'alice', 1)));
    assert.equal(counts, 1);
    await assert.rejects(storeTasks(quotas, 'alice', 1), BACKLOG_FULL);
    assert.equal(counts, 1, 'no recount within a second');
    await storeTasks(quotas, 'bob', 10);
    pending = 0;
    clock.advance(1_050);
    await storeTasks(quotas, 'alice', 100);
    await assert.rejects(storeTasks(quotas, 'alice', 1), BACKLOG_FULL);
    assert.equal(counts, 3);
  });

  test("if counting an owner's pending tasks fails, the gateway uses its last estimate, or rejects the request if there is no estimate", async (t) => {
    const clock = freezeClock(t);
    let isUnavailable = false;
    const count = async (): Promise<number> => {
      if (isUnavailable) throw new Error('database unavailable');
      return 10;
    };
    const quotas = createQuotas({ max: 10, count });
    await assert.rejects(storeTasks(quotas, 'alice', 1), BACKLOG_FULL);
    isUnavailable = true;
    clock.advance(1_050);
    await assert.rejects(storeTasks(quotas, 'alice', 1), BACKLOG_FULL);
    await assert.rejects(storeTasks(quotas, 'bob', 1), /database unavailable/);
    isUnavailable = false;
    await assert.rejects(storeTasks(quotas, 'bob', 1), BACKLOG_FULL);
  });

  test('submissions over the pending task limit get 429 until tasks finish, and each batch item counts towards the limit [mutant:pending-rows-unbounded]', async (t) => {
    const clock = freezeClock(t);
    const { gateway, finish } = await testGateway({ 'server.pending_tasks_max': 3 });
    const submitWith = (fields: object) => submit(gateway.url, { leaves: ['1', '2', '3', '4'], ...fields });
    try {
      const first = await submitWith({ leaf_index: 0 });
      assert.equal(first.status, 202);
      const batch = await submitWith({ leaf_indices: [0, 1, 2] });
      assert.deepEqual([batch.status, batch.json.code], [429, 'backlog_full']);
      assert.ok(batch.headers.get('retry-after'));
      for (const index of [1, 2]) assert.equal((await submitWith({ leaf_index: index })).status, 202);
      assert.equal((await submitWith({ leaf_index: 3 })).status, 429);
      assert.equal((await submitWith({ leaf_index: 2 })).status, 200, 'a duplicate is exempt from the limit');
      await finish(first.json.task_id, { status: 'completed' });
      clock.advance(1_050);
      assert.equal((await submitWith({ leaf_index: 3 })).status, 202);
    } finally {
      await gateway.close();
    }
  });

  test('a resubmitted task counts towards the pending task limit', async (t) => {
    freezeClock(t);
    const { gateway, finish } = await testGateway({ 'server.pending_tasks_max': 3 });
    t.after(() => gateway.close());
    const ids: string[] = [];
    for (const leaf_index of [0, 1])
      ids.push((await submit(gateway.url, { leaves: ['1', '2'], leaf_index })).json.task_id);
    // The clock is frozen, so the gateway does not recount and its estimate still includes both failed tasks.
    for (const id of ids) await finish(id, { status: 'failed' });
    const statuses: number[] = [];
    for (const id of ids) {
      statuses.push((await fetch(`${gateway.url}/api/v1/tasks/${id}/resubmit`, { method: 'POST' })).status);
    }
    assert.deepEqual(statuses, [202, 429]);
  });
});
