/** Routes under /api/v1/tasks: submit, status, batch results, cancel, resubmit and delete. */

import type { FastifyReply, FastifyRequest } from 'fastify';
import { apiErrorResponses, CIRCUIT_TASK_ERRORS, ENCRYPTION_ERRORS, noQuery, successBody } from '../../api/common.ts';
import {
  merkleBody,
  merkleLimit,
  proveBody,
  resubmitBody,
  type TermsBody,
  transitionBody,
} from '../../api/submissions.ts';
import * as schemas from '../../api/tasks.ts';
import type { HttpServer } from '../../common/http/index.ts';
import {
  ELEMENT_BYTES,
  type ErrorCode,
  isTerminal,
  parseDurationMs,
  traceIdOf,
  traceparentOf,
  ZkraftError,
} from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import { checkPathFormat } from '../../prover/internal.ts';
import type { BatchRow, ItemResult, Metadata, SubmittedTask } from '../../store/index.ts';
import { checkIdempotencyKey } from '../caller.ts';
import type { HealthChecks } from '../service-routes.ts';
import { checkItemSchemas } from './item-checks.ts';
import { longPoll } from './long-polls.ts';
import { MERKLE_ERRORS, type MerkleDependencies, MerkleRequests } from './merkle-request.ts';
import { readMetadata } from './metadata.ts';
import {
  INPUT_JSON_LIMITS,
  inputBytesMax,
  inputValuesMax,
  JSON_EXPANSION,
  PROVE_ERRORS,
  parseProveRequest,
} from './prove-request.ts';
import { requestHash } from './request-hash.ts';
import {
  failureOf,
  hasPaths,
  linkOf,
  type Reader,
  resultOf,
  sendStatusConflict,
  statementOf,
  taskNotFound,
  treeOf,
} from './response.ts';
import { awaitOutcome, readStatus, type StatusDependencies, type WaitingRequest } from './status.ts';
import { submit, type TaskRequest } from './submission.ts';
import { addTermsRoute, readDeadline, readNewDeadline } from './terms.ts';
import { TRANSITION_ERRORS, type Transitions } from './transitions.ts';

export interface TaskRouteDependencies
  extends StatusDependencies,
    MerkleDependencies,
    Pick<Settings, 'server.body_limit_bytes'> {
  readonly transitions: Transitions;
  readonly checks: Pick<HealthChecks, 'recordSubmission'>;
  readonly leavesMax: number;
}

const SUBMIT_ERRORS: readonly ErrorCode[] = [
  'invalid_json',
  'invalid_priority',
  'invalid_idempotency_key',
  'idempotency_conflict',
  ...CIRCUIT_TASK_ERRORS,
  'circuit_unavailable',
  'circuit_preparing',
  'backlog_full',
  'proof_quota_exceeded',
  'storage_quota_exceeded',
  'cancellation_pending',
  'upgrade_pending',
  'body_too_large',
  'unsupported_media_type',
  ...ENCRYPTION_ERRORS,
];

const SUBMIT_RESPONSES = {
  202: schemas.submitResponse,
  200: {
    ...schemas.submitResponse,
    description:
      'An existing task is returned, with the higher of the two priorities, and X-Cache is HIT. It has the same idempotency key or, unless fresh is true, is ' +
      'identical and completed. Identical requests share an unfinished task only if neither has an idempotency key and their deadlines are equal.',
  },
};

export function addTaskRoutes(api: HttpServer, deps: TaskRouteDependencies): void {
  api.decorateRequest('itemChecks');
  addMerkleRoute(api, deps);
  addProveRoute(api, deps);
  addTransitionRoute(api, deps);
  addStatusRoute(api, deps);
  addKeyRoute(api, deps);
  addResultsRoute(api, deps);
  addControlRoutes(api, deps);
  addTermsRoute(api, deps);
  addDeleteRoute(api, deps);
}

