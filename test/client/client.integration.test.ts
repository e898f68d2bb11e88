/** Tests the SDK against a scripted HTTP server that sends valid, malformed, late or no responses. */
import assert from 'node:assert/strict';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { after, afterEach, before, describe, it } from 'node:test';
import {
  type Batch,
  type Client,
  type ClientOptions,
  createClient,
  type Task,
  TaskError,
  ZkraftError,
} from '../../src/client/index.ts';
import type { ErrorCode } from '../../src/common/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { listen } from '../support/listen.ts';

interface RecordedRequest {
  readonly method: string;
  readonly url: string;
  readonly headers: IncomingMessage['headers'];
  readonly body: unknown;
}
type Reply = (response: ServerResponse, received: RecordedRequest) => void;

let server: Server;
let url = '';
const received: RecordedRequest[] = [];
let replies: Reply[] = [];
let defaultReply: Reply | undefined;

before(async () => {
  server = createServer((request, response) => {
    if (request.url === '/hang') return;
    const chunks: Buffer[] = [];
    request.on('data', (chunk: Buffer) => chunks.push(chunk));
    request.on('end', () => {
      const text = Buffer.concat(chunks).toString();
      const entry = {
        method: request.method ?? '',
        url: request.url ?? '',
        headers: request.headers,
        body: text === '' ? undefined : (JSON.parse(text) as unknown),
      };
      received.push(entry);
      const reply = replies.shift() ?? defaultReply;
      if (reply === undefined) response.writeHead(500).end();
      else reply(response, entry);
    });
  });
  url = (await listen(server)).url;
});
after(() => {
  server.closeAllConnections();
  server.close();
});
afterEach(() => {
  received.length = 0;
  replies = [];
  defaultReply = undefined;
});

const json =
  (status: number, body: unknown, headers: Record<string, string> = {}): Reply =>
  (response) =>
    void response.writeHead(status, { 'content-type': 'application/json', ...headers }).end(JSON.stringify(body));

const errorReply = (status: number, code: string, headers: Record<string, string> = {}): Reply =>
  json(status, { success: false, error: `because of ${code}`, code, request_id: 'r-1' }, headers);

const id = '6f1d3c1a-9a53-4a39-8f2b-5a7b8f0d1c2e';
const task = (status: string, more: Record<string, unknown> = {}): Record<string, unknown> => ({
  success: true,
  task_id: id,
  status,
  circuit_id: 'merkle-8',
  attempt: 1,
  created_at: '2026-01-01T00:00:00.000Z',
  request_id: 'r-2',
  ...more,
});
const submitted = { success: true, task_id: id, status: 'pending', message: 'stored', request_id: 'r-3' };

const client = (options: Partial<ClientOptions> = {}): Client =>
  createClient({ url, retry: { initialMs: 2, capMs: 10 }, ...options });

/**
 * A `fetch` that requests a path to which the server never responds. The server does not record these requests, so a
 * request that arrives late cannot disturb the next test.
 */
const hangingFetch: typeof fetch = (_input, init) => fetch(`${url}/hang`, init);
const rejects = (promise: Promise<unknown>, code: ErrorCode, message?: RegExp): Promise<void> =>
  assert.rejects(promise, isCodedError(code, message));

describe('SDK batches', () => {
  const result = (position: number) => ({ position, leaf_index: 9 - position, task_id: id, status: 'completed' });
  const page = (positions: readonly number[], nextAfter?: number): Reply =>
    json(200, { task_id: id, size: 3, results: positions.map(result), next_after: nextAfter, request_id: 'r' });

  it('submitMerkleBatch sends leaf_indices, and batchResults follows next_after to the last page of results', async () => {
    replies = [json(202, submitted), page([0, 1], 1), page([], 1), page([2])];
    const sdk = client();
    const { task_id: taskId } = await sdk.submitMerkleBatch({ leaves: ['1', '2'], leaf_indices: [1, 0, 1] });
    assert.deepEqual(received[0]?.body, { leaves: ['1', '2'], leaf_indices: [1, 0, 1] });
    const read: (number | undefined)[] = [];
    for await (const { leaf_index: leafIndex } of sdk.batchResults(taskId)) read.push(leafIndex);
    assert.deepEqual(read, [9, 8, 7]);
    assert.deepEqual(
      received.slice(1).map((request) => new URL(request.url, url).searchParams.get('after')),
      [null, '1', '1'],
    );
  });

  it('batchResults retries after a 503, and rejects if no results arrive within timeoutMs', async () => {
    replies = [errorReply(503, 'database_unavailable'), page([0, 1, 2])];
    const read: unknown[] = [];
    for await (const item of client().batchResults(id, { after: -1 })) read.push(item);
    assert.equal(read.length, 3);
    const fetch = async () => Response.json({ results: [], next_after: -1 });
    const abortable: typeof globalThis.fetch = (_input, init) =>
      init?.signal?.aborted ? Promise.reject(init.signal.reason) : fetch();
    await rejects(client({ fetch: abortable }).batchResults(id, { timeoutMs: 50 }).next(), 'request_timeout', /50ms/);
  });
});

