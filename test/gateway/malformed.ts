/** Table of malformed requests and the error code that each must produce. */
import { R } from '../../src/common/index.ts';
import type { Piece } from './support.ts';

export interface Malformed {
  readonly name: string;
  readonly code: string;
  /** Pattern that the error message must match. */
  readonly messagePattern?: RegExp;
  readonly pieces: readonly Piece[];
}

const CRLF = '\r\n';

/** Builds a complete HTTP request with `Connection: close`. */
export function request(
  method: string,
  path: string,
  headers: readonly string[] = [],
  body: string | Uint8Array = '',
): Piece[] {
  const length = typeof body === 'string' ? Buffer.byteLength(body) : body.length;
  const head = [
    `${method} ${path} HTTP/1.1`,
    ...(headers.some((line) => /^host:/i.test(line)) ? [] : ['Host: 127.0.0.1']),
    'Connection: close',
    ...(['POST', 'PUT'].includes(method) ? [`Content-Length: ${length}`] : []),
    ...headers,
  ].join(CRLF);
  return [head + CRLF + CRLF, body];
}

const JSON_TYPE = 'Content-Type: application/json';
const SUBMIT = '/api/v1/tasks/merkle';
const post = (body: unknown, headers: readonly string[] = []): Piece[] =>
  request('POST', SUBMIT, [JSON_TYPE, ...headers], typeof body === 'string' ? body : JSON.stringify(body));
const bytes = (body: Uint8Array): Piece[] => request('POST', SUBMIT, [JSON_TYPE], body);
const leaves = (count: number): string[] => Array.from({ length: count }, (_, i) => String(i + 1));
const validBody = { leaves: ['1', '2', '3'], leaf_index: 1 };
const samplePath = { root: '1', leaf: '1', leaf_index: 0, siblings: new Array(8).fill('0') };
const sampleItem = { leaf_index: 0, external_hash: '1' };
const ID = '00000000-0000-4000-8000-000000000000';
const head = (...lines: string[]): string => lines.join(CRLF) + CRLF;

