/**
 * Converts `tasks` rows to the store's types. Digests become hex strings, other binary columns become plain
 * `Uint8Array`s, and bigint columns become numbers.
 */
import { toHex } from '../../common/index.ts';
import type { Row } from '../database.ts';
import type { ReadyTask, TaskRow, TaskStatus, TaskSummary } from '../types.ts';
import { waitingReasonOf } from './waiting-reasons.ts';

const COMMON_COLUMNS =
  'id, owner, circuit_id, circuit_digest, payload, priority, attempt, request_id, created_at, batch_id, position, failures';
export const READY_COLUMNS = `${COMMON_COLUMNS}, group_key, input_bytes`;
export const SUMMARY_COLUMNS = `${COMMON_COLUMNS}, tree_id, tree_version, status, worker_id, error_code, error_message, started_at, completed_at, cancel_requested_at, cancel_requested_by, resubmitted_from`;
export const TASK_COLUMNS = `${SUMMARY_COLUMNS}, proof, public_signals, link`;
/** A condition on `tasks` that excludes a link of a chain once a resubmission has taken the link's position. */
export const IS_CURRENT_ITEM = `(tasks.status NOT IN ('failed', 'cancelled') OR NOT EXISTS (
  SELECT FROM tasks successor WHERE successor.resubmitted_from = tasks.id AND successor.batch_id IS NOT NULL))`;

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/i;
export const isUuid = (text: string): boolean => UUID.test(text);

const bytes = (value: unknown): Uint8Array => new Uint8Array(value as Buffer);
export const optional = <T>(value: unknown, read: (value: unknown) => T): T | undefined =>
  value === null || value === undefined ? undefined : read(value);

export const treeReferenceOf = (row: Row): Pick<TaskRow, 'tree'> =>
  row.tree_id === null ? {} : { tree: { id: row.tree_id as string, version: Number(row.tree_version) } };

export const lastFaultOf = ({ failures }: Row): Pick<TaskRow, 'fault'> =>
  failures === null ? {} : { fault: failures.recent.at(-1).fault };

export const readyTaskOf = (row: Row): ReadyTask => ({
  ...commonFieldsOf(row),
  groupKey: toHex(row.group_key as Buffer),
  inputBytes: row.input_bytes,
  ...(row.failures !== null && { failures: row.failures }),
});

function commonFieldsOf(row: Row): Omit<ReadyTask, 'groupKey' | 'inputBytes'> {
  return {
    id: row.id as string,
    owner: row.owner as string,
    circuitId: row.circuit_id as string,
    circuitDigest: toHex(row.circuit_digest as Buffer),
    payload: row.payload,
    priority: row.priority as number,
    attempt: row.attempt as number,
    requestId: row.request_id as string,
    createdAt: row.created_at as Date,
    ...(row.batch_id === null
      ? {}
      : { batchItem: { batchId: row.batch_id as string, position: row.position as number } }),
  };
}

export function taskRowOf(row: Row): TaskRow {
  return {
    ...taskSummaryOf(row),
    proof: optional(row.proof, bytes),
    publicSignals: optional(row.public_signals, bytes),
    ...(row.link && { link: row.link }),
  };
}

export function taskSummaryOf(row: Row): TaskSummary {
  return {
    ...commonFieldsOf(row),
    ...treeReferenceOf(row),
    status: row.status as TaskStatus,
    workerId: optional(row.worker_id, String),
    errorCode: optional(row.error_code, String),
    errorMessage: optional(row.error_message, String),
    ...(row.status === 'failed' && lastFaultOf(row)),
    ...waitingReasonOf(row),
    startedAt: optional(row.started_at, (value) => value as Date),
    completedAt: optional(row.completed_at, (value) => value as Date),
    cancelRequestedAt: optional(row.cancel_requested_at, (value) => value as Date),
    cancelRequestedBy: optional(row.cancel_requested_by, String),
    resubmittedFrom: optional(row.resubmitted_from, String),
  };
}
