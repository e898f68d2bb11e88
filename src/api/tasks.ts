/** Request and response schemas of the routes under /api/v1/tasks. submissions.ts has the bodies of submissions. */

import { type ErrorCode, explainCode, TASK_STATUSES } from '../common/index.ts';
import type { TransitionLink } from '../prover/internal.ts';
import { FAULTS } from '../tasks/index.ts';
import {
  closed,
  DECIMAL,
  decimal,
  errorRemedy,
  g1,
  g2,
  idempotencyHeaders,
  metadata,
  pageCursor,
  pageLimit,
  ptauFile,
  requestId,
  submittedMetadata,
  successResponse,
  time,
  timeFilter,
  trustedSetup,
  UUID,
  VERSION_PREFIX,
  variants,
} from './common.ts';
import { NAME } from './trees.ts';
import { type Static, Type } from './typebox.ts';

export const submitHeaders = idempotencyHeaders(
  'returns the original task, and a different request with that key gets HTTP 409',
);

export const keyQuery = Type.Object(
  {
    idempotency_key: Type.String({
      pattern: '^[\\x20-\\x7e]{1,128}$',
      'x-error-code': 'invalid_idempotency_key',
      description: "the submission's Idempotency-Key, as 1 to 128 printable ASCII characters",
    }),
  },
  closed,
);

export const taskParams = Type.Object({
  id: Type.String({
    pattern: UUID,
    'x-error-code': 'invalid_task_id',
    description: 'the task_id (a UUID) returned by the submission',
  }),
});

export const waitQuery = Type.Object(
  {
    wait: Type.Optional(
      Type.String({
        pattern: '^\\d{1,9}(ms|s|m|h)$',
        description: 'maximum time to wait for the task to finish, as a duration such as 20s; capped at 30s',
        examples: ['20s'],
      }),
    ),
  },
  closed,
);

export const submitQuery = Type.Object(
  {
    wait: Type.Optional(
      Type.String({
        pattern: '^\\d{1,9}(ms|s|m|h)$',
        description: 'maximum time to wait for the task to finish, such as 20s; capped at 30s; needs the read scope',
        examples: ['20s'],
      }),
    ),
  },
  closed,
);

export const resultsQuery = Type.Object(
  {
    after: Type.Optional(
      Type.String({
        pattern: '^(-1|[0-9]{1,6})$',
        description: 'the next_after value of the previous page; omit for the first page',
        examples: ['99'],
      }),
    ),
    limit: pageLimit('results', 100, 1_000),
    wait: Type.Optional(
      Type.String({
        pattern: '^\\d{1,9}(ms|s|m|h)$',
        description: 'maximum time to wait for the next result, as a duration such as 20s; capped at 30s',
        examples: ['20s'],
      }),
    ),
  },
  closed,
);

/** The filters that the lists of tasks and of submissions share. */
export const listFilters = {
  created_after: timeFilter('the earliest submission time, as a UTC date or a time such as 2026-03-01T14:00Z'),
  created_before: timeFilter('the end of that time range, which is not part of it'),
  circuit_id: Type.Optional(
    Type.String({ pattern: '^[A-Za-z0-9._-]{1,64}$', description: 'filter by circuit ID, such as merkle-8' }),
  ),
  circuit_version: Type.Optional(
    Type.String({ pattern: VERSION_PREFIX, description: 'filter by circuit version, or at least its first 4 digits' }),
  ),
  tree_id: Type.Optional(
    Type.String({
      pattern: NAME,
      description: 'filter by the ID or name of a stored tree; a deleted tree needs its ID',
    }),
  ),
  metadata: metadata(
    'filter by metadata: metadata.KEY=VALUE in the URL; with several keys, an entry must match all of them',
  ),
};

