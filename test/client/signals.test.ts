/** Tests that no kind of call leaves anything in a signal that outlives it. */
import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { upload, WEB_FILES } from '../../src/client/circuit-files/upload.ts';
import { type Client, createClient, pathFromBlocks } from '../../src/client/index.ts';
import { Transport } from '../../src/client/transport/transport.ts';

const url = 'http://127.0.0.1:1';
/** A response that suits every route of these tests. */
const BODY = {
  ...{ task_id: 't', status: 'completed', circuit_id: 'c', attempt: 1, created_at: '', proof: {}, public_signals: [] },
  ...{ results: [{}, {}], problems: [], upload_id: 'u', part_bytes: 1, missing_parts: [0, 1, 2] },
};
const EVENT = 'data: {"id":"1","type":"task.completed","data":{}}\n\n';

const succeed: typeof fetch = async (input) =>
  String(input).includes('/events') ? new Response(EVENT) : Response.json(BODY);
const fail: typeof fetch = () => Promise.reject(new TypeError('fetch failed'));
const reject = (code: string) => async () => Response.json({ code, error: code }, { status: 400 });
const hang: typeof fetch = (_, init) =>
  new Promise((_, stop) => {
    init?.signal?.throwIfAborted();
    init?.signal?.addEventListener('abort', stop);
  });
const inTurn =
  (...steps: (typeof fetch)[]): typeof fetch =>
  (input, init) =>
    (steps.shift() ?? succeed)(input, init);

const optionsOf = (send: typeof fetch) => ({ url, fetch: send, retry: { initialMs: 1, capMs: 1 } });
const listenersOf = (signal: AbortSignal): number => getEventListeners(signal, 'abort').length;

type Call = (client: Client, signal: AbortSignal, send: typeof fetch) => Promise<unknown>;
const CALLS: Record<string, Call> = {
  getTask: (client, signal) => client.getTask('t', { signal }),
  prove: (client, signal) => client.prove({ tree_id: 't', leaf_index: 0 }, { signal }),
  waitForTask: (client, signal) => client.waitForTask('t', { signal }),
  health: (client, signal) => client.health({ signal }),
  'a dropped batchResults': (client, signal) => client.batchResults('t', { signal }).next(),
  async events(client, signal) {
    for await (const _ of client.events({ signal })) break;
  },
  async 'a download'(_, signal, send) {
    for await (const chunk of new Transport(optionsOf(send)).download('file', { signal })) assert.ok(chunk);
  },
  async 'an upload'(_, signal, send) {
    const source = await WEB_FILES.open(new Uint8Array(3), 'file');
    await upload(new Transport(optionsOf(send)), source, 'digest', { signal }, () => {});
  },
  'a failover'(_, signal, send) {
    const route: typeof fetch = (input, init) => (String(input).endsWith('/health') ? succeed : send)(input, init);
    return createClient({ ...optionsOf(route), url: [url, `${url}1`] }).getTask('t', { signal });
  },
  pathFromBlocks: (_, signal, send) =>
    pathFromBlocks(url, { leaf: 1n, root: 1n, signal, fetch: send }).catch((error) => {
      if (signal.aborted) throw error;
    }),
};

for (const [name, call] of Object.entries(CALLS)) {
  const start = (send: typeof fetch, signal: AbortSignal) => call(createClient(optionsOf(send)), signal, send);

  test(`${name} leaves nothing in its signal after a success, retries or a failure`, async (t) => {
    const any = t.mock.method(AbortSignal, 'any');
    const { signal } = new AbortController();
    await start(succeed, signal);
    await start(inTurn(fail, reject('rate_limited'), reject('circuit_preparing')), signal);
    await start(reject('forbidden'), signal).catch(({ code }) => assert.equal(code, 'forbidden'));
    assert.deepEqual([listenersOf(signal), any.mock.callCount()], [0, 0]);
  });

  test(`${name} shares one listener with calls that are sent, queued or backing off, and an abort ends them all`, async () => {
    const stop = new AbortController();
    const send = inTurn(...Array(20).fill(fail), ...Array(200).fill(hang));
    const client = createClient({ url, fetch: send, retry: { initialMs: 60_000, capMs: 60_000 } });
    const calls = Array.from({ length: 100 }, () => call(client, stop.signal, send).catch(({ code }) => code));
    await start(succeed, stop.signal);
    await turn();
    const listeners = listenersOf(stop.signal);
    stop.abort();
    assert.deepEqual(new Set((await Promise.all(calls)).slice(20)), new Set(['cancelled']));
    assert.deepEqual([listeners, listenersOf(stop.signal)], [1, 0]);
  });
}

test('calls that waited for their turn or timed out leave nothing in their signal', async () => {
  const { signal } = new AbortController();
  const client = createClient(optionsOf(succeed));
  await Promise.all(Array.from({ length: 100 }, () => client.getTask('t', { signal })));
  const waiting = createClient(optionsOf(hang)).waitForTask('t', { signal, timeoutMs: 5 });
  await assert.rejects(waiting, { code: 'request_timeout' });
  assert.equal(listenersOf(signal), 0);
});

test('a stream that is not being read is closed when its iterator is collected, or when its signal aborts', async () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc');
  const stop = new AbortController();
  let request: RequestInit | undefined;
  const send: typeof fetch = (input, init) => {
    request = init;
    return succeed(input);
  };
  const open = () => createClient(optionsOf(send)).events({ signal: stop.signal });
  await (() => open().next())();
  for (let i = 0; i < 50 && listenersOf(stop.signal) > 0; i++) await turn().then(() => collect());
  assert.deepEqual([listenersOf(stop.signal), request?.signal?.aborted], [0, true]);

  const kept = open();
  await kept.next();
  stop.abort();
  assert.equal(request?.signal?.aborted, true);
  await assert.rejects(kept.next(), { code: 'cancelled' });
});
