/**
 * Sends one signed request to a webhook's endpoint, as the Standard Webhooks specification describes
 * (https://www.standardwebhooks.com). The dispatcher loads this module on first use.
 */
import { ADDRCONFIG } from 'node:dns';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest } from 'node:https';
import type { LookupFunction } from 'node:net';
import { Webhook } from 'standardwebhooks';
import { formatDurationMs, systemCodeOf, VERSION } from '../../common/index.ts';

/** Matches the IPv6 global unicast range, 2000::/3. The agent rejects the special-purpose ranges within it. */
const GLOBAL_UNICAST = /^[23][0-9a-f]{3}:/;

export interface WebhookRequest {
  readonly url: string;
  /** The owner's headers, by their names in lower case. */
  readonly headers: Readonly<Record<string, string>>;
  /** The message ID, which is the same in every attempt. */
  readonly id: string;
  readonly body: string;
  /** Each secret adds one signature. */
  readonly secrets: readonly string[];
  /** Returns whether the operator allows a private address. */
  readonly isAllowed: (address: string) => boolean;
  /** Time limit for everything from the DNS lookup to the response headers. */
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

export interface WebhookOutcome {
  readonly httpStatus?: number;
  /** Reason for a failure. The owner can read it, so it quotes neither the response nor a resolved address. */
  readonly error?: string;
  /** The delay that the response's Retry-After header requests. */
  readonly retryAfterMs?: number;
}

/** Sends the request without following redirects or reading the response body. Rejects only if `signal` aborts. */
export async function sendWebhook(request: WebhookRequest): Promise<WebhookOutcome> {
  const { signal, timeoutMs } = request;
  signal.throwIfAborted();
  const stop = new AbortController();
  const onStop = (): void => stop.abort();
  const timer = setTimeout(onStop, timeoutMs);
  signal.addEventListener('abort', onStop);
  try {
    // A DNS lookup cannot be cancelled, so do not wait for it after an abort.
    const response = await Promise.race([post(request, stop.signal), once(stop.signal, 'abort').then(() => undefined)]);
    if (response === undefined) throw stop.signal.reason;
    const { statusCode: httpStatus = 0, headers } = response;
    if (httpStatus >= 200 && httpStatus < 300) return { httpStatus };
    const hint = httpStatus >= 300 && httpStatus < 400 ? '; redirects are not followed' : '';
    const retryAfter = headers['retry-after'] ?? '';
    const retryAfterMs = /^\d+$/.test(retryAfter) ? Number(retryAfter) * 1_000 : Date.parse(retryAfter) - Date.now();
    return { httpStatus, error: `the endpoint returned HTTP ${httpStatus}${hint}`, retryAfterMs: retryAfterMs || 0 };
  } catch (thrown) {
    signal.throwIfAborted();
    if (stop.signal.aborted) return { error: `the endpoint did not respond within ${formatDurationMs(timeoutMs)}` };
    // The filtering agent's errors have no code.
    if (/ is not allowed\./.test(String(thrown))) {
      return {
        error: 'the host has a private or reserved address that webhooks.allowed_private_addresses does not list',
      };
    }
    return { error: `the request failed (${systemCodeOf(thrown) ?? 'unknown error'})` };
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', onStop);
    onStop();
  }
}

async function post({ url, headers: own, id, body, secrets, isAllowed }: WebhookRequest, signal: AbortSignal) {
  // The bundle would turn a static import into `require`, which cannot load this ES module on Node 22.11.
  const { RequestFilteringHttpAgent, RequestFilteringHttpsAgent } = await import('request-filtering-agent');
  const { href, hostname, protocol } = new URL(url);
  const resolved = await lookup(hostname.replace(/^\[|\]$/g, ''), { all: true, hints: ADDRCONFIG });
  const addresses = resolved.map(({ address }) => address);
  const filter = {
    // List single addresses, because request-filtering-agent warns if it compares an IPv4 address with an IPv6 range,
    // or the reverse.
    allowIPAddressList: addresses.filter(isAllowed),
    // By default, the agent accepts every IPv6 address that is in none of its ranges, such as ::a00:1 for 10.0.0.1.
    denyIPAddressList: addresses.filter((address) => address.includes(':') && !GLOBAL_UNICAST.test(address)),
    // Connect only to the addresses above, which defeats DNS rebinding. With autoSelectFamily, Node.js expects a list.
    autoSelectFamily: true,
    lookup: ((_hostname, _options, done) => setImmediate(done, null, resolved)) satisfies LookupFunction,
  };
  const now = new Date();
  const headers = {
    'user-agent': `zkraft/${VERSION}`,
    ...own,
    'content-type': 'application/json',
    'webhook-id': id,
    'webhook-timestamp': String(Math.floor(now.getTime() / 1_000)),
    'webhook-signature': secrets.map((secret) => new Webhook(secret).sign(id, now, body)).join(' '),
  };
  const send = protocol === 'https:' ? httpsRequest : httpRequest;
  const Agent = protocol === 'https:' ? RequestFilteringHttpsAgent : RequestFilteringHttpAgent;
  const options = { method: 'POST', headers, agent: new Agent(filter), signal };
  return await new Promise<IncomingMessage>((resolve, reject) => {
    send(href, options, resolve).on('error', reject).end(body);
  });
}