export const listQuery = Type.Object(
  {
    limit: pageLimit('tasks', 20, 1_000),
    cursor: pageCursor(),
    order: Type.Optional(
      Type.Enum(['newest', 'oldest'], { description: 'which tasks come first: newest (default) or oldest' }),
    ),
    include: Type.Optional(
      Type.Enum(['result'], { description: "result adds each task's proof, public signals, timings and cost" }),
    ),
    status: Type.Optional(
      Type.Enum([...TASK_STATUSES], {
        title: 'TaskStatus',
        description: `filter by status, one of ${TASK_STATUSES.join(', ')}`,
      }),
    ),
    batch_id: Type.Optional(
      Type.String({
        pattern: UUID,
        description: 'the task_id of a batch; lists only its items, always in request order',
      }),
    ),
    include_replaced: Type.Optional(
      Type.Enum(['true', 'false'], {
        'x-sdk-type': 'boolean',
        description: 'with batch_id, true also lists the failed and cancelled items that were resubmitted',
      }),
    ),
    ...listFilters,
  },
  { title: 'TasksQuery', ...closed },
);

export const status = Type.Enum([...TASK_STATUSES], {
  title: 'TaskStatus',
  description: 'task status; completed, failed and cancelled are final',
});

const usedTree = Type.Object(
  {
    tree_id: Type.String({ format: 'uuid' }),
    name: Type.Optional(Type.String({ description: 'name of the tree, if it has one' })),
    version: Type.Integer({ minimum: 0 }),
    root: Type.Optional(Type.String({ pattern: DECIMAL, description: 'root of that version, in decimal' })),
  },
  {
    title: 'UsedTree',
    description:
      'a version of a stored tree from which paths were read; only the response to a submission has name and root, ' +
      'and a repeated submission lacks them once the version is no longer retained',
  },
);
export type UsedTree = Static<typeof usedTree>;

const treeFields = {
  tree_id: Type.Optional(Type.String({ format: 'uuid', description: 'ID of the stored tree, if the task uses one' })),
  version: Type.Optional(
    Type.Integer({
      minimum: 0,
      description: 'version of the stored tree, fixed at submission; for a transition chain and its links, to_version',
    }),
  ),
  trees: Type.Optional(
    Type.Array(usedTree, { description: 'for a request with paths, each tree version that it uses' }),
  ),
};

const taskId = Type.String({ format: 'uuid' });
const resubmittedFrom = Type.Optional(
  Type.String({
    format: 'uuid',
    description: 'ID of the failed or cancelled task from which this task was resubmitted',
  }),
);

export const controlResponse = successResponse(
  'The task that a cancellation, a change or a resubmission affects.',
  { task_id: taskId, status, message: Type.String(), resubmitted_from: resubmittedFrom },
  { title: 'ControlResponse' },
);

export const deleteResponse = successResponse('The task or batch was deleted.', { task_id: taskId });

/**
 * Builds the schema of the 409 response for an operation that the task's status does not allow. `others` lists the
 * route's other 409 error codes, whose responses have no `status` field.
 */
export const statusConflictResponse = (code: ErrorCode, others: readonly ErrorCode[] = []) =>
  Type.Object(
    {
      success: Type.Literal(false),
      error: Type.String(),
      remedy: errorRemedy,
      code: Type.Enum([code, ...others]),
      status: others.length > 0 ? Type.Optional(status) : status,
      request_id: requestId,
    },
    {
      description: [
        `${code}: ${explainCode(code)} The status field gives the current status of the task.`,
        ...others.map((other) => `${other}: ${explainCode(other)}`),
      ].join(' '),
    },
  );

const failureFields = {
  error: Type.Optional(Type.String({ description: 'human-readable failure reason' })),
  code: Type.Optional(Type.String({ description: 'error code of the failure' })),
  fault: Type.Optional(
    Type.Enum(FAULTS, {
      title: 'Fault',
      description:
        'the party or component to which a failure is attributed; unknown if it can be the witness or the prover',
    }),
  ),
};

