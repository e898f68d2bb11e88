/**
 * Implements zkraft.raft.v1.RaftPeerService: admits peers and receives their messages and snapshots.
 *
 * Each peer has at most one message stream. A new stream replaces the previous one, which is assumed to be abandoned.
 * Each stream starts with a Hello message that gives the peer's address. While the stream is open, that address takes
 * precedence over the member list, which may be outdated.
 */
import type { ServerDuplexStream, ServerReadableStream, sendUnaryData } from '@grpc/grpc-js';
import { type Logger, ZkraftError } from '../../common/index.ts';
import { type raftPeer, toServiceError } from '../../common/rpc/index.ts';
import { peerRefused } from '../membership/admission.ts';
import type { PeerIdentity, Refusal, TransportHost } from '../node/ports.ts';
import type { NodeId } from '../types.ts';
import { decodeMessage, messageBytes } from './codec.ts';
import { checkHello, checkVersion, encodeIdentity, PROTOCOL_VERSION } from './handshake.ts';
import type { TransportObserver } from './options.ts';
import { INCOMING_PEERS_MAX, type TransportLimits } from './options.ts';
import { RejectionLog } from './rejections.ts';
import { type AuthContext, authenticatedName, type TransportSecurity } from './security.ts';
import { SnapshotReceiver } from './snapshots.ts';

export interface IncomingOptions {
  readonly host: TransportHost;
  readonly security: TransportSecurity;
  readonly limits: TransportLimits;
  readonly observer: TransportObserver;
  readonly logger: Logger;
  /** Called when a peer's incoming stream opens or closes. */
  readonly onStreamChange: (nodeId: NodeId) => void;
}

type MessageCall = ServerDuplexStream<raftPeer.SendMessagesRequest, raftPeer.SendMessagesResponse>;
type SnapshotCall = ServerReadableStream<raftPeer.InstallSnapshotRequest, raftPeer.InstallSnapshotResponse>;

interface PeerStream {
  readonly identity: PeerIdentity;
  readonly end: (error: ZkraftError) => void;
}

export class IncomingStreams {
  readonly #options: IncomingOptions;
  readonly #streams = new Map<NodeId, PeerStream>();
  readonly #snapshots: SnapshotReceiver;
  readonly #rejections = new RejectionLog(() => performance.now());
  #isClosed = false;

  constructor(options: IncomingOptions) {
    this.#options = options;
    this.#snapshots = new SnapshotReceiver(options);
  }

  readonly service: raftPeer.RaftPeerServiceServer = {
    identify: (call, callback) => {
      const { host, security } = this.#options;
      try {
        const self = host.identity();
        authenticatedName(security, call.getAuthContext() as AuthContext);
        checkVersion(call.request.protocolVersion, self.name);
        callback(null, { protocolVersion: PROTOCOL_VERSION, node: encodeIdentity(self) });
      } catch (error) {
        callback(toServiceError(error));
      }
    },
    sendMessages: (call) => void this.#serveMessages(call),
    installSnapshot: (call, callback) => void this.#serveSnapshot(call, callback),
  };

  /** Returns the identity from a peer's Hello, or `undefined` if the peer has no open stream. */
  identityOf(nodeId: NodeId): PeerIdentity | undefined {
    return this.#streams.get(nodeId)?.identity;
  }

  /** Returns the recently rejected peers, newest first. */
  refusals(): readonly Refusal[] {
    return this.#rejections.all();
  }

  /** Records a client that failed the TLS handshake and is therefore known only by its address. */
  recordTlsFailure(from: string, detail: string): void {
    this.#recordRejection(from, peerRefused(detail));
  }

  /**
   * Closes the stream of a removed member. If that node reconnects, `TransportHost.admit` decides whether to accept the
   * new stream.
   */
  disconnect(nodeId: NodeId): void {
    const stream = this.#streams.get(nodeId);
    stream?.end(peerRefused(`"${stream.identity.name}" was removed from the cluster`));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const { end } of this.#streams.values()) end(stopping());
    await this.#snapshots.close();
  }

  async #serveMessages(call: MessageCall): Promise<void> {
    const { limits } = this.#options;
    const requests = call.iterator({ destroyOnReturn: false }) as AsyncIterableIterator<raftPeer.SendMessagesRequest>;
    let isEnded = false;
    let helloResponse: Promise<unknown> = Promise.resolve();
    const end = (error: ZkraftError): void => {
      if (isEnded) return;
      isEnded = true;
      // Send the error status only after the Hello response has been written. Emitting the error destroys the stream,
      // so a status that was still queued behind the response would be lost, and the peer would keep sending
      // indefinitely.
      void helloResponse.then(() => {
        if (!call.destroyed) call.emit('error', toServiceError(error));
      });
    };
    const timeout = setTimeout(() => end(handshakeTimeout(limits.handshakeMs)), limits.handshakeMs);
    let name = call.getPeer();
    try {
      const first = await requests.next();
      const content = first.done ? undefined : first.value.content;
      if (isEnded) return;
      if (content?.$case !== 'hello') throw noHello();
      name = content.value.from?.name ?? name;
      const identity = await this.#admit(content.value, call.getAuthContext() as AuthContext);
      clearTimeout(timeout);
      if (isEnded || call.destroyed) return;
      if (this.#streams.size >= INCOMING_PEERS_MAX && !this.#streams.has(identity.nodeId)) throw tooManyPeers();
      const stream = { identity, end };
      this.#begin(stream);
      try {
        helloResponse = within(HELLO_RESPONSE_TIMEOUT_MS, (done) => void call.write({}, done));
        await this.#receiveMessages(identity, requests, () => isEnded);
      } finally {
        this.#finish(stream);
      }
      if (!isEnded && !call.destroyed) call.end();
      isEnded = true;
    } catch (error) {
      if (!isEnded && !call.destroyed) this.#recordRejection(name, error);
      end(ZkraftError.from(error));
    } finally {
      clearTimeout(timeout);
    }
  }