/** Adds `POST /tasks/merkle`. The response identifies the task, and has the proof only with `wait`. */
function addMerkleRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  const requests = new MerkleRequests(deps);
  api.post(
    '/tasks/merkle',
    {
      config: { scope: 'submit', listLimit: merkleLimit(deps.leavesMax) },
      schema: {
        operationId: 'submitMerkleTask',
        summary: 'Submit a task to prove Merkle membership of leaves, or the presence or absence of keys',
        description:
          'Send one source (leaves, tree_id or path) and, except with path, one selection (leaf, row, leaf_index, leaf_indices, key or items). ' +
          'With tree_id, root or version selects a retained version. ' +
          'A key requires the tree_id of a sparse tree. Its proof publishes the root, the key, whether it exists, its value and the external hash. ' +
          'Returns 202 once the task is stored, or 200 with the task of an identical request (same owner, circuit, Merkle paths, external hashes, ' +
          'metadata and stored tree version). With ' +
          'leaf_indices or items, the task is a batch whose proofs are at /api/v1/tasks/{id}/results. If items are invalid, no task is created, ' +
          'and details.rejected_items lists them all. A leaf, row or key in a stored tree also needs the leaves scope.',
        tags: ['tasks'],
        querystring: schemas.submitQuery,
        headers: schemas.submitHeaders,
        body: merkleBody(deps.leavesMax, deps['zkp.merkle_tree_depth']),
        response: {
          ...SUBMIT_RESPONSES,
          ...apiErrorResponses(...SUBMIT_ERRORS, ...MERKLE_ERRORS),
        },
      },
      onRequest: checkWaitScope,
      ...submitHooks(deps),
    },
    (request, reply) => acceptAndWait(() => requests.parse(request.body, request), request, reply, deps),
  );
}

function addProveRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  api.post(
    '/tasks/prove',
    {
      config: { scope: 'submit', jsonLimits: INPUT_JSON_LIMITS },
      bodyLimit: Math.max(deps['server.body_limit_bytes'], JSON_EXPANSION * inputBytesMax(deps)),
      errorHandler(error) {
        if (error.code !== 'body_too_large') throw error;
        const limit = `one input may have at most ${inputValuesMax(deps)} values, and a witness as many wires`;
        throw new ZkraftError(error.code, `${error.message}; ${limit}`);
      },
      schema: {
        operationId: 'submitProofTask',
        summary: 'Submit a task to prove one or more inputs, or a witness, of a registered circuit',
        description:
          'A proof is accepted only if it has the submitted public inputs and the values in expected_public_signals. The operator ' +
          'and the workers can read the private inputs. Returns 202 once the task is stored, or 200 with the task of an identical request ' +
          '(same owner, circuit version, input values, expected values and metadata). With inputs, the task is a batch whose proofs are at /api/v1/tasks/{id}/results. ' +
          'If inputs are invalid, no task is created, and details.rejected_items lists them all. With paths, the gateway ' +
          'replaces each reference $NAME.FIELD at submission, and the response lists the version and root of each tree. Never copy ' +
          'untrusted strings into such a request. With witness, the proof has all public signals of the witness, and the task fails with ' +
          'wtns_invalid or witness_or_prover_failed if the witness does not satisfy the constraints. A request with paths also needs the leaves scope.',
        tags: ['tasks'],
        querystring: schemas.submitQuery,
        headers: schemas.submitHeaders,
        body: proveBody,
        response: {
          ...SUBMIT_RESPONSES,
          ...apiErrorResponses(...SUBMIT_ERRORS, ...PROVE_ERRORS),
        },
      },
      onRequest: checkWaitScope,
      ...submitHooks(deps),
    },
    (request, reply) => acceptAndWait(() => parseProveRequest(request.body, request, deps), request, reply, deps),
  );
}

function addTransitionRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  api.post(
    '/tasks/transition',
    {
      config: { scope: 'submit' },
      schema: {
        operationId: 'submitTransitionTask',
        summary: 'Submit a chain of proofs from one version of a stored tree to a later version',
        description:
          'The tree must be a fixed tree with the zero value 0 and public_leaves. The task is a batch whose items, the links, are proved in ' +
          'parallel. /api/v1/tasks/{id}/results returns the links in order, each with its circuit, its leaves and its calldata. Returns 200 ' +
          'with the chain of an identical request. To retry one link, ' +
          'resubmit its task_id.',
        tags: ['tasks'],
        querystring: noQuery,
        headers: schemas.submitHeaders,
        body: transitionBody,
        response: {
          ...SUBMIT_RESPONSES,
          ...apiErrorResponses(...SUBMIT_ERRORS, ...TRANSITION_ERRORS),
        },
      },
      ...submitHooks(deps),
    },
    async (request, reply) => await accept(deps.transitions.parse(request.body, request), request, reply, deps),
  );
}

