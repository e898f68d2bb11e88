/** Tests the options `requestId` and `traceparent`, and the request ID and status of errors. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Client, createClient, type TraceOptions } from '../../src/client/index.ts';

const TRACE = { requestId: 'order-17', traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` };
const TASK = { task_id: 't', circuit_id: 'c', attempt: 1, created_at: '', proof: {}, public_signals: [] };
const BODY = { ...TASK, status: 'completed', results: [], tasks: [], problems: [], tree_id: 't', size: 0, version: 1 };
const REGISTRATION = { registration_id: 'r', status: 'ready', circuit: {}, witness_wires_max: 1 };
const UPLOAD = { upload_id: 'u', status: 'complete', part_bytes: 1, missing_parts: [] };

function respond({ pathname }: URL, method: string | undefined): Response {
  if (pathname.endsWith('/events')) return new Response('data: {"id":"1","type":"task.completed","data":{}}\n\n');
  if (pathname.includes('/uploads')) return Response.json(UPLOAD);
  if (/circuits|registration/.test(pathname)) return Response.json(REGISTRATION);
  return Response.json(method === 'POST' ? { ...BODY, status: 'pending' } : BODY);
}

const clientOf = (send: (url: URL, init: RequestInit) => Response): Client =>
  createClient({ url: 'http://127.0.0.1:1', fetch: async (url, init = {}) => send(url as URL, init) });

const CALLS: Record<string, (client: Client, options: TraceOptions) => Promise<unknown>> = {
  prove: (client, options) => client.prove({ tree_id: 't', leaf_index: 0 }, options),
  waitForTask: (client, options) => client.waitForTask('t', options),
  batchResults: (client, options) => client.batchResults('t', options).next(),
  tasks: (client, options) => client.tasks(options),
  health: (client, options) => client.health(options),
  removeLeaves: (client, options) => client.removeLeaves('t', [0], options),
  addCircuit: (client, options) => client.addCircuit({ circuit_id: 'c', zkey: Buffer.from('zkey') }, options),
  async events(client, options) {
    for await (const _ of client.events(options)) break;
  },
};

for (const [name, call] of Object.entries(CALLS)) {
  test(`every request of ${name} has the headers, and an invalid value is refused before any request`, async () => {
    const sent: string[] = [];
    const client = clientOf((url, { method, headers }) => {
      const { 'x-request-id': requestId, traceparent } = headers as Record<string, string>;
      sent.push(JSON.stringify([requestId, traceparent, /requestId|traceparent/.test(url.search)]));
      return respond(url, method);
    });
    for (const [field, value] of [
      ['requestId', 'a b'],
      ['requestId', ''],
      ['traceparent', TRACE.traceparent.toUpperCase()],
      ['traceparent', TRACE.traceparent.replaceAll('a', '0')],
    ] as const)
      await assert.rejects(call(client, { [field]: value }), { code: 'invalid_request', field });
    assert.equal(sent.length, 0);
    await call(client, TRACE);
    assert.deepEqual(new Set(sent), new Set([JSON.stringify([TRACE.requestId, TRACE.traceparent, false])]));
  });
}

test('an error has the status and the request ID of its response, also from a proxy', async () => {
  const page = (status: number, headers = {}) => new Response('<html>', { status, headers });
  for (const [response, requestId] of [
    [Response.json({ code: 'tree_not_found', error: 'no', request_id: 'gateway' }, { status: 404 }), 'gateway'],
    [Response.json({ code: 'newer_code', error: 'no', request_id: 'gateway' }, { status: 409 }), 'gateway'],
    [page(502, { 'x-request-id': 'proxy' }), 'proxy'],
    [page(413), 'mine'],
    [page(301), 'mine'],
  ] as const) {
    const calling = clientOf(() => response).getTree('t', { requestId: 'mine', retriesMax: 0 });
    await assert.rejects(calling, { status: response.status, requestId });
  }
});
