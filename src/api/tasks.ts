/** Request and response schemas of the routes under /api/v1/tasks. submissions.ts has the bodies of submissions. */
import Type, { type Static } from 'typebox';
import { ERROR_TABLE, type ErrorCode } from '../common/index.ts';
import type { TransitionLink } from '../prover/index.ts';
import { TASK_STATUSES } from '../store/index.ts';
import { FAULTS } from '../tasks/index.ts';
import { closed, DECIMAL, decimal, g1, g2, requestId, time, trustedSetup, UUID } from './common.ts';

export const submitHeaders = Type.Object({
  'idempotency-key': Type.Optional(
    Type.String({
      pattern: '^[\\x20-\\x7e]{1,128}$',
      'x-error-code': 'invalid_idempotency_key',
      description:
        '1 to 128 printable ASCII characters; repeating a request with the same key returns the original task, and a different request with that key gets HTTP 409',
    }),
  ),
});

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

export const resultsQuery = Type.Object(
  {
    after: Type.Optional(
      Type.String({
        pattern: '^(-1|[0-9]{1,6})$',
        description: 'the next_after value of the previous page; omit for the first page',
        examples: ['99'],
      }),
    ),
    limit: Type.Optional(
      Type.String({
        pattern: '^([1-9][0-9]?|100)$',
        description: 'maximum number of results per page, 1 to 100 (default 100)',
        examples: ['50'],
      }),
    ),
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

export const listQuery = Type.Object(
  {
    limit: Type.Optional(
      Type.String({
        pattern: '^([1-9][0-9]?|100)$',
        description: 'maximum number of tasks per page, 1 to 100 (default 20)',
        examples: ['50'],
      }),
    ),
    cursor: Type.Optional(
      Type.String({
        pattern: '^[A-Za-z0-9_-]{1,128}$',
        description: 'the next_cursor value of the previous page; omit for the first page',
      }),
    ),
    status: Type.Optional(
      Type.Enum([...TASK_STATUSES], { description: `filter by status, one of ${TASK_STATUSES.join(', ')}` }),
    ),
    batch_id: Type.Optional(
      Type.String({ pattern: UUID, description: 'the task_id of a batch; lists only its items, in request order' }),
    ),
  },
  closed,
);

const status = Type.Enum([...TASK_STATUSES], { description: 'task status; completed, failed and cancelled are final' });

const treeFields = {
  tree_id: Type.Optional(Type.String({ format: 'uuid', description: 'ID of the stored tree, if the task uses one' })),
  version: Type.Optional(
    Type.Integer({
      minimum: 0,
      description: 'version of the stored tree, fixed at submission; for a transition chain and its links, to_version',
    }),
  ),
};

export const submitResponse = Type.Object({
  success: Type.Literal(true),
  task_id: Type.String({ format: 'uuid' }),
  status,
  message: Type.String(),
  ...treeFields,
  request_id: requestId,
});

export const controlResponse = Type.Object({
  success: Type.Literal(true),
  task_id: Type.String({ format: 'uuid' }),
  status,
  message: Type.String(),
  resubmitted_from: Type.Optional(
    Type.String({ format: 'uuid', description: 'ID of the original task that was resubmitted' }),
  ),
  request_id: requestId,
});

export const deleteResponse = Type.Object({
  success: Type.Literal(true),
  task_id: Type.String({ format: 'uuid' }),
  request_id: requestId,
});

/**
 * Builds the schema of the 409 response for an operation that the task's status does not allow. `others` lists the
 * route's other 409 error codes, whose responses have no `status` field.
 */
export const statusConflictResponse = (code: ErrorCode, others: readonly ErrorCode[] = []) =>
  Type.Object(
    {
      success: Type.Literal(false),
      error: Type.String(),
      code: Type.Enum([code, ...others]),
      status: others.length > 0 ? Type.Optional(status) : status,
      request_id: requestId,
    },
    {
      description: [
        `${code}: ${ERROR_TABLE[code].text} The status field gives the current status of the task.`,
        ...others.map((other) => `${other}: ${ERROR_TABLE[other].text}`),
      ].join(' '),
    },
  );

const fault = Type.Optional(Type.Enum(FAULTS, { description: 'cause of the failure of a failed task' }));

/** Fields present only on a completed task. */
const proofFields = {
  proof: Type.Optional(
    Type.Object(
      { pi_a: g1, pi_b: g2, pi_c: g1, protocol: Type.Literal('groth16'), curve: Type.Literal('bn128') },
      { description: 'the proof, in snarkjs proof.json format' },
    ),
  ),
  public_signals: Type.Optional(
    Type.Array(decimal, { description: 'the public signals, in snarkjs public.json format' }),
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
        { description: 'the change that a link of a transition chain proves, as verifyTransition accepts it' },
      ),
    ),
  ),
  calldata: Type.Optional(
    Type.String({
      description: 'transaction data that applies a completed link to the TransitionTree contract, in 0x hexadecimal',
    }),
  ),
};

/** Fields that describe what a task proves. */
const statementFields = {
  circuit_type: Type.String(),
  circuit_id: Type.String({ description: 'for a transition chain, the circuit of the first link' }),
  circuit_version: Type.String({ description: "SHA-256 of the circuit's manifest" }),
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
        'index of the leaf; absent for a batch, and once the private input is erased (server.task_input_retention)',
    }),
  ),
  ...treeFields,
};

