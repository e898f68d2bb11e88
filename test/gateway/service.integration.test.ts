/** The gateway's health, circuit, console, metrics and OpenAPI routes, and its response headers and logging. */
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { Writable } from 'node:stream';
import { after, before, describe, test } from 'node:test';
import pino from 'pino';
import { fetchInlined } from '../../scripts/docs/http.ts';
import { ERROR_TABLE, isErrorCode, sha256Hex, VERSION, ZkraftError } from '../../src/common/index.ts';
import { HealthChecks } from '../../src/gateway/service-routes.ts';
import {
  freezeClock,
  get,
  memoryArtifacts,
  submit,
  type TestGateway,
  testGateway,
  VKEY_TEXT,
  withGateway,
} from './support.ts';

const BODY = { leaves: ['1', '2', '3'], leaf_index: 1 };

describe('health', () => {
  test('/health and /ready return 503 while the database is unavailable, but /livez still returns 200', (t) =>
    withGateway({}, async ({ gateway, store }) => {
      const clock = freezeClock(t);
      const statuses = async () => {
        clock.advance(300);
        return await Promise.all(
          ['/livez', '/health', '/ready'].map(async (path) => (await get(gateway.url, path)).status),
        );
      };
      assert.deepEqual(await statuses(), [200, 200, 200]);
      const outage = new ZkraftError('database_unavailable', 'PostgreSQL cannot be reached');
      const ping = t.mock.method(store, 'ping', () => Promise.reject(outage));
      assert.deepEqual(await statuses(), [200, 503, 503]);
      const { json, headers } = await get(gateway.url, '/health');
      assert.deepEqual(
        [json.success, json.code, json.status, json.checks],
        [false, 'database_unavailable', 'unavailable', { database: 'database_unavailable' }],
      );
      assert.ok(headers.get('retry-after'));
      ping.mock.restore();
      assert.deepEqual(await statuses(), [200, 200, 200]);
    }));

  test('concurrent readiness probes share one database query', (t) => {
    freezeClock(t);
    const artifacts = memoryArtifacts([]);
    let queries = 0;
    const hasAny = async () => {
      queries += 1;
      return false;
    };
    const counted = { ...artifacts, circuits: Object.assign(artifacts.circuits, { hasAny }) };
    return withGateway({ artifacts: counted }, async ({ gateway }) => {
      await Promise.all(Array.from({ length: 50 }, () => get(gateway.url, '/ready')));
      assert.equal(queries, 1);
    });
  });

  test('health probes do not start a query while the previous one runs [mutant:health-checks-overlap]', async (t) => {
    const clock = freezeClock(t);
    const ping = t.mock.fn(() => Promise.reject(new ZkraftError('database_unavailable', 'PostgreSQL is down')));
    const checks = new HealthChecks({ health: { ping } } as never, undefined as never, false);
    const slow = checks.ready();
    clock.advance(300);
    await Promise.all([slow, checks.ready()]);
    assert.equal(ping.mock.callCount(), 1);
    await checks.ready();
    assert.equal(ping.mock.callCount(), 2);
  });

  test('a health check waits 2 s for a server, and 5 s for the embedded database', async (t) => {
    const timers = t.mock.method(globalThis, 'setTimeout');
    const ping = () => Promise.reject(new ZkraftError('database_unavailable', 'PostgreSQL is down'));
    for (const isEmbedded of [false, true]) {
      await new HealthChecks({ health: { ping, isEmbedded } } as never, undefined as never, false).ready();
    }
    const limitsMs = timers.mock.calls.map((call) => call.arguments[1]);
    assert.deepEqual(limitsMs, [2_000, 5_000]);
  });

  test('a gateway without circuits is healthy but not ready, and suggests zkraft setup', () =>
    withGateway({ artifacts: memoryArtifacts([]) }, async ({ gateway }) => {
      assert.equal((await get(gateway.url, '/health')).status, 200);
      const { status, json } = await get(gateway.url, '/ready');
      assert.deepEqual([status, json.code], [503, 'circuit_unavailable']);
      assert.match(json.error, /zkraft setup/);
    }));

  test('/livez reports the service name and version', () =>
    withGateway({}, async ({ gateway }) => {
      const { json } = await get(gateway.url, '/livez');
      assert.deepEqual([json.status, json.service, json.version], ['ok', 'gateway', VERSION]);
    }));
});

