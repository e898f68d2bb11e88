/** A JSON-RPC node with one contract, whose logs are given. It has no forks, and responds at once. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { keccak_256 as keccak } from '@noble/hashes/sha3';

export const CONTRACT = `0x${'11'.repeat(20)}`;
/** A common limit of providers. */
const LOGS_MAX = 10_000;

export interface SimulatedEvent {
  readonly block: number;
  /** Such as `Added(uint256,uint256)`. No argument is indexed. */
  readonly signature: string;
  readonly words: readonly bigint[];
  /** The contract's root after the event. */
  readonly root: bigint;
}

export interface RpcRequest {
  readonly method: string;
  // biome-ignore lint/suspicious/noExplicitAny: each method has its own parameters
  readonly params: any[];
}

const quantity = (number: number): string => `0x${number.toString(16)}`;
const word = (value: bigint | number): string => value.toString(16).padStart(64, '0');
/** The hash of a block is its number plus one. */
const hashOf = (block: number): string => `0x${word(block + 1)}`;

/**
 * Returns the function that computes the node's results, and throws its errors. `events` must be in order, and a caller may
 * add to them. Every function of the contract returns its root.
 */
export function simulatedNode(chain: { head: number; readonly events: readonly SimulatedEvent[] }) {
  const topics = new Map<string, string>();
  const topicOf = (signature: string): string => {
    if (!topics.has(signature)) topics.set(signature, `0x${Buffer.from(keccak(signature)).toString('hex')}`);
    return topics.get(signature) as string;
  };
  return ({ method, params: [first, second] }: RpcRequest): unknown => {
    const { head, events } = chain;
    if (method === 'eth_chainId' || method === 'eth_getCode') return '0x01';
    if (method === 'eth_getBlockByNumber') {
      const number = first === 'latest' ? head : Number(first);
      return number > head ? null : { number: quantity(number), hash: hashOf(number), parentHash: hashOf(number - 1) };
    }
    if (method === 'eth_call') {
      const at = second === 'latest' ? head : second.blockHash ? second.blockHash - 1 : Number(second);
      return `0x${word(events.findLast(({ block }) => block <= at)?.root ?? 0)}`;
    }
    const [from, to] = first.blockHash
      ? [first.blockHash - 1, first.blockHash - 1]
      : [Number(first.fromBlock), Number(first.toBlock)];
    const start = events.findIndex(({ block }) => block >= from);
    const end = events.findLastIndex(({ block }) => block <= to) + 1;
    if (start < 0) return [];
    if (end - start > LOGS_MAX) throw new Error(`query returned more than ${LOGS_MAX} results`);
    return events.slice(start, end).map(({ block, signature, words }, i) => ({
      address: CONTRACT,
      blockNumber: quantity(block),
      blockHash: hashOf(block),
      transactionHash: `0x${word(start + i)}`,
      transactionIndex: quantity(start + i),
      logIndex: quantity(start + i),
      topics: [topicOf(signature)],
      data: `0x${words.map(word).join('')}`,
    }));
  };
}

/** Serves `respond` over HTTP, by default on a free loopback port. It may return a promise, and an error that it throws becomes a JSON-RPC error. */
export async function serveNode(respond: (request: RpcRequest) => unknown, host = '127.0.0.1', port = 0) {
  const server = createServer(async (request, response) => {
    const body = await json(request)
      .then(async (call) => ({ result: await respond(call as RpcRequest) }))
      .catch(({ message }: Error) => ({ error: { code: -32_000, message } }));
    response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, ...body }));
  });
  await once(server.listen(port, host), 'listening');
  return {
    url: `http://${host}:${(server.address() as AddressInfo).port}`,
    close: () => server.close().closeAllConnections(),
  };
}