const submitHooks = (deps: TaskRouteDependencies) => ({
  preValidation: async (request: FastifyRequest) => {
    checkIdempotencyKey(request);
    checkItemSchemas(request);
    // For the path of another library, the schema would only report a missing field.
    checkPathFormat(Object(request.body).path);
  },
  onError: async (_request: FastifyRequest, _reply: FastifyReply, error: Error) => deps.checks.recordSubmission(error),
  onResponse: async (request: FastifyRequest, reply: FastifyReply) => {
    // `accept` counts the stored tasks, because their responses can come much later, or never.
    if (reply.statusCode < 400 || request.errorCode === 'circuit_preparing') return;
    deps.metrics.submissions.inc({ outcome: reply.statusCode >= 500 ? 'failed' : 'refused' });
    if (reply.statusCode >= 500) request.log.warn({ code: request.errorCode }, 'task submission failed');
  },
});

/** Requires the scope of the status route for `wait`. The error names the parameter, so that a client can omit it. */
async function checkWaitScope(request: FastifyRequest): Promise<void> {
  if (Object(request.query).wait === undefined) return;
  try {
    request.requireScope('read');
  } catch (thrown) {
    throw ZkraftError.from(thrown).withField('wait');
  }
}

type SubmissionRequest = FastifyRequest & {
  body: TermsBody & { pool?: string; fresh?: boolean; metadata?: Metadata };
  headers: { 'idempotency-key'?: string };
};

/** Like `accept`. With `wait`, adds the whole task to the response if it finishes in time. */
async function acceptAndWait(
  parse: () => Promise<TaskRequest>,
  request: SubmissionRequest & WaitingRequest,
  reply: FastifyReply,
  deps: TaskRouteDependencies,
) {
  // No variable here holds the parsed input, so that it is freed during the wait.
  const receipt = await parse().then((parsed) => accept(parsed, request, reply, deps));
  if (request.query.wait === undefined) return receipt;
  deps.metrics.durations.observe({ route: request.routeOptions.url, method: 'POST' }, reply.elapsedTime / 1_000);
  const task = await awaitOutcome(request, receipt.task_id, deps);
  if (task === undefined) return receipt;
  const results = task.size === undefined ? '' : `; read the proofs at /api/v1/tasks/${task.task_id}/results`;
  return { ...task, ...receipt, status: task.status, message: `the task is ${task.status}${results}` };
}

/** Stores a submission, sets the status and headers of the response, and returns the response body. */
async function accept(
  parsed: TaskRequest,
  request: SubmissionRequest,
  reply: FastifyReply,
  deps: TaskRouteDependencies,
) {
  const key = request.headers['idempotency-key'];
  const { metadata } = readMetadata(request.body.metadata);
  const hash = () => requestHash(request, { metadata, ...parsed.parsedFields });
  const options = {
    priority: request.body.priority ?? 0,
    deadline: readDeadline(request.body),
    pool: request.body.pool,
    fresh: request.body.fresh ?? false,
    metadata,
    owner: request.owner,
    requestId: request.id,
    traceparent: traceparentOf(request),
    keyId: request.keyId,
    ...(key === undefined ? {} : { idempotencyKey: key, requestHash: await hash() }),
  };
  const { row, created } = await submit(parsed, options, deps, request.admission);
  const fields = {
    task_id: row.id,
    trace_id: traceIdOf(options.traceparent),
    circuit_id: row.circuit_id,
    created,
    owner: row.owner,
  };
  request.log.info('size' in row ? { ...fields, items: row.size } : fields, 'task submitted');
  reply.header('x-cache', created ? 'MISS' : 'HIT').header('location', `/api/v1/tasks/${row.id}`);
  reply.code(created ? 202 : 200);
  const trees = parsed.describeTrees ? { trees: await parsed.describeTrees(row.trees ?? []) } : treeOf(row);
  if (created) deps.checks.recordSubmission();
  deps.metrics.submissions.inc({ outcome: created ? 'created' : 'repeated' });
  return successBody(request, { task_id: row.id, status: row.status, message: messageFor(row, created), ...trees });
}

/** Adds `GET /tasks/{id}`, which returns the proof. With `wait`, the request stays open until the task has finished. */
function addStatusRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  api.get(
    '/tasks/:id',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getTask',
        summary: 'Get the status of a task, and its proof if the task has completed',
        description:
          'For a batch, returns the number of items in each status instead of a proof. A batch finishes when all its items have finished.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: schemas.waitQuery,
        response: {
          200: schemas.taskResponse,
          ...apiErrorResponses('invalid_task_id', 'task_not_found'),
        },
      },
    },
    async (request) => {
      const task = await readStatus(request, request.params.id.toLowerCase(), deps);
      if (task === undefined) throw taskNotFound();
      return task;
    },
  );
}

