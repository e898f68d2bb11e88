/**
 * Implements admin.proto, with which operators invite, inspect, drain, quarantine, release and revoke workers. Only the
 * leader handles these calls.
 *
 * Changes are committed to the Raft log, so they survive failover and re-registration. Each response describes the
 * worker after the change.
 */
import type { handleUnaryCall, Metadata, ServerUnaryCall } from '@grpc/grpc-js';
import { type Logger, ZkraftError } from '../../common/index.ts';
import {
  type AdminServiceServer,
  type CreateInvitationRequest,
  toServiceError,
  type WorkerInfo,
} from '../../common/rpc/index.ts';
import type { Replica } from '../replica.ts';
import type { HeartbeatTable, SchedulingPolicy } from '../scheduler/index.ts';
import { type CoordinatorState, loadOf, STANDINGS_MAX, tasksOf } from '../state/index.ts';
import { describeInvitation, invitationId, type Joining } from './joining.ts';
import { checkWorkerId, notLeaderError } from './requests.ts';

/** The leader components that the admin service uses. */
export interface AdminContext {
  readonly replica: Replica;
  readonly heartbeats: HeartbeatTable;
  readonly policy: Pick<SchedulingPolicy, 'versionProblem'>;
}

export interface AdminServiceOptions {
  /** Returns the leader's components, or undefined if this node is not serving as leader. */
  readonly leader: () => AdminContext | undefined;
  /** Returns this node's replica of the state, or undefined until the Raft log is open. */
  readonly replica: () => Replica | undefined;
  /** Throws unless the caller is an operator. */
  readonly authenticate: (metadata: Metadata, peer: string) => void;
  /** Absent if the coordinator has no worker CA. */
  readonly joining: Joining | undefined;
  readonly logger: Logger;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
}

const PAGE_MAX = 1_000;

interface WorkerRequest {
  readonly workerId: string;
}

export function createAdminService(options: AdminServiceOptions): AdminServiceServer {
  const { logger, now } = options;
  const infoOf = (leader: AdminContext, workerId: string) => workerInfo(leader, workerId, now());

  function requireLeader(): AdminContext {
    const leader = options.leader();
    if (leader !== undefined) return leader;
    throw notLeaderError(options.replica()?.status());
  }

  function unary<Request, Response>(
    method: string,
    handle: (leader: AdminContext, request: Request, peer: string) => Response | Promise<Response>,
  ): handleUnaryCall<Request, Response> {
    return (call: ServerUnaryCall<Request, Response>, callback) => {
      const run = async () => {
        options.authenticate(call.metadata, call.getPeer());
        return handle(requireLeader(), call.request, call.getPeer());
      };
      run().then(
        (response) => callback(null, response),
        (thrown: unknown) => {
          const error = ZkraftError.from(thrown);
          if (error.code === 'internal') logger.error({ err: thrown, method }, 'admin call failed');
          else logger.info({ method, code: error.code, peer: call.getPeer() }, 'admin call rejected');
          callback(toServiceError(thrown));
        },
      );
    };
  }

  const change = (method: string, to: 'drained' | 'quarantined' | 'released') =>
    unary(method, async (leader, { workerId }: WorkerRequest, peer) => {
      const { state } = leader.replica;
      checkWorkerId(workerId);
      // An operator can quarantine a worker ID before any worker registers with that ID. Draining and releasing require
      // a known worker.
      if (to !== 'quarantined') describe(leader, workerId);
      else if (
        !state.workers.has(workerId) &&
        !state.standings.has(workerId) &&
        state.standings.size >= STANDINGS_MAX
      ) {
        throw new ZkraftError(
          'overloaded',
          `the cluster already tracks ${STANDINGS_MAX} workers that are quarantined, are drained or have sent invalid proofs, and cannot track more; first remove some of these records with zkraft admin workers release`,
        );
      }
      const before = state.workers.has(workerId) || to === 'quarantined' ? undefined : describe(leader, workerId);
      await leader.replica.propose({ kind: 'worker_state', workerId, to });
      logger.warn({ worker_id: workerId, to, peer }, 'worker state changed by an operator');
      const worker = infoOf(leader, workerId) ?? { ...(before ?? describe(leader, workerId)), ...CLEAN_STANDING };
      return { worker };
    });

  function describe(leader: AdminContext, workerId: string): WorkerInfo {
    const info = infoOf(leader, workerId);
    if (info !== undefined) return info;
    throw new ZkraftError(
      'worker_not_found',
      `worker ${workerId} is not registered; list the workers with zkraft admin workers ls`,
      {
        field: 'worker_id',
      },
    );
  }

  return {
    listWorkers: unary(
      'ListWorkers',
      (leader, { pageSize, afterWorkerId }: { pageSize: number; afterWorkerId: string }) => {
        const ids = knownWorkerIds(leader.replica.state).filter((id) => id > afterWorkerId);
        const page = ids.slice(0, Math.min(pageSize || PAGE_MAX, PAGE_MAX));
        return { workers: page.flatMap((id) => infoOf(leader, id) ?? []) };
      },
    ),
    getWorker: unary('GetWorker', (leader, { workerId }: WorkerRequest) => {
      const worker = describe(leader, checkWorkerId(workerId));
      const { state } = leader.replica;
      const leases = tasksOf(state, workerId).map((task) => ({
        taskId: task.spec.id,
        requestId: task.spec.requestId,
        attempt: task.attempt,
        epoch: BigInt(task.epoch ?? 0),
        started: task.phase === 'in_progress',
      }));
      return { worker: { ...worker, leases } };
    }),
    drainWorker: change('DrainWorker', 'drained'),
    quarantineWorker: change('QuarantineWorker', 'quarantined'),
    releaseWorker: change('ReleaseWorker', 'released'),
    revokeWorker: unary('RevokeWorker', async ({ replica }, { workerId }: WorkerRequest, peer) => {
      const secretHash = replica.state.joined.get(checkWorkerId(workerId))?.secretHash;
      if (secretHash === undefined) {
        throw new ZkraftError(
          'worker_not_found',
          `worker ${workerId} did not join with a token, or is already revoked; to block another worker, use zkraft admin workers quarantine`,
          { field: 'worker_id' },
        );
      }
      const cancelledInvitationId = replica.state.invitations.has(secretHash) ? invitationId(secretHash) : '';
      await replica.propose({ kind: 'worker_revoked', workerId });
      logger.warn({ worker_id: workerId, peer }, 'worker revoked by an operator');
      return { cancelledInvitationId };
    }),
    createInvitation: unary('CreateInvitation', async ({ replica }, request: CreateInvitationRequest, peer) => {
      if (options.joining === undefined) {
        throw new ZkraftError(
          'config_invalid',
          'workers cannot join this cluster with a token; set coordinator.worker_ca_cert_file (see docs/guides/add-workers.md)',
          { field: 'coordinator.worker_ca_cert_file' },
        );
      }
      const response = await options.joining.invite(replica, request);
      logger.warn({ invitation: response.invitation?.id, uses: request.uses, peer }, 'invitation created');
      return response;
    }),
    listInvitations: unary('ListInvitations', ({ replica }) => ({
      invitations: [...replica.state.invitations]
        .filter(([, { expiresAtMs }]) => expiresAtMs > Date.now())
        .map(([secretHash, invitation]) => describeInvitation(secretHash, invitation)),
    })),
    cancelInvitation: unary('CancelInvitation', async ({ replica }, { id }: { id: string }, peer) => {
      const secretHash = [...replica.state.invitations.keys()].find((hash) => invitationId(hash) === id);
      if (secretHash === undefined) {
        throw new ZkraftError(
          'invitation_not_found',
          'no invitation has this ID; list the invitations with zkraft admin workers invitations',
          { field: 'id' },
        );
      }
      await replica.propose({ kind: 'invitation_cancelled', secretHash });
      logger.warn({ invitation: id, peer }, 'invitation cancelled');
      return {};
    }),
  };
}

