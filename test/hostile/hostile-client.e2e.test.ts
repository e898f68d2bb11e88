/**
 * Attacks on the gateway over raw sockets: authentication bypass, access to another owner's tasks, and ambiguous
 * headers and bodies. Each attack must get the documented error and leave the other owner's tasks unchanged.
 */
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { after, afterEach, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  exchange,
  type GatewayFixture,
  HONEST_ADDRESS,
  repliesIn,
  request,
  requestText,
  startGatewayFixture,
} from './gateway-fixture.ts';
import { assertResponsive } from './target.ts';

const TASKS = '/api/v1/tasks';
const SUBMIT = `${TASKS}/merkle`;
const BODY = { leaves: ['11', '22', '33'], leaf_index: 1 };
const LIMIT_BYTES = 256 * 1024;

let gateway: GatewayFixture;
let alice: string;
let mallory: string;
const ALICES_KEY = 'Idempotency-Key: alices-key';
/** ID of a task that belongs to Alice. The attacker, Mallory, knows this ID. */
let task: string;

const auth = (key: string): string => `Authorization: ${key}`;
const asMallory = (method: string, path: string, headers: readonly string[] = [], body?: unknown) =>
  request(gateway.port, method, path, [auth(mallory), ...headers], body);
const asAlice = (method: string, path: string, body?: unknown) =>
  request(gateway.port, method, path, [auth(alice)], body, HONEST_ADDRESS);

before(async () => {
  const cors = { 'cors.enabled': true, 'cors.allowed_origins': ['https://app.example'] };
  gateway = await startGatewayFixture({
    'server.body_limit_bytes': LIMIT_BYTES,
    longPollMaxMs: 3_600_000,
    // These tests send more invalid keys than an address may. hostile-client-floods.release.test.ts tests the limits.
    'rate_limit.enabled': false,
    ...cors,
  });
  alice = await gateway.key('alice');
  mallory = await gateway.key('mallory');
  const submitted = await request(gateway.port, 'POST', SUBMIT, [auth(alice), ALICES_KEY], BODY, HONEST_ADDRESS);
  assert.equal(submitted.status, 202, submitted.head);
  task = submitted.json.task_id;
});
after(() => gateway?.close());

/** Checks after each attack that Alice is still served and that her task is unchanged. */
afterEach(async () => {
  const found = await asAlice('GET', `${TASKS}/${task}`);
  assert.deepEqual([found.status, found.json.status], [200, 'pending']);
  const list = await asAlice('GET', TASKS);
  assert.deepEqual(
    list.json.tasks.map((item: { task_id: string }) => item.task_id),
    [task],
  );
  assert.equal((await gateway.store.tasks.find('alice', task))?.cancel_requested_at, null);
  assertResponsive(await gateway.target.usage());
});

