/** The SDK's methods for circuits: registration, versions, keys and files. */
import {
  AbortScope,
  checkFormat,
  FILE_HEAD_BYTES,
  isCircuitFileKind,
  isErrorCode,
  plural,
  readErrorData,
  type VerificationKey,
  ZkraftError,
} from '../../common/core/index.ts';
import { readDeclarations } from '../../common/inputs/core.ts';
import type {
  Circuit,
  CircuitPage,
  CircuitResponse,
  PlannedRegistration,
  Registration,
  RegistrationLimits,
} from '../api-types.ts';
import { beginUpload, type FileAccess, type UploadSource, upload } from '../circuit-files/upload.ts';
import {
  callOptions,
  cancelled,
  checkShape,
  pathSegment,
  pause,
  type Request,
  type Shape,
  sourceOf,
  type Transport,
  traceOptions,
  withQuery,
} from '../transport/transport.ts';
import type {
  ActivateOptions,
  CallOptions,
  CircuitClient,
  CircuitFile,
  RegisterOptions,
  RegisterProgress,
} from '../types.ts';
import { type CircuitInput, exactJson, witnessText } from '../values.ts';

/** Interval at which the client reads the progress of a validation or a preload. */
const PROGRESS_MS = 1_000;
/** Maximum time that an aborted call spends on cancelling its registration. */
const CANCEL_MS = 10_000;

/** Default limit on waiting for workers to load a version. A busy worker takes five times as long as an idle one. */
const PRELOAD_MS = 1_800_000;

/** Time limit of a publication, during which the gateway reads every file to check its digest. */
const PUBLISH_MS = 600_000;

/**
 * The client asks the gateway to check a registration after it has hashed the files. If a file is larger than this, it
 * also asks before hashing, so that the user does not wait for the digests only to be refused.
 */
const QUICK_HASH_BYTES = 8 * 2 ** 20;

const REGISTRATION: Shape<Registration> = { registration_id: 'string', status: 'string' };

const defaultOf = ({ versions }: Circuit): string | undefined =>
  versions.find((version) => version.is_default)?.circuit_version;

/** Throws if workers are loading another version. If two waits repeated their requests, neither would end. */
function requireNoRival({ circuit_id: circuitId, versions }: Circuit): void {
  const rival = versions.find(({ is_default: isDefault, preload }) => !isDefault && preload !== undefined);
  if (rival === undefined) return;
  const message = `the version of ${circuitId} was not activated, because version ${rival.circuit_version} was staged or requested meanwhile`;
  throw new ZkraftError('circuit_in_use', message, { remedy: 'repeat the activation of the version that you want' });
}

function preloadTimeout(circuitId: string, preload: Circuit['preload'], cause: unknown): ZkraftError {
  let problem = 'no leader had counted its workers yet';
  let remedy = 'allow more than a few seconds, and check the leader with zkraft status';
  if (preload) {
    problem = `${plural(preload.workers_pending, 'worker')} had not loaded it`;
    remedy = 'try again, which continues their loading';
  }
  if (preload?.workers_failed) {
    problem += `, of which ${preload.workers_failed} had failed to`;
    remedy = 'find the cause in their logs, or drain them, and try again';
  }
  const message = `the version of ${circuitId} was not activated, because at the timeout ${problem}`;
  return new ZkraftError('request_timeout', message, { cause, remedy });
}

