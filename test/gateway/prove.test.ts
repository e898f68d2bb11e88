import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { R, WITNESS_WIRES_MAX, witnessLimitText } from '../../src/common/index.ts';
import { inputValuesMax } from '../../src/gateway/tasks/prove-request.ts';
import type { CircuitVersion } from '../../src/store/index.ts';
import { PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';
import { writeWtns } from '../support/wtns.ts';
import { get, type JsonResponse, memoryArtifacts, testGateway } from './support.ts';

const artifacts = memoryArtifacts();
const merkle = (await artifacts.circuits.findVersion(undefined, 'merkle-8')) as CircuitVersion;
const product = { ...merkle, circuitId: 'product', digest: 'a'.repeat(64), manifest: PRODUCT_MANIFEST };
const { wasm: _, ...files } = PRODUCT_MANIFEST.files;
const bare = {
  ...product,
  circuitId: 'bare',
  digest: 'c'.repeat(64),
  manifest: { ...PRODUCT_MANIFEST, wires: 32_768, files },
};
artifacts.circuits.findVersion = async (_owner, id, version) =>
  [merkle, product, bare].find(({ circuitId, digest }) => circuitId === id && digest === (version ?? digest));
const { gateway } = await testGateway({ artifacts, 'server.body_limit_bytes': 1024 });
after(() => gateway.close());

async function prove(body: object, headers: object = {}): Promise<JsonResponse> {
  const response = await fetch(`${gateway.url}/api/v1/tasks/prove`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ circuit_id: 'product', ...body }),
  });
  return { status: response.status, headers: response.headers, json: await response.json() };
}

const SECRET = '987654321987';
const input = { a: 6, b: SECRET };
const base64Of = (wires: readonly bigint[]): string => Buffer.from(writeWtns(wires)).toString('base64');
const witness = base64Of([1n, 42n, 6n, BigInt(SECRET)]);
const ones = (wires: number): string => base64Of(new Array(wires).fill(1n));
const otherField = Buffer.from(witness, 'base64').fill(0xff, 28, 60).toString('base64');