describe('circuits', () => {
  test('the circuit list shows the depth and trusted setup of each circuit', () =>
    withGateway({}, async ({ gateway }) => {
      const { json } = await get(gateway.url, '/api/v1/circuits');
      assert.deepEqual(
        json.circuits.map((c: Record<string, unknown>) => [c.circuit_id, c.depth, c.trusted_setup]),
        [
          ['merkle-8', 8, 'single-party'],
          ['merkle-10', 10, 'single-party'],
        ],
      );
      const single = await get(gateway.url, '/api/v1/circuits/merkle-10');
      assert.deepEqual(single.json.circuit, json.circuits[1]);
      assert.equal(
        single.json.circuit.verification_key_url,
        `/api/v1/circuits/merkle-10/verification-key?version=${single.json.circuit.circuit_version}`,
      );
    }));

  test('the verification key is served byte for byte, with its digest as the ETag', () =>
    withGateway({}, async ({ gateway }) => {
      const url = `${gateway.url}/api/v1/circuits/merkle-8/verification-key`;
      const response = await fetch(url);
      const bytes = new Uint8Array(await response.arrayBuffer());
      assert.equal(Buffer.from(bytes).toString('utf8'), VKEY_TEXT);
      assert.match(response.headers.get('content-type') ?? '', /^application\/json/);
      assert.equal(response.headers.get('etag'), `"${sha256Hex(bytes)}"`);
      assert.equal(response.headers.get('x-trusted-setup'), 'single-party');
      const etag = response.headers.get('etag') ?? '';
      for (const tag of [etag, `"other", W/${etag}`, '*']) {
        const again = await fetch(url, { headers: { 'if-none-match': tag } });
        assert.deepEqual([again.status, await again.text()], [304, '']);
      }
      assert.equal((await fetch(url, { headers: { 'if-none-match': '"other"' } })).status, 200);
    }));

  test('an error response from the verification key route is not cacheable', () => {
    const artifacts = memoryArtifacts();
    artifacts.blobs.get = () => Promise.reject(new ZkraftError('database_unavailable', 'PostgreSQL cannot be reached'));
    return withGateway({ artifacts }, async ({ gateway }) => {
      const { status, headers } = await get(gateway.url, '/api/v1/circuits/merkle-8/verification-key');
      assert.deepEqual([status, headers.get('cache-control'), headers.get('etag')], [503, 'no-store', null]);
    });
  });
});

describe('response headers', () => {
  test('X-Request-ID echoes a well-formed client value and is generated otherwise', () =>
    withGateway({}, async ({ gateway }) => {
      for (const [sent, isEchoed] of [
        ['abc-1_2.3', true],
        ['x'.repeat(64), true],
        ['x'.repeat(65), false],
        ['a b', false],
        ['a;b', false],
      ] as const) {
        for (const path of ['/livez', '/nothing', '/api/v1/tasks/42']) {
          const { headers, json } = await get(gateway.url, path, { 'x-request-id': sent });
          assert.equal(headers.get('x-request-id') === sent, isEchoed, `${sent} at ${path}`);
          assert.ok(headers.get('x-request-id'));
          if (json.request_id) assert.equal(json.request_id, headers.get('x-request-id'));
        }
      }
    }));

  test('success and error responses have the security headers', () =>
    withGateway({}, async ({ gateway }) => {
      for (const path of ['/livez', '/nothing', '/api/v1/circuits']) {
        const { headers } = await get(gateway.url, path);
        assert.equal(headers.get('x-content-type-options'), 'nosniff');
        assert.match(headers.get('content-security-policy') ?? '', /default-src 'none'/);
        assert.equal(headers.get('cache-control'), 'no-store');
      }
    }));
});

