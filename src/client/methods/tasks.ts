/**
 * The SDK's methods that submit tasks and retrieve their proofs.
 *
 * `waitForTask` and `batchResults` repeat long polls and tolerate gateway outages until the call times out. Retrying a
 * submission is safe, because the gateway deduplicates identical requests. Unless the caller supplies an idempotency
 * key, the client generates a key for requests that set `fresh` (which disables deduplication), use a stored tree
 * or `expires_in` (which can change between attempts) or use a registered circuit. With several gateways it always does, because a
 * frozen gateway can execute its copy much later, when the task has been cancelled and no longer counts as a duplicate.
 */
import {
  AbortScope,
  backoffMs,
  calldataFromJson,
  formatDurationMs,
  isErrorCode,
  ZkraftError,
} from '../../common/core/index.ts';
import type {
  Batch,
  BatchResult,
  CancelledTask,
  CompletedTask,
  ControlResponse,
  FailedTask,
  ListedTask,
  ResultsPage,
  SubmitResponse,
  TaskCalldata,
  TaskOrBatch,
  TaskStatus,
  TasksQuery,
  UnfinishedTask,
} from '../api-types.ts';
import {
  callOptions,
  cancelled,
  checkShape,
  checkTimeout,
  idempotencyHeader,
  pause,
  type Request,
  type Shape,
  type Transport,
  traceOptions,
  withQuery,
} from '../transport/transport.ts';
import type {
  CallOptions,
  CircuitBatchRequest,
  CircuitTaskRequest,
  FinishedTask,
  MerkleBatchRequest,
  MerkleTaskRequest,
  ProveOptions,
  ResultsOptions,
  SubmitOptions,
  SubmittedTask,
  Task,
  TaskClient,
  WaitOptions,
} from '../types.ts';
import { exactJson, witnessText } from '../values.ts';

const POLL_MS = 20_000;
/** Time allowed for a long poll's response in addition to the requested wait. */
const POLL_SLACK_MS = 10_000;
/** Interval at which the status of a batch is read for `onUpdate`. A long poll does not end when the batch advances. */
const UPDATE_MS = 2_000;
/** Time for which the submission of `prove` waits. It is short, because the task's ID is unknown until the response. */
const OUTCOME_WAIT_MS = 5_000;
/** The longest wait that a gateway grants. */
const OUTCOME_WAIT_MS_MAX = 30_000;
/** Limits on the search for the task of a submission that was aborted during its wait. */
const LOOKUP_MS = 1_000;
const LOOKUPS_MAX = 3;
const LOOKUP_INTERVAL_MS = 150;
const WAIT_MS = 10 * 60_000;
const RESULTS_MS = 60 * 60_000;
/** Minimum interval between requests for batch results, unless the previous response had `BUSY_PAGE_RESULTS` or more. */
const RESULTS_INTERVAL_MS = 400;
const BUSY_PAGE_RESULTS = 100;
/** The largest page of tasks or results that the gateway returns. */
const PAGE_ENTRIES = 1_000;
/**
 * Delays between long polls that return almost immediately, for example because the gateway allows only very short
 * waits.
 */
const IDLE_BACKOFF = { initialMs: 250, capMs: 2_000 };

const IS_FINAL: Readonly<Record<TaskStatus, boolean>> = {
  pending: false,
  assigned: false,
  in_progress: false,
  completed: true,
  failed: true,
  cancelled: true,
};
const RECEIPT: Shape<SubmitResponse> = { task_id: 'string', status: Object.keys(IS_FINAL) };
const TASK: Shape<TaskOrBatch> = { ...RECEIPT, circuit_id: 'string', attempt: 'number', created_at: 'string' };

/**
 * The error with which `prove` rejects if its task ends without a proof. `code` is the error code of the failure, or
 * `task_cancelled`.
 */
export class TaskError extends ZkraftError {
  /** The task, with its `task_id`, `error` and `fault`. */
  readonly task: FailedTask | CancelledTask;

  constructor(task: FailedTask | CancelledTask) {
    const code = task.status === 'failed' ? task.code : 'task_cancelled';
    const outcome = task.status === 'failed' ? `failed: ${task.error}` : 'was cancelled';
    const successor = task.resubmitted_as?.at(-1);
    const remedy = successor && `wait for its successor, task ${successor}`;
    super(isErrorCode(code) ? code : 'internal', `task ${task.task_id} ${outcome}`, {
      remedy,
      requestId: task.submission_request_id,
    });
    this.task = task;
  }
}

/** Returns a text that changes when `WaitOptions.onUpdate` is due. */
const stateOf = (task: TaskOrBatch): string =>
  JSON.stringify([task.status, task.attempt, task.waiting_reason, task.counts, task.proofs_per_second]);