describe('submitMerkleTask', () => {
  it("submitMerkleTask sends bigints as decimal strings and returns the gateway's response", async () => {
    replies = [json(202, submitted)];
    const result = await client({ apiKey: 'k-1' }).submitMerkleTask(
      {
        leaves: ['1', '0x2a', 7n],
        leaf_index: 2,
        depth: 8,
        priority: 3,
        external_hash: 9n,
      },
      { idempotencyKey: 'mine' },
    );
    assert.deepEqual(result, { ...submitted, created: true });
    assert.equal(`${received[0]?.method} ${received[0]?.url}`, 'POST /api/v1/tasks/merkle');
    assert.deepEqual(received[0]?.body, {
      leaves: ['1', '0x2a', '7'],
      leaf_index: 2,
      depth: 8,
      priority: 3,
      external_hash: '9',
    });
    assert.equal(received[0]?.headers.authorization, 'Bearer k-1');
    assert.equal(received[0]?.headers['idempotency-key'], 'mine');
    assert.equal(received[0]?.headers['content-type'], 'application/json');
  });

  it('submitMerkleTask returns created: false if the gateway responds with HTTP 200, which indicates a duplicate request', async () => {
    replies = [json(200, submitted)];
    assert.equal((await client().submitMerkleTask({ leaves: ['1'], leaf_index: 0 })).created, false);
    assert.equal(received[0]?.headers['idempotency-key'], undefined);
  });

  it('submitMerkleTask generates an idempotency key for fresh: true and sends the same key on a retry', async () => {
    replies = [errorReply(503, 'database_unavailable'), json(202, submitted)];
    await client().submitMerkleTask({ leaves: ['1'], leaf_index: 0, fresh: true });
    const [first, second] = received.map(({ headers }) => headers['idempotency-key']);
    assert.match(String(first), /^[0-9a-f]{32}$/);
    assert.equal(first, second);
  });

  it("submitMerkleTask does not retry after HTTP 400, and rejects with the gateway's error code and message", async () => {
    replies = [errorReply(400, 'invalid_leaf')];
    await rejects(client().submitMerkleTask({ leaves: ['0'], leaf_index: 0 }), 'invalid_leaf', /because of/);
    assert.equal(received.length, 1);
  });

  it('appendLeaves rejects an empty list without sending a request', async () => {
    await rejects(client().appendLeaves('members', []), 'invalid_leaves', /leaves is empty/);
    assert.equal(received.length, 0);
  });
});

describe('SDK task list', () => {
  const listed = {
    task_id: 'e0000000-0000-4000-8000-000000000001',
    status: 'failed',
    merkle_root: '3',
    leaf_index: 1,
    circuit_id: 'merkle-8',
    priority: 0,
    code: 'attempts_exhausted',
    attempt: 5,
    created_at: '2026-01-02T03:04:05.000Z',
  };

  it('client.tasks() sends the filter and cursor, and returns the next cursor', async () => {
    replies = [
      json(200, { success: true, tasks: [listed], next_cursor: 'abc' }),
      json(200, { success: true, tasks: [] }),
    ];
    const page = await client().tasks({ status: 'failed', limit: 1 });
    assert.equal(received[0]?.url, '/api/v1/tasks?status=failed&limit=1');
    const [first] = page.tasks;
    assert.deepEqual([first?.task_id, first?.leaf_index, first?.code], [listed.task_id, 1, 'attempts_exhausted']);
    assert.equal(page.next_cursor, 'abc');
    const last = await client().tasks({ cursor: 'abc' });
    assert.equal(received[1]?.url, '/api/v1/tasks?cursor=abc');
    assert.deepEqual([last.tasks, last.next_cursor], [[], undefined]);
  });
});