  async #receiveMessages(
    { nodeId, name }: PeerIdentity,
    requests: AsyncIterator<raftPeer.SendMessagesRequest>,
    isEnded: () => boolean,
  ): Promise<void> {
    const { host, observer } = this.#options;
    for (;;) {
      // A broken stream needs no error handling here: the sender detects the failure and reconnects.
      const next = await requests.next().catch(() => undefined);
      if (next === undefined || next.done || isEnded()) return;
      const { content } = next.value;
      if (content?.$case !== 'batch') {
        throw new ZkraftError('invalid_request', 'expected only message batches after the Hello message');
      }
      let bytes = 0;
      for (const wire of content.value.messages) {
        const message = decodeMessage(wire);
        const self = host.identity().nodeId;
        if (message.from !== nodeId || message.to !== self) {
          throw peerRefused(
            `received a message from ${message.from} to ${message.to} on the stream from "${name}" (${nodeId}) to ${self}; ` +
              'the sender and recipient must match the handshake',
          );
        }
        bytes += messageBytes(message);
        host.receive(message);
      }
      observer.received?.(name, content.value.messages.length, bytes);
    }
  }

  async #serveSnapshot(call: SnapshotCall, callback: sendUnaryData<raftPeer.InstallSnapshotResponse>): Promise<void> {
    const { limits } = this.#options;
    const requests = call.iterator({
      destroyOnReturn: false,
    }) as AsyncIterableIterator<raftPeer.InstallSnapshotRequest>;
    const abort = new AbortController();
    let hasResponded = false;
    let name = call.getPeer();
    const respond = (error: unknown): void => {
      if (hasResponded) return;
      hasResponded = true;
      clearTimeout(timeout);
      if (error !== undefined && !call.cancelled) this.#recordRejection(name, error);
      callback(error === undefined ? null : toServiceError(error), {});
    };
    const timeout = setTimeout(() => abort.abort(handshakeTimeout(limits.handshakeMs)), limits.handshakeMs);
    // Destroy the call to wake a reader that is waiting for the next chunk.
    abort.signal.addEventListener('abort', () => {
      respond(abort.signal.reason);
      call.destroy();
    });
    try {
      const first = await requests.next();
      const content = first.done ? undefined : first.value.content;
      if (content?.$case !== 'header' || content.value.hello === undefined) throw noHello();
      name = content.value.hello.from?.name ?? name;
      const identity = await this.#admit(content.value.hello, call.getAuthContext() as AuthContext);
      clearTimeout(timeout);
      abort.signal.throwIfAborted();
      await this.#snapshots.receive(identity, content.value, requests, abort);
      respond(undefined);
    } catch (error) {
      respond(error);
    } finally {
      clearTimeout(timeout);
    }
  }

  async #admit(hello: raftPeer.Hello, context: AuthContext): Promise<PeerIdentity> {
    const { host, security } = this.#options;
    if (this.#isClosed) throw stopping();
    const self = host.identity();
    const identity = checkHello(hello, authenticatedName(security, context), self);
    await host.admit(identity, self.nodeId);
    if (this.#isClosed) throw stopping();
    // Check the cluster ID again: another peer may have added this node to a different cluster during `admit`.
    checkHello(hello, { kind: 'none' }, host.identity());
    return identity;
  }

  #begin(stream: PeerStream): void {
    const { nodeId } = stream.identity;
    const before = this.#streams.get(nodeId);
    this.#streams.set(nodeId, stream);
    before?.end(new ZkraftError('cancelled', 'this Raft stream was replaced by a newer stream from the same node'));
    this.#options.onStreamChange(nodeId);
  }

  #finish(stream: PeerStream): void {
    const { nodeId } = stream.identity;
    if (this.#streams.get(nodeId) !== stream) return;
    this.#streams.delete(nodeId);
    if (!this.#isClosed) this.#options.onStreamChange(nodeId);
  }

  #recordRejection(name: string, thrown: unknown): void {
    const { code, message } = ZkraftError.from(thrown);
    const { logger, observer } = this.#options;
    const peerName = name.slice(0, 128);
    if (code === 'internal') logger.error({ err: thrown, peer: peerName }, 'internal error while serving a Raft peer');
    else if (this.#rejections.record(peerName, message)) {
      logger.warn({ peer: peerName, code, reason: message }, 'rejected or disconnected a Raft peer');
    }
    observer.refused?.(peerName, message);
  }
}

const stopping = (): ZkraftError => new ZkraftError('shutting_down', 'this node is stopping');
/** Maximum time to wait for the Hello response to be written before ending a stream with an error status. */
const HELLO_RESPONSE_TIMEOUT_MS = 1_000;

const within = (ms: number, start: (done: () => void) => void): Promise<void> =>
  new Promise((resolve) => {
    const timeout = setTimeout(resolve, ms);
    start(() => {
      clearTimeout(timeout);
      resolve();
    });
  });

const tooManyPeers = (): ZkraftError =>
  new ZkraftError(
    'overloaded',
    `cannot accept another Raft peer: the limit of ${INCOMING_PEERS_MAX} incoming peer streams was reached`,
  );
const noHello = (): ZkraftError => new ZkraftError('invalid_request', 'a Raft stream must start with a Hello message');
const handshakeTimeout = (ms: number): ZkraftError =>
  new ZkraftError('request_timeout', `the Raft handshake did not complete within ${ms} ms`);