type SubmissionCall = SubmitOptions & Pick<Request, 'hasDeadline' | 'outcomeWaitMs'>;

/** Returns the function for `Request.outcomeWaitMs`, if the call waits. */
function outcomeWaitOf({ waitMs = 0, outcomeWaitMs }: SubmissionCall): Request['outcomeWaitMs'] {
  if (waitMs === 0) return outcomeWaitMs;
  if (typeof waitMs === 'number' && waitMs > 0) return () => Math.min(waitMs, OUTCOME_WAIT_MS_MAX);
  const remedy = 'pass a number of milliseconds that is not negative';
  throw new ZkraftError('invalid_request', 'waitMs is invalid', { field: 'waitMs', remedy });
}

export function createTaskClient(transport: Transport): TaskClient {
  const pathOf = (taskId: string, suffix = ''): string => `api/v1/tasks/${encodeURIComponent(taskId)}${suffix}`;

  const getTaskByKey: TaskClient['getTaskByKey'] = (key, options) =>
    transport.get(withQuery(pathOf('by-key'), { idempotency_key: key }), options, TASK);

  /** Returns the task of an aborted submission, if there is one. The gateway may still be storing it. */
  async function findAborted(key: string, options: CallOptions): Promise<TaskOrBatch | undefined> {
    const limit = new AbortScope(undefined, LOOKUP_MS);
    const call = { ...traceOptions(options), signal: limit.signal };
    try {
      for (let lookups = 1; ; lookups++) {
        const task = await getTaskByKey<TaskOrBatch>(key, call).catch((error: ZkraftError) =>
          error.code === 'task_not_found' ? undefined : Promise.reject(error),
        );
        if (task !== undefined || lookups === LOOKUPS_MAX) return task;
        await pause(LOOKUP_INTERVAL_MS, limit.signal);
      }
    } catch {
      return undefined;
    } finally {
      limit.release();
    }
  }

  async function submit(
    path: string,
    request: object | undefined,
    needsKey: boolean,
    options: SubmissionCall = {},
  ): Promise<SubmittedTask> {
    const hasKey = needsKey || options.idempotencyKey !== undefined;
    const headers: Record<string, string> = hasKey ? idempotencyHeader(options) : {};
    let waitingKey: string | undefined;
    const sending = transport.send({
      method: 'POST',
      path,
      body: request,
      headers,
      outcomeWaitMs: outcomeWaitOf(options),
      // The task's ID is unknown during the wait, so that attempt needs a key by which an aborted call can find the task.
      beforeWait: () => {
        // Only the key finds that task again, so the retries keep it.
        if (headers['idempotency-key'] === undefined) Object.assign(headers, idempotencyHeader(options));
        if (!transport.signalOf(options)?.aborted) waitingKey = headers['idempotency-key'];
        return headers;
      },
      recoveryMs: options.recoveryMs,
      hasDeadline: options.hasDeadline,
      ...callOptions(options),
    });
    const { status, body } = await sending.catch(async (thrown: unknown) => {
      const task = waitingKey && transport.signalOf(options)?.aborted && (await findAborted(waitingKey, options));
      if (!task) throw thrown;
      return { status: 200, body: { ...task, message: `the task is ${task.status}` } };
    });
    const submitted = { ...checkShape<SubmitResponse>(body, RECEIPT), created: status === 202 };
    const isWholeTask = IS_FINAL[submitted.status] && submitted.circuit_id !== undefined;
    if (!isWholeTask) return submitted;
    const { message: _, ...task } = body;
    return { ...submitted, finished: checkShape<TaskOrBatch>(task, TASK) as SubmittedTask['finished'] };
  }

  // The gateway handles this request in `addMerkleRoute` in src/gateway/tasks/routes.ts.
  const submitMerkle = (request: MerkleTaskRequest | MerkleBatchRequest, options?: SubmissionCall) =>
    submit(
      'api/v1/tasks/merkle',
      request,
      request.fresh === true || (request.tree_id ?? request.expires_in) !== undefined || transport.gateways.length > 1,
      options,
    );

  async function submitProof(request: CircuitTaskRequest | CircuitBatchRequest, options?: SubmissionCall) {
    const body: Record<string, unknown> = { ...request, witness: witnessText(request.witness, 'witness') };
    for (const field of ['input', 'inputs', 'expected_public_signals']) {
      if (body[field] !== undefined) body[field] = exactJson(body[field], field);
    }
    return await submit('api/v1/tasks/prove', body, true, options);
  }

  async function prove(
    request: MerkleTaskRequest | CircuitTaskRequest,
    options: ProveOptions = {},
  ): Promise<CompletedTask> {
    const field = ['leaf_indices', 'items', 'inputs'].find((name) => Reflect.get(request, name) !== undefined);
    if (field !== undefined) {
      const message = `${field} makes a batch, but prove returns one proof`;
      const remedy = 'use submitMerkleBatch or submitProof, and then batchResults';
      throw new ZkraftError('invalid_request', message, { field, remedy });
    }
    const { signal = transport.signalOf(options), timeoutMs = WAIT_MS } = options;
    const startMs = performance.now();
    const deadline = new AbortScope(signal, checkTimeout(timeoutMs));
    // The response must come early enough for a timeout to name the task, and at once for `onUpdate`.
    const outcomeWaitMs = options.onUpdate
      ? undefined
      : () => Math.min(OUTCOME_WAIT_MS, (startMs + timeoutMs - performance.now()) / 2 - 1_000);
    const call = { ...options, outcomeWaitMs, recoveryMs: timeoutMs, hasDeadline: true, signal: deadline.signal };
    const submitting = 'circuit_id' in request ? submitProof(request, call) : submitMerkle(request, call);
    const { task_id, finished } = await submitting
      .finally(() => deadline.release())
      .catch((cause: unknown) => {
        if (signal?.aborted || !deadline.isTimedOut) throw cause;
        const message = `the gateway did not accept the task within ${formatDurationMs(timeoutMs)}`;
        const limit = transport.submissionLimit(startMs);
        if (limit) throw new ZkraftError('request_timeout', `${message}: ${limit.message}`, { cause, quotes: limit });
        const remedy = 'check the gateway and the network, then retry';
        throw new ZkraftError('request_timeout', message, { cause, remedy });
      });
    const task =
      (finished as FinishedTask | undefined) ?? (await waitForTask<Task>(task_id, options, startMs + timeoutMs));
    if (task.status === 'completed')
      return checkShape<CompletedTask>(task, { proof: 'object', public_signals: 'array' });
    throw new TaskError(task);
  }

  function poll<T extends TaskOrBatch>(taskId: string, waitMs: number, options: CallOptions | undefined): Promise<T> {
    const wait = waitMs > 0 && { waitMs, timeoutMs: waitMs + POLL_SLACK_MS };
    return transport.call<TaskOrBatch>({ method: 'GET', path: pathOf(taskId), ...wait }, options, TASK) as Promise<T>;
  }

  /** `endMs` is the value of `performance.now()` at which the wait times out. */
  async function waitForTask<T extends TaskOrBatch>(
    taskId: string,
    options: WaitOptions<T>,
    endMs: number,
  ): Promise<Exclude<T, UnfinishedTask>> {
    const { signal = transport.signalOf(options), timeoutMs = WAIT_MS, onUpdate } = options;
    const trace = traceOptions(options);
    const deadline = new AbortScope(signal, checkTimeout(endMs - performance.now()));
    const call = { ...trace, signal: deadline.signal, retriesMax: Number.POSITIVE_INFINITY };
    let last: T | undefined;
    let idlePolls = 0;
    try {
      for (;;) {
        const requestedMs = performance.now();
        // The first poll returns at once for `onUpdate`, or if it would queue behind other long polls. Otherwise, it
        // returns early enough for a timeout to name the status.
        const leftMs = Math.max(1, endMs - requestedMs);
        const firstMs = onUpdate || transport.arePollsBusy ? 0 : leftMs / 2;
        const pollMs = onUpdate && last?.counts ? UPDATE_MS : POLL_MS;
        const waitMs = Math.min(pollMs, last === undefined ? firstMs : leftMs);
        const task: T = await poll(taskId, waitMs, call);
        const changed = last === undefined || stateOf(last) !== stateOf(task);
        const wasImmediate = last !== undefined && performance.now() - requestedMs < IDLE_BACKOFF.initialMs;
        last = task;
        if (changed) onUpdate?.(task);
        if (IS_FINAL[task.status]) return task as Exclude<T, UnfinishedTask>;
        idlePolls = wasImmediate && !changed ? idlePolls + 1 : 0;
        if (wasImmediate) await pause(backoffMs(idlePolls, IDLE_BACKOFF), deadline.signal);
      }
    } catch (thrown) {
      if (signal?.aborted) {
        const remedy = 'the task continues, so wait for it again or cancel it';
        throw new ZkraftError('cancelled', `the wait for task ${taskId} was aborted`, { cause: signal.reason, remedy });
      }
      if (!deadline.isTimedOut) throw thrown;
      const status = last?.status ?? 'in an unknown state';
      const waited = formatDurationMs(timeoutMs);
      const message = `timed out waiting: task ${taskId} is ${status} after ${waited}; the timeout does not cancel the task, so you can wait for the task again`;
      throw new ZkraftError('request_timeout', message, { cause: thrown });
    } finally {
      deadline.release();
    }
  }

  async function* batchResults(taskId: string, options: ResultsOptions = {}): AsyncGenerator<BatchResult, void> {
    const { signal = transport.signalOf(options), timeoutMs = RESULTS_MS, after, onUpdate } = options;
    const endMs = performance.now() + timeoutMs;
    const waitMs = onUpdate ? UPDATE_MS : POLL_MS;
    const trace = traceOptions(options);
    let updatedMs = performance.now();
    let next = after;
    for (;;) {
      const requestedMs = performance.now();
      const path = withQuery(pathOf(taskId, '/results'), { after: next, limit: PAGE_ENTRIES });
      // No scope spans a `yield`, after which the caller may drop the iterator.
      const deadline = new AbortScope(signal, checkTimeout(endMs - requestedMs));
      const call = { ...trace, signal: deadline.signal, retriesMax: Number.POSITIVE_INFINITY };
      let page: ResultsPage;
      try {
        if (onUpdate && requestedMs - updatedMs >= UPDATE_MS) {
          updatedMs = requestedMs;
          onUpdate(await poll<Batch>(taskId, 0, call));
        }
        page = await transport.call<ResultsPage>(
          { method: 'GET', path, waitMs, timeoutMs: POLL_MS + POLL_SLACK_MS },
          call,
          { results: 'array' },
        );
      } catch (thrown) {
        if (signal?.aborted) throw cancelled(signal);
        if (!deadline.isTimedOut) throw thrown;
        const waited = formatDurationMs(timeoutMs);
        const message = `not all results of batch ${taskId} arrived within ${waited}; the timeout does not cancel the batch, so you can resume by passing the last position received as the "after" option`;
        throw new ZkraftError('request_timeout', message, { cause: thrown });
      } finally {
        deadline.release();
      }
      yield* page.results;
      if (page.next_after === undefined) return;
      next = page.next_after;
      // Pause so that the next request returns more results. One request per result could exceed the gateway's rate
      // limit.
      const remainingMs = RESULTS_INTERVAL_MS - (performance.now() - requestedMs);
      if (remainingMs > 0 && page.results.length < BUSY_PAGE_RESULTS) await pause(remainingMs, signal);
    }
  }

  const tasks: TaskClient['tasks'] = (options) => transport.query('api/v1/tasks', options, { tasks: 'array' });

  async function* allTasks(options: TasksQuery & CallOptions = {}): AsyncGenerator<ListedTask, void> {
    let { cursor } = options;
    do {
      const page = await tasks({ ...options, limit: options.limit ?? PAGE_ENTRIES, cursor });
      yield* page.tasks;
      cursor = page.next_cursor;
    } while (cursor !== undefined);
  }

  async function cancelTask(taskId: string, options: CallOptions = {}): Promise<ControlResponse> {
    let wasRetried = false;
    const onRetry = (): void => {
      wasRetried = true;
    };
    try {
      return await transport.call({ method: 'POST', path: pathOf(taskId, '/cancel'), onRetry }, options, RECEIPT);
    } catch (error) {
      // If a retried request fails with `task_ended`, check whether the task is cancelled. An earlier attempt may have
      // succeeded even though its response was lost.
      if (!wasRetried || !(error instanceof ZkraftError) || error.code !== 'task_ended') throw error;
      const task = await poll(taskId, 0, options).catch(() => undefined);
      if (task?.status !== 'cancelled') throw error;
      return {
        success: true,
        task_id: task.task_id,
        status: task.status,
        message: 'the task is cancelled',
        request_id: task.request_id,
      };
    }
  }

  return {
    prove,
    submitMerkleTask: submitMerkle,
    submitMerkleBatch: submitMerkle,
    submitProof,
    submitTransition: (request, options) => submit('api/v1/tasks/transition', request, true, options),
    batchResults,
    getTask: (taskId, options) => poll(taskId, 0, options),
    getTaskByKey,
    tasks,
    allTasks,
    waitForTask: (taskId, options = {}) =>
      waitForTask(taskId, options, performance.now() + (options.timeoutMs ?? WAIT_MS)),
    cancelTask,
    setTask: (taskId, body, options) =>
      transport.call({ method: 'PATCH', path: pathOf(taskId), body }, options, RECEIPT),
    resubmitTask: (taskId, { priority, pool, expires_at, expires_in, ...options } = {}) =>
      submit(pathOf(taskId, '/resubmit'), { priority, pool, expires_at, expires_in }, false, options),
    deleteTask: (taskId, options = {}) => transport.delete(pathOf(taskId), 'task_not_found', options),
    taskCalldata: async (taskId, options) =>
      calldataFromJson(
        (await transport.get<TaskCalldata>(pathOf(taskId, '/calldata'), options, { arguments: 'array' })).arguments,
      ),
  };
}
