/** One owner, eve, exhausts a resource of a gateway. She must get 429, and bob must still be served. */
import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect } from 'node:net';
import { text as readText } from 'node:stream/consumers';
import { after, before, type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'pg';
import { sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { MerkleTree } from '../../src/prover/index.ts';
import { TreeHasher } from '../../src/prover/internal.ts';
import type { StoreOptions } from '../../src/store/index.ts';
import { type Run, runOn, sql } from '../../src/store/sql.ts';
import { lockQuota } from '../../src/store/storage.ts';
import { eventually, HOUR_MS, openTestStore } from '../store/support.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { gatewayOn, type JsonResponse, parseRaw } from './support.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
const TASK = { leaves: ['1', '2'], leaf_index: 0, depth: 8 };
const LEAF = { leaves: ['1'] };
const JSON_TYPE = 'Content-Type: application/json';
/** Limits under which an owner that is alone gets 2 MiB of memory. */
const SMALL_MEMORY = { memoryBytesMax: 4 * MIB, 'server.body_limit_bytes': 200 * KIB };

let postgres: TestPostgres;
let connectionString: string;
let gateways = 0;
before(async () => {
  postgres = await startTestPostgres();
  connectionString = await postgres.createDatabase();
});
after(() => postgres?.stop());

/** Starts a gateway with two new owners, each of which has a tree named `t`. */
async function setUp(t: TestContext, options: Partial<GatewayOptions> = {}, storeOptions: StoreOptions = {}) {
  const store = await openTestStore({ connectionString, ...storeOptions });
  const suffix = gateways++;
  const gateway = await gatewayOn(store, {
    authentication: {
      mode: 'keys',
      keys: ['eve', 'bob'].map((key) => ({ name: key + suffix, sha256: sha256Hex(key) })),
    },
    'metrics.token': 'metrics',
    'server.read_timeout': HOUR_MS,
    admissionWaitMs: 1_000,
    ...options,
  });
  const cleanups: (() => unknown)[] = [];
  t.after(async () => {
    for (const cleanup of cleanups) await cleanup();
    await gateway.close();
    await store.close();
  });
  const clientOf = (key: string) => ({
    call: async (method: string, path: string, body?: object): Promise<JsonResponse> => {
      const response = await fetch(`${gateway.url}/api/v1${path}`, {
        method,
        headers: { authorization: `Bearer ${key}`, ...(body && { 'content-type': 'application/json' }) },
        ...(body && { body: JSON.stringify(body) }),
      });
      const isJson = response.headers.get('content-type')?.includes('json');
      const json = isJson ? await response.json() : await response.body?.cancel();
      return { status: response.status, headers: response.headers, json };
    },
    /** Sends the start of a request on a new connection, and reads nothing. */
    start: (line: string, headers: readonly string[] = [], body = '') => {
      const socket = connect(gateway.port, '127.0.0.1').on('error', () => {});
      const head = [`${line.replace(' ', ' /api/v1')} HTTP/1.1`, 'Host: h', `Authorization: Bearer ${key}`, ...headers];
      socket.write(`${head.join('\r\n')}\r\n\r\n${body}`);
      cleanups.push(() => socket.destroy());
      return socket;
    },
  });
  const metric = async (name: string, resource: string): Promise<number> => {
    const response = await fetch(`${gateway.url}/metrics`, { headers: { authorization: 'Bearer metrics' } });
    const sample = new RegExp(`gateway_admission_${name}\\{resource="${resource}"\\} (\\d+)`);
    return Number(sample.exec(await response.text())?.[1] ?? 0);
  };
  const [eve, bob] = [clientOf('eve'), clientOf('bob')];
  for (const { call } of [eve, bob]) await call('POST', '/trees', { name: 't', depth: 20 });
  const untilUsed = (resource: string, min: number, max = min) =>
    eventually(async () => {
      const used = await metric('used', resource);
      assert.ok(used >= min && used <= max, `${used} of ${resource} in use`);
    });
  /** Makes eve's calls of a store method wait until `resume` is called or the test ends. */
  const stall = <T extends object>(target: T, method: keyof T) => {
    let resume = (): void => {};
    const resumed = new Promise<void>((resolve) => {
      resume = resolve;
    });
    cleanups.push(resume);
    const original = (target[method] as (...args: unknown[]) => unknown).bind(target);
    const stalled = { count: 0, resume };
    const replacement = async (...args: unknown[]) => {
      if (JSON.stringify(args[0]).includes('"eve')) {
        stalled.count += 1;
        await resumed;
      }
      return await original(...args);
    };
    Object.assign(target, { [method]: replacement });
    return stalled;
  };
  /** Takes locks for eve in a transaction that stays open, as a stopped or overloaded gateway would. */
  const freeze = async (lock: (run: Run, owner: string) => Promise<unknown>): Promise<Client> => {
    const frozen = new Client({ connectionString });
    await frozen.connect();
    cleanups.push(() => frozen.end());
    await frozen.query('BEGIN');
    await lock(runOn(frozen), `eve${suffix}`);
    return frozen;
  };
  return { store, eve, bob, freeze, metric, untilUsed, stall, cleanups };
}

const lockTrees = (run: Run, owner: string) => run(sql`SELECT FROM trees WHERE owner = ${owner} FOR UPDATE`);

function assertRejected({ status, headers, json }: JsonResponse, message: RegExp, code = 'rate_limited'): void {
  assert.deepEqual([status, json?.code, headers.get('retry-after')], [429, code, '1']);
  assert.match(json.error, message);
}

const statusOf = async (response: Promise<JsonResponse>): Promise<number> => (await response).status;

test('an owner has a share of the requests in progress, and can delete at that share [mutant:gateway-requests] [mutant:gateway-deletions]', async (t) => {
  const { eve, bob, untilUsed, metric } = await setUp(t, { requestsMax: 8 });
  const sockets = [1, 2, 3, 4].map(() => eve.start('POST /trees', [JSON_TYPE, 'Content-Length: 9'], '{'));
  await untilUsed('memory', 4 * 256, 5 * 256);
  assertRejected(await eve.call('POST', '/tasks/merkle', TASK), /requests in progress, which is now 4 of 8/);
  assert.equal(await metric('rejections_total', 'requests'), 1);
  assert.equal(await statusOf(bob.call('POST', '/tasks/merkle', TASK)), 202);
  assert.equal(await statusOf(eve.call('DELETE', '/trees/t')), 200);
  for (const socket of sockets) socket.destroy();
  await untilUsed('requests', 0);
  assert.equal(await statusOf(eve.call('POST', '/tasks/merkle', TASK)), 202);
});

for (const [where, proxies, connectionsMax] of [
  ['at one address', [], 8],
  ['behind a proxy', ['127.0.0.1'], 16],
] as const) {
  test(`an owner's idle connections do not exclude another owner ${where} [mutant:gateway-idle-connections]`, async (t) => {
    const { eve, bob, untilUsed } = await setUp(t, { requestsMax: 8, 'server.trust_proxy': [...proxies] });
    const slow = bob.start('POST /trees', [JSON_TYPE, 'Content-Length: 2', 'Connection: close'], '{');
    await untilUsed('requests', 1);
    // A deletion does not count as a request in progress, so it must not protect its connection either.
    const sockets = Array.from({ length: 40 }, (_, i) =>
      (i % 2 === 0
        ? eve.start('GET /identity')
        : eve.start('DELETE /trees/t', [JSON_TYPE, 'Content-Length: 9'])
      ).resume(),
    );
    await eventually(() => assert.ok(sockets.filter(({ destroyed }) => !destroyed).length < connectionsMax));
    assert.match(await readText(bob.start('GET /identity', ['Connection: close'])), /^HTTP\/1.1 200/);
    slow.write('}');
    assert.match(await readText(slow), /^HTTP\/1.1 201/);
  });
}

test('JSON bodies reserve memory as they arrive, and a closed connection frees it [mutant:gateway-body-memory]', async (t) => {
  const { eve, bob, untilUsed } = await setUp(t, SMALL_MEMORY);
  const start = (bytes: number) =>
    eve.start('POST /trees', [JSON_TYPE, `Content-Length: ${200 * KIB}`], ' '.repeat(bytes));
  const sockets = Array.from({ length: 20 }, () => start(1));
  await untilUsed('requests', 20);
  await untilUsed('memory', 1, 20 * KIB);
  const large = [1, 2, 3].map(() => start(190 * KIB));
  let response = '';
  for (const socket of large) {
    socket.on('data', (data) => {
      response += data;
    });
  }
  await eventually(() => assert.match(response, /^HTTP\/1.1 429.*bytes of memory/s));
  assert.equal(await statusOf(bob.call('POST', '/tasks/merkle', TASK)), 202);
  assert.equal(await statusOf(eve.call('DELETE', '/trees/t')), 200);
  for (const socket of [...sockets, ...large]) socket.destroy();
  await untilUsed('memory', 0);
});

test('a request reserves memory for what its body expands to, and fails for good if it can never fit [mutant:gateway-value-memory] [mutant:gateway-leaf-memory] [mutant:gateway-item-memory]', async (t) => {
  const { eve, store } = await setUp(t, SMALL_MEMORY);
  const assertTooLarge = ({ status, headers, json }: JsonResponse): void => {
    assert.deepEqual([status, json?.code, headers.get('retry-after')], [413, 'body_too_large', null]);
    assert.match(json.error, /more than the 2(\.0)? MiB of memory/);
  };
  assertTooLarge(await eve.call('POST', '/trees', Array(40_000).fill(0)));
  const headers = ['Content-Type: text/plain', 'Content-Length: 80000', 'Connection: close'];
  assertTooLarge(parseRaw(await readText(eve.start('POST /trees/t/leaves', headers, '1\n'.repeat(40_000)))));
  const inserts = t.mock.method(store.batches, 'insertBatch');
  const batch = { leaves: Array(200).fill('1'), leaf_indices: [...Array(200).keys()], depth: 8 };
  assertTooLarge(await eve.call('POST', '/tasks/merkle', batch));
  assert.equal(inserts.mock.callCount(), 0);
});

test('stalled chunked appends hold only the memory of the leaves that have arrived', async (t) => {
  const { eve, untilUsed } = await setUp(t, SMALL_MEMORY);
  const headers = ['Content-Type: text/plain', 'Transfer-Encoding: chunked'];
  for (let i = 0; i < 40; i++) eve.start('POST /trees/t/leaves', headers, '2\r\n8\n\r\n');
  await untilUsed('memory', 40 * 320);
  assert.equal(await statusOf(eve.call('POST', '/trees/t/leaves', LEAF)), 200);
});

test('an upload that stalls is closed before its deadline [mutant:gateway-upload-idle]', async (t) => {
  const { eve } = await setUp(t, {
    'server.read_timeout': 1_000,
    uploadIdleMs: 50,
    treeLimits: { uploadTimeoutMs: HOUR_MS },
  });
  let response = '';
  eve.start('POST /trees/t/leaves', ['Content-Type: text/plain', 'Content-Length: 4'], '1\n').on('data', (data) => {
    response += data;
  });
  await eventually(() => assert.match(response, /^HTTP\/1.1 408/));
});

test('responses that a client does not read count as its memory [mutant:gateway-response-memory] [mutant:gateway-download-memory]', async (t) => {
  const { eve, bob, store, stall, untilUsed } = await setUp(t, SMALL_MEMORY);
  await eve.call('POST', '/trees/t/leaves', LEAF);
  const version = store.trees.version.bind(store.trees);
  const updates = Array(2_000).fill({ leafIndex: 0, leaf: 10n ** 70n });
  store.trees.version = async (...args) => ({ ...(await version(...args)), updates });
  // Pipelined responses cannot be sent before the response to the first request.
  stall(store.tasks, 'list');
  for (const [path, count] of [
    ['/trees/t/versions/1', 5],
    ['/trees/t/leaves', 2],
  ] as const) {
    const socket = eve.start('GET /tasks');
    socket.write(`GET /api/v1${path} HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer eve\r\n\r\n`.repeat(count));
    await untilUsed('memory', 1_900_000, 2 * MIB);
    assertRejected(await eve.call('GET', path), /memory/);
    assert.equal(await statusOf(bob.call('GET', '/trees/t/leaves')), 200);
    socket.destroy();
    await untilUsed('memory', 0);
  }
});

test("one owner's large bodies are parsed in separate turns of the event loop [mutant:gateway-parse-turns]", async (t) => {
  const { eve, untilUsed } = await setUp(t, { admissionWaitMs: HOUR_MS });
  const body = `{${' '.repeat(20 * KIB)}`;
  const headers = [JSON_TYPE, `Content-Length: ${body.length + 1}`, 'Connection: close'];
  const sockets = [1, 2, 3, 4].map(() => eve.start('POST /trees', headers, body));
  await untilUsed('memory', 4 * 4 * body.length, MIB);
  const { parse } = JSON;
  const turns: number[] = [];
  let turn = 0;
  t.mock.method(JSON, 'parse', (text: string) => {
    if (String(text).startsWith(body)) {
      turns.push(turn);
      setImmediate(() => turn++);
    }
    return parse(text);
  });
  for (const socket of sockets) socket.write('}');
  await Promise.all(sockets.map(readText));
  assert.deepEqual(turns, [0, 1, 2, 3]);
});

test('waiting connections are accepted before a handler starts [mutant:gateway-accept-first]', async (t) => {
  const { eve, store } = await setUp(t);
  let accepted = 0;
  const onAccept = () => accepted++;
  subscribe('net.server.socket', onAccept);
  t.after(() => unsubscribe('net.server.socket', onAccept));
  const seen: number[] = [];
  store.tasks.list = async () => {
    seen.push(accepted);
    return { rows: [] };
  };
  await Promise.all(Array.from({ length: 30 }, () => once(eve.start('GET /tasks'), 'data')));
  assert.equal(seen[0], 30);
});

test("an owner's slow queries take at most half of the database pool [mutant:gateway-handler-slots]", async (t) => {
  const { eve, bob, store, stall } = await setUp(t, { 'database.max_open_conns': 6 });
  const lists = stall(store.tasks, 'list');
  const responses = Array.from({ length: 8 }, () => eve.call('GET', '/tasks'));
  await eventually(() => assert.ok(lists.count >= 3));
  assertRejected(await eve.call('GET', '/trees'), /use the database, which is now 3 of 6/);
  assert.equal(await statusOf(bob.call('GET', '/tasks')), 200);
  assert.equal(await statusOf(eve.call('DELETE', '/trees/t')), 200);
  assert.equal(lists.count, 3);
  lists.resume();
  await Promise.all(responses);
});

test('long polls and event streams hold no slot, and an owner has at most 64 streams [mutant:gateway-event-streams]', async (t) => {
  const { eve, bob, untilUsed } = await setUp(t, { 'database.max_open_conns': 2, admissionWaitMs: HOUR_MS });
  const { task_id: id } = (await eve.call('POST', '/tasks/merkle', TASK)).json;
  for (let i = 0; i < 3; i++) eve.start(`GET /tasks/${id}?wait=30s`);
  await Promise.all(Array.from({ length: 64 }, () => once(eve.start('GET /events'), 'data')));
  await untilUsed('long_polls', 67);
  assertRejected(await eve.call('GET', '/events'), /event streams, which is now 64/);
  assert.equal(await statusOf(eve.call('GET', '/tasks')), 200);
  assert.equal(await statusOf(bob.call('GET', '/events')), 200);
});

test("polls of a batch that end together count its items in their owner's slots", async (t) => {
  const options = { 'database.max_open_conns': 6, admissionWaitMs: HOUR_MS };
  const { eve, bob, store, stall, untilUsed } = await setUp(t, options);
  const { task_id: id } = (await eve.call('POST', '/tasks/merkle', { ...LEAF, leaf_indices: [0], depth: 8 })).json;
  const waits = stall(store.batches, 'waitBatch');
  const responses = Array.from({ length: 8 }, () => statusOf(eve.call('GET', `/tasks/${id}?wait=1ms`)));
  await untilUsed('long_polls', 8);
  const counts = stall(store.batches, 'findBatch');
  waits.resume();
  await eventually(() => assert.ok(counts.count >= 3));
  assert.equal(await statusOf(bob.call('GET', '/tasks')), 200);
  assert.equal(counts.count, 3);
  counts.resume();
  assert.deepEqual(await Promise.all(responses), Array(8).fill(200));
});

test('an owner changes at most four trees at once, and can delete another meanwhile [mutant:gateway-tree-writes]', async (t) => {
  const { eve, bob, store, stall, untilUsed } = await setUp(t);
  const names = [...'abcde'];
  for (const name of names) await eve.call('POST', '/trees', { name });
  const changes = stall(store.trees, 'change');
  const responses = names.map((name) => eve.call('POST', `/trees/${name}/leaves`, LEAF));
  await eventually(() => assert.ok(changes.count >= 4));
  assert.equal(await statusOf(bob.call('POST', '/trees/t/leaves', LEAF)), 200);
  assert.equal(await statusOf(eve.call('DELETE', '/trees/t')), 200);
  await untilUsed('tree_writes', 4);
  assertRejected(await Promise.race(responses), /tree changes, which is now 4 of 8/);
  changes.resume();
  assert.deepEqual((await Promise.all(responses.map(statusOf))).sort(), [200, 200, 200, 200, 429]);
});

test("rows are hashed by a thread in their owner's slots for changes [mutant:gateway-row-hashing]", async (t) => {
  const { eve, bob, cleanups, untilUsed } = await setUp(t);
  const stalled: (() => void)[] = [];
  const resume = () => {
    for (const resolve of stalled) resolve();
  };
  cleanups.push(resume);
  const { run } = TreeHasher.prototype;
  t.mock.method(TreeHasher.prototype, 'run', async function (this: TreeHasher, call: Parameters<typeof run>[0]) {
    if (call.kind === 'words' && call.arity === 3) await new Promise<void>((resolve) => stalled.push(resolve));
    return await run.call(this, call);
  });
  const responses = Array.from({ length: 5 }, () => eve.call('POST', '/trees/t/leaves', { rows: [['1', '2', '3']] }));
  await untilUsed('tree_writes', 4);
  assert.equal(await statusOf(bob.call('POST', '/trees/t/leaves', { rows: [['1', '2']] })), 200);
  assertRejected(await Promise.race(responses), /tree changes/);
  assert.equal(stalled.length, 4);
  resume();
  await Promise.all(responses);
});

test('a write to a tree that another process has locked gives up its slot, and fails with tree_busy [mutant:gateway-tree-lock]', async (t) => {
  const { eve, bob, freeze } = await setUp(t, { admissionWaitMs: 600 });
  const frozen = await freeze(lockTrees);
  let response: JsonResponse | undefined;
  void eve.call('POST', '/trees/t/leaves', LEAF).then((value) => {
    response = value;
  });
  await eventually(() => assert.ok(response));
  assertRejected(response as JsonResponse, /another change/, 'tree_busy');
  assert.equal(await statusOf(bob.call('POST', '/trees/t/leaves', LEAF)), 200);
  await frozen.query('ROLLBACK');
  assert.equal((await eve.call('POST', '/trees/t/leaves', LEAF)).json.version, 1);
});

test("a locked tree does not hold up the pruning of another owner's tree", async (t) => {
  const { eve, bob, store, freeze } = await setUp(t);
  for (const { call } of [eve, bob]) await call('POST', '/trees/t/leaves', LEAF);
  const oldestVersions = () =>
    Promise.all([eve, bob].map(async ({ call }) => (await call('GET', '/trees/t')).json.oldest_version));
  const prune = async (): Promise<void> => {
    while (await store.trees.prune({ versionsKept: 1, versionRetentionMs: 0 }));
  };
  const frozen = await freeze(lockTrees);
  let isDone = false;
  void prune().then(() => {
    isDone = true;
  });
  await eventually(() => assert.ok(isDone));
  assert.deepEqual(await oldestVersions(), [0, 1]);
  await frozen.query('ROLLBACK');
  await prune();
  assert.deepEqual(await oldestVersions(), [1, 1]);
});

test("a request that waits too long for its owner's quota check gets 429, and deletions do not wait", async (t) => {
  const { eve, bob, freeze } = await setUp(t, {}, { statementTimeoutMs: 2_000 });
  const frozen = await freeze((run, owner) => lockQuota(run, owner, 'storage'));
  const upload = { digest: sha256Hex('file'), bytes: 1 };
  const responses = await Promise.all([eve.call('POST', '/trees', {}), eve.call('POST', '/uploads', upload)]);
  for (const response of responses) assertRejected(response, /storage quota/);
  assert.equal(await statusOf(eve.call('DELETE', '/trees/t')), 200);
  assert.equal(await statusOf(bob.call('POST', '/trees', {})), 201);
  await frozen.query('ROLLBACK');
  assert.equal(await statusOf(eve.call('POST', '/trees', {})), 201);
});

test('a burst of small appends to one tree is queued, not rejected', async (t) => {
  const { eve } = await setUp(t, { admissionWaitMs: HOUR_MS });
  const responses = await Promise.all(
    Array.from({ length: 60 }, (_, i) => eve.call('POST', '/trees/t/leaves', { leaves: [`${i + 1}`] })),
  );
  assert.equal(new Set(responses.map(({ json }) => json.version)).size, 60);
});

test('an owner at its share of the cache of inline trees is served without caching [mutant:gateway-inline-trees]', async (t) => {
  const { eve, bob } = await setUp(t, { inlineTreesMax: 4 });
  const builds = t.mock.method(MerkleTree, 'build');
  const buildsFor = async ({ call }: typeof eve, leaves: string): Promise<number> => {
    builds.mock.resetCalls();
    for (const leaf of leaves)
      assert.ok((await statusOf(call('POST', '/tasks/merkle', { ...TASK, leaves: [leaf] }))) < 300);
    return builds.mock.callCount();
  };
  assert.deepEqual([await buildsFor(eve, '1234'), await buildsFor(eve, '1234'), await buildsFor(bob, '11')], [4, 2, 1]);
});

test('a gateway does not execute a change whose client gave up before the gateway read it', async (t) => {
  const { eve } = await setUp(t);
  await eve.call('POST', '/trees/t/leaves', LEAF);
  const state = async () => ({ ...(await eve.call('GET', '/trees/t')).json, request_id: undefined });
  const before = await state();
  const requests = [
    ['DELETE /trees/t', [], ''],
    ['PUT /trees/t/tags/late', [JSON_TYPE, 'Content-Length: 2'], '{}'],
  ] as const;
  for (const [line, headers, body] of requests) {
    const socket = eve.start(line, headers, body);
    // The gateway shares this thread, so it finds the request and the end of the connection together, as after a freeze.
    await once(socket, 'connect');
    socket.destroy();
  }
  await sleep(300);
  assert.deepEqual(await state(), before);
});
