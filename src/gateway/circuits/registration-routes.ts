/** Routes that register a circuit or a replacement key, that check such a request in advance, and that report and cancel the resulting validation. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { FastifyReply, FastifyRequest } from 'fastify';
import * as schemas from '../../api/circuits.ts';
import { apiErrorResponses, BODY_ERRORS, noQuery, successBody } from '../../api/common.ts';
import type { Static } from '../../api/typebox.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { BLOB_BYTES_MAX, type ErrorCode, formatBytes, parseDurationMs, ZkraftError } from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import { reservingFamily } from '../../prover/internal.ts';
import type {
  CircuitVersion,
  MonitoringStore,
  NewRegistration,
  Registration,
  UploadStore,
  ValidationCapacity,
} from '../../store/index.ts';
import { actorOf, BUILT_IN_NOTE, checkMayChange } from '../caller.ts';
import { liveOf } from '../diagnosis.ts';
import type { CircuitLimits } from '../options.ts';
import { type LongPollDependencies, longPoll } from '../tasks/long-polls.ts';
import { INPUT_JSON_LIMITS, inputValuesMax, readWitness } from '../tasks/prove-request.ts';
import { untilCachesExpire } from './cache.ts';
import type { CircuitRouteDependencies } from './routes.ts';
import { type Validators, validationDiskBytes, validationDiskFull } from './validators.ts';

export interface RegistrationRouteDependencies
  extends CircuitRouteDependencies,
    LongPollDependencies,
    Pick<Settings, 'server.storage_bytes_max' | 'server.body_limit_bytes'> {
  readonly monitoring: MonitoringStore;
  readonly uploads: UploadStore;
  readonly validators: Pick<Validators, 'wake' | 'capacity'>;
  readonly circuitLimits: CircuitLimits;
  readonly longPollMaxMs: number;
}

type Wanted = Omit<NewRegistration, 'by'>;

const tags = ['circuits'];
const TIMEOUT_MS_MIN = 1_000;
/** Interval between the database reads of a long poll. The interval starts at `min` and doubles up to `max`. */
const POLL_MS = { min: 100, max: 2_000 };

const REGISTER_ERRORS: readonly ErrorCode[] = [
  ...BODY_ERRORS,
  'upload_not_found',
  'upload_incomplete',
  'circuit_limit_exceeded',
  'circuit_suspended',
  'storage_quota_exceeded',
  'encryption_key_missing',
  'encryption_key_wrong',
];
const REGISTER_STEPS =
  'Upload the files first (POST /api/v1/uploads), then follow the validation at /api/v1/registrations/{id}. Repeating ' +
  'the request returns the unfinished registration, or a ready one if an unretired version has passed the same validation. ' +
  'An existing version, or a staged or replaced key, does not become the default.';

