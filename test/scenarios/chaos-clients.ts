/** The API clients of a chaos run. Each has its own key, and records all responses in the run's history. */
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, type ClientOptions, createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { newApiKey } from '../../src/store/index.ts';
import type { Network } from '../support/network/network.ts';
import type { History } from './history.ts';

/** Client options with which a request outlasts any fault. */
const PERSISTENT = { timeoutMs: 5_000, retry: { retriesMax: 1_000, initialMs: 100, capMs: 1_000 } };
/** Flags of the gateways. The rate limit applies only to the hostile owner's attacks, which use another address. */
export const GATEWAY_FLAGS = { 'auth-mode': 'keys', 'rate-limit-enabled': 'true', 'rate-limit-whitelist': '127.0.0.1' };

export interface Owner {
  readonly name: string;
  /** A client that sends each request and each retry to the next gateway. */
  readonly client: Client;
  /** The options of `client`. */
  readonly options: Required<Pick<ClientOptions, 'url' | 'apiKey' | 'fetch'>>;
}

export class Clients {
  readonly network: Network;
  readonly history: History;
  readonly signal: AbortSignal;

  constructor(network: Network, history: History, signal: AbortSignal) {
    this.network = network;
    this.history = history;
    this.signal = signal;
  }

  /** Stores the first key, which has the scopes `admin` and `access`, and returns its client. */
  async createAdmin(): Promise<Client> {
    const { key, hash } = newApiKey();
    const insert = `INSERT INTO api_keys (id, name, hash, scopes) VALUES ($1, 'admin', $2, '{admin,access}')`;
    await this.network.query(insert, [randomUUID(), hash]);
    return this.connect('admin', key).client;
  }

  /** Creates a key. The SDK does not repeat that request, because a retry may leave a second key. Nobody uses that one. */
  async createKey(admin: Client, name: string) {
    for (;;) {
      try {
        return await admin.createKey({ name });
      } catch (error) {
        if (!ZkraftError.from(error).retryable) throw error;
        await sleep(PERSISTENT.retry.initialMs);
      }
    }
  }

  connect(name: string, apiKey: string, gatewayUrls = this.network.gatewayUrls): Owner {
    let requests = 0;
    const send: typeof fetch = async (input, init) => {
      // After an abort, fail with an error that the SDK does not retry.
      if (this.signal.aborted) return new Response('', { status: 400 });
      const { pathname, search } = new URL(String(input));
      return await this.history.fetch(
        name,
        new URL(pathname + search, gatewayUrls[requests++ % gatewayUrls.length]),
        init,
      );
    };
    const options = { ...PERSISTENT, url: this.network.gatewayUrl, apiKey, fetch: send };
    return { name, options, client: createClient(options) };
  }

  /** Returns one client for each gateway. */
  connectToEach(name: string, apiKey: string): Client[] {
    return this.network.gatewayUrls.map((url) => this.connect(name, apiKey, [url]).client);
  }
}
