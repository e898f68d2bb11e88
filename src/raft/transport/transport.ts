/**
 * Implements `NodeTransport` over gRPC: listens on the Raft port, maintains a stream to each other member and sends
 * snapshots.
 *
 * `send` never blocks. It drops undeliverable messages and reports the peer as unreachable. A peer's address comes from
 * the Hello message of its open incoming stream, or else from the member list. A joining node can therefore respond to
 * the leader before receiving a member list.
 */
import { Metadata, Server, type ServerInterceptingCall } from '@grpc/grpc-js';
import { hostOf, isLoopback, type Logger, ZkraftError } from '../../common/index.ts';
import {
  ConnectionListener,
  Connections,
  ownUserInterceptor,
  raftPeer,
  setServerWindow,
} from '../../common/rpc/index.ts';
import type { PeerMessage, SnapshotMessage } from '../core/index.ts';
import type { Member } from '../membership/members.ts';
import type { ConnectTransport, NodeTransport, PeerIdentity, PeerLink, Refusal, TransportHost } from '../node/ports.ts';
import type { NodeId } from '../types.ts';
import { ownCertificateProblem } from './connection-errors.ts';
import { dial, FRAME_OVERHEAD_BYTES, keepaliveOptions } from './dial.ts';
import { checkName, checkVersion, decodeIdentity, PROTOCOL_VERSION } from './handshake.ts';
import { IncomingStreams } from './incoming.ts';
import { Link, type LinkTarget } from './link.ts';
import type { TransportObserver } from './options.ts';
import { SNAPSHOT_CHUNK_BYTES_MAX, TRANSPORT_LIMITS, type TransportLimits } from './options.ts';
import { onTlsHandshakeFailure } from './rejections.ts';
import {
  type AuthContext,
  checkSecurity,
  isAdministrator,
  serverCredentials,
  type TransportSecurity,
} from './security.ts';
import { SnapshotSender } from './snapshots.ts';

export interface GrpcTransportOptions {
  /** The host:port to listen on. Port 0 selects a free port, which is passed to `onListening`. */
  readonly listen: string;
  readonly security: TransportSecurity;
  /** If set, a caller without a certificate must run as this process's user or root, and others get this remedy. */
  readonly otherUsersRemedy?: string | undefined;
  readonly limits?: Partial<TransportLimits>;
  readonly observer?: TransportObserver;
  readonly logger: Logger;
  /** Registers additional services, such as the admin service, on the Raft port. */
  readonly addServices?: (server: Pick<Server, 'addService'>) => void;
  readonly onListening?: (port: number) => void;
  /** Returns a random number in [0, 1) for reconnect jitter. */
  readonly random?: () => number;
}

/** Time allowed for active calls to finish during shutdown. */
const CLOSE_GRACE_MS = 200;
/** Maximum concurrent streams per incoming connection. */
const STREAMS_MAX = 64;
/**
 * The HTTP/2 flow control window. A sender writes at most one window in each iteration of its event loop, and a
 * follower hears nothing until a whole frame has arrived. With the default of 64 KiB, a full frame would take a busy
 * leader longer than the election timeout. The receiver reopens the window when half is used, so it holds two frames.
 */
const WINDOW_BYTES = 2 * TRANSPORT_LIMITS.frameBytes;

/**
 * Returns a transport factory for `openRaftNode`. The factory rejects with `port_in_use` if the Raft port is taken, or
 * with `config_invalid` if the certificate, key or listen address is invalid.
 */
export function grpcTransport(options: GrpcTransportOptions): ConnectTransport {
  return async (host) => {
    checkSecurity(options.security, host.identity().name);
    const transport = new GrpcTransport(host, options);
    await transport.listen();
    return transport;
  };
}

class GrpcTransport implements NodeTransport {
  readonly #host: TransportHost;
  readonly #options: GrpcTransportOptions;
  readonly #limits: TransportLimits;
  readonly #observer: TransportObserver;
  readonly #server: Server;
  readonly #listener: ConnectionListener;
  readonly #incoming: IncomingStreams;
  readonly #snapshots: SnapshotSender;
  readonly #links = new Map<NodeId, Link>();
  #members: ReadonlyMap<NodeId, Member> = new Map();
  #closing: Promise<void> | undefined;

