/**
 * The SDK client: submits tasks to a gateway and retrieves their proofs.
 *
 * `waitForTask` and `batchResults` repeat long polls and tolerate gateway outages until the call times out. Retrying a
 * submission is safe, because the gateway deduplicates identical requests. Unless the caller supplies an idempotency
 * key, the client generates a key for requests that set `fresh` (which disables deduplication), use a stored tree
 * (which can change between attempts) or use a registered circuit.
 */
import { backoffMs, formatDurationMs, ZkraftError } from '../common/core.ts';
import { createCircuitClient } from './circuits.ts';
import { createMonitoringClient } from './monitoring.ts';
import { createNotificationClient } from './notifications.ts';
import { createOwnerClient } from './owners.ts';
import { callOptions, cancelled, pause, Transport, timeoutSignal, withQuery } from './transport.ts';
import { createTreeClient } from './trees.ts';
import type {
  BatchResult,
  CallOptions,
  CancelledTask,
  Client,
  ClientOptions,
  MerkleBatchRequest,
  MerkleTaskRequest,
  ResultsOptions,
  SubmittedTask,
  Task,
  WaitOptions,
} from './types.ts';
import { type FileAccess, WEB_FILES } from './upload.ts';
import {
  proveBody,
  type ResultsPage,
  readCalldata,
  readHealth,
  readResults,
  readSubmitted,
  readTask,
  readTasks,
  submitBody,
  transitionBody,
} from './wire.ts';

const POLL_MS = 20_000;
/** Time allowed for a long poll's response in addition to the requested wait. */
const POLL_SLACK_MS = 10_000;
const WAIT_MS = 10 * 60_000;
const RESULTS_MS = 60 * 60_000;
/** Minimum interval between requests for batch results, unless the previous response contained a full page. */
const RESULTS_INTERVAL_MS = 400;
/** Number of batch results in a full page. This value equals the gateway's default page size. */
const PAGE_RESULTS = 100;
/**
 * Delays between long polls that return almost immediately, for example because the gateway allows only very short
 * waits.
 */
const IDLE_BACKOFF = { initialMs: 250, capMs: 2_000 };

const FINAL: ReadonlySet<string> = new Set(['completed', 'failed', 'cancelled']);

/** Creates a client. Throws `invalid_request` if `url` is not an HTTP(S) URL or contains credentials. */
export const createClient = (options: ClientOptions): Client => createClientWith(options, WEB_FILES);

