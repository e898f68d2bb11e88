/** Clients whose changes a test can delay, repeat or interrupt. */
import { type Client, createClient } from '../../src/client/node.ts';

/** Returns a client that passes all changes to `intercept`. `count` numbers them from 1. */
export function interceptingClient(
  url: string,
  intercept: (send: () => Promise<Response>, count: number) => Promise<Response>,
  apiKey?: string,
): Client {
  let count = 0;
  return createClient({
    url,
    apiKey,
    retry: { initialMs: 1, capMs: 1 },
    fetch: (to, init) =>
      init?.method === 'GET' || String(to).endsWith('/preview')
        ? fetch(to, init)
        : intercept(() => fetch(to, init), ++count),
  });
}

/** Returns a client that stops for good once the gateway has answered `changes` changes, without seeing the last answer. */
export function dyingClient(url: string, changes: number, apiKey?: string): { client: Client; signal: AbortSignal } {
  const stop = new AbortController();
  async function intercept(send: () => Promise<Response>, count: number): Promise<Response> {
    const response = await send();
    if (count === changes) stop.abort();
    stop.signal.throwIfAborted();
    return response;
  }
  return { client: interceptingClient(url, intercept, apiKey), signal: stop.signal };
}