  constructor(host: TransportHost, options: GrpcTransportOptions) {
    this.#host = host;
    this.#options = options;
    this.#limits = { ...TRANSPORT_LIMITS, ...options.limits };
    this.#observer = options.observer ?? {};
    const { security, logger } = options;
    const shared = { host, security, logger, limits: this.#limits, observer: this.#observer };
    this.#snapshots = new SnapshotSender(shared);
    this.#incoming = new IncomingStreams({ ...shared, onStreamChange: (nodeId) => this.#onStreamChange(nodeId) });
    const connections = new Connections(this.#limits.connectionsMax, logger);
    this.#server = new Server({
      ...keepaliveOptions(this.#limits),
      'grpc.max_receive_message_length':
        Math.max(this.#limits.messageBytesMax, SNAPSHOT_CHUNK_BYTES_MAX) + FRAME_OVERHEAD_BYTES,
      'grpc.max_concurrent_streams': STREAMS_MAX,
      interceptors: [
        ...(options.otherUsersRemedy ? [ownUserInterceptor(connections, options.otherUsersRemedy)] : []),
        (_method, call) => {
          const context = call.getAuthContext() as AuthContext;
          if (isAdministrator(security, context)) connections.authenticated(call.getConnectionInfo());
          return call as ServerInterceptingCall;
        },
      ],
    });
    this.#listener = new ConnectionListener(this.#server, serverCredentials(security), connections);
    setServerWindow(this.#server, WINDOW_BYTES);
    this.#server.addService(raftPeer.RaftPeerServiceService, this.#incoming.service);
    options.addServices?.(this.#server);
    if (security.mode === 'insecure') {
      // A single coordinator listens on loopback by default, where no other host can reach it.
      logger[isLoopback(hostOf(options.listen)) ? 'info' : 'warn'](
        { listen: options.listen },
        'the Raft port uses plaintext and does not authenticate peers; enable coordinator.raft.tls_enabled in production',
      );
    }
    const problem = ownCertificateProblem(security, new Date());
    if (problem !== undefined) logger.error({ reason: problem }, "Raft peers will reject this node's certificate");
  }

  async listen(): Promise<void> {
    const { listen, security, onListening } = this.#options;
    const colon = listen.lastIndexOf(':');
    const host = listen.slice(0, colon).replace(/^\[(.*)\]$/, '$1');
    const port = await this.#listener.listen(host, Number(listen.slice(colon + 1))).catch((error) => {
      const field = 'coordinator.raft.raft_port';
      if (error.code !== 'EADDRINUSE')
        throw new ZkraftError('config_invalid', `cannot listen on ${listen}: ${error.message}`, {
          field,
          cause: error,
        });
      throw new ZkraftError('port_in_use', `${listen} is in use`, {
        field,
        remedy: `stop the process that uses it or change ${field}`,
      });
    });
    if (security.mode === 'mutual-tls') {
      onTlsHandshakeFailure(this.#server, (from, detail) => this.#incoming.recordTlsFailure(from, detail));
    }
    onListening?.(port);
  }

  send(message: PeerMessage): void {
    if (message.type === 'snapshot') {
      this.sendSnapshot(message);
      return;
    }
    const link = this.#links.get(message.to) ?? this.#link(message.to);
    if (link !== undefined) link.send(message);
    else {
      this.#observer.dropped?.(String(message.to), 1, 'unknown');
      setImmediate(() => this.#host.unreachable(message.to));
    }
  }

  sendSnapshot(message: SnapshotMessage): void {
    this.#snapshots.send(message, this.#closing === undefined ? this.#target(message.to) : undefined);
  }

  setMembers(members: readonly Member[]): void {
    const before = this.#members;
    const self = this.#host.identity().nodeId;
    this.#members = new Map(members.filter(({ nodeId }) => nodeId !== self).map((member) => [member.nodeId, member]));
    for (const nodeId of before.keys()) {
      if (this.#members.has(nodeId)) continue;
      this.#incoming.disconnect(nodeId);
      this.#snapshots.cancel(nodeId);
    }
    for (const nodeId of new Set([...this.#links.keys(), ...this.#members.keys()])) {
      this.#relink(nodeId);
      // If the link's last handshake was rejected, retry now: the membership change may have removed the cause.
      this.#links.get(nodeId)?.retry();
    }
  }

  async identify(address: string): Promise<PeerIdentity> {
    let presented: string | undefined;
    const { client, close, reason } = dial({
      address,
      security: this.#options.security,
      limits: this.#limits,
      check: (name) => {
        presented = name;
      },
    });
    try {
      const deadline = Date.now() + this.#limits.handshakeMs;
      const reply = await new Promise<raftPeer.IdentifyResponse>((resolve, reject) => {
        client.identify({ protocolVersion: PROTOCOL_VERSION }, new Metadata(), { deadline }, (error, response) =>
          error === null ? resolve(response) : reject(error),
        );
      });
      checkVersion(reply.protocolVersion, this.#host.identity().name);
      const identity = decodeIdentity(reply.node);
      checkName(identity.name, presented === undefined ? { kind: 'none' } : { kind: 'certificate', name: presented });
      return identity;
    } catch (error) {
      throw reason(error);
    } finally {
      close();
    }
  }

  identityOf(nodeId: NodeId): PeerIdentity | undefined {
    return this.#incoming.identityOf(nodeId);
  }

  link(nodeId: NodeId): PeerLink | undefined {
    return this.#links.get(nodeId)?.status;
  }

  refusals(): readonly Refusal[] {
    return this.#incoming.refusals();
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    for (const link of this.#links.values()) link.close();
    this.#links.clear();
    await Promise.all([this.#snapshots.close(), this.#incoming.close()]);
    this.#listener.close();
    await new Promise<void>((resolve) => {
      const timeout = setTimeout(() => {
        this.#server.forceShutdown();
        resolve();
      }, CLOSE_GRACE_MS);
      this.#server.tryShutdown(() => {
        clearTimeout(timeout);
        resolve();
      });
    });
  }

  /** Resolves a peer's address from its incoming stream or, failing that, from the member list. */
  #target(nodeId: NodeId): LinkTarget | undefined {
    const member = this.#incoming.identityOf(nodeId) ?? this.#members.get(nodeId);
    if (member === undefined) return undefined;
    // Fall back to the member list if the peer's Hello message has no address.
    const address = member.raftAddress || this.#members.get(nodeId)?.raftAddress || '';
    return address === '' ? undefined : { nodeId, name: member.name, address };
  }

  /** Updates the outgoing link after the peer's incoming stream has opened or closed. */
  #onStreamChange(nodeId: NodeId): void {
    this.#relink(nodeId);
    // If the peer rejected this node's last handshake, retry now. The peer has just connected to this node, and may
    // therefore have learned that this node is a member.
    if (this.#incoming.identityOf(nodeId) !== undefined) this.#links.get(nodeId)?.retry();
  }

  /** Creates, replaces or closes a link to match the peer's current name, address and membership. */
  #relink(nodeId: NodeId): void {
    if (this.#closing !== undefined) return;
    const link = this.#links.get(nodeId);
    const target = this.#target(nodeId);
    const isPersistent = this.#members.has(nodeId);
    if (link !== undefined && target !== undefined) {
      const { name, address } = link.target;
      if (name === target.name && address === target.address && link.isPersistent === isPersistent) return;
    }
    link?.close();
    this.#links.delete(nodeId);
    if (target !== undefined && isPersistent) this.#link(nodeId);
  }

  #link(nodeId: NodeId): Link | undefined {
    const target = this.#closing === undefined ? this.#target(nodeId) : undefined;
    if (target === undefined) return undefined;
    const link = new Link({
      target,
      isPersistent: this.#members.has(nodeId),
      self: () => this.#host.identity(),
      security: this.#options.security,
      limits: this.#limits,
      observer: this.#observer,
      logger: this.#options.logger,
      random: this.#options.random ?? Math.random,
      unreachable: () => this.#host.unreachable(nodeId),
      gone: () => this.#host.peerExited(nodeId),
    });
    this.#links.set(nodeId, link);
    return link;
  }
}