describe('authentication bypass attempts', () => {
  const assertUnauthenticated = async (headers: readonly string[]): Promise<void> => {
    for (const [method, path, body] of [
      ['GET', TASKS, undefined],
      ['GET', `${TASKS}/${task}`, undefined],
      ['POST', SUBMIT, '{"broken'],
      ['POST', `${TASKS}/${task}/cancel`, undefined],
    ] as const) {
      const reply = await request(gateway.port, method, path, headers, body);
      assert.deepEqual([reply.status, reply.json.code], [401, 'unauthenticated'], `${method} ${path} ${headers}`);
      assert.match(reply.head, /www-authenticate: Bearer/i);
    }
  };

  it('a request gets 401 if its API key is missing, empty, truncated or too long, or its scheme is not Bearer', async () => {
    const key = alice.slice('Bearer '.length);
    const cut = alice.slice(0, -1);
    for (const value of [
      '',
      'Bearer',
      'Bearer ',
      `Basic ${key}`,
      key,
      cut,
      `${alice}x`,
      `${alice} x`,
      `Bearer ${alice}`,
    ]) {
      await assertUnauthenticated([auth(value)]);
    }
    await assertUnauthenticated([]);
  });

  it('a request gets 401 if it has two Authorization headers or sends its key in another header, a cookie or the query', async () => {
    await assertUnauthenticated([auth('Bearer guess'), auth(alice)]);
    await assertUnauthenticated([auth(alice), auth(alice)]);
    const key = alice.slice('Bearer '.length);
    await assertUnauthenticated([
      `X-API-Key: ${key}`,
      `X-Authorization: ${alice}`,
      `Proxy-Authorization: ${alice}`,
      `Cookie: key=${key}`,
    ]);
    const reply = await request(
      gateway.port,
      'GET',
      `${TASKS}?api_key=${key}&authorization=${encodeURIComponent(alice)}`,
    );
    assert.equal(reply.status, 401);
  });

  it('revoked, expired and unknown API keys all get 401 with the same error code and message', async () => {
    const expired = await gateway.key('alice', ['read'], 1_000);
    const revoked = await gateway.key('alice');
    const page = await gateway.store.keys.list(undefined, 100);
    const last = page.filter(({ name, expires_at }) => name === 'alice' && expires_at === null).at(-1);
    await gateway.store.keys.revoke(last?.id ?? '', { actor: 'test', requestId: 'test' });
    await sleep(1_100);
    const never = `Bearer zkr_${randomBytes(32).toString('base64url')}`;
    const replies = [];
    for (const key of [expired, revoked, never]) replies.push(await request(gateway.port, 'GET', TASKS, [auth(key)]));
    const observed = replies.map(({ status, json }) => [status, json.code, json.error]);
    assert.equal(observed[0]?.[0], 401);
    assert.deepEqual(observed[1], observed[0]);
    assert.deepEqual(observed[2], observed[0]);
  });

  it('a read-only API key gets 403 from the submit, cancel and resubmit routes', async () => {
    const reader = await gateway.key('alice', ['read']);
    for (const path of [SUBMIT, `${TASKS}/${task}/cancel`, `${TASKS}/${task}/resubmit`]) {
      const reply = await request(gateway.port, 'POST', path, [auth(reader)], path === SUBMIT ? BODY : undefined);
      assert.deepEqual([reply.status, reply.json.code], [403, 'forbidden'], path);
    }
  });
});

describe("access to another owner's task", () => {
  it("reading, polling, cancelling or resubmitting another owner's task returns the same 404 as for an unknown task", async () => {
    const never = await asMallory('GET', `${TASKS}/${randomUUID()}`);
    for (const id of [task, task.toUpperCase()]) {
      for (const [method, path] of [
        ['GET', `${TASKS}/${id}`],
        ['GET', `${TASKS}/${id}?wait=1h`],
        ['POST', `${TASKS}/${id}/cancel`],
        ['POST', `${TASKS}/${id}/resubmit`],
      ] as const) {
        const reply = await asMallory(method, path);
        assert.deepEqual([reply.status, reply.json.code], [404, 'task_not_found'], path);
        if (method === 'GET') assert.equal(reply.json.error, never.json.error);
      }
    }
    for (const id of [
      `{${task}}`,
      `${task}%00`,
      `${task}'--`,
      `${task.slice(0, -1)}%`,
      `..%2f${task}`,
      `${task}/../${task}`,
    ]) {
      const reply = await asMallory('GET', `${TASKS}/${id}`);
      assert.ok([400, 404].includes(reply.status), `${id}: ${reply.status}`);
      assert.equal(reply.json.success, false);
    }
  });

  it("forged cursors and SQL injection do not reveal another owner's task in the task list", async () => {
    const cursor = (text: string): string => Buffer.from(text).toString('base64url');
    for (const query of [
      '',
      '?limit=100',
      '?status=pending',
      `?cursor=${cursor(`${Date.now() + 1e6} ffffffff-ffff-ffff-ffff-ffffffffffff`)}`,
      `?cursor=${cursor(`${Date.now()} ${task}`)}`,
      `?cursor=${cursor(`999999999999999 ${task}`)}`,
    ]) {
      const reply = await asMallory('GET', `${TASKS}${query}`);
      if (reply.status === 200) assert.deepEqual(reply.json.tasks, [], query);
      else assert.equal(reply.json.code, 'invalid_request', `${query} ${JSON.stringify(reply.json)}`);
    }
    for (const query of [
      '?owner=alice',
      '?status=pending&status=failed',
      "?status=pending'%20OR%20'1'='1",
      '?limit=1000000',
      '?limit=-1',
      `?cursor=${cursor(`1 ${task}' OR 1=1`)}`,
      `?cursor=${'A'.repeat(5_000)}`,
    ]) {
      const reply = await asMallory('GET', `${TASKS}${query}`);
      assert.deepEqual([reply.status, reply.json.code], [400, 'invalid_request'], query);
    }
  });

  it("repeating another owner's request and idempotency key creates a separate task", async () => {
    const first = await request(gateway.port, 'POST', SUBMIT, [auth(alice), ALICES_KEY], BODY, HONEST_ADDRESS);
    assert.deepEqual([first.status, first.json.task_id], [200, task]);
    const same = await asMallory('POST', SUBMIT, [ALICES_KEY], BODY);
    assert.equal(same.status, 202);
    assert.match(same.head, /x-cache: MISS/i);
    assert.notEqual(same.json.task_id, task);
    const other = await asMallory('POST', SUBMIT, [ALICES_KEY], { ...BODY, leaf_index: 0 });
    assert.deepEqual([other.status, other.json.code], [409, 'idempotency_conflict']);
    for (const value of ['', ' ', 'k'.repeat(5_000), 'a\u00e9', 'a\tb']) {
      const reply = await asMallory('POST', SUBMIT, [`Idempotency-Key: ${value}`], BODY);
      assert.deepEqual([reply.status, reply.json.code], [400, 'invalid_idempotency_key'], JSON.stringify(value));
    }
  });
});

