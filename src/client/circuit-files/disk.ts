/** Circuit files on disk (Node.js only): reads them for uploads and writes them for exports, in bounded memory. */
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { open, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { pickSetupStatus, withExternalVerify, ZkraftError } from '../../common/core/index.ts';
import {
  declarationOf,
  isPackedKind,
  LARGE_TEXT_BYTES_MAX,
  readJsonFile,
  readTextFile,
  unpackFile,
} from '../../common/inputs/index.ts';
import {
  addsNothing,
  checkOutputs,
  diskFailure,
  hasDigest,
  hasJson,
  makeDirectory,
  passes,
  type Replaceable,
  writeOutputs,
} from '../../common/node/index.ts';
import type { Circuit } from '../api-types.ts';
import { cancelled } from '../transport/transport.ts';
import type { CallOptions, CircuitClient, CircuitFileName, NewCircuit } from '../types.ts';
import { exactJson } from '../values.ts';
import { digestWith, type FileAccess, type UploadSource, WEB_FILES } from './upload.ts';

const VKEY_BYTES_MAX = 8 * 1024 * 1024;

export const NODE_FILES: FileAccess = {
  async open(file, field, onProgress) {
    if (typeof file !== 'string') return await WEB_FILES.open(file, field);
    if (onProgress === undefined) return await openPath(file, field);
    const { path, close } = await unpackFile(file, isPackedKind(field) ? field : undefined, { onProgress });
    return { close, ...(await openPath(path, field)) };
  },
  digest: (source, onProgress) => digestWith(createHash('sha256'), source, onProgress),
};

async function openPath(path: string, field: string): Promise<UploadSource> {
  const name = `the ${field} file ${path}`;
  const fail = (cause: Error): never => {
    throw new ZkraftError('file_not_found', `${name} cannot be read: ${cause.message}`, { field, cause });
  };
  const original = await stat(path).catch(fail);
  if (!original.isFile()) throw new ZkraftError('file_invalid', `${name} is not a regular file`, { field });
  return {
    bytes: original.size,
    async read(start, end) {
      const file = await open(path).catch(fail);
      try {
        const { buffer, bytesRead } = await file.read(new Uint8Array(end - start), 0, end - start, start).catch(fail);
        const { size, mtimeMs } = await file.stat().catch(fail);
        if (bytesRead === buffer.length && size === original.size && mtimeMs === original.mtimeMs) return buffer;
        const message = `${name} changed during the upload`;
        const remedy = 'try again when the file is complete';
        throw new ZkraftError('file_invalid', message, { field, remedy });
      } finally {
        await file.close();
      }
    },
  };
}

export interface ExportRequest {
  readonly circuit_id: string;
  /** The version to export. Defaults to the circuit's default version. */
  readonly circuit_version?: string | undefined;
  /** The output directory. */
  readonly out: string;
  /** An input to write to `sample_input.json`. The network erases a registration's sample, which can be private. */
  readonly sample_input?: NewCircuit['sample_input'];
}

export interface ExportOptions extends CallOptions {
  readonly onProgress?: (progress: { readonly file: string; readonly fraction: number }) => void;
  /** @internal Makes `readExport` return the paths without reading the files. */
  readonly skipsDigests?: boolean;
}

type ExportedName = Exclude<CircuitFileName, 'manifest' | 'wire_names'>;

const EXPORTED_NAMES: readonly (readonly [ExportedName, string])[] = [
  ['r1cs', 'circuit.r1cs'],
  ['wasm', 'circuit.wasm'],
  ['zkey', 'circuit.zkey'],
  ['vkey', 'verification_key.json'],
];

const DESCRIPTION = 'circuit.json';
const SAMPLE = 'sample_input.json';
const VERIFIER = 'Verifier.sol';
/** The files that only some exports have. */
const OPTIONAL_FILES = ['circuit.r1cs', 'circuit.wasm', VERIFIER, SAMPLE];

/** The contents of `circuit.json`. */
interface ExportDescription
  extends Pick<Circuit, 'circuit_id' | 'circuit_version' | 'trusted_setup' | 'ptau_file' | 'files'>,
    Pick<NewCircuit, 'signal_declarations' | 'public_inputs' | 'timeout'> {
  /** The names of the files that the export wrote. */
  readonly exported: readonly string[];
}

/**
 * Writes one version's `circuit.r1cs` and `circuit.wasm` (if it has them), `circuit.zkey`, `verification_key.json`,
 * `Verifier.sol` and `circuit.json`, which has the version, setup status and signal names. Returns the names of the
 * written files. `warnings` says if the circuit has no usable verifier, and names other files in `out` that could be
 * mistaken for part of the export.
 *
 * After all downloads have succeeded, it replaces or removes the unchanged files of an earlier export of this circuit, if the network
 * still has that version and has not retired it. Rejects with `file_exists`, before it downloads the key, if it would change
 * any other file, and with `artifact_corrupt` if a download does not match its digest.
 */
export async function exportCircuit(
  client: CircuitClient,
  { circuit_id, circuit_version, out, sample_input }: ExportRequest,
  options: ExportOptions = {},
): Promise<{ circuit: Circuit; files: string[]; warnings: string[] }> {
  const circuit = await client.getCircuit(circuit_id, circuit_version, options);
  if (sample_input !== undefined && circuit.files.wasm === undefined) {
    const message = `this version of ${circuit_id} takes only witnesses`;
    const remedy = 'omit the sample input, and give --sample-wtns when you add the export';
    throw new ZkraftError('invalid_request', message, { field: 'sample_input', remedy });
  }
  const published = { ...circuit.files, vkey: { digest: circuit.verification_key_id, bytes: VKEY_BYTES_MAX } };

  async function* checkedChunks(name: ExportedName, file: string): AsyncGenerator<Uint8Array> {
    const { digest, bytes = 0 } = published[name] ?? {};
    const hash = createHash('sha256');
    let received = 0;
    for await (const chunk of client.circuitFile(circuit_id, name, circuit.circuit_version, options)) {
      hash.update(chunk);
      received += chunk.length;
      if (received > bytes) break;
      options.onProgress?.({ file, fraction: received / bytes });
      yield chunk;
    }
    if (hash.digest('hex') === digest) return;
    const message = `the download of ${file} does not match its digest ${digest}`;
    const remedy =
      'check any proxy in front of the gateway, then retry. If the error remains, the stored file is probably damaged';
    throw new ZkraftError('artifact_corrupt', message, { remedy });
  }

  const warnings: string[] = [];
  const texts: Record<string, string> = {};
  try {
    texts[VERIFIER] = await client.solidityVerifier(circuit_id, circuit.circuit_version, options);
  } catch (error) {
    if (!(error instanceof ZkraftError) || error.code !== 'verifier_unavailable') throw error;
    warnings.push(`${VERIFIER} was not written: ${error.message}`);
  }
  if (sample_input !== undefined) {
    texts[SAMPLE] = jsonText(exactJson(sample_input, 'sample_input'));
    warnings.push(`${SAMPLE} holds private inputs; share it only if their values are not secret`);
  }
  const downloads = EXPORTED_NAMES.filter(([name]) => published[name] !== undefined);
  const files = [...downloads.map(([, file]) => file), ...Object.keys(texts), DESCRIPTION];
  texts[DESCRIPTION] = jsonText(describeExport(circuit, files));

  const earlier = await earlierVersion(client, circuit_id, out, options);
  const versions = earlier === undefined ? [circuit] : [circuit, earlier];
  const replaceable: Record<string, Replaceable> = {
    ...versionFileTests(client, versions, options),
    // The sample may be the only copy, because the network keeps none.
    [SAMPLE]: hasJson((value) => jsonText(exactJson(value, SAMPLE)) === texts[SAMPLE]),
    [DESCRIPTION]: () => readDescription(out).then(Boolean, () => false),
  };
  await checkOutputs(out, Object.fromEntries(Object.entries(replaceable).filter(([file]) => files.includes(file))));

  const outputOf = (file: string) => ({
    path: join(out, file),
    isEarlier: replaceable[file],
    isPrivate: file === SAMPLE,
  });
  try {
    await makeDirectory(out);
    await writeOutputs(
      ...downloads.map(([name, file]) => ({ ...outputOf(file), content: checkedChunks(name, file) })),
      ...Object.entries(texts).map(([file, content]) => ({ ...outputOf(file), content })),
    );
    for (const file of [...OPTIONAL_FILES, 'circuit.sym']) {
      const path = join(out, file);
      const test = file === SAMPLE ? undefined : replaceable[file];
      if (files.includes(file) || !existsSync(path)) continue;
      if (earlier && test && (await passes(test, path))) await rm(path);
      else warnings.push(`${path} is not part of the export; remove it if it belongs to another version`);
    }
    if (earlier && earlier.circuit_version !== circuit.circuit_version) {
      const version = `version ${earlier.circuit_version.slice(0, 8)} of ${earlier.circuit_id}`;
      warnings.push(`the export replaced that of ${version}, which the network still has`);
    }
    return { circuit, files, warnings };
  } catch (error) {
    throw diskFailure(error, out, 'file_invalid');
  }
}

/** Returns the version of the circuit that an earlier export wrote to `directory`, if it can be exported again. */
async function earlierVersion(client: CircuitClient, circuitId: string, directory: string, options: CallOptions) {
  const described = await readDescription(directory).catch(() => undefined);
  if (!described?.circuit_version || described.circuit_id !== circuitId) return undefined;
  const version = await client.getCircuit(circuitId, described.circuit_version, options).catch(ifRefused);
  return version?.status === 'retired' ? undefined : version;
}

/** Returns undefined if the gateway has no such thing, and rethrows any other error. */
const ifRefused = (error: ZkraftError) =>
  ['circuit_not_found', 'invalid_request', 'verifier_unavailable'].includes(error.code)
    ? undefined
    : Promise.reject(error);

/** Returns, for each file that an export takes from the network, a test that accepts the file of any of `versions`. */
function versionFileTests(client: CircuitClient, versions: readonly Circuit[], options: CallOptions) {
  const hasFile = (name: 'r1cs' | 'wasm' | 'zkey') =>
    hasDigest(
      versions.map(({ files }) => files[name]?.digest),
      options.signal,
    );
  const downloadAll = <T>(download: (id: string, version: string, options: CallOptions) => Promise<T>) =>
    Promise.all(versions.map((one) => download(one.circuit_id, one.circuit_version, options).catch(ifRefused)));
  return {
    'circuit.r1cs': hasFile('r1cs'),
    'circuit.wasm': hasFile('wasm'),
    'circuit.zkey': hasFile('zkey'),
    'verification_key.json': hasJson(async (saved) =>
      (await downloadAll(client.verificationKey)).some((key) => addsNothing(saved, key)),
    ),
    [VERIFIER]: async (path: string) => {
      const sources = [false, true].map((allowSinglePartyKeys) =>
        downloadAll((id, version) => client.solidityVerifier(id, version, { ...options, allowSinglePartyKeys })),
      );
      // An export must be able to replace a verifier whose `verifyProof` is public.
      const saved = withExternalVerify(readTextFile(path, LARGE_TEXT_BYTES_MAX));
      return (await Promise.all(sources)).flat().some((source) => source && withExternalVerify(source) === saved);
    },
  };
}

const jsonText = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

function describeExport(circuit: Circuit, exported: readonly string[]): ExportDescription {
  const { circuit_id, circuit_version, files, timeout_ms: timeoutMs } = circuit;
  const timeout = timeoutMs === undefined ? undefined : `${timeoutMs}ms`;
  return {
    circuit_id,
    circuit_version,
    ...pickSetupStatus(circuit),
    ...signalNames(circuit),
    timeout,
    files,
    exported,
  };
}

/** Returns the fields of a registration that give the same names. Declarations cannot skip a signal without a name. */
function signalNames({
  signals,
  inputs = [],
  files,
}: Circuit): Pick<NewCircuit, 'signal_declarations' | 'public_inputs'> {
  // Each element of an array replaces the declaration that the previous element gave.
  const declarations = new Map<string, string>();
  const publicInputs = new Set<string>();
  for (const { name: element, bound } of signals) {
    const [name, declaration] = declarationOf(element);
    // If no output has a name, the placeholders public[0] and so on are declared as an array.
    if (name === 'public' && (bound || signals[0]?.name !== 'public[0]')) {
      return { signal_declarations: [...declarations.values()] };
    }
    declarations.set(name, declaration);
    if (bound) publicInputs.add(name);
  }
  for (const { name, length, dimensions = length === 1 ? [] : [length], public: isPublic } of inputs) {
    if (name === undefined) break;
    if (!isPublic) declarations.set(name, name + dimensions.map((size) => `[${size}]`).join(''));
  }
  return { signal_declarations: [...declarations.values()], ...(files.wasm && { public_inputs: [...publicInputs] }) };
}

const exportError = (code: 'file_not_found' | 'file_invalid', path: string, problem: string): ZkraftError =>
  new ZkraftError(code, `${path} ${problem}`, {
    field: 'from',
    remedy: 'write the directory with zkraft circuits export ID --out DIRECTORY',
  });

/** Reads a JSON file of an export. Errors never quote the contents, which may be private. */
function readExportedJson<T>(path: string): T {
  try {
    return readJsonFile(path) as T;
  } catch (error) {
    if (error instanceof SyntaxError) throw exportError('file_invalid', path, 'is not JSON');
    if (error instanceof RangeError) throw exportError('file_invalid', path, `cannot be read: ${error.message}`);
    throw exportError('file_not_found', path, `cannot be read (${(error as NodeJS.ErrnoException).code})`);
  }
}

async function readDescription(directory: string): Promise<ExportDescription> {
  const path = join(directory, DESCRIPTION);
  const description = readExportedJson<ExportDescription | null>(path);
  if (Array.isArray(description?.exported) && description.files?.zkey) return description;
  throw exportError('file_invalid', path, 'does not describe an export');
}

/**
 * Reads a directory that `exportCircuit` wrote. Returns the `fields` with which `addCircuit` registers it, including
 * `sample_input.json` if that file exists, and what the export says about its `circuit`, which is not verified. Rejects
 * with `file_not_found`, or with `file_invalid` if a file has changed since the export.
 *
 * @example
 * await client.addCircuit({ circuit_id: 'range', ...(await readExport('release')).fields });
 */
export async function readExport(
  directory: string,
  options: ExportOptions = {},
): Promise<{
  circuit: Pick<Circuit, 'circuit_id' | 'circuit_version' | 'trusted_setup' | 'ptau_file'>;
  fields: Omit<NewCircuit, 'circuit_id'>;
}> {
  const { signal, onProgress, skipsDigests } = options;
  const {
    files,
    signal_declarations,
    public_inputs,
    timeout,
    exported: _,
    ...circuit
  } = await readDescription(directory);
  const checkedPath = async (name: keyof typeof files): Promise<string> => {
    const file = `circuit.${name}`;
    const path = join(directory, file);
    if (skipsDigests) return path;
    const digest = await NODE_FILES.digest(await openPath(path, name), (fraction) => {
      if (signal?.aborted) throw cancelled(signal);
      onProgress?.({ file, fraction });
    });
    if (digest === files[name]?.digest) return path;
    throw exportError('file_invalid', path, 'has changed since the export');
  };
  const sample = join(directory, SAMPLE);
  const fields = {
    signal_declarations,
    public_inputs,
    timeout,
    sample_input: files.wasm && existsSync(sample) ? readExportedJson<NewCircuit['sample_input']>(sample) : undefined,
    wasm: files.wasm && (await checkedPath('wasm')),
    r1cs: files.r1cs && (await checkedPath('r1cs')),
    zkey: await checkedPath('zkey'),
  };
  return { circuit, fields };
}