/** Describes a worker, or returns undefined if it is neither registered nor has a standing. */
export function workerInfo(
  { replica, heartbeats, policy }: AdminContext,
  workerId: string,
  nowMs: number,
): WorkerInfo | undefined {
  const { state } = replica;
  const worker = state.workers.get(workerId);
  const standing = state.standings.get(workerId);
  const joined = state.joined.get(workerId);
  if (worker === undefined && standing === undefined && joined === undefined) return undefined;
  const drained = standing?.drained ?? false;
  const quarantined = standing?.quarantined ?? false;
  const stopping = worker?.draining ?? false;
  const versionProblem = worker === undefined ? undefined : policy.versionProblem(worker.softwareVersion);
  const reasons = [
    ...(quarantined ? ['quarantined'] : []),
    ...(drained ? ['drained'] : []),
    ...(stopping ? ['stopping'] : []),
    ...(versionProblem === undefined ? [] : [versionProblem]),
  ];
  return {
    workerId,
    registered: worker !== undefined,
    liveness: worker === undefined ? '' : heartbeats.liveness(workerId, nowMs),
    slots: worker?.slots ?? 0,
    used: loadOf(state, workerId),
    softwareVersion: worker?.softwareVersion ?? '',
    backends: [...(worker?.backends ?? [])],
    host: worker?.host ?? '',
    sessionId: BigInt(worker?.sessionId ?? 0),
    stopping,
    drained,
    quarantined,
    badProofs: standing?.badProofs ?? 0,
    refusedBecause: reasons.join('; '),
    leases: [],
    cachedCircuits: worker?.cachedCircuits.length ?? 0,
    certificateExpiresAtMs: BigInt(joined?.expiresAtMs ?? 0),
  };
}

/** Returns the IDs of the workers that `workerInfo` can describe, in order. */
export const knownWorkerIds = ({ workers, standings, joined }: CoordinatorState): string[] =>
  [...new Set([...workers.keys(), ...standings.keys(), ...joined.keys()])].sort();

/**
 * Response fields for an unregistered worker that was just released. Releasing a worker deletes its `WorkerStanding`
 * record, so the replicated state no longer describes this worker.
 */
const CLEAN_STANDING = { drained: false, quarantined: false, badProofs: 0, refusedBecause: '' } as const;