export function createClientWith(options: ClientOptions, files: FileAccess): Client {
  const transport = new Transport(options);

  async function submitMerkle(request: MerkleTaskRequest | MerkleBatchRequest, options?: CallOptions) {
    const needsKey = request.fresh === true || request.treeId !== undefined;
    const key = request.idempotencyKey ?? (needsKey ? globalThis.crypto.randomUUID() : undefined);
    return await submit('merkle', submitBody(request), key, options);
  }

  async function submit(route: string, request: object, key: string | undefined, options: CallOptions = {}) {
    const { status, body } = await transport.send({
      method: 'POST',
      path: `api/v1/tasks/${route}`,
      body: request,
      ...(key === undefined ? {} : { headers: { 'idempotency-key': key } }),
      ...callOptions(options),
    });
    return readSubmitted(body, status === 202);
  }

  async function poll(taskId: string, waitMs: number, retriesMax: number | undefined, signal?: AbortSignal) {
    const { body } = await transport.send({
      method: 'GET',
      path: `api/v1/tasks/${encodeURIComponent(taskId)}${waitMs > 0 ? `?wait=${waitMs}ms` : ''}`,
      ...(waitMs > 0 ? { timeoutMs: waitMs + POLL_SLACK_MS } : {}),
      ...(retriesMax === undefined ? {} : { retriesMax }),
      ...(signal === undefined ? {} : { signal }),
    });
    return readTask(body);
  }

  async function waitForTask(taskId: string, options: WaitOptions = {}): Promise<Task> {
    const { signal, timeoutMs = WAIT_MS, onUpdate } = options;
    const deadline = timeoutSignal(timeoutMs);
    const combinedSignal = signal === undefined ? deadline : AbortSignal.any([signal, deadline]);
    const endMs = performance.now() + timeoutMs;
    let last: Task | undefined;
    let idlePolls = 0;
    try {
      for (;;) {
        const requestedMs = performance.now();
        // The first poll does not wait, so that `onUpdate` reports the current status promptly.
        const waitMs = last === undefined ? 0 : Math.min(POLL_MS, Math.max(1, Math.ceil(endMs - requestedMs)));
        const task = await poll(taskId, waitMs, Number.POSITIVE_INFINITY, combinedSignal);
        const changed =
          last?.status !== task.status || last.attempt !== task.attempt || last.waitingReason !== task.waitingReason;
        const wasImmediate = last !== undefined && performance.now() - requestedMs < IDLE_BACKOFF.initialMs;
        last = task;
        if (changed) onUpdate?.(task);
        if (FINAL.has(task.status)) return task;
        idlePolls = wasImmediate && !changed ? idlePolls + 1 : 0;
        if (wasImmediate) await pause(backoffMs(idlePolls, IDLE_BACKOFF), combinedSignal);
      }
    } catch (thrown) {
      if (signal?.aborted) throw cancelled(signal);
      if (!deadline.aborted) throw thrown;
      throw new ZkraftError(
        'request_timeout',
        `timed out waiting: task ${taskId} is ${last?.status ?? 'in an unknown state'} after ${formatDurationMs(timeoutMs)}; the timeout does not cancel the task, so you can wait for the task again`,
        { cause: thrown },
      );
    }
  }

  async function* batchResults(taskId: string, options: ResultsOptions = {}): AsyncGenerator<BatchResult, void> {
    const { signal, timeoutMs = RESULTS_MS, after } = options;
    const deadline = timeoutSignal(timeoutMs);
    const combinedSignal = signal === undefined ? deadline : AbortSignal.any([signal, deadline]);
    let next = after;
    for (;;) {
      const requestedMs = performance.now();
      const query = new URLSearchParams({ wait: `${POLL_MS}ms`, ...(next === undefined ? {} : { after: `${next}` }) });
      let page: ResultsPage;
      try {
        const { body } = await transport.send({
          method: 'GET',
          path: `api/v1/tasks/${encodeURIComponent(taskId)}/results?${query}`,
          timeoutMs: POLL_MS + POLL_SLACK_MS,
          retriesMax: Number.POSITIVE_INFINITY,
          signal: combinedSignal,
        });
        page = readResults(body);
      } catch (thrown) {
        if (signal?.aborted) throw cancelled(signal);
        if (!deadline.aborted) throw thrown;
        throw new ZkraftError(
          'request_timeout',
          `not all results of batch ${taskId} arrived within ${formatDurationMs(timeoutMs)}; the timeout does not cancel the batch, so you can resume by passing the last position received as the "after" option`,
          { cause: thrown },
        );
      }
      yield* page.results;
      if (page.nextAfter === undefined) return;
      next = page.nextAfter;
      // Pause so that the next request returns more results. One request per result could exceed the gateway's rate
      // limit.
      const remainingMs = RESULTS_INTERVAL_MS - (performance.now() - requestedMs);
      if (remainingMs > 0 && page.results.length < PAGE_RESULTS) await pause(remainingMs, signal);
    }
  }

  const post = (taskId: string, action: 'cancel' | 'resubmit', options: CallOptions, onRetry = () => {}) =>
    transport.send({
      method: 'POST',
      path: `api/v1/tasks/${encodeURIComponent(taskId)}/${action}`,
      onRetry,
      ...callOptions(options),
    });

  async function cancelTask(taskId: string, options: CallOptions = {}): Promise<CancelledTask> {
    let wasRetried = false;
    const onRetry = (): void => {
      wasRetried = true;
    };
    try {
      const { created: _, ...cancellation } = readSubmitted(
        (await post(taskId, 'cancel', options, onRetry)).body,
        false,
      );
      return cancellation;
    } catch (error) {
      // If a retried request fails with `task_ended`, check whether the task is cancelled. An earlier attempt may have
      // succeeded even though its response was lost.
      if (!wasRetried || !(error instanceof ZkraftError) || error.code !== 'task_ended') throw error;
      const task = await poll(taskId, 0, undefined, options.signal).catch(() => undefined);
      if (task?.status !== 'cancelled') throw error;
      return { taskId, status: task.status, message: 'the task is cancelled', requestId: task.requestId };
    }
  }

  async function resubmitTask(taskId: string, options: CallOptions = {}): Promise<SubmittedTask> {
    const { status, body } = await post(taskId, 'resubmit', options);
    return readSubmitted(body, status === 202);
  }

  const get = (path: string, options: CallOptions, accept?: readonly number[]) =>
    transport.send({
      method: 'GET',
      path,
      ...callOptions(options),
      ...(accept === undefined ? {} : { accept }),
    });

  return {
    ...createTreeClient(transport),
    ...createCircuitClient(transport, files),
    ...createMonitoringClient(transport),
    ...createNotificationClient(transport),
    ...createOwnerClient(transport),
    submitMerkleTask: submitMerkle,
    submitMerkleBatch: submitMerkle,
    submitProof: async (request, call) =>
      await submit('prove', proveBody(request), request.idempotencyKey ?? globalThis.crypto.randomUUID(), call),
    submitTransition: async (request, call) =>
      await submit(
        'transition',
        transitionBody(request),
        request.idempotencyKey ?? globalThis.crypto.randomUUID(),
        call,
      ),
    batchResults,
    getTask: (taskId, { signal, retriesMax } = {}) => poll(taskId, 0, retriesMax, signal),
    tasks: async ({ status, batchId, limit, cursor, ...call } = {}) =>
      readTasks((await get(withQuery('api/v1/tasks', { status, batch_id: batchId, limit, cursor }), call)).body),
    waitForTask,
    cancelTask,
    resubmitTask,
    deleteTask: (taskId, call = {}) =>
      transport.delete(`api/v1/tasks/${encodeURIComponent(taskId)}`, 'task_not_found', call),
    taskCalldata: async (taskId, call = {}) =>
      readCalldata((await get(`api/v1/tasks/${encodeURIComponent(taskId)}/calldata`, call)).body),
    health: async (call = {}) => {
      const { status, body } = await get('health', call, [503]);
      return readHealth(body, status === 200);
    },
  };
}
