/**
 * Records recently rejected peers for `zkraft admin raft status` and the log.
 *
 * Rejected peers retry indefinitely and can claim any name, so the list is bounded. While a rejection remains in the
 * list, its repetitions are logged at most once a minute.
 */

import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Server } from '@grpc/grpc-js';
import { LRUCache } from 'lru-cache';
import { http2ServersOf } from '../../common/rpc/index.ts';
import type { Refusal } from '../node/ports.ts';
import { describeTlsFailure, tlsFailureIn } from './connection-errors.ts';

export const REJECTIONS_MAX = 16;
const LOG_INTERVAL_MS = 60_000;

interface RejectionRecord {
  rejection: Refusal;
  loggedMs: number;
}

export class RejectionLog {
  readonly #now: () => number;
  readonly #records = new LRUCache<string, RejectionRecord>({ max: REJECTIONS_MAX });

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Records a rejection. Returns true if the caller should log it. */
  record(peer: string, reason: string): boolean {
    const nowMs = this.#now();
    const key = `${peer}\n${reason}`;
    const before = this.#records.get(key);
    const shouldLog = before === undefined || nowMs - before.loggedMs >= LOG_INTERVAL_MS;
    const rejection = { peer, reason, count: (before?.rejection.count ?? 0) + 1, lastMs: nowMs };
    this.#records.set(key, { rejection, loggedMs: shouldLog ? nowMs : (before?.loggedMs ?? nowMs) });
    return shouldLog;
  }

  /** Returns the recorded rejections, newest first. */
  all(): readonly Refusal[] {
    return [...this.#records.values()].map(({ rejection }) => rejection);
  }
}

type FailureListener = (from: string, detail: string) => void;
type HandshakeSocket = Pick<TLSSocket, 'authorizationError' | 'remoteAddress'> & { readonly _parent?: Socket };

/**
 * Calls `onFailure` for failed TLS handshakes, which gRPC does not report. Call this function once the server listens.
 * Failures without a recognized TLS cause, such as port scans, are ignored.
 */
export function onTlsHandshakeFailure(server: Server, onFailure: FailureListener): void {
  for (const http2Server of http2ServersOf(server)) {
    // Node.js caches `remoteAddress` on first access. Read it now to keep the address after the socket is destroyed.
    http2Server.on('connection', (socket: Socket) => void socket.remoteAddress);
    http2Server.on('tlsClientError', (error: Error & { readonly code?: string }, socket: HandshakeSocket) => {
      const failure = tlsFailureIn(String(socket.authorizationError ?? error.code ?? ''));
      if (failure === undefined) return;
      const from = socket.remoteAddress ?? socket._parent?.remoteAddress ?? 'an unknown address';
      onFailure(from, describeTlsFailure(failure, `the client at ${from}`));
    });
  }
}
