/** Tests how the SDK responds to a proxy that limits request bodies, against a scripted `fetch`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '../../src/client/node.ts';

const MIB = 2 ** 20;
const ZKEY = Buffer.alloc(9 * MIB, 'zkey');
const CIRCUIT = { circuit_id: 'c', zkey: ZKEY };
const LARGE_TASK = { circuit_id: 'c', input: { a: Array<string>(30_000).fill('1'.repeat(70)) } };
/** The error with which the gateway ends a registration whose upload has succeeded. */
const UPLOADED = { code: 'zkey_invalid' };

const reset = (): never => {
  throw new TypeError('fetch failed', { cause: Object.assign(new Error('reset'), { code: 'ECONNRESET' }) });
};
const REFUSALS: Record<string, () => Response> = {
  'responds with 413': () => new Response('<h1>413</h1>', { status: 413 }),
  'resets the connection': reset,
  'resets the connection during its 413': () => new Response(new ReadableStream({ pull: reset }), { status: 413 }),
};

/** Creates a client whose proxy accepts 1 MiB, and whose gateway stores parts of at least `partBytesMin`. */
function setUp(refuse: () => Response, { partBytesMin = 1, isUp = true } = {}) {
  const partSizes: number[] = [];
  const parts: Uint8Array[] = [];
  const fetch: typeof globalThis.fetch = async (url, { method, body = '' } = {}) => {
    if (!isUp) reset();
    if ((body as string | Uint8Array).length > MIB) return refuse();
    const [resource, , , part] = (url as URL).pathname.split('/').slice(3);
    if (method === 'PUT') parts[Number(part)] = body as Uint8Array;
    if (method !== 'POST' || resource !== 'uploads') {
      return Response.json({ witness_wires_max: 1, registration_id: 'r', status: 'failed', error: 'e', ...UPLOADED });
    }
    const { bytes, part_bytes: preferred = 8 * MIB } = JSON.parse(String(body));
    const partBytes = Math.max(preferred, partBytesMin);
    partSizes.push(partBytes / MIB);
    const missing = [...Array(Math.ceil(bytes / partBytes)).keys()];
    return Response.json({ upload_id: 'u', part_bytes: partBytes, missing_parts: missing });
  };
  return {
    client: createClient({ url: 'http://127.0.0.1:1', fetch, retry: { initialMs: 1, capMs: 1 } }),
    partSizes,
    parts,
  };
}

for (const [behaviour, refuse] of Object.entries(REFUSALS)) {
  test(`an upload halves its parts if a proxy ${behaviour}`, async () => {
    const { client, partSizes, parts } = setUp(refuse);
    await assert.rejects(client.addCircuit(CIRCUIT), UPLOADED);
    assert.deepEqual(partSizes, [8, 4, 2, 1]);
    assert.ok(Buffer.concat(parts).equals(ZKEY));
  });

  test(`the error of a request that cannot be divided gives the required size if a proxy ${behaviour}`, async () => {
    const { client } = setUp(refuse, { partBytesMin: 5 * MIB });
    await assert.rejects(client.addCircuit(CIRCUIT), { code: 'body_too_large', remedy: /5242880 bytes.* 5m/ });
    await assert.rejects(client.submitProof(LARGE_TASK), { code: 'body_too_large', remedy: /219\d{4} bytes.* 3m/ });
  });
}

const NOT_FOUND = { code: 'upload_not_found' };
const replaced = () => Response.json({ success: false, error: 'e', ...NOT_FOUND }, { status: 404 });

test('an upload continues if another client of the same owner has replaced it with one of smaller parts', async () => {
  const { client, parts } = setUp(replaced);
  await assert.rejects(client.addCircuit(CIRCUIT), UPLOADED);
  assert.ok(Buffer.concat(parts).equals(ZKEY));
});

test('an upload that keeps disappearing fails with the error of the gateway', async () => {
  await assert.rejects(setUp(replaced, { partBytesMin: 5 * MIB }).client.addCircuit(CIRCUIT), NOT_FOUND);
});

test('lost connections are not blamed on the size of a request if small requests fail too', async () => {
  const { client } = setUp(reset, { isUp: false });
  await assert.rejects(client.submitProof(LARGE_TASK), { code: 'gateway_unavailable' });
});

test('lost connections are not blamed on the size of a request if that size has passed before', async () => {
  let requests = 0;
  const { client } = setUp(() => (++requests === 1 ? Response.json({ task_id: 't', status: 'pending' }) : reset()));
  await client.submitProof(LARGE_TASK);
  await assert.rejects(client.submitProof(LARGE_TASK), { code: 'gateway_unavailable' });
});
