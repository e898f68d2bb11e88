/**
 * Reads blocks and logs from an Ethereum node over JSON-RPC.
 *
 * The node's URL usually contains a key. No error of this module contains the URL, its credentials or a cause that might.
 */
import {
  AbortScope,
  backoffMs,
  isPlaintextUrl,
  plaintextRefused,
  systemCodeOf,
  ZkraftError,
} from '../../common/core/index.ts';
import { cancelled, parseObject, pause, proxyProblemOf, readText, retryAfterMs } from '../transport/transport.ts';

const TIMEOUT_MS = 30_000;
const RESPONSE_BYTES_MAX = 64 * 2 ** 20;
const RETRIES_MAX = 3;
const RETRY_AFTER_MS_MAX = 60_000;
const QUOTED_CHARS_MAX = 300;
/** A shorter part of a URL's subdomain, path or query, such as `v3`, is not a key, and hiding it would garble messages. */
const KEY_CHARS_MIN = 5;
/** The longest run of heights without a block that is recognized. */
const SKIPPED_HEIGHTS_MAX = 20;
const RANGE_BLOCKS_INITIAL = 10_000;
const RANGE_BLOCKS_MAX = 1_000_000;
/** Number of ranges after which a refused length is tried again, because the cause may have been the number of logs. */
const RANGES_PER_PROBE = 32;

export interface BlockId {
  readonly number: number;
  readonly hash: string;
}

export interface Block extends BlockId {
  readonly parentHash: string;
  readonly logsBloom: string;
  /** Whether the chain has no block at this height. `hash` and `parentHash` are then both the previous block's hash. */
  readonly isSkipped?: boolean;
}

/** The place of a log in the chain. Most nodes number the logs of a block, but some those of each transaction. */
export interface LogPosition {
  readonly block: BlockId;
  readonly transactionIndex: number;
  readonly logIndex: number;
}

/** Returns a negative number if `a` precedes `b`, and 0 if they are at the same place. */
export const comparePositions = (a: LogPosition, b: LogPosition): number =>
  a.block.number - b.block.number || a.transactionIndex - b.transactionIndex || a.logIndex - b.logIndex;

/** All strings are lowercase hexadecimal. */
export interface Log extends LogPosition {
  readonly transactionHash: string;
  readonly address: string;
  readonly topics: readonly string[];
  readonly data: string;
}

/** Selects the logs of `address` that have, at each position of `topics`, one of the listed values. Null allows any. */
export interface LogFilter {
  readonly address: string;
  readonly topics: readonly (readonly string[] | null)[];
}

/** A failure that says nothing about the chain. `reason` is `rejected` if the node itself responded with an error or null. */
export class RpcError extends ZkraftError {
  readonly reason: 'rejected' | 'throttled' | 'denied' | 'failed';
  /** Whether the node said that the called function reverted. */
  isRevert = false;
  readonly #clause: string;

  constructor(clause: string, reason: RpcError['reason'] = 'failed', remedy?: string) {
    super('rpc_unavailable', `the RPC node ${clause}`, { remedy });
    this.reason = reason;
    this.#clause = clause;
  }

  withRemedy(remedy: string): RpcError {
    return new RpcError(this.#clause, this.reason, remedy);
  }
}

/**
 * Finds the longest range of blocks for which a provider returns logs, by bisection, and stays there. Providers state their
 * limits in too many forms to parse.
 */
export class RangeLimit {
  /** The length of the next range. */
  blocks: number;
  readonly #blocksMax: number;
  #served = 0;
  #refused = Number.POSITIVE_INFINITY;
  #ranges = 0;

  constructor(blocksMax?: number) {
    this.blocks = blocksMax ?? RANGE_BLOCKS_INITIAL;
    this.#blocksMax = blocksMax ?? RANGE_BLOCKS_MAX;
  }

