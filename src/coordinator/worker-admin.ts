/**
 * Handles administrators' requests to invite, inspect, drain, quarantine, release and revoke workers, and to remove pools.
 * Gateways authorize the requests and store them in the database, where the leader claims them (src/store/admin/worker-requests.ts).
 *
 * Changes are committed to the Raft log before the response, so they survive failover and re-registration.
 */
import {
  COORDINATOR_ADDRESS,
  hostOf,
  invitationId,
  invitationName,
  JOIN_ADDRESSES_MAX,
  type Logger,
  ZkraftError,
} from '../common/index.ts';
import {
  type DatabaseClock,
  type InvitationStatus,
  noLeaderError,
  outcomeUnknownError,
  WORKER_REQUEST_WAIT_MS,
  type WorkerActions,
  type WorkerArguments,
  type WorkerDetails,
  type WorkerRequest,
  type WorkerRequestQueue,
  type WorkerResponse,
} from '../store/index.ts';
import type { CapacityPublisher } from './capacity.ts';
import type { QueueCounter } from './queue-counter.ts';
import type { Replica } from './replica.ts';
import {
  type CommandBody,
  INVITATIONS_MAX,
  type Invitation,
  isObsolete,
  isQuarantined,
  POOLS_VERSION,
  STANDINGS_MAX,
  type StateEvent,
  tasksOf,
} from './state/index.ts';
import { knownWorkerIds, type StatusPublisher } from './status.ts';

export interface WorkerAdminOptions {
  readonly replica: Replica;
  readonly requests: WorkerRequestQueue;
  readonly status: Pick<StatusPublisher, 'describeWorker' | 'describeWorkers' | 'conditionOf' | 'usageOf' | 'publish'>;
  readonly capacity: Pick<CapacityPublisher, 'publish' | 'removePool'>;
  readonly queue: Pick<QueueCounter, 'count'>;
  /** Fingerprint of the root CA of the coordinators' certificates. Undefined if there is no worker CA. */
  readonly caFingerprint: string | undefined;
  readonly ownsDatabase: () => boolean;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly clock: Pick<DatabaseClock, 'wallNow' | 'requireAgreement'>;
}

/** Interval at which the leader looks for requests, in case a notification was lost. */
const POLL_MS = 1_000;
const LEASES_SHOWN_MAX = 10_000;

export class WorkerAdmin {
  readonly #options: WorkerAdminOptions;
  #stop: (() => void) | undefined;
  #isClaiming = false;
  #isClaimDue = false;

  constructor(options: WorkerAdminOptions) {
    this.#options = options;
  }