const progressFields = {
  attempt: Type.Integer({ minimum: 0, description: 'number of proving attempts so far' }),
  worker_id: Type.Optional(Type.String()),
  priority: Type.Integer({ minimum: 0, maximum: 9 }),
  created_at: time('submission time'),
  expires_at: Type.Optional(time('the deadline, if there is one')),
  pool: Type.Optional(Type.String({ description: 'the pool whose workers alone receive it, if there is one' })),
  started_at: Type.Optional(time('approximate time at which the latest proving attempt started')),
  completed_at: Type.Optional(time('time at which the task reached a final status')),
  resubmitted_as: Type.Optional(
    Type.Array(Type.String({ format: 'uuid' }), {
      description:
        'in a failed or cancelled task, the IDs of the tasks that its owner or an operator resubmitted from it, oldest first',
    }),
  ),
};

const milliseconds = (description: string) => Type.Integer({ minimum: 0, description });

/** Fields for the time and cost of a task, and for the request that submitted it. */
const accountFields = {
  timings_ms: Type.Optional(
    Type.Object(
      {
        queue: milliseconds('waiting for a worker or in its queue, and earlier attempts'),
        download: milliseconds("waiting for the worker to download the circuit's files"),
        load: milliseconds('waiting for the worker to load the proving key'),
        witness: milliseconds('generating the witness'),
        proof: milliseconds('computing the proof'),
        verification: milliseconds('verifying the proof on the worker and on the leader'),
        other: milliseconds('delivering the task and its result, and all the time of a worker that reports no stages'),
        total: milliseconds('the sum of the others, from submission to completion'),
      },
      {
        title: 'TaskTimings',
        description:
          'the stages of a completed task, in milliseconds; tasks that a worker reported together have their mean',
      },
    ),
  ),
  proving_seconds: Type.Optional(
    Type.Number({ minimum: 0, description: "what a finished task or batch has added to its owner's usage" }),
  ),
  submission_request_id: Type.String({ description: 'X-Request-ID of the submission' }),
  trace_id: Type.Optional(Type.String({ description: "trace ID in the submission's W3C traceparent header" })),
};

const itemFields = {
  batch_id: Type.Optional(
    Type.String({ format: 'uuid', description: 'ID of the batch that contains this task (batch items only)' }),
  ),
  position: Type.Optional(
    Type.Integer({
      minimum: 0,
      description: 'zero-based position of this task in the batch request (batch items only)',
    }),
  ),
};

/** Fields present only on a completed task. */
const proofFields = {
  proof: Type.Optional(
    Type.Object(
      { pi_a: g1, pi_b: g2, pi_c: g1, protocol: Type.Literal('groth16'), curve: Type.Literal('bn128') },
      { 'x-sdk-type': 'Groth16Proof', description: 'the proof, in snarkjs proof.json format' },
    ),
  ),
  public_signals: Type.Optional(
    Type.Array(decimal, { description: 'the public signals, in snarkjs public.json format' }),
  ),
  named_public_signals: Type.Optional(
    Type.Unsafe<Record<string, string>>({
      type: 'object',
      additionalProperties: decimal,
      'x-sdk-type': 'Readonly<Record<string, string>>',
      description:
        "the same values by name, such as root or out[1]; public[N] if the circuit's name for one is unknown",
    }),
  ),
};

/** Fields present only on a link of a transition chain. */
const linkFields = {
  link: Type.Optional(
    Type.Unsafe<TransitionLink>(
      Type.Object(
        {
          type: Type.Enum(['append', 'update']),
          circuit_id: Type.String(),
          sequence: Type.Integer({ description: 'number of leaves appended and updates applied before this link' }),
          old_root: decimal,
          new_root: decimal,
          start: Type.Optional(Type.Integer({ description: 'index of the first appended leaf' })),
          leaves: Type.Optional(Type.Array(decimal, { description: 'the appended leaves' })),
          updates: Type.Optional(Type.Array(Type.Object({ leaf_index: Type.Integer(), leaf: decimal }))),
        },
        {
          title: 'TransitionLink',
          description: 'the change that a link of a transition chain proves, as verifyTransition accepts it',
          ...variants({
            AppendLink: {
              description: 'a link that appends leaves',
              when: { type: ['append'] },
              has: ['start', 'leaves'],
            },
            UpdateLink: { description: 'a link that updates leaves', when: { type: ['update'] }, has: ['updates'] },
          }),
        },
      ),
    ),
  ),
  calldata: Type.Optional(
    Type.String({
      'x-sdk-type': 'HexString',
      description: 'transaction data that applies a completed link to the TransitionTree contract, in 0x hexadecimal',
    }),
  ),
};

