/** Routes under /api/v1/circuits that describe circuits, serve their files and change the status of their versions. */
import { once } from 'node:events';
import { Readable } from 'node:stream';
import type { FastifyRequest } from 'fastify';
import * as schemas from '../../api/circuits.ts';
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody } from '../../api/common.ts';
import { Type } from '../../api/typebox.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { type ErrorCode, ZkraftError } from '../../common/index.ts';
import { encodeManifest } from '../../prover/internal.ts';
import type { AuditContext, CircuitVersion, NetworkArtifacts, PoolStore } from '../../store/index.ts';
import { actorOf, BUILT_IN_NOTE, checkMayChange } from '../caller.ts';
import { cursorAfter } from '../cursors.ts';
import { choosePool } from '../tasks/pools.ts';
import { type Circuits, requireArtifacts, untilCachesExpire } from './cache.ts';
import { setupHeaders } from './onchain-routes.ts';
import { describeCircuit } from './response.ts';

export interface CircuitRouteDependencies {
  readonly circuits: Circuits;
  readonly artifacts: NetworkArtifacts;
  readonly pools: PoolStore;
}

const tags = ['circuits'];
const errors = (...codes: ErrorCode[]) => apiErrorResponses('circuit_not_found', 'circuit_preparing', ...codes);

export function addCircuitRoutes(api: HttpServer, deps: CircuitRouteDependencies): void {
  addReadRoutes(api, deps);
  addDownloadRoutes(api, deps);
  addSettingsRoute(api, deps);
  addStatusRoutes(api, deps);
}

function addReadRoutes(api: HttpServer, deps: CircuitRouteDependencies): void {
  const store = deps.artifacts.circuits;
  api.get(
    '/circuits',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'listCircuits',
        summary: 'List the built-in circuits and your registered circuits',
        tags,
        querystring: schemas.listQuery,
        response: { 200: schemas.circuitsResponse, ...apiErrorResponses() },
      },
    },
    async (request) => {
      const limit = Number(request.query.limit);
      const found = await store.listDefaults(request.owner, request.query.cursor, limit + 1);
      const page = found.slice(0, limit);
      const versions = await store.listVersions(page);
      const pools = await deps.pools.ofOwner(request.owner);
      return successBody(request, {
        circuits: page.map((circuit) => describeCircuit(circuit, versions, pools)),
        next_cursor: cursorAfter(found, limit, ({ circuitId }) => circuitId),
      });
    },
  );

  api.get(
    '/circuits/:id',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getCircuit',
        summary: 'Get the metadata and versions of a circuit',
        tags,
        params: schemas.circuitParams,
        querystring: schemas.versionQuery,
        response: { 200: schemas.circuitResponse, ...errors() },
      },
    },
    (request) => circuitResponse(request, request.params.id, request.query.version, deps),
  );
}