export const taskResponse = Type.Object({
  success: Type.Literal(true),
  task_id: Type.String({ format: 'uuid' }),
  status,
  ...proofFields,
  ...linkFields,
  ...statementFields,
  from_version: Type.Optional(Type.Integer({ description: 'tree version at which a transition chain starts' })),
  trusted_setup: Type.Optional(trustedSetup),
  verification_key_id: Type.Optional(Type.String({ description: 'SHA-256 of the verification key for this proof' })),
  verification_key_url: Type.Optional(Type.String({ description: 'path of that key, valid after a key rotation' })),
  error: Type.Optional(Type.String({ description: 'human-readable failure reason' })),
  code: Type.Optional(Type.String({ description: 'error code of the failure' })),
  fault,
  waiting_reason: Type.Optional(
    Type.String({ description: 'human-readable reason why no worker can run a pending task' }),
  ),
  attempt: Type.Integer({ minimum: 0, description: 'number of proving attempts so far' }),
  worker_id: Type.Optional(Type.String()),
  created_at: time('submission time'),
  started_at: Type.Optional(time('approximate time at which the latest proving attempt started')),
  completed_at: Type.Optional(time('time at which the task reached a final status')),
  cancel_requested_at: Type.Optional(time('time at which the owner or an operator requested cancellation')),
  resubmitted_from: Type.Optional(
    Type.String({ format: 'uuid', description: 'ID of the original task that was resubmitted' }),
  ),
  batch_id: Type.Optional(
    Type.String({ format: 'uuid', description: 'ID of the batch that contains this task (batch items only)' }),
  ),
  position: Type.Optional(
    Type.Integer({
      minimum: 0,
      description: 'zero-based position of this task in the batch request (batch items only)',
    }),
  ),
  size: Type.Optional(Type.Integer({ minimum: 1, description: 'number of items (batches only)' })),
  counts: Type.Optional(
    Type.Object(Object.fromEntries(TASK_STATUSES.map((name) => [name, Type.Integer({ minimum: 0 })])), {
      description: 'number of items in each status (batches only)',
    }),
  ),
  request_id: requestId,
});

const batchResult = Type.Object({
  position: Type.Integer({
    minimum: 0,
    description: 'zero-based position of this item in the batch request',
  }),
  ...statementFields,
  task_id: Type.String({ format: 'uuid', description: 'ID of the individual task for this item' }),
  status,
  ...proofFields,
  ...linkFields,
  error: Type.Optional(Type.String({ description: 'human-readable failure reason' })),
  code: Type.Optional(Type.String({ description: 'error code of the failure' })),
  fault,
});

export type BatchResultJson = Static<typeof batchResult>;

export const resultsResponse = Type.Object({
  success: Type.Literal(true),
  task_id: Type.String({ format: 'uuid' }),
  size: Type.Integer({ minimum: 1, description: 'total number of items in the batch' }),
  results: Type.Array(batchResult),
  next_after: Type.Optional(
    Type.Integer({ description: 'value of the "after" query parameter for the next page; absent on the last page' }),
  ),
  request_id: requestId,
});

export const taskSummary = Type.Object({
  task_id: Type.String({ format: 'uuid' }),
  status,
  ...statementFields,
  batch_id: Type.Optional(
    Type.String({ format: 'uuid', description: 'ID of the batch that contains this task (batch items only)' }),
  ),
  position: taskResponse.properties.position,
  priority: Type.Integer({ minimum: 0, maximum: 9 }),
  error: Type.Optional(Type.String({ description: 'human-readable failure reason' })),
  code: Type.Optional(Type.String({ description: 'error code of the failure' })),
  fault,
  attempt: Type.Integer({ minimum: 0, description: 'number of proving attempts so far' }),
  worker_id: Type.Optional(Type.String()),
  created_at: time('submission time'),
  started_at: Type.Optional(time('approximate time at which the latest proving attempt started')),
  completed_at: Type.Optional(time('time at which the task reached a final status')),
});

export type TaskSummaryJson = Static<typeof taskSummary>;

export const tasksResponse = Type.Object({
  success: Type.Literal(true),
  tasks: Type.Array(taskSummary),
  next_cursor: Type.Optional(
    Type.String({ description: 'cursor for the next page; present if this page is full, even if no tasks remain' }),
  ),
  request_id: requestId,
});

export type TaskResponse = Static<typeof taskResponse>;

export const calldataResponse = Type.Object(
  {
    success: Type.Literal(true),
    task_id: Type.String({ format: 'uuid' }),
    circuit_id: Type.String(),
    circuit_version: Type.String({ description: 'the version whose verifier accepts the proof' }),
    arguments: Type.Array(Type.Unknown(), {
      description: 'the arguments of verifyProof, [a, b, c, publicSignals], as nested arrays of 0x strings',
    }),
    calldata: Type.String({ description: 'the same arguments as snarkjs zkey export soliditycalldata prints them' }),
    request_id: requestId,
  },
  { description: 'The proof and its public signals in the order that the verifier contract expects.' },
);