describe('the root route and static files', () => {
  test('GET / returns JSON by default', () =>
    withGateway({}, async ({ gateway }) => {
      const { json } = await get(gateway.url, '/');
      assert.deepEqual([json.service, json.version, json.openapi], ['zkraft gateway', VERSION, '/openapi.json']);
    }));

  test('a browser receives the console, whose Content Security Policy allows no inline code and no other origin', () =>
    withGateway({}, async ({ gateway }) => {
      const response = await fetch(`${gateway.url}/`, { headers: { accept: 'text/html,*/*;q=0.8' } });
      const policy = response.headers.get('content-security-policy') ?? '';
      assert.match(response.headers.get('content-type') ?? '', /^text\/html/);
      assert.match(policy, /default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self';/);
      assert.doesNotMatch(policy, /'unsafe|https?:|\*/);
      const files = (await response.text()).match(/assets\/[\w.]+/g) ?? [];
      assert.equal(files.length, 3);
      for (const file of files) assert.equal((await fetch(`${gateway.url}/${file}`, { method: 'HEAD' })).status, 200);
    }));

  test('a static file is compressed on request and revalidated by its ETag, and no other file can be read', () =>
    withGateway({}, async ({ gateway }) => {
      const url = `${gateway.url}/assets/licences.txt`;
      const compressed = await fetch(url, { headers: { 'accept-encoding': 'br, gzip' } });
      const plain = await fetch(url, { headers: { 'accept-encoding': 'gzip;q=0' } });
      assert.deepEqual(
        [compressed.headers.get('content-encoding'), plain.headers.get('content-encoding')],
        ['gzip', null],
      );
      const text = await plain.text();
      assert.equal(await compressed.text(), text);
      assert.match(text, /^react-dom \S+ \(MIT\)\n\nMIT License/m);
      assert.equal((await fetch(url, { headers: { 'if-none-match': plain.headers.get('etag') ?? '' } })).status, 304);
      for (const name of ['..%2Fclient.cjs', '..%2F..%2F..%2Fpackage.json', 'missing.js']) {
        assert.equal((await get(gateway.url, `/assets/${name}`)).json.code, 'route_not_found', name);
      }
    }));
});

describe('metrics', () => {
  test('requests are counted by route pattern, method and status class, and unknown paths share one series', () =>
    withGateway({}, async ({ gateway }) => {
      await submit(gateway.url, BODY);
      await submit(gateway.url, BODY);
      await submit(gateway.url, { leaves: [] });
      for (let i = 0; i < 5; i += 1) await get(gateway.url, `/nothing/${i}`);
      const text = await (await fetch(`${gateway.url}/metrics`)).text();
      assert.match(text, /gateway_submissions_total\{outcome="created"\} 1/);
      assert.match(text, /gateway_submissions_total\{outcome="repeated"\} 1/);
      assert.match(text, /gateway_submissions_total\{outcome="refused"\} 1/);
      assert.match(text, /gateway_http_requests_total\{route="none",method="GET",status="4xx"\} 5/);
      assert.match(
        text,
        /gateway_http_requests_total\{route="\/api\/v1\/tasks\/merkle",method="POST",status="2xx"\} 2/,
      );
      assert.match(text, /gateway_admission_used\{resource="long_polls"\} 0/);
      assert.match(text, /nodejs_eventloop_lag_seconds/);
      assert.match(text, new RegExp(`zkraft_build_info\\{service="gateway",version="${VERSION}"`));
    }));

  test('the gateway serves metrics at the configured path, and returns 404 if metrics are disabled', async () => {
    await withGateway({ 'metrics.enabled': true, 'metrics.path': '/internal/metrics' }, async ({ gateway }) => {
      assert.equal((await fetch(`${gateway.url}/internal/metrics`)).status, 200);
    });
    await withGateway({ 'metrics.enabled': false, 'metrics.path': '/metrics' }, async ({ gateway }) => {
      assert.equal((await fetch(`${gateway.url}/metrics`)).status, 404);
    });
  });
});

test('the request log contains request IDs and error codes, but no leaves, API keys or raw paths', async () => {
  const lines: string[] = [];
  const sink = new Writable({
    write: (chunk, _encoding, done) => {
      lines.push(String(chunk));
      done();
    },
  });
  const logger = pino({ level: 'trace' }, sink);
  const secret = '123456789123456789';
  const authentication = { mode: 'keys' as const, keys: [{ name: 'alice', sha256: sha256Hex('the-key') }] };
  await withGateway({ logger, authentication }, async ({ gateway }) => {
    const headers = { authorization: 'Bearer the-key', 'x-request-id': 'req-1' };
    await submit(gateway.url, { leaves: [secret, '2'], leaf_index: 0 }, headers);
    await submit(gateway.url, { leaves: [`0${secret}`], leaf_index: 0 }, headers);
    await submit(gateway.url, { leaves: [`0x${'f'.repeat(64)}`], leaf_index: 0, external_hash: secret }, headers);
    await get(gateway.url, `/api/v1/tasks/${secret}?wait=${secret}`, headers);
    await get(gateway.url, `/${secret}`, headers);
  });
  const log = lines.join('');
  assert.match(log, /"request_id":"req-1".*"task submitted"/);
  assert.match(log, /"code":"invalid_leaf"/);
  assert.doesNotMatch(log, new RegExp(`${secret}|the-key|ffffffff`));
});

// Use Fastify's copy of Ajv with JSON Schema 2020-12, the dialect of OpenAPI 3.1.
const { default: Ajv } = createRequire(createRequire(import.meta.url).resolve('fastify'))('ajv/dist/2020.js');

// Schemas for the OpenAPI 3.1 objects that the gateway uses (specification sections 4.8.1 to 4.8.24).
const text = { type: 'string', minLength: 1 };
const media = {
  type: 'object',
  required: ['schema'],
  properties: { schema: { type: ['object', 'boolean'] }, example: {} },
  additionalProperties: false,
};
const content = { type: 'object', additionalProperties: media, minProperties: 1 };
const operation = {
  type: 'object',
  required: ['operationId', 'summary', 'tags', 'responses'],
  additionalProperties: false,
  properties: {
    operationId: text,
    summary: text,
    description: text,
    tags: { type: 'array', items: text },
    security: { type: 'array', items: { type: 'object' } },
    parameters: {
      type: 'array',
      items: {
        type: 'object',
        required: ['name', 'in', 'schema', 'required'],
        additionalProperties: false,
        properties: {
          name: text,
          in: { enum: ['query', 'header', 'path'] },
          required: { type: 'boolean' },
          description: text,
          schema: { type: 'object' },
          examples: { type: 'object' },
          example: {},
        },
        if: { properties: { in: { const: 'path' } } },
        // biome-ignore lint/suspicious/noThenProperty: a keyword of JSON Schema
        then: { properties: { required: { const: true } } },
      },
    },
    requestBody: {
      type: 'object',
      required: ['content', 'required'],
      properties: { content, required: { type: 'boolean' }, description: text },
      additionalProperties: false,
    },
    responses: {
      type: 'object',
      minProperties: 1,
      patternProperties: {
        '^[1-5]\\d\\d$': {
          type: 'object',
          required: ['description'],
          properties: { description: text, content, headers: { type: 'object' }, 'x-error-codes': { type: 'array' } },
          additionalProperties: false,
        },
      },
      additionalProperties: false,
    },
  },
};
const DOCUMENT = {
  type: 'object',
  required: ['openapi', 'info', 'paths'],
  additionalProperties: false,
  properties: {
    openapi: { const: '3.1.0' },
    info: {
      type: 'object',
      required: ['title', 'version'],
      properties: { title: text, version: text, description: text, license: { type: 'object', required: ['name'] } },
      additionalProperties: false,
    },
    servers: { type: 'array', items: { type: 'object', required: ['url'] } },
    tags: { type: 'array', items: { type: 'object', required: ['name'] } },
    components: { type: 'object', properties: { schemas: { type: 'object' }, securitySchemes: { type: 'object' } } },
    security: { type: 'array' },
    paths: {
      type: 'object',
      patternProperties: {
        '^/': {
          type: 'object',
          propertyNames: { enum: ['get', 'post', 'put', 'patch', 'delete'] },
          additionalProperties: operation,
        },
      },
      additionalProperties: false,
    },
  },
};

const ROUTES = [
  'delete /api/v1/circuits/{id}',
  'delete /api/v1/cluster/invitations/{id}',
  'delete /api/v1/cluster/pools/{name}',
  'delete /api/v1/keys/{id}',
  'delete /api/v1/registrations/{id}',
  'delete /api/v1/tasks/{id}',
  'delete /api/v1/trees/{id}',
  'delete /api/v1/trees/{id}/tags/{tag}',
  'delete /api/v1/uploads/{id}',
  'delete /api/v1/webhooks/{id}',
  'get /',
  'get /api/v1/audit',
  'get /api/v1/circuits',
  'get /api/v1/circuits/{id}',
  'get /api/v1/circuits/{id}/files/{file}',
  'get /api/v1/circuits/{id}/verification-key',
  'get /api/v1/circuits/{id}/verifier.sol',
  'get /api/v1/cluster',
  'get /api/v1/cluster/invitations',
  'get /api/v1/cluster/statistics',
  'get /api/v1/cluster/usage',
  'get /api/v1/cluster/workers',
  'get /api/v1/cluster/workers/{id}',
  'get /api/v1/events',
  'get /api/v1/identity',
  'get /api/v1/keys',
  'get /api/v1/owners',
  'get /api/v1/registrations/{id}',
  'get /api/v1/statistics',
  'get /api/v1/submissions',
  'get /api/v1/submissions/counts',
  'get /api/v1/task-ids/{prefix}',
  'get /api/v1/tasks',
  'get /api/v1/tasks/by-key',
  'get /api/v1/tasks/{id}',
  'get /api/v1/tasks/{id}/calldata',
  'get /api/v1/tasks/{id}/history',
  'get /api/v1/tasks/{id}/results',
  'get /api/v1/trees',
  'get /api/v1/trees/{id}',
  'get /api/v1/trees/{id}/entries',
  'get /api/v1/trees/{id}/leaves',
  'get /api/v1/trees/{id}/path',
  'get /api/v1/trees/{id}/versions',
  'get /api/v1/trees/{id}/versions/{version}',
  'get /api/v1/usage',
  'get /api/v1/webhooks',
  'get /api/v1/webhooks/{id}',
  'get /api/v1/webhooks/{id}/deliveries',
  'get /health',
  'get /livez',
  'get /metrics',
  'get /openapi.json',
  'get /ready',
  'patch /api/v1/circuits/{id}',
  'patch /api/v1/owners/{name}',
  'patch /api/v1/tasks/{id}',
  'patch /api/v1/trees/{id}',
  'patch /api/v1/trees/{id}/entries',
  'patch /api/v1/trees/{id}/leaves',
  'patch /api/v1/webhooks/{id}',
  'post /api/v1/circuits',
  'post /api/v1/circuits/{id}/keys',
  'post /api/v1/circuits/{id}/publish',
  'post /api/v1/circuits/{id}/resume',
  'post /api/v1/circuits/{id}/suspend',
  'post /api/v1/circuits/{id}/versions/{digest}/activate',
  'post /api/v1/circuits/{id}/versions/{digest}/preload',
  'post /api/v1/circuits/{id}/versions/{digest}/retire',
  'post /api/v1/cluster/invitations',
  'post /api/v1/cluster/workers/{id}/drain',
  'post /api/v1/cluster/workers/{id}/quarantine',
  'post /api/v1/cluster/workers/{id}/release',
  'post /api/v1/cluster/workers/{id}/revoke',
  'post /api/v1/keys',
  'post /api/v1/registration-checks',
  'post /api/v1/tasks/merkle',
  'post /api/v1/tasks/prove',
  'post /api/v1/tasks/transition',
  'post /api/v1/tasks/{id}/cancel',
  'post /api/v1/tasks/{id}/resubmit',
  'post /api/v1/trees',
  'post /api/v1/trees/{id}/leaves',
  'post /api/v1/trees/{id}/lookup',
  'post /api/v1/trees/{id}/preview',
  'post /api/v1/trees/{id}/rollback',
  'post /api/v1/trees/{id}/truncate',
  'post /api/v1/uploads',
  'post /api/v1/webhooks',
  'post /api/v1/webhooks/{id}/deliveries/{delivery}/retry',
  'post /api/v1/webhooks/{id}/test',
  'put /api/v1/trees/{id}/tags/{tag}',
  'put /api/v1/uploads/{id}/parts/{part}',
];

describe('the OpenAPI document', () => {
  let fixture: TestGateway;
  // biome-ignore lint/suspicious/noExplicitAny: the OpenAPI document is untyped JSON
  let document: any;
  /** The document as served. `document` has the targets in place of the references. */
  let served: typeof document;
  before(async () => {
    fixture = await testGateway();
    served = (await get(fixture.gateway.url, '/openapi.json')).json;
    document = await fetchInlined(fixture.gateway.url);
  });
  after(() => fixture.gateway.close());

  const operations = () =>
    Object.entries(document.paths).flatMap(([path, methods]) =>
      // biome-ignore lint/suspicious/noExplicitAny: the OpenAPI document is untyped JSON
      Object.entries(methods as Record<string, any>).map(([method, op]) => ({ name: `${method} ${path}`, path, op })),
    );

  test('/openapi.json has the structure of an OpenAPI 3.1 document', () => {
    const validate = new Ajv({ strict: false, allErrors: true }).compile(DOCUMENT);
    validate(document);
    assert.deepEqual(validate.errors, null);
  });

  test('every schema under "paths" in the OpenAPI document is valid JSON Schema 2020-12', () => {
    const ajv = new Ajv({
      strict: true,
      strictTypes: false,
      keywords: ['x-error-code', 'x-guard', 'discriminator'],
      formats: { uuid: true, 'date-time': true, binary: true, byte: true },
    });
    // Most responses have the same error schema, so each distinct schema is compiled once.
    const schemas = new Set<string>();
    const walk = (value: unknown): void => {
      if (typeof value !== 'object' || value === null) return;
      for (const [key, inner] of Object.entries(value)) {
        if (key === 'schema') schemas.add(JSON.stringify(inner));
        else walk(inner);
      }
    };
    walk(document.paths);
    for (const schema of schemas) ajv.compile(JSON.parse(schema));
    assert.ok(schemas.size > 30);
  });

  test('the OpenAPI document is below 345 KB, and defines each named schema once', async () => {
    const text = await (await fetch(`${fixture.gateway.url}/openapi.json`)).text();
    assert.ok(Buffer.byteLength(text) < 345_000, `${Buffer.byteLength(text)} bytes`);
    assert.doesNotMatch(JSON.stringify([served.paths, served.components]), /"title":/);
    assert.doesNotMatch(JSON.stringify(served.paths), /"properties":/);
    const body = (path: string) => served.paths[path].post.responses[202].content['application/json'].schema;
    for (const kind of ['merkle', 'prove', 'transition'])
      assert.deepEqual(body(`/api/v1/tasks/${kind}`), { $ref: '#/components/schemas/SubmitResponse' });
  });

  test('each value of a discriminator selects the one variant that allows it', () => {
    const { TaskOrBatch, BatchResult, LookupResult, Registration, TaskEvent, TransitionLink, TreeChange } =
      served.components.schemas;
    const [batch, task] = TaskOrBatch.anyOf;
    assert.equal(batch.$ref, '#/components/schemas/Batch');
    for (const union of [task, BatchResult, LookupResult, Registration, TaskEvent, TransitionLink, TreeChange]) {
      const { propertyName, mapping } = union.discriminator;
      const allowed = union.oneOf.flatMap(({ $ref }: { $ref: string }) => {
        const variant = served.components.schemas[$ref.replace('#/components/schemas/', '')];
        const { properties, required } = variant.allOf?.[1] ?? variant;
        assert.ok(required.includes(propertyName), $ref);
        return properties[propertyName].enum.map((value: string) => [value, $ref]);
      });
      assert.deepEqual(Object.entries(mapping), allowed);
    }
  });

  test('the OpenAPI document avoids what openapi-python-client cannot generate', () => {
    const { schemas } = served.components;
    // That generator names the class of an inline schema after its parent and its field.
    const names = new Set(Object.keys(schemas).map((name) => name.toLowerCase()));
    for (const [name, schema] of Object.entries<typeof document>(schemas)) {
      for (const [field, { type, enum: values }] of Object.entries<typeof document>(
        (schema.allOf?.[1] ?? schema).properties ?? {},
      )) {
        const derived = (name + field.replaceAll('_', '')).toLowerCase();
        if (type === 'object' || values) assert.ok(!names.has(derived), `${name}.${field} needs a title`);
      }
    }
    for (const { name, op } of operations()) {
      for (const [type, { schema }] of Object.entries<typeof document>(op.requestBody?.content ?? {}))
        assert.ok(type === 'application/json' || schema.format === 'binary', `${type} body of ${name}`);
    }
  });

  test('the OpenAPI document avoids what oapi-codegen cannot generate', () => {
    const typeLists: unknown[] = [];
    JSON.stringify(served, (key, value) => {
      if (key === 'type' && Array.isArray(value) && value.filter((type) => type !== 'null').length > 1)
        typeLists.push(value);
      return value;
    });
    assert.deepEqual(typeLists, []);
    // That generator has one namespace for all components, and for the types that it derives from each operation.
    const { schemas, parameters, responses } = served.components;
    const derived = operations().flatMap(({ op }) => [`${op.operationId}Response`, `${op.operationId}Params`]);
    const names = [...Object.keys(schemas), ...Object.keys(parameters), ...Object.keys(responses), ...derived];
    const goNames = names.map((name) => name.replace(/\W|_/g, '').toLowerCase());
    const duplicates = names.filter((_, i) => goNames.indexOf(goNames[i] as string) !== i);
    assert.deepEqual(duplicates, []);
  });

  test('the OpenAPI document lists every gateway route in ROUTES and no others, with unique operation IDs', () => {
    assert.deepEqual(
      operations()
        .map(({ name }) => name)
        .sort(),
      ROUTES,
    );
    assert.equal(new Set(operations().map(({ op }) => op.operationId)).size, ROUTES.length);
  });

  test('GET / lists every API route of the OpenAPI document', async () => {
    const routes: string[] = (await get(fixture.gateway.url, '/')).json.routes;
    const listed = routes.map((route) => route.toLowerCase().replace(/\?.*/, ''));
    const missing = operations().filter(({ name, path }) => path.startsWith('/api/') && !listed.includes(name));
    assert.deepEqual(
      missing.map(({ name }) => name),
      [],
    );
  });

  for (const code of ['schema_outdated', 'overloaded'] as const) {
    test(`the OpenAPI document lists ${code}, which /health and /ready can return`, () =>
      withGateway({}, async ({ gateway, store }) => {
        store.ping = () => Promise.reject(new ZkraftError(code, 'the database check failed'));
        for (const path of ['/health', '/ready']) {
          const { status, json } = await get(gateway.url, path);
          assert.deepEqual([status, json.code], [503, code]);
          const { schema } = document.paths[path].get.responses[503].content['application/json'];
          assert.ok(schema.properties.code.enum.includes(code), path);
        }
      }));
  }

  for (const code of ['encryption_key_missing', 'encryption_key_wrong', 'data_corrupt'] as const) {
    test(`the OpenAPI document lists ${code}, which the key check of /ready can return`, () =>
      withGateway({}, async ({ gateway, store }) => {
        store.checkEncryptionKey = () => Promise.reject(new ZkraftError(code, 'the key check failed'));
        const { status, json } = await get(gateway.url, '/ready');
        assert.deepEqual([status, json.code], [503, code]);
        const { schema } = document.paths['/ready'].get.responses[503].content['application/json'];
        assert.ok(schema.properties.code.enum.includes(code));
      }));
  }

  test('the OpenAPI document declares every path parameter', () => {
    for (const { name, path, op } of operations()) {
      const inPath = [...path.matchAll(/\{(\w+)\}/g)].map((match) => match[1]);
      // biome-ignore lint/suspicious/noExplicitAny: the OpenAPI document is untyped JSON
      const described = (op.parameters ?? []).filter((p: any) => p.in === 'path').map((p: any) => p.name);
      assert.deepEqual(described, inPath, name);
    }
  });

  test('the OpenAPI document lists each error code of an API route under the HTTP status that ERROR_TABLE gives for that code', () => {
    for (const { name, path, op } of operations()) {
      if (!path.startsWith('/api/')) continue;
      // biome-ignore lint/suspicious/noExplicitAny: the OpenAPI document is untyped JSON
      for (const [status, response] of Object.entries<any>(op.responses)) {
        if (Number(status) < 400) continue;
        const codes: string[] = response['x-error-codes'];
        assert.ok(codes.length > 0, `${status} of ${name}`);
        for (const code of codes) {
          assert.ok(isErrorCode(code), `${code} of ${name}`);
          assert.equal(ERROR_TABLE[code].http, Number(status), `${code} of ${name}`);
          assert.ok(response.description.includes(code));
        }
      }
      for (const status of ['400', '401', '429', '500', '503'])
        assert.ok(status in op.responses, `${status} of ${name}`);
    }
  });

  test('the submission schema documents the limits on leaves, depth and priority', () => {
    const { properties, additionalProperties } =
      document.paths['/api/v1/tasks/merkle'].post.requestBody.content['application/json'].schema;
    assert.equal(additionalProperties, false);
    assert.deepEqual([properties.leaves.minItems, properties.leaves.maxItems], [1, 1000]);
    assert.deepEqual([properties.depth.minimum, properties.depth.maximum], [1, 254]);
    assert.deepEqual([properties.priority.minimum, properties.priority.maximum], [0, 9]);
  });

  test('the OpenAPI document declares bearer authentication when API keys are enabled', async () => {
    const keyed = await testGateway({
      authentication: { mode: 'keys', keys: [{ name: 'a', sha256: sha256Hex('a') }] },
    });
    try {
      const { json } = await get(keyed.gateway.url, '/openapi.json');
      assert.deepEqual(json.security, [{ apiKey: [] }]);
      assert.equal(json.components.securitySchemes.apiKey.scheme, 'bearer');
      assert.deepEqual(json.paths['/health'].get.security, []);
    } finally {
      await keyed.gateway.close();
    }
  });
});
