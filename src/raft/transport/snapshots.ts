/** The sending and receiving sides of the `InstallSnapshot` RPC. */
import { createHash } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClientWritableStream, ServiceError } from '@grpc/grpc-js';
import { backoffMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { raftPeer } from '../../common/rpc/index.ts';
import type { SnapshotMessage } from '../core/index.ts';
import type { PeerIdentity, TransportHost } from '../node/ports.ts';
import type { SnapshotWriter } from '../storage/index.ts';
import type { NodeId, SnapshotMetadata } from '../types.ts';
import { decodeConfState, encodeConfState, number } from './codec.ts';
import { dial } from './dial.ts';
import { checkName, helloTo } from './handshake.ts';
import type { LinkTarget } from './link.ts';
import {
  SNAPSHOT_CHUNK_BYTES_MAX,
  SNAPSHOT_SEND_CHUNK_BYTES,
  type TransportLimits,
  type TransportObserver,
} from './options.ts';
import type { TransportSecurity } from './security.ts';

export interface SnapshotSenderOptions {
  readonly host: TransportHost;
  readonly security: TransportSecurity;
  readonly limits: TransportLimits;
  readonly observer: TransportObserver;
  readonly logger: Logger;
}

const RETRY_BACKOFF = { initialMs: 1_000, capMs: 30_000 };

type Call = ClientWritableStream<raftPeer.InstallSnapshotRequest>;
type Content = NonNullable<raftPeer.InstallSnapshotRequest['content']>;

/**
 * Sends snapshots over dedicated connections, reading from the snapshot store only as fast as the peer accepts data.
 *
 * Each peer has at most one transfer; a second request fails immediately and the Raft core retries. The sender always
 * reports the outcome through `host.snapshotSent`, because the leader pauses replication to the peer during a transfer.
 */
export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  /** Abort controllers of the transfers in progress, by peer. */
  readonly #active = new Map<NodeId, AbortController>();
  readonly #completions = new Set<Promise<void>>();
  /** Number of consecutive failed transfers, by peer. */
  readonly #failures = new Map<NodeId, number>();

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
  }

  send(message: SnapshotMessage, target: LinkTarget | undefined): void {
    const { host, logger } = this.#options;
    const { to } = message;
    const report = (outcome: 'arrived' | 'failed'): void => void setImmediate(() => host.snapshotSent(to, outcome));
    if (target === undefined || this.#active.has(to)) {
      report('failed');
      return;
    }
    const abort = new AbortController();
    this.#active.set(to, abort);
    const logFields = { peer: target.name, index: message.snapshot.metadata.index };
    const completion = this.#send(message, target, abort)
      .then(
        () => {
          logger.info(logFields, 'sent a snapshot to a Raft peer');
          return 'arrived' as const;
        },
        (error: unknown) => {
          const { code, message: reason } = ZkraftError.from(error);
          logger.warn({ ...logFields, code, reason }, 'failed to send a snapshot to a Raft peer');
          return 'failed' as const;
        },
      )
      .then(async (outcome) => {
        await this.#backOff(to, outcome, abort.signal);
        this.#active.delete(to);
        this.#completions.delete(completion);
        report(outcome);
      });
    this.#completions.add(completion);
  }

  /**
   * Delays the report of a repeated transfer failure. The leader retries almost immediately after a report, but the
   * cause of the failure, such as a full disk on the follower, may persist. The first failure is reported at once.
   */
  async #backOff(to: NodeId, outcome: 'arrived' | 'failed', signal: AbortSignal): Promise<void> {
    const failures = this.#failures.get(to) ?? 0;
    this.#failures.delete(to);
    if (outcome === 'arrived' || signal.aborted) return;
    this.#failures.set(to, failures + 1);
    if (failures > 0)
      await sleep(backoffMs(failures - 1, RETRY_BACKOFF), undefined, { signal, ref: false }).catch(() => {});
  }

  /** Aborts the transfer to a removed member. */
  cancel(nodeId: NodeId): void {
    this.#failures.delete(nodeId);
    this.#active.get(nodeId)?.abort(new ZkraftError('cancelled', 'the peer was removed from the cluster'));
  }

  async close(): Promise<void> {
    for (const abort of this.#active.values()) abort.abort(new ZkraftError('cancelled', 'this node is stopping'));
    await Promise.all(this.#completions);
  }

  async #send(message: SnapshotMessage, target: LinkTarget, abort: AbortController): Promise<void> {
    const { host, security, limits, observer } = this.#options;
    const { metadata } = message.snapshot;
    const store = host.snapshots();
    if (store === undefined) throw new ZkraftError('shutting_down', 'cannot send a snapshot: the Raft log is not open');
    const { client, close, reason } = dial({
      address: target.address,
      security,
      limits,
      check: (name) => target.name !== '' && checkName(target.name, { kind: 'certificate', name }),
    });
    const progress = stallTimer(limits.snapshotStallMs, abort);
    let call: Call | undefined;
    try {
      const response = new Promise<void>((resolve, reject) => {
        call = client.installSnapshot((error: ServiceError | null) => (error === null ? resolve() : reject(error)));
        call.on('error', reject);
        abort.signal.addEventListener('abort', () => reject(abort.signal.reason), { once: true });
      });
      // Avoid an unhandled rejection if the call fails while a chunk is being read from disk.
      response.catch(() => {});
      const write = async (content: Content): Promise<void> => {
        await Promise.race([written(call as Call, content), response]);
        abort.signal.throwIfAborted();
        progress.refresh();
      };
      const { confState, index, term } = metadata;
      const header: raftPeer.SnapshotHeader = {
        hello: helloTo(host.identity(), target),
        term: BigInt(message.term),
        lastIndex: BigInt(index),
        lastTerm: BigInt(term),
        confState: encodeConfState(confState),
      };
      await write({ $case: 'header', value: header });
      const hash = createHash('sha256');
      let stateBytes = 0;
      for await (const chunk of store.read(metadata)) {
        for (let at = 0; at < chunk.length; at += SNAPSHOT_SEND_CHUNK_BYTES) {
          const piece = chunk.subarray(at, at + SNAPSHOT_SEND_CHUNK_BYTES);
          hash.update(piece);
          stateBytes += piece.length;
          await write({ $case: 'chunk', value: piece });
          observer.snapshotSent?.(target.name, piece.length);
        }
      }
      await write({ $case: 'end', value: { stateBytes: BigInt(stateBytes), sha256: hash.digest() } });
      call?.end();
      // The peer responds after it has synced the snapshot to disk.
      await response;
    } catch (error) {
      throw reason(error);
    } finally {
      progress.stop();
      call?.cancel();
      close();
    }
  }
}

