/**
 * Resumable uploads. The gateway identifies an upload by the owner and the file's digest, and reports which parts are
 * missing, so the client keeps no state between runs. If a proxy refuses a part, the upload starts again with smaller parts.
 */
import { AbortScope, ZkraftError } from '../../common/core/index.ts';
import type { Upload } from '../api-types.ts';
import { callOptions, hexOf, proxyLimitRemedy, type Transport } from '../transport/transport.ts';
import type { CallOptions, CircuitFile } from '../types.ts';

/** Maximum concurrent part uploads. With two, the client sends one part while the gateway stores the other. */
const PARTS_MAX = 2;
/** The slowest transfer rate that the timeout of a part allows for. */
const BYTES_PER_MS_MIN = 32;
const HASH_CHUNK_BYTES = 1024 * 1024;

export interface UploadSource {
  readonly bytes: number;
  read(start: number, end: number): Promise<Uint8Array>;
  /** Removes the temporary copy of a packed file. */
  close?(): void;
}

/** The operations on files that differ between browsers and Node.js. */
export interface FileAccess {
  /** Opens a file. `field` names the file in errors. With `onUnpacking`, which may throw, Node.js unpacks a packed file. */
  open(file: CircuitFile, field: string, onUnpacking?: (fraction: number) => void): Promise<UploadSource>;
  /** Returns the hexadecimal SHA-256. `onProgress` may throw to stop the computation. */
  digest(source: UploadSource, onProgress: (fraction: number) => void): Promise<string>;
}

export const WEB_FILES: FileAccess = {
  async open(file, field) {
    if (ArrayBuffer.isView(file)) {
      // Under jsdom, the hash function rejects the byte arrays that Node.js creates.
      const view = new Uint8Array(file.buffer, file.byteOffset, file.byteLength);
      return { bytes: view.length, read: async (start, end) => view.subarray(start, end) };
    }
    if (typeof file === 'string' || typeof file?.arrayBuffer !== 'function') {
      const message = `${field} must be a Blob or a Uint8Array`;
      const remedy = 'to pass a path, import createClient from zkraft/client/node';
      throw new ZkraftError('invalid_request', message, { field, remedy });
    }
    const fail = (cause: unknown): never => {
      throw new ZkraftError('file_invalid', `${field} cannot be read`, { field, cause, remedy: 'open the file again' });
    };
    return {
      bytes: file.size,
      read: async (start, end) => new Uint8Array(await file.slice(start, end).arrayBuffer().catch(fail)),
    };
  },
  // Web Crypto's digest is not incremental, and a plain HTTP page does not have it.
  digest: async (source, onProgress) =>
    digestWith((await import('@noble/hashes/sha2')).sha256.create(), source, onProgress),
};

/** Implements `FileAccess.digest` with an incremental hash. */
export async function digestWith(
  hash: { update(bytes: Uint8Array): unknown; digest(): Uint8Array },
  source: UploadSource,
  onProgress: (fraction: number) => void,
): Promise<string> {
  for (let start = 0; start < source.bytes; start += HASH_CHUNK_BYTES) {
    onProgress(start / source.bytes);
    hash.update(await source.read(start, Math.min(source.bytes, start + HASH_CHUNK_BYTES)));
  }
  return hexOf(hash.digest());
}

/** Starts an upload on the gateway, or returns the existing upload of the same file. */
export async function beginUpload(
  transport: Transport,
  digest: string,
  bytes: number,
  options: CallOptions,
  partBytes?: number,
) {
  const request = { method: 'POST', path: 'api/v1/uploads', body: { digest, bytes, part_bytes: partBytes } } as const;
  const found = await transport.call<Upload>(request, options, {
    upload_id: 'string',
    part_bytes: 'number',
    missing_parts: 'array',
  });
  const path = `api/v1/uploads/${encodeURIComponent(found.upload_id)}`;
  return { path, partBytes: found.part_bytes, missingParts: found.missing_parts };
}

/** Sends the parts that the gateway lacks. `onProgress` receives the fraction of the parts that the gateway holds. */
export async function upload(
  transport: Transport,
  source: UploadSource,
  digest: string,
  options: CallOptions,
  onProgress: (fraction: number) => void,
): Promise<void> {
  let current = await beginUpload(transport, digest, source.bytes, options);
  for (;;) {
    try {
      return await sendMissingParts(transport, source, current, options, onProgress);
    } catch (thrown) {
      const { code, problem, details } = ZkraftError.from(thrown);
      // Another client that sends the same file replaces the upload if a proxy refuses its parts. Asking for the same
      // smaller size makes both clients share one upload.
      const isReplaced = code === 'upload_not_found';
      if (details.refused_bytes === undefined && !isReplaced) throw thrown;
      const largestBytes = Math.min(current.partBytes, source.bytes);
      current = await beginUpload(transport, digest, source.bytes, options, Math.ceil(largestBytes / 2));
      if (current.partBytes < largestBytes || current.missingParts.length === 0) continue;
      if (isReplaced) throw thrown;
      const message = `${problem}. The gateway cannot store this file in smaller parts`;
      throw new ZkraftError(code, message, { remedy: proxyLimitRemedy(current.partBytes), details, cause: thrown });
    }
  }
}

async function sendMissingParts(
  transport: Transport,
  source: UploadSource,
  { path, partBytes, missingParts }: Awaited<ReturnType<typeof beginUpload>>,
  options: CallOptions,
  onProgress: (fraction: number) => void,
): Promise<void> {
  let missing = missingParts.length;
  const report = (): void => onProgress(1 - missing / Math.ceil(source.bytes / partBytes));
  report();
  const finished = new AbortScope(transport.signalOf(options));
  const { signal } = finished;
  const queue = missingParts.values();
  async function sendParts(): Promise<void> {
    for (const part of queue) {
      await transport.send({
        method: 'PUT',
        path: `${path}/parts/${part}`,
        body: await source.read(part * partBytes, Math.min(source.bytes, (part + 1) * partBytes)),
        timeoutMs: transport.timeoutMs + partBytes / BYTES_PER_MS_MIN,
        ...callOptions({ ...options, signal }),
      });
      missing -= 1;
      report();
    }
  }
  await Promise.all(Array.from({ length: PARTS_MAX }, sendParts)).finally(() => finished.abort());
}
