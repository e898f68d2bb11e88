/**
 * Implements worker.proto. Every call is authenticated, checked for leadership and counted in the metrics.
 *
 * A session ID is the log index of the worker's registration. Heartbeats and task streams need the current session,
 * whereas reports need only a live lease. Every call must carry the key with which the worker registered.
 */
import type { handleUnaryCall, Metadata, ServerUnaryCall, ServerWritableStream } from '@grpc/grpc-js';
import { fromHex, type Logger, type WorkerAdvice, type WorkerFigures, ZkraftError } from '../../common/index.ts';
import {
  CHUNK_SIZE_MAX,
  type ChunkRemainders,
  type CoordinatorServiceServer,
  type Lease,
  type ListCircuitsResponse,
  quarantineError,
  type ReceiveTasksRequest,
  type ReceiveTasksResponse,
  type RegisterWorkerRequest,
  type RegisterWorkerResponse,
  type ReportCompletionRequest,
  type ReportFailureRequest,
  type SendHeartbeatRequest,
  type SendHeartbeatResponse,
  toServiceError,
  type WatchLeaderRequest,
  type WatchLeaderResponse,
  WORKER_LEASES_BASE,
  type WorkerCondition,
} from '../../common/rpc/index.ts';
import type { CircuitRegistry } from '../../prover/artifacts/types.ts';
import type { BackendProblems } from '../backend-problems.ts';
import type { CoordinatorMetrics } from '../metrics.ts';
import type { Replica } from '../replica.ts';
import type { Rollouts } from '../rollouts.ts';
import type { Deliveries, Fleet, HeartbeatTable, LeaseTable, Scheduler } from '../scheduler/index.ts';
import {
  allowedSlots,
  CREDIT_VERSION,
  isQuarantined,
  type LeaseRef,
  liveLease,
  mayAct,
  sameLease,
  tasksOf,
  taskUnder,
  type Worker,
} from '../state/index.ts';
import type { ArtifactCall, ArtifactSender } from './artifact-sender.ts';
import { type Caller, certificateName, identify, requireWorkerId, type TlsAuthContext, workerKeyHash } from './auth.ts';
import type { CallLimits } from './call-limits.ts';
import { createReportStreams, type Handler, type ReportHandlers } from './report-streams.ts';
import type { Reports } from './reports.ts';
import { asRetryable } from './reports.ts';
import {
  checkChunks,
  checkCount,
  checkLease,
  checkLeases,
  checkLoadedCircuits,
  checkPreparations,
  checkRegistration,
  checkSlots,
  checkWorkerId,
  notLeaderError,
  readUsage,
} from './requests.ts';
import type { TaskStreams } from './task-streams.ts';

/** The leader components that the worker service uses. */
export interface LeaderContext {
  readonly replica: Replica;
  readonly heartbeats: HeartbeatTable;
  readonly leases: LeaseTable;
  readonly deliveries: Deliveries;
  readonly scheduler: Scheduler;
  readonly fleet: Fleet;
  readonly reports: Reports;
  readonly rollouts: Pick<Rollouts, 'exchange' | 'versionsFor'>;
  readonly status: {
    readonly backendProblems: BackendProblems;
    recordUsage(workerId: string, usage: WorkerFigures | undefined): void;
    recordPreparations(worker: Worker, downloadedBytes: ReadonlyMap<string, number>): void;
    conditionOf(workerId: string, isCalling: boolean): WorkerAdvice & { readonly state: string };
  };
  readonly blockedBy: ZkraftError | undefined;
}

