/** Stores a submission of any task kind, applying idempotency keys, deduplication and the owner's quotas. */
import { createHash } from 'node:crypto';
import type { FastifyRequest } from 'fastify';
import type { UsedTree } from '../../api/tasks.ts';
import { ELEMENT_BYTES, invariant, isTerminal, sha256, ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import {
  type BatchRow,
  type BatchStore,
  type Deadline,
  type Metadata,
  type NewBatch,
  type NewBatchItem,
  type Submission,
  type SubmittedTask,
  submissionBytes,
  type TaskStore,
  type TreeReference,
} from '../../store/index.ts';
import type { TaskContent, TaskPayload } from '../../tasks/index.ts';
import type { RequestAdmission } from '../admission.ts';
import { choosePool, type PoolChoices } from './pools.ts';

/** A request that has passed every check that does not depend on stored data. */
export interface TaskRequest {
  /**
   * Values that replace fields of the body in `requestHash`, where two notations mean the same and the schema does not
   * show it. They must not depend on stored data, so that a retry always has the same hash.
   */
  readonly parsedFields?: object;
  /**
   * Reads the stored data that the request refers to, such as a circuit and a tree. This is a separate step, because a
   * retry must find its original task by its hash even if that data is gone.
   */
  resolve(): Promise<ResolvedRequest>;
  /** For a request with paths, describes the trees of the accepted task, which an earlier request may have created. */
  describeTrees?(trees: readonly TreeReference[]): Promise<UsedTree[]>;
}

/** The parts of an HTTP request that the parsers of submissions use. */
export type Submitter = Pick<
  FastifyRequest,
  'owner' | 'admission' | 'socket' | 'requireScope' | 'itemChecks' | 'keyId' | 'mayReadLeaves'
>;

export interface ResolvedRequest extends Pick<Submission, 'group' | 'trees'> {
  readonly circuit: PinnedCircuit;
  readonly content: SingleContent | BatchContent | ChainOutline;
  /** If set, the request is a duplicate only of those that the API key with this ID has sent. */
  readonly onlyKeyId?: string | undefined;
}

interface SingleContent {
  readonly kind: 'task';
  readonly task: TaskContent<TaskPayload>;
}

interface BatchContent extends Pick<NewBatch, 'items' | 'order'> {
  readonly kind: 'batch';
}

/** A transition chain whose links are not yet computed. Planning is expensive, so it follows the quota check. */
export interface ChainOutline {
  readonly kind: 'chain';
  readonly fromVersion: number;
  /** The circuit and its version for each link. */
  readonly circuitIds: readonly string[];
  readonly circuitDigests: readonly string[];
  plan(): Promise<NewBatchItem[]>;
}

export type SubmitOptions = Pick<
  Submission,
  | 'owner'
  | 'requestId'
  | 'traceparent'
  | 'idempotencyKey'
  | 'requestHash'
  | 'keyId'
  | 'priority'
  | 'fresh'
  | 'metadata'
  | 'pool'
> & { readonly deadline?: Deadline | undefined };

export interface SubmissionDependencies {
  readonly tasks: TaskStore;
  readonly batches: BatchStore;
  readonly poolChoices: PoolChoices;
}

interface Accepted {
  readonly row: SubmittedTask | BatchRow;
  readonly created: boolean;
}

/** Returns the content of a request for the given proofs. A list is a batch even if its length is 1. */
export function contentOf(
  items: NewBatchItem[],
  isBatch: boolean,
  order?: readonly number[],
): SingleContent | BatchContent {
  const [task] = items;
  invariant(task !== undefined, 'a request must have at least one proof');
  return isBatch ? { kind: 'batch', items, order } : { kind: 'task', task };
}

/**
 * Creates the requested task or batch. For a retried or duplicate request, returns the existing one, which gets the
 * request's priority if that is higher.
 */
export async function submit(
  request: TaskRequest,
  options: SubmitOptions,
  deps: SubmissionDependencies,
  admission: RequestAdmission,
): Promise<Accepted> {
  const { owner, requestId, keyId, priority } = options;
  const { row, created } = await store(request, options, deps, admission);
  const mayRaise = !created && priority > 0 && !isTerminal(row.status);
  if (mayRaise)
    await deps.tasks.changeTerms({ id: row.id, owner, by: owner, requestId, keyId, priority, onlyRaises: true });
  return { row, created };
}

async function store(
  request: TaskRequest,
  { deadline, ...options }: SubmitOptions,
  deps: SubmissionDependencies,
  admission: RequestAdmission,
): Promise<Accepted> {
  const { tasks, batches } = deps;

  /**
   * Handles an error that prevents a new task, such as a deleted tree or the limit on pending tasks. The client may have
   * missed an earlier response, so a matching task or batch is returned in place of the error.
   */
  async function existingOrThrow(
    error: unknown,
    findSame?: () => Promise<Accepted['row'] | undefined>,
  ): Promise<Accepted> {
    if (ZkraftError.from(error).code === 'database_unavailable') throw error;
    const row = (await findOriginal(options, deps)) ?? (await findSame?.());
    if (row === undefined) throw error;
    return { row, created: false };
  }

  let resolved: ResolvedRequest;
  let expiresAt: Date | undefined;
  let pool: string | undefined;
  try {
    expiresAt = deadline && (await tasks.resolveDeadline(deadline));
    resolved = await request.resolve();
    const circuitIds = resolved.content.kind === 'chain' ? resolved.content.circuitIds : [resolved.circuit.circuitId];
    pool = choosePool(await deps.poolChoices.of(options.owner), circuitIds, options.pool);
  } catch (error) {
    return await existingOrThrow(error);
  }
  const { content } = resolved;
  const submission = { ...submissionOf(resolved, options), expiresAt, pool };

  if (content.kind === 'task') {
    const newTask = { payload: content.task.payload, input: content.task.input, ...submission };
    try {
      await admission.reserveQuota(1, submissionBytes([newTask], newTask));
    } catch (error) {
      return await existingOrThrow(error, () => tasks.findSameTask(newTask));
    }
    // Tasks without an idempotency key share one statement, which would stay small if each of them held a slot.
    if (options.idempotencyKey === undefined) admission.leaveSlot();
    const { task, created } = await tasks.insert(newTask);
    if (created) admission.keepQuota();
    return { row: task, created };
  }

  let newBatch: NewBatch;
  try {
    const proofs = content.kind === 'batch' ? content.items.length : content.circuitDigests.length;
    await admission.reserveQuota(proofs, 0);
    newBatch = await planBatch(submission, content);
    await admission.reserveQuota(0, submissionBytes(newBatch.items, newBatch));
  } catch (error) {
    // The search for a duplicate does not use the items.
    return await existingOrThrow(error, () => batches.findSameBatch({ ...submission, items: [] }));
  }
  const { batch, created } = await batches.insertBatch(newBatch);
  if (created) admission.keepQuota();
  return { row: batch, created };
}

/** Returns the batch to store. Planning a chain is expensive, so reserve the quotas on proofs first. */
export async function planBatch(submission: Submission, content: BatchContent | ChainOutline): Promise<NewBatch> {
  if (content.kind === 'batch') return { ...submission, items: content.items, order: content.order };
  return { ...submission, fromVersion: content.fromVersion, items: await content.plan() };
}

/** Returns the fields that the store needs in addition to the request's content. */
export function submissionOf(resolved: ResolvedRequest, options: SubmitOptions): Submission {
  const { circuit, content: _, onlyKeyId: __, ...source } = resolved;
  const { circuitId, digest: circuitDigest } = circuit;
  const resultBytes = circuit.manifest.publicSignals.length * ELEMENT_BYTES;
  const hash = withMetadata(contentHash(resolved), options.metadata);
  return { circuitId, circuitDigest, resultBytes, contentHash: hash, ...options, ...source };
}

/** Extends the hash of a request's content with metadata whose keys are sorted. */
const withMetadata = (hash: Uint8Array, metadata: Metadata | undefined): Uint8Array =>
  metadata === undefined ? hash : sha256(JSON.stringify(['metadata', [...hash], metadata]));

/** Returns the task or batch that the request's idempotency key is bound to, if any. */
async function findOriginal(
  { owner, idempotencyKey, requestHash }: SubmitOptions,
  { tasks, batches }: SubmissionDependencies,
): Promise<SubmittedTask | BatchRow | undefined> {
  if (idempotencyKey === undefined || requestHash === undefined) return undefined;
  const id = await tasks.findByIdempotencyKey(owner, idempotencyKey, requestHash);
  if (id === undefined) return undefined;
  return (await tasks.find(owner, id)) ?? (await batches.findBatch(owner, id));
}

/**
 * Computes the hash by which submissions are deduplicated. The hash covers the stored trees and their versions, so that
 * a returned duplicate reports the trees that were requested, and so that a request with literal values cannot test
 * whether they equal the leaves in a task with paths. Priority is excluded because it does not affect the proof.
 */
export function contentHash({ circuit, trees, content, onlyKeyId }: Omit<ResolvedRequest, 'group'>): Uint8Array {
  const hash = createHash('sha256').update(JSON.stringify([circuit.digest, trees]));
  if (onlyKeyId !== undefined) hash.update(JSON.stringify(onlyKeyId));
  // Tree versions are immutable, so the range and the circuits determine the links of a chain.
  if (content.kind === 'chain')
    return hash.update(JSON.stringify([content.fromVersion, content.circuitDigests])).digest();
  const items = content.kind === 'batch' ? content.items : [content.task];
  for (const { payload, input } of items) {
    hash.update(JSON.stringify([payload, input.length])).update(input);
  }
  return hash.digest();
}
