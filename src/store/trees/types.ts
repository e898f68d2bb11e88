/** The row types and limits of the tree store. */
import { ELEMENT_BYTES } from '../../common/index.ts';
import {
  type EntryChanges,
  type LeafUpdate,
  type PageReader,
  type SparsePath,
  type TreePath,
  type TreeShape,
  type TreeState,
  zeroValueOf,
} from '../../prover/internal.ts';
import type { NewBatch } from '../tasks/submission-types.ts';

export const TAGS_MAX = 100;

/** The state of a tree at one version. */
export interface VersionState extends TreeState {
  readonly version: number;
  /** Number of leaves appended, updated or truncated since the empty tree. A rollback restores it. */
  readonly sequence: number;
  /** Number of leaves that are not the zero value, or of entries in a sparse tree. Null until it has been counted. */
  readonly memberCount: number | null;
  /** Number of values in each of the rows whose hashes are the leaves, or null if no change has declared it. */
  readonly rowLength: number | null;
  /** The owner's position in the source of the leaves, or null if no change has set one. */
  readonly cursor: string | null;
  /** Set in an intermediate version of a sync: the last version before that sync. */
  readonly syncBase?: number;
  /** Set with `syncBase` if the tree has a later version. */
  readonly isReplaced?: boolean;
  /** Set if that sync was rolled back, which has deleted the contents of the version. */
  readonly isAbandoned?: boolean;
  /** The chain that was submitted with this version, and whether any chain that covers the version has completed. */
  readonly transition?: { readonly taskId: string; readonly isProved: boolean };
}

/** A tree at one version. */
export interface StoredTree extends VersionState {
  readonly id: string;
  readonly name: string | null;
  readonly publicLeaves: boolean;
  /** Whether each change submits a transition chain. */
  readonly provesTransitions: boolean;
  /** Digests of the circuit versions that transition proofs may use, or null for all default versions. */
  readonly circuitVersions: readonly string[] | null;
  /** Whether the tree is sparse, and its owner chose no depth. It then accepts only keys that cannot collide. */
  readonly hasDefaultDepth: boolean;
  /** The version that each tag names. */
  readonly tags: Readonly<Record<string, number>>;
  /** This version and all later ones are retained. An earlier one is retained only by a tag. */
  readonly oldestVersion: number;
  /** Bytes that the tree's retained versions count against the owner's quota. Spare versions do not count. */
  readonly storageBytes: number;
  /** Bytes of the record of departures, which count in addition. */
  readonly departureBytes: number;
  /** False until a gateway has derived the record of a tree that is older than the records. */
  readonly isRecordDerived: boolean;
  /** Whether members may have left in versions from which the record could not be derived. */
  readonly hasUnknownDepartures: boolean;
  readonly createdAt: Date;
}

/** A tree in a list. `root` and `cursor` are null if either of them or the tree's key is damaged. */
export type ListedTree = Omit<StoredTree, 'root'> & { readonly root: bigint | null };

export interface TreeVersion extends VersionState {
  readonly tags: readonly string[];
  readonly createdAt: Date;
  readonly change:
    | { readonly type: 'create' }
    | { readonly type: 'append'; readonly start: number; readonly count: number }
    // `removed` is set for an update that writes only the zero value, and counts the members that it removed.
    | { readonly type: 'update'; readonly count: number; readonly removed?: number }
    | { readonly type: 'truncate' | 'entries'; readonly count: number }
    | { readonly type: 'rollback'; readonly toVersion: number };
}

/** Selects a retained version by its number or a tag, or the newest one with a root. By default, it selects the current version. */
export interface VersionSelector {
  readonly version?: number | undefined;
  readonly root?: bigint | undefined;
  readonly tag?: string | undefined;
  /** The request field that gives the tag. Default: `tag`. */
  readonly tagField?: string;
}

interface RequestPart {
  /** The request field that selects the leaf. Errors name this field, because the index and the value are private. */
  readonly field: string;
}

/** Names a member by its leaf, or by the row of 1 to 16 values whose hash is that leaf. The zero value is no member. */
export type MemberRequest = RequestPart & ({ readonly leaf: bigint } | { readonly row: readonly bigint[] });

/** Selects a leaf by its index, or the first position of a member. */
export type PathRequest = (RequestPart & { readonly leafIndex: number }) | MemberRequest;

export const isMemberRequest = (request: PathRequest | KeyRequest): request is MemberRequest =>
  'leaf' in request || 'row' in request;

/** Selects the path of a key in a sparse tree. */
export interface KeyRequest {
  readonly key: bigint;
  readonly field: string;
}

/** The kind of path that a request selects. */
export type PathOf<Request> = Request extends KeyRequest ? SparsePath : TreePath;

export interface TreePaths<Path = TreePath> {
  readonly treeId: string;
  readonly shape: TreeShape;
  readonly version: number;
  readonly root: bigint;
  readonly paths: Path[];
}

/** One path, with the tree and the version that it belongs to. */
export type VersionedPath<Path = TreePath> = Omit<TreePaths, 'paths'> & { readonly path: Path };

/** The origin of a write, for access control, idempotency and the audit log. */
export interface TreeCaller {
  readonly owner: string;
  readonly requestId: string;
  /** The request's W3C `traceparent` header, for the chain that a change submits. */
  readonly traceparent?: string | undefined;
  readonly keyId?: string | undefined;
  readonly idempotencyKey?: string | undefined;
  /** Whether an error may name the positions of a leaf. */
  readonly mayReadLeaves?: boolean;
}

export interface TreeQuota {
  readonly ownerBytesMax: number;
  readonly ownerTreesMax: number;
}

