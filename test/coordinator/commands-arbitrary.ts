/**
 * Generates random command sequences over a few task and worker IDs, so that commands often conflict.
 *
 * A `Step` is a set of random choices, which `commandOf` turns into a command using the current state. Many commands
 * therefore name a live lease exactly, and many others name a live lease with one incorrect field.
 */

import { WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import {
  type CommandBody,
  type CoordinatorState,
  CREDIT_VERSION,
  DEADLINES_VERSION,
  type LeaseRef,
  loadOf,
} from '../../src/coordinator/state/index.ts';
import { fc } from '../support/fast-check.ts';
import { completionOf } from './completion.ts';

const uuid = (n: number): string => `00000000-0000-4000-8000-${String(n).padStart(12, '0')}`;
export const TASK_IDS = [1, 2, 3, 4, 5, 6].map(uuid);
const WORKER_IDS = ['w1', 'w2', 'w3'];
const CODES = ['internal', 'wrong_path', 'prover_timeout'];

/** Returns the fields of a `chunk_assigned` command that describe its tasks. */
export const chunkOf = (ids: readonly string[], attempt = 1) => ({
  kind: 'chunk_assigned' as const,
  owner: 'alice',
  circuitId: 'merkle-8',
  circuitDigest: 'ab'.repeat(32),
  items: ids.map((id, i) => ({
    id,
    requestId: `request of ${id}`,
    ...(i === 1 && { traceId: 'ab'.repeat(16) }),
    payload: { kind: 'merkle' as const, root: '1', externalHash: String(i) },
    inputBytes: 100,
    attempt,
  })),
});

export interface Step {
  readonly action: number;
  readonly task: number;
  readonly worker: number;
  readonly pick: number;
  readonly mutation: number;
  readonly nowMs: number;
}

/**
 * Generates uniformly distributed steps. fast-check's default bias towards small numbers would favour the first cases
 * of `commandOf`.
 */
export const stepArbitrary: fc.Arbitrary<Step> = fc.noBias(
  fc.record({
    action: fc.nat(24),
    task: fc.nat(TASK_IDS.length - 1),
    worker: fc.nat(WORKER_IDS.length - 1),
    pick: fc.nat(9),
    mutation: fc.nat(9),
    nowMs: fc.nat(1_000_000),
  }),
);

/**
 * Returns a task's current lease, or an invented lease if the task is not leased. If `step.mutation` is 0, 1 or 2,
 * replaces the worker ID, attempt or epoch, respectively.
 */
function leaseOf(state: CoordinatorState, step: Step): LeaseRef {
  const leased = [...state.leases.values()].flatMap((held) => [...held.values()].flatMap((chunk) => [...chunk]));
  const taskId = (step.mutation > 4 ? leased[step.pick % leased.length] : undefined) ?? TASK_IDS[step.task] ?? '';
  const task = state.tasks.get(taskId);
  const right = {
    taskId,
    workerId: task?.workerId ?? 'w1',
    attempt: task?.attempt ?? 1,
    epoch: task?.epoch ?? step.pick,
  };
  if (step.mutation === 0) return { ...right, workerId: WORKER_IDS[step.worker] ?? '' };
  if (step.mutation === 1) return { ...right, attempt: right.attempt + 1 };
  if (step.mutation === 2) return { ...right, epoch: Math.max(0, right.epoch - 1) };
  return right;
}

export function commandOf(state: CoordinatorState, step: Step): CommandBody {
  const taskId = TASK_IDS[step.task] ?? '';
  const workerId = WORKER_IDS[step.worker] ?? '';
  const lease = leaseOf(state, step);
  const sessionId = (state.workers.get(workerId)?.sessionId ?? 1) - (step.mutation === 3 ? 1 : 0);
  const retry = { attemptsMax: 1 + (step.pick % 4), backoffBaseMs: 100, backoffCapMs: 500 };
  switch (step.action) {
    case 0:
    case 1: {
      const held = [...state.tasks.keys()].slice(0, step.pick % 4).map((id) => ({
        taskId: id,
        workerId,
        attempt: state.tasks.get(id)?.attempt ?? 1,
        epoch: state.tasks.get(id)?.epoch ?? 1,
      }));
      const slots = 1 + (step.pick % 3);
      const worker = {
        id: workerId,
        slots,
        protocol: WORKER_PROTOCOL,
        softwareVersion: '0.1.0',
        backends: [step.task === 0 ? 'command' : 'snarkjs'],
        cachedCircuits: [],
        identity: step.pick % 4 === 0 ? 'shared' : workerId,
        invitation: 'token:shared',
        host: '',
        memoryBytes: 2 ** 30,
        taskKinds: ['merkle'],
        keyHash: `key of ${workerId}`,
        chunkMax: step.mutation > 2 ? 1 + (step.pick % 5) : 1,
      };
      if (step.pick > 5) return { kind: 'worker_added', worker, held: [], heldEpochs: held.map(({ epoch }) => epoch) };
      return { kind: 'worker_added', worker, held };
    }
    case 2:
      if (step.pick > 3) return { kind: 'task_started', lease };
      return { kind: 'worker_removed', workerId, sessionId: Math.max(0, sessionId), reason: 'silent' };
    case 3: {
      // The invariants assume that no worker gives up a slot that is in use.
      const slots = Math.max(loadOf(state, workerId), 1 + (step.mutation % 4));
      if (step.pick > 4) return { kind: 'worker_resized', workerId, sessionId: Math.max(0, sessionId), slots };
      const states = ['quarantined', 'draining', 'drained'] as const;
      const to = states[step.pick] ?? 'released';
      return { kind: 'worker_state', workerId, to };
    }
    case 4:
    case 5:
    case 6:
    case 7:
    case 16:
    case 17:
    case 19: {
      const attempt = (state.tasks.get(taskId)?.attempt ?? 0) + 1;
      return {
        ...chunkOf([taskId], attempt),
        retry,
        workerId,
        sessionId: Math.max(0, sessionId),
      };
    }
    case 22:
    case 23:
    case 24: {
      const ids = [...TASK_IDS.slice(step.task), ...TASK_IDS.slice(0, step.task)];
      const free = step.mutation > 0 ? ids.filter((id) => !state.tasks.has(id)) : ids;
      const chunk = chunkOf((free.length > 0 ? free : ids).slice(0, 1 + (step.pick % 4)));
      return { ...chunk, retry, workerId, sessionId: Math.max(0, sessionId) };
    }
    case 8:
      if (step.pick > 6) return { kind: 'task_returned', lease };
      return { kind: 'task_started', lease };
    case 18: {
      const { workerId: holder, epoch } = lease;
      // The first task occurs twice, and is stale the second time.
      const ids = [lease.taskId, ...(state.leases.get(holder)?.get(epoch) ?? [])];
      const results = ids.map((id) => ({
        taskId: id,
        attempt: lease.attempt,
        proof: 'cHJvb2Y=',
        publicSignals: '',
        provingMs: 45,
      }));
      return { kind: 'task_completed', workerId: holder, epoch, results, stagesMs: [0, 1, 2, 3, 4, step.pick] };
    }
    case 9:
    case 10:
      return completionOf(lease);
    case 11: {
      const code = CODES[step.pick % CODES.length] ?? 'internal';
      const badProof = step.pick === 9;
      return {
        kind: 'task_failed',
        fault: code === 'wrong_path' ? 'input' : 'worker',
        lease,
        code,
        message: 'no\0t good',
        retryable: code !== 'wrong_path',
        badProof,
      };
    }
    case 12:
      if (step.pick < 2) return { kind: 'input_lost', lease };
      if (step.pick < 5) return { kind: 'tasks_preempted', leases: [lease] };
      if (step.pick > 5 && state.version >= CREDIT_VERSION)
        return { kind: 'chunk_expired', leases: [lease, lease], code: 'lease_expired', message: 'silence' };
      return { kind: 'lease_expired', lease, code: 'lease_expired', message: 'silence' };
    case 13:
      if (step.pick < 2 && state.version >= DEADLINES_VERSION)
        return { kind: 'tasks_expired', tasks: Array(2).fill({ taskId, requestId: 'r', attempt: 0 }) };
      return step.pick < 5
        ? { kind: 'task_cancelled', taskId, requestId: 'r', attempt: 0, reason: 'requested' }
        : { kind: 'task_orphaned', taskId, requestId: 'r', retry, attempt: step.mutation };
    case 14:
      return { kind: 'projected', upto: Math.max(0, state.index - step.pick + 2) };
    default:
      return step.pick === 0 ? { kind: 'outbox_refilled' } : { kind: 'projected', upto: state.index };
  }
}