describe('waitForTask', () => {
  it('waitForTask long-polls until the task finishes and reports each status change once', async () => {
    const proof = { pi_a: ['1', '2', '1'], protocol: 'groth16' };
    replies = [
      json(200, task('pending')),
      json(200, task('assigned')),
      json(200, task('in_progress')),
      json(200, task('in_progress')),
      json(200, task('completed', { proof, public_signals: ['3', '0'], merkle_root: '3', worker_id: 'w1' })),
    ];
    const updates: string[] = [];
    const done = await client().waitForTask(id, { onUpdate: ({ status }) => void updates.push(status) });
    assert.deepEqual(updates, ['pending', 'assigned', 'in_progress', 'completed']);
    assert.deepEqual(done, task('completed', { proof, public_signals: ['3', '0'], merkle_root: '3', worker_id: 'w1' }));
    assert.equal(received[0]?.url, `/api/v1/tasks/${id}`);
    assert.equal(received[1]?.url, `/api/v1/tasks/${id}?wait=20000ms`);
  });

  it('waitForTask polls a batch more often for onUpdate, and reports its counts', async () => {
    replies = [1, 2, 3].map((n) => json(200, task(n < 3 ? 'in_progress' : 'completed', { counts: { completed: n } })));
    const updates: number[] = [];
    await client().waitForTask<Batch>(id, { onUpdate: ({ counts }) => void updates.push(counts.completed) });
    assert.deepEqual(updates, [1, 2, 3]);
    assert.equal(received[1]?.url, `/api/v1/tasks/${id}?wait=2000ms`);
  });

  it('waitForTask resolves with the task and its error, instead of rejecting, if the task failed', async () => {
    replies = [json(200, task('failed', { error: 'too often', code: 'attempts_exhausted' }))];
    const done: Task = await client().waitForTask(id);
    assert.deepEqual([done.status, done.error, done.code], ['failed', 'too often', 'attempts_exhausted']);
  });

  it('waitForTask backs off if long polls return immediately', async (t) => {
    const fetch = t.mock.fn(async () => Response.json(task('pending')));
    await rejects(client({ fetch }).waitForTask(id, { timeoutMs: 900 }), 'request_timeout', /is pending after/);
    assert.ok(fetch.mock.callCount() <= 5, `${fetch.mock.callCount()} requests`);
  });

  it('waitForTask keeps retrying through an outage that exceeds the normal retry limit', async () => {
    replies = [json(200, task('pending')), ...Array.from({ length: 12 }, () => errorReply(503, 'shutting_down'))];
    defaultReply = json(200, task('completed'));
    assert.equal((await client().waitForTask(id)).status, 'completed');
  });

  it('waitForTask accepts fractional, infinite and negative timeouts, but not NaN', async () => {
    for (const timeoutMs of [3_600_000.5, Number.POSITIVE_INFINITY, 30 * 86_400_000]) {
      replies = [json(200, task('pending'))];
      defaultReply = json(200, task('completed'));
      assert.equal((await client().waitForTask(id, { timeoutMs })).status, 'completed');
    }
    defaultReply = () => undefined;
    await rejects(
      client({ fetch: hangingFetch }).waitForTask(id, { timeoutMs: -1 }),
      'request_timeout',
      /unknown state/,
    );
    await rejects(client().waitForTask(id, { timeoutMs: Number.NaN }), 'invalid_request', /NaN/);
  });

  it('waitForTask rejects with request_timeout if the gateway never responds', async () => {
    await rejects(
      client({ fetch: hangingFetch }).waitForTask(id, { timeoutMs: 100 }),
      'request_timeout',
      /unknown state/,
    );
  });

  it('waitForTask aborts the open long poll and rejects with the code "cancelled" when the caller aborts', async (t) => {
    const abort = new AbortController();
    replies = [json(200, task('pending')), () => abort.abort('by the caller')];
    const fetch = t.mock.fn(globalThis.fetch);
    await rejects(client({ fetch }).waitForTask(id, { signal: abort.signal }), 'cancelled');
    assert.equal(fetch.mock.calls[1]?.arguments[1]?.signal?.reason, 'by the caller');
  });

  it('waitForTask rejects without retrying if the task does not exist', async () => {
    replies = [errorReply(404, 'task_not_found')];
    await rejects(client().waitForTask(id), 'task_not_found');
    assert.equal(received.length, 1);
  });
});

