/** The SDK's methods for circuits: registration, versions, keys and files. */
import { isErrorCode, ZkraftError } from '../common/core.ts';
import { callOptions, cancelled, pathSegment, pause, type Transport, timeoutSignal, withQuery } from './transport.ts';
import type { CallOptions, Circuit, CircuitClient, CircuitFile, RegisterOptions, VerificationKey } from './types.ts';
import { beginUpload, type FileAccess, type UploadSource, upload } from './upload.ts';
import { exactJson, readCircuitResponse, readCircuits, readRegistration } from './wire.ts';

/** Interval at which the client reads the progress of a validation. */
const PROGRESS_MS = 1_000;
/** Maximum time that an aborted call spends on cancelling its registration. */
const CANCEL_MS = 10_000;

export function createCircuitClient(transport: Transport, access: FileAccess): CircuitClient {
  const pathOf = (circuitId: string, suffix = '', version?: string): string =>
    withQuery(`api/v1/circuits/${pathSegment(circuitId, 'circuitId')}${suffix}`, { version });
  const registrationPath = (id: string): string => `api/v1/registrations/${pathSegment(id, 'registrationId')}`;
  const send = async (method: 'GET' | 'POST' | 'DELETE', path: string, options: CallOptions = {}) =>
    (await transport.send({ method, path, ...callOptions(options) })).body;

  const change = async (path: string, options: CallOptions = {}, body?: object) =>
    readCircuitResponse((await transport.send({ method: 'POST', path, body, ...callOptions(options) })).body);
  const versionPath = (circuitId: string, version: string, action: string): string =>
    pathOf(circuitId, `/versions/${pathSegment(version, 'version')}/${action}`);

  /** Uploads the given files and returns their digests by name. */
  async function uploadAll(files: Readonly<Record<string, CircuitFile | undefined>>, options: RegisterOptions) {
    // Open all files first, so that a wrong path is reported before a long upload.
    const sources = new Map<string, UploadSource>();
    for (const [field, file] of Object.entries(files)) {
      if (file === undefined) continue;
      const source = await access.open(file, field);
      if (source.bytes === 0) throw new ZkraftError('file_invalid', `the ${field} file is empty`, { field });
      sources.set(field, source);
    }
    const digests: Record<string, string> = {};
    for (const [step, source] of sources) {
      const reporter = (phase: 'hashing' | 'uploading') => (fraction: number) => {
        if (options.signal?.aborted) throw cancelled(options.signal);
        options.onProgress?.({ phase, step, fraction });
      };
      digests[step] = await access.digest(source, reporter('hashing'));
      await upload(transport, source, digests[step], options, reporter('uploading'));
    }
    return digests;
  }

  /** Creates a registration and waits for its outcome. */
  async function register(circuitId: string, path: string, body: object, options: RegisterOptions): Promise<Circuit> {
    const { signal, onProgress } = options;
    if (signal?.aborted) throw cancelled(signal);
    // This request does not use the caller's signal: an aborted call needs the response to cancel the registration.
    const { registrationId } = readRegistration((await transport.send({ method: 'POST', path, body })).body);
    const polling = { signal, retriesMax: options.retriesMax ?? Number.POSITIVE_INFINITY };
    const pollPath = withQuery(registrationPath(registrationId), { wait: `${PROGRESS_MS}ms` });
    try {
      onProgress?.({ phase: 'validating', step: 'pending', fraction: 0, registrationId });
      for (;;) {
        const nextPollMs = performance.now() + PROGRESS_MS;
        const registration = readRegistration(await send('GET', pollPath, polling));
        const { status, stage, progress, circuitVersion, code = '', error = 'validation failed' } = registration;
        if (status === 'ready') return await client.getCircuit(circuitId, circuitVersion, options);
        if (status === 'failed') throw new ZkraftError(isErrorCode(code) ? code : 'internal', error);
        if (status === 'cancelled') throw new ZkraftError('cancelled', `registration ${registrationId} was cancelled`);
        onProgress?.({ phase: 'validating', step: stage ?? status, fraction: progress, registrationId });
        await pause(Math.max(0, nextPollMs - performance.now()), signal);
      }
    } catch (error) {
      if (!signal?.aborted) throw error;
      const isCancelled = await client.cancelRegistration(registrationId, { signal: timeoutSignal(CANCEL_MS) }).then(
        ({ status }) => status === 'cancelled',
        () => false,
      );
      const outcome = isCancelled ? 'was cancelled' : 'could not be cancelled and may take effect; check its status';
      throw new ZkraftError('cancelled', `registration ${registrationId} ${outcome}`, { cause: error });
    }
  }

  const client: CircuitClient = {
    async addCircuit({ circuitId, zkey, wasm, r1cs, ptau, publicInputs, sampleInput, stage, timeoutMs }, options = {}) {
      const body = {
        circuit_id: circuitId,
        public_inputs: publicInputs,
        sample_input: sampleInput === undefined ? undefined : exactJson(sampleInput, 'sampleInput'),
        stage,
        timeout: timeoutMs === undefined ? undefined : `${Math.ceil(timeoutMs)}ms`,
        files: await uploadAll({ wasm, r1cs, zkey, ptau }, options),
      };
      return await register(circuitId, 'api/v1/circuits', body, options);
    },
    async setCircuitKey({ circuitId, zkey, ptau, stage }, options = {}) {
      // Report an unknown circuit before a long upload.
      await client.getCircuit(circuitId, undefined, options);
      const body = { ...(await uploadAll({ zkey, ptau }, options)), stage };
      return await register(circuitId, pathOf(circuitId, '/keys'), body, options);
    },
    async discardUpload(file, options = {}) {
      const source = await access.open(file, 'file');
      const digest = await access.digest(source, () => {
        if (options.signal?.aborted) throw cancelled(options.signal);
      });
      const { path } = await beginUpload(transport, digest, source.bytes, options);
      await transport.delete(path, 'upload_not_found', options);
    },
    getRegistration: async (id, options) => readRegistration(await send('GET', registrationPath(id), options)),
    cancelRegistration: async (id, options) => readRegistration(await send('DELETE', registrationPath(id), options)),
    async circuits(options) {
      const circuits: Circuit[] = [];
      let cursor: string | undefined;
      do {
        const page = readCircuits(await send('GET', withQuery('api/v1/circuits', { cursor }), options));
        circuits.push(...page.circuits);
        cursor = page.nextCursor;
      } while (cursor !== undefined);
      return circuits;
    },
    getCircuit: async (id, version, options) =>
      readCircuitResponse(await send('GET', pathOf(id, '', version), options)),
    suspendCircuit: async (id, options) => await change(pathOf(id, '/suspend'), options, { reason: options?.reason }),
    resumeCircuit: async (id, options) => await change(pathOf(id, '/resume', options?.version), options),
    activateCircuitVersion: async (id, version, options) => await change(versionPath(id, version, 'activate'), options),
    retireCircuitVersion: async (id, version, options) => await change(versionPath(id, version, 'retire'), options),
    deleteCircuit: async (id, options = {}) => await transport.delete(pathOf(id), 'circuit_not_found', options),
    async verificationKey(id, version, options) {
      const body = await send('GET', pathOf(id, '/verification-key', version), options);
      if (body.protocol === 'groth16' && Array.isArray(body.IC)) return body as unknown as VerificationKey;
      throw new ZkraftError(
        'vkey_invalid',
        `the gateway's response for circuit ${id} is not a Groth16 verification key; check that the url option points to a zkraft gateway`,
      );
    },
    async solidityVerifier(id, version, options = {}) {
      const path = pathOf(id, '/verifier.sol', version);
      return (await transport.send({ method: 'GET', path, isText: true, ...callOptions(options) })).text;
    },
    async *circuitFile(id, name, version, options = {}) {
      yield* transport.download(pathOf(id, name === 'vkey' ? '/verification-key' : `/files/${name}`, version), options);
    },
  };
  return client;
}
