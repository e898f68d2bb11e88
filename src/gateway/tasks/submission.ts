/** Stores a submission of any task kind, applying idempotency keys, deduplication and the pending task limit. */
import { createHash } from 'node:crypto';
import { ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import type {
  BatchRow,
  BatchStore,
  NewBatch,
  NewBatchItem,
  NewTask,
  Submission,
  SubmittedTask,
  TaskStore,
} from '../../store/index.ts';
import type { TaskContent, TaskPayload } from '../../tasks/index.ts';
import type { Backlog } from './backlog.ts';

/** A request that has passed every check that does not depend on stored data. */
export interface TaskRequest {
  /** Hash of the request. The hash must not depend on stored data, so that a retry always has the same hash. */
  readonly hash: Uint8Array;
  /** Reads the stored data that the request refers to, such as a circuit and a tree. */
  resolve(): Promise<ResolvedRequest>;
}

export interface ResolvedRequest extends Pick<Submission, 'group' | 'tree'> {
  readonly circuit: Pick<PinnedCircuit, 'circuitId' | 'digest'>;
  /** One task, the items of a batch, or a transition chain. */
  readonly content: TaskContent<TaskPayload> | Pick<NewBatch, 'items'> | ChainOutline;
}

/** A transition chain whose links are not yet computed. Planning is expensive, so it follows the quota check. */
export interface ChainOutline {
  readonly fromVersion: number;
  /** The circuit version of each link. */
  readonly circuitDigests: readonly string[];
  plan(): Promise<NewBatchItem[]>;
}

export type SubmitOptions = Pick<Submission, 'owner' | 'requestId' | 'idempotencyKey' | 'keyId' | 'priority' | 'fresh'>;

export interface SubmissionDependencies {
  readonly tasks: TaskStore;
  readonly batches: BatchStore;
  readonly backlog: Backlog;
}

/** Creates the requested task or batch. For a retried or duplicate request, returns the existing task or batch. */
export async function submit(
  request: TaskRequest,
  options: SubmitOptions,
  deps: SubmissionDependencies,
): Promise<{ row: SubmittedTask | BatchRow; created: boolean }> {
  const { tasks, batches, backlog } = deps;
  let requested: NewTask | NewBatch | undefined;
  try {
    const resolved = await request.resolve();
    const { content } = resolved;
    const submission = { ...submissionOf(resolved, options), requestHash: request.hash };
    if ('plan' in content) {
      // The search for a duplicate, below, does not use the items.
      requested = { ...submission, items: [] };
      requested = await admitChain(submission, content, backlog);
    } else {
      requested = { ...submission, ...content };
      await backlog.admit(options.owner, 'items' in content ? content.items.length : 1);
    }
  } catch (error) {
    if (ZkraftError.from(error).code === 'database_unavailable') throw error;
    // The client may have missed an earlier response. If a matching task or batch exists, return it even though a new
    // task cannot be created, for example because the tree was deleted or the owner has reached the limit on pending
    // tasks.
    const row =
      (await findOriginal(request, options, deps)) ??
      (requested && (await ('items' in requested ? batches.findSameBatch(requested) : tasks.findSameTask(requested))));
    if (row === undefined) throw error;
    return { row, created: false };
  }
  if ('items' in requested) {
    const { batch, created } = await batches.insertBatch(requested);
    return { row: batch, created };
  }
  const { task, created } = await tasks.insert(requested);
  return { row: task, created };
}

/** Admits the links of a chain against the owner's quota, and then plans them. */
export async function admitChain(submission: Submission, chain: ChainOutline, backlog: Backlog): Promise<NewBatch> {
  await backlog.admit(submission.owner, chain.circuitDigests.length);
  return { ...submission, fromVersion: chain.fromVersion, items: await chain.plan() };
}

/** Returns the fields that the store needs in addition to the request's content. */
export function submissionOf(resolved: ResolvedRequest, options: SubmitOptions): Submission {
  const { circuit, content: _, ...source } = resolved;
  const { circuitId, digest: circuitDigest } = circuit;
  return { ...options, ...source, circuitId, circuitDigest, contentHash: contentHash(resolved) };
}

/** Returns the task or batch that the request's idempotency key is bound to, if any. */
async function findOriginal(
  request: TaskRequest,
  { owner, idempotencyKey }: SubmitOptions,
  { tasks, batches }: SubmissionDependencies,
): Promise<SubmittedTask | BatchRow | undefined> {
  if (idempotencyKey === undefined) return undefined;
  const id = await tasks.findByIdempotencyKey(owner, idempotencyKey, request.hash);
  return id === undefined ? undefined : ((await tasks.find(owner, id)) ?? (await batches.findBatch(owner, id)));
}

/**
 * Computes the hash by which submissions are deduplicated. The hash covers the stored tree and its version, so that a
 * returned duplicate reports the tree that was requested. Priority is excluded because it does not affect the proof.
 */
export function contentHash({ circuit, tree, content }: Omit<ResolvedRequest, 'group'>): Uint8Array {
  const hash = createHash('sha256').update(JSON.stringify([circuit.digest, tree?.id, tree?.version]));
  // Tree versions are immutable, so the range and the circuits determine the links of a chain.
  if ('plan' in content) return hash.update(JSON.stringify([content.fromVersion, content.circuitDigests])).digest();
  for (const { payload, input } of 'items' in content ? content.items : [content]) {
    hash.update(JSON.stringify([payload, input.length])).update(input);
  }
  return hash.digest();
}