  recordSuccess(blocks: number): void {
    this.#served = Math.max(this.#served, blocks);
    if (this.#served >= this.#refused) this.#refused = Number.POSITIVE_INFINITY;
    this.#ranges += 1;
    const isProbeDue = this.#ranges % RANGES_PER_PROBE === 0;
    const target = isProbeDue ? this.#refused : (this.#served + this.#refused) / 2;
    this.blocks = Math.floor(Math.min(this.#blocksMax, target, Math.max(this.blocks, 2 * blocks)));
  }

  /** Records the failure of a range of several blocks. Only a refusal shows that a length is no longer served. */
  recordFailure(blocks: number, isRefusal: boolean): void {
    if (isRefusal && this.#served >= blocks) this.#served = 0;
    const isLimit = this.#served < blocks;
    if (isLimit) this.#refused = blocks;
    this.blocks = Math.floor(((isLimit ? this.#served : 0) + blocks) / 2);
  }
}

export class EvmNode {
  readonly #url: URL;
  readonly #headers: Record<string, string> = { 'content-type': 'application/json' };
  readonly #secrets: readonly string[];
  readonly #fetch: typeof fetch;
  readonly #retryMs: number;
  readonly #signal: AbortSignal | undefined;
  /** The height of the latest block that the node has reported. */
  #head = 0;

  /** `retryMs` is the longest delay before the first retry of a call. */
  constructor(rpcUrl: string, retryMs: number, signal: AbortSignal | undefined, send = fetch, allowPlaintext = false) {
    const url = URL.canParse(rpcUrl) ? new URL(rpcUrl) : undefined;
    if (url === undefined || !/^https?:$/.test(url.protocol)) {
      const message = 'rpcUrl (--rpc-url) must be a URL that starts with http:// or https://';
      throw new ZkraftError('invalid_request', message, { field: 'rpcUrl' });
    }
    const { username, password, hostname, pathname, search } = url;
    const mayHoldKey = `${username}${password}${pathname}${search}` !== '/';
    if (mayHoldKey && isPlaintextUrl(url) && allowPlaintext !== true) {
      throw plaintextRefused({
        field: 'rpcUrl',
        exposure: 'rpcUrl (--rpc-url) has a user name, path or query, which can hold a key and would reach the node',
        secure: 'use https://',
        allow: 'give --allow-plaintext, or pass allowPlaintext: true to followTree',
      });
    }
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
  async block(number: number | 'latest'): Promise<Block> {
    try {
      return await this.#withRetries(() => this.#header(number));
    } catch (error) {
      if (number === 'latest' || !(error instanceof RpcError) || error.reason !== 'rejected') throw error;
      // Some chains, such as Filecoin, skip heights. The blocks on both sides then are parent and child.
      const next = await this.#nearest(number, 1);
      if (next === undefined || (await this.#nearest(number, -1))?.hash !== next.parentHash) throw error;
      return { number, hash: next.parentHash, parentHash: next.parentHash, logsBloom: '0x', isSkipped: true };
    }
  }

  async #nearest(number: number, step: 1 | -1): Promise<Block | undefined> {
    for (let n = number + step; n >= 0 && n <= this.#head && Math.abs(n - number) <= SKIPPED_HEIGHTS_MAX; n += step) {
      const block = await this.#header(n).catch(ignoreRejection);
      if (block !== undefined) return block;
    }
    return undefined;
  }

  async #header(number: number | 'latest'): Promise<Block> {
    const block = await this.#attempt('eth_getBlockByNumber', [number === 'latest' ? number : toHex(number), false]);
    if (block === null) throw new RpcError(`does not have block ${number}`, 'rejected');
    const { number: height, hash, parentHash, logsBloom } = Object(block);
    if (number === 'latest') this.#head = quantity(height);
    else if (quantity(height) !== number) throw malformed();
    const bloom = hex(logsBloom ?? '0x');
    return { number: quantity(height), hash: hex(hash, 32), parentHash: hex(parentHash), logsBloom: bloom };
  }

  /** Returns whether `block` is in the node's current chain. */
  async has({ number, hash }: BlockId): Promise<boolean> {
    return (await this.block(number)).hash === hash;
  }

  async hasCode(address: string): Promise<boolean> {
    return hex(await this.#call('eth_getCode', [address, 'latest'])) !== '0x';
  }

  /** Returns the first word that a function returns, by default at the head, or undefined if it reverts or returns none. */
  word(to: string, data: string, at?: BlockId): Promise<bigint | undefined> {
    const call = (block: unknown) =>
      this.#attempt('eth_call', [{ to, data }, block]).catch((error: unknown) => {
        if (!(error instanceof RpcError && error.isRevert)) throw error;
        return '0x';
      });
    return this.#withRetries(async () => {
      let output = await (at === undefined ? call('latest') : call({ blockHash: at.hash }).catch(ignoreRejection));
      // Not every node can select a block by its hash (EIP-1898).
      if (at !== undefined && output === undefined) {
        output = await call(toHex(at.number));
        if (!(await this.has(at))) throw reorganized();
      }
      return hex(output).length < 66 ? undefined : BigInt(hex(output).slice(0, 66));
    });
  }

  /** Returns the logs of a range of blocks, in order. Does not retry, because a shorter range may be needed. */
  async rangeLogs(filter: LogFilter, from: number, to: number): Promise<Log[]> {
    const query = { ...filter, fromBlock: toHex(from), toBlock: toHex(to) };
    const logs = select(parseLogs(await this.#attempt('eth_getLogs', [query])), filter);
    return logs.filter(({ block }) => block.number >= from && block.number <= to);
  }

  /** Returns the logs of one block, in order. Unlike a range, a hash cannot select another fork's logs (EIP-234). */
  async blockLogs(filter: LogFilter, { number, hash, logsBloom, isSkipped }: Block): Promise<Log[]> {
    if (isSkipped) return [];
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
    const limit = new AbortScope(this.#signal, TIMEOUT_MS);
    let response: Response;
    let text: string | undefined;
    try {
      this.#signal?.throwIfAborted();
      const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
      const request = { method: 'POST', headers: this.#headers, body, signal: limit.signal };
      response = await this.#fetch(this.#url, { ...request, redirect: 'manual' });
      text = await readText(response, RESPONSE_BYTES_MAX);
    } catch (thrown) {
      if (this.#signal?.aborted) throw cancelled(this.#signal);
      // A proxy variable is malformed. Replace the error's remedy, which names the node's host: that can contain a key.
      if (thrown instanceof ZkraftError)
        throw new ZkraftError(thrown.code, thrown.problem, {
          remedy: "correct it, or add the RPC node's host to no_proxy",
        });
      const proxyProblem = proxyProblemOf(thrown);
      if (proxyProblem !== undefined) throw new RpcError(`is unreachable, because ${proxyProblem}`);
      if (limit.isTimedOut) throw new RpcError(`did not respond to ${method} within ${TIMEOUT_MS / 1000} s`);
      throw new RpcError(`cannot be reached (${systemCodeOf((thrown as Error).cause) ?? 'connection failed'})`);
    } finally {
      limit.release();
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
    const failure = new RpcError(problem, isDenied ? 'denied' : error ? 'rejected' : 'failed');
    failure.isRevert = /revert/i.test(Object(error).message ?? error);
    throw failure;
  }

  /** Shortens a provider's text, and removes the secrets from it. */
  #quote(text: unknown): string {
    const redacted = this.#secrets.reduce((rest, secret) => rest.replaceAll(secret, '***'), String(text));
    return redacted.slice(0, QUOTED_CHARS_MAX);
  }
}

const toHex = (number: number): string => `0x${number.toString(16)}`;
export const reorganized = (): RpcError => new RpcError('switched to another fork during a read');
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
function ignoreRejection(error: unknown): undefined {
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
    const { removed, blockNumber, blockHash, transactionIndex, logIndex, transactionHash, address, topics, data } =
      Object(entry);
    if (removed === true) return [];
    if (!Array.isArray(topics)) throw malformed();
    return {
      block: { number: quantity(blockNumber), hash: hex(blockHash, 32) },
      transactionIndex: quantity(transactionIndex ?? '0x0'),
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
    .filter(
      (log) => log.address === address && topics.every((values, i) => values?.includes(log.topics[i] ?? '') ?? true),
    )
    .sort(comparePositions)
    .filter((log, i, sorted) => {
      const previous = sorted[i - 1];
      if (previous?.block.number !== log.block.number) return true;
      if (previous.block.hash === log.block.hash && comparePositions(previous, log) !== 0) return true;
      if (JSON.stringify(previous) !== JSON.stringify(log)) throw malformed();
      return false;
    });
}

/** Decodes `0x` and hexadecimal digits. Under jsdom, the libraries for hashes and the ABI reject a `Buffer`. */
export const bytesOfHex = (hex: string): Uint8Array => new Uint8Array(Buffer.from(hex.slice(2), 'hex'));

/**
 * Tests a block's 2048-bit bloom filter, in which each address and topic sets three bits (Yellow Paper, 4.4.1). A filter
 * of all ones counts as absent, because Filecoin's Lotus sends it for blocks without logs too.
 */
async function mayMatch(logsBloom: string, { address, topics }: LogFilter): Promise<boolean> {
  if (/^0xf+$/i.test(logsBloom)) return false;
  const { keccak_256: keccak } = await import('@noble/hashes/sha3');
  const bloom = BigInt(`0x0${logsBloom.slice(2)}`);
  const contains = (value: string): boolean => {
    const digest = Buffer.from(keccak(bytesOfHex(value)));
    return [0, 2, 4].every((offset) => (bloom >> BigInt(digest.readUInt16BE(offset) % 2048)) & 1n);
  };
  return [[address], ...topics].every((values) => values?.some(contains) ?? true);
}