/** Adds `GET /tasks/by-key`, with which a client finds its task without sending the private input again. */
function addKeyRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  api.get(
    '/tasks/by-key',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getTaskByKey',
        summary: 'Get the task or batch that was submitted with an idempotency key',
        description:
          'Returns the same as GET /api/v1/tasks/{id}. A submission that is still in progress is not found, and can be stored later.',
        tags: ['tasks'],
        querystring: schemas.keyQuery,
        response: {
          200: schemas.taskResponse,
          ...apiErrorResponses('invalid_idempotency_key', 'task_not_found'),
        },
      },
    },
    async (request) => {
      const id = await deps.tasks.idOfKey(request.owner, request.query.idempotency_key);
      const task = id === undefined ? undefined : await readStatus(request, id, deps);
      if (task !== undefined) return task;
      throw new ZkraftError('task_not_found', 'none of your tasks has this idempotency key', {
        field: 'idempotency_key',
        remedy: 'send the submission with that key, which creates at most one task',
      });
    },
  );
}

function messageFor(row: SubmittedTask | BatchRow, created: boolean): string {
  if (!created) return `an identical task already exists and is ${row.status}`;
  if (!('size' in row)) return 'the task is queued';
  const subject = row.size === 1 ? 'item is' : 'items are';
  return `${row.size} ${subject} queued for proving; read the proofs at /api/v1/tasks/${row.id}/results`;
}

/** Number of published leaves, public signals and trees at which a page ends. It keeps a response below about 7 MB. */
const RESULTS_VALUES_MAX = 16_384;

/**
 * Adds `GET /tasks/{id}/results`. A page stops at the first unfinished item, so a client that follows `next_after`
 * receives every result exactly once.
 */
function addResultsRoute(api: HttpServer, deps: TaskRouteDependencies): void {
  api.get(
    '/tasks/:id/results',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getBatchResults',
        summary: 'Get the results of a batch in request order',
        description:
          'Applies to tasks submitted with leaf_indices, items or inputs, and to transition chains. A page stops before the first unfinished item. ' +
          'To get the next page, pass next_after in the "after" query parameter. The last page has no next_after.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: schemas.resultsQuery,
        response: {
          200: schemas.resultsResponse,
          ...apiErrorResponses('invalid_task_id', 'task_not_found'),
        },
      },
    },
    async (request) => {
      const id = request.params.id.toLowerCase();
      const after = request.query.after === undefined ? -1 : Number(request.query.after);
      const limit = Number(request.query.limit);
      const waitMs = Math.min(parseDurationMs(request.query.wait ?? '0s', 'wait'), deps.longPollMaxMs);
      const read = () => deps.batches.batchResults(request.owner, id, { after, limit });
      let page = await read();
      const isNextItemUnfinished = page?.items.length === 0 && after < page.size - 1;
      if (waitMs > 0 && isNextItemUnfinished) {
        // Many polls can wake at once, so each waits for one item and then reads its page in a slot.
        const wait = (signal: AbortSignal) => deps.batches.waitItem(request.owner, id, after + 1, waitMs, signal);
        const hasFinished = await longPoll(request, deps, false, wait, (isFinished) => isFinished);
        if (hasFinished) {
          await request.admission.enterSlot();
          page = await read();
        }
      }
      if (page === undefined) throw batchNotFound();
      const items = withinValueLimit(page.items);
      const lastPosition = after + items.length;
      const results = [];
      let circuit: PinnedCircuit | undefined;
      for (const item of items) {
        // The items share one version, except in a transition chain.
        if (item.circuit_digest !== circuit?.digest) circuit = await deps.circuits.pinnedBy(item);
        results.push(describeBatchItem(item, circuit, request));
      }
      return successBody(request, {
        task_id: id,
        size: page.size,
        results,
        next_after: lastPosition < page.size - 1 ? lastPosition : undefined,
      });
    },
  );
}

/** Returns the first items that together have at most `RESULTS_VALUES_MAX` values. */
function withinValueLimit(items: readonly ItemResult[]): readonly ItemResult[] {
  let values = 0;
  for (const [i, { link, public_signals: signals, trees }] of items.entries()) {
    values += link?.type === 'append' ? link.leaves.length : (signals?.length ?? 0) / ELEMENT_BYTES;
    // An item's first tree belongs to its fixed size.
    values += Math.max(0, (trees?.length ?? 0) - 1);
    if (values > RESULTS_VALUES_MAX) return items.slice(0, i);
  }
  return items;
}

