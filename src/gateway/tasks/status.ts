/** Reads the state of a task or batch with a long poll, for the status route and for a submission that waits. */

import type { FastifyRequest } from 'fastify';
import type { TaskResponse } from '../../api/tasks.ts';
import { isTerminal, parseDurationMs, ZkraftError } from '../../common/index.ts';
import type { BatchRow, TaskRow } from '../../store/index.ts';
import type { Circuits } from '../circuits/cache.ts';
import { type LongPollDependencies, longPoll } from './long-polls.ts';
import { describeBatch, describeTask } from './response.ts';
import type { SubmissionDependencies } from './submission.ts';

export interface StatusDependencies extends LongPollDependencies, SubmissionDependencies {
  readonly circuits: Circuits;
  readonly longPollMaxMs: number;
}

/** A request whose query can have the parameter `wait`. */
export type WaitingRequest = FastifyRequest & { query: object & { wait?: string } };

/** Describes a task or batch once it has finished, or the request's `wait` has passed. Returns undefined for an unknown ID. */
export async function readStatus(
  request: WaitingRequest,
  id: string,
  deps: StatusDependencies,
): Promise<TaskResponse | undefined> {
  const waitMs = Math.min(parseDurationMs(request.query.wait ?? '0s', 'wait'), deps.longPollMaxMs);
  const row = await findTask(request, id, waitMs, deps);
  if (row) return describeTask(row, await deps.circuits.pinnedBy(row), request);
  const batch = await findBatch(request, id, waitMs, deps);
  return batch && describeBatch(batch, await deps.circuits.pinnedBy(batch), request);
}

/**
 * Waits for the task that a request has just submitted, and describes it if it finishes in time. Never rejects, because
 * an error would hide from the client that the task is stored.
 */
export async function awaitOutcome(
  request: WaitingRequest,
  id: string,
  deps: StatusDependencies,
): Promise<TaskResponse | undefined> {
  const { admission } = request;
  request.body = undefined;
  admission.releaseInput();
  try {
    await admission.enterSlot();
    const task = await readStatus(request, id, deps);
    if (task === undefined || !isTerminal(task.status)) return undefined;
    admission.reserveResponse(JSON.stringify(task).length);
    return task;
  } catch (thrown) {
    request.log.debug({ task_id: id, code: ZkraftError.from(thrown).code }, 'the submission could not wait');
    return undefined;
  }
}

/**
 * Returns a task after waiting up to `waitMs` for it to finish. Returns early if the client disconnects or the server
 * shuts down.
 */
async function findTask(
  request: FastifyRequest,
  id: string,
  waitMs: number,
  deps: StatusDependencies,
): Promise<TaskRow | undefined> {
  const { tasks } = deps;
  const current = await tasks.find(request.owner, id);
  if (!current || waitMs === 0 || isTerminal(current.status)) return current;
  const wait = (signal: AbortSignal) => tasks.waitTerminal(request.owner, id, waitMs, signal);
  return await longPoll<TaskRow | undefined>(request, deps, current, wait, (row) => !!row && isTerminal(row.status));
}

/** Returns a batch after waiting up to `waitMs` for it to finish, like `findTask`. */
async function findBatch(
  request: FastifyRequest,
  id: string,
  waitMs: number,
  deps: StatusDependencies,
): Promise<BatchRow | undefined> {
  const { batches } = deps;
  const read = () => batches.findBatch(request.owner, id);
  const current = await read();
  if (!current || waitMs === 0 || isTerminal(current.status)) return current;
  const wait = async (signal: AbortSignal) => {
    await batches.waitBatch(request.owner, id, waitMs, signal);
    // This read counts all items of the batch, and all polls of a batch wake together when it finishes. A poll holds no slot
    // while it waits, so take one again. Otherwise one client's polls could occupy every database connection.
    return await request.admission.inSlot('handlers', async () => (signal.aborted ? current : await read()));
  };
  return await longPoll<BatchRow | undefined>(request, deps, current, wait, (row) => !!row && isTerminal(row.status));
}