  start(): void {
    const claim = (): void => void this.#claim();
    const timer = setInterval(claim, POLL_MS).unref();
    const unsubscribe = this.#options.requests.onRequest(claim);
    this.#stop = () => {
      clearInterval(timer);
      unsubscribe();
    };
  }

  close(): void {
    this.#stop?.();
    this.#stop = undefined;
  }

  /** Claims the waiting requests and starts to handle them. Calls during a claim cause one further claim. */
  async #claim(): Promise<void> {
    const { replica, requests, ownsDatabase, logger, now } = this.#options;
    this.#isClaimDue = true;
    if (this.#isClaiming) return;
    this.#isClaiming = true;
    while (this.#isClaimDue && this.#stop !== undefined && replica.isLeader && ownsDatabase()) {
      this.#isClaimDue = false;
      const { clusterId, term } = replica.status();
      const deadlineMs = now() + WORKER_REQUEST_WAIT_MS;
      try {
        for (const request of await requests.claim(clusterId, term)) void this.#handle(request, deadlineMs);
      } catch (error) {
        logger.debug({ err: error }, 'could not claim worker requests; will retry');
      }
    }
    this.#isClaiming = false;
  }

  async #handle({ id, action, args }: WorkerRequest, deadlineMs: number): Promise<void> {
    const { requests, logger, now } = this.#options;
    let response: WorkerResponse;
    try {
      // If this process was paused after the claim, the administrator has stopped waiting for the change.
      if (now() > deadlineMs) throw noLeaderError();
      if (!Object.hasOwn(this.#actions, action)) {
        throw new ZkraftError('upgrade_pending', `the leader does not support ${action}`, {
          remedy: 'upgrade the coordinators',
        });
      }
      response = { result: await this.#actions[action](args as never) };
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (error.code === 'internal') logger.error({ err: thrown, action }, 'worker request failed');
      response = { error: error.toJSON() };
    }
    await requests
      .respond(id, response)
      .catch((error: unknown) => logger.warn({ err: error, action }, 'could not respond to a worker request'));
  }

  readonly #actions: WorkerActions = {
    list: async ({ after, limit, hasEnded }) => {
      const ids = knownWorkerIds(this.#options.replica.state, this.#options.clock.wallNow())
        .filter((id) => id > after)
        .filter((id) => hasEnded === undefined || hasEnded === this.#options.replica.state.ends.has(id))
        .slice(0, limit);
      return this.#options.status.describeWorkers(ids);
    },
    show: async ({ workerId }) => this.#details(this.#requireKnownOrEnded(workerId)),
    // A worker that is known only by its end may never return, and its drain would then be stored forever.
    drain: async ({ workerId }) => await this.#change(this.#requireKnown(workerId), 'drained'),
    release: async ({ workerId }) => await this.#change(this.#requireKnownOrEnded(workerId), 'released'),
    // An ID can be quarantined before any worker registers with it.
    quarantine: async ({ workerId }) => await this.#change(this.#requireRoom(workerId), 'quarantined'),
    revoke: ({ workerId }) => this.#revoke(workerId),
    invite: (args) => this.#invite(args),
    invitations: async () =>
      [...this.#options.replica.state.invitations]
        .filter(([, invitation]) => !isObsolete(invitation, this.#options.clock.wallNow()))
        .map(([secretHash, invitation]) => this.#describe(secretHash, invitation)),
    uninvite: ({ invitationId: id }) => this.#uninvite(id),
    remove_pool: async ({ name }) => {
      await this.#options.capacity.removePool(name);
      this.#options.logger.info({ pool: name }, 'pool removed');
      await this.#publishPools();
      return null;
    },
  };

  /** Makes submissions, the metrics and the cluster's status follow a change of the pools, before the response is sent. */
  async #publishPools(): Promise<void> {
    const { capacity, queue, status, logger } = this.#options;
    // The change is already made, and the leader repeats the publication by itself.
    await capacity.publish().catch((err) => logger.warn({ err }, 'could not store the pools; will retry'));
    await queue.count();
    await status.publish();
  }

  /** Commits a command. A rejection tells the administrator whether the command can still take effect. */
  async #commit(command: CommandBody): Promise<readonly StateEvent[]> {
    try {
      return (await this.#options.replica.propose(command)).events;
    } catch (thrown) {
      const { code } = ZkraftError.from(thrown);
      if (code === 'not_leader') throw noLeaderError();
      throw code === 'outcome_unknown' || code === 'shutting_down' ? outcomeUnknownError() : thrown;
    }
  }

  #requireKnown(workerId: string): string {
    const { workers, identities, standings, joined } = this.#options.replica.state;
    if ([workers, identities, standings, joined].some((known) => known.has(workerId))) return workerId;
    const message = `worker ${workerId} is not registered`;
    const remedy = 'list the workers with zkraft admin workers ls';
    throw new ZkraftError('worker_not_found', message, { field: 'id', remedy });
  }

  #requireKnownOrEnded(workerId: string): string {
    return this.#options.replica.state.ends.has(workerId) ? workerId : this.#requireKnown(workerId);
  }

  /** Throws unless the replicated state has room for a record about the worker. */
  #requireRoom(workerId: string): string {
    const { workers, standings } = this.#options.replica.state;
    const restricted = [...standings.values()].filter(({ quarantined, drained }) => quarantined || drained);
    if (workers.has(workerId) || standings.has(workerId) || restricted.length < STANDINGS_MAX) return workerId;
    throw new ZkraftError(
      'overloaded',
      `the cluster already tracks ${STANDINGS_MAX} workers that are quarantined or drained, and cannot track more`,
      { remedy: 'first remove some of these records with zkraft admin workers release WORKER' },
    );
  }

  #details(workerId: string): WorkerDetails {
    const { replica, status } = this.#options;
    // Draining an identity drains all its workers, so it is idle only when they all are.
    const ids = new Set([workerId, ...(replica.state.identities.get(workerId) ?? [])]);
    const tasks = [...ids].flatMap((id) => tasksOf(replica.state, id)).slice(0, LEASES_SHOWN_MAX);
    const leases = tasks.map(({ spec, attempt, epoch, phase }) => ({
      task_id: spec.id,
      request_id: spec.requestId,
      attempt,
      epoch: epoch ?? 0,
      started: phase === 'in_progress',
    }));
    return {
      ...status.describeWorker(workerId),
      ...status.conditionOf(workerId),
      memory_bytes: replica.state.workers.get(workerId)?.memoryBytes ?? 0,
      usage: status.usageOf(workerId),
      leases,
    };
  }

  async #change(workerId: string, to: 'drained' | 'quarantined' | 'released'): Promise<WorkerDetails> {
    const { status, logger } = this.#options;
    await this.#commit({ kind: 'worker_state', workerId, to });
    logger.info({ worker_id: workerId, to }, 'worker state changed by an administrator');
    const details = this.#details(workerId);
    // Publish before responding, so that the cluster's status shows the change to the client that made it.
    await status.publish();
    return details;
  }

  async #revoke(workerId: string): ReturnType<WorkerActions['revoke']> {
    const { replica, status, logger } = this.#options;
    const secretHash = replica.state.joined.get(workerId)?.secretHash;
    if (secretHash === undefined) {
      throw new ZkraftError('worker_not_found', `worker ${workerId} did not join with a token, or is already revoked`, {
        field: 'id',
        remedy: `to block another worker, run zkraft admin workers quarantine ${workerId}, and to cancel an invitation, zkraft admin workers uninvite ID`,
      });
    }
    const cancelledInvitationId = replica.state.invitations.has(secretHash) ? invitationId(secretHash) : null;
    const events = await this.#commit({ kind: 'worker_revoked', workerId });
    logger.info({ worker_id: workerId }, 'worker revoked by an administrator');
    await status.publish();
    return { cancelledInvitationId, revoked: events.filter(({ kind }) => kind === 'worker_revoked').length };
  }

  async #invite(args: WorkerArguments<'invite'>): ReturnType<WorkerActions['invite']> {
    const { replica, caFingerprint, clock, logger } = this.#options;
    const { secretHash, uses, ttlMs, limits, isEphemeral, pool } = args;
    if (caFingerprint === undefined) {
      throw new ZkraftError(
        'joining_disabled',
        'the coordinators have no worker CA, so workers cannot join with a token',
        { remedy: 'set coordinator.worker_ca_cert_file, or use a cluster from zkraft cluster up' },
      );
    }
    if (limits?.pool !== undefined && replica.state.version < POOLS_VERSION) {
      throw new ZkraftError('upgrade_pending', 'workers cannot join a pool until every coordinator runs this release', {
        remedy: 'upgrade or remove the remaining coordinators',
      });
    }
    const advertised = (replica.status().clientAddresses ?? []).filter(isConnectable);
    const addresses = args.addresses.length > 0 ? [...args.addresses] : advertised;
    if (addresses.length === 0 || addresses.length > JOIN_ADDRESSES_MAX || !addresses.every(isConnectable)) {
      throw new ZkraftError(
        'invalid_request',
        `addresses must be 1 to ${JOIN_ADDRESSES_MAX} addresses (host:port) at which workers reach the coordinators`,
        { field: 'addresses', remedy: 'pass --addresses, or set coordinator.advertise_address' },
      );
    }
    const hosts = addresses.map(hostOf);
    const serverNames = [...new Set(advertised.map(hostOf))].filter((name) => !hosts.includes(name));
    await clock.requireAgreement();
    const expiresAtMs = ttlMs === null ? null : clock.wallNow() + ttlMs;
    await this.#commit({ kind: 'invitation_created', secretHash, uses, expiresAtMs, limits, isEphemeral, pool });
    const created = replica.state.invitations.get(secretHash);
    if (created === undefined) {
      throw new ZkraftError('overloaded', `the limit of ${INVITATIONS_MAX} unexpired invitations is reached`, {
        remedy: 'remove some with zkraft admin workers uninvite ID',
      });
    }
    const invitation = this.#describe(secretHash, created);
    logger.info({ invitation: invitation.id, uses, ...limits }, 'invitation created');
    if (limits?.pool !== undefined) await this.#publishPools();
    return { invitation, caFingerprint, addresses, serverNames };
  }

  async #uninvite(id: string): Promise<null> {
    const { replica, logger } = this.#options;
    const secretHash = [...replica.state.invitations.keys()].find((hash) => invitationId(hash) === id);
    if (secretHash === undefined) {
      const message = 'no invitation has this ID';
      const remedy = 'list the invitations with zkraft admin workers invitations';
      throw new ZkraftError('invitation_not_found', message, { field: 'id', remedy });
    }
    await this.#commit({ kind: 'invitation_cancelled', secretHash });
    logger.info({ invitation: id }, 'invitation cancelled');
    await this.#options.status.publish();
    return null;
  }

  #describe(secretHash: string, { usesLeft, expiresAtMs, limits, ephemeral, pool }: Invitation): InvitationStatus {
    return {
      id: invitationId(secretHash),
      uses_left: usesLeft,
      ephemeral: ephemeral !== undefined,
      workers: ephemeral ? ephemeral.places - usesLeft : null,
      quarantined: isQuarantined(this.#options.replica.state, invitationName(secretHash)),
      owners: limits?.owners?.slice() ?? null,
      slots: limits?.slots ?? null,
      pool: limits?.pool ?? pool?.name ?? null,
      pool_only: limits?.isPoolOnly === true,
      from_chart: pool !== undefined,
      expires_at: expiresAtMs === null ? null : new Date(expiresAtMs).toISOString(),
    };
  }
}

const isConnectable = (address: string): boolean =>
  address.length <= 260 && COORDINATOR_ADDRESS.test(address) && !['0.0.0.0', '::'].includes(hostOf(address));
