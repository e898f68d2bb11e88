/** Tests the SDK's uploads, registrations and value conversions against a scripted `fetch`. */
import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { createClient as createWebClient } from '../../src/client/index.ts';
import { type CircuitPreload, createClient, type RegisterProgress, toCalldata } from '../../src/client/node.ts';
import { sha256Hex } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const KEY = 'zkeyefghijklmnopqr';
const WASM = '\0asm';
const PART_BYTES = 4;
const REJECTION = { code: 'zkey_invalid', message: 'the key is not a zkey' };

/** Creates a key file and a gateway that stores uploads and fails every registration. */
function setUp() {
  const dir = temporaryDirectory('upload');
  const zkey = join(dir, 'circuit.zkey');
  writeFileSync(zkey, KEY);
  const uploads = new Map<string, string[]>();
  const requests: string[] = [];
  const bodies: Record<string, unknown>[] = [];
  const fetch: typeof globalThis.fetch = async (url, { method, body, signal } = {}) => {
    signal?.throwIfAborted();
    const [resource, id = '', , part] = (url as URL).pathname.split('/').slice(3);
    requests.push(`${method} ${resource}`);
    if (method === 'PUT') {
      (uploads.get(id) as string[])[Number(part)] = Buffer.from(body as Uint8Array).toString();
      return Response.json({});
    }
    if (resource === 'registration-checks') return Response.json({ witness_wires_max: 1 });
    const json = JSON.parse(String(body ?? '{}'));
    bodies.push(json);
    if (resource === 'tasks') return Response.json({ task_id: 't', status: 'pending' });
    if (resource === 'uploads' && method === 'POST') {
      const parts = uploads.get(json.digest) ?? Array<string>(Math.ceil(json.bytes / PART_BYTES)).fill('');
      uploads.set(json.digest, parts);
      const missing = [...parts.keys()].filter((i) => parts[i] === '');
      return Response.json({ upload_id: json.digest, part_bytes: PART_BYTES, missing_parts: missing });
    }
    const status = method === 'DELETE' ? 'cancelled' : 'failed';
    return Response.json({
      registration_id: 'r',
      circuit_id: 'c',
      status,
      code: REJECTION.code,
      error: REJECTION.message,
    });
  };
  const options = { url: 'http://127.0.0.1:1', fetch };
  const circuit = { circuit_id: 'c', zkey, wasm: Buffer.from(WASM) };
  return { options, client: createClient(options), circuit, uploads, requests, bodies };
}

function abortWhen(condition: (progress: RegisterProgress) => boolean) {
  const abort = new AbortController();
  return { signal: abort.signal, onProgress: (progress: RegisterProgress) => condition(progress) && abort.abort() };
}

test('a repeated addCircuit sends only the missing parts and reports why validation failed', async () => {
  const { client, circuit, uploads, requests } = setUp();
  const options = abortWhen(({ step, fraction }) => step === 'zkey' && fraction > 0);
  await assert.rejects(client.addCircuit(circuit, options), { code: 'cancelled' });
  assert.ok(uploads.get(sha256Hex(KEY))?.includes(''));
  await assert.rejects(client.addCircuit(circuit), REJECTION);
  assert.equal(uploads.get(sha256Hex(KEY))?.join(''), KEY);
  assert.equal(requests.filter((request) => request === 'PUT uploads').length, 1 + 5);
});

test('the web client uploads Blobs and byte arrays, and rejects a file path', async () => {
  const { options, circuit, uploads } = setUp();
  const client = createWebClient(options);
  await assert.rejects(client.addCircuit(circuit), { code: 'invalid_request', message: /zkraft\/client\/node/ });
  await assert.rejects(client.addCircuit({ ...circuit, zkey: new Blob([KEY]) }), REJECTION);
  for (const text of [KEY, WASM]) assert.equal(uploads.get(sha256Hex(text))?.join(''), text);
});

