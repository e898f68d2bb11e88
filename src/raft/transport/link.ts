/**
 * The outgoing message stream to one peer, with automatic reconnection.
 *
 * Only one frame (a batch of messages) is written at a time, so messages for a slow peer accumulate in the bounded
 * `SendQueue` instead of gRPC's unbounded buffer. When the stream breaks, the link drops the queued messages and
 * reports the peer as unreachable; Raft resends what is still needed. The link waits longer before reconnecting after a
 * rejected handshake, which usually needs operator action.
 */
import type { ClientDuplexStream } from '@grpc/grpc-js';
import { backoffMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { raftPeer } from '../../common/rpc/index.ts';
import type { PeerIdentity, PeerLink } from '../node/ports.ts';
import type { NodeId } from '../types.ts';
import { encodeMessage, messageBytes, type StreamMessage } from './codec.ts';
import { isConnectionRefused } from './connection-errors.ts';
import { dial } from './dial.ts';
import { checkName, helloTo } from './handshake.ts';
import type { DropReason, TransportLimits, TransportObserver } from './options.ts';
import type { TransportSecurity } from './security.ts';

export interface LinkTarget {
  readonly nodeId: NodeId;
  readonly name: string;
  readonly address: string;
}

export interface LinkOptions {
  readonly target: LinkTarget;
  /**
   * If true, the link connects immediately and reconnects after each failure. If false, the link connects only when
   * there is a message to send.
   */
  readonly isPersistent: boolean;
  readonly self: () => PeerIdentity;
  readonly security: TransportSecurity;
  readonly limits: TransportLimits;
  readonly observer: TransportObserver;
  readonly logger: Logger;
  readonly random: () => number;
  readonly unreachable: () => void;
  /** Called when a connection attempt fails with ECONNREFUSED. */
  readonly gone: () => void;
}

/** Time for which a peer can be unreachable without a warning, so that its start or restart causes none. */
const RESTART_MS = 20_000;

type Stream = ClientDuplexStream<raftPeer.SendMessagesRequest, raftPeer.SendMessagesResponse>;

interface Connection {
  readonly stream: Stream;
  /** Time at which the peer accepted the Hello; `undefined` until then. */
  openMs: number | undefined;
  isWriting: boolean;
  readonly end: () => void;
}

export class Link {
  readonly #options: LinkOptions;
  readonly #queue: SendQueue;
  #connection: Connection | undefined;
  #redial: NodeJS.Timeout | undefined;
  #failures = 0;
  /** Time of the first of `#failures`. */
  #failingSinceMs = 0;
  #isClosed = false;
  #isFlushing = false;
  #isReportScheduled = false;
  #lastLoggedError = '';
  #problem = '';
  #isRejected = false;

  constructor(options: LinkOptions) {
    this.#options = options;
    this.#queue = new SendQueue(options.limits);
    if (options.isPersistent) this.#dial();
  }

  get target(): LinkTarget {
    return this.#options.target;
  }

  get isPersistent(): boolean {
    return this.#options.isPersistent;
  }

  get status(): PeerLink {
    const problem = this.#problem;
    if (this.#connection?.openMs !== undefined) return { state: 'connected', problem: '' };
    if (problem === '') return { state: 'dialling', problem };
    return { state: this.#isRejected ? 'refused' : 'unreachable', problem };
  }

  /**
   * Cancels the reconnect delay that follows a rejected handshake. Called when the cause of the rejection may have been
   * resolved.
   */
  retry(): void {
    if (!this.#isRejected || this.#redial === undefined || this.#isClosed) return;
    clearTimeout(this.#redial);
    this.#redial = undefined;
    if (this.#options.isPersistent) this.#dial();
  }

  send(message: StreamMessage): void {
    if (this.#isClosed || this.#redial !== undefined) {
      this.#drop(1, 'disconnected');
      return;
    }
    const rejection = this.#queue.add(message);
    if (rejection === undefined) {
      if (this.#connection === undefined) this.#dial();
      else this.#flushLater();
      return;
    }
    this.#drop(1, rejection);
    if (rejection !== 'too-large') return;
    const { logger, limits } = this.#options;
    logger.error(
      { peer: this.target.name, type: message.type, bytes_max: limits.messageBytesMax },
      'dropped a Raft message that exceeds the size limit',
    );
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    clearTimeout(this.#redial);
    this.#drop(this.#queue.clear(), 'disconnected');
    this.#connection?.end();
    this.#connection = undefined;
  }

  #dial(): void {
    const { target, security, limits, self, observer, logger } = this.#options;
    const { client, close, reason } = dial({
      address: target.address,
      security,
      limits,
      check: (name) => target.name !== '' && checkName(target.name, { kind: 'certificate', name }),
    });
    const stream: Stream = client.sendMessages();
    const connection: Connection = {
      stream,
      openMs: undefined,
      isWriting: false,
      end: () => {
        clearTimeout(timeout);
        stream.cancel();
        close();
      },
    };
    const onClosed = (thrown: unknown): void => {
      connection.end();
      if (this.#connection === connection) this.#onClosed(reason(thrown), connection);
    };
    const timeout = setTimeout(() => {
      onClosed(
        new ZkraftError('peer_unreachable', `${target.address} did not respond within ${limits.handshakeMs} ms`, {
          remedy: 'check that the node is running and that its Raft port is reachable',
        }),
      );
    }, limits.handshakeMs);
    this.#connection = connection;
    stream.on('error', onClosed);
    stream.on('end', () =>
      onClosed(new ZkraftError('peer_unreachable', `the node at ${target.address} closed the Raft message stream`)),
    );
    stream.on('data', () => {
      if (connection.openMs !== undefined || this.#connection !== connection) return;
      clearTimeout(timeout);
      connection.openMs = performance.now();
      this.#lastLoggedError = '';
      this.#problem = '';
      observer.connected?.(target.name);
      logger.debug({ peer: target.name, address: target.address }, 'connected to a Raft peer');
      this.#flush();
    });
    stream.write({ content: { $case: 'hello', value: helloTo(self(), target) } });
  }

  /** Schedules a flush in a microtask, so that messages queued synchronously share a frame. */
  #flushLater(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    queueMicrotask(() => {
      this.#isFlushing = false;
      this.#flush();
    });
  }

  #flush(): void {
    const connection = this.#connection;
    if (connection?.openMs === undefined || connection.isWriting || this.#queue.length === 0) return;
    const { messages, bytes } = this.#queue.take();
    const request: raftPeer.SendMessagesRequest = {
      content: { $case: 'batch', value: { messages: messages.map(encodeMessage) } },
    };
    connection.isWriting = true;
    connection.stream.write(request, () => {
      connection.isWriting = false;
      if (this.#connection === connection) this.#flush();
    });
    const { observer, target } = this.#options;
    observer.sent?.(target.name, messages.length, bytes);
  }

  #onClosed(error: ZkraftError, { openMs }: Connection): void {
    const { limits, target, observer, logger, isPersistent, random } = this.#options;
    this.#connection = undefined;
    this.#problem = error.message;
    this.#isRejected = error.code === 'peer_refused' || error.code === 'invalid_request';
    // Reset the backoff only if the connection stayed open for longer than the maximum backoff delay.
    if (openMs !== undefined && performance.now() - openMs > limits.redialMsMax) this.#failures = 0;
    if (openMs !== undefined) observer.disconnected?.(target.name, error.message);
    if (this.#failures === 0) this.#failingSinceMs = performance.now();
    const mayBeRestarting =
      ['shutting_down', 'peer_unreachable'].includes(error.code) &&
      performance.now() - this.#failingSinceMs < RESTART_MS;
    const level = mayBeRestarting ? 'info' : 'warn';
    if (`${level} ${error.message}` !== this.#lastLoggedError) {
      this.#lastLoggedError = `${level} ${error.message}`;
      logger[level]({ peer: target.name, code: error.code, reason: error.message }, 'connection to a Raft peer failed');
    }
    this.#drop(this.#queue.clear(), 'disconnected');
    this.#reportUnreachable();
    if (isConnectionRefused(error)) this.#options.gone();
    const waitMs = this.#isRejected
      ? limits.rejectedRedialMs * (1 + random() / 4)
      : backoffMs(this.#failures, { initialMs: limits.redialMs, capMs: limits.redialMsMax }, random());
    this.#failures += 1;
    this.#redial = setTimeout(() => {
      this.#redial = undefined;
      if (isPersistent) this.#dial();
    }, waitMs);
  }

  #drop(messages: number, reason: DropReason): void {
    if (messages === 0) return;
    this.#options.observer.dropped?.(this.target.name, messages, reason);
    this.#reportUnreachable();
  }

  /** Reports the peer as unreachable. The callback is deferred so that `send` never re-enters the node. */
  #reportUnreachable(): void {
    if (this.#isReportScheduled || this.#isClosed) return;
    this.#isReportScheduled = true;
    setImmediate(() => {
      this.#isReportScheduled = false;
      if (!this.#isClosed) this.#options.unreachable();
    });
  }
}

type EnqueueFailure = 'full' | 'too-large';

interface Frame {
  readonly messages: readonly StreamMessage[];
  /** Upper bound on the encoded size. */
  readonly bytes: number;
}

/**
 * The outgoing messages for one peer, limited by count and by bytes. A full queue drops the message being added.
 * Appends are in log order, so dropping an older append would make the follower reject all later appends.
 */
class SendQueue {
  readonly #limits: TransportLimits;
  #waiting: StreamMessage[] = [];
  /** Number of consumed slots at the front of `#waiting`. They are trimmed once they make up half of the array. */
  #taken = 0;
  #bytes = 0;

  constructor(limits: TransportLimits) {
    this.#limits = limits;
  }

  get length(): number {
    return this.#waiting.length - this.#taken;
  }

  add(message: StreamMessage): EnqueueFailure | undefined {
    const bytes = messageBytes(message);
    const { messageBytesMax, queueMessagesMax, queueBytesMax } = this.#limits;
    if (bytes > messageBytesMax) return 'too-large';
    if (this.length >= queueMessagesMax || this.#bytes + bytes > queueBytesMax) return 'full';
    this.#waiting.push(message);
    this.#bytes += bytes;
    return undefined;
  }

  /** Removes the oldest messages that fit in one frame. Takes at least one message unless the queue is empty. */
  take(): Frame {
    const messages: StreamMessage[] = [];
    let bytes = 0;
    for (; this.#taken < this.#waiting.length; this.#taken += 1) {
      const message = this.#waiting[this.#taken] as StreamMessage;
      const more = messageBytes(message);
      if (messages.length > 0 && bytes + more > this.#limits.frameBytes) break;
      messages.push(message);
      bytes += more;
    }
    this.#bytes -= bytes;
    if (this.#taken * 2 >= this.#waiting.length) {
      this.#waiting = this.#waiting.slice(this.#taken);
      this.#taken = 0;
    }
    return { messages, bytes };
  }

  /** Empties the queue and returns the number of discarded messages. */
  clear(): number {
    const { length } = this;
    this.#waiting = [];
    this.#taken = 0;
    this.#bytes = 0;
    return length;
  }
}