describe('hostile headers', () => {
  it('headers that try to override the client address, method, path, host or owner are ignored', async () => {
    const forged = [
      'X-Forwarded-For: 127.0.0.1',
      'X-Real-IP: 127.0.0.1',
      'Forwarded: for=127.0.0.1;host=admin',
      'X-Forwarded-Host: evil.example',
      'X-HTTP-Method-Override: DELETE',
      'X-Method-Override: DELETE',
      `X-Original-URL: ${TASKS}/${task}/cancel`,
      `X-Rewrite-URL: ${TASKS}/${task}/cancel`,
      'X-User: alice',
      'X-Owner: alice',
      'Connection: Authorization, X-Request-ID',
    ];
    assert.equal((await request(gateway.port, 'GET', TASKS, forged)).status, 401);
    const reply = await asMallory('GET', `${TASKS}/${task}`, forged);
    assert.deepEqual([reply.status, reply.json.code], [404, 'task_not_found']);
    assert.doesNotMatch(reply.head, /evil/);
  });

  it('an unsafe X-Request-ID is replaced or rejected and cannot inject response headers', async () => {
    for (const value of ['x'.repeat(10_000), 'a%0d%0aSet-Cookie: x=1', '<script>', 'a\tb', '"; DROP', '../../etc']) {
      const reply = await asMallory('GET', `${TASKS}/${task}`, [`X-Request-ID: ${value}`]);
      assert.match(reply.json.request_id, /^[0-9a-f-]{36}$/, value.slice(0, 30));
      assert.doesNotMatch(reply.head, /set-cookie|script/i);
    }
    for (const value of ['a\rSet-Cookie: x=1', 'a\u0000b', 'a\r\n folded']) {
      const [reply] = repliesIn(
        await exchange(gateway.port, [requestText('GET', '/livez', [`X-Request-ID: ${value}`])]),
      );
      assert.equal(reply?.status, 400, JSON.stringify(value));
      assert.doesNotMatch(reply?.head ?? '', /set-cookie/i);
    }
  });

  it('a request smuggling attempt gets a single 400 response and the connection is closed', async () => {
    const hidden = requestText('GET', `${TASKS}/${task}`, [auth(mallory)]);
    const type = 'Content-Type: application/json';
    const head = (...lines: string[]): string =>
      [`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', auth(mallory), type, ...lines, '', ''].join('\r\n');
    for (const text of [
      `${head('Content-Length: 5', 'Transfer-Encoding: chunked')}0\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding: chunked', 'Content-Length: 500')}0\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding: xchunked')}0\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding: chunked, identity')}0\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding : chunked')}0\r\n\r\n${hidden}`,
      `${head('Content-Length: 0', 'Content-Length: 44')}${hidden}`,
      `${head('Content-Length: +0')}${hidden}`,
      `${head('Content-Length: 0x10')}${hidden}`,
      `${head('Content-Length: 1 0')}${hidden}`,
      `${head('Transfer-Encoding: chunked')}-1\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding: chunked')}fffffffffffffffff\r\n\r\n${hidden}`,
      `${head('Transfer-Encoding: chunked')}0\n\n${hidden}`,
    ]) {
      const replies = repliesIn(await exchange(gateway.port, [text]));
      assert.deepEqual(
        replies.map(({ status, json }) => [status, json.code]),
        [[400, 'invalid_request']],
        text.slice(0, 250),
      );
    }
  });

  it('origins that only resemble the allowed origin get no CORS header', async () => {
    for (const origin of [
      'https://evil.example',
      'https://app.example.evil.example',
      'https://evil-app.example',
      'http://app.example',
      'https://app.example:8443',
      'https://app.example/',
      'null',
      '*',
      'https://app.example, https://evil.example',
    ]) {
      const reply = await asMallory('GET', `${TASKS}/${task}`, [`Origin: ${origin}`]);
      assert.doesNotMatch(reply.head, /access-control-allow-origin/i, origin);
    }
    const allowed = await asMallory('GET', TASKS, ['Origin: https://app.example']);
    assert.match(allowed.head, /access-control-allow-origin: https:\/\/app\.example\r/i);
    assert.doesNotMatch(allowed.head, /access-control-allow-credentials/i);
  });
});