export interface WorkerServiceOptions {
  /**
   * Returns this node's replica of the state, or undefined until the Raft log is open. The gRPC port accepts calls
   * before then.
   */
  readonly replica: () => Replica | undefined;
  readonly streams: TaskStreams;
  readonly artifacts: ArtifactSender;
  readonly builtInCircuits: Pick<CircuitRegistry, 'list'>;
  /** Returns the leader's components, or undefined if this node is not serving as leader. */
  readonly leader: () => LeaderContext | undefined;
  /**
   * Resolves when this node serves as leader or knows a leader with a term above `term`. Also resolves after a short
   * timeout.
   */
  readonly leaderAfter: (term: number) => Promise<void>;
  /**
   * Resolves with the address of a leader of the cluster whose term is above `term`, as soon as one is known. Resolves
   * with undefined if `signal` is aborted or this coordinator shuts down.
   */
  readonly nextLeader: (clusterId: string, term: number, signal: AbortSignal) => Promise<string | undefined>;
  readonly authenticate: (metadata: Metadata) => void;
  /** Returns the worker ID in a certificate from the worker CA. Such a certificate replaces the worker token. */
  readonly joinedIdOf: (authContext: TlsAuthContext) => string | undefined;
  readonly limits: CallLimits;
  readonly identityWorkersMax: number;
  readonly heartbeatIntervalMs: number;
  readonly metrics: CoordinatorMetrics;
  readonly logger: Logger;
  readonly now: () => number;
  readonly isClosing: () => boolean;
}

/**
 * Maximum number of registered workers. This limit bounds the snapshot size if a client floods the leader with
 * registrations.
 */
const WORKERS_MAX = 10_000;
/** The proofs of all tasks that a worker can hold, if they all arrive late, take about half of its calls in a window. */
const STALE_PROOFS_PER_CALL = 16;

/** Maximum duration of a `WatchLeader` call. It applies to a caller that sets no deadline, or a longer one. */
export const WATCH_MS_MAX = 90_000;

const toWire = (lease: LeaseRef): Lease => ({ ...lease, epoch: BigInt(lease.epoch) });