describe('prove', () => {
  const request = { leaves: [1n], leaf_index: 0 };

  it('prove submits a Merkle or circuit request to its route and returns the completed task unchanged', async () => {
    const completed = task('completed', { proof: {}, public_signals: ['33'], newer_field: { some_name: 1 } });
    replies = [json(202, submitted), json(200, task('pending')), json(200, completed)];
    assert.deepEqual(await client().prove(request), completed);
    replies = [json(202, submitted), json(200, completed)];
    await client().prove({ circuit_id: 'c', input: { inA: 3n, in_b: 11 } }, { idempotencyKey: 'mine' });
    const [merkle, circuit] = received.filter(({ method }) => method === 'POST');
    assert.deepEqual(
      [merkle?.url, merkle?.body],
      ['/api/v1/tasks/merkle?wait=5000ms', { leaves: ['1'], leaf_index: 0 }],
    );
    assert.deepEqual(
      [circuit?.url, circuit?.body, circuit?.headers['idempotency-key']],
      ['/api/v1/tasks/prove?wait=5000ms', { circuit_id: 'c', input: { inA: '3', in_b: '11' } }, 'mine'],
    );
  });

  it('prove rejects with a TaskError that carries a failed or cancelled task', async () => {
    for (const [ended, code, outcome] of [
      [task('failed', { code: 'invalid_input', error: 'no signal c' }), 'invalid_input', 'failed: no signal c'],
      [task('failed', { code: 'something_new', error: 'why' }), 'internal', 'failed: why'],
      [task('cancelled'), 'task_cancelled', 'was cancelled'],
    ] as const) {
      replies = [json(202, submitted), json(200, ended)];
      const error = await client()
        .prove(request)
        .catch((thrown: unknown) => thrown);
      assert.ok(error instanceof TaskError && error instanceof ZkraftError);
      assert.deepEqual([error.code, error.message, error.task], [code, `task ${id} ${outcome}`, ended]);
    }
  });

  it('prove rejects a completed task that has no proof', async () => {
    replies = [json(202, submitted), json(200, task('completed', { proof: undefined, public_signals: [] }))];
    await assert.rejects(client().prove(request), ZkraftError);
  });

  it('prove rejects a batch without submitting it', async () => {
    await rejects(client().prove({ circuit_id: 'c', inputs: [{}] } as never), 'invalid_request', /batchResults/);
    assert.equal(received.length, 0);
  });

  it('the timeout and the signal of prove cover both the submission and the wait', async () => {
    await rejects(
      client({ fetch: hangingFetch }).prove(request, { timeoutMs: 50 }),
      'request_timeout',
      /did not accept/,
    );
    const hangingPoll: typeof fetch = async (input, init) =>
      init?.method === 'POST' ? Response.json(submitted) : await hangingFetch(input, init);
    await rejects(client({ fetch: hangingPoll }).prove(request, { timeoutMs: 50 }), 'request_timeout', new RegExp(id));
    for (const earlier of [[], [json(202, submitted)]]) {
      const abort = new AbortController();
      replies = [...earlier, () => abort.abort()];
      await rejects(client().prove(request, { signal: abort.signal }), 'cancelled');
    }
  });
});

