/** Empty bodies and null fields, which common clients send with their default settings. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { FastifyRequest } from 'fastify';
import { withGateway as withDocsGateway } from '../../scripts/docs/http.ts';
import { addBody } from '../../src/api/circuits.ts';
import { updateBody as ownerBody } from '../../src/api/owners.ts';
import { merkleBody, proveBody } from '../../src/api/submissions.ts';
import { appendBody } from '../../src/api/trees.ts';
import { createClient } from '../../src/client/index.ts';
import { removeNullFields } from '../../src/common/http/optional-input.ts';
import { isRecord } from '../../src/common/index.ts';
import { assertError, parseRaw, raw, submit, type TestGateway, testGateway } from './support.ts';

const TASK = { leaves: ['1', '2', '3'], leaf_index: 1 };
const FORM_TYPES = ['application/x-www-form-urlencoded', 'multipart/form-data; boundary=x', 'text/plain'];
const TYPES = [...FORM_TYPES, 'application/json', 'false', '', undefined];
const CHUNKED = 'Transfer-Encoding: chunked\r\n\r\n';
/** The ends of requests without content. In the last one, the gateway sees the headers before the end of the body. */
const EMPTY_ENDINGS = [['\r\n'], ['Content-Length: 0\r\n\r\n'], [`${CHUNKED}0\r\n\r\n`], [CHUNKED, 5, '0\r\n\r\n']];

/** The optional fields that accept null. A new one belongs here only if omitting it drops no check, limit or binding. */
const SUBMISSION = ['priority', 'fresh', 'metadata'];
const DEADLINE = ['expires_at', 'expires_in'];
const SELECTION = ['leaf_index', 'leaf', 'row', 'key'];
const CHANGE = ['cursor', 'allow_duplicates', 'restore_members', 'reuse_positions'];
const REGISTRATION = ['wasm', 'signal_declarations', 'public_inputs', 'sample_input', 'sample_witness', 'timeout'];
const WEBHOOK = ['headers', 'allow_plaintext', 'event_types', 'description', 'enabled', 'secret'];
const HARMLESS: Readonly<Record<string, readonly string[]>> = {
  'POST /tasks/merkle': [
    'leaves',
    'tree_id',
    'path',
    'leaf_indices',
    'items',
    ...SELECTION,
    ...SUBMISSION,
    ...DEADLINE,
  ],
  'POST /tasks/prove': ['input', 'inputs', 'witness', 'paths', 'pad_to', ...SELECTION, ...SUBMISSION, ...DEADLINE],
  'POST /tasks/transition': SUBMISSION,
  'POST /tasks/{id}/resubmit': ['priority', ...DEADLINE],
  'PATCH /tasks/{id}': ['priority', ...DEADLINE],
  'POST /trees': ['name', 'kind', 'depth', 'zero_value', 'public_leaves', 'prove_transitions', 'circuit_versions'],
  'POST /trees/{id}/leaves': ['leaves', 'rows', ...CHANGE],
  'PATCH /trees/{id}/leaves': ['updates', 'remove', 'leaf', 'row', 'report_replaced', ...CHANGE],
  'PATCH /trees/{id}/entries': ['set', 'delete', ...CHANGE],
  'POST /trees/{id}/truncate': CHANGE,
  'POST /trees/{id}/rollback': CHANGE,
  'POST /trees/{id}/preview': ['leaves', 'set'],
  'POST /trees/{id}/lookup': SELECTION,
  'POST /uploads': ['part_bytes'],
  'POST /circuits': REGISTRATION,
  'POST /circuits/{id}/suspend': ['reason'],
  'POST /registration-checks': [...REGISTRATION, 'zkey', 'r1cs', 'ptau', 'digest', 'replaces_key'],
  'POST /cluster/invitations': ['uses', 'ephemeral', 'addresses'],
  'PATCH /owners/{name}': ['dedicated_workers', 'weight', 'pending_proofs_max', 'daily_proofs_max'],
  'POST /webhooks': WEBHOOK,
  'PATCH /webhooks/{id}': ['url', ...WEBHOOK],
};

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
        // The bodies of these routes are optional.
        (await send('POST /circuits/missing/suspend', type, ending)).json.code,
        (await send('PUT /trees/missing/tags/live', type, ending)).json.code,
      ];
      assert.deepEqual(
        codes,
        [200, 'tree_not_found', 'circuit_not_found', 'tree_not_found'],
        JSON.stringify([type, ending]),
      );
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
  const fields = Object.keys(merkleBody(8, 8).properties).filter((name) =>
    HARMLESS['POST /tasks/merkle']?.includes(name),
  );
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

test('every optional field of a request is a guard, or is known to be harmless', async () => {
  const { paths, components } = (await withDocsGateway(async (url) => (await fetch(`${url}/openapi.json`)).json())) as {
    paths: Record<string, Record<string, { requestBody?: object }>>;
    components: { schemas: Record<string, object> };
  };
  function unguarded(node: unknown): string[] {
    if (!isRecord(node)) return [];
    const { $ref, properties = {}, required = [] } = node as { $ref?: string; properties?: object; required?: unknown };
    const own = Object.entries(properties).filter(
      ([name, field]) => !field['x-guard'] && ![required].flat().includes(name),
    );
    const parts = [...Object.values(node).flat(), components.schemas[$ref?.split('/').at(-1) ?? '']];
    return [...own.map(([name]) => name), ...parts.flatMap(unguarded)];
  }
  const found = Object.entries(paths).flatMap(([path, operations]) =>
    Object.entries(operations).map(([method, { requestBody }]) => ({
      route: `${method.toUpperCase()} ${path.replace('/api/v1', '')}`,
      fields: unguarded(requestBody),
    })),
  );
  assert.ok(found.some(({ fields }) => fields.includes('priority')));
  const unknown = found.flatMap(({ route, fields }) =>
    fields.filter((name) => !HARMLESS[route]?.includes(name)).map((name) => `${route}: ${name}`),
  );
  assert.deepEqual(unknown, []);
});

test('a guard that is null is refused, at any depth, and nothing is stored', async () => {
  const client = createClient({ url: fixture.gateway.url });
  await client.createTree({ name: 'guarded', depth: 8 });
  const tasks = await fixture.countTasks();
  const proof = { circuit_id: 'any', input: {} };
  const requests: Record<string, (value: never) => Promise<unknown>> = {
    external_hash: (external_hash) => client.submitMerkleTask({ ...TASK, external_hash }),
    circuit_version: (circuit_version) => client.submitMerkleTask({ ...TASK, circuit_version }),
    root: (root) => client.submitMerkleTask({ tree_id: 'guarded', leaf_index: 0, root }),
    tree_tag: (tree_tag) => client.submitMerkleTask({ tree_id: 'guarded', leaf_index: 0, tree_tag }),
    version: (version) => client.tagTree('guarded', 'live', { version }),
    expected_public_signals: (expected_public_signals) => client.submitProof({ ...proof, expected_public_signals }),
    'paths.p.version': (version) => client.submitProof({ ...proof, paths: { p: { tree_id: 't', leaf: 1n, version } } }),
    expected_root: (expected_root) => client.updateLeaves('guarded', [], { expected_root }),
  };
  for (const [field, request] of Object.entries(requests)) {
    await assert.rejects(request(null as never), { field, message: /must not be null.*omit the field/ }, field);
  }
  await assert.rejects(client.appendLeaves('guarded', [1n], { expected_version: null as never }), {
    field: 'expected_version',
  });
  assert.deepEqual([await fixture.countTasks(), (await client.getTree('guarded')).version], [tasks, 0]);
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
