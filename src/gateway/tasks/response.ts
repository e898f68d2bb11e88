/** Converts task and batch rows to API responses. */

import type { FastifyReply, FastifyRequest } from 'fastify';
import type { TaskResponse } from '../../api/tasks.ts';
import { errorResponse } from '../../common/http/index.ts';
import { invariant, setupStatusOf, unpackElements, ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import { builtInCircuit, decodeProofUnchecked, transitionCalldata } from '../../prover/internal.ts';
import type { BatchRow, TaskRow, TaskSummary } from '../../store/index.ts';
import { kindOf } from '../../tasks/index.ts';
import { verificationKeyUrl } from '../circuits/cache.ts';

/** Creates the error for an ID that the caller does not own. It does not reveal whether another owner does. */
export const taskNotFound = (subject = 'task', field = 'id', advice = 'check the ID and the API key'): ZkraftError =>
  new ZkraftError('task_not_found', `${subject} not found among the tasks of this API key's owner`, {
    field,
    remedy: `${advice}; an operator can find the tasks of all owners with zkraft admin tasks ls`,
  });

/** Returns the response fields that identify the tree version of a Merkle task or a transition chain. */
export function treeOf({ trees }: Pick<TaskRow, 'trees'>) {
  const tree = trees?.[0];
  return tree === undefined ? {} : { tree_id: tree.id, version: tree.version };
}

/** Returns whether a task was submitted with `paths`, or with a key of a sparse tree. */
export const hasPaths = ({ payload, trees }: Pick<TaskRow, 'payload' | 'trees'>): boolean =>
  payload.kind === 'circuit' && trees !== null;

/** The request for which a task is described. */
export type Reader = Pick<FastifyRequest, 'id' | 'mayReadLeaves'>;

/**
 * Returns the response fields that describe what a task proves. No other function puts a part of the private input into
 * a response. That part, the leaf index, shows which member made an anonymous proof, so it needs the `leaves` scope.
 */
export function statementOf(
  row: Pick<TaskRow, 'payload' | 'input' | 'trees' | 'circuit_id' | 'circuit_digest'>,
  reader: Reader,
) {
  const builtIn = row.payload.kind === 'circuit' ? builtInCircuit(row.circuit_id) : undefined;
  return {
    circuit_id: row.circuit_id,
    circuit_version: row.circuit_digest,
    ...kindOf(row.payload).describe(row.payload, reader.mayReadLeaves ? row.input : undefined),
    ...(builtIn && { circuit_type: builtIn.type, ...treeOf(row) }),
    // The roots are omitted, because the root of a small tree discloses its leaves.
    ...(hasPaths(row)
      ? { trees: (row.trees ?? []).map(({ id, version }) => ({ tree_id: id, version })) }
      : treeOf(row)),
  };
}

/** Returns the response fields that describe why a task failed. */
export const failureOf = (row: Pick<TaskRow, 'error_message' | 'error_code' | 'fault'>) => ({
  error: row.error_message ?? undefined,
  code: row.error_code ?? undefined,
  fault: row.fault,
});

/** Returns the response fields that a task and a batch have in common, besides their statement. */
const progressOf = (row: TaskSummary | BatchRow) => ({
  task_id: row.id,
  status: row.status,
  attempt: row.attempt,
  priority: row.priority,
  created_at: row.created_at.toISOString(),
  expires_at: row.expires_at?.toISOString(),
  pool: row.pool ?? undefined,
  started_at: row.started_at?.toISOString(),
  completed_at: row.completed_at?.toISOString(),
  metadata: row.metadata ?? undefined,
});

/** Returns the response fields that a task has both in a list and in its status. */
export const summaryOf = (row: TaskSummary, reader: Reader) => ({
  batch_id: row.batch_id ?? undefined,
  position: row.position ?? undefined,
  worker_id: row.worker_id ?? undefined,
  resubmitted_as: row.resubmitted_as ?? undefined,
  ...progressOf(row),
  ...statementOf(row, reader),
  ...failureOf(row),
});

/** Returns the response fields for the cost of a task or batch, and for the request that submitted it. */
export const accountOf = (row: TaskRow | BatchRow) => ({
  timings_ms: 'timings_ms' in row ? row.timings_ms : undefined,
  proving_seconds: row.proving_seconds,
  submission_request_id: row.request_id,
  trace_id: row.trace_id,
});

/** Builds a task's status response. `circuit` is the version that the task pinned. */
export function describeTask(row: TaskRow, circuit: PinnedCircuit | undefined, reader: Reader): TaskResponse {
  return {
    success: true,
    waiting_reason: row.waiting_reason,
    cancel_requested_at: row.cancel_requested_at?.toISOString(),
    resubmitted_from: row.resubmitted_from ?? undefined,
    request_id: reader.id,
    ...summaryOf(row, reader),
    ...(row.status === 'completed' && resultOf(row, circuit)),
    ...linkOf(row),
    ...keysOf(circuit),
    ...accountOf(row),
  };
}

/**
 * Builds a batch's status response, which contains no proofs. Clients read the proofs from `GET /tasks/{id}/results`.
 */
export function describeBatch(row: BatchRow, circuit: PinnedCircuit | undefined, reader: Reader): TaskResponse {
  const { failure, estimate } = row;
  const { external_hash: _firstItemOnly, ...shared } = statementOf(row, reader);
  return {
    success: true,
    error: failure && `no proof for the item at position ${failure.position}: ${failure.message}`,
    code: failure?.code,
    fault: row.fault,
    waiting_reason: row.waiting_reason,
    cancel_requested_at: row.cancel_requested_at?.toISOString(),
    size: row.size,
    counts: row.counts,
    proofs_per_second: estimate?.proofsPerSecond,
    estimated_completion_at: estimate?.completionAt.toISOString(),
    request_id: reader.id,
    ...progressOf(row),
    ...shared,
    // The links of a chain can have different keys.
    ...(row.from_version === undefined ? keysOf(circuit) : { from_version: row.from_version }),
    ...accountOf(row),
  };
}

function keysOf(
  circuit: PinnedCircuit | undefined,
): Pick<TaskResponse, 'trusted_setup' | 'ptau_file' | 'verification_key_id' | 'verification_key_url'> {
  if (circuit === undefined) return {};
  return {
    ...setupStatusOf(circuit.manifest),
    verification_key_id: circuit.manifest.files.vkey.digest,
    verification_key_url: verificationKeyUrl(circuit),
  };
}

/** Returns the published data of a link of a transition chain and, once the link is proved, its calldata. */
export function linkOf({ link, proof }: Pick<TaskRow, 'link' | 'proof'>): Pick<TaskResponse, 'link' | 'calldata'> {
  if (link === null) return {};
  return { link, ...(proof && { calldata: transitionCalldata(link, decodeProofUnchecked(proof)) }) };
}

/** Returns the proof and public signals of a completed task. `circuit`, the task's version, names the signals. */
export function resultOf(
  row: Pick<TaskRow, 'proof' | 'public_signals'>,
  circuit?: PinnedCircuit,
): Pick<TaskResponse, 'proof' | 'public_signals' | 'named_public_signals'> {
  invariant(row.proof && row.public_signals, 'a completed task must have a proof and public signals');
  const values = unpackElements(row.public_signals, 'public_signals').map(String);
  const names = circuit?.manifest.publicSignals;
  return {
    // The coordinator has verified the proof, so decode it without the elliptic curve subgroup check, which would block
    // this thread for milliseconds. The cast only drops `readonly` from the coordinate tuples.
    proof: decodeProofUnchecked(row.proof) as unknown as NonNullable<TaskResponse['proof']>,
    public_signals: values,
    named_public_signals: Object.fromEntries(values.map((value, i) => [names?.[i] ?? `public[${i}]`, value])),
  };
}

/** Sends a 409 error response that includes the task's current status. */
export function sendStatusConflict(reply: FastifyReply, error: ZkraftError, task: TaskRow | BatchRow): FastifyReply {
  const { request } = reply;
  request.errorCode = error.code;
  return reply.code(error.row.http).send({ ...errorResponse(error, request.id), status: task.status });
}
