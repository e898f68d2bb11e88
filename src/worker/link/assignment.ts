/**
 * Pure functions that validate task assignments.
 *
 * A coordinator that is hostile or runs another version can send anything. The worker ignores an item without a usable
 * lease, because a report must name a lease. The worker reports any other defect as a failure of the affected tasks.
 * Error messages never contain private input.
 */
import { isLowerCaseUuid, toHex, ZkraftError } from '../../common/index.ts';
import type { AssignmentItem, Lease, TaskAssignment } from '../../common/rpc/index.ts';
import type { WitnessLimits } from '../../prover/types.ts';
import { isTaskPayload, kindOf, TASK_KINDS, type TaskContent, type TaskPayload } from '../../tasks/index.ts';

const ID_CHARS_MAX = 200;

export interface CircuitName {
  readonly circuitId: string;
  /** Lower-case hex SHA-256 of the manifest. */
  readonly manifestDigest: string;
}

export interface CheckedItem extends TaskContent<TaskPayload> {
  readonly circuit: CircuitName;
}

/** Returns the item's lease, or a description of the problem if the lease is not valid for the worker `ownId`. */
export function readLease(
  { workerId, epoch }: TaskAssignment,
  { taskId, attempt }: AssignmentItem,
  ownId: string,
): Lease | string {
  if (!isLowerCaseUuid(taskId)) return 'task_id is not a UUID';
  if (workerId !== ownId) return 'worker_id belongs to another worker';
  if (attempt < 1) return 'attempt must be at least 1';
  return { taskId, workerId, attempt, epoch };
}

export const readWitnessLimits = (limits: TaskAssignment['witnessLimits']): WitnessLimits | undefined =>
  limits && { memoryBytes: Number(limits.memoryBytes), timeoutMs: Number(limits.timeoutMs) };

/** Reduces the ID of a request or a trace to printable ASCII of bounded length, for use in logs. */
export const cleanId = (id: string): string => id.replace(/[^\x21-\x7e]/g, '').slice(0, ID_CHARS_MAX);

/** Validates and decodes one item of an assignment. Throws `invalid_input`. */
export function checkItem({ circuit }: TaskAssignment, item: AssignmentItem): CheckedItem {
  if (circuit?.manifestDigest.length !== 32) {
    throw new ZkraftError('invalid_input', 'the assignment must specify a circuit with a 32-byte manifest digest', {
      field: 'circuit',
    });
  }
  const payload = parseJson(item.payload);
  if (!isTaskPayload(payload)) {
    throw new ZkraftError(
      'invalid_input',
      `the task's payload is malformed or has an unsupported kind (supported: ${TASK_KINDS.join(', ')})`,
      { field: 'payload', remedy: 'upgrade the worker if the coordinator is newer' },
    );
  }
  const { circuitId, manifestDigest } = circuit;
  const checked = { circuit: { circuitId, manifestDigest: toHex(manifestDigest) }, payload, input: item.input };
  kindOf(payload).checkInput(checked, circuitId);
  return checked;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