function addDownloadRoutes(api: HttpServer, { circuits, artifacts }: CircuitRouteDependencies): void {
  api.get(
    '/circuits/:id/verification-key',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getVerificationKey',
        summary: 'Download the verification key of a circuit in snarkjs format',
        description:
          'Returns the published file unchanged. The SHA-256 digest of the file is used as the verification_key_id and as the ETag. ' +
          'The X-Trusted-Setup header states how the key was generated: single-party, ceremony or unknown. ' +
          'The X-Ptau-File header has the value of ptau_file, if there is one. ' +
          'With version, the key remains available after the version is retired or the circuit is removed.',
        tags,
        params: schemas.circuitParams,
        querystring: schemas.versionQuery,
        response: {
          200: { ...schemas.verificationKey, description: 'The verification key.' },
          304: Type.Null({ description: 'The ETag of the verification key matches the If-None-Match header.' }),
          ...errors(),
        },
      },
      // Bypass schema serialization: the response must match the published bytes exactly.
      serializerCompiler: () => (value) => JSON.stringify(value),
    },
    async (request, reply) => {
      const circuit = await circuits.get(request.owner, request.params.id, request.query.version);
      const { digest } = circuit.manifest.files.vkey;
      const isUnchanged = matchesEtag(request.headers['if-none-match'], digest);
      // Read the key before setting the cache headers, so that an error response is not cached.
      const bytes = isUnchanged ? undefined : await circuits.verificationKey(circuit);
      reply
        .header('etag', `"${digest}"`)
        // The default version can change at any time, so a cache must revalidate the response unless the request names
        // a version.
        .header('cache-control', request.query.version === undefined ? 'private, no-cache' : 'private, max-age=3600')
        .headers(setupHeaders(circuit));
      if (bytes === undefined) return reply.code(304).send(null);
      return reply.type('application/json; charset=utf-8').send(Buffer.from(bytes) as never);
    },
  );

  api.get(
    '/circuits/:id/files/:file',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getCircuitFile',
        summary: 'Download the proving key, witness calculator, constraint system or manifest of a circuit',
        description:
          'Streams a file of a version that is not retired. If an error occurs after the response has started, the gateway aborts the connection.',
        tags,
        params: schemas.fileParams,
        querystring: schemas.versionQuery,
        response: {
          200: schemas.fileResponse,
          ...errors('circuit_retired', 'artifact_not_found', 'storage_unavailable'),
        },
      },
    },
    async (request, reply) => {
      const { id, file: name } = request.params;
      const circuit = await circuits.get(request.owner, id, request.query.version);
      if (circuit.status === 'retired') {
        const message = `this version of ${id} is retired, so only its verification key is available`;
        throw new ZkraftError('circuit_retired', message, { field: 'version' });
      }
      if (name === 'manifest') {
        // The stored file may be damaged, and the key rotation that would repair it needs the manifest first.
        const manifest = Buffer.from(encodeManifest(circuit.manifest));
        return reply
          .type('application/octet-stream')
          .header('etag', `"${circuit.digest}"`)
          .send(manifest as never);
      }
      const file = circuit.manifest.files[name === 'wire_names' ? 'wireNames' : name];
      if (file === undefined) {
        throw new ZkraftError('artifact_not_found', `${id} was registered without its ${name} file`, { field: 'file' });
      }
      // Fastify reads the response stream even for a HEAD request, so use an empty stream in that case.
      const chunks =
        request.method === 'HEAD'
          ? []
          : request.admission.download(artifacts.blobs.read(file.digest, 0, request.owner));
      const stream = Readable.from(chunks, { objectMode: false });
      // Wait for the first chunk, so that a storage failure becomes an ordinary error response.
      if (request.method !== 'HEAD') await requireArtifacts(once(stream, 'readable'));
      reply.type('application/octet-stream').header('etag', `"${file.digest}"`).header('content-length', file.bytes);
      return reply.send(stream as never);
    },
  );
}

function addSettingsRoute(api: HttpServer, deps: CircuitRouteDependencies): void {
  api.patch(
    '/circuits/:id',
    {
      config: { scope: 'circuits', addsToLogs: true },
      schema: {
        operationId: 'setCircuit',
        summary: 'Choose the pool of your later tasks for a circuit',
        description:
          'Applies to all versions, and only to your own tasks, also for a built-in circuit. Existing tasks keep their pool.',
        tags,
        params: schemas.circuitParams,
        querystring: noQuery,
        body: schemas.settingsBody,
        response: {
          200: schemas.circuitResponse,
          ...errors(...BODY_ERRORS, 'pool_not_found', 'storage_quota_exceeded'),
        },
      },
    },
    async (request) => {
      const { owner, params, body } = request;
      const { circuitId } = await deps.circuits.get(owner, params.id, undefined, false);
      const pool = choosePool(await deps.pools.ofOwner(owner), [], body.pool ?? undefined);
      await deps.pools.setForCircuit(owner, circuitId, pool ?? null, actorOf(request));
      const response = await circuitResponse(request, circuitId, undefined, deps);
      request.admission.leaveSlot();
      await untilCachesExpire();
      return response;
    },
  );
}

