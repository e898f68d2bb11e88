/** HTTPS requests that trust a private CA. The `fetch` of Node.js 20 has no option for that. */
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { Readable } from 'node:stream';

/** Returns the subset of `fetch` that the client uses. It trusts only the PEM certificates in `ca`. */
export function fetchTrusting(ca: string): typeof fetch {
  // The timeout closes idle connections before a server or a proxy does.
  const agent = new Agent({ ca, keepAlive: true, timeout: 4_000 });
  return async (url, { method, headers, body, signal } = {}) => {
    const options = { agent, method, headers: headers as Record<string, string>, signal: signal ?? undefined };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(url as URL, options, resolve)
        .on('error', (cause) => reject(new TypeError('fetch failed', { cause })))
        .end(body);
    });
    const { statusCode: status = 0 } = response;
    const hasBody = ![204, 205, 304].includes(status);
    if (!hasBody) response.resume();
    const content = hasBody ? (Readable.toWeb(response) as ReadableStream) : null;
    return new Response(content, { status, headers: response.headers as Record<string, string> });
  };
}
