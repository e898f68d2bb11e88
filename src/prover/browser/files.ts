/**
 * Turns a caller's file into a `Blob`, which workers can read in parts, and an ID, which changes with the contents. No
 * step occupies the page's thread for long.
 */
import { sha256 } from '@noble/hashes/sha2';
import { concatBytes, ZkraftError } from '../../common/core/index.ts';
import { looksLikeContents } from '../formats/binary-file.ts';
import { discard, unreadable } from './blob-files.ts';
import type { BrowserFile } from './types.ts';

export interface StoredFile {
  readonly id: string;
  readonly blob: Blob;
}

export interface FileContext {
  /** Files that need not be downloaded or copied again. */
  readonly known: readonly StoredFile[];
  readonly signal: AbortSignal;
  /** Receives the bytes of a download so far, and its length, which is 0 if the server does not state it. */
  onBytes(received: number, length: number): void;
}

interface HttpRequest {
  readonly readyState: number;
  readonly status: number;
  readonly responseURL: string;
  readonly response: Blob | null;
  responseType: 'blob';
  onreadystatechange: (() => void) | null;
  onprogress: ((event: { readonly loaded: number; readonly total: number }) => void) | null;
  onload(): void;
  onerror(): void;
  open(method: 'GET', url: string): void;
  send(): void;
  abort(): void;
  getAllResponseHeaders(): string;
}

declare const XMLHttpRequest: new () => HttpRequest;

const HEADERS_RECEIVED = 2;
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

/** Rejects with `file_not_found` if a download fails, and with `file_invalid` if the browser cannot read or store the file. */
export async function storeFile(
  file: URL | Blob | Uint8Array,
  field: string,
  context: FileContext,
): Promise<StoredFile> {
  try {
    const { known, signal } = context;
    if (file instanceof URL) {
      const stored = await download(file, field, context);
      return stored.id === '' ? { ...stored, id: await digestOf(stored.blob, signal) } : stored;
    }
    const id = known.find(({ blob }) => blob === file)?.id ?? (await digestOf(file, signal));
    if (!(file instanceof Uint8Array)) return { id, blob: file };
    return known.find((stored) => stored.id === id) ?? { id, blob: await blobOf(file, signal) };
  } catch (error) {
    throw error instanceof ZkraftError ? error : unreadable(field, error);
  }
}

/** Uses `XMLHttpRequest`, because `fetch` can report progress only by copying the whole file through the page's heap. */
function download(url: URL, field: string, { known, signal, onBytes }: FileContext): Promise<StoredFile> {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let id = '';
    const end = (outcome: StoredFile | string): void => {
      clearTimeout(timer);
      signal.removeEventListener('abort', cancel);
      request.onprogress = null;
      request.onreadystatechange = null;
      request.abort();
      if (typeof outcome === 'string') reject(downloadError(url, field, outcome));
      else resolve(outcome);
    };
    const cancel = (): void => end('the call was cancelled');
    const restartTimer = (): void => {
      clearTimeout(timer);
      timer = setTimeout(() => end(`nothing was received for ${STALL_TIMEOUT_MS / 1000} s`), STALL_TIMEOUT_MS);
    };
    request.onreadystatechange = () => {
      if (request.readyState !== HEADERS_RECEIVED) return;
      // The status is 0 for a file: URL.
      if (request.status !== 200 && request.status !== 0) return end(`HTTP status ${request.status}`);
      id = versionOf(url, request);
      const same = known.find((file) => file.id === id);
      if (same) end(same);
    };
    request.onprogress = ({ loaded, total }) => {
      restartTimer();
      if (loaded > FILE_BYTES_MAX) end('it is larger than 4 GiB');
      else onBytes(loaded, total);
    };
    // Chromium gives no Blob if its storage is full.
    request.onload = () => end(request.response ? { id, blob: request.response } : 'there is no room for it');
    request.onerror = () => end('the connection failed, or a policy such as CORS blocked it');
    request.open('GET', url.href);
    request.responseType = 'blob';
    request.send();
    signal.addEventListener('abort', cancel);
    restartTimer();
  });
}

// The query of a URL can hold a credential, and what follows the comma of a data: URL is the file.
const downloadError = (url: URL, field: string, reason: string): ZkraftError =>
  new ZkraftError(
    'file_not_found',
    `${field} cannot be downloaded from ${url.href.replace(/[?#,].*/s, '')}: ${reason}`,
    {
      field,
      remedy: 'check the URL and the connection, and try again',
    },
  );

/** Returns a text that identifies the contents of a response, or an empty string if its headers do not. */
function versionOf(url: URL, request: HttpRequest): string {
  // Asking for a header that another origin does not expose would log an error.
  const lines = request.getAllResponseHeaders().split('\r\n');
  const header = (name: string) => lines.find((line) => line.startsWith(`${name}:`));
  // A response that the browser's cache repeats keeps its date.
  const isCached = /\bmax-age=[1-9]/.test(header('cache-control') ?? '');
  const validator = header('etag') ?? header('last-modified') ?? (isCached && header('date'));
  // The target of a redirect can have a new signature in its query each time.
  const target = request.responseURL.split('?')[0];
  return validator ? `${url.href} ${target} ${validator} ${header('content-length')}` : '';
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
    if ('size' in file) discard(new Uint8Array(slice));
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