/**
 * A version is retained while it is one of the newest `versionsKept` versions, or was current within the last
 * `versionRetentionMs`. An unfinished task also retains the version that the task uses and all later versions, and a version
 * that still needs a transition proof retains its predecessor and all later versions. A tag retains only its own version.
 */
export interface TreeRetention {
  readonly versionsKept: number;
  readonly versionRetentionMs: number;
  /** The storage quota, a share of which bounds the versions that were replaced more than a day ago. Default: no limit. */
  readonly ownerBytesMax?: number;
}

export type NewTree = Pick<
  StoredTree,
  'name' | 'shape' | 'rowLength' | 'publicLeaves' | 'provesTransitions' | 'circuitVersions'
> &
  Partial<Pick<StoredTree, 'hasDefaultDepth'>>;

/** The content of a new version. Appended leaves are 32 bytes each, big-endian. */
export type LeafChange =
  | { readonly type: 'append'; readonly leaves: Uint8Array }
  | { readonly type: 'update'; readonly updates: readonly LeafUpdate[] };

export interface ChangeOptions {
  readonly expectedVersion?: number | undefined;
  readonly expectedRoot?: bigint | undefined;
  readonly resultingRoot?: bigint | undefined;
  /** Defaults to the cursor of the previous version or, for a rollback, of the restored version. */
  readonly cursor?: string | undefined;
  /** True for each change of a sync but the last, and false for the last. In a complete tree, false has no effect. */
  readonly syncing?: boolean | undefined;
  /** The last complete version. A change that continues or ends a sync needs it, and `expectedVersion`. */
  readonly syncBase?: number | undefined;
  /** Whether a member may return that has left the tree. A rollback also needs it to change the entries of a sparse tree. */
  readonly restoreMembers?: true | undefined;
  /** Whether an append may fill an index that held another member. */
  readonly reusePositions?: true | undefined;
  /** Whether the result may have a member at several positions, and at more than before. */
  readonly allowDuplicates?: true | undefined;
  /**
   * Declares that the leaves are hashes of rows of this length. `field` is the part of the request that shows it. Only a
   * sync that replaces members may replace the length that a tree already has.
   */
  readonly rows?: { readonly length: number; readonly field: string } | undefined;
}

/** With `protectValues`, a key also needs `restoreMembers` to get back a value that it has lost. */
export type EntryChange = EntryChanges & { readonly type: 'entries'; readonly protectValues?: true | undefined };

/** What a change writes: entries, or packed leaves. `indexOf` gives the index at which a leaf is appended, if it is. */
export type Additions =
  | Pick<EntryChange, 'set' | 'protectValues'>
  | { readonly leaves: Uint8Array; readonly indexOf: (position: number) => number | undefined };

/** What needs `restoreMembers`, and what needs `reusePositions`. */
export interface Affected {
  readonly returning_members: number;
  readonly reused_positions: number;
}

export interface Deletion {
  readonly expectedVersion?: number | undefined;
  /** Whether the tree may have tags. */
  readonly deleteTagged?: boolean | undefined;
}

/** A change that drops the last `count` leaves. */
export type Truncation = { readonly type: 'truncate'; readonly count: number };

/** An update that removes members from all their positions, which the store finds while the tree is locked. */
export type Removal = { readonly type: 'update'; readonly remove: readonly MemberRequest[] };

/** A change that restores a retained version. */
export type Rollback = { readonly type: 'rollback' } & ({ readonly toVersion: number } | { readonly tag: string });

/** A change whose positions are known. */
export type ResolvedChange = ChangeOptions &
  (LeafChange | Truncation | EntryChange | (Rollback & { readonly toVersion: number }));

export type ChangeRequest = ResolvedChange | (ChangeOptions & (Removal | Rollback));

/**
 * Returns the number of leaves that a change appends, updates or drops, of members that it names for removal, or of keys
 * that it sets or deletes.
 */
export function changeCount(change: ChangeRequest): number {
  if ('remove' in change) return change.remove.length;
  if (change.type === 'rollback') return 0;
  if (change.type === 'truncate') return change.count;
  if (change.type === 'entries') return change.set.length + change.delete.length;
  return change.type === 'append' ? change.leaves.length / ELEMENT_BYTES : change.updates.length;
}

/** Returns whether a change is a rollback, or removes leaves or entries and adds none. */
export function onlyRemoves(change: ResolvedChange, shape: TreeShape): boolean {
  if (change.type === 'rollback' || change.type === 'truncate') return true;
  if (change.type === 'append' || changeCount(change) === 0) return false;
  if (change.type === 'entries') return change.set.length === 0;
  return change.updates.every(({ leaf }) => leaf === zeroValueOf(shape));
}

/** The data from which a transition chain is planned: a tree at the first version, its pages and the later changes. */
export interface TreeHistory {
  readonly tree: StoredTree;
  readonly read: PageReader;
  readonly changes: readonly LeafChange[];
}

/**
 * A function that plans and admits the chain of one change. If it rejects, the store rejects the change. Only the chain
 * of a removal may exceed the quotas on proofs, and the store then charges it to the reserve. The function runs in the
 * change's transaction, so it may use the database only through `history.read`.
 */
export type ChainPlanner = (
  history: TreeHistory,
  isRemoval: boolean,
) => Promise<{ readonly chain: NewBatch; readonly exceedsQuota: boolean }>;

export interface TreeWrite {
  readonly tree: StoredTree;
  /**
   * False if the idempotency key matched an earlier request. `tree` is then the version that the earlier request
   * created.
   */
  readonly created: boolean;
  /** For a `Removal`, the positions that it emptied, in ascending order. */
  readonly removedIndices?: readonly number[] | undefined;
}
