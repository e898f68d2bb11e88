/**
 * A simulated network that drops, duplicates, delays and reorders messages, and cuts links in one or both directions.
 * As in the gRPC transport, snapshots travel separately and the receiving node decides whether to admit a peer.
 */
import type { PeerMessage, SnapshotMessage } from '../../../src/raft/core/index.ts';
import type { Member, NodeTransport, PeerIdentity, TransportHost } from '../../../src/raft/node/index.ts';
import type { NodeId } from '../../../src/raft/types.ts';
import type { Coverage } from './coverage.ts';
import type { Oracle } from './oracle.ts';
import type { NetworkConditions, Profile } from './profile.ts';
import type { Random } from './random.ts';
import type { Timeline } from './timeline.ts';
import type { Trace } from './trace.ts';

export interface NetworkOptions {
  readonly timeline: Timeline;
  readonly random: Random;
  readonly trace: Trace;
  readonly oracle: Oracle;
  readonly coverage: Coverage;
  readonly profile: Profile;
}

/** The part of a simulated host that the network uses. */
interface Host {
  readonly name: string;
  readonly nodeId: NodeId;
  readonly generation: number;
  guard(work: () => void): () => void;
}

/** One process on the network. */
interface Endpoint {
  readonly host: Host;
  readonly transportHost: TransportHost;
  readonly generation: number;
  members: readonly Member[];
  /** Peer addresses learned from handshakes, for reaching peers that are not in `members`. */
  readonly learnedAddresses: Map<NodeId, string>;
  /** Incoming handshakes that are in progress or have succeeded, keyed by the peer's name and `Host.generation`. */
  readonly admitted: Map<string, Promise<boolean> | 'admitted'>;
}

const SNAPSHOT_LIMIT_MS = 10_000;

export class Network {
  readonly #options: NetworkOptions;
  /** Connected processes by address. */
  readonly #endpoints = new Map<string, Endpoint>();
  /** Cut links, each as the address pair `from>to`. */
  readonly #cut = new Set<string>();
  #conditions: NetworkConditions;
  /** Latest scheduled arrival on each link, used for in-order delivery. */
  readonly #lastArrivalMs = new Map<string, number>();

  constructor(options: NetworkOptions) {
    this.#options = options;
    this.#conditions = options.profile.conditions;
  }

  // Fault injection.

  cut(from: string, to: string): void {
    this.#cut.add(`${from}>${to}`);
  }

  heal(): void {
    this.#cut.clear();
  }

  setConditions(conditions: NetworkConditions): void {
    this.#conditions = conditions;
  }

