/**
 * Forms a cluster from the configured peer list: one node bootstraps the cluster, and the leader adds the other nodes.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import type { PeerIdentity, Runtime } from '../node/ports.ts';
import { membershipRefused } from './changes.ts';
import type { Member } from './members.ts';

export interface BootstrapOptions {
  readonly name: string;
  readonly others: readonly ListedPeer[];
  readonly identify: (raftAddress: string) => Promise<PeerIdentity>;
  /** True once the node has a log, is joining a cluster or is shutting down. */
  readonly isCancelled: () => boolean;
  readonly runtime: Pick<Runtime, 'after'>;
  /** Delay between polls of the peers. */
  readonly retryMs: number;
  readonly logger: Logger;
}

/**
 * Polls the configured peers until it is safe to bootstrap (safety rule 7 in ../README.md). Returns false if the wait
 * is cancelled.
 *
 * Bootstrap is safe when a majority of the configured nodes, including this node, have responded and no responding node
 * belongs to a cluster. This check guards against a node that lost its disk creating a second cluster.
 */
export async function waitUntilSafeToBootstrap(options: BootstrapOptions): Promise<boolean> {
  const { others, isCancelled, runtime, retryMs, logger, name } = options;
  const needed = Math.floor((others.length + 1) / 2) + 1;
  let lastLogged = '';
  const logOnce = (line: string, fields: object): void => {
    if (line !== lastLogged) logger.info({ node: name, ...fields }, line);
    lastLogged = line;
  };
  while (!isCancelled()) {
    const found = await Promise.all(others.map((peer) => identifyListedPeer(options, peer)));
    const existingClusterId = found.find((peer) => peer?.clusterId !== undefined)?.clusterId;
    const waiting = 1 + found.filter((peer) => peer !== undefined).length;
    if (isCancelled()) return false;
    if (existingClusterId !== undefined) {
      logOnce(
        "not bootstrapping: a configured peer already belongs to a cluster; waiting for that cluster's leader to add this node",
        {
          cluster_id: existingClusterId,
        },
      );
    } else if (waiting >= needed) return true;
    else logOnce('waiting for a majority of the configured peers to respond before bootstrapping', { needed });
    await new Promise<void>((resolve) => {
      runtime.after(retryMs, resolve);
    });
  }
  return false;
}

/**
 * Returns the peer's identity, or `undefined` if the request fails or the peer reports a name that differs from its
 * configured name.
 */
async function identifyListedPeer(
  { identify }: BootstrapOptions,
  { name, raftAddress }: ListedPeer,
): Promise<PeerIdentity | undefined> {
  const found = await identify(raftAddress).catch(() => undefined);
  return found?.name === name ? found : undefined;
}

/** An entry of the configured peer list. */
export interface ListedPeer {
  readonly name: string;
  readonly raftAddress: string;
}

export interface PeerEnrollerOptions {
  /** Configured peers, which may include this node. */
  readonly peers: readonly ListedPeer[];
  readonly self: string;
  readonly isLeader: () => boolean;
  readonly isChanging: () => boolean;
  readonly member: (name: string) => Member | undefined;
  readonly identify: (raftAddress: string) => Promise<PeerIdentity>;
  readonly add: (member: Member) => Promise<Member>;
  readonly now: () => number;
  /** Delay between attempts to add the same peer. */
  readonly retryMs: number;
  readonly logger: Logger;
}

/**
 * Adds the configured peers as learners while this node is the leader.
 *
 * A peer is added only if it responds under its configured name, it belongs to no cluster, and no member has that name.
 * A removed node is therefore not added again while it still has its log. A node that lost its disk is added only after
 * an operator removes the old member with the same name (safety rule 8 in ../README.md).
 */
export class PeerEnroller {
  readonly #options: PeerEnrollerOptions;
  readonly #notBeforeMs = new Map<string, number>();
  /** Last error for each peer, used to suppress repeated warnings. */
  readonly #lastErrors = new Map<string, string>();
  #isInProgress = false;

  constructor(options: PeerEnrollerOptions) {
    this.#options = options;
  }

  /** Tries to add one missing peer, if an attempt is due. Never rejects. */
  async poll(): Promise<void> {
    if (this.#isInProgress || !this.#options.isLeader() || this.#options.isChanging()) return;
    const peer = this.#missing();
    if (peer === undefined) return;
    this.#isInProgress = true;
    try {
      await this.#enroll(peer);
      this.#lastErrors.delete(peer.name);
    } catch (error) {
      this.#logFailure(peer, ZkraftError.from(error));
    } finally {
      // Count the delay from the end of the attempt, so that a peer that fails slowly cannot starve the others.
      this.#notBeforeMs.set(peer.name, this.#options.now() + this.#options.retryMs);
      this.#isInProgress = false;
    }
  }

  #missing(): ListedPeer | undefined {
    const { peers, self, member, now } = this.#options;
    const nowMs = now();
    return peers.find(
      ({ name }) => name !== self && member(name) === undefined && (this.#notBeforeMs.get(name) ?? 0) <= nowMs,
    );
  }

  async #enroll({ name, raftAddress }: ListedPeer): Promise<void> {
    const { identify, add, logger, isLeader } = this.#options;
    const { clusterId, ...found } = await identify(raftAddress);
    if (found.name !== name) {
      throw membershipRefused(
        `the node at ${raftAddress} is named "${found.name}", but the peer list expects "${name}"`,
        'correct coordinator.raft.peers or the name of that node',
      );
    }
    if (clusterId !== undefined) {
      throw membershipRefused(
        `"${name}" at ${raftAddress} already has a log of cluster ${clusterId}`,
        'to add that node, restart it with an empty Raft directory',
      );
    }
    if (!isLeader()) return;
    await add(found);
    logger.info({ node: name, raft_address: raftAddress }, 'added a configured peer as a learner');
  }

  #logFailure({ name }: ListedPeer, { code, message }: ZkraftError): void {
    // An unreachable peer is routine while a cluster starts, and the text of its error varies.
    const isRefused = code === 'membership_refused' || code === 'peer_refused';
    const error = code === 'membership_refused' ? message : code;
    if (this.#lastErrors.get(name) === error) return;
    this.#lastErrors.set(name, error);
    const fields = { node: name, code, reason: message };
    if (isRefused) this.#options.logger.warn(fields, 'cannot add a configured peer to the cluster');
    else this.#options.logger.info(fields, 'could not add a configured peer to the cluster; will retry');
  }
}