describe('POST /tasks/prove', () => {
  it('the gateway deduplicates equal inputs in different notations, and the task has a circuit version but no Merkle root', async () => {
    const first = await prove({ input });
    const same = await prove({ input: { b: [Number(SECRET)], a: '0x6' }, circuit_version: product.digest });
    assert.deepEqual([first.status, same.status, same.json.task_id], [202, 200, first.json.task_id]);
    assert.equal((await prove({ input: { ...input, b: 1 } })).status, 202);
    assert.equal((await prove({ input, expected_public_signals: ['1', 6] })).status, 202);
    const { json } = await get(gateway.url, `/api/v1/tasks/${first.json.task_id}`);
    assert.deepEqual(
      [json.circuit_type, json.circuit_version, json.merkle_root],
      ['custom', product.digest, undefined],
    );
  });

  it('the idempotency hash depends on the circuit, inputs and expected signals, but not on the notation of the inputs', async () => {
    const bodies = [
      { input },
      { inputs: [input] },
      { input: { ...input, b: 1 } },
      { input, circuit_id: 'other' },
      { input, circuit_version: product.digest },
      { input, expected_public_signals: ['1', null] },
      { witness },
      { witness: ones(4) },
      { witness, expected_public_signals: ['42', null] },
    ];
    const conflict = 'idempotency_conflict';
    for (const original of [0, 5, 6]) {
      const headers = { 'idempotency-key': `original ${original}` };
      assert.equal((await prove({ ...bodies[original], fresh: true }, headers)).status, 202);
      for (const [i, body] of bodies.entries()) {
        assert.equal((await prove(body, headers)).json.code, i === original ? undefined : conflict, `body ${i}`);
      }
    }
    const rewritten = { expected_public_signals: [1, null], input: { b: SECRET, a: '0x6' }, priority: 3 };
    assert.equal((await prove(rewritten, { 'idempotency-key': 'original 5' })).status, 200);
  });

  it('the gateway accepts inputs near the size limit, although the request exceeds the body limits of other routes', async () => {
    const inputs = [String(R - 1n), 1].map((value) => ({ a: 1, b: new Array(32_700).fill(value) }));
    const { json } = await prove({ inputs, expected_public_signals: [null, ['1', null]] });
    assert.equal((await get(gateway.url, `/api/v1/tasks/${json.task_id}`)).json.size, 2);
  });

  it('the gateway accepts and deduplicates witnesses up to the limit that its errors state', async () => {
    const [first, same] = [await prove({ witness }), await prove({ witness, expected_public_signals: [42, null] })];
    assert.deepEqual([first.status, same.status, same.json.task_id], [202, 200, first.json.task_id]);
    assert.equal((await prove({ circuit_id: 'bare', witness: ones(32_768) })).status, 202);
    const limits = [5 * 2 ** 20, 2 ** 26].map((bytes) => inputValuesMax({ 'server.body_limit_bytes': bytes }));
    assert.deepEqual(limits, [32_768, WITNESS_WIRES_MAX]);
    assert.match(witnessLimitText(), /32768 wires by default/);
  });

  it("the SDK's error has the gateway's remedy and details", async () => {
    const client = createClient({ url: gateway.url });
    await assert.rejects(client.submitProof({ circuit_id: 'product', inputs: [input, { a: [1, 2] }] }), {
      field: 'inputs[1].a',
      details: {
        expected: 1,
        given: 2,
        rejected_items: [{ position: 1, code: 'invalid_input' }],
        item_errors: ['inputs[1].a has 2 values; the circuit expects 1'],
      },
    });
    await assert.rejects(client.submitProof({ circuit_id: 'product', input, expected_public_signals: [null, '5'] }), {
      details: { position: 1 },
    });
    await assert.rejects(client.submitProof({ circuit_id: 'merkle-8', input }), {
      problem: 'merkle-8 takes its input from a tree',
      remedy: /^use POST/,
    });
  });

  it('the error for an invalid request states the reason and quotes no input values', async () => {
    for (const [body, code, message] of [
      [{}, 'invalid_request', /exactly one of input/],
      [{ input, inputs: [input] }, 'invalid_request', /exactly one of input/],
      [{ input: [SECRET] }, 'invalid_input', /object/],
      [{ input: { b: SECRET } }, 'invalid_input', /^input.a is missing/],
      [{ inputs: [input, { a: [1, 2] }] }, 'invalid_input', /^inputs\[1\]\.a has 2 values/],
      [{ input: { a: 1, b: 2 ** 53 } }, 'invalid_input', /not a safe integer/],
      [{ input: { a: 1, b: `${SECRET}x` } }, 'invalid_input', /b is not an integer/],
      [{ input: { a: String(R) } }, 'invalid_input', /not below r/],
      [{ input: { a: 1, š: 1 } }, 'invalid_input', /name is malformed/],
      [{ input: { a: 1, p: { x: 1 }, 'p.x': 2 } }, 'invalid_input', /p.x is given twice/],
      [{ input: { a: 1, b: new Array(32_768).fill(0) } }, 'invalid_input', /body_limit_bytes/],
      [{ input: { b: new Array(200_000).fill(0) } }, 'invalid_request', /200000 values/],
      [{ input: { b: '0'.repeat(3 * 2 ** 20) } }, 'body_too_large', /3145728/],
      [{ input, expected_public_signals: [null, '5'] }, 'public_signals_mismatch', /public signal a /],
      [{ input, expected_public_signals: ['1'] }, 'invalid_input', /has 2 public signals/],
      [{ input, expected_public_signals: [2 ** 53, null] }, 'invalid_input', /not a field element/],
      [{ inputs: [input], expected_public_signals: ['1', null] }, 'invalid_request', /one list per input/],
      [{ inputs: [input, input], expected_public_signals: ['1', null] }, 'invalid_request', /must have a list/],
      [{ input, witness }, 'invalid_request', /exactly one of input/],
      [{ witness, paths: {} }, 'invalid_request', /omit paths/],
      [{ witness: `${SECRET}.wtns` }, 'wtns_invalid', /in base64/],
      [{ witness: witness.slice(0, -8) }, 'wtns_invalid', /truncated/],
      [{ witness: otherField }, 'wtns_invalid', /BN254 scalar field/],
      [{ witness: ones(5) }, 'wtns_invalid', /has 5 wires, but this version of product has 4/],
      [{ witness: base64Of([1n, 42n, 6n, R]) }, 'wtns_invalid', /wire 3 that is not below r/],
      [{ witness: base64Of([BigInt(SECRET), 42n, 6n, 7n]) }, 'wtns_invalid', /wire 0 must have the value 1/],
      [{ witness: ones(32_769) }, 'wtns_invalid', /32769 wires; a witness may have at most 32768 wires/],
      [{ witness: 'A'.repeat(2 ** 22) }, 'body_too_large', /32768 values, and a witness as many wires/],
      [{ witness, expected_public_signals: ['43', null] }, 'public_signals_mismatch', /public signal 0 /],
      [{ witness, circuit_id: 'merkle-8' }, 'invalid_request', /tasks\/merkle/],
      [{ input, circuit_id: 'bare' }, 'invalid_request', /takes only witnesses/],
      [{ input, circuit_id: 'merkle-8' }, 'invalid_request', /tasks\/merkle/],
      [{ input, circuit_version: 'b'.repeat(64) }, 'circuit_not_found', /version/],
    ] as const) {
      const { json } = await prove(body);
      assert.equal(json.code, code, json.error);
      assert.match(json.error, message);
      assert.ok(!json.error.includes(SECRET));
    }
  });
});
