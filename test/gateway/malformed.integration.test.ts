/** Malformed requests over raw sockets, and the gateway's handling of stalled clients and dependencies. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, before, describe, test } from 'node:test';
import { fetchInlined } from '../../scripts/docs/http.ts';
import { ERROR_TABLE, isErrorCode } from '../../src/common/index.ts';
import { MALFORMED, request } from './malformed.ts';
import { get, HOUR_MS, parseRaw, raw, submit, type TestGateway, testGateway, withGateway } from './support.ts';

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/;

/**
 * Error codes for requests that match no route. The OpenAPI document therefore does not list these codes under any
 * route.
 */
const ROUTER_CODES = new Set(['route_not_found', 'method_not_allowed']);

describe('malformed requests', () => {
  let fixture: TestGateway;
  /** A gateway with a short read timeout, for the cases that must time out. */
  let shortTimeout: TestGateway;
  // biome-ignore lint/suspicious/noExplicitAny: the OpenAPI document is untyped JSON
  let openapi: any;

  before(async () => {
    fixture = await testGateway({ 'server.read_timeout': HOUR_MS });
    shortTimeout = await testGateway({ 'server.read_timeout': 300 });
    openapi = await fetchInlined(fixture.gateway.url);
  });
  after(() => Promise.all([fixture.gateway.close(), shortTimeout.gateway.close()]));

  for (const { name, code, messagePattern, pieces } of MALFORMED) {
    test(`the gateway returns ${code} for ${name}`, async () => {
      const { gateway, countTasks } = code === 'request_timeout' ? shortTimeout : fixture;
      const rowsBefore = await countTasks();
      const response = parseRaw(await raw(gateway.port, pieces));
      assert.equal(response.json.code, code, JSON.stringify(response.json));
      assert.ok(isErrorCode(code));
      assert.equal(response.status, ERROR_TABLE[code].http);
      const { field: _field, remedy: _remedy, details: _details, ...required } = response.json;
      assert.deepEqual(Object.keys(required).sort(), ['code', 'error', 'request_id', 'success']);
      assert.equal(response.json.success, false);
      assert.match(response.json.request_id, UUID);
      assert.equal(response.headers.get('x-request-id') ?? response.json.request_id, response.json.request_id);
      if (messagePattern) assert.match(response.json.error, messagePattern);
      assert.ok(response.json.error.length < 600, 'the message must not quote the body');
      assert.equal(await countTasks(), rowsBefore, 'nothing may be stored');

      const live = await get(fixture.gateway.url, '/livez');
      assert.equal(live.status, 200, 'the gateway must still respond');
      const documented = openapi.paths[routeOf(pieces)?.path ?? '']?.[routeOf(pieces)?.method ?? ''];
      if (documented && !ROUTER_CODES.has(code)) {
        const codes = documented.responses[response.status]?.['x-error-codes'];
        assert.ok(codes?.includes(code), `${code} must be documented for ${routeOf(pieces)?.path}`);
      }
    });
  }

  test('an oversized body is discarded and the connection serves the next request', async () => {
    const bytes = 12 * 1024 * 1024;
    const head = `POST /api/v1/tasks/merkle HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: ${bytes}\r\n\r\n`;
    const text = await raw(fixture.gateway.port, [head, Buffer.alloc(bytes, 0x20), ...request('GET', '/livez')]);
    assert.deepEqual(
      [...text.matchAll(/HTTP\/1\.1 (\d+)/g)].map((match) => match[1]),
      ['413', '200'],
    );
  });

  test('the gateway closes the connection if the client keeps sending a body far beyond the size limit', async () => {
    const small = await testGateway({
      'server.body_limit_bytes': 64 * 1024,
      'server.read_timeout': HOUR_MS,
      'server.idle_timeout': HOUR_MS,
    });
    try {
      const head = `POST /api/v1/tasks/merkle HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 999999999\r\n\r\n`;
      const flood = Array.from({ length: 64 }, () => Buffer.alloc(64 * 1024, 0x20));
      assert.match(await raw(small.gateway.port, [head, 50, ...flood]), /^HTTP\/1\.1 413/);
    } finally {
      await small.gateway.close();
    }
  });

  test('the gateway accepts a valid request after receiving all the malformed requests', async () => {
    const { status } = await submit(fixture.gateway.url, { leaves: ['1', '2'], leaf_index: 1 });
    assert.equal(status, 202);
  });
});

describe('a stalled database or client', { concurrency: true }, () => {
  test('/health returns 503 if the database never responds', () =>
    withGateway(
      {
        health: {
          isEmbedded: false,
          time: async () => Date.now(),
          resetFutureTimes: async () => false,
          ping: () => new Promise(() => {}),
          trySubmission: () => new Promise(() => {}),
          checkEncryptionKey: async () => {},
        },
      },
      async ({ gateway }) => {
        assert.equal((await get(gateway.url, '/health')).status, 503);
      },
    ));

  test('a client that has sent a partial request cannot block shutdown', async () => {
    const { gateway } = await testGateway({ 'server.read_timeout': HOUR_MS, 'server.idle_timeout': HOUR_MS });
    const socket = connect(gateway.port, '127.0.0.1');
    socket.on('error', () => {});
    // Send a complete and a partial request in one write. The response to the complete request shows that the gateway
    // has also read the partial request.
    socket.write(
      'GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\nPOST /api/v1/tasks/merkle HTTP/1.1\r\nHost: 127.0.0.1\r\n',
    );
    await once(socket, 'data');
    await gateway.close();
    socket.destroy();
  });
});

/** Returns the OpenAPI method and path that a raw request addresses. */
function routeOf(pieces: readonly unknown[]): { method: string; path: string } | undefined {
  const match = /^([A-Z]+) ([^ ?]+)/.exec(String(pieces[0]));
  if (!match?.[1] || !match[2]) return undefined;
  const path = match[2]
    .replace(/^\/api\/v1\/tasks\/(?!merkle$)[^/]+$/, '/api/v1/tasks/{id}')
    .replace(/^\/api\/v1\/trees\/[^/]+\/tags\/[^/]+$/, '/api/v1/trees/{id}/tags/{tag}')
    .replace(/^\/api\/v1\/circuits\/[^/]+/, '/api/v1/circuits/{id}');
  return { method: match[1].toLowerCase(), path };
}
