/**
 * Test peers that run the gRPC transport without a Raft core. Each peer records transport events and admits the nodes
 * that the test specifies.
 */
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { type Logger, ZkraftError } from '../../../src/common/index.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { type CertificatePair, createCa, issueCertificate } from '../../../src/common/x509/index.ts';
import {
  FileSnapshotDirectory,
  type GrpcTransportOptions,
  grpcTransport,
  type Member,
  type NodeTransport,
  type PeerIdentity,
  type raftCore,
  SnapshotStore,
  type TransportHost,
  type TransportLimits,
  type TransportObserver,
  type TransportSecurity,
} from '../../../src/raft/index.ts';

export type PeerMessage = raftCore.PeerMessage;

export const CLUSTER = 'c0ffee00-0000-4000-8000-000000000001';

/**
 * Snapshot stall timeout for tests of stalled transfers. The timeout is long enough for a healthy transfer on a loaded
 * machine.
 */
export const STALL_MS = 2_000;

const DAY_MS = 86_400_000;

/** Creates a CA that became valid a month ago, so that it can sign certificates that have already expired. */
export const testCa = (name: string) => createCa(name, { now: new Date(Date.now() - 30 * DAY_MS), days: 400 });

export interface IssueOptions {
  /** Start of the validity period, in days from now. */
  readonly fromDays?: number;
  /** CA that the certificate's holder trusts. Defaults to the issuer. */
  readonly trusts?: CertificatePair;
}

/** Issues a certificate that is valid for two days. */
export async function issue(
  issuer: CertificatePair,
  name: string,
  options: IssueOptions = {},
): Promise<TransportSecurity> {
  const { fromDays = 0, trusts = issuer } = options;
  const now = new Date(Date.now() + fromDays * DAY_MS);
  const pair = await issueCertificate(issuer, name, ['127.0.0.1', 'localhost'], { now, days: 2, role: 'coordinator' });
  return { mode: 'mutual-tls', ...pair, ca: trusts.cert };
}

/** Returns a function that looks up a node's certificate by name. One CA issued all of the certificates. */
export function certificates(): (name: string) => TransportSecurity {
  return (name) => {
    const security = issued.get(name);
    if (security === undefined) throw new Error(`no test certificate for "${name}"; add the name to NODE_NAMES`);
    return security;
  };
}

// Issuing a certificate is asynchronous. Issue all certificates at module load so that `certificates()` can be
// synchronous.
const NODE_NAMES = ['a', 'b', 'c', 'mallory'];
const sharedCa = await testCa('raft authority');
const issued = new Map<string, TransportSecurity>();
for (const name of NODE_NAMES) issued.set(name, await issue(sharedCa, name));

export interface PeerOptions {
  readonly name: string;
  readonly nodeId: number;
  readonly security: TransportSecurity;
  readonly clusterId?: string | undefined;
  readonly port?: number;
  readonly listenHost?: string;
  readonly limits?: Partial<TransportLimits>;
  readonly observer?: TransportObserver;
  readonly dir?: string;
  /** Advertised address, if it should differ from the listening address. */
  readonly raftAddress?: string;
  readonly addServices?: GrpcTransportOptions['addServices'];
}

const recordingLogger = (log: string[]): Logger => {
  const note = (fields: object, text?: string): void => void log.push(`${text} ${JSON.stringify(fields)}`);
  return Object.assign(Object.create(silentLogger), { warn: note, error: note });
};

/**
 * Transport limits for tests: short reconnect delays for speed, and timeouts so long that a busy machine cannot reach
 * them.
 */
const LIMITS: Partial<TransportLimits> = {
  redialMs: 10,
  redialMsMax: 100,
  rejectedRedialMs: 200,
  handshakeMs: 600_000,
  keepaliveMs: 600_000,
  snapshotStallMs: 600_000,
};

