/**
 * Turns a caller's file into a `Blob`, which workers can read in parts, and an ID, which changes with the contents. No
 * step occupies the page's thread for long.
 */
import { sha256 } from '@noble/hashes/sha2';
import { allocationError, concatBytes, messageOf, ZkraftError } from '../../common/core/index.ts';
import { looksLikeContents } from '../formats/binary-file.ts';
import { unreadable } from './blob-files.ts';
import type { BrowserFile } from './types.ts';

export interface StoredFile {
  readonly id: string;
  readonly blob: Blob;
  /** Where the file was downloaded. */
  readonly url?: string;
}

export interface FileContext {
  /** Files that need not be downloaded or copied again. */
  readonly known: readonly StoredFile[];
  readonly signal: AbortSignal;
  /** Receives the bytes of a download so far, and its length, which is 0 if the server does not state it. */
  onBytes(received: number, length: number): void;
}

/** The workers could not hold a larger key. */
const FILE_BYTES_MAX = 4 * 2 ** 30;
/** A download fails if it receives nothing for this long. */
const STALL_TIMEOUT_MS = 60_000;
/** Number of bytes that the page's thread copies at a time. */
const SLICE_BYTES = 2 * 2 ** 20;

/** Returns the URL, the `Blob` or a view of the bytes of a file. Throws `file_invalid`. */
export function classify(source: BrowserFile | undefined, field: string): URL | Blob | Uint8Array {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
  // Avoid `instanceof`, because the value may come from another realm, such as an iframe.
  const type = Object.prototype.toString.call(source).slice(8, -1);
  if (type.endsWith('ArrayBuffer')) return new Uint8Array(source as ArrayBuffer);
  if (type === 'Blob' || type === 'File') return source as Blob;
  const text = type === 'String' || type === 'URL' ? String(source) : '';
  // Private input that was passed by mistake must not be sent to a server.
  if (text.startsWith('data:') || (text !== '' && !looksLikeContents(text))) {
    try {
      return new URL(new Request(text).url);
    } catch {
      // The error below does not quote the text.
    }
  }
  const message = `${field} must be a URL, a Blob, an ArrayBuffer or a typed array`;
  throw new ZkraftError('file_invalid', message, { field });
}

/** Rejects with `file_not_found` if a download fails, and with `file_invalid` or `out_of_memory`. */
export async function storeFile(
  file: URL | Blob | Uint8Array,
  field: string,
  context: FileContext,
): Promise<StoredFile> {
  try {
    if (file instanceof URL) return await download(file, field, context);
    const { known, signal } = context;
    const id = known.find(({ blob }) => blob === file)?.id ?? (await digestOf(file, signal));
    if (!(file instanceof Uint8Array)) return { id, blob: file };
    return known.find((stored) => stored.id === id) ?? { id, blob: await blobOf(file, signal) };
  } catch (error) {
    throw error instanceof ZkraftError ? error : unreadable(field, allocationError(error) ?? error);
  }
}

async function download(url: URL, field: string, { known, signal, onBytes }: FileContext): Promise<StoredFile> {
  const stop = new AbortController();
  const onAbort = (): void => stop.abort();
  signal.addEventListener('abort', onAbort);
  const stall = (): void => stop.abort(new Error(`nothing was received for ${STALL_TIMEOUT_MS / 1000} s`));
  let timer = setTimeout(stall, STALL_TIMEOUT_MS);
  let response: Response | undefined;
  let stored: StoredFile;
  try {
    response = await fetch(url, { signal: stop.signal });
    if (!response.ok || response.body === null) throw new Error(`HTTP status ${response.status}`);
    const id = versionOf(response);
    const same = known.find((file) => file.id === id);
    if (same) {
      response.body.cancel().catch(() => {});
      return same;
    }
    const length = Number(response.headers.get('content-length'));
    let received = 0;
    const counter = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, controller) {
        clearTimeout(timer);
        timer = setTimeout(stall, STALL_TIMEOUT_MS);
        received += chunk.length;
        if (received > FILE_BYTES_MAX) stop.abort(new Error('it is larger than 4 GiB'));
        onBytes(received, length);
        controller.enqueue(chunk);
      },
    });
    stored = { id, url: url.href, blob: await new Response(response.body.pipeThrough(counter)).blob() };
  } catch (cause) {
    // A device that has lost its connection can still prove with the file that it has.
    const earlier = response === undefined && known.find((file) => file.url === url.href);
    if (earlier) return earlier;
    // The query of a URL can hold a credential.
    const place = url.href.replace(/[?#,].*/s, '');
    const reason = messageOf(stop.signal.aborted ? stop.signal.reason : cause);
    throw new ZkraftError('file_not_found', `${field} cannot be downloaded from ${place}: ${reason}`, {
      field,
      cause,
      remedy: 'check the URL and the connection; a server of another origin must send Access-Control-Allow-Origin',
    });
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', onAbort);
  }
  return stored.id === '' ? { ...stored, id: await digestOf(stored.blob, signal) } : stored;
}

/** Returns a text that identifies the contents of a response, or an empty string if its headers do not. */
function versionOf({ url, headers }: Response): string {
  // A response that the browser's cache repeats keeps its date.
  const isCached = /\bmax-age=[1-9]/.test(headers.get('cache-control') ?? '');
  const validator = headers.get('etag') ?? headers.get('last-modified') ?? (isCached ? headers.get('date') : null);
  return validator === null ? '' : `${url} ${validator} ${headers.get('content-length')}`;
}

/** Returns a SHA-256 over the SHA-256 of each slice, because browsers cannot hash a stream. */
async function digestOf(file: Blob | Uint8Array, signal: AbortSignal): Promise<string> {
  const digests: Uint8Array[] = [];
  for (let at = 0; at < ('size' in file ? file.size : file.length); at += SLICE_BYTES) {
    signal.throwIfAborted();
    const slice = 'size' in file ? await file.slice(at, at + SLICE_BYTES).arrayBuffer() : sliceOf(file, at);
    // A page without HTTPS has no `crypto.subtle`.
    const digest = crypto.subtle?.digest('SHA-256', slice) ?? nextTask().then(() => sha256(new Uint8Array(slice)));
    digests.push(new Uint8Array(await digest));
  }
  return sha256(concatBytes(digests)).join();
}

async function blobOf(bytes: Uint8Array, signal: AbortSignal): Promise<Blob> {
  const parts: Blob[] = [];
  for (let at = 0; at < bytes.length; at += SLICE_BYTES) {
    signal.throwIfAborted();
    parts.push(new Blob([sliceOf(bytes, at)]));
    await nextTask();
  }
  return new Blob(parts);
}

/** The browser's functions refuse a view of shared memory. */
const sliceOf = (bytes: Uint8Array, at: number): Uint8Array =>
  bytes[bytes.buffer instanceof ArrayBuffer ? 'subarray' : 'slice'](at, at + SLICE_BYTES);

/** Lets the page handle its events. A timer would take a second in a background tab. */
const nextTask = (): Promise<unknown> => new Blob(['.']).arrayBuffer();