  disconnect(host: Host): void {
    const endpoint = this.#endpoints.get(host.name);
    if (endpoint?.host !== host) return;
    this.#endpoints.delete(host.name);
    for (const from of this.#endpoints.values()) this.#reportExit(from, host.name);
  }

  // Transport implementation.

  connect(host: Host, transportHost: TransportHost): NodeTransport {
    const endpoint: Endpoint = {
      host,
      transportHost,
      generation: host.generation,
      members: [],
      learnedAddresses: new Map(),
      admitted: new Map(),
    };
    this.#endpoints.set(host.name, endpoint);
    return {
      send: (message) => this.#send(endpoint, message),
      sendSnapshot: (message) => this.#sendSnapshot(endpoint, message),
      setMembers: (members) => {
        endpoint.members = members;
      },
      identify: (address) => this.#identify(endpoint, address),
      close: async () => this.disconnect(host),
    };
  }

  #send(from: Endpoint, message: PeerMessage): void {
    if (from.host.generation !== from.generation) return;
    const { random, trace, oracle, coverage } = this.#options;
    oracle.sends(from.host.nodeId, message);
    const { index = 0 } = message as { index?: number };
    trace.add(message.type, message.from, message.to, message.term, index);
    const address = this.#addressOf(from, message.to);
    if (address === undefined || this.#isCut(from, address) || random.happens(this.#conditions.lossProbability)) {
      coverage.add('messagesLost');
      if (random.happens(0.3)) this.#reportUnreachable(from, message.to);
      return;
    }
    const copies = random.happens(this.#conditions.duplicateProbability) ? 2 : 1;
    if (copies === 2) coverage.add('messagesDuplicated');
    for (let i = 0; i < copies; i += 1) {
      this.#deliver(from, address, (to) => {
        const admission = this.#admit(from, to, message.to);
        if (admission === 'admitted') to.transportHost.receive(message);
        else void admission.then((isAdmitted) => isAdmitted && to.transportHost.receive(message));
      });
    }
  }

  /** Calls `arrive` after a random delay, if a process is listening at the address by then. */
  #deliver(from: Endpoint, address: string, arrive: (to: Endpoint) => void): void {
    const { timeline, random, coverage, profile } = this.#options;
    const { meanDelayMs, straggleProbability } = this.#conditions;
    const link = `${from.host.name}>${address}`;
    let atMs = timeline.nowMs + random.exponential(meanDelayMs);
    if (random.happens(straggleProbability)) {
      coverage.add('messagesReordered');
      atMs += 20 * meanDelayMs;
    } else if (profile.isInOrder) {
      // Preserve the order of messages, as a single TCP stream does.
      atMs = Math.max(atMs, this.#lastArrivalMs.get(link) ?? 0);
      this.#lastArrivalMs.set(link, atMs);
    }
    timeline.at(atMs, () => {
      const to = this.#endpoints.get(address);
      if (to === undefined) return;
      to.host.guard(() => arrive(to))();
    });
  }

  /**
   * Simulates the handshake in which `to` accepts or rejects `from`. A success is cached until either process exits.
   */
  #admit(from: Endpoint, to: Endpoint, targetId: NodeId): Promise<boolean> | 'admitted' {
    const key = `${from.host.name}/${from.generation}`;
    const known = to.admitted.get(key);
    if (known !== undefined) return known;
    const identity = from.transportHost.identity();
    const admission = to.transportHost.admit(identity, targetId).then(
      () => {
        to.learnedAddresses.set(identity.nodeId, from.host.name);
        to.admitted.set(key, 'admitted');
        return true;
      },
      () => {
        this.#options.coverage.add('peersRefused');
        to.admitted.delete(key);
        this.#reportUnreachable(from, targetId);
        return false;
      },
    );
    to.admitted.set(key, admission);
    return admission;
  }

  #sendSnapshot(from: Endpoint, message: SnapshotMessage): void {
    if (from.host.generation !== from.generation) return;
    const { random, timeline, trace, oracle } = this.#options;
    oracle.sends(from.host.nodeId, message);
    trace.add('snapshot', message.from, message.to, message.term, message.snapshot.metadata.index);
    const address = this.#addressOf(from, message.to);
    let isReported = false;
    const report = (outcome: 'arrived' | 'failed'): void => {
      if (isReported) return;
      isReported = true;
      timeline.after(
        random.exponential(this.#conditions.meanDelayMs),
        from.host.guard(() => from.transportHost.snapshotSent(message.to, outcome)),
      );
    };
    timeline.after(
      SNAPSHOT_LIMIT_MS,
      from.host.guard(() => report('failed')),
    );
    if (address === undefined || this.#isCut(from, address) || random.happens(this.#conditions.lossProbability)) {
      report('failed');
      return;
    }
    const source = from.transportHost.snapshots();
    this.#deliver(from, address, (to) => {
      void Promise.resolve(this.#admit(from, to, message.to))
        .then(async (isAdmitted) => {
          const { metadata } = message.snapshot;
          const store = to.transportHost.snapshots();
          if (isAdmitted === false || store === undefined || source === undefined) throw new Error('snapshot rejected');
          const writer = await store.create(metadata);
          for await (const chunk of source.read(metadata)) await writer.write(chunk);
          await writer.finish();
          to.transportHost.receive(message);
        })
        .then(
          () => report('arrived'),
          () => report('failed'),
        );
    });
  }

  #identify(from: Endpoint, address: string): Promise<PeerIdentity> {
    const { timeline } = this.#options;
    return new Promise((resolve, reject) => {
      timeline.after(
        2 * this.#conditions.meanDelayMs,
        from.host.guard(() => {
          const to = this.#endpoints.get(address);
          if (to === undefined || this.#isCut(from, address)) reject(new Error(`no node is reachable at ${address}`));
          else resolve(to.transportHost.identity());
        }),
      );
    });
  }

  #reportUnreachable(from: Endpoint, nodeId: NodeId): void {
    const { timeline, random } = this.#options;
    timeline.after(
      random.exponential(this.#conditions.meanDelayMs),
      from.host.guard(() => from.transportHost.unreachable(nodeId)),
    );
  }

  /**
   * Notifies the node `from`, after a random delay, that the member at `address` has exited. That member may have
   * restarted by then. Does nothing if the link to that member is cut.
   */
  #reportExit(from: Endpoint, address: string): void {
    const { timeline, random, coverage } = this.#options;
    const member = from.members.find(({ raftAddress }) => raftAddress === address);
    if (member === undefined || this.#isCut(from, address)) return;
    coverage.add('exitsReported');
    timeline.after(
      random.exponential(10 * this.#conditions.meanDelayMs),
      from.host.guard(() => from.transportHost.peerExited(member.nodeId)),
    );
  }

  #addressOf(from: Endpoint, nodeId: NodeId): string | undefined {
    return from.members.find((member) => member.nodeId === nodeId)?.raftAddress ?? from.learnedAddresses.get(nodeId);
  }

  #isCut(from: Endpoint, address: string): boolean {
    return this.#cut.has(`${from.host.name}>${address}`);
  }
}