function addStatusRoutes(api: HttpServer, deps: CircuitRouteDependencies): void {
  const { circuits } = deps;
  const store = deps.artifacts.circuits;
  /** Finds a version, checks that the caller may change it, and applies the change. */
  const change = async (
    request: FastifyRequest & { params: { id: string } },
    digest: string | undefined,
    apply: (version: CircuitVersion, by: AuditContext) => Promise<void>,
  ) => {
    const version = await circuits.get(request.owner, request.params.id, digest, false);
    checkMayChange(request, version);
    await apply(version, actorOf(request));
    const response = await circuitResponse(request, version.circuitId, version.digest, deps);
    request.admission.leaveSlot();
    await untilCachesExpire();
    return response;
  };

  api.post(
    '/circuits/:id/suspend',
    {
      config: { scope: 'circuits', isBodyOptional: true },
      schema: {
        operationId: 'suspendCircuit',
        summary: 'Suspend all existing versions of a circuit',
        description: `New tasks are rejected, and pending tasks wait until the circuit is resumed. The body is optional. ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.circuitParams,
        querystring: noQuery,
        body: schemas.suspendBody,
        response: { 200: schemas.circuitResponse, ...errors(...BODY_ERRORS) },
      },
      preValidation: async (request) => {
        request.body ??= {};
      },
    },
    (request) =>
      change(request, undefined, (circuit, by) => store.suspend(circuit, request.body.reason ?? 'on request', by)),
  );

  api.post(
    '/circuits/:id/resume',
    {
      config: { scope: 'circuits', addsToLogs: true },
      schema: {
        operationId: 'resumeCircuit',
        summary: 'Resume all suspended versions of a circuit',
        description: `To let the pending tasks of a removed circuit finish, pass any of its versions. ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.circuitParams,
        querystring: schemas.versionQuery,
        response: { 200: schemas.circuitResponse, ...errors('storage_quota_exceeded') },
      },
    },
    (request) => change(request, request.query.version, (circuit, by) => store.resume(circuit, by)),
  );

  api.post(
    '/circuits/:id/versions/:digest/activate',
    {
      config: { scope: 'circuits', addsToLogs: true, isBodyOptional: true },
      schema: {
        operationId: 'activateCircuitVersion',
        summary: 'Make a version the default for new tasks',
        description: `Every gateway applies the change before the response is sent. Existing tasks keep their version. Add a retired version again first. The body is optional. ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.versionParams,
        querystring: noQuery,
        body: schemas.activateBody,
        response: {
          200: schemas.circuitResponse,
          ...errors(...BODY_ERRORS, 'circuit_in_use', 'circuit_suspended', 'circuit_retired', 'storage_quota_exceeded'),
        },
      },
      preValidation: async (request) => {
        request.body ??= {};
      },
    },
    (request) =>
      change(request, request.params.digest, (version, by) =>
        store.activate(version, by, request.body.expected_default),
      ),
  );

  api.post(
    '/circuits/:id/versions/:digest/preload',
    {
      config: { scope: 'circuits', addsToLogs: true },
      schema: {
        operationId: 'preloadCircuitVersion',
        summary: 'Ask the workers that serve a circuit to load a version',
        description: `Activate the version when preload.workers_pending is 0, with the default version of this response as expected_default. ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.versionParams,
        querystring: noQuery,
        response: {
          200: schemas.circuitResponse,
          ...errors('circuit_suspended', 'circuit_retired', 'storage_quota_exceeded'),
        },
      },
    },
    (request) => change(request, request.params.digest, (version, by) => store.preload(version, by)),
  );

  api.post(
    '/circuits/:id/versions/:digest/retire',
    {
      config: { scope: 'circuits' },
      schema: {
        operationId: 'retireCircuitVersion',
        summary: 'Stop accepting tasks for a version that is not the default',
        description: `Accepted tasks still finish. The files are then removed, except for the verification key. ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.versionParams,
        querystring: noQuery,
        response: { 200: schemas.circuitResponse, ...errors('circuit_in_use') },
      },
    },
    (request) => change(request, request.params.digest, (version, by) => store.retire(version, by)),
  );

  api.delete(
    '/circuits/:id',
    {
      config: { scope: 'circuits' },
      schema: {
        operationId: 'removeCircuit',
        summary: 'Remove a registered circuit',
        description:
          'Retires all versions and cancels unfinished registrations. Accepted tasks still finish, unless the circuit is suspended. Verification keys remain available by version.',
        tags,
        params: schemas.circuitParams,
        querystring: noQuery,
        response: { 200: schemas.removeResponse, ...errors('circuit_in_use') },
      },
    },
    async (request) => {
      await change(request, undefined, (circuit, by) => {
        if (circuit.owner !== undefined) return store.remove(circuit, by);
        // If a built-in circuit could be removed, a later `zkraft setup --publish` would republish the original keys
        // and undo any key rotation.
        throw new ZkraftError('circuit_in_use', 'a built-in circuit cannot be removed', {
          remedy: 'suspend it instead',
        });
      });
      return successBody(request, { circuit_id: request.params.id });
    },
  );
}

export async function circuitResponse(
  request: FastifyRequest,
  circuitId: string,
  digest: string | undefined,
  { circuits, artifacts, pools }: CircuitRouteDependencies,
) {
  const version = await circuits.get(request.owner, circuitId, digest);
  const circuit = describeCircuit(
    version,
    await artifacts.circuits.listVersions([version]),
    await pools.ofOwner(request.owner),
  );
  return successBody(request, { circuit });
}

/**
 * Tests whether an If-None-Match header (`*` or a list of weak or strong tags) matches `digest`. See RFC 9110, 13.1.2.
 */
function matchesEtag(header: string | undefined, digest: string): boolean {
  if (header === undefined) return false;
  return header.split(',').some((tag) => ['*', `"${digest}"`, `W/"${digest}"`].includes(tag.trim()));
}