export function createWorkerService(options: WorkerServiceOptions): CoordinatorServiceServer {
  const { streams, artifacts, limits, metrics, logger, now } = options;
  /** The `process_nonce` of each session that this node has registered, and the term in which it did. */
  const processes = new WeakMap<Worker, { readonly nonce: bigint; readonly term: bigint }>();

  /**
   * Describes the worker's session if another process than the caller opened it. The process of a session from an earlier
   * term may have shut down while there was no leader to tell, so that session counts only if the caller knows its end.
   */
  function restartOf(
    replica: Replica,
    { workerId, processNonce, previousProcessDied }: RegisterWorkerRequest,
  ): { endedSessionId: number; hasStopped?: boolean } | undefined {
    const worker = replica.state.workers.get(workerId);
    if (worker === undefined) return undefined;
    const endedSessionId = worker.sessionId;
    const opener = processes.get(worker);
    if (opener?.term === replica.term) return opener.nonce === processNonce ? undefined : { endedSessionId };
    // The previous leader may have committed the caller's registration without responding.
    if (previousProcessDied === undefined || worker.processNonce === `${processNonce}`) return undefined;
    return { endedSessionId, hasStopped: !previousProcessDied };
  }

  function requireLeading(): LeaderContext {
    if (options.isClosing())
      throw new ZkraftError('shutting_down', 'this coordinator is shutting down', {
        remedy: 'connect to the next leader',
      });
    const leader = options.leader();
    if (leader === undefined || !leader.replica.isLeader) {
      throw notLeaderError(options.replica()?.status());
    }
    if (leader.blockedBy !== undefined) throw asRetryable(leader.blockedBy);
    return leader;
  }

  function requireSession({ replica }: LeaderContext, workerId: string, sessionId: bigint, keyHash: string): Worker {
    const worker = replica.state.workers.get(checkWorkerId(workerId));
    requireKey(worker, keyHash);
    if (worker === undefined || worker.sessionId !== checkCount(sessionId, 'session_id')) {
      throw new ZkraftError('unknown_worker', `worker ${workerId} is not registered with this session ID`, {
        remedy: 'register again',
      });
    }
    requireNotQuarantined(replica, workerId, worker.identity);
    return worker;
  }

  function requireKey(worker: Worker | undefined, keyHash: string): void {
    if (worker === undefined || mayAct(worker, keyHash)) return;
    throw workerIdTaken(worker.id);
  }

  function requireNotQuarantined(replica: Replica, workerId: string, identity: string): void {
    if (!isQuarantined(replica.state, workerId, identity)) return;
    const name = isQuarantined(replica.state, identity, identity) ? identity : workerId;
    throw quarantineError(workerId, name);
  }

  /** Logs and counts an error, and converts it to a gRPC error. */
  function recordError(method: string, thrown: unknown): ReturnType<typeof toServiceError> {
    const error = ZkraftError.from(thrown);
    metrics.add('coordinator_rpc_total', { method, code: error.code });
    if (error.code === 'internal') logger.error({ err: thrown, method }, 'worker call failed');
    else logger.debug({ method, code: error.code, reason: error.message }, 'worker call rejected');
    return toServiceError(thrown);
  }

  /**
   * Wraps a handler with the leadership and certificate checks. `workerIdOf` extracts the worker ID that the caller
   * claims.
   */
  function handler<Request, Response>(
    method: string,
    workerIdOf: (request: Request) => string | undefined,
    handle: (leader: LeaderContext, request: Request, caller: Caller) => Promise<Response>,
  ): Handler<Request, Response> {
    const respond = async (caller: Caller, request: Request): Promise<Response> => {
      const leader = requireLeading();
      requireWorkerId(leader.replica.state, caller, workerIdOf(request));
      const response = await handle(leader, request, caller);
      metrics.add('coordinator_rpc_total', { method, code: 'ok' });
      return response;
    };
    return { method, respond };
  }

  /** Counts one call for every `perCall` units of work, or part of that. */
  function spendCalls({ account }: Caller, units: number, perCall: number): void {
    for (let spent = 0; spent < units; spent += perCall) limits.spend('calls', account);
  }

  /** Counts a report on stale leases as calls, because rejecting it needs a quorum. */
  function countIfStale({ state }: Replica, reported: readonly { lease: Lease | undefined }[], caller: Caller): void {
    const stale = reported.filter(({ lease }) => taskUnder(state, checkLease(lease)) === undefined);
    spendCalls(caller, stale.length, STALE_PROOFS_PER_CALL);
  }

  /** Renews the listed assignments, and returns the live tasks of those that have fewer than the worker holds. */
  function renewChunks(
    { replica: { state }, leases }: LeaderContext,
    workerId: string,
    held: ReadonlyMap<number, number>,
    caller: Caller,
  ): ChunkRemainders {
    const nowMs = now();
    const chunks: ChunkRemainders['chunks'] = [];
    for (const [epoch, heldTasks] of held) {
      const live = state.leases.get(workerId)?.get(epoch) ?? new Set<string>();
      const [first = ''] = live;
      const lease = liveLease(state.tasks.get(first));
      if (lease !== undefined) leases.renew(lease, nowMs);
      if (live.size >= heldTasks) continue;
      spendCalls(caller, live.size, CHUNK_SIZE_MAX);
      chunks.push({ epoch: BigInt(epoch), taskIds: [...live] });
    }
    return { chunks };
  }

  /** Returns the credit that a worker can use. One that lists its leases one by one has none. */
  const creditOf = (workerId: string): number =>
    (options.leader()?.fleet.index.get(workerId)?.tasksMax ?? WORKER_LEASES_BASE) - WORKER_LEASES_BASE;

  function hasRoom({ proofs }: ReportCompletionRequest): boolean {
    const leader = options.leader();
    const spec = leader?.replica.state.tasks.get(proofs[0]?.lease?.taskId ?? '')?.spec;
    return spec !== undefined && 'owner' in spec && leader?.scheduler.hasRoomToVerify(spec.owner) === true;
  }

  /** Wraps the handler of a report on one lease. */
  function reportHandler<Request extends { lease: Lease | undefined }, Response>(
    method: string,
    handle: (reports: Reports, request: Request, keyHash: string) => Promise<Response>,
  ): Handler<Request, Response> {
    return handler(
      method,
      (request) => request.lease?.workerId,
      ({ replica, reports }, request, caller) => {
        countIfStale(replica, [request], caller);
        return handle(reports, request, caller.keyHash);
      },
    );
  }

  /**
   * Returns the caller's credentials, and counts the call. Throws if the token or the worker key is missing or invalid,
   * or if the caller has made too many calls.
   */
  function callerOf(call: Pick<ServerUnaryCall<unknown, unknown>, 'metadata' | 'getAuthContext'>): Caller {
    const authContext = call.getAuthContext() as TlsAuthContext;
    const joinedId = options.joinedIdOf(authContext);
    if (joinedId === undefined) options.authenticate(call.metadata);
    const keyHash = workerKeyHash(call.metadata);
    const account = joinedId ?? (certificateName(authContext) || keyHash);
    limits.spend('calls', account);
    return { authContext, joinedId, keyHash, account };
  }

  function unary<Request, Response>({
    method,
    respond,
  }: Handler<Request, Response>): handleUnaryCall<Request, Response> {
    return (call: ServerUnaryCall<Request, Response>, callback) => {
      const run = async () => await respond(callerOf(call), call.request);
      run().then(
        (response) => callback(null, response),
        (thrown: unknown) => callback(recordError(method, thrown)),
      );
    };
  }

  async function register(
    leader: LeaderContext,
    request: RegisterWorkerRequest,
    caller: Caller,
  ): Promise<RegisterWorkerResponse> {
    const { replica } = leader;
    const { keyHash } = caller;
    const command = checkRegistration(request, { keyHash, ...identify(replica.state, caller, request.workerId) });
    const chunks = request.heldChunks && checkChunks(request.heldChunks);
    const { id, identity } = command.worker;
    requireNotQuarantined(replica, id, identity);
    requireKey(replica.state.workers.get(id), keyHash);
    const exceedsFleetLimit = replica.state.workers.size >= WORKERS_MAX && !replica.state.workers.has(id);
    if (exceedsFleetLimit) {
      throw new ZkraftError('overloaded', `the limit of ${WORKERS_MAX} registered workers is reached`, {
        remedy: 'retry later',
      });
    }
    const siblings = replica.state.identities.get(identity);
    const exceedsIdentityLimit =
      siblings !== undefined && siblings.size >= options.identityWorkersMax && !siblings.has(id);
    if (exceedsIdentityLimit) {
      throw new ZkraftError(
        'overloaded',
        `the limit of ${options.identityWorkersMax} registered workers with the certificate ${identity} is reached`,
        { remedy: 'issue another certificate' },
      );
    }
    limits.spend('Raft entries', caller.account);
    // The previous leader may have failed between committing an assignment and sending it, which is not the worker's
    // fault. The leases that this leader has not sent therefore stay, and are sent when the task stream opens.
    const listed = new Map(command.held.map((lease) => [`${lease.epoch} ${lease.taskId}`, lease]));
    const isListed = (lease: LeaseRef): boolean => sameLease(listed.get(`${lease.epoch} ${lease.taskId}`), lease);
    const unsent = leader.leases.undelivered(tasksOf(replica.state, id), 0).filter((lease) => !isListed(lease));
    const hasJoined = caller.joinedId !== undefined;
    const origin = { processNonce: request.processNonce?.toString(), ...restartOf(replica, request) };
    const heldEpochs = new Set([...(chunks?.keys() ?? []), ...unsent.map(({ epoch }) => epoch)]);
    // Before `CREDIT_VERSION`, no worker has more leases than it can list one by one.
    const holdings =
      replica.state.version < CREDIT_VERSION
        ? { held: [...command.held, ...unsent] }
        : { held: chunks === undefined ? command.held : [], heldEpochs: [...heldEpochs] };
    const { index, events } = await replica.propose({ ...command, hasJoined, ...origin, ...holdings });
    const [event] = events;
    // A concurrent registration with a different key was committed first.
    if (event?.kind === 'worker_refused') throw workerIdTaken(id);
    const kept = event?.kind === 'worker_added' && chunks === undefined ? event.kept.filter(isListed) : [];
    for (const lease of kept) leader.leases.renew(lease, now());
    const worker = replica.state.workers.get(id);
    if (worker?.sessionId === index && chunks !== undefined) leader.fleet.recordListsChunks(worker);
    const nonce = request.processNonce;
    if (worker?.sessionId === index && nonce !== undefined) processes.set(worker, { nonce, term: replica.term });
    leader.status.recordUsage(id, readUsage(request.usage));
    leader.status.backendProblems.registered(command.worker);
    const { term, clusterId } = replica.status();
    return {
      sessionId: BigInt(index),
      term: BigInt(term),
      heartbeatIntervalMs: BigInt(options.heartbeatIntervalMs),
      clusterId,
      keep: kept.map(toWire),
      remainders: chunks && renewChunks(leader, id, chunks, caller),
      condition: conditionFor(leader, id),
      followerAddresses: followerAddresses(replica),
    };
  }

  async function heartbeat(
    leader: LeaderContext,
    request: SendHeartbeatRequest,
    caller: Caller,
  ): Promise<SendHeartbeatResponse> {
    const { replica } = leader;
    const { keyHash, account } = caller;
    const worker = requireSession(leader, request.workerId, request.sessionId, keyHash);
    const held = checkLeases(request.heldLeases, worker.id);
    const chunks = request.heldChunks && checkChunks(request.heldChunks);
    leader.heartbeats.seen(worker.id, now());
    leader.fleet.recordLoaded(worker, checkLoadedCircuits(request.loadedCircuits));
    leader.status.recordUsage(worker.id, readUsage(request.usage));
    leader.status.recordPreparations(worker, checkPreparations(request.preparations));
    leader.status.backendProblems.record(worker, request.backendProblem);
    const preloads = leader.rollouts.exchange(worker, request.preloadResults);
    const drop: LeaseRef[] = [];
    for (const lease of held) {
      if (taskUnder(replica.state, lease) === undefined) drop.push(lease);
      else leader.leases.renew(lease, now());
    }
    const remainders = chunks && renewChunks(leader, worker.id, chunks, caller);
    if (request.draining && !worker.draining) {
      limits.spend('Raft entries', account);
      await replica.propose({ kind: 'worker_state', workerId: worker.id, to: 'draining' });
      leader.scheduler.wake();
    }
    const slots = allowedSlots(replica.state, worker, checkSlots(request.slots || worker.slots));
    // A change beyond the rate limit must not fail the heartbeat. The next one repeats it.
    if (slots !== worker.slots) {
      const isAllowed = limits.trySpend('changes of slots', account);
      if (isAllowed)
        await replica.propose({ kind: 'worker_resized', workerId: worker.id, sessionId: worker.sessionId, slots });
    }
    // Confirm leadership before telling the worker to discard leases, because a deposed leader may not know about
    // leases that its successor granted.
    if (drop.length > 0 || remainders?.chunks.length) await replica.log.readIndex();
    return {
      term: replica.term,
      drop: drop.map(toWire),
      remainders,
      followerAddresses: followerAddresses(replica),
      condition: conditionFor(leader, worker.id),
      preloads,
    };
  }

  /** The call names no worker ID to check. The interceptor in joining.ts rejects or ends a revoked worker's call. */
  async function watchLeader(call: ServerUnaryCall<WatchLeaderRequest, unknown>): Promise<WatchLeaderResponse> {
    const term = checkCount(call.request.term, 'term');
    const ended = new AbortController();
    call.once('cancelled', () => ended.abort('cancelled'));
    const timer = setTimeout(() => ended.abort('request_timeout'), WATCH_MS_MAX);
    const leaderGrpcAddress = await options.nextLeader(call.request.clusterId, term, ended.signal);
    clearTimeout(timer);
    if (leaderGrpcAddress !== undefined) return { leaderGrpcAddress };
    throw new ZkraftError(ended.signal.reason ?? 'shutting_down', 'no later leader is known');
  }

  async function listCircuits(): Promise<ListCircuitsResponse> {
    const builtIn = await options.builtInCircuits.list();
    return { circuits: builtIn.map(({ circuitId, digest }) => ({ circuitId, manifestDigest: fromHex(digest) })) };
  }

  function receiveTasks(call: ServerWritableStream<ReceiveTasksRequest, ReceiveTasksResponse>): void {
    // Ignore stream errors. A client disconnect emits an `error` event, which would crash the process if there were no
    // listener.
    call.on('error', () => {});
    try {
      const caller = callerOf(call);
      const leader = requireLeading();
      const { workerId, sessionId } = call.request;
      requireWorkerId(leader.replica.state, caller, workerId);
      const worker = requireSession(leader, workerId, sessionId, caller.keyHash);
      leader.heartbeats.seen(worker.id, now());
      const validTo = caller.authContext.sslPeerCertificate?.valid_to;
      streams.open(worker.id, worker.sessionId, call, Date.parse(validTo ?? '') || undefined);
      leader.fleet.touch(worker.id);
      metrics.add('coordinator_rpc_total', { method: 'ReceiveTasks', code: 'ok' });
      logger.info({ worker_id: worker.id, session: worker.sessionId }, 'task stream opened');
      for (const lease of leader.leases.undelivered(tasksOf(leader.replica.state, worker.id)))
        leader.deliveries.send(lease);
      leader.scheduler.wake();
    } catch (thrown) {
      call.emit('error', recordError('ReceiveTasks', thrown));
    }
  }

  function fetchArtifact(call: ArtifactCall): void {
    call.on('error', () => {});
    const send = async () => {
      const caller = callerOf(call);
      const { replica, rollouts } = requireLeading();
      requireWorkerId(replica.state, caller, call.request.workerId);
      const worker = replica.state.workers.get(checkWorkerId(call.request.workerId));
      requireKey(worker, caller.keyHash);
      if (worker === undefined) {
        throw new ZkraftError(
          'unknown_worker',
          `worker ${call.request.workerId} is not registered; a worker must register before it downloads circuit files`,
        );
      }
      requireNotQuarantined(replica, worker.id, worker.identity);
      await artifacts.send(call, replica.state, rollouts.versionsFor(worker));
      metrics.add('coordinator_rpc_total', { method: 'FetchArtifact', code: 'ok' });
    };
    send().catch((thrown: unknown) => call.emit('error', recordError('FetchArtifact', thrown)));
  }

  const requestWorkerId = (request: { readonly workerId: string }): string => request.workerId;
  const reports: ReportHandlers = {
    acknowledgement: reportHandler('AcknowledgeTask', async (reports, request, keyHash) => {
      await reports.acknowledge(checkLease(request.lease), keyHash);
      return {};
    }),
    start: reportHandler('StartTask', async (reports, request, keyHash) => {
      await reports.start(checkLease(request.lease), keyHash);
      return {};
    }),
    completion: {
      method: 'ReportCompletion',
      async respond(caller, request) {
        const { proofs } = request;
        const { replica, reports } = requireLeading();
        requireWorkerId(replica.state, caller, proofs[0]?.lease?.workerId);
        countIfStale(replica, proofs, caller);
        const rejections = await reports.complete(request, caller.keyHash);
        metrics.add('coordinator_rpc_total', { method: this.method, code: 'ok' }, proofs.length - rejections.size);
        return rejections;
      },
    },
    failure: reportHandler('ReportFailure', async (reports, request: ReportFailureRequest, keyHash) => ({
      willRetry: await reports.fail(request, keyHash),
    })),
  };
  const registration = handler('RegisterWorker', requestWorkerId, register);
  return {
    registerWorker: unary({
      ...registration,
      // Hold the request during an election, so that the worker learns the new leader without polling.
      respond: async (caller, request) => {
        await options.leaderAfter(checkCount(request.lostTerm, 'lost_term'));
        return await registration.respond(caller, request);
      },
    }),
    sendHeartbeat: unary(handler('SendHeartbeat', requestWorkerId, heartbeat)),
    watchLeader: (call, callback) => unary({ method: 'WatchLeader', respond: () => watchLeader(call) })(call, callback),
    listCircuits: unary(handler('ListCircuits', () => undefined, listCircuits)),
    receiveTasks,
    sendReports: createReportStreams({ reports, hasRoom, creditOf, callerOf, recordError }),
    fetchArtifact,
  };
}

function conditionFor({ status }: LeaderContext, workerId: string): WorkerCondition {
  const { state, reason, remedy, command } = status.conditionOf(workerId, true);
  return { state, reason: reason ?? '', remedy: remedy ?? '', command: command ?? '' };
}

function followerAddresses(replica: Replica): string[] {
  const { clientAddresses = [], leaderAddress } = replica.status();
  return clientAddresses.filter((address) => address !== leaderAddress);
}

const workerIdTaken = (workerId: string): ZkraftError =>
  new ZkraftError('worker_id_taken', `worker ${workerId} is already registered with a different key`, {
    field: 'worker_id',
    remedy: 'choose another worker.id, or wait until that registration expires',
  });