function describeBatchItem(
  row: ItemResult,
  circuit: PinnedCircuit | undefined,
  reader: Reader,
): schemas.BatchResultJson {
  return {
    position: row.position,
    ...statementOf(row, reader),
    task_id: row.id,
    status: row.status,
    ...(row.status === 'completed' && resultOf(row, circuit)),
    ...linkOf(row),
    ...failureOf(row),
  };
}

const batchNotFound = (): ZkraftError =>
  taskNotFound(
    'batch',
    'id',
    'use the task_id returned by a submission with leaf_indices, items or inputs, ' +
      'or GET /api/v1/tasks/{id} for the proof of a single task',
  );

const CONTROL_ERRORS: readonly ErrorCode[] = ['invalid_task_id', 'task_not_found'];

/** Adds `POST /tasks/{id}/cancel` and `POST /tasks/{id}/resubmit`. */
function addControlRoutes(api: HttpServer, { tasks, batches, circuits }: TaskRouteDependencies): void {
  const cancelBatch = async (owner: string, id: string, requestId: string, keyId: string | undefined) => {
    const found = await batches.cancelBatch(owner, id, requestId, keyId);
    return found && { task: found.batch, outcome: found.outcome };
  };

  api.post(
    '/tasks/:id/cancel',
    {
      config: { scope: 'cancel' },
      schema: {
        operationId: 'cancelTask',
        summary: 'Cancel a pending or running task',
        description:
          'Responds once the cancellation is recorded. The task soon becomes cancelled, unless its proof is accepted ' +
          'first; use GET /api/v1/tasks/{id}?wait=20s to get the outcome. Cancelling a batch cancels all its unfinished ' +
          'items. To cancel one item, use the task_id of that item.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: noQuery,
        response: {
          202: { ...schemas.controlResponse, description: 'The cancellation was recorded.' },
          200: { ...schemas.controlResponse, description: 'Cancellation had already been requested.' },
          ...apiErrorResponses(...CONTROL_ERRORS),
          409: schemas.statusConflictResponse('task_ended'),
        },
      },
    },
    async (request, reply) => {
      const id = request.params.id.toLowerCase();
      const found =
        (await tasks.requestCancel(request.owner, id, request.id, request.keyId)) ??
        (await cancelBatch(request.owner, id, request.id, request.keyId));
      if (found === undefined) throw taskNotFound();
      const { task, outcome } = found;
      if (outcome === 'finished') {
        const error = new ZkraftError('task_ended', `the task is already ${task.status} and cannot be cancelled`);
        return sendStatusConflict(reply, error, task);
      }
      request.log.info(
        { task_id: task.id, trace_id: task.trace_id, owner: task.owner, created: outcome === 'requested' },
        'cancellation requested',
      );
      return reply.code(outcome === 'requested' ? 202 : 200).send(
        successBody(request, {
          task_id: task.id,
          status: task.status,
          message: outcome === 'requested' ? 'the task is being cancelled' : 'the task is already being cancelled',
        }),
      );
    },
  );

  api.post(
    '/tasks/:id/resubmit',
    {
      config: { scope: 'submit', isBodyOptional: true },
      preValidation: async (request) => {
        request.body ??= {};
      },
      schema: {
        operationId: 'resubmitTask',
        summary: 'Resubmit a failed or cancelled task as a new task',
        description:
          'The new task has the same statement, circuit version and metadata, even if its stored tree has changed. It keeps the priority, the pool and the deadline unless the body ' +
          'gives others, which it must for a deadline that has passed. It gives the ID of the original task in ' +
          'resubmitted_from. Repeating the request returns the same new task with status 200 and its deadline unchanged, or resubmits that task if it has also failed or been cancelled. A task can be resubmitted only until ' +
          'its private input is erased (server.task_input_retention). A resubmitted item of a batch or chain replaces the original in the ' +
          'results of the batch, and the batch is unfinished until the new task finishes. ' +
          'A task that was submitted with paths also needs the leaves scope.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: noQuery,
        body: resubmitBody,
        response: {
          202: { ...schemas.controlResponse, description: 'A new task was created.' },
          200: {
            ...schemas.controlResponse,
            description:
              'An existing task is returned, because the original was already resubmitted or an identical task exists. The X-Cache header is HIT.',
          },
          ...apiErrorResponses(
            ...CONTROL_ERRORS,
            ...ENCRYPTION_ERRORS,
            'invalid_priority',
            'circuit_not_found',
            'circuit_retired',
            'pool_not_found',
            'task_input_erased',
            'backlog_full',
            'proof_quota_exceeded',
            'storage_quota_exceeded',
            'cancellation_pending',
          ),
          409: schemas.statusConflictResponse('task_not_failed', [
            'circuit_suspended',
            'single_party_key',
            'deadline_required',
          ]),
        },
      },
    },
    async (request, reply) => {
      const id = request.params.id.toLowerCase();
      const found = await tasks.resubmit(request.owner, id, request.id, {
        keyId: request.keyId,
        traceparent: traceparentOf(request),
        priority: request.body.priority,
        pool: request.body.pool,
        expiresAt: await readNewDeadline(request.body, tasks),
        admit: async (original, bytes) => {
          // The proof can publish leaves that the cancellation or the failure has kept private.
          if (hasPaths(original)) request.requireScope('leaves');
          await circuits.forTask(original.owner, original.circuit_id, original.circuit_digest);
          await request.admission.reserveQuota(1, bytes);
        },
      });
      if (found === undefined) {
        const batch = await batches.findBatch(request.owner, id);
        throw batch ? batchNotResubmittable() : taskNotFound();
      }
      const { task, outcome } = found;
      if (outcome === 'rejected') {
        const error = new ZkraftError(
          'task_not_failed',
          `the task is ${task.status}; only a failed or cancelled task can be resubmitted`,
        );
        return sendStatusConflict(reply, error, task);
      }
      const created = outcome === 'created';
      if (created) request.admission.keepQuota();
      request.log.info(
        { task_id: task.id, trace_id: task.trace_id, resubmitted_from: id, created, owner: task.owner },
        'task resubmitted',
      );
      reply.header('x-cache', created ? 'MISS' : 'HIT').header('location', `/api/v1/tasks/${task.id}`);
      return reply.code(created ? 202 : 200).send(
        successBody(request, {
          task_id: task.id,
          status: task.status,
          message: created
            ? 'a new task is queued'
            : `the task was already resubmitted or an identical task exists; the existing task is ${task.status}`,
          resubmitted_from: id,
        }),
      );
    },
  );
}