test('the web client submits and uploads with only the Web Crypto functions of a plain HTTP page', async (t) => {
  const getRandomValues = crypto.getRandomValues.bind(crypto);
  t.mock.getter(globalThis, 'crypto', () => ({ getRandomValues }));
  const { options, circuit, uploads } = setUp();
  const client = createWebClient(options);
  await assert.rejects(client.addCircuit({ ...circuit, zkey: new Blob([KEY]) }), REJECTION);
  assert.equal(uploads.get(sha256Hex(KEY))?.join(''), KEY);
  assert.equal((await client.submitProof({ circuit_id: 'c', input: {}, fresh: true })).task_id, 't');
});

test('aborting addCircuit during validation cancels the registration', async () => {
  const { client, circuit, requests } = setUp();
  const options = abortWhen(({ phase }) => phase === 'validating');
  await assert.rejects(client.addCircuit(circuit, options), { message: 'registration r was cancelled' });
  assert.deepEqual(requests.slice(-2), ['POST circuits', 'DELETE registrations']);
  assert.equal(requests.lastIndexOf('POST registration-checks'), 0, 'small files need only one check');
});

test("aborting the client's signal while a registration is created still cancels the registration", async () => {
  const { options, circuit, requests } = setUp();
  const stop = new AbortController();
  const fetch: typeof options.fetch = async (url, init) => {
    if (String(url).endsWith('/circuits')) stop.abort();
    init?.signal?.throwIfAborted();
    return await options.fetch(url, init);
  };
  const client = createClient({ ...options, fetch, signal: stop.signal });
  await assert.rejects(client.addCircuit(circuit), { message: 'registration r was cancelled' });
  assert.deepEqual(requests.slice(-2), ['POST circuits', 'DELETE registrations']);
});

test('addCircuit rejects a missing file before any upload, and a file that changes during its upload', async () => {
  const { client, circuit, requests } = setUp();
  await assert.rejects(client.addCircuit({ ...circuit, ptau: 'absent' }), { code: 'file_not_found', field: 'ptau' });
  assert.deepEqual(requests, []);
  const onProgress = ({ phase, step }: RegisterProgress) =>
    phase === 'uploading' && step === 'zkey' && appendFileSync(circuit.zkey, 's');
  await assert.rejects(client.addCircuit(circuit, { onProgress }), { code: 'file_invalid', message: /changed/ });
});

test('both clients name a wrong format before any upload', async () => {
  const { options, client, circuit, requests } = setUp();
  const [zkey, ptau] = [gzipSync(KEY), Buffer.from('<html>')];
  const rejection = { code: 'zkey_invalid', message: /gzip -d/ };
  await assert.rejects(createWebClient(options).addCircuit({ ...circuit, zkey }), rejection);
  await assert.rejects(client.addCircuit({ ...circuit, ptau }), { code: 'ptau_invalid', message: /HTML/ });
  writeFileSync(circuit.zkey, 'unknown');
  await assert.rejects(client.addCircuit(circuit), { code: 'zkey_invalid', message: /signature/ });
  assert.deepEqual(requests, []);
});

test('discardUpload identifies a compressed file by the digest under which it was uploaded', async () => {
  const { client, circuit, bodies } = setUp();
  writeFileSync(circuit.zkey, gzipSync(WASM));
  await client.discardUpload(circuit.zkey);
  assert.equal(bodies[0]?.digest, sha256Hex(WASM));
});

test('submitProof sends integers exactly, rejects a value that JSON would alter, and omits that value from the error', async () => {
  const { client, bodies } = setUp();
  await client.submitProof({ circuit_id: 'c', input: { a: 2n ** 64n + 1n, bus: { b: Uint8Array.of(1, 2) } } });
  assert.deepEqual(bodies[0]?.input, { a: '18446744073709551617', bus: { b: ['1', '2'] } });
  for (const value of [2 ** 53, Number.NaN, undefined, new Date(9007), Buffer.from('9007')]) {
    await assert.rejects(client.submitProof({ circuit_id: 'c', inputs: [{ a: [0, value as never] }] }), {
      code: 'invalid_input',
      message: /^inputs\[0\]\.a\[1\] (?!.*9007)/,
    });
  }
});

