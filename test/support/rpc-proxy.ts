/** A JSON-RPC endpoint in front of a node, with which a test plays a faulty or limited provider. */
import { createServer, type IncomingMessage } from 'node:http';
import { json } from 'node:stream/consumers';
import type { TestContext } from 'node:test';
import type { Chain } from '../../examples/chain.ts';
import { listen } from './listen.ts';

export interface RpcCall {
  readonly method: string;
  // biome-ignore lint/suspicious/noExplicitAny: tests inspect arbitrary JSON
  readonly params: any[];
  readonly request: IncomingMessage;
  /** Returns the result that a node gives for this call. */
  // biome-ignore lint/suspicious/noExplicitAny: tests inspect arbitrary JSON
  to(chain: Chain): Promise<any>;
}

/**
 * Starts a proxy for the duration of a test, and returns its URL. `handle` returns a call's result, or a `Response` that
 * is sent as it is. If it throws, the proxy responds with a JSON-RPC error.
 */
export async function rpcProxy(t: TestContext, handle: (call: RpcCall) => unknown): Promise<string> {
  const server = createServer(async (request, response) => {
    try {
      const { method, params } = (await json(request)) as RpcCall;
      const result = await handle({ method, params, request, to: (chain) => chain.rpc(method, ...params) });
      if (!(result instanceof Response)) return void response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, result }));
      response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text());
    } catch (error) {
      const { message } = error as Error;
      response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, error: { code: -32_000, message } }));
    }
  });
  const { url } = await listen(server);
  t.after(() => server.close().closeAllConnections());
  return url;
}