/**
 * Writes one message. If the stream has ended, the returned promise never settles, so the caller must race that promise
 * against the call's response.
 */
const written = (call: Call, content: Content): Promise<void> =>
  new Promise((resolve) => {
    call.write({ content }, () => resolve());
  });

/** Starts a timer that aborts the transfer if `stallMs` passes without a call to `refresh`. */
function stallTimer(stallMs: number, abort: AbortController): { refresh(): void; stop(): void } {
  const timer = setTimeout(() => {
    abort.abort(new ZkraftError('peer_unreachable', `the snapshot transfer made no progress for ${stallMs} ms`));
  }, stallMs);
  return { refresh: () => void timer.refresh(), stop: () => clearTimeout(timer) };
}

export interface SnapshotReceiverOptions {
  readonly host: TransportHost;
  readonly limits: TransportLimits;
  readonly observer: TransportObserver;
}

interface Incoming {
  readonly abort: AbortController;
  readonly end: Promise<void>;
}

/**
 * Writes each incoming snapshot to the snapshot store, and notifies the Raft node only after the snapshot is durable.
 *
 * A new transfer aborts the previous one from the same sender. The partial file of a failed transfer is deleted. If the
 * disk is slow, gRPC buffers a limited number of chunks in memory and then pauses the sender.
 */
