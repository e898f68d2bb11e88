/**
 * Reads blocks and logs from an Ethereum node over JSON-RPC.
 *
 * The node's URL usually contains a key. No error of this module contains the URL, its credentials or a cause that might.
 */
import { backoffMs, systemCodeOf, ZkraftError } from '../common/index.ts';
import { cancelled, parseObject, pause, proxyProblemOf, readText, retryAfterMs, timeoutSignal } from './transport.ts';

const TIMEOUT_MS = 30_000;
const RESPONSE_BYTES_MAX = 64 * 2 ** 20;
const RETRIES_MAX = 3;
const RETRY_AFTER_MS_MAX = 60_000;
const QUOTED_CHARS_MAX = 300;
/** A shorter part of a URL's subdomain, path or query, such as `v3`, is not a key, and hiding it would garble messages. */
const KEY_CHARS_MIN = 5;

export interface BlockId {
  readonly number: number;
  readonly hash: string;
}

export interface Block extends BlockId {
  readonly parentHash: string;
  readonly logsBloom: string;
}

/** All strings are lowercase hexadecimal. */
export interface Log {
  readonly block: BlockId;
  readonly logIndex: number;
  readonly transactionHash: string;
  readonly address: string;
  readonly topics: readonly string[];
  readonly data: string;
}

/** Selects the logs of `address` that have, at each position of `topics`, one of the listed values. */
export interface LogFilter {
  readonly address: string;
  readonly topics: readonly (readonly string[])[];
}

/** A failure that says nothing about the chain. `reason` is `rejected` if the node itself responded with an error. */
export class RpcError extends ZkraftError {
  readonly reason: 'rejected' | 'throttled' | 'denied' | 'failed';

  constructor(problem: string, reason: RpcError['reason'] = 'failed') {
    super('rpc_unavailable', `the RPC node ${problem}`);
    this.reason = reason;
  }
}

export class EvmNode {
  readonly #url: URL;
  readonly #headers: Record<string, string> = { 'content-type': 'application/json' };
  readonly #secrets: readonly string[];
  readonly #fetch: typeof fetch;
  readonly #retryMs: number;
  readonly #signal: AbortSignal | undefined;

  /** `retryMs` is the longest delay before the first retry of a call. */
  constructor(rpcUrl: string, retryMs: number, signal: AbortSignal | undefined, send = fetch) {
    const url = URL.canParse(rpcUrl) ? new URL(rpcUrl) : undefined;
    if (url === undefined || !/^https?:$/.test(url.protocol)) {
      const message = 'rpcUrl (--rpc-url) must be a URL that starts with http:// or https://';
      throw new ZkraftError('invalid_request', message, { field: 'rpcUrl' });
    }
    const { username, password, hostname, pathname, search } = url;
    const basic = Buffer.from(`${unescaped(username)}:${unescaped(password)}`).toString('base64');
    if (username || password) this.#headers.authorization = `Basic ${basic}`;
    const keys = [pathname + search, ...(hostname.replace(/\..*/, '') + pathname + search).split(/[/?&=]/), basic];
    this.#secrets = [username, password, ...keys.filter((key) => key.length >= KEY_CHARS_MIN)]
      .flatMap((secret) => (secret === '' ? [] : [secret, unescaped(secret)]))
      .sort((a, b) => b.length - a.length);
    this.#url = Object.assign(url, { username: '', password: '' });
    this.#fetch = send;
    this.#retryMs = retryMs;
    this.#signal = signal;
  }

