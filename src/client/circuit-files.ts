/** Circuit files on disk (Node.js only): reads them for uploads and writes them for exports, in bounded memory. */
import { createHash } from 'node:crypto';
import { mkdtemp, open, rename, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { diskFailure, makeDirectory, ZkraftError } from '../common/index.ts';
import type { Circuit } from './api-types.ts';
import type { CallOptions, CircuitClient, CircuitFileName } from './types.ts';
import { digestWith, type FileAccess, type UploadSource, WEB_FILES } from './upload.ts';

const VKEY_BYTES_MAX = 8 * 1024 * 1024;

export const NODE_FILES: FileAccess = {
  open: (file, field) => (typeof file === 'string' ? openPath(file, field) : WEB_FILES.open(file, field)),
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
        const message = `${name} changed during the upload; try again when the file is complete`;
        throw new ZkraftError('file_invalid', message, { field });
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
}

export interface ExportOptions extends CallOptions {
  readonly onProgress?: (progress: { readonly file: string; readonly fraction: number }) => void;
}

type ExportedName = Exclude<CircuitFileName, 'manifest' | 'wire_names'>;

const EXPORTED_NAMES: readonly (readonly [ExportedName, string])[] = [
  ['r1cs', 'circuit.r1cs'],
  ['wasm', 'circuit.wasm'],
  ['zkey', 'circuit.zkey'],
  ['vkey', 'verification_key.json'],
];

/**
 * Writes one version's `circuit.r1cs` (if the network has it), `circuit.wasm`, `circuit.zkey`, `verification_key.json`
 * and `Verifier.sol`, and returns the names of the written files. Existing files are replaced only after all downloads
 * have succeeded. Rejects with `artifact_corrupt` if a download does not match its digest. If the circuit has no
 * usable verifier, the function omits `Verifier.sol` and returns the reason in `warning`.
 */
export async function exportCircuit(
  client: CircuitClient,
  { circuit_id, circuit_version, out }: ExportRequest,
  options: ExportOptions = {},
): Promise<{ circuit: Circuit; files: string[]; warning?: string }> {
  const circuit = await client.getCircuit(circuit_id, circuit_version, options);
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
    const message = `the download of ${file} does not match its digest ${digest}; check any proxy in front of the gateway, then retry`;
    throw new ZkraftError('artifact_corrupt', message);
  }

  let staging: string | undefined;
  try {
    await makeDirectory(out);
    staging = await mkdtemp(join(out, '.export-'));
    const downloads = EXPORTED_NAMES.filter(([name]) => published[name] !== undefined);
    for (const [name, file] of downloads) await writeFile(join(staging, file), checkedChunks(name, file));
    const files = downloads.map(([, file]) => file);
    let warning: string | undefined;
    try {
      const verifier = await client.solidityVerifier(circuit_id, circuit.circuit_version, options);
      await writeFile(join(staging, 'Verifier.sol'), verifier);
      files.push('Verifier.sol');
    } catch (error) {
      if (!(error instanceof ZkraftError) || error.code !== 'verifier_unavailable') throw error;
      warning = `Verifier.sol was not written: ${error.message}`;
    }
    for (const file of files) await rename(join(staging, file), join(out, file));
    return { circuit, files, ...(warning && { warning }) };
  } catch (error) {
    throw diskFailure(error, out, 'file_invalid');
  } finally {
    if (staging !== undefined) await rm(staging, { recursive: true, force: true });
  }
}
