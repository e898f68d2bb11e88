/** Empty bodies and null fields, which common clients send with their default settings. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { FastifyRequest } from 'fastify';
import { addBody } from '../../src/api/circuits.ts';
import { updateBody as ownerBody } from '../../src/api/owners.ts';
import { merkleBody, proveBody } from '../../src/api/submissions.ts';
import { appendBody } from '../../src/api/trees.ts';
import { removeNullFields } from '../../src/common/http/optional-input.ts';
import { assertError, parseRaw, raw, submit, type TestGateway, testGateway } from './support.ts';

const TASK = { leaves: ['1', '2', '3'], leaf_index: 1 };
const FORM_TYPES = ['application/x-www-form-urlencoded', 'multipart/form-data; boundary=x', 'text/plain'];
const TYPES = [...FORM_TYPES, 'application/json', 'false', '', undefined];
const CHUNKED = 'Transfer-Encoding: chunked\r\n\r\n';
/** The ends of requests without content. In the last one, the gateway sees the headers before the end of the body. */
const EMPTY_ENDINGS = [['\r\n'], ['Content-Length: 0\r\n\r\n'], [`${CHUNKED}0\r\n\r\n`], [CHUNKED, 5, '0\r\n\r\n']];

let fixture: TestGateway;
before(async () => {
  fixture = await testGateway();
});
after(() => fixture.gateway.close());

async function send(route: string, type: string | undefined, ending: readonly (string | number)[]) {
  const typeLine = type === undefined ? '' : `Content-Type: ${type}\r\n`;
  const head = `${route.replace(' ', ' /api/v1')} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n${typeLine}`;
  return parseRaw(await raw(fixture.gateway.port, [head, ...ending]));
}

const cancelRoute = async (): Promise<string> =>
  `POST /tasks/${(await submit(fixture.gateway.url, { ...TASK, fresh: true })).json.task_id}/cancel`;

test('a route that needs no body accepts an empty one with any content type', async () => {
  const cancel = await cancelRoute();
  assert.equal((await send(cancel, FORM_TYPES[0], ['Content-Length: 0\r\n\r\n'])).status, 202);
  for (const type of TYPES) {
    for (const ending of EMPTY_ENDINGS) {
      const codes = [
        (await send(cancel, type, ending)).status,
        (await send('DELETE /trees/missing', type, ending)).json.code,
        // The body of this route is optional.
        (await send('POST /circuits/missing/suspend', type, ending)).json.code,
      ];
      assert.deepEqual(codes, [200, 'tree_not_found', 'circuit_not_found'], JSON.stringify([type, ending]));
    }
  }
});

test('a body that has content, or that the route needs, must be JSON', async () => {
  const cancel = await cancelRoute();
  for (const type of FORM_TYPES) {
    for (const ending of ['Content-Length: 3\r\n\r\na=1', `${CHUNKED}3\r\na=1\r\n0\r\n\r\n`])
      assertError(await send(cancel, type, [ending]), 415, 'unsupported_media_type');
    assertError(await send('POST /trees', type, ['\r\n']), 415, 'unsupported_media_type');
  }
});

test('without authentication, an empty form of another site is rejected', async () => {
  const cancel = await cancelRoute();
  for (const type of FORM_TYPES) {
    // A browser sends the origin null for a sandboxed frame, and for a page whose referrer policy is no-referrer.
    for (const origin of ['https://evil.example', 'http://localhost:3000', 'null'])
      assertError(await send(cancel, type, [`Origin: ${origin}\r\nContent-Length: 0\r\n\r\n`]), 403, 'forbidden');
  }
});

test('a retry may write null for the fields that the first request omitted', async () => {
  const { url } = fixture.gateway;
  const fields = Object.keys(merkleBody(8, 8).properties);
  const nulls = Object.fromEntries(fields.map((name) => [name, null]));
  const item = { leaf_index: 0, external_hash: '5' };
  for (const [key, omitted, withNulls] of [
    ['single', TASK, { ...nulls, ...TASK }],
    ['batch', { leaves: ['1'], items: [item] }, { ...nulls, leaves: ['1'], items: [{ ...item, leaf: null }] }],
  ] as const) {
    const first = await submit(url, omitted, { 'idempotency-key': key });
    const retry = await submit(url, withNulls, { 'idempotency-key': key });
    assert.deepEqual([first.status, retry.status, retry.json.task_id], [202, 200, first.json.task_id]);
  }
});

test('null is removed from optional fields at any depth, and kept everywhere else', async () => {
  const cleaned = async (schema: object, given: object): Promise<unknown> => {
    const body = structuredClone(given);
    await removeNullFields({ body, routeOptions: { schema: { body: schema } } } as FastifyRequest);
    return body;
  };
  const selector = { member: { tree_id: 't', leaf: null } };
  const shortSelector = { member: { tree_id: 't' } };
  for (const [schema, given, expected] of [
    [proveBody, { paths: selector }, { paths: shortSelector }],
    [proveBody, { paths: [selector] }, { paths: [shortSelector] }],
    [addBody, { files: { zkey: 'a', wasm: null } }, { files: { zkey: 'a' } }],
    [appendBody, { leaves: ['1'], rows: null }, { leaves: ['1'] }],
    [merkleBody(8, 8), { path: { root: null, path_indices: null } }, { path: { root: null } }],
    [ownerBody, { weight: null, daily_proofs_max: null }, { daily_proofs_max: null }],
  ] as const) {
    assert.deepEqual(await cleaned(schema, given), expected);
  }
  for (const [schema, given] of [
    [proveBody, { circuit_id: null, misspelt: null, constructor: null, metadata: { order: null } }],
    [proveBody, { input: { a: null, b: { priority: null } }, inputs: [{ a: null }], expected_public_signals: [null] }],
    [addBody, { sample_input: { a: null } }],
  ] as [object, object][]) {
    assert.deepEqual(await cleaned(schema, given), given);
  }
});
