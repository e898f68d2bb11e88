/**
 * Sends assignments to workers: loads the task inputs, builds the message and writes it to the worker's task stream.
 *
 * This module does not retry. The lease table requests a resend until the worker acknowledges the assignment or the
 * lease expires. Inputs are private, so the leader reads them for each send and does not cache them.
 */
import { createHmac, randomBytes } from 'node:crypto';
import type { Logger } from '../../common/index.ts';
import { fromHex, SharedResource, ZkraftError } from '../../common/index.ts';
import type { AssignmentItem, ReceiveTasksResponse } from '../../common/rpc/index.ts';
import type { ScheduledVersion, SchedulingStore } from '../../store/index.ts';
import { suppliesWitness } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import { type LeaseRef, liveLease, logFieldsIn, tasksSharingEpoch, taskUnder } from '../state/index.ts';
import type { CircuitLimits } from './circuit-limits.ts';
import { type EncryptionKeyCheck, isEncryptionKeyError } from './encryption-key.ts';
import type { LeaseTable } from './lease-table.ts';

/** The task streams to all workers. */
export interface TaskChannel {
  /** Sends a message. Returns false if the worker has no stream or the stream's send buffer is full. */
  push(workerId: string, message: ReceiveTasksResponse): boolean;
  isOpen(workerId: string): boolean;
}

export interface DeliveriesOptions {
  readonly replica: Replica;
  readonly store: Pick<SchedulingStore, 'inputs'>;
  readonly encryptionKey: Pick<EncryptionKeyCheck, 'report'>;
  /** Returns whether the leader currently owns the database. */
  readonly ownsDatabase: () => boolean;
  readonly channel: TaskChannel;
  readonly leases: LeaseTable;
  readonly catalog: Pick<CircuitCatalog, 'require' | 'witnessTasks'>;
  readonly limitsOf: (lease: LeaseRef, circuit: ScheduledVersion) => CircuitLimits;
  /** Callback for each read of an assignment's inputs, with the error if it failed. */
  readonly onOutcome: (error?: ZkraftError) => void;
  readonly now: () => number;
  readonly logger: Logger;
}

/**
 * Budget for the inputs of the deliveries in progress. One owner can use half of it. A delivery counts as at least
 * `DELIVERY_BYTES_MIN`, so one owner has at most 64. That can exceed the number of database connections, because the
 * store combines concurrent reads into shared queries.
 */
const INPUT_BYTES_MAX = 16 * 1024 * 1024;
const DELIVERY_BYTES_MIN = INPUT_BYTES_MAX / 128;

const OWNER_TAG_KEY = randomBytes(32);

/** Returns a value by which a worker can tell whether two assignments have the same owner, but not which. */
const ownerTagOf = (owner: string, workerId: string): string =>
  createHmac('sha256', OWNER_TAG_KEY).update(`${workerId}/${owner}`).digest('base64url').slice(0, 16);

export class Deliveries {
  readonly #options: DeliveriesOptions;
  /** Queued assignments, by owner and lease epoch. */
  readonly #waiting = new Map<string, Map<number, LeaseRef>>();
  readonly #inFlight = new Set<number>();
  readonly #budget = new SharedResource({ total: INPUT_BYTES_MAX, unit: 'bytes of inputs' });

  constructor(options: DeliveriesOptions) {
    this.#options = options;
  }