test('toCalldata gives bigints in the order of EIP-197', () => {
  const pi_b = [
    ['3', '4'],
    ['5', '0x6'],
    ['1', '0'],
  ];
  const args = toCalldata({ pi_a: ['1', '2', '1'], pi_b, pi_c: [7, 8n] }, ['9']);
  assert.deepEqual(args, [
    [1n, 2n],
    [
      [4n, 3n],
      [6n, 5n],
    ],
    [7n, 8n],
    [9n],
  ]);
});

test('toCalldata rejects an incomplete proof and values that are not exact uint256 integers', () => {
  const proof = { pi_a: [1, 2], pi_b: Array(2).fill([3, 4]), pi_c: [5, 6] };
  for (const malformed of [null, {}, { ...proof, pi_b: [] }, { ...proof, pi_c: '56' }]) {
    assert.throws(() => toCalldata(malformed as never, []), { code: 'proof_malformed' });
  }
  for (const value of [2 ** 53, -1n, 2n ** 256n, '']) {
    assert.throws(() => toCalldata(proof, [value]), { code: 'public_signals_malformed' });
  }
});

/** Returns a client of a gateway that answers with each of the `preloads` in turn, and then repeats the last. */
function rollingOut(t: TestContext, ...preloads: (Partial<CircuitPreload> | null | undefined)[]) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const ticking = setInterval(() => t.mock.timers.tick(100), 1);
  t.after(() => clearInterval(ticking));
  const requests: string[] = [];
  const bodies: unknown[] = [];
  const versions: object[] = [{ circuit_version: '0001', is_default: true, preload: null }];
  const fetch: typeof globalThis.fetch = async (url, init) => {
    if (init?.body) bodies.push(JSON.parse(String(init.body)));
    const preload = preloads[Math.min(requests.length, preloads.length - 1)];
    requests.push((url as URL).href.split('/circuits/c')[1] ?? '');
    return Response.json({ circuit: { circuit_version: 'abcdef', workers_loaded: 1, preload, versions } });
  };
  return { requests, bodies, versions, client: createClient({ url: 'http://localhost', fetch }) };
}

test('an activation with wait requests the version, again if that request ends, and waits for the last worker', async (t) => {
  const { client, requests } = rollingOut(t, null, { workers_pending: 2 }, undefined, null, { workers_pending: 0 });
  const pending: number[] = [];
  await client.activateCircuitVersion('c', 'abcd', { wait: true, onProgress: (p) => pending.push(p.workers_pending) });
  const [poll, whole] = ['?version=abcdef', '/versions/abcdef'];
  assert.deepEqual(requests, ['/versions/abcd/preload', poll, poll, `${whole}/preload`, poll, `${whole}/activate`]);
  assert.deepEqual(pending, [2, 0]);
});

test('an activation with wait names the default from before the wait, and stops waiting when that is replaced', async (t) => {
  const { client, requests, bodies, versions } = rollingOut(t, { workers_pending: 1 }, undefined);
  const onProgress = () => versions.splice(0, 1, { circuit_version: '0002', is_default: true });
  await client.activateCircuitVersion('c', 'abcd', { wait: true, onProgress });
  assert.deepEqual(requests, ['/versions/abcd/preload', '?version=abcdef', '/versions/abcdef/activate']);
  assert.deepEqual(bodies, [{ expected_default: '0001' }]);
});

test('an activation with wait fails if another version has been requested in its place', async (t) => {
  const { client, requests, versions } = rollingOut(t, null, undefined);
  versions.push({ circuit_version: '1234', is_default: false, preload: null });
  await assert.rejects(client.activateCircuitVersion('c', 'abcd', { wait: true }), { code: 'circuit_in_use' });
  assert.equal(requests.length, 2);
});

for (const [preload, message] of [
  [null, /no leader had counted/],
  [{ workers_pending: 2, workers_failed: 1 }, /2 workers had not loaded it, of which 1 had failed/],
] as const) {
  test(`an activation that times out changes nothing, and says why: ${message.source}`, async (t) => {
    const { client, requests } = rollingOut(t, preload);
    const activating = client.activateCircuitVersion('c', 'abcd', { wait: true, timeoutMs: 5_000 });
    await assert.rejects(activating, { code: 'request_timeout', message });
    assert.ok(requests.every((path) => !path.endsWith('activate')));
  });
}
