/** New tasks and batches, as both the task store and the tree store accept them. */
import type { TransitionLink } from '../../prover/internal.ts';
import type { TaskContent, TaskPayload } from '../../tasks/index.ts';

/** The caller's own strings on a task. They are not encrypted, and the scheduler does not read them. */
export type Metadata = Readonly<Record<string, string>>;

/** The version of a stored tree from which a task's input was read. */
export interface TreeReference {
  readonly id: string;
  readonly version: number;
}

/**
 * The fields that a new task and a new batch share. The store writes `contentHash`, `requestHash` and `group` only as
 * keyed hashes that also cover the owner.
 */
export interface Submission {
  readonly owner: string;
  /** Hash of the statements to prove. Submissions of one owner with equal hashes can be duplicates; see duplicates.ts. */
  readonly contentHash: Uint8Array;
  /** Hash of the request, used to detect reuse of an idempotency key for another request. Default: `contentHash`. */
  readonly requestHash?: Uint8Array;
  readonly idempotencyKey?: string;
  readonly circuitId: string;
  /** Hex digest of the circuit's manifest. */
  readonly circuitDigest: string;
  /** Tells the task's group from the others of its owner and circuit. For a Merkle task, it is the root. */
  readonly group: string;
  /** The tree versions from which the inputs were read. A Merkle task or a transition chain has at most one. */
  readonly trees?: readonly TreeReference[] | undefined;
  /** Size of each task's public signals, which counts against the storage quota from the start. Default 0. */
  readonly resultBytes?: number;
  readonly metadata?: Metadata;
  readonly priority: number;
  /** The time at which the tasks fail if they are unfinished. */
  readonly expiresAt?: Date | undefined;
  /** The pool whose workers are the only ones that may receive the tasks. */
  readonly pool?: string | undefined;
  readonly requestId: string;
  /** The request's W3C `traceparent` header, from `traceparentOf`. */
  readonly traceparent?: string | undefined;
  /** Whether to create a new task even if an identical one exists. */
  readonly fresh: boolean;
  /** ID of the caller's API key, for the audit log. */
  readonly keyId?: string;
}

export interface NewTask extends Submission, TaskContent<TaskPayload> {}

export interface NewBatchItem extends TaskContent<TaskPayload> {
  /** The link that an item of a transition chain proves. The link names the item's circuit. */
  readonly link?: TransitionLink;
  /** Version of the link's circuit. */
  readonly circuitDigest?: string;
  /** The tree versions that this item uses. Default: those of the batch. */
  readonly trees?: readonly TreeReference[] | undefined;
}

export interface NewBatch extends Submission {
  /** 1 to `BATCH_SIZE_MAX` items, in the order in which they are returned. Duplicates are allowed. */
  readonly items: readonly NewBatchItem[];
  /** The positions of all items, in the order in which they are scheduled. Default: ascending. */
  readonly order?: readonly number[] | undefined;
  /**
   * Set for a transition chain, which leads from this version to that in `trees` and has up to `CHAIN_LINKS_MAX` items.
   */
  readonly fromVersion?: number;
}