  /**
   * Queues the assignment that contains `lease`, unless that assignment is already queued or being sent. Tasks
   * that were leased together form one assignment. `#deliver` sends it when its owner's share of the budget has room.
   */
  send(lease: LeaseRef): void {
    const owner = taskUnder(this.#options.replica.state, lease)?.spec.owner;
    if (owner === undefined || this.#inFlight.has(lease.epoch)) return;
    const queued = this.#waiting.get(owner) ?? new Map<number, LeaseRef>();
    queued.set(lease.epoch, lease);
    this.#waiting.set(owner, queued);
    this.#next();
  }

  cancel(lease: LeaseRef, reason: string): void {
    const { channel, replica } = this.#options;
    if (!channel.isOpen(lease.workerId)) return;
    const { term } = replica;
    const value = { lease: { ...lease, epoch: BigInt(lease.epoch) }, reason };
    channel.push(lease.workerId, { term, event: { $case: 'cancellation', value } });
  }

  #next(): void {
    for (const [owner, queued] of this.#waiting) {
      for (const [epoch, lease] of queued) {
        const hasStarted = this.#start(owner, lease);
        if (!hasStarted) break;
        queued.delete(epoch);
      }
      if (queued.size === 0) this.#waiting.delete(owner);
    }
  }

  /** Starts a delivery, or returns false if its inputs exceed the owner's share. */
  #start(owner: string, lease: LeaseRef): boolean {
    const tasks = tasksSharingEpoch(this.#options.replica.state, lease);
    const inputBytes = tasks.reduce((sum, { spec }) => sum + spec.inputBytes, 0);
    const bytes = Math.max(DELIVERY_BYTES_MIN, inputBytes);
    if (!this.#budget.hasRoom(owner, bytes)) return false;
    const grant = this.#budget.acquire(owner, bytes);
    this.#inFlight.add(lease.epoch);
    this.#deliver(lease)
      .catch((thrown: unknown) => this.#onFailure(lease, ZkraftError.from(thrown)))
      .finally(() => {
        grant.release();
        this.#inFlight.delete(lease.epoch);
        this.#next();
      });
    return true;
  }

  /**
   * Handles a failed delivery. After a retryable error or an encryption key error, extends the delivery deadlines so
   * that the error does not use up the tasks' attempts.
   */
  #onFailure(lease: LeaseRef, error: ZkraftError): void {
    const { encryptionKey, leases, now, logger } = this.#options;
    if (isEncryptionKeyError(error)) {
      encryptionKey.report(error);
      for (const live of this.#chunkOf(lease)) leases.restartDelivery(live, now());
      return;
    }
    this.#options.onOutcome(error);
    if (error.retryable) {
      // A database outage also delays the queued assignments.
      const queued = [...this.#waiting.values()].flatMap((byEpoch) => [...byEpoch.values()]);
      const delayed = error.code === 'database_unavailable' ? [lease, ...queued] : [lease];
      for (const live of delayed.flatMap((next) => this.#chunkOf(next))) leases.postponeDelivery(live, now());
    }
    logger.warn(
      { err: error, ...logFieldsIn(this.#options.replica.state, lease.taskId) },
      'could not send a task assignment to its worker; will retry until the lease expires',
    );
  }

  /** Returns the live leases of the assignment that contains `lease`. */
  #chunkOf(lease: LeaseRef): LeaseRef[] {
    return tasksSharingEpoch(this.#options.replica.state, lease)
      .map(liveLease)
      .filter((live) => live !== undefined);
  }

  async #deliver(lease: LeaseRef): Promise<void> {
    const { replica, store, channel, leases, catalog, limitsOf, now, logger } = this.#options;
    const { workerId, epoch } = lease;
    const tasks = tasksSharingEpoch(replica.state, lease);
    const [first] = tasks;
    if (first === undefined || !channel.isOpen(workerId)) return;
    const version = await catalog.require(first.spec.circuitDigest);
    const { staleMs, timeoutMs, witness } = limitsOf(lease, version);
    const isShared = replica.state.workers.get(workerId)?.owners === undefined;
    const taskIds = tasks.map(({ spec }) => spec.id);
    let inputs: ReadonlyMap<string, Uint8Array>;
    try {
      inputs = await store.inputs(taskIds, { isShared });
    } catch (thrown) {
      if (ZkraftError.from(thrown).code !== 'forbidden') throw thrown;
      // The owner was given dedicated workers after the scheduler had read these tasks.
      await replica.propose({ kind: 'tasks_preempted', leases: this.#chunkOf(lease), isWithdrawn: true });
      return;
    }
    this.#options.onOutcome();
    const isInputLost = taskIds.some((taskId) => !inputs.has(taskId));
    if (isInputLost) await this.#failLostInputs(this.#chunkOf(lease).filter(({ taskId }) => !inputs.has(taskId)));
    // Read the state again: tasks may have been cancelled while the inputs were loading.
    const items: AssignmentItem[] = [];
    for (const { spec, attempt } of tasksSharingEpoch(replica.state, lease)) {
      const { id: taskId, requestId, traceId, payload } = spec;
      const input = inputs.get(taskId);
      if (input === undefined) continue;
      if (suppliesWitness({ payload, input })) catalog.witnessTasks.add(spec);
      items.push({ taskId, attempt, requestId, traceId, payload: JSON.stringify(payload), input });
    }
    const [firstItem] = items;
    if (firstItem === undefined) return;
    const circuit = { circuitId: first.spec.circuitId, manifestDigest: fromHex(first.spec.circuitDigest) };
    const value = {
      workerId,
      epoch: BigInt(epoch),
      timeoutMs: BigInt(timeoutMs),
      // The worker's preparation timeout is shorter than `staleMs`, so that the worker can report an infrastructure
      // fault before the leader expires the lease.
      preparationMs: BigInt(Math.ceil(staleMs * 0.9)),
      witnessLimits: witness && { memoryBytes: BigInt(witness.memoryBytes), timeoutMs: BigInt(witness.timeoutMs) },
      ownerTag: ownerTagOf(first.spec.owner, workerId),
      circuit,
      items,
    };
    const isSent = channel.push(workerId, { term: replica.term, event: { $case: 'assignment', value } });
    if (!isSent) return;
    const sent = { taskId: firstItem.taskId, workerId, attempt: firstItem.attempt, epoch };
    leases.sent(sent, now(), { staleMs, timeoutMs });
    if (!logger.isLevelEnabled('debug')) return;
    for (const { taskId, attempt, requestId, traceId } of items) {
      logger.debug(
        { request_id: requestId, task_id: taskId, trace_id: traceId, worker_id: workerId, attempt },
        'assignment sent',
      );
    }
  }

  async #failLostInputs(lost: readonly LeaseRef[]): Promise<void> {
    const { replica, ownsDatabase } = this.#options;
    if (lost.length > 0 && !ownsDatabase()) {
      throw new ZkraftError(
        'database_unavailable',
        'task inputs are missing, but the leader has not confirmed that the database belongs to this cluster',
      );
    }
    await Promise.all(lost.map((lease) => replica.propose({ kind: 'input_lost', lease })));
  }
}