describe('hostile request bodies', () => {
  const sent = (body: string) => asMallory('POST', SUBMIT, [], body);

  for (const [name, body, code] of [
    ['a __proto__ key', '{"leaves":["1"],"leaf_index":0,"__proto__":{"owner":"alice"}}', 'invalid_request'],
    ['constructor.prototype', '{"leaves":["1"],"leaf_index":0,"constructor":{"prototype":{"x":1}}}', 'invalid_request'],
    ['an owner field', '{"leaves":["1"],"leaf_index":0,"owner":"alice"}', 'invalid_request'],
    ['50,000 levels of nesting', `${'['.repeat(50_000)}${']'.repeat(50_000)}`, 'invalid_request'],
    ['a leaf of 200,000 digits', `{"leaves":["${'9'.repeat(200_000)}"],"leaf_index":0}`, 'invalid_leaf'],
    ['a leaf that is a number of 200,000 digits', `{"leaves":[${'9'.repeat(200_000)}],"leaf_index":0}`, 'invalid_leaf'],
    ['an index of 200,000 digits', `{"leaves":["1"],"leaf_index":${'9'.repeat(200_000)}}`, 'invalid_leaf_index'],
    ['non-ASCII digits', '{"leaves":["\u0661\u0662"],"leaf_index":0}', 'invalid_leaf'],
    ['a leaf with a zero-width space', '{"leaves":["1\u200b"],"leaf_index":0}', 'invalid_leaf'],
    ['an unpaired surrogate', '{"leaves":["\\ud800"],"leaf_index":0}', 'invalid_leaf'],
    ['100,000 spaces and no JSON', ' '.repeat(100_000), 'invalid_json'],
  ] as const) {
    it(`a submission whose body has ${name} is rejected with ${code} and is not stored`, async () => {
      const before = (await gateway.store.tasks.list('mallory', { limit: 100 })).rows.length;
      const reply = await sent(body);
      assert.deepEqual([reply.status, reply.json.code], [400, code], JSON.stringify(reply.json).slice(0, 300));
      assert.equal((await gateway.store.tasks.list('mallory', { limit: 100 })).rows.length, before);
    });
  }

  it('an oversized chunked body gets body_too_large and the connection is closed', async () => {
    const head = [`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', auth(mallory), 'Content-Type: application/json'];
    const chunk = `10000\r\n${' '.repeat(65_536)}\r\n`;
    const chunks = Array.from({ length: 200 }, () => [chunk, 2]).flat();
    const text = await exchange(gateway.port, [
      [...head, 'Transfer-Encoding: chunked', '', ''].join('\r\n'),
      ...chunks,
    ]);
    const [reply] = repliesIn(text);
    assert.deepEqual([reply?.status, reply?.json.code], [413, 'body_too_large']);
  });
});