export class Peer implements TransportHost {
  readonly options: PeerOptions;
  readonly received: PeerMessage[] = [];
  readonly snapshotOutcomes: string[] = [];
  readonly unreachables: number[] = [];
  readonly downPeers: number[] = [];
  readonly rejections: string[] = [];
  readonly disconnects: string[] = [];
  readonly drops: string[] = [];
  readonly connects: string[] = [];
  /** Lines logged at the warn and error levels. */
  readonly log: string[] = [];
  port = 0;
  clusterId: string | undefined;
  transport!: NodeTransport;
  /** Node IDs to admit, by name. If undefined, every peer is admitted. */
  members: ReadonlyMap<string, number> | undefined;
  store: SnapshotStore | undefined;
  onMessage: (message: PeerMessage) => void = () => {};

  private constructor(options: PeerOptions) {
    this.options = options;
    this.clusterId = 'clusterId' in options ? options.clusterId : CLUSTER;
  }

  static async start(test: TestContext, options: PeerOptions): Promise<Peer> {
    const peer = new Peer(options);
    if (options.dir !== undefined) {
      peer.store = new SnapshotStore(new FileSnapshotDirectory(join(options.dir, options.name)), {
        clusterId: CLUSTER,
      });
      await peer.store.open();
    }
    peer.transport = await grpcTransport({
      listen: `${options.listenHost ?? '127.0.0.1'}:${options.port ?? 0}`,
      security: options.security,
      limits: { ...LIMITS, ...options.limits },
      observer: {
        refused: (name, reason) => peer.rejections.push(`${name}: ${reason}`),
        disconnected: (_name, reason) => peer.disconnects.push(reason),
        dropped: (name, messages, reason) => peer.drops.push(...Array<string>(messages).fill(`${name} ${reason}`)),
        connected: (name) => peer.connects.push(name),
        ...options.observer,
      },
      logger: recordingLogger(peer.log),
      onListening: (port) => {
        peer.port = port;
      },
      ...(options.addServices !== undefined && { addServices: options.addServices }),
    })(peer);
    test.after(() => peer.transport.close());
    return peer;
  }

  get address(): string {
    return this.options.raftAddress ?? `${this.options.listenHost ?? '127.0.0.1'}:${this.port}`;
  }

  get member(): Member {
    const { name, nodeId } = this.options;
    return { nodeId, name, incarnationId: `i${nodeId}`, raftAddress: this.address, clientAddress: '' };
  }

  identity(): PeerIdentity {
    return { ...this.member, clusterId: this.clusterId };
  }

  async admit(peer: PeerIdentity): Promise<void> {
    this.clusterId ??= peer.clusterId;
    const known = this.members?.get(peer.name);
    if (this.members === undefined || known === peer.nodeId) return;
    throw new ZkraftError('peer_refused', `"${peer.name}" has node ID ${peer.nodeId}, but the member has ID ${known}`);
  }

  receive(message: PeerMessage): void {
    this.received.push(message);
    this.onMessage(message);
  }

  unreachable(nodeId: number): void {
    this.unreachables.push(nodeId);
  }

  peerExited(nodeId: number): void {
    this.downPeers.push(nodeId);
  }

  snapshotSent(nodeId: number, outcome: 'arrived' | 'failed'): void {
    this.snapshotOutcomes.push(`${nodeId} ${outcome}`);
  }

  snapshots(): SnapshotStore | undefined {
    return this.store;
  }
}

export const heartbeat = (from: number, to: number, readRound = 0): PeerMessage => ({
  type: 'heartbeat',
  from,
  to,
  term: 7,
  commit: 0,
  readRound,
});

export const append = (from: number, to: number, index: number, bytes: number): PeerMessage => ({
  type: 'append',
  from,
  to,
  term: 7,
  previous: { term: 7, index: index - 1 },
  entries: [{ term: 7, index, type: 'normal', data: new Uint8Array(bytes).fill(index & 255) }],
  commit: 0,
});

export async function eventually(description: string, holds: () => boolean, withinMs = 60_000): Promise<void> {
  const endMs = performance.now() + withinMs;
  while (!holds()) {
    if (performance.now() > endMs) throw new Error(`timed out after ${withinMs} ms waiting for: ${description}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}