export class SnapshotReceiver {
  readonly #options: SnapshotReceiverOptions;
  readonly #incoming = new Map<NodeId, Incoming>();

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  /** Receives the rest of the stream after `header`. The caller must end `requests` when `abort` fires. */
  async receive(
    from: PeerIdentity,
    header: raftPeer.SnapshotHeader,
    requests: AsyncIterator<raftPeer.InstallSnapshotRequest>,
    abort: AbortController,
  ): Promise<void> {
    const before = this.#incoming.get(from.nodeId);
    before?.abort.abort(new ZkraftError('cancelled', 'the sender started another snapshot transfer'));
    const work = (async () => {
      await before?.end;
      await this.#receive(from, header, requests, abort);
    })();
    const incoming = { abort, end: work.catch(() => {}) };
    this.#incoming.set(from.nodeId, incoming);
    try {
      await work;
    } finally {
      if (this.#incoming.get(from.nodeId) === incoming) this.#incoming.delete(from.nodeId);
    }
  }

  async close(): Promise<void> {
    const all = [...this.#incoming.values()];
    for (const { abort } of all) abort.abort(new ZkraftError('shutting_down', 'this node is stopping'));
    await Promise.all(all.map(({ end }) => end));
  }

  async #receive(
    from: PeerIdentity,
    header: raftPeer.SnapshotHeader,
    requests: AsyncIterator<raftPeer.InstallSnapshotRequest>,
    abort: AbortController,
  ): Promise<void> {
    const { host, limits } = this.#options;
    const metadata: SnapshotMetadata = {
      index: number(header.lastIndex, 'last_index'),
      term: number(header.lastTerm, 'last_term'),
      confState: decodeConfState(header.confState),
    };
    const term = number(header.term, 'term');
    const store = host.snapshots();
    if (store === undefined) {
      throw new ZkraftError('shutting_down', 'the Raft log is not open because this node is starting or stopping', {
        remedy: 'retry later',
      });
    }
    const progress = stallTimer(limits.snapshotStallMs, abort);
    try {
      const writer = await store.create(metadata);
      try {
        await this.#write(from.name, writer, requests, abort.signal, progress.refresh);
      } catch (error) {
        await writer.abort();
        throw abort.signal.aborted ? abort.signal.reason : error;
      }
    } finally {
      progress.stop();
    }
    const to = host.identity().nodeId;
    const snapshot = { data: new Uint8Array(), metadata };
    host.receive({ type: 'snapshot', from: from.nodeId, to, term, snapshot });
  }

  async #write(
    peer: string,
    writer: SnapshotWriter,
    requests: AsyncIterator<raftPeer.InstallSnapshotRequest>,
    signal: AbortSignal,
    onProgress: () => void,
  ): Promise<void> {
    let stateBytes = 0;
    for (;;) {
      signal.throwIfAborted();
      const next = await requests.next();
      onProgress();
      const content = next.done ? undefined : next.value.content;
      switch (content?.$case) {
        case 'chunk': {
          const { length } = content.value;
          if (length > SNAPSHOT_CHUNK_BYTES_MAX) {
            throw invalid('chunk', `has ${length} bytes (maximum ${SNAPSHOT_CHUNK_BYTES_MAX})`);
          }
          stateBytes += length;
          await writer.write(content.value);
          this.#options.observer.snapshotReceived?.(peer, length);
          break;
        }
        case 'end': {
          if (number(content.value.stateBytes, 'state_bytes') !== stateBytes) {
            throw invalid('state_bytes', `is ${content.value.stateBytes}, but ${stateBytes} bytes were received`);
          }
          await writer.finish(content.value.sha256);
          return;
        }
        case 'header':
          throw invalid('header', 'was sent more than once');
        case undefined:
          throw invalid('end', 'is missing, so the snapshot is incomplete');
      }
    }
  }
}

const invalid = (field: string, problem: string): ZkraftError =>
  new ZkraftError('invalid_request', `invalid snapshot stream: ${field} ${problem}`, { field });