/** Fields that describe what a task proves. */
const statementFields = {
  circuit_type: Type.String(),
  circuit_id: Type.String({ description: 'for a transition chain, the circuit of the first link' }),
  circuit_version: Type.String({
    description: "SHA-256 of the circuit's manifest, which identifies the circuit and its keys",
  }),
  merkle_root: Type.Optional(
    Type.String({ pattern: DECIMAL, description: 'Merkle root, in decimal (Merkle tasks only)' }),
  ),
  external_hash: Type.Optional(
    Type.String({ pattern: DECIMAL, description: 'external hash, in decimal; for a batch, see the results' }),
  ),
  leaf_index: Type.Optional(
    Type.Integer({
      minimum: 0,
      description:
        'index of the leaf; absent without the leaves scope, for a batch, and after server.task_input_retention',
    }),
  ),
  ...treeFields,
};

const completed = { when: { status: ['completed'] }, has: ['proof', 'public_signals', 'named_public_signals'] };
const failed = { when: { status: ['failed'] }, has: ['error', 'code'] };
const cancelled = { when: { status: ['cancelled'] }, mayHave: ['error', 'code'] };

export const taskResponse = successResponse(
  'The current state of the task or batch.',
  {
    task_id: taskId,
    status,
    ...proofFields,
    ...linkFields,
    ...statementFields,
    from_version: Type.Optional(Type.Integer({ description: 'tree version at which a transition chain starts' })),
    trusted_setup: Type.Optional(trustedSetup),
    ptau_file: ptauFile,
    verification_key_id: Type.Optional(Type.String({ description: 'SHA-256 of the verification key for this proof' })),
    verification_key_url: Type.Optional(Type.String({ description: 'path of that key, valid after a key rotation' })),
    ...failureFields,
    waiting_reason: Type.Optional(
      Type.String({
        description: 'human-readable reason why the task has not started, or why the batch is not advancing',
      }),
    ),
    ...progressFields,
    ...accountFields,
    cancel_requested_at: Type.Optional(time('time at which the owner or an operator requested cancellation')),
    resubmitted_from: resubmittedFrom,
    metadata: submittedMetadata,
    ...itemFields,
    size: Type.Optional(Type.Integer({ minimum: 1, description: 'number of items (batches only)' })),
    counts: Type.Optional(
      Type.Object(Object.fromEntries(TASK_STATUSES.map((name) => [name, Type.Integer({ minimum: 0 })])), {
        description: 'number of items in each status (batches only)',
      }),
    ),
    proofs_per_second: Type.Optional(
      Type.Number({ description: 'recent rate of an unfinished batch or chain; present only while it is advancing' }),
    ),
    estimated_completion_at: Type.Optional(time('time at which the batch or chain ends if it keeps proofs_per_second')),
  },
  {
    title: 'TaskOrBatch',
    ...variants({
      CompletedTask: { description: 'a task whose proof the network has verified', ...completed },
      FailedTask: { description: 'a task that the network could not prove', ...failed },
      CancelledTask: { description: 'a task that was cancelled before it had a proof', ...cancelled },
      UnfinishedTask: {
        description: 'a task that is waiting or running',
        when: { status: ['pending', 'assigned', 'in_progress'] },
        mayHave: ['error', 'code'],
      },
      Batch: {
        description: 'a batch or a transition chain, whose proofs are in its results',
        has: ['size', 'counts'],
        mayHave: ['error', 'code', 'proofs_per_second', 'estimated_completion_at'],
      },
    }),
  },
);