describe('SDK transport', () => {
  it("the client retries a failing request retriesMax times, then rejects with the gateway's error", async () => {
    defaultReply = errorReply(503, 'database_unavailable');
    await rejects(client({ retry: { retriesMax: 2, initialMs: 1, capMs: 2 } }).getTask(id), 'database_unavailable');
    assert.equal(received.length, 3);
  });

  it('the client waits for the time in the Retry-After header before it retries a request', async () => {
    replies = [errorReply(429, 'rate_limited', { 'retry-after': '1' }), json(200, task('pending'))];
    const startedMs = Date.now();
    await client().getTask(id);
    assert.ok(Date.now() - startedMs >= 950);
  });

  it('the client gives up instead of waiting if Retry-After is an hour', async () => {
    replies = [errorReply(429, 'rate_limited', { 'retry-after': '3600' })];
    await rejects(client().getTask(id), 'rate_limited');
  });

  it('the client rejects with gateway_unavailable if the connection is refused', async () => {
    const closedServer = createServer();
    const { port } = await listen(closedServer);
    await new Promise((resolve) => closedServer.close(resolve));
    const unreachable = client({ url: `http://127.0.0.1:${port}`, retry: { retriesMax: 1, initialMs: 1 } });
    await rejects(unreachable.circuits(), 'gateway_unavailable', /check that the gateway is running/);
  });

  it('the client retries a request that times out, and rejects with request_timeout if the last retry also times out', async (t) => {
    const fetch = t.mock.fn(hangingFetch);
    await rejects(
      client({ fetch, timeoutMs: 50, retry: { retriesMax: 1, initialMs: 1 } }).getTask(id),
      'request_timeout',
    );
    assert.equal(fetch.mock.callCount(), 2);
  });

  it('the client retries if the connection closes in the middle of the response', async () => {
    replies = [
      (response) => {
        response.writeHead(200, { 'content-type': 'application/json', 'content-length': '1000' });
        response.write('{"task');
        setTimeout(() => response.destroy(), 10);
      },
      json(200, task('pending')),
    ];
    assert.equal((await client().getTask(id)).status, 'pending');
  });

  it('the client stops reading an oversized response and does not retry', async () => {
    defaultReply = (response) => {
      response.writeHead(200, { 'content-type': 'application/json' });
      const more = (): void => {
        while (!response.destroyed && response.write('x'.repeat(10_000)));
      };
      response.on('drain', more);
      more();
    };
    await rejects(
      client({ responseBytesMax: 100_000 }).getTask(id),
      'internal',
      /larger than the limit of 100000 bytes/,
    );
    assert.equal(received.length, 1);
  });

  it('the client reports a non-JSON response as an error without quoting the response body', async () => {
    defaultReply = (response) => void response.writeHead(502, { 'content-type': 'text/html' }).end('<h1>secret</h1>');
    await rejects(
      client({ retry: { retriesMax: 1, initialMs: 1 } }).getTask(id),
      'gateway_unavailable',
      /^((?!secret).)*$/,
    );
    assert.equal(received.length, 2);
    defaultReply = (response) => void response.writeHead(200).end('hello');
    await rejects(client().getTask(id), 'internal', /not a gateway response/);
  });

  it('the client does not follow redirects, so the API key is not sent elsewhere', async () => {
    defaultReply = (response) => void response.writeHead(302, { location: `${url}/elsewhere` }).end();
    await rejects(client({ apiKey: 'k-1' }).getTask(id), 'invalid_request', /redirects/);
    assert.equal(received.length, 1);
  });

  it('the client replaces an unknown error code with a code derived from the HTTP status', async () => {
    replies = [errorReply(409, 'something_new')];
    await rejects(client().getTask(id), 'invalid_request', /something_new/);
  });

  it('the client rejects a response with a missing or invalid required field', async () => {
    for (const field of ['task_id', 'status', 'circuit_id', 'attempt', 'created_at']) {
      replies = [json(200, task('pending', { [field]: undefined }))];
      await rejects(client().getTask(id), 'internal', new RegExp(field));
    }
    replies = [json(200, task('exploded'))];
    await rejects(client().getTask(id), 'internal', /status/);
  });

  it('the client preserves the path of the base URL and escapes IDs', async () => {
    replies = [json(200, task('pending'))];
    await client({ url: `${url}/prove` }).getTask('../admin?x=1');
    assert.equal(received[0]?.url, '/prove/api/v1/tasks/..%2Fadmin%3Fx%3D1');
  });

  it('the client sends no request if the abort signal is already aborted', async () => {
    await rejects(client().getTask(id, { signal: AbortSignal.abort() }), 'cancelled');
    assert.equal(received.length, 0);
  });
});

