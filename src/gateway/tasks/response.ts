/** Converts task and batch rows to API responses. */

import type { FastifyRequest } from 'fastify';
import type { TaskResponse } from '../../api/tasks.ts';
import { invariant, setupStatusOf, unpackElements, ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import { builtInCircuit, decodeProofUnchecked, transitionCalldata } from '../../prover/internal.ts';
import type { BatchRow, ItemResult, TaskRow, TaskSummary } from '../../store/index.ts';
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
  payload.kind === 'circuit' && trees !== undefined;

/** The request for which a task is described. */
export type Reader = Pick<FastifyRequest, 'id' | 'mayReadLeaves'>;

/**
 * Returns the response fields that describe what a task proves. No other function puts a part of the private input into
 * a response. That part, the leaf index, shows which member made an anonymous proof, so it needs the `leaves` scope.
 */
export function statementOf(
  row: Pick<TaskRow, 'payload' | 'input' | 'trees' | 'circuitId' | 'circuitDigest'>,
  reader: Reader,
) {
  const builtIn = row.payload.kind === 'circuit' ? builtInCircuit(row.circuitId) : undefined;
  return {
    circuit_id: row.circuitId,
    circuit_version: row.circuitDigest,
    ...kindOf(row.payload).describe(row.payload, reader.mayReadLeaves ? row.input : undefined),
    ...(builtIn && { circuit_type: builtIn.type, ...treeOf(row) }),
    // The roots are omitted, because the root of a small tree discloses its leaves.
    ...(hasPaths(row)
      ? { trees: (row.trees ?? []).map(({ id, version }) => ({ tree_id: id, version })) }
      : treeOf(row)),
  };
}

/** Returns the response fields that describe why a task failed. */
export const failureOf = (row: Pick<TaskRow, 'errorMessage' | 'errorCode' | 'fault'>) => ({
  ...(row.errorMessage === undefined ? {} : { error: row.errorMessage }),
  ...(row.errorCode === undefined ? {} : { code: row.errorCode }),
  ...(row.fault === undefined ? {} : { fault: row.fault }),
});

/** Returns the response fields for a task's attempt, worker, times and successors. */
export const progressOf = (row: TaskSummary) => ({
  attempt: row.attempt,
  ...(row.workerId === undefined ? {} : { worker_id: row.workerId }),
  created_at: row.createdAt.toISOString(),
  ...(row.startedAt === undefined ? {} : { started_at: row.startedAt.toISOString() }),
  ...(row.completedAt === undefined ? {} : { completed_at: row.completedAt.toISOString() }),
  ...(row.resubmittedAs && { resubmitted_as: [...row.resubmittedAs] }),
});

/** Returns the response fields for the time and cost of a task or batch, and for the request that submitted it. */
export const accountOf = (row: Pick<TaskRow, 'timingsMs' | 'provingMs' | 'requestId' | 'traceId'>) => ({
  ...(row.timingsMs && { timings_ms: row.timingsMs }),
  ...(row.provingMs !== undefined && { proving_seconds: row.provingMs / 1_000 }),
  submission_request_id: row.requestId,
  ...(row.traceId !== undefined && { trace_id: row.traceId }),
});

/** Builds a task's status response. `circuit` is the version that the task pinned. */
export function describeTask(row: TaskRow, circuit: PinnedCircuit | undefined, reader: Reader): TaskResponse {
  return {
    success: true,
    task_id: row.id,
    status: row.status,
    ...(row.status === 'completed' ? resultOf(row, circuit) : {}),
    ...statementOf(row, reader),
    ...linkOf(row),
    ...keysOf(circuit),
    ...failureOf(row),
    ...(row.waitingReason === undefined ? {} : { waiting_reason: row.waitingReason }),
    ...progressOf(row),
    ...accountOf(row),
    ...(row.cancelRequestedAt === undefined ? {} : { cancel_requested_at: row.cancelRequestedAt.toISOString() }),
    ...(row.resubmittedFrom === undefined ? {} : { resubmitted_from: row.resubmittedFrom }),
    ...(row.metadata && { metadata: row.metadata }),
    ...(row.batchItem === undefined ? {} : { batch_id: row.batchItem.batchId, position: row.batchItem.position }),
    request_id: reader.id,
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
    task_id: row.id,
    status: row.status,
    ...shared,
    // The links of a chain can have different keys.
    ...(row.fromVersion === undefined ? keysOf(circuit) : { from_version: row.fromVersion }),
    ...(failure === undefined
      ? {}
      : {
          error: `no proof for the item at position ${failure.position}: ${failure.message}`,
          code: failure.code,
        }),
    ...(row.fault === undefined ? {} : { fault: row.fault }),
    ...(row.waitingReason === undefined ? {} : { waiting_reason: row.waitingReason }),
    attempt: row.attempt,
    created_at: row.createdAt.toISOString(),
    ...(row.startedAt === undefined ? {} : { started_at: row.startedAt.toISOString() }),
    ...(row.completedAt === undefined ? {} : { completed_at: row.completedAt.toISOString() }),
    ...(row.cancelRequestedAt === undefined ? {} : { cancel_requested_at: row.cancelRequestedAt.toISOString() }),
    ...(row.metadata && { metadata: row.metadata }),
    ...accountOf(row),
    size: row.size,
    counts: { ...row.counts },
    ...(estimate && {
      proofs_per_second: estimate.proofsPerSecond,
      estimated_completion_at: estimate.completionAt.toISOString(),
    }),
    request_id: reader.id,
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
export function linkOf({ link, proof }: ItemResult): Pick<TaskResponse, 'link' | 'calldata'> {
  if (link === undefined) return {};
  return { link, ...(proof && { calldata: transitionCalldata(link, decodeProofUnchecked(proof)) }) };
}

/** Returns the proof and public signals of a completed task. `circuit`, the task's version, names the signals. */
export function resultOf(
  row: ItemResult,
  circuit?: PinnedCircuit,
): Pick<TaskResponse, 'proof' | 'public_signals' | 'named_public_signals'> {
  invariant(row.proof && row.publicSignals, 'a completed task must have a proof and public signals');
  const values = unpackElements(row.publicSignals, 'public_signals').map(String);
  const names = circuit?.manifest.publicSignals;
  return {
    // The coordinator has verified the proof, so decode it without the elliptic curve subgroup check, which would block
    // this thread for milliseconds. The cast only drops `readonly` from the coordinate tuples.
    proof: decodeProofUnchecked(row.proof) as unknown as NonNullable<TaskResponse['proof']>,
    public_signals: values,
    named_public_signals: Object.fromEntries(values.map((value, i) => [names?.[i] ?? `public[${i}]`, value])),
  };
}
