/**
 * An in-process transport that delivers messages asynchronously and can isolate nodes or drop messages. It follows the
 * same admission and snapshot steps as the gRPC transport.
 */

import type { raftCore } from '../../../src/raft/index.ts';
import type {
  ConnectTransport,
  Member,
  NodeTransport,
  PeerIdentity,
  TransportHost,
} from '../../../src/raft/node/index.ts';

type PeerMessage = raftCore.PeerMessage;

export class LocalNetwork {
  readonly #hosts = new Map<string, TransportHost>();
  readonly #cut = new Set<string>();
  readonly rejections: string[] = [];
  /** Called for every message that could otherwise be delivered. Returning false drops the message. */
  filter: (message: PeerMessage, from: string, to: string) => boolean = () => true;
  readonly #defer: (work: () => void) => void;

  constructor(defer: (work: () => void) => void = (work) => void setImmediate(work)) {
    this.#defer = defer;
  }

  /** Drops all messages to and from an address. */
  isolate(address: string): void {
    this.#cut.add(address);
  }

  heal(): void {
    this.#cut.clear();
  }

  connector(address: string): ConnectTransport {
    return async (host) => {
      this.#hosts.set(address, host);
      return this.#transport(address, host);
    };
  }

  #transport(address: string, host: TransportHost): NodeTransport {
    let members: readonly Member[] = [];
    /** Addresses learned from incoming messages, for peers that are not in the membership record yet. */
    const learnedAddresses = new Map<number, string>();
    /** The handshakes with each running peer. A peer that restarts needs a new handshake. */
    const handshakes = new WeakMap<TransportHost, Map<string, Promise<boolean>>>();
    /** The peers that this node has admitted. */
    const senders = new Map<number, TransportHost>();
    let isClosed = false;
    const deliver = async (message: PeerMessage, receive: (peer: TransportHost) => Promise<void>): Promise<boolean> => {
      const to = members.find(({ nodeId }) => nodeId === message.to)?.raftAddress ?? learnedAddresses.get(message.to);
      const peer = to === undefined ? undefined : this.#hosts.get(to);
      const isCut = to === undefined || this.#cut.has(to) || this.#cut.has(address);
      if (isClosed || peer === undefined || to === undefined || isCut || !this.filter(message, address, to))
        return false;
      const admitted = handshakes.get(peer) ?? new Map<string, Promise<boolean>>();
      handshakes.set(peer, admitted);
      const key = `${to} ${peer.identity().nodeId} ${host.identity().clusterId}`;
      const admission =
        admitted.get(key) ??
        peer.admit(host.identity(), message.to).then(
          () => true,
          (error: Error) => {
            this.rejections.push(error.message);
            admitted.delete(key);
            return false;
          },
        );
      admitted.set(key, admission);
      if (!(await admission)) return false;
      this.#onAdmitted.get(to)?.(host, address);
      await receive(peer);
      return true;
    };
    this.#onAdmitted.set(address, (sender, at) => {
      learnedAddresses.set(sender.identity().nodeId, at);
      senders.set(sender.identity().nodeId, sender);
    });
    return {
      send: (message) => {
        this.#defer(() => {
          void deliver(message, async (peer) => peer.receive(structuredClone(message))).then((arrived) => {
            if (!arrived && !isClosed) host.unreachable(message.to);
          });
        });
      },
      sendSnapshot: (message) => {
        const { metadata } = message.snapshot;
        deliver(message, async (peer) => {
          const writer = await peer.snapshots()?.create(metadata);
          const source = host.snapshots();
          if (writer === undefined || source === undefined) throw new Error('no store');
          for await (const chunk of source.read(metadata)) await writer.write(chunk);
          await writer.finish();
          peer.receive(message);
        }).then(
          (arrived) => host.snapshotSent(message.to, arrived ? 'arrived' : 'failed'),
          () => host.snapshotSent(message.to, 'failed'),
        );
      },
      setMembers: (now) => {
        members = now;
      },
      identify: async (at): Promise<PeerIdentity> => {
        const peer = this.#hosts.get(at);
        if (peer === undefined) throw new Error(`no node is listening at ${at}`);
        return peer.identity();
      },
      identityOf: (nodeId) => [...this.#hosts.values()].find((peer) => peer === senders.get(nodeId))?.identity(),
      close: async () => {
        isClosed = true;
        if (this.#hosts.get(address) === host) this.#hosts.delete(address);
      },
    };
  }

  readonly #onAdmitted = new Map<string, (sender: TransportHost, at: string) => void>();
}