function addDeleteRoute(api: HttpServer, { tasks, batches }: TaskRouteDependencies): void {
  api.delete(
    '/tasks/:id',
    {
      config: { scope: 'cancel' },
      schema: {
        operationId: 'deleteTask',
        summary: 'Delete a finished task or batch',
        description:
          'Deletes the private inputs, proofs, event history and idempotency keys. Audit rows, resubmitted copies of the task and ' +
          'earlier backups are not affected. A batch can be deleted only as a whole.',
        tags: ['tasks'],
        params: schemas.taskParams,
        querystring: noQuery,
        response: {
          200: schemas.deleteResponse,
          ...apiErrorResponses(...CONTROL_ERRORS),
          409: schemas.statusConflictResponse('task_not_finished'),
        },
      },
    },
    async (request, reply) => {
      const { owner } = request;
      const id = request.params.id.toLowerCase();
      const task = await tasks.find(owner, id);
      if (task?.batch_id) {
        const message = 'an item of a batch cannot be deleted separately';
        const remedy = `delete the whole batch, ${task.batch_id}`;
        throw new ZkraftError('invalid_request', message, { field: 'id', remedy });
      }
      const row = task ?? (await batches.findBatch(owner, id));
      if (row === undefined) throw taskNotFound();
      if (!isTerminal(row.status)) {
        const message = `the task is ${row.status}`;
        const remedy = 'cancel it or wait for it to finish, then delete it';
        return sendStatusConflict(reply, new ZkraftError('task_not_finished', message, { remedy }), row);
      }
      const isDeleted = await tasks.deleteFinished(owner, id, request.id, request.keyId);
      if (!isDeleted) throw taskNotFound();
      request.log.info({ task_id: id, trace_id: row.trace_id, owner }, 'task deleted');
      return reply.send(successBody(request, { task_id: id }));
    },
  );
}

const batchNotResubmittable = (): ZkraftError =>
  new ZkraftError('invalid_request', 'a batch cannot be resubmitted', {
    field: 'id',
    remedy: 'send the original request again, or resubmit individual items by their task_id',
  });