export function createCircuitClient(transport: Transport, access: FileAccess): CircuitClient {
  const pathOf = (circuitId: string, suffix = '', version?: string): string =>
    withQuery(`api/v1/circuits/${pathSegment(circuitId, 'circuitId')}${suffix}`, { version });
  const registrationPath = (id: string): string => `api/v1/registrations/${pathSegment(id, 'registrationId')}`;
  const circuitOf = async (request: Request, options: CallOptions | undefined) =>
    (await transport.call<CircuitResponse>(request, options, { circuit: 'object' })).circuit;
  const change = (path: string, options: CallOptions | undefined, body?: object) =>
    circuitOf({ method: 'POST', path, body }, options);
  const versionPath = (circuitId: string, version: string, action: string): string =>
    pathOf(circuitId, `/versions/${pathSegment(version, 'version')}/${action}`);

  function checkSignal(options: CallOptions): void {
    const signal = transport.signalOf(options);
    if (signal?.aborted) throw cancelled(signal);
  }

  /** Uploads the given files and returns their digests by name. First checks the `registration` that will use them. */
  async function uploadAll(
    files: Readonly<Record<string, CircuitFile | undefined>>,
    options: RegisterOptions,
    registration?: Omit<PlannedRegistration, 'files'>,
  ) {
    const reporter = (phase: RegisterProgress['phase'], step: string) => (fraction: number) => {
      checkSignal(options);
      options.onProgress?.({ phase, step, fraction });
    };
    const sources = new Map<string, UploadSource>();
    try {
      // Open all files first, so that a wrong path or format is reported before a long upload.
      for (const [field, file] of Object.entries(files)) {
        if (file === undefined) continue;
        const source = await access.open(file, field, reporter('unpacking', field));
        sources.set(field, source);
        if (source.bytes === 0) throw new ZkraftError('file_invalid', `the ${field} file is empty`, { field });
        if (isCircuitFileKind(field)) checkFormat(field, await source.read(0, Math.min(source.bytes, FILE_HEAD_BYTES)));
      }
      const digests: Record<string, string> = {};
      const check = async (): Promise<void> => {
        const planned = [...sources].map(([name, { bytes }]) => [name, { bytes, digest: digests[name] }]);
        if (registration)
          await client.checkRegistration({ ...registration, files: Object.fromEntries(planned) }, options);
      };
      // Hashing a large file is slow, but only the digests show which files the network already has.
      if ([...sources.values()].some(({ bytes }) => bytes > QUICK_HASH_BYTES)) await check();
      for (const [step, source] of sources) digests[step] = await access.digest(source, reporter('hashing', step));
      await check();
      for (const [step, source] of sources) {
        await upload(transport, source, digests[step] as string, options, reporter('uploading', step));
      }
      return digests;
    } finally {
      for (const source of sources.values()) source.close?.();
    }
  }

  /**
   * Has the workers load a version, and waits for them. Returns the version's whole digest, and the default that it is to
   * replace. The wait ends early if the gateway will refuse the activation, because another version has become the default.
   */
  async function awaitWorkers(circuitId: string, version: string, options: ActivateOptions) {
    const deadline = new AbortScope(transport.signalOf(options), options.timeoutMs ?? PRELOAD_MS);
    const first = { ...options, signal: deadline.signal };
    const polling = { ...first, retriesMax: options.retriesMax ?? Number.POSITIVE_INFINITY };
    let circuit: Circuit | undefined;
    try {
      circuit = await client.preloadCircuitVersion(circuitId, version, first);
      const digest = circuit.circuit_version;
      const expectedDefault = options.expected_default ?? defaultOf(circuit);
      for (;;) {
        const current = defaultOf(circuit);
        const isOvertaken = current !== digest && !current?.startsWith(expectedDefault ?? '');
        if (isOvertaken) return { digest, expectedDefault };
        const preload: Circuit['preload'] = circuit.preload;
        if (preload) options.onProgress?.({ ...preload, workers_loaded: circuit.workers_loaded ?? 0 });
        if (preload?.workers_pending === 0) return { digest, expectedDefault };
        if (preload === undefined) requireNoRival(circuit);
        await pause(PROGRESS_MS, deadline.signal);
        // A request ends after an hour. If the version was suspended or retired instead, a new request says so.
        circuit = await client[preload === undefined ? 'preloadCircuitVersion' : 'getCircuit'](
          circuitId,
          digest,
          polling,
        );
      }
    } catch (cause) {
      if (deadline.isTimedOut) throw preloadTimeout(circuitId, circuit?.preload, cause);
      if (!deadline.signal.aborted) throw cause;
      throw new ZkraftError('cancelled', `stopped waiting, so the version of ${circuitId} was not activated`, {
        cause,
      });
    } finally {
      deadline.release();
    }
  }

  /** Creates a registration and waits for its outcome. */
  async function register(circuitId: string, path: string, body: object, options: RegisterOptions): Promise<Circuit> {
    const { signal = transport.signalOf(options), onProgress } = options;
    checkSignal(options);
    // This request does not use the caller's signal: an aborted call needs the response to cancel the registration.
    const trace = traceOptions(options);
    const unabortable = { ...trace, signal: new AbortController().signal };
    const created = await transport.call<Registration>({ method: 'POST', path, body }, unabortable, REGISTRATION);
    const registrationId = created.registration_id;
    const polling = { ...trace, signal, retriesMax: options.retriesMax ?? Number.POSITIVE_INFINITY };
    const pollPath = withQuery(registrationPath(registrationId), { wait: `${PROGRESS_MS}ms` });
    try {
      onProgress?.({ phase: 'validating', step: 'pending', fraction: 0, registrationId });
      for (;;) {
        const nextPollMs = performance.now() + PROGRESS_MS;
        const registration = await transport.get<Registration>(pollPath, polling, REGISTRATION);
        const { status, stage, progress, circuit_version, code, error } = registration;
        if (status === 'ready') return await client.getCircuit(circuitId, circuit_version, options);
        if (status === 'failed') throw new ZkraftError(isErrorCode(code) ? code : 'internal', error);
        if (status === 'cancelled') throw new ZkraftError('cancelled', `registration ${registrationId} was cancelled`);
        onProgress?.({ phase: 'validating', step: stage, fraction: progress, registrationId });
        await pause(Math.max(0, nextPollMs - performance.now()), signal);
      }
    } catch (error) {
      if (!signal?.aborted) throw error;
      const isCancelled = await client
        .cancelRegistration(registrationId, { ...trace, signal: AbortSignal.timeout(CANCEL_MS) })
        .then(
          ({ status }) => status === 'cancelled',
          () => false,
        );
      const outcome = isCancelled ? 'was cancelled' : 'could not be cancelled and may take effect; check its status';
      throw new ZkraftError('cancelled', `registration ${registrationId} ${outcome}`, { cause: error });
    }
  }

  const client: CircuitClient = {
    async addCircuit({ zkey, wasm, r1cs, ptau, sym, ...fields }, options = {}) {
      const body = {
        ...fields,
        ...(sym !== undefined && {
          signal_declarations: await readDeclarations(
            await access.open(sym, 'sym'),
            () => checkSignal(options),
            wasm === undefined,
          ),
        }),
        sample_input:
          fields.sample_input === undefined
            ? undefined
            : (exactJson(fields.sample_input, 'sample_input') as CircuitInput),
        sample_witness: witnessText(fields.sample_witness, 'sample_witness'),
      };
      const files = await uploadAll({ wasm, r1cs, zkey, ptau }, options, body);
      return await register(fields.circuit_id, 'api/v1/circuits', { ...body, files }, options);
    },
    async setCircuitKey({ circuit_id, zkey, ptau, stage }, options = {}) {
      // Report an unknown circuit before a packed key is unpacked.
      await client.getCircuit(circuit_id, undefined, options);
      const body = { ...(await uploadAll({ zkey, ptau }, options, { circuit_id, stage, replaces_key: true })), stage };
      return await register(circuit_id, pathOf(circuit_id, '/keys'), body, options);
    },
    async checkRegistration(planned, options = {}) {
      // The transport would retry after disk_full (507), but a disk that is too small stays so.
      const request = { method: 'POST', path: 'api/v1/registration-checks', body: planned, accept: [507] } as const;
      const response = await transport.send({ ...request, ...callOptions(options) });
      const { status, body } = response;
      if (status === 507)
        throw new ZkraftError('disk_full', String(body.error), { quotes: readErrorData(body), ...sourceOf(response) });
      return checkShape<RegistrationLimits>(body, { witness_wires_max: 'number' });
    },
    async publishCircuit({ circuit_id, manifest, files }, options = {}) {
      const digests = await uploadAll({ ...files, manifest }, options);
      const body = { manifest: digests.manifest };
      return await circuitOf(
        { method: 'POST', path: pathOf(circuit_id, '/publish'), body, timeoutMs: PUBLISH_MS },
        options,
      );
    },
    async discardUpload(file, options = {}) {
      const source = await access.open(file, 'file', () => checkSignal(options));
      const digest = await access.digest(source, () => checkSignal(options)).finally(source.close);
      const { path } = await beginUpload(transport, digest, source.bytes, options);
      await transport.delete(path, 'upload_not_found', options);
    },
    getRegistration: async (id, options) => await transport.get(registrationPath(id), options, REGISTRATION),
    cancelRegistration: async (id, options) =>
      await transport.call({ method: 'DELETE', path: registrationPath(id) }, options, REGISTRATION),
    async circuits(options) {
      const circuits: Circuit[] = [];
      let cursor: string | undefined;
      do {
        const path = withQuery('api/v1/circuits', { cursor });
        const page: CircuitPage = await transport.get(path, options, { circuits: 'array' });
        circuits.push(...page.circuits);
        cursor = page.next_cursor;
      } while (cursor !== undefined);
      return circuits;
    },
    getCircuit: async (id, version, options) =>
      await circuitOf({ method: 'GET', path: pathOf(id, '', version) }, options),
    setCircuit: async (id, body, options) => await circuitOf({ method: 'PATCH', path: pathOf(id, ''), body }, options),
    suspendCircuit: async (id, options) => await change(pathOf(id, '/suspend'), options, { reason: options?.reason }),
    resumeCircuit: async (id, options) => await change(pathOf(id, '/resume', options?.version), options),
    async activateCircuitVersion(id, version, options = {}) {
      const { digest, expectedDefault } = options.wait
        ? await awaitWorkers(id, version, options)
        : { digest: version, expectedDefault: options.expected_default };
      return await change(versionPath(id, digest, 'activate'), options, { expected_default: expectedDefault });
    },
    preloadCircuitVersion: async (id, version, options) => await change(versionPath(id, version, 'preload'), options),
    retireCircuitVersion: async (id, version, options) => await change(versionPath(id, version, 'retire'), options),
    deleteCircuit: async (id, options = {}) => await transport.delete(pathOf(id), 'circuit_not_found', options),
    async verificationKey(id, version, options) {
      const key = await transport.get<VerificationKey>(pathOf(id, '/verification-key', version), options, {});
      if (key.protocol === 'groth16' && Array.isArray(key.IC)) return key;
      throw new ZkraftError(
        'vkey_invalid',
        `the gateway's response for circuit ${id} is not a Groth16 verification key`,
        { remedy: 'check that the url option points to a zkraft gateway' },
      );
    },
    async solidityVerifier(id, version, options = {}) {
      const query = { version, allow_single_party_keys: options.allowSinglePartyKeys || undefined };
      const path = withQuery(pathOf(id, '/verifier.sol'), query);
      return (await transport.send({ method: 'GET', path, isText: true, ...callOptions(options) })).text;
    },
    async *circuitFile(id, name, version, options = {}) {
      yield* transport.download(pathOf(id, name === 'vkey' ? '/verification-key' : `/files/${name}`, version), options);
    },
  };
  return client;
}