  async chainId(): Promise<number> {
    return quantity(await this.#call('eth_chainId', []));
  }

  /** Returns a block of the node's current chain. Rejects if the node does not have it, as a lagging node does not. */
  block(number: number | 'latest'): Promise<Block> {
    return this.#withRetries(async () => {
      const block = await this.#attempt('eth_getBlockByNumber', [number === 'latest' ? number : toHex(number), false]);
      if (block === null) throw new RpcError(`does not have block ${number}`);
      const { number: height, hash, parentHash, logsBloom } = Object(block);
      if (number !== 'latest' && quantity(height) !== number) throw malformed();
      return {
        number: quantity(height),
        hash: hex(hash, 32),
        parentHash: hex(parentHash),
        logsBloom: hex(logsBloom ?? '0x'),
      };
    });
  }

  /** Returns whether `block` is in the node's current chain. */
  async has({ number, hash }: BlockId): Promise<boolean> {
    return (await this.block(number)).hash === hash;
  }

  async hasCode(address: string): Promise<boolean> {
    return hex(await this.#call('eth_getCode', [address, 'latest'])) !== '0x';
  }

  /** Calls a function that returns one word, by default at the head. Returns undefined if it reverts or returns none. */
  word(to: string, data: string, at?: BlockId): Promise<bigint | undefined> {
    return this.#withRetries(async () => {
      const params = [{ to, data }, at === undefined ? 'latest' : { blockHash: at.hash }];
      const output = await this.#attempt('eth_call', params).catch((error: Error) => {
        if (!/revert/i.test(error.message)) throw error;
      });
      return typeof output === 'string' && /^0x[0-9a-f]{64}$/i.test(output) ? BigInt(output) : undefined;
    });
  }

  /** Returns the logs of a range of blocks, in order. Does not retry, because a shorter range may be needed. */
  async rangeLogs(filter: LogFilter, from: number, to: number): Promise<Log[]> {
    const query = { ...filter, fromBlock: toHex(from), toBlock: toHex(to) };
    const logs = select(parseLogs(await this.#attempt('eth_getLogs', [query])), filter);
    return logs.filter(({ block }) => block.number >= from && block.number <= to);
  }

  /** Returns the logs of one block, in order. Unlike a range, a hash cannot select another fork's logs (EIP-234). */
  async blockLogs(filter: LogFilter, { number, hash, logsBloom }: Block): Promise<Log[]> {
    const read = async (query: object) => parseLogs(await this.#call('eth_getLogs', [{ ...query, blockHash: hash }]));
    let logs = await read(filter);
    // A node that does not have the block should report an error, but some return no logs. If the bloom filter suggests
    // a match, ask for all logs of the block: there must be some.
    if (logs.length === 0 && (await mayMatch(logsBloom, filter))) {
      const all = await read({}).catch(ignoreRejection);
      if (all?.length === 0) throw new RpcError(`does not have the logs of block ${number}`);
      logs = all ?? [];
    }
    if (logs.some(({ block }) => block.hash !== hash)) throw malformed();
    return select(logs, filter);
  }

  #call(method: string, params: readonly unknown[]): Promise<unknown> {
    return this.#withRetries(() => this.#attempt(method, params));
  }

  async #withRetries<T>(attempt: () => Promise<T>): Promise<T> {
    for (let retries = 0; ; retries++) {
      try {
        return await attempt();
      } catch (error) {
        if (!(error instanceof RpcError) || retries === RETRIES_MAX) throw error;
        await pause(backoffMs(retries, { initialMs: this.#retryMs, capMs: TIMEOUT_MS }, Math.random()), this.#signal);
      }
    }
  }

  async #attempt(method: string, params: readonly unknown[]): Promise<unknown> {
    const limit = timeoutSignal(TIMEOUT_MS);
    // AbortSignal.any would leak: Node.js 20 keeps a reference in the long-lived signal for each call.
    const stop = new AbortController();
    const abort = (): void => stop.abort();
    for (const signal of [limit, this.#signal]) signal?.addEventListener('abort', abort);
    let response: Response;
    let text: string | undefined;
    try {
      this.#signal?.throwIfAborted();
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
      const request = { method: 'POST', headers: this.#headers, body, signal: stop.signal };
      response = await this.#fetch(this.#url, { ...request, redirect: 'manual' });
      text = await readText(response, RESPONSE_BYTES_MAX);
    } catch (thrown) {
      if (this.#signal?.aborted) throw cancelled(this.#signal);
      // A proxy variable is malformed. The message names the node's host, which can contain a key.
      if (thrown instanceof ZkraftError) throw new ZkraftError(thrown.code, this.#quote(thrown.message));
      const proxyProblem = proxyProblemOf(thrown);
      if (proxyProblem !== undefined) throw new RpcError(`is unreachable, because ${proxyProblem}`);
      if (limit.aborted) throw new RpcError(`did not respond to ${method} within ${TIMEOUT_MS / 1000} s`);
      throw new RpcError(`cannot be reached (${systemCodeOf((thrown as Error).cause) ?? 'connection failed'})`);
    } finally {
      for (const signal of [limit, this.#signal]) signal?.removeEventListener('abort', abort);
    }
    if (text === undefined) throw new RpcError(`responded to ${method} with more than ${RESPONSE_BYTES_MAX} bytes`);
    const { ok, status, headers } = response;
    const { result, error } = parseObject(text) ?? {};
    if (ok && !error && result !== undefined) return result;
    const detail = error ? `: ${this.#quote(Object(error).message ?? error)}` : ok ? ' and no JSON-RPC result' : '';
    const problem = `responded to ${method} with ${ok && error ? 'an error' : `HTTP ${status}`}${detail}`;
    if (status === 429) {
      await pause(Math.min(RETRY_AFTER_MS_MAX, retryAfterMs(headers.get('retry-after'))), this.#signal);
      throw new RpcError(problem, 'throttled');
    }
    const isDenied = (status >= 300 && status < 400) || [401, 403, 404].includes(status);
    throw new RpcError(problem, isDenied ? 'denied' : error ? 'rejected' : 'failed');
  }

  /** Makes a provider's text safe to print. */
  #quote(text: unknown): string {
    const redacted = this.#secrets.reduce((rest, secret) => rest.replaceAll(secret, '***'), String(text));
    return redacted.replace(/\p{Cc}/gu, ' ').slice(0, QUOTED_CHARS_MAX);
  }
}

const toHex = (number: number): string => `0x${number.toString(16)}`;
const malformed = (): RpcError => new RpcError('sent a malformed or inconsistent response');

/** Decodes percent escapes, and leaves a text with a malformed escape as it is. */
function unescaped(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Rethrows `error`, unless it shows that the node is reachable but refuses the call. */
export function ignoreRejection(error: unknown): undefined {
  if (!(error instanceof RpcError && (error.reason === 'rejected' || error.reason === 'denied'))) throw error;
}

function hex(value: unknown, bytes?: number): string {
  if (typeof value !== 'string' || !/^0x[0-9a-f]*$/i.test(value)) throw malformed();
  if (bytes !== undefined && value.length !== 2 + 2 * bytes) throw malformed();
  return value.toLowerCase();
}

function quantity(value: unknown): number {
  const number = Number(hex(value));
  if (!Number.isSafeInteger(number)) throw malformed();
  return number;
}

function parseLogs(result: unknown): Log[] {
  if (!Array.isArray(result)) throw malformed();
  return result.flatMap((entry) => {
    const { removed, blockNumber, blockHash, logIndex, transactionHash, address, topics, data } = Object(entry);
    if (removed === true) return [];
    if (!Array.isArray(topics)) throw malformed();
    return {
      block: { number: quantity(blockNumber), hash: hex(blockHash, 32) },
      logIndex: quantity(logIndex),
      transactionHash: hex(transactionHash, 32),
      address: hex(address, 20),
      topics: topics.map((topic) => hex(topic, 32)),
      data: hex(data),
    };
  });
}

/** Returns the logs that match `filter`, in the order of the chain and without duplicates. */
function select(logs: readonly Log[], { address, topics }: LogFilter): Log[] {
  return logs
    .filter((log) => log.address === address && topics.every((values, i) => values.includes(log.topics[i] ?? '')))
    .sort((a, b) => a.block.number - b.block.number || a.logIndex - b.logIndex)
    .filter((log, i, sorted) => {
      const previous = sorted[i - 1];
      if (previous?.block.number !== log.block.number) return true;
      if (previous.block.hash === log.block.hash && previous.logIndex !== log.logIndex) return true;
      if (JSON.stringify(previous) !== JSON.stringify(log)) throw malformed();
      return false;
    });
}

/** Tests a block's 2048-bit bloom filter, in which each address and topic sets three bits (Yellow Paper, 4.4.1). */
async function mayMatch(logsBloom: string, { address, topics }: LogFilter): Promise<boolean> {
  const { keccak_256: keccak } = await import('@noble/hashes/sha3');
  const bloom = BigInt(`0x0${logsBloom.slice(2)}`);
  const contains = (value: string): boolean => {
    const digest = Buffer.from(keccak(Buffer.from(value.slice(2), 'hex')));
    return [0, 2, 4].every((offset) => (bloom >> BigInt(digest.readUInt16BE(offset) % 2048)) & 1n);
  };
  return [[address], ...topics].every((values) => values.some(contains));
}