export const MALFORMED: readonly Malformed[] = [
  // Body encoding and JSON syntax.
  { name: 'an empty body', code: 'invalid_json', pieces: post('') },
  { name: 'text that is not JSON', code: 'invalid_json', pieces: post('hello') },
  { name: 'truncated JSON', code: 'invalid_json', pieces: post('{"leaves":["1"') },
  { name: 'JSON with a trailing comma', code: 'invalid_json', pieces: post('{"leaves":["1"],"leaf_index":0,}') },
  { name: 'two JSON values', code: 'invalid_json', pieces: post('{"leaves":["1"],"leaf_index":0}{}') },
  { name: 'NaN as a number', code: 'invalid_json', pieces: post('{"leaves":["1"],"leaf_index":NaN}') },
  { name: 'a byte order mark', code: 'invalid_json', pieces: post('\uFEFF{"leaves":["1"],"leaf_index":0}') },
  {
    name: 'JSON whose text is not UTF-8',
    code: 'invalid_json',
    messagePattern: /UTF-8/,
    pieces: bytes(Buffer.from('{"leaves":["1\xff"],"leaf_index":0}', 'latin1')),
  },
  {
    name: 'bytes that are not UTF-8',
    code: 'invalid_json',
    pieces: bytes(Uint8Array.of(0x7b, 0x22, 0xff, 0xfe, 0x22)),
  },
  { name: 'UTF-16', code: 'invalid_json', pieces: bytes(Buffer.from(JSON.stringify(validBody), 'utf16le')) },
  { name: 'a zip file', code: 'invalid_json', pieces: bytes(Uint8Array.of(0x50, 0x4b, 3, 4, 0, 0)) },
  {
    name: 'a duplicate JSON key',
    code: 'invalid_request',
    messagePattern: /leaf_index/,
    pieces: post('{"leaves":["1"],"leaf_index":0,"leaf_index":1}'),
  },
  {
    name: 'a duplicate JSON key written with an escape',
    code: 'invalid_request',
    messagePattern: /depth/,
    pieces: post('{"leaves":["1"],"leaf_index":0,"depth":8,"d\\u0065pth":9}'),
  },
  {
    name: '__proto__ as a key',
    code: 'invalid_request',
    messagePattern: /__proto__/,
    pieces: post('{"leaves":["1"],"leaf_index":0,"__proto__":{"fresh":true}}'),
  },
  {
    name: 'constructor as a key',
    code: 'invalid_request',
    messagePattern: /constructor/,
    pieces: post('{"leaves":["1"],"leaf_index":0,"constructor":{"prototype":{}}}'),
  },
  {
    name: '5 MB of empty objects',
    code: 'invalid_request',
    messagePattern: /values/,
    pieces: post(`[${'{},'.repeat(1_700_000)}{}]`),
  },
  {
    name: 'a JSON object with 400,000 keys',
    code: 'invalid_request',
    messagePattern: /keys/,
    pieces: post(`{${Array.from({ length: 400_000 }, (_, i) => `"k${i}":1`).join()}}`),
  },
  {
    name: 'five million opening brackets',
    code: 'invalid_request',
    messagePattern: /nested/,
    pieces: post('['.repeat(5_000_000)),
  },
  { name: 'an unterminated string', code: 'invalid_json', pieces: post(`{"leaves":["${'\\"'.repeat(1_000_000)}`) },
  { name: 'a key with a broken escape', code: 'invalid_json', pieces: post('{"\\u00zz":1,"\\u00zz":1}'.slice(0, 12)) },
  {
    name: 'arrays nested 100,000 levels deep',
    code: 'invalid_request',
    messagePattern: /nested/,
    pieces: post('['.repeat(100_000) + ']'.repeat(100_000)),
  },
  {
    name: 'deeply nested arrays inside a field',
    code: 'invalid_request',
    messagePattern: /nested/,
    pieces: post(`{"leaves":${'['.repeat(40)}${']'.repeat(40)}}`),
  },
  { name: 'null as the body', code: 'invalid_request', pieces: post('null') },
  { name: 'an array as the body', code: 'invalid_request', pieces: post('[1,2,3]') },
  { name: 'a string as the body', code: 'invalid_request', pieces: post('"leaves"') },

  // Request body fields and query parameters of a task submission.
  { name: 'an empty object', code: 'invalid_request', messagePattern: /leaves/, pieces: post({}) },
  {
    name: 'a missing leaf_index',
    code: 'invalid_request',
    messagePattern: /leaf_index is missing/,
    pieces: post({ leaves: ['1'] }),
  },
  {
    name: 'an unknown field',
    code: 'invalid_request',
    messagePattern: /leafs is an unknown field.*leaves/,
    pieces: post({ ...validBody, leafs: [] }),
  },
  {
    name: 'leaf_index and leaf_indices together',
    code: 'invalid_request',
    messagePattern: /leaf_indices and leaf_index.*leaf_index for one leaf/,
    pieces: post({ ...validBody, leaf_indices: [0] }),
  },
  {
    name: 'an empty leaf_indices list',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices.*1 to 1000/,
    pieces: post({ leaves: ['1'], leaf_indices: [] }),
  },
  {
    name: '1001 leaf_indices',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices.*1 to 1000/,
    pieces: post({ leaves: ['1'], leaf_indices: Array.from({ length: 1_001 }, () => 0) }),
  },
  {
    name: 'a number as leaf_indices',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices/,
    pieces: post({ leaves: ['1'], leaf_indices: 0 }),
  },
  {
    name: 'a string in leaf_indices',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices\[1\].*integer.*zero-based index/,
    pieces: post({ leaves: ['1'], leaf_indices: [0, '0'] }),
  },
  {
    name: 'a fraction among leaf_indices',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices\[0\]/,
    pieces: post({ leaves: ['1'], leaf_indices: [0.5] }),
  },
  {
    name: 'a negative index in leaf_indices',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices\[2\]/,
    pieces: post({ leaves: ['1'], leaf_indices: [0, 0, -1] }),
  },
  {
    name: 'an index in leaf_indices equal to the leaf count',
    code: 'invalid_leaf_index',
    messagePattern: /leaf_indices\[3\] must be 0 to 1/,
    pieces: post({ leaves: ['1', '2'], leaf_indices: [0, 1, 0, 2] }),
  },
  { name: 'leaves that are a string', code: 'invalid_leaves', pieces: post({ ...validBody, leaves: '123' }) },
  { name: 'leaves that are an object', code: 'invalid_leaves', pieces: post({ ...validBody, leaves: { length: 3 } }) },
  { name: 'an empty list of leaves', code: 'invalid_leaves', pieces: post({ ...validBody, leaves: [] }) },
  {
    name: '1001 leaves',
    code: 'invalid_leaves',
    messagePattern: /1000/,
    pieces: post({ leaves: leaves(1001), leaf_index: 0 }),
  },
  {
    name: 'a number as a leaf',
    code: 'invalid_leaf',
    messagePattern: /leaves\[1\]/,
    pieces: post({ ...validBody, leaves: ['1', 2] }),
  },
  {
    name: 'null as a leaf',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: [null] }),
  },
  {
    name: 'an empty leaf',
    code: 'invalid_leaf',
    messagePattern: /leaves\[2\]/,
    pieces: post({ ...validBody, leaves: ['1', '2', ''] }),
  },
  {
    name: 'zero as the selected leaf',
    code: 'invalid_leaf',
    messagePattern: /leaf_index selects.*zero/,
    pieces: post({ ...validBody, leaves: ['1', '0'] }),
  },
  {
    name: 'zero in hex as the selected leaf',
    code: 'invalid_leaf',
    messagePattern: /leaf_index selects.*zero/,
    pieces: post({ ...validBody, leaves: ['1', '0x000'] }),
  },
  {
    name: 'a leaf equal to the scalar field modulus',
    code: 'invalid_leaf',
    messagePattern: /leaves\[1\]/,
    pieces: post({ ...validBody, leaves: ['1', R.toString()] }),
  },
  {
    name: '2^256-1 as a leaf',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: [`0x${'f'.repeat(64)}`] }),
  },
  {
    name: 'a negative leaf',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: ['-1'] }),
  },
  {
    name: 'a leaf with a leading zero',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: ['007'] }),
  },
  {
    name: 'a leaf with white space',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: [' 7'] }),
  },
  {
    name: 'a leaf with a line feed',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: ['7\n'] }),
  },
  {
    name: 'a leaf of 1 MB',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: ['9'.repeat(1_000_000)] }),
  },
  {
    name: 'a leaf with 65 hex digits',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: [`0x${'1'.repeat(65)}`] }),
  },
  {
    name: 'a leaf in full-width digits',
    code: 'invalid_leaf',
    messagePattern: /leaves\[0\]/,
    pieces: post({ ...validBody, leaves: ['７'] }),
  },
  { name: 'leaf_index as a string', code: 'invalid_leaf_index', pieces: post({ ...validBody, leaf_index: '1' }) },
  { name: 'leaf_index as a fraction', code: 'invalid_leaf_index', pieces: post({ ...validBody, leaf_index: 0.5 }) },
  {
    name: 'no source',
    code: 'invalid_request',
    messagePattern: /leaves, tree_id.*path/,
    pieces: post({ leaf_index: 0 }),
  },
  {
    name: 'two sources',
    code: 'invalid_request',
    messagePattern: /tree_id and leaves were sent together/,
    pieces: post({ ...validBody, tree_id: 'members' }),
  },
  {
    name: 'a version without tree_id',
    code: 'invalid_request',
    messagePattern: /version applies only/,
    pieces: post({ ...validBody, version: 1 }),
  },
  {
    name: 'a tree_tag without tree_id',
    code: 'invalid_request',
    messagePattern: /tree_tag applies only/,
    pieces: post({ ...validBody, tree_tag: 'live' }),
  },
  ...['PUT', 'DELETE'].flatMap((method) =>
    Object.entries({ 'a zero byte': 'a%00', '65 characters': 'a'.repeat(65) }).map(([fault, tag]) => ({
      name: `${method} of a tag with ${fault}`,
      code: 'invalid_request',
      messagePattern: /^tag /,
      pieces: request(method, `/api/v1/trees/a/tags/${tag}`),
    })),
  ),
  {
    name: 'a tag for a version of 2^64',
    code: 'invalid_request',
    messagePattern: /version must be/,
    pieces: request(
      'PUT',
      '/api/v1/trees/a/tags/live',
      ['Content-Type: application/json'],
      `{"version": ${2n ** 64n}}`,
    ),
  },
  {
    name: 'a tree_id with a zero byte',
    code: 'invalid_request',
    messagePattern: /tree_id is malformed/,
    pieces: post({ tree_id: 'a\0', leaf_index: 0 }),
  },
  {
    name: 'a version of 2^64',
    code: 'invalid_request',
    messagePattern: /version must be/,
    pieces: post({ tree_id: 'a', version: 2 ** 64, leaf_index: 0 }),
  },
  {
    name: 'a path with a separate leaf_index',
    code: 'invalid_request',
    messagePattern: /already selects/,
    pieces: post({ path: samplePath, leaf_index: 0 }),
  },
  {
    name: 'a path with a different depth',
    code: 'invalid_depth',
    messagePattern: /has depth 8/,
    pieces: post({ path: samplePath, depth: 10 }),
  },
  {
    name: 'a path without siblings',
    code: 'invalid_request',
    messagePattern: /path\.siblings/,
    pieces: post({ path: { ...samplePath, siblings: [] } }),
  },
  {
    name: 'a path whose index exceeds its depth',
    code: 'invalid_leaf_index',
    messagePattern: /0 to 255/,
    pieces: post({ path: { ...samplePath, leaf_index: 256 } }),
  },
  {
    name: 'items with a shared external_hash',
    code: 'invalid_request',
    messagePattern: /only in each item/,
    pieces: post({ leaves: ['1'], items: [sampleItem], external_hash: '1' }),
  },
  {
    name: 'an item without external_hash',
    code: 'invalid_request',
    messagePattern: /items\[1\]\.external_hash is missing/,
    pieces: post({ leaves: ['1'], items: [sampleItem, { leaf_index: 0 }] }),
  },
  {
    name: 'an item whose external_hash is outside the field',
    code: 'invalid_external_hash',
    messagePattern: /items\[0\]\.external_hash/,
    pieces: post({ leaves: ['1'], items: [{ ...sampleItem, external_hash: '9'.repeat(77) }] }),
  },
  {
    name: '1001 items',
    code: 'invalid_request',
    messagePattern: /1 to 1000/,
    pieces: post({ leaves: ['1'], items: new Array(1001).fill(sampleItem) }),
  },
  { name: 'leaf_index below zero', code: 'invalid_leaf_index', pieces: post({ ...validBody, leaf_index: -1 }) },
  {
    name: 'leaf_index equal to the leaf count',
    code: 'invalid_leaf_index',
    messagePattern: /0 to 2/,
    pieces: post({ ...validBody, leaf_index: 3 }),
  },
  {
    name: 'an infinite leaf_index',
    code: 'invalid_leaf_index',
    pieces: post('{"leaves":["1"],"leaf_index":1e999}'),
  },
  { name: 'depth 0', code: 'invalid_depth', pieces: post({ ...validBody, depth: 0 }) },
  { name: 'depth 33', code: 'invalid_depth', pieces: post({ ...validBody, depth: 33 }) },
  { name: 'depth as a string', code: 'invalid_depth', pieces: post({ ...validBody, depth: '8' }) },
  { name: 'a depth in which the leaves do not fit', code: 'invalid_depth', pieces: post({ ...validBody, depth: 1 }) },
  {
    name: 'a depth for which no circuit is set up',
    code: 'circuit_unavailable',
    messagePattern: /zkraft setup --depth 20/,
    pieces: post({ ...validBody, depth: 20 }),
  },
  {
    name: '257 leaves, if no circuit is set up for the default depth that they need',
    code: 'circuit_unavailable',
    messagePattern: /--depth 16/,
    pieces: post({ leaves: leaves(257), leaf_index: 256 }),
  },
  { name: 'priority 10', code: 'invalid_priority', pieces: post({ ...validBody, priority: 10 }) },
  { name: 'priority as a string', code: 'invalid_priority', pieces: post({ ...validBody, priority: 'high' }) },
  {
    name: 'an external hash equal to the scalar field modulus',
    code: 'invalid_external_hash',
    pieces: post({ ...validBody, external_hash: `0x${R.toString(16)}` }),
  },
  {
    name: 'an external hash as a number',
    code: 'invalid_external_hash',
    pieces: post({ ...validBody, external_hash: 7 }),
  },
  {
    name: 'a string in the "fresh" field',
    code: 'invalid_request',
    messagePattern: /fresh/,
    pieces: post({ ...validBody, fresh: 'yes' }),
  },
  {
    name: 'a query parameter on a submission',
    code: 'invalid_request',
    messagePattern: /debug/,
    pieces: request('POST', `${SUBMIT}?debug=1`, [JSON_TYPE], JSON.stringify(validBody)),
  },

  // Headers, methods and paths.
  {
    name: 'an idempotency key of 129 characters',
    code: 'invalid_idempotency_key',
    pieces: post(validBody, [`Idempotency-Key: ${'k'.repeat(129)}`]),
  },
  { name: 'an empty idempotency key', code: 'invalid_idempotency_key', pieces: post(validBody, ['Idempotency-Key: ']) },
  {
    name: 'a non-ASCII idempotency key',
    code: 'invalid_idempotency_key',
    pieces: post(validBody, ['Idempotency-Key: schl\u00fcssel']),
  },
  {
    name: 'two idempotency keys',
    code: 'invalid_idempotency_key',
    pieces: post(validBody, ['Idempotency-Key: a', 'Idempotency-Key: b']),
  },
  {
    name: 'text/plain',
    code: 'unsupported_media_type',
    pieces: request('POST', SUBMIT, ['Content-Type: text/plain'], JSON.stringify(validBody)),
  },
  {
    name: 'a form-encoded body',
    code: 'unsupported_media_type',
    pieces: request('POST', SUBMIT, ['Content-Type: application/x-www-form-urlencoded'], 'leaves=1'),
  },
  {
    name: 'no content type',
    code: 'unsupported_media_type',
    pieces: request('POST', SUBMIT, [], JSON.stringify(validBody)),
  },
  {
    name: 'JSON in another charset',
    code: 'unsupported_media_type',
    pieces: request('POST', SUBMIT, [`${JSON_TYPE}; charset=utf-16`], JSON.stringify(validBody)),
  },
  { name: 'a compressed body', code: 'unsupported_media_type', pieces: post(validBody, ['Content-Encoding: gzip']) },
  { name: 'a non-loopback Host', code: 'host_not_allowed', pieces: post(validBody, ['Host: evil.example']) },
  {
    name: 'a Host name that starts with 127.0.0.1',
    code: 'host_not_allowed',
    pieces: post(validBody, ['Host: 127.0.0.1.evil.example']),
  },
  { name: 'an unsupported Expect header', code: 'invalid_request', pieces: post(validBody, ['Expect: wonders']) },
  { name: 'a method that does not exist', code: 'invalid_request', pieces: request('FETCH', '/livez') },
  {
    name: 'a method that the route does not support',
    code: 'method_not_allowed',
    messagePattern: /POST/,
    pieces: request('PUT', SUBMIT),
  },
  { name: 'a route that does not exist', code: 'route_not_found', pieces: request('GET', '/api/v2/tasks') },
  {
    name: 'a path traversal attempt',
    code: 'route_not_found',
    pieces: request('GET', '/api/v1/circuits/../../../etc/passwd'),
  },
  {
    name: 'bad JSON for a route that does not exist',
    code: 'route_not_found',
    pieces: request('POST', '/nothing', [JSON_TYPE], '{bad'),
  },
  { name: 'broken percent encoding', code: 'invalid_request', pieces: request('GET', '/api/v1/tasks/%zz') },

  // Parameters of the task status, batch results and circuit routes.
  { name: 'a task ID that is not a UUID', code: 'invalid_task_id', pieces: request('GET', '/api/v1/tasks/42') },
  { name: 'a task id with a quote', code: 'invalid_task_id', pieces: request('GET', "/api/v1/tasks/'%20OR%201=1--") },
  { name: 'a task id with a zero byte', code: 'invalid_task_id', pieces: request('GET', `/api/v1/tasks/${ID}%00`) },
  { name: 'an unknown task ID', code: 'task_not_found', pieces: request('GET', `/api/v1/tasks/${ID}`) },
  {
    name: 'a wait parameter without a unit',
    code: 'invalid_request',
    messagePattern: /wait/,
    pieces: request('GET', `/api/v1/tasks/${ID}?wait=20`),
  },
  {
    name: 'a repeated wait parameter',
    code: 'invalid_request',
    messagePattern: /wait/,
    pieces: request('GET', `/api/v1/tasks/${ID}?wait=1s&wait=2s`),
  },
  {
    name: 'an unknown query parameter',
    code: 'invalid_request',
    messagePattern: /verbose/,
    pieces: request('GET', `/api/v1/tasks/${ID}?verbose=1`),
  },
  {
    name: 'the results of an unknown batch',
    code: 'task_not_found',
    messagePattern: /leaf_indices/,
    pieces: request('GET', `/api/v1/tasks/${ID}/results`),
  },
  {
    name: 'a non-numeric "after" parameter',
    code: 'invalid_request',
    messagePattern: /after/,
    pieces: request('GET', `/api/v1/tasks/${ID}/results?after=x`),
  },
  {
    name: 'a request for 1,001 results per page',
    code: 'invalid_request',
    messagePattern: /limit.*1 to 1000/,
    pieces: request('GET', `/api/v1/tasks/${ID}/results?limit=1001`),
  },
  {
    name: 'an unknown circuit ID',
    code: 'circuit_not_found',
    pieces: request('GET', '/api/v1/circuits/merkle-9'),
  },
  {
    name: 'a malformed circuit ID',
    code: 'circuit_not_found',
    pieces: request('GET', '/api/v1/circuits/a%2fb/verification-key'),
  },

  // Protocol-level errors, which require a raw socket.
  {
    name: 'bytes that are not HTTP',
    code: 'invalid_request',
    pieces: ['\x16\x03\x01\x02\x00\x01 not http at all\r\n\r\n'],
  },
  { name: 'the HTTP/2 preface', code: 'invalid_request', pieces: ['PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'] },
  {
    name: 'a header without a colon',
    code: 'invalid_request',
    pieces: [`${head('GET /livez HTTP/1.1', 'Host: 127.0.0.1', 'nonsense')}\r\n`],
  },
  {
    name: 'white space before a header colon',
    code: 'invalid_request',
    pieces: [`${head('GET /livez HTTP/1.1', 'Host : 127.0.0.1')}\r\n`],
  },
  {
    name: 'a missing Host header',
    code: 'invalid_request',
    pieces: [`${head('GET /livez HTTP/1.1', 'Connection: close')}\r\n`],
  },
  {
    name: 'Content-Length combined with chunked encoding',
    code: 'invalid_request',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Content-Length: 3', 'Transfer-Encoding: chunked')}\r\n0\r\n\r\n`,
    ],
  },
  {
    name: 'two Content-Length headers',
    code: 'invalid_request',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Content-Length: 3', 'Content-Length: 4')}\r\nabcd`,
    ],
  },
  {
    name: 'a negative Content-Length',
    code: 'invalid_request',
    pieces: [`${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Content-Length: -1')}\r\n`],
  },
  {
    name: 'invalid chunked encoding',
    code: 'invalid_request',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Transfer-Encoding: chunked')}\r\n`,
      30,
      'zz\r\nnot a chunk\r\n',
    ],
  },
  {
    name: 'headers of 20 KB',
    code: 'header_too_large',
    pieces: [`${head('GET /livez HTTP/1.1', 'Host: 127.0.0.1', `X-Big: ${'a'.repeat(20_000)}`)}\r\n`],
  },
  {
    name: 'a URL of 20 KB',
    code: 'header_too_large',
    pieces: [`${head(`GET /${'a'.repeat(20_000)} HTTP/1.1`, 'Host: 127.0.0.1')}\r\n`],
  },
  {
    name: 'a Content-Length over the limit',
    code: 'body_too_large',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', 'Connection: close', JSON_TYPE, 'Content-Length: 99999999999')}\r\n`,
    ],
  },
  {
    name: 'a complete body over the limit',
    code: 'body_too_large',
    pieces: post(`"${'x'.repeat(5 * 1024 * 1024)}"`),
  },
  {
    name: 'a chunked body over the limit',
    code: 'body_too_large',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', 'Connection: close', JSON_TYPE, 'Transfer-Encoding: chunked')}\r\n`,
      ...Array.from({ length: 6 }, () => `100000\r\n${'x'.repeat(0x100000)}\r\n`),
      '0\r\n\r\n',
    ],
  },
  {
    name: 'headers that never end',
    code: 'request_timeout',
    pieces: [
      'GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n',
      200,
      'X-A: 1\r\n',
      200,
      'X-B: 1\r\n',
      200,
      'X-C: 1\r\n',
      200,
      'X-D: 1\r\n',
    ],
  },
  {
    name: 'a body sent too slowly',
    code: 'request_timeout',
    pieces: [
      `${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Content-Length: 100')}\r\n`,
      200,
      '{',
      200,
      ' ',
      200,
      ' ',
      200,
      ' ',
    ],
  },
  {
    name: 'a body shorter than its Content-Length',
    code: 'request_timeout',
    pieces: [`${head(`POST ${SUBMIT} HTTP/1.1`, 'Host: 127.0.0.1', JSON_TYPE, 'Content-Length: 100')}\r\n{}`],
  },
];
