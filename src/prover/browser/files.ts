/**
 * Turns a caller's file into a `Blob`, which workers can read in parts, and an ID, which changes with the contents. No
 * step occupies the page's thread for long.
 */
import { sha256 } from '@noble/hashes/sha2';
import { concatBytes, untilAborted, withTimeout, ZkraftError } from '../../common/core/index.ts';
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

/** A file that must be downloaded. */
export class Download {
  /** The absolute URL. */
  readonly href: string;
  readonly #given: string;

  constructor(url: string) {
    this.href = new Request(url).url;
    this.#given = url;
  }

  /**
   * Calls the application's `fetch`. A wrapper may recognize a file by its relative URL, so it receives that URL, unless
   * the page has moved since the call.
   */
  async fetch(signal: AbortSignal): Promise<Response> {
    return await fetch(new Request(this.#given).url === this.href ? this.#given : this.href, { signal });
  }
}

/** The workers could not hold a larger key. */
const FILE_BYTES_MAX = 4 * 2 ** 30;
/** A download fails if it receives nothing for this long. */
const STALL_TIMEOUT_MS = 60_000;
/** Number of bytes that the page's thread copies at a time. */
const SLICE_BYTES = 2 * 2 ** 20;

/** Returns the `Download`, the `Blob` or a view of the bytes of a file. Throws `file_invalid`. */
export function classify(source: BrowserFile | undefined, field: string): Download | Blob | Uint8Array {
  if (ArrayBuffer.isView(source)) return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
  // Avoid `instanceof`, because the value may come from another realm, such as an iframe.
  const type = Object.prototype.toString.call(source).slice(8, -1);
  if (type.endsWith('ArrayBuffer')) return new Uint8Array(source as ArrayBuffer);
  if (type === 'Blob' || type === 'File') return source as Blob;
  const text = type === 'String' || type === 'URL' ? String(source) : '';
  // Private input that was passed by mistake must not be sent to a server.
  if (text.startsWith('data:') || (text !== '' && !looksLikeContents(text))) {
    try {
      return new Download(text);
    } catch {
      // The error below does not quote the text.
    }
  }
  const message = `${field} must be a URL, a Blob, an ArrayBuffer or a typed array`;
  throw new ZkraftError('file_invalid', message, { field });
}

/** Rejects with `file_not_found` if a download fails, and with `file_invalid` if the browser cannot read or store the file. */
export async function storeFile(
  file: Download | Blob | Uint8Array,
  field: string,
  context: FileContext,
): Promise<StoredFile> {
  try {
    const { known, signal } = context;
    if (file instanceof Download) {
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

async function download(file: Download, field: string, context: FileContext): Promise<StoredFile> {
  // The query of a URL can hold a credential, and what follows the comma of a data: URL is the file.
  const place = file.href.replace(/[?#,].*/s, '');
  const failed = (reason: string, cause?: unknown): ZkraftError =>
    new ZkraftError('file_not_found', `${field} cannot be downloaded from ${place}: ${reason}`, {
      field,
      cause,
      remedy: 'check the URL and the connection, and try again',
    });
  const stalled = () => failed(`nothing was received for ${STALL_TIMEOUT_MS / 1000} s`);
  // An application's `fetch` may ignore the signal that it receives.
  const wait = <T>(step: Promise<T>) => withTimeout(untilAborted(step, context.signal), STALL_TIMEOUT_MS, stalled);
  const request = new AbortController();
  const answer = file.fetch(request.signal);
  let reader: ChunkReader | undefined;
  try {
    let response = await wait(answer).catch((error: unknown) => {
      // Abort only for a cancellation or a stall, because an application's `fetch` may share a request between calls.
      if (error instanceof ZkraftError) request.abort();
      throw error;
    });
    if (response.status >= 300) throw failed(`HTTP status ${response.status}`);
    // snarkjs calls only `arrayBuffer`, so the result of an application's `fetch` may have nothing else that works.
    if (!response.body || response.bodyUsed) response = new Response(await wait(response.arrayBuffer()));
    const id = versionOf(file, response);
    const same = context.known.find((stored) => stored.id === id);
    if (same) return same;
    const length = Number(response.headers.get('content-length'));
    reader = chunkReader(response.body as ReadableStream<Uint8Array>);
    const { read } = reader;
    let received = 0;
    const blob = await collect(field, async () => {
      const chunk = await wait(read());
      received += chunk?.length ?? 0;
      if (received > FILE_BYTES_MAX) throw failed('it is larger than 4 GiB');
      context.onBytes(received, length);
      return chunk;
    });
    return { id, blob };
  } catch (error) {
    if (error instanceof ZkraftError) throw error;
    throw failed('the connection failed, or CORS or the content security policy (connect-src) blocked it', error);
  } finally {
    answer.then(({ body }) => (reader ?? body)?.cancel()).catch(() => {});
  }
}

interface ChunkReader {
  /** Returns the next chunk, or undefined at the end. A chunk is valid only until the next call. */
  read(): Promise<Uint8Array | undefined>;
  cancel(): Promise<void>;
}

/** Reuses one buffer if the stream allows it, because the garbage collector would keep a whole key's chunks. */
function chunkReader(body: ReadableStream<Uint8Array>): ChunkReader {
  try {
    const reader = body.getReader({ mode: 'byob' });
    let buffer = new ArrayBuffer(SLICE_BYTES);
    async function read(): Promise<Uint8Array | undefined> {
      const { done, value } = await reader.read(new Uint8Array(buffer));
      if (done) return undefined;
      buffer = value.buffer;
      return value;
    }
    return { read, cancel: () => reader.cancel() };
  } catch {
    const reader = body.getReader();
    return { read: async () => (await reader.read()).value, cancel: () => reader.cancel() };
  }
}

/** Collects chunks in a `Blob`. Chromium keeps a large `Blob` on disk if it comes from a stream, but not if it comes from bytes. */
function collect(field: string, read: ChunkReader['read']): Promise<Blob> {
  return new Promise((resolve, reject) => {
    async function pull(queue: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
      try {
        const chunk = await read();
        if (chunk) queue.enqueue(chunk);
        else queue.close();
      } catch (error) {
        // `blob()` would report an error of the browser in place of this one.
        reject(error);
        queue.error(error);
      }
    }
    // Without a queue, the browser asks for a chunk only after it has copied the previous one.
    const stream = new ReadableStream({ pull }, { highWaterMark: 0 });
    new Response(stream).blob().then(resolve, (cause) => reject(unreadable(field, cause)));
  });
}

/** Returns a text that identifies the contents of a response, or an empty string if its headers do not. */
function versionOf({ href }: Download, { headers, url }: Response): string {
  // A response that the browser's cache repeats keeps its date.
  const isCached = /\bmax-age=[1-9]/.test(headers.get('cache-control') ?? '');
  const validator = headers.get('etag') ?? headers.get('last-modified') ?? (isCached && headers.get('date'));
  // The target of a redirect can have a new signature in its query each time.
  const target = url.split('?')[0];
  return validator ? `${href} ${target} ${validator} ${headers.get('content-length')}` : '';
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
