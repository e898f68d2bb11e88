/** The finished tasks whose callers sample their traces, which the projection returns for the export of spans. */

import type { TaskStatus } from '../../common/index.ts';
import { type StagesMs, type Timings, timingsOf } from '../../tasks/index.ts';
import { sql } from '../sql.ts';

/** What the span of a task may show. It has no payload, input, metadata or error message. */
export interface TracedTask {
  readonly id: string;
  readonly traceparent: string;
  readonly status: TaskStatus;
  readonly attempt: number;
  readonly owner: string;
  readonly circuitId: string;
  readonly batchId: string | null;
  readonly workerId: string | null;
  readonly errorCode: string | null;
  /** Unix milliseconds. */
  readonly createdMs: number;
  readonly completedMs: number;
  readonly timingsMs?: Timings;
}

export type TracedJson = Omit<TracedTask, 'timingsMs'> & { readonly stagesMs: StagesMs | null };

/** The `TracedJson` of a row of `tasks`, or NULL unless it is finished and the lowest bit of its trace flags is set. */
export const TRACED_JSON = sql`CASE
  WHEN tasks.status IN ('completed', 'failed', 'cancelled') AND tasks.traceparent ~ '[13579bdf]$'
  THEN json_build_object(
    'id', tasks.id, 'traceparent', tasks.traceparent, 'status', tasks.status, 'attempt', tasks.attempt, 'owner', tasks.owner,
    'circuitId', tasks.circuit_id, 'batchId', tasks.batch_id, 'workerId', tasks.worker_id, 'errorCode', tasks.error_code,
    'createdMs', floor(extract(epoch FROM tasks.created_at) * 1000),
    'completedMs', floor(extract(epoch FROM coalesce(tasks.completed_at, now())) * 1000), 'stagesMs', tasks.stages_ms)
  END`;

export const tracedTaskOf = ({ stagesMs, ...task }: TracedJson): TracedTask =>
  stagesMs === null ? task : { timingsMs: timingsOf(stagesMs, task.completedMs - task.createdMs), ...task };
