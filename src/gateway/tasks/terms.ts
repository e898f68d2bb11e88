/** Reads the priority and the deadline of a request, and changes those of a task with `PATCH /tasks/{id}`. */
import { apiErrorResponses, noQuery, successBody } from '../../api/common.ts';
import { type TermsBody, termsBody } from '../../api/submissions.ts';
import * as schemas from '../../api/tasks.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { isTerminal, parseDurationMs, parseTime, ZkraftError } from '../../common/index.ts';
import { chainHasNoDeadline, type Deadline, type TaskStore } from '../../store/index.ts';
import { sendStatusConflict, taskNotFound } from './response.ts';
import type { StatusDependencies } from './status.ts';

/** Returns the deadline that a body gives, if any. Throws `invalid_request` for a malformed time or for two deadlines. */
export function readDeadline({ expires_at: time, expires_in: duration }: TermsBody): Deadline | undefined {
  if (time !== undefined && duration !== undefined)
    throw new ZkraftError('invalid_request', 'send only one of expires_at and expires_in', { field: 'expires_in' });
  if (duration !== undefined) return { inMs: parseDurationMs(duration, 'expires_in') };
  if (time === undefined || time === null) return undefined;
  const at = parseTime(time);
  if (at !== undefined) return { at };
  throw new ZkraftError('invalid_request', 'expires_at is not a time with its zone', {
    field: 'expires_at',
    remedy: 'write it as 2026-03-01T14:00:00Z, or send a duration in expires_in',
  });
}

/** Returns the deadline that replaces a task's: a time in the future, null for none, or undefined to keep it. */
export async function readNewDeadline(body: TermsBody, tasks: TaskStore): Promise<Date | null | undefined> {
  const deadline = readDeadline(body);
  if (deadline !== undefined) return await tasks.resolveDeadline(deadline);
  return body.expires_at === null ? null : undefined;
}

export function addTermsRoute(api: HttpServer, deps: StatusDependencies): void {
  api.patch(
    '/tasks/:id',
    {
      config: { scope: 'cancel', addsToLogs: true },
      schema: {
        operationId: 'setTask',
        summary: 'Change the priority or the deadline of an unfinished task or batch',
        description:
          'In a batch, the change applies to every unfinished item. A transition chain cannot have a deadline.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: noQuery,
        body: termsBody,
        response: {
          200: schemas.controlResponse,
          ...apiErrorResponses(
            'invalid_json',
            'invalid_priority',
            'invalid_task_id',
            'task_not_found',
            'storage_quota_exceeded',
          ),
          409: schemas.statusConflictResponse('task_ended'),
        },
      },
    },
    async (request, reply) => {
      const { owner, keyId, body } = request;
      const { tasks, batches } = deps;
      const id = request.params.id.toLowerCase();
      if (Object.keys(body).length === 0) {
        const remedy = 'send a priority, a deadline, or "expires_at": null for no deadline';
        throw new ZkraftError('invalid_request', 'the request changes nothing', { field: 'priority', remedy });
      }
      const find = async () => (await tasks.find(owner, id)) ?? (await batches.findBatch(owner, id));
      const row = await find();
      if (row === undefined) throw taskNotFound();
      if ('batch_id' in row && row.batch_id !== null) {
        const remedy = `change the whole batch, ${row.batch_id}`;
        throw new ZkraftError('invalid_request', 'an item of a batch cannot be changed separately', {
          field: 'id',
          remedy,
        });
      }
      const expiresAt = await readNewDeadline(body, tasks);
      const isChain = 'from_version' in row && row.from_version !== undefined;
      if (expiresAt && isChain) throw chainHasNoDeadline();
      const change = { id, owner, by: owner, requestId: request.id, keyId, priority: body.priority, expiresAt };
      if (await tasks.changeTerms(change))
        return reply.send(successBody(request, { task_id: id, status: row.status, message: 'the task was changed' }));
      const ended = (await find()) ?? row;
      const state = isTerminal(ended.status) ? `is already ${ended.status}` : 'has passed its deadline';
      return sendStatusConflict(reply, new ZkraftError('task_ended', `the task ${state} and cannot be changed`), ended);
    },
  );
}