export function addRegistrationRoutes(api: HttpServer, deps: RegistrationRouteDependencies): void {
  const { circuits, uploads } = deps;
  const { registrations } = deps.artifacts;

  const describe = async (request: FastifyRequest, registration: Registration | undefined) => {
    if (registration === undefined) {
      const message = 'registration not found';
      const remedy = 'use the registration_id returned by one of your requests in the last day';
      throw new ZkraftError('registration_not_found', message, { field: 'id', remedy });
    }
    const { id, circuitId, status, stage, progress, error, digest } = registration;
    if (status === 'ready') {
      // A client that sees `ready` expects its next task to use the new version.
      request.admission.leaveSlot();
      await untilCachesExpire();
    }
    return successBody(request, {
      registration_id: id,
      circuit_id: circuitId,
      status,
      stage,
      progress,
      circuit_version: digest,
      error: error?.message,
      code: error?.code,
    });
  };

  const newCircuit = (request: FastifyRequest, body: Static<typeof schemas.addBody>): Wanted => {
    const { circuit_id: circuitId, files, public_inputs: names, stage, timeout } = body;
    const { signal_declarations: declarations, sample_input: input, sample_witness: witness } = body;
    const family = reservingFamily(circuitId);
    if (family !== undefined) {
      throw invalid(
        'circuit_id',
        `is reserved for the built-in ${family} circuits`,
        'choose an ID with another prefix',
      );
    }
    if (files.ptau !== undefined && files.r1cs === undefined) {
      throw invalid(
        'files.ptau',
        'can verify the key only together with files.r1cs',
        'add the r1cs file, or omit ptau',
      );
    }
    if (files.wasm === undefined && (input ?? names) !== undefined) {
      const [field, alternative] = input
        ? ['sample_input', 'give --sample-wtns (sample_witness) instead']
        : ['public_inputs', 'omit it, because a witness binds all public signals'];
      throw invalid(field, 'needs the witness calculator', `add --wasm (files.wasm), or ${alternative}`);
    }
    if (witness !== undefined) {
      if (files.wasm !== undefined) {
        throw invalid(
          'sample_witness',
          'cannot measure the witness calculator',
          'give --sample-input (sample_input) instead',
        );
      }
      readWitness(witness, 'sample_witness');
    }
    const sample = input ?? witness;
    return {
      request: {
        circuit: { owner: request.owner, circuitId },
        files,
        ...(names && { publicInputNames: names }),
        ...(declarations && { declarations }),
        isStaged: stage ?? false,
        ...(timeout !== undefined && { timeoutMs: parseTimeout(timeout, deps.circuitLimits.proofTimeoutMsMax) }),
      },
      ...(sample && { sampleInput: JSON.stringify(sample) }),
      identity: JSON.stringify(['add', files.zkey, files.ptau, files.wasm, files.r1cs, names, declarations]),
    };
  };

  const newKey = (request: FastifyRequest, base: CircuitVersion, body: Static<typeof schemas.keyBody>): Wanted => {
    checkMayChange(request, base);
    const { owner, circuitId, manifest, timeoutMs } = base;
    const { wasm, r1cs } = manifest.files;
    if (r1cs === undefined) {
      const message = `${circuitId} was registered without an r1cs file, so a new key cannot be verified`;
      const wasmFlag = wasm ? ' --wasm FILE' : '';
      const remedy = `register the new key with zkraft circuits add ${circuitId} --zkey FILE${wasmFlag}`;
      throw new ZkraftError('invalid_request', message, { field: 'id', remedy });
    }
    const signals = [manifest.publicSignals, manifest.publicInputs, manifest.privateInputs];
    const { zkey, ptau, stage = false } = body;
    return {
      request: {
        circuit: { ...(owner !== undefined && { owner }), circuitId },
        files: { zkey, ptau },
        baseDigest: base.digest,
        isStaged: stage,
        ...(timeoutMs !== undefined && { timeoutMs }),
      },
      // The identity omits `baseDigest`, so that a request repeated after the key rotation still matches. The base of
      // that repeated request is the new version.
      identity: JSON.stringify(['key', zkey, ptau, wasm?.digest, r1cs.digest, signals]),
    };
  };

  const register = async (reply: FastifyReply, fieldPrefix: string, wanted: Wanted) => {
    const { request } = reply;
    // No file is valid in two roles, and the validator's error would not show the mistake.
    const files = Object.entries(wanted.request.files);
    for (const [name, digest] of files) {
      const [other] = files.find(([otherName, otherDigest]) => otherName !== name && otherDigest === digest) ?? [];
      if (other === undefined) continue;
      throw invalid(fieldPrefix + name, `is the same file as ${fieldPrefix}${other}`, 'pass a different file for each');
    }
    const registration = await registrations.submit(
      { ...wanted, by: actorOf(request) },
      deps.circuitLimits,
      async () => {
        for (const [name, digest] of files) {
          await uploads.requireComplete(request.owner, digest, fieldPrefix + name);
        }
      },
    );
    deps.validators.wake();
    reply.code(202).header('location', `/api/v1/registrations/${registration.id}`);
    return describe(request, registration);
  };

  api.post(
    '/circuits',
    {
      config: { scope: 'circuits', addsToLogs: true, jsonLimits: INPUT_JSON_LIMITS },
      schema: {
        operationId: 'addCircuit',
        summary: 'Register a circom circuit, or a new version of one',
        description: REGISTER_STEPS,
        tags,
        querystring: noQuery,
        body: schemas.addBody,
        response: { 202: schemas.registrationResponse, ...apiErrorResponses(...REGISTER_ERRORS, 'wtns_invalid') },
      },
    },
    async (request, reply) => {
      return register(reply, 'files.', newCircuit(request, request.body));
    },
  );

  api.post(
    '/circuits/:id/keys',
    {
      config: { scope: 'circuits', addsToLogs: true },
      schema: {
        operationId: 'setCircuitKey',
        summary: 'Add a version of a circuit with another proving key',
        description:
          "The key is verified against the default version's r1cs file and the powers-of-tau file. Earlier versions accept " +
          `tasks until they are retired. ${REGISTER_STEPS} ${BUILT_IN_NOTE}`,
        tags,
        params: schemas.circuitParams,
        querystring: noQuery,
        body: schemas.keyBody,
        response: { 202: schemas.registrationResponse, ...apiErrorResponses(...REGISTER_ERRORS, 'circuit_not_found') },
      },
    },
    async (request, reply) => {
      const base = await circuits.get(request.owner, request.params.id);
      return register(reply, '', newKey(request, base, request.body));
    },
  );

  api.post(
    '/registration-checks',
    {
      config: { scope: 'circuits', jsonLimits: INPUT_JSON_LIMITS },
      schema: {
        operationId: 'checkRegistration',
        summary: 'Check a registration before its files are uploaded',
        description:
          'Fails as the uploads, the registration or its validation would fail, as far as the request and the sizes of the files ' +
          'can tell. A file without a digest needs no storage if you have a file of the same size. Changes and reserves ' +
          `nothing. ${BUILT_IN_NOTE}`,
        tags,
        querystring: noQuery,
        body: schemas.checkBody,
        response: {
          200: schemas.checkResponse,
          ...apiErrorResponses(
            ...REGISTER_ERRORS.filter((code) => !code.startsWith('upload_')),
            'wtns_invalid',
            'circuit_not_found',
            'artifact_too_large',
            'disk_full',
            'validation_failed',
          ),
        },
      },
    },
    async (request) => {
      const { owner, body } = request;
      const planned = Object.entries(body.files);
      for (const [name, { bytes }] of planned) {
        if (bytes <= BLOB_BYTES_MAX) continue;
        const message = `the ${name} file has ${formatBytes(bytes)}, and the limit for one file is ${formatBytes(BLOB_BYTES_MAX)}`;
        const remedy =
          name === 'ptau' ? 'use a file of the lowest power that fits the circuit' : 'use a smaller circuit';
        throw new ZkraftError('artifact_too_large', message, { field: `files.${name}`, remedy });
      }
      // An unknown digest is empty, so that the request equals no earlier one.
      const files = { zkey: '', ...Object.fromEntries(planned.map(([name, { digest = '' }]) => [name, digest])) };
      const base = body.replaces_key ? await circuits.get(owner, body.circuit_id) : undefined;
      const wanted = base
        ? newKey(request, base, { ptau: '', ...files, stage: body.stage ?? false })
        : newCircuit(request, { ...body, files });
      const sizes = Object.values(body.files);
      const bytesMax = deps['server.storage_bytes_max'];
      const [own] = await Promise.all([
        deps.validators.capacity(),
        registrations.check({ ...wanted, by: actorOf(request) }, deps.circuitLimits, sizes, bytesMax),
      ]);

      const { services, workerBytes } = await deps.monitoring.capacityFor(owner);
      const reported = liveOf(services).map(({ validation }) => validation);
      const capacities = [own, ...reported].filter((capacity) => capacity !== undefined);
      return successBody(request, {
        validation_memory_bytes_max: validationMemoryBytes(capacities, validationDiskBytes(sizes, base?.manifest)),
        witness_wires_max: inputValuesMax(deps),
        worker_memory_bytes: workerBytes ?? undefined,
      });
    },
  );

  const response = { 200: schemas.registrationResponse, ...apiErrorResponses('registration_not_found') };

  api.get(
    '/registrations/:id',
    {
      config: { scope: 'circuits' },
      schema: {
        operationId: 'getRegistration',
        summary: 'Get the progress or result of a circuit registration',
        description: 'A finished registration is kept for one day.',
        tags,
        params: schemas.registrationParams,
        querystring: schemas.registrationQuery,
        response,
      },
    },
    async (request) => {
      const waitMs = Math.min(parseDurationMs(request.query.wait ?? '0s', 'wait'), deps.longPollMaxMs);
      const read = () => registrations.find(request.owner, request.params.id);
      const current = await read();
      if (waitMs === 0 || isFinished(current)) return describe(request, current);
      const wait = async (signal: AbortSignal) => {
        const endMs = performance.now() + waitMs;
        for (let pollMs = POLL_MS.min; ; pollMs = Math.min(2 * pollMs, POLL_MS.max)) {
          const remainingMs = Math.max(0, endMs - performance.now());
          await sleep(Math.min(pollMs, remainingMs), undefined, { signal });
          const latest = await read();
          if (isFinished(latest) || remainingMs <= pollMs) return latest;
        }
      };
      return describe(request, await longPoll(request, deps, current, wait, isFinished));
    },
  );

  api.delete(
    '/registrations/:id',
    {
      config: { scope: 'circuits' },
      schema: {
        operationId: 'cancelRegistration',
        summary: 'Cancel a circuit registration',
        description: 'A registration that has already finished is returned unchanged.',
        tags,
        params: schemas.registrationParams,
        querystring: noQuery,
        response,
      },
    },
    async (request) => describe(request, await registrations.cancel(request.params.id, actorOf(request))),
  );
}

