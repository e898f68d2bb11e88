/** Failure detection on the leader: tracks worker heartbeats, resends assignments, and expires leases and workers. */
import { formatMs, type Logger, ZkraftError } from '../../common/index.ts';
import type { Replica } from '../replica.ts';
import {
  type CommandBody,
  type CoordinatorState,
  CREDIT_VERSION,
  isForgettable,
  isLastAttempt,
  type LeaseRef,
  type LiveTask,
  leasedTasks,
  liveLease,
  loadOf,
  logFieldsIn,
  tasksOf,
  type Worker,
} from '../state/index.ts';
import type { Deliveries, TaskChannel } from './deliveries.ts';
import type { LeaseAction, LeaseTable } from './lease-table.ts';

/** A worker becomes suspect after half the heartbeat timeout without contact, and dead after the full timeout. */
export type Liveness = 'active' | 'suspect' | 'dead';

/** The time of each worker's last contact, in monotonic milliseconds. */
export class HeartbeatTable {
  readonly #timeoutMs: number;
  readonly #seenMs = new Map<string, number>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  seen(workerId: string, nowMs: number): void {
    this.#seenMs.set(workerId, nowMs);
  }

  /** Extends each worker's deadline by `pausedMs`, but to no more than a full timeout after `nowMs`. */
  extendDeadlines(pausedMs: number, nowMs: number): void {
    for (const [workerId, seenMs] of this.#seenMs) this.#seenMs.set(workerId, Math.min(nowMs, seenMs + pausedMs));
  }

  forget(workerId: string): void {
    this.#seenMs.delete(workerId);
  }

  /** Returns the time since the worker's last contact, which is infinite for an unknown worker. */
  silentMs(workerId: string, nowMs: number): number {
    return nowMs - (this.#seenMs.get(workerId) ?? Number.NEGATIVE_INFINITY);
  }

  liveness(workerId: string, nowMs: number): Liveness {
    const silentMs = this.silentMs(workerId, nowMs);
    if (silentMs >= this.#timeoutMs) return 'dead';
    return silentMs >= this.#timeoutMs / 2 ? 'suspect' : 'active';
  }
}

/** Limits of the grace period. On two cores shared with the coordinators, a worker returned every 44 to 160 ms. */
const GRACE = { perWorkerMs: 250, msMax: 300_000 };

/**
 * The time after an election in which the workers are still registering again. A worker's silence then shows only that
 * the coordinators are busy, even if that worker has already returned.
 *
 * The period ends when no inherited worker has returned for `quietMs`, or at the limits in `GRACE`. Only a worker's
 * first registration counts as a return.
 */
class GracePeriod {
  readonly #quietMs: number;
  /** A session ID is a log index, so no inherited session has a higher ID than this. */
  readonly #startIndex: number;
  #awaitedWorkers: number;
  #lastReturnMs: number;
  #latestEndMs: number;

  constructor({ index, workers }: CoordinatorState, quietMs: number, nowMs: number) {
    this.#quietMs = quietMs;
    this.#startIndex = index;
    this.#awaitedWorkers = workers.size;
    this.#lastReturnMs = nowMs;
    this.#latestEndMs = nowMs + Math.min(GRACE.msMax, GRACE.perWorkerMs * workers.size);
  }

  extend(pausedMs: number): void {
    this.#lastReturnMs += pausedMs;
    this.#latestEndMs += pausedMs;
  }

  /** Records the returns since the previous call, and returns whether the period is over. */
  hasEnded({ workers }: CoordinatorState, nowMs: number): boolean {
    const awaited = [...workers.values()].filter(({ sessionId }) => sessionId <= this.#startIndex).length;
    if (awaited < this.#awaitedWorkers) this.#lastReturnMs = nowMs;
    this.#awaitedWorkers = awaited;
    return nowMs >= Math.min(this.#latestEndMs, this.#lastReturnMs + this.#quietMs);
  }
}

/** Groups the actions that differ only in the task. */
function byChunk(actions: readonly LeaseAction[]): LeaseAction[][] {
  const groups = new Map<string, LeaseAction[]>();
  for (const action of actions) {
    const key = `${action.lease.epoch} ${action.kind === 'send' ? '' : action.message}`;
    const group = groups.get(key) ?? [];
    group.push(action);
    groups.set(key, group);
  }
  return [...groups.values()];
}

export interface LivenessMonitorOptions {
  readonly replica: Replica;
  readonly heartbeats: HeartbeatTable;
  readonly leases: LeaseTable;
  readonly deliveries: Deliveries;
  readonly channel: TaskChannel;
  readonly heartbeatTimeoutMs: number;
  readonly deliveryTimeoutMs: number;
  readonly reassignTimeoutMs: number;
  /** Returns the eligible workers that could run the task if they were idle. */
  readonly ableToRun: (task: LiveTask) => readonly Worker[];
  /** Returns whether the worker's last heartbeat reported a failed test proof. */
  readonly isPaused: (workerId: string) => boolean;
  /** Monotonic clock, in milliseconds. */
  readonly now: () => number;
  readonly logger: Logger;
}

/**
 * Enforces lease and heartbeat deadlines, except during the grace period. The monitor extends the deadlines by the time
 * for which the leader was stalled or not serving.
 */
export class LivenessMonitor {
  /** Interval at which the leader must call `sweep`, `skipSweep` or `resetDeadlines`. */
  readonly intervalMs: number;
  readonly #options: LivenessMonitorOptions;
  readonly #removing = new Set<string>();
  #lastSweepMs = 0;
  #grace: GracePeriod | undefined;

  constructor(options: LivenessMonitorOptions) {
    this.#options = options;
    this.intervalMs = Math.max(20, Math.min(1_000, options.heartbeatTimeoutMs / 20, options.deliveryTimeoutMs / 5));
  }

  /** Gives every worker and lease in the replicated state a full timeout, and starts a grace period. */
  resetDeadlines(): void {
    const { replica, heartbeats, leases, heartbeatTimeoutMs, now } = this.#options;
    const nowMs = now();
    this.#grace = new GracePeriod(replica.state, heartbeatTimeoutMs, nowMs);
    this.#lastSweepMs = nowMs;
    for (const worker of replica.state.workers.values()) heartbeats.seen(worker.id, nowMs);
    for (const task of leasedTasks(replica.state))
      leases.grant(liveLease(task) as LeaseRef, nowMs, task.phase === 'in_progress');
  }

  /** Extends all deadlines by the time since the previous sweep, and expires nothing. */
  skipSweep(): void {
    const nowMs = this.#options.now();
    this.#extend(nowMs - this.#lastSweepMs, nowMs);
    this.#lastSweepMs = nowMs;
  }

  sweep(): void {
    const { replica, leases, now } = this.#options;
    const nowMs = now();
    this.#compensateForPause(nowMs);
    if (this.#grace?.hasEnded(replica.state, nowMs)) this.#grace = undefined;
    const mayExpire = this.#grace === undefined;
    this.#forgetUnregistered(nowMs, mayExpire);
    this.#removeStopped();
    if (mayExpire) this.#removeSilent(nowMs);
    // A silent worker and its leases time out together. Let its removal end the leases, so that the record of its end
    // counts their tasks.
    const due = leases.sweep(nowMs, mayExpire).filter(({ lease }) => !this.#removing.has(lease.workerId));
    for (const actions of byChunk(due)) this.#execute(actions);
  }

  /**
   * Removes the workers that announced their shutdown, have no task and have disconnected. An ephemeral worker keeps its
   * place until it leaves, because it may only have lost its connection.
   */
  #removeStopped(): void {
    const { replica, channel } = this.#options;
    for (const worker of replica.state.workers.values()) {
      const hasStopped = worker.draining && loadOf(replica.state, worker.id) === 0 && !channel.isOpen(worker.id);
      if (hasStopped && !this.#removing.has(worker.id)) this.#remove(worker, 'it shut down', true);
    }
  }

  #removeSilent(nowMs: number): void {
    const { replica, heartbeats, heartbeatTimeoutMs, reassignTimeoutMs } = this.#options;
    const idleWorkers = new Map<string, string[]>();
    const taken = new Set<string>();
    for (const worker of replica.state.workers.values()) {
      if (this.#removing.has(worker.id)) continue;
      const silentMs = heartbeats.silentMs(worker.id, nowMs);
      if (silentMs >= heartbeatTimeoutMs) this.#remove(worker, `no heartbeat for ${formatMs(heartbeatTimeoutMs)}`);
      else if (silentMs >= reassignTimeoutMs && this.#takeIdleWorker(worker.id, idleWorkers, taken, nowMs)) {
        this.#remove(worker, `no heartbeat for ${formatMs(reassignTimeoutMs)} while another worker was idle`, true);
      }
    }
  }

  #remove({ id: workerId, sessionId }: Pick<Worker, 'id' | 'sessionId'>, reason: string, keepsPlace = false): void {
    this.#removing.add(workerId);
    const hasFailedTest = this.#options.isPaused(workerId);
    void this.#propose({ kind: 'worker_removed', workerId, sessionId, reason, keepsPlace, hasFailedTest }).then(() =>
      this.#removing.delete(workerId),
    );
  }

  /**
   * Returns whether a worker with a free slot can take over a task of a silent worker. Returns false if one of the
   * silent worker's tasks is on its last attempt, because removing the worker would fail that task.
   *
   * `idleWorkers` caches the idle workers by owner and circuit during one sweep. Each of them replaces one silent
   * worker, and is then added to `taken`.
   */
  #takeIdleWorker(silentId: string, idleWorkers: Map<string, string[]>, taken: Set<string>, nowMs: number): boolean {
    const { replica, heartbeats, channel, reassignTimeoutMs, ableToRun } = this.#options;
    const { state } = replica;
    const tasks = tasksOf(state, silentId);
    if (tasks.some(isLastAttempt)) return false;
    const isIdle = (id: string): boolean =>
      channel.isOpen(id) &&
      heartbeats.silentMs(id, nowMs) < reassignTimeoutMs &&
      loadOf(state, id) < (state.workers.get(id)?.slots ?? 0);
    return tasks.some((task) => {
      const key = `${task.spec.owner}/${task.spec.circuitDigest}`;
      const idle = (idleWorkers.get(key) ?? ableToRun(task).map(({ id }) => id)).filter(
        (id) => isIdle(id) && !taken.has(id),
      );
      idleWorkers.set(key, idle);
      const id = idle.pop();
      if (id !== undefined) taken.add(id);
      return id !== undefined;
    });
  }

  /**
   * Extends the deadlines if this sweep is at least one interval late, which indicates that the coordinator process or
   * its machine was paused. Heartbeats and proofs sent during the pause are still in the socket buffers, so the workers
   * are not at fault.
   */
  #compensateForPause(nowMs: number): void {
    const { heartbeatTimeoutMs, logger } = this.#options;
    const pausedMs = nowMs - this.#lastSweepMs - this.intervalMs;
    this.#lastSweepMs = nowMs;
    if (pausedMs < this.intervalMs) return;
    this.#extend(pausedMs, nowMs);
    if (pausedMs < heartbeatTimeoutMs / 2) return;
    logger.warn(
      { paused_ms: Math.round(pausedMs) },
      'the coordinator process stalled; extending lease and heartbeat deadlines by the length of the stall',
    );
  }

  /** Frees the place of each ephemeral worker that this leader has seen without a session for a heartbeat timeout. */
  #forgetUnregistered(nowMs: number, mayExpire: boolean): void {
    const { replica, heartbeats } = this.#options;
    for (const id of replica.state.joined.keys()) {
      if (replica.state.workers.has(id) || this.#removing.has(id) || !isForgettable(replica.state, id)) continue;
      if (heartbeats.silentMs(id, nowMs) === Number.POSITIVE_INFINITY) heartbeats.seen(id, nowMs);
      else if (mayExpire && heartbeats.liveness(id, nowMs) === 'dead')
        this.#remove({ id, sessionId: 0 }, 'not registered');
    }
  }

  #extend(pausedMs: number, nowMs: number): void {
    this.#grace?.extend(pausedMs);
    this.#options.leases.extendDeadlines(pausedMs, nowMs);
    this.#options.heartbeats.extendDeadlines(pausedMs, nowMs);
  }

  /** Carries out the same action for one or more leases of an assignment. */
  #execute(actions: readonly LeaseAction[]): void {
    const { replica, deliveries, channel, logger } = this.#options;
    const [action] = actions as readonly [LeaseAction];
    const { lease } = action;
    const leases = actions.map((each) => each.lease);
    const fields = {
      worker_id: lease.workerId,
      attempt: lease.attempt,
      task_ids: leases.length > 1 ? leases.map(({ taskId }) => taskId) : undefined,
      ...logFieldsIn(replica.state, lease.taskId),
    };
    if (action.kind === 'send') {
      if (action.sends > 0 && channel.isOpen(lease.workerId))
        logger.warn(fields, 'the worker has not acknowledged its assignment; sending the assignment again');
      deliveries.send(lease);
      return;
    }
    const { code, message } = action;
    logger.warn({ ...fields, code }, message);
    const sharesEntry = leases.length > 1 && replica.state.version >= CREDIT_VERSION;
    if (sharesEntry) void this.#propose({ kind: 'chunk_expired', leases, code, message });
    else for (const lease of leases) void this.#propose({ kind: 'lease_expired', lease, code, message });
  }

  /** Proposes a command. Never rejects: if the proposal fails, a later sweep proposes the command again. */
  async #propose(command: CommandBody): Promise<void> {
    try {
      await this.#options.replica.propose(command);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (error.code === 'shutting_down') return;
      this.#options.logger.warn(
        { err: error },
        `could not commit the ${command.kind} command to the Raft log; will retry`,
      );
    }
  }
}
