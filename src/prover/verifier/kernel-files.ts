/**
 * Fetches the kernel modules in a browser, with size and time limits.
 *
 * Each URL is a literal `new URL(..., import.meta.url)` expression, because bundlers use that pattern to find assets.
 */
import { concatBytes, messageOf, ZkraftError } from '../../common/core/index.ts';
import type { VerifierOptions } from './types.ts';

/** Default URLs of the two modules that the browser verifier uses. */
const DEFAULT_URLS = {
  fma2: () => new URL('../kernels/binaries/fma2.wasm', import.meta.url),
  int2: () => new URL('../kernels/binaries/int2.wasm', import.meta.url),
} as const;
type KernelFile = keyof typeof DEFAULT_URLS;

/** Download size limit. The largest module is 0.7 MB. */
const FILE_BYTES_MAX = 4 * 1024 * 1024;
const FETCH_TIMEOUT_MS = 30_000;

/** Returns a loader for kernel modules. Throws `config_invalid` if `kernelUrl` is not a valid URL. */
export function kernelFiles({ load, kernelUrl }: VerifierOptions): (file: KernelFile) => Promise<Uint8Array> {
  if (load !== undefined) return async (file) => toBytes(await load(`${file}.wasm`), file);
  const directory = kernelUrl === undefined ? undefined : directoryUrl(kernelUrl, 'kernelUrl');
  return (file) =>
    fetchKernel(directory === undefined ? DEFAULT_URLS[file]() : new URL(`${file}.wasm`, directory), {
      field: 'kernelUrl',
      remedy:
        "serve the package's dist/src/prover/kernels/binaries directory over HTTP, and set kernelUrl to the URL of that directory",
    });
}

/** Resolves the option `field`, the URL of a directory. Throws `config_invalid`. */
export function directoryUrl(value: string | URL, field: string): URL {
  const text = String(value);
  // In web pages and Web Workers, a relative URL is resolved against `location`. Other environments need an absolute
  // URL.
  const { location } = globalThis as { readonly location?: { readonly href: string } };
  try {
    return new URL(text.endsWith('/') ? text : `${text}/`, location?.href);
  } catch (cause) {
    throw new ZkraftError('config_invalid', `${field} must be a valid directory URL, got ${JSON.stringify(text)}`, {
      field,
      cause,
    });
  }
}

function toBytes(value: unknown, file: string): Uint8Array {
  // Avoid `instanceof`, because the value may come from another realm, such as an iframe.
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (Object.prototype.toString.call(value) === '[object ArrayBuffer]') return new Uint8Array(value as ArrayBuffer);
  throw new ZkraftError(
    'backend_unavailable',
    `the load option must return a Uint8Array or ArrayBuffer for ${file}.wasm`,
    {
      field: 'load',
    },
  );
}

/** Downloads a kernel module. Rejects with `backend_unavailable`, with the field and the remedy of `advice`. */
export async function fetchKernel(url: URL, advice: { field: string; remedy: string }): Promise<Uint8Array> {
  const failed = (reason: string, cause?: unknown): ZkraftError =>
    new ZkraftError('backend_unavailable', `failed to fetch kernel module ${url.href}: ${reason}`, {
      ...advice,
      cause,
    });
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) });
    if (!response.ok || response.body === null) throw failed(`HTTP status ${response.status}`);
    return await readLimited(response.body, failed);
  } catch (error) {
    throw error instanceof ZkraftError ? error : failed(messageOf(error), error);
  }
}

async function readLimited(
  body: ReadableStream<Uint8Array>,
  failed: (reason: string) => ZkraftError,
): Promise<Uint8Array> {
  const reader = body.getReader();
  const chunks: Uint8Array[] = [];
  let count = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    count += value.length;
    if (count > FILE_BYTES_MAX) {
      await reader.cancel();
      throw failed(`the response has more than ${FILE_BYTES_MAX} bytes`);
    }
    chunks.push(value);
  }
  return concatBytes(chunks);
}