/** Returns the largest memory limit among the gateways that validate and have `neededBytes` of disk. Throws if there is none. */
function validationMemoryBytes(gateways: readonly ValidationCapacity[], neededBytes: number): number {
  const validating = gateways.filter(({ memoryBytes }) => memoryBytes > 0);
  if (validating.length === 0) {
    const message = 'no gateway validates circuits, because circuits.validation_memory_bytes_max is 0 on all of them';
    throw new ZkraftError('validation_failed', message, { remedy: 'ask the operator to raise it on one gateway' });
  }
  const suitable = validating.filter(({ diskBytes = neededBytes }) => diskBytes >= neededBytes);
  if (suitable.length > 0) return Math.max(...suitable.map(({ memoryBytes }) => memoryBytes));
  throw validationDiskFull(neededBytes, Math.max(...validating.map(({ diskBytes = 0 }) => diskBytes)));
}

const isFinished = (registration: Registration | undefined): boolean =>
  registration?.status !== 'pending' && registration?.status !== 'validating';

function parseTimeout(text: string, maxMs: number): number {
  const timeoutMs = parseDurationMs(text, 'timeout');
  if (timeoutMs >= TIMEOUT_MS_MIN && timeoutMs <= maxMs) return timeoutMs;
  throw invalid('timeout', `is ${text}; it must be from 1s to ${maxMs / 1_000}s`);
}

const invalid = (field: string, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('invalid_request', `${field} ${problem}`, { field, remedy });