/**
 * The fields of a task as optional ones, without their descriptions. A union with the task's schema would make every
 * generated client choose a variant before it could read a submission's task_id.
 */
const outcomeFields: Record<never, never> = Object.fromEntries(
  Object.entries(taskResponse.properties)
    .filter(([name]) => name !== 'success' && name !== 'request_id')
    .map(([name, field]) => [name, Type.Optional({ ...field, description: undefined })]),
);

export const submitResponse = successResponse(
  'A new task was created. If it has finished within wait, the response also has the fields of GET /api/v1/tasks/{id}.',
  { ...outcomeFields, task_id: taskId, status, message: Type.String(), ...treeFields },
  { title: 'SubmitResponse' },
);

const batchResult = Type.Object(
  {
    position: Type.Integer({ minimum: 0, description: 'zero-based position of this item in the batch request' }),
    ...statementFields,
    task_id: Type.String({ format: 'uuid', description: 'ID of the individual task for this item' }),
    status,
    ...proofFields,
    ...linkFields,
    ...failureFields,
  },
  {
    title: 'BatchResult',
    description: 'the outcome of one finished item of a batch',
    ...variants({
      CompletedResult: { description: 'an item whose proof the network has verified', ...completed },
      FailedResult: { description: 'an item that the network could not prove', ...failed },
      CancelledResult: { description: 'an item that was cancelled before it had a proof', ...cancelled },
    }),
  },
);

export type BatchResultJson = Static<typeof batchResult>;

export const resultsResponse = successResponse(
  'A page of results, possibly empty.',
  {
    task_id: taskId,
    size: Type.Integer({ minimum: 1, description: 'total number of items in the batch' }),
    results: Type.Array(batchResult),
    next_after: Type.Optional(
      Type.Integer({ description: 'value of the "after" query parameter for the next page; absent on the last page' }),
    ),
  },
  { title: 'ResultsPage' },
);

export const taskSummary = Type.Object(
  {
    task_id: taskId,
    status,
    ...statementFields,
    ...itemFields,
    metadata: submittedMetadata,
    ...failureFields,
    ...progressFields,
  },
  { title: 'TaskSummary', description: 'an entry of a task list, which omits the proof' },
);

const listedTask = Type.Object(
  {
    ...taskSummary.properties,
    ...proofFields,
    ...linkFields,
    ...accountFields,
    submission_request_id: Type.Optional(accountFields.submission_request_id),
  },
  { title: 'ListedTask', description: 'a TaskSummary, which has the other fields only with include=result' },
);

export const tasksResponse = successResponse(
  'A page of tasks.',
  {
    tasks: Type.Array(listedTask),
    next_cursor: Type.Optional(
      Type.String({
        description:
          'cursor for the next page; with filters or results, this page may not be full, and the next may be empty',
      }),
    ),
    complete_from: Type.Optional(
      time(
        'present if your tasks of the time range include deleted ones, whatever the other filters: the submission time ' +
          'from which none is missing; with order=oldest, it ignores the time before the cursor, so check every page',
      ),
    ),
  },
  { title: 'TaskPage' },
);

export type TaskResponse = Static<typeof taskResponse>;

export const calldataResponse = successResponse(
  'The proof and its public signals in the order that the verifier contract expects.',
  {
    task_id: taskId,
    circuit_id: Type.String(),
    circuit_version: Type.String({ description: 'the version whose verifier accepts the proof' }),
    arguments: Type.Array(Type.Unknown(), {
      'x-sdk-type': 'CalldataJson',
      description: 'the arguments of verifyProof, [a, b, c, publicSignals], as nested arrays of 0x strings',
    }),
    calldata: Type.String({ description: 'the same arguments as snarkjs zkey export soliditycalldata prints them' }),
  },
  { title: 'TaskCalldata' },
);
