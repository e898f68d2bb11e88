/**
 * A fixture for attacks on a gateway process with PostgreSQL and API key authentication.
 *
 * Clients use raw sockets bound to different loopback addresses, so per-address limits can be tested on one machine.
 */
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Scope } from '../../src/common/index.ts';
import { newApiKey, openStore, type Store } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { startTarget, type Target, type TargetOptions } from './target.ts';

const DEPTH = 4;
export const HONEST_ADDRESS = '127.0.0.1';
export const HOSTILE_ADDRESS = '127.0.0.66';

export interface GatewayFixture {
  readonly target: Target;
  readonly port: number;
  readonly store: Store;
  /** Creates an API key for the owner `name` and returns its Authorization header value. */
  key(name: string, scopes?: readonly Scope[], expiresInMs?: number): Promise<string>;
  /** Marks a task as cancelled in the database, as the leading coordinator would. */
  cancelTask(taskId: string): Promise<void>;
  close(): Promise<void>;
}

export async function startGatewayFixture(gateway: TargetOptions['gateway'] = {}): Promise<GatewayFixture> {
  const [postgres, keys] = await Promise.all([startTestPostgres(), makeMerkleKeys(DEPTH)]);
  const connectionString = await postgres.createDatabase();
  const store = await openStore({ encryptionKeys, connectionString });
  const target = await startTarget({
    role: 'gateway',
    connectionString,
    artifactsDir: keys.dir,
    gateway: { keyed: true, 'zkp.merkle_tree_depth': DEPTH, ...gateway },
  });
  return {
    target,
    port: target.ports.http ?? 0,
    store,
    key: async (name, scopes = ['submit', 'read', 'cancel'], expiresInMs) => {
      const { key, hash } = newApiKey();
      const created = { name, hash, scopes, ...(expiresInMs === undefined ? {} : { expiresInMs }) };
      await store.keys.create(created, { actor: 'test', requestId: 'test' });
      return `Bearer ${key}`;
    },
    cancelTask: async (taskId) => {
      const fixture = await store.scheduling.claimCluster('test-cluster');
      const fenceIndex = fixture.cursor + 1;
      await store.scheduling.project(fixture, fixture.cursor, fenceIndex, [
        {
          taskId,
          fenceIndex,
          status: 'cancelled',
          attempt: 0,
          workerId: null,
          leaseEpoch: null,
          notBeforeMs: null,
          startedAtMs: null,
          completedAtMs: Date.now(),
          proof: null,
          publicSignals: null,
          errorCode: 'task_cancelled',
          errorMessage: 'cancelled by the test',
        },
      ]);
    },
    close: async () => {
      await target.stop();
      await store.close();
      await postgres.stop();
      await keys.remove();
    },
  };
}

export interface Reply {
  readonly status: number;
  readonly head: string;
  // biome-ignore lint/suspicious/noExplicitAny: tests inspect responses of any shape
  readonly json: any;
}

const CRLF = '\r\n';

/**
 * Formats a raw HTTP request with `headers` unchanged. Adds only Host, `Connection: close` and, if there is a body,
 * Content-Length.
 */
export function requestText(method: string, path: string, headers: readonly string[] = [], body?: string): string {
  const length = body === undefined ? [] : [`Content-Length: ${Buffer.byteLength(body)}`];
  const lines = [`${method} ${path} HTTP/1.1`, 'Host: 127.0.0.1', ...length, 'Connection: close', ...headers];
  return `${lines.join(CRLF)}${CRLF}${CRLF}${body ?? ''}`;
}

/**
 * Opens a connection. If a flood overflows the server's accept queue, the kernel can forget a connection that the client
 * regards as open. Keepalive probes close it, because a client that sends nothing would never notice.
 */
export function dial(port: number, localAddress: string): Socket {
  const socket = connect({ port, host: '127.0.0.1', localAddress, noDelay: true });
  socket.setKeepAlive(true, 5_000);
  socket.on('error', () => {});
  return socket;
}

/**
 * Opens a connection, writes each of `pieces`, and returns all data received until the server closes the connection. A
 * numeric piece is a pause in milliseconds. Throws if the connection is still open `limitMs` after the last piece.
 */
export async function exchange(
  port: number,
  pieces: readonly (string | Uint8Array | number)[],
  localAddress = HOSTILE_ADDRESS,
  limitMs = 60_000,
): Promise<string> {
  const socket = dial(port, localAddress);
  const received: Uint8Array[] = [];
  socket.on('data', (chunk) => received.push(chunk));
  const closed = new Promise<boolean>((resolve) => socket.once('close', () => resolve(true)));
  for (const piece of pieces) {
    if (socket.destroyed) break;
    if (typeof piece === 'number') await sleep(piece);
    else socket.write(piece);
  }
  const timer = new AbortController();
  const late = sleep(limitMs, false, { signal: timer.signal }).catch(() => false);
  const ended = await Promise.race([closed, late]);
  timer.abort();
  socket.destroy();
  if (!ended) throw new Error(`the connection was still open after ${limitMs} ms`);
  return Buffer.concat(received).toString('utf8');
}

/** Parses the HTTP responses in `text`. */
export function repliesIn(text: string): Reply[] {
  return text
    .split(/(?=HTTP\/1\.1 \d{3} )/)
    .filter((service) => service.startsWith('HTTP/1.1 '))
    .map((service) => {
      const [head = '', body = ''] = service.split(`${CRLF}${CRLF}`);
      return { status: Number(head.split(' ')[1]), head, json: body.startsWith('{') ? JSON.parse(body) : undefined };
    });
}

/** Sends one request from `localAddress` and returns the response. */
export async function request(
  port: number,
  method: string,
  path: string,
  headers: readonly string[] = [],
  body?: unknown,
  localAddress = HOSTILE_ADDRESS,
): Promise<Reply> {
  const text = body === undefined || typeof body === 'string' ? body : JSON.stringify(body);
  const type = text === undefined ? [] : ['Content-Type: application/json'];
  const response = await exchange(port, [requestText(method, path, [...type, ...headers], text)], localAddress);
  const [reply] = repliesIn(response);
  if (reply === undefined) throw new Error(`no response to ${method} ${path}: ${response.slice(0, 200)}`);
  return reply;
}