describe('SDK client', () => {
  it('client.circuits() returns the circuits of all pages', async () => {
    const circuit = {
      circuit_id: 'merkle-8',
      circuit_type: 'merkle',
      depth: 8,
      proof_system: 'groth16',
      curve: 'bn254',
      trusted_setup: 'single-party',
      setup_check: 'made-here',
      public_signals: ['root', 'external_hash'],
      constraints: 2000,
      circuit_version: 'a'.repeat(64),
      status: 'ready',
      signals: [],
      versions: [],
      files: {},
      cost: { witness_ms: 1, prove_ms: 2, load_ms: 3, key_bytes: 4, proof_bytes: 5 },
      manifest_id: 'a'.repeat(64),
      verification_key_id: 'b'.repeat(64),
      verification_key_url: '/api/v1/circuits/merkle-8/verification-key',
      created_at: '2026-01-01T00:00:00.000Z',
    };
    replies = [json(200, { circuits: [circuit], next_cursor: 'merkle-8' }), json(200, { circuits: [circuit] })];
    const [first, ...others] = await client().circuits();
    assert.deepEqual([others.length, received[1]?.url], [1, '/api/v1/circuits?cursor=merkle-8']);
    assert.deepEqual([first?.circuit_id, first?.depth, first?.trusted_setup], ['merkle-8', 8, 'single-party']);
  });

  it('client.verificationKey() returns the key unchanged, and rejects JSON that is not a verification key', async () => {
    const key = { protocol: 'groth16', curve: 'bn128', nPublic: 2, IC: [['1', '2', '1']] };
    replies = [json(200, key), json(200, { hello: 1 })];
    assert.deepEqual(await client().verificationKey('merkle-8'), key as never);
    assert.equal(received[0]?.url, '/api/v1/circuits/merkle-8/verification-key');
    await rejects(client().verificationKey('merkle-8'), 'vkey_invalid');
  });

  it('client.health() reports an unhealthy gateway without throwing', async () => {
    replies = [
      json(200, { status: 'ok', version: '1.2.3', checks: { database: 'ok' }, problems: [] }),
      json(503, {
        success: false,
        code: 'database_unavailable',
        error: 'x',
        status: 'bad',
        checks: { database: 'database_unavailable' },
        problems: [],
      }),
      json(503, { success: false, code: 'shutting_down', error: 'x' }),
    ];
    assert.deepEqual(await client().health(), {
      healthy: true,
      status: 'ok',
      version: '1.2.3',
      checks: { database: 'ok' },
      problems: [],
    });
    assert.deepEqual((await client().health()).healthy, false);
    const { can_prove: canProve, problems } = await client().health();
    assert.deepEqual([canProve, problems[0]?.code], [null, 'gateway_unavailable']);
    assert.equal(received.length, 3);
  });

  it('createClient rejects a URL that contains credentials or does not use HTTP or HTTPS', () => {
    for (const wrong of ['nowhere', 'ftp://a', 'http://user:pw@a']) {
      assert.throws(
        () => createClient({ url: wrong }),
        (error) => error instanceof ZkraftError && error.field === 'url',
      );
    }
  });

  it('zkraft/client imports no Node.js module and no package but eventsource-parser, and uses neither Buffer nor process', async () => {
    const { readFile } = await import('node:fs/promises');
    const pending = [new URL('../../../src/client/index.ts', import.meta.url)];
    const loaded = new Set<string>();
    for (let file = pending.pop(); file !== undefined; file = pending.pop()) {
      if (loaded.has(file.href)) continue;
      loaded.add(file.href);
      const text = await readFile(file, 'utf8');
      for (const [, specifier = ''] of text.matchAll(/^(?:import|export) .*?from '([^']+)'/gms)) {
        // The build inlines @exodus/bytes and @noble/hashes.
        if (specifier === 'eventsource-parser' || /^@(exodus\/bytes|noble\/hashes)\//.test(specifier)) continue;
        assert.match(specifier, /^\.\.?\//, `${file.pathname} imports ${specifier}`);
        pending.push(new URL(specifier, file));
      }
      assert.doesNotMatch(text, /\bBuffer\b|\bprocess\./, file.pathname);
    }
    assert.ok([...loaded].some((href) => href.endsWith('/common/core/errors.ts')));
  });
});
