/** Versioned, encrypted Merkle trees in PostgreSQL. See docs/design/trees.md. */

import { randomUUID } from 'node:crypto';
import {
  canonicalHash,
  checkTreeKind,
  fromBytesBE,
  invariant,
  isUuid,
  packElements,
  toBytesBE,
  UPDATES_MAX,
  unpackElements,
  ZkraftError,
} from '../../common/index.ts';
import {
  appendLeaves,
  changeEntries,
  checkLeafIndex,
  depthOf,
  type EntryChanges,
  emptyTree,
  type LeafUpdate,
  lookupKeys,
  type MemoryMeter,
  readEntries,
  readLeaves,
  readPaths,
  type SparseEntry,
  type TreeChange,
  type TreeHasher,
  type TreePath,
  type TreeShape,
  truncateLeaves,
  updateLeaves,
  zeroValueOf,
} from '../../prover/internal.ts';
import { writeAudit } from '../audit.ts';
import type { Database, PoolLimits } from '../database.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { isSameRequest } from '../repeated-requests.ts';
import { param, type Run, raw, type Sql, sql } from '../sql.ts';
import { AUDIT_BYTES, lockQuota, storageQuotaExceeded, storedBytes, submissionBytes } from '../storage.ts';
import { Sweep } from '../sweep.ts';
import { insertBatchWith } from '../tasks/batches.ts';
import type { ListPosition } from '../tasks/lists.ts';
import { checkChange, checkComplete, checkResult, checkVersion } from './change-rules.ts';
import { purgeDeleted } from './cleanup.ts';
import { checkNoNewDuplicate, checkRestoresNoMember, OpenVersion } from './comparisons.ts';
import { lockTree, treeNotFound } from './lock.ts';
import { LookupIndex } from './lookup-index.ts';
import { type CountingOptions, MemberCounter, memberCountAfter, removedCount } from './member-counts.ts';
import { findMembers, type Replacements, removalUpdates, replacementsOf } from './members.ts';
import { VersionPages, versionRemoved } from './pages.ts';
import { drawReserve, reserveBytes } from './reserve.ts';
import { abandonSync, pruneVersions, VERSION_BYTES } from './retention.ts';
import { releaseTag, setTag, TAGS, taggedVersion } from './tags.ts';
import {
  type ChainPlanner,
  type ChangeRequest,
  changeCount,
  type EntryChange,
  isMemberRequest,
  type KeyRequest,
  type LeafChange,
  type ListedTree,
  type MemberRequest,
  type NewTree,
  onlyRemoves,
  type PathOf,
  type PathRequest,
  type ResolvedChange,
  type StoredTree,
  type TreeCaller,
  type TreeHistory,
  type TreePaths,
  type TreeQuota,
  type TreeRetention,
  type TreeVersion,
  type TreeWrite,
  type Truncation,
  type VersionedPath,
  type VersionSelector,
  type VersionState,
} from './types.ts';

/** Number of changes that a process should run at once. The pool has two more connections, for deletion and cleanup. */
export const TREE_WRITERS_MAX = 8;

/**
 * Limits of the connection pool for tree changes and cleanup. A change holds its transaction open while threads hash
 * the leaves.
 */
export const TREE_POOL_LIMITS = {
  maxConnections: TREE_WRITERS_MAX + 2,
  idleConnections: 0,
  // This also limits an idle transaction, and so the time for which a frozen gateway keeps a tree locked.
  statementTimeoutMs: 120_000,
  // Force index scans, because an import grows the tables faster than PostgreSQL updates their statistics.
  plannerSettings: { enable_seqscan: 'off', enable_bitmapscan: 'off' },
} satisfies Partial<PoolLimits>;

/** Maximum number of cleanup steps that `delete` runs before returning. Periodic maintenance runs the rest. */
const DELETE_STEPS_MAX = 32;
/** Making a change of this size costs little more than checking its estimate against the quota, unless it needs proofs. */
const SMALL_CHANGE_BYTES = 128;
const READ_ATTEMPTS_MAX = 3;
const ROOT_TAG_BYTES = 16;
const INDEX_BYTES = 4;
/** Memory for the nodes that a change of a sparse tree reads. Random keys in the largest tree need about 40 MiB. */
const CHANGE_READ_BYTES_MAX = 64 * 2 ** 20;

interface VersionColumns {
  version: string;
  size: number;
  root: Buffer;
  cursor: Buffer | null;
  change_type: TreeVersion['change']['type'];
  change_count: number;
  to_version: string | null;
  sequence: string;
  transition_id: string | null;
  needs_proof: boolean;
  sync_base: string | null;
  is_abandoned: boolean;
  member_count: number | null;
  row_length: number | null;
  removed_count: number | null;
  changed_at: Date;
}

const VERSION_COLUMNS = sql`version, size, root, cursor, change_type, change_count, to_version, sequence, transition_id,
  needs_proof, sync_base, is_abandoned, member_count, row_length, removed_count, created_at AS changed_at`;

interface TreeColumns {
  id: string;
  name: string | null;
  depth: number | null;
  zero_value: Buffer | null;
  public_leaves: boolean;
  prove_transitions: boolean;
  circuit_versions: string[] | null;
  newest_version: string;
  has_default_depth: boolean;
  tags: Record<string, number> | null;
  oldest_version: string;
  storage_bytes: string;
  creation_request_hash: Buffer | null;
  created_at: Date;
}

type TreeVersionColumns = TreeColumns & VersionColumns;

/**
 * Builds a query for an owner's trees at `version`, or at their current versions. The version columns are null if the
 * requested version is not retained. A current version always is.
 */
const selectTrees = (owner: string, version?: number): Sql => sql`
SELECT t.id, name, depth, zero_value, public_leaves, prove_transitions, circuit_versions, t.version AS newest_version,
  has_default_depth, ${TAGS} AS tags, oldest_version, storage_bytes, creation_request_hash, t.created_at, v.*
FROM trees t LEFT JOIN LATERAL (
  SELECT ${VERSION_COLUMNS} FROM tree_versions
  WHERE tree_id = t.id AND version = coalesce(${version}, t.version) AND pruned_at IS NULL LIMIT 1
) v ON true
WHERE owner = ${owner} AND deleted_at IS NULL`;

/**
 * Versioned Merkle trees. A `reference` is a tree's ID or name, and an undefined `version` selects the current version.
 * Methods reject with `tree_not_found` for another owner's tree, and with `tree_version_not_found` for a version that
 * is not retained. Writes reject with `tree_busy` if another write keeps the tree locked, and can then be repeated.
 */
export class TreeStore {
  readonly #database: Database;
  readonly #writer: Database;
  readonly #keyring: Keyring;
  readonly #pruning = new Sweep();
  readonly #read: Run;
  readonly #counter: MemberCounter;

  /** `writer` is a separate pool with `TREE_POOL_LIMITS`. */
  constructor(database: Database, writer: Database, keyring: Keyring) {
    this.#database = database;
    this.#writer = writer;
    this.#keyring = keyring;
    this.#read = database.runner('reading a tree');
    this.#counter = new MemberCounter(this, database, keyring);
  }

  /** Creates an empty tree. Can reject with `tree_name_taken`, `storage_quota_exceeded` or `idempotency_conflict`. */
  async create(caller: TreeCaller, settings: NewTree, quota: TreeQuota, hasher: TreeHasher): Promise<TreeWrite> {
    const { owner, idempotencyKey } = caller;
    // Stored hashes of requests do not cover this setting.
    const { hasDefaultDepth = false, ...hashed } = settings;
    const { name, shape, rowLength, publicLeaves, provesTransitions, circuitVersions } = hashed;
    if (rowLength !== null) checkTreeKind(shape, 'leaves', 'row_length');
    if (name !== null && isUuid(name)) {
      throw new ZkraftError('invalid_request', 'name must not have the form of a UUID', {
        field: 'name',
        remedy: 'choose another name',
      });
    }
    const state = { ...(await emptyTree(shape, hasher)), version: 0, sequence: 0, memberCount: 0, rowLength };
    const taskKey = await this.#keyring.tasks();
    const keyHash = idempotencyKey === undefined ? null : taskKey.mac('tree creation', owner, idempotencyKey);
    const requestHash = keyHash && taskKey.mac('tree settings', canonicalHash(hashed));
    return this.#database.transaction('creating a tree', async (run) => {
      await lockQuota(run, owner, 'storage');
      const [earlier] = await run(sql<TreeVersionColumns>`${selectTrees(owner)} AND creation_key_hash = ${keyHash}`);
      if (earlier && requestHash) {
        if (!isSameRequest(earlier.creation_request_hash, requestHash)) throw idempotencyConflict();
        const { transition: _ofCurrentVersion, syncBase: _base, ...tree } = metadataOf(earlier);
        return { tree: { ...tree, ...state, cursor: null }, created: false };
      }
      const id = randomUUID();
      const depth = shape.kind === 'lean' ? null : shape.depth;
      const zeroValue = shape.kind === 'fixed' ? toBytesBE(shape.zeroValue) : null;
      const inserted = await run(sql`
        INSERT INTO trees (id, owner, name, depth, zero_value, public_leaves, prove_transitions,
          circuit_versions, has_default_depth, creation_key_hash, creation_request_hash, storage_bytes)
        VALUES (${id}, ${owner}, ${name}, ${depth}, ${zeroValue}, ${publicLeaves}, ${provesTransitions},
          ${circuitVersions}, ${hasDefaultDepth}, ${keyHash}, ${requestHash}, ${raw(VERSION_BYTES)})
        ON CONFLICT DO NOTHING RETURNING true`);
      if (inserted.length === 0) {
        throw new ZkraftError('tree_name_taken', `you already have a tree named ${name}`, {
          field: 'name',
          remedy: 'choose another name, or delete that tree',
        });
      }
      await checkBytes(run, owner, AUDIT_BYTES, quota);
      const [count] = await run(sql<{ trees: string }>`
        SELECT count(*) AS trees FROM trees WHERE owner = ${owner} AND deleted_at IS NULL`);
      if (Number(count?.trees) > quota.ownerTreesMax) {
        throw new ZkraftError(
          'storage_quota_exceeded',
          `the limit of ${quota.ownerTreesMax} trees per owner is reached`,
          { remedy: 'delete a tree' },
        );
      }
      const key = await this.#keyring.create(id, run);
      const empty = { ...state, id, storageBytes: VERSION_BYTES };
      await insertVersion(run, key, empty, { type: 'create', count: 0, pages: [] });
      await audit(run, caller, 'tree.create', id, { name, kind: shape.kind });
      const row = (await findTree(run, owner, id)) as TreeVersionColumns;
      return { tree: treeOf(row, key), created: true };
    });
  }

  /**
   * Adds one version atomically. The caller must limit concurrent calls to `TREE_WRITERS_MAX`. Can reject with
   * `tree_version_conflict`, `tree_syncing`, `tree_root_mismatch`, `tree_full`, `invalid_leaf`, `invalid_leaf_index`, `wrong_tree_kind`, `duplicate_leaf`, `rollback_restores_members`, an error of
   * `removalUpdates` or `changeEntries`, `body_too_large`, `storage_quota_exceeded` or `idempotency_conflict`. If the tree proves its
   * transitions, it accepts no rollback, truncation or sync, `planChain` is required, and the store inserts that chain in the same transaction.
   * A rollback, or a change that only removes leaves or entries, may exceed the owner's quotas, within a reserve.
   */
  async change(
    caller: TreeCaller,
    id: string,
    request: ChangeRequest,
    quota: TreeQuota,
    hasher: TreeHasher,
    planChain?: ChainPlanner,
  ): Promise<TreeWrite> {
    const { owner, idempotencyKey } = caller;
    const taskKey = planChain && (await this.#keyring.tasks());
    const write = async (run: Run): Promise<TreeWrite> => {
      await lockTree(run, owner, id);
      const { tree, key, row } = await this.#open(run, owner, id);
      const keyHash = idempotencyKey === undefined ? null : key.mac('idempotency key', idempotencyKey);
      const requestHash = keyHash && key.mac('tree change', canonicalHash(request));
      if (requestHash !== null) {
        const [earlier] = await run(sql<VersionColumns & Record<'request_hash' | 'removed_indices', Buffer | null>>`
          SELECT ${VERSION_COLUMNS}, request_hash, removed_indices FROM tree_versions WHERE key_hash = ${keyHash}`);
        if (earlier && !isSameRequest(earlier.request_hash, requestHash)) throw idempotencyConflict();
        if (earlier) return replayOf(treeOf({ ...row, ...earlier }, key), earlier.removed_indices, key);
      }
      checkChange(tree, request);
      const pages = new VersionPages(inOrder(run), key, tree, true);
      const { change, removedIndices } = await resolveChange(pages, key, tree, request, hasher);
      const { type } = change;
      const content = contentOf(change);
      const count = changeCount(change);
      const isRemoval = onlyRemoves(change, tree.shape);
      // Check an estimate of the size against the owner's quota before hashing or writing pages. A removal that is no
      // larger than the removal reserve skips this check, because it may exceed the quota. The exact size is checked below.
      const admit = async (bytes: number): Promise<void> => {
        const mayUseReserve = isRemoval && bytes <= reserveBytes(quota.ownerBytesMax);
        if (!mayUseReserve) await checkBytes(run, owner, bytes, quota);
      };

      const open = (version: StoredTree) => new OpenVersion(run, key, version, true);
      // Nobody has seen the intermediate versions of a sync.
      const lastComplete = async () =>
        open(tree.syncBase === undefined ? tree : (await this.#open(run, owner, id, tree.syncBase)).tree);

      let state: StoredTree;
      let { storageBytes } = tree;
      if (type === 'rollback') {
        state = (await this.#open(run, owner, id, change.toVersion, 'to_version')).tree;
        checkComplete(state);
        checkResult(state, change);
        if (!change.restoreMembers) await checkRestoresNoMember(await lastComplete(), open(state));
        if (tree.syncBase !== undefined) storageBytes = await abandonSync(run, id, tree.syncBase);
        await pages.restore(change.toVersion, admit);
      } else {
        if (content.length > SMALL_CHANGE_BYTES || tree.provesTransitions) await admit(content.length);
        const changed = await applyChange(pages, key, tree, change, hasher);
        checkResult(changed.state, change);
        await pages.write(changed.pages);
        const memberCount =
          change.type === 'entries' ? changed.state.size : await memberCountAfter(tree, change, pages);
        state = { ...tree, ...changed.state, memberCount, sequence: tree.sequence + count };
        const mayAddDuplicate = type !== 'entries' && (!isRemoval || tree.syncBase !== undefined);
        if (mayAddDuplicate && !change.syncing && !change.allowDuplicates) {
          const earlier = tree.syncBase === undefined ? [] : await pages.writtenSince(tree.syncBase);
          const written = [...new Set([...earlier, ...pages.written.ids])];
          const after = open({ ...state, version: tree.version + 1 });
          await checkNoNewDuplicate(await lastComplete(), after, written, caller.mayReadLeaves === true);
        }
      }
      const version = tree.version + 1;
      const cursor = change.cursor ?? state.cursor;
      const rowLength = change.rows?.length ?? state.rowLength;
      const record = {
        type,
        count,
        toVersion: type === 'rollback' ? change.toVersion : null,
        updates: type === 'update' || type === 'entries' ? key.encrypt(updatesIdentity(id, version), content) : null,
        cursor: cursor === null ? null : key.encrypt(cursorIdentity(id, version), Buffer.from(cursor)),
        removedCount: removedCount(tree, change, state.memberCount),
        removedIndices:
          keyHash && removedIndices && key.encrypt(removedIdentity(id, version), packIndices(removedIndices)),
        pages: pages.written.ids,
        keyHash,
        requestHash,
      };
      let addedBytes = pages.written.bytes + VERSION_BYTES;
      for (const encrypted of [record.updates, record.cursor, record.removedIndices])
        addedBytes += encrypted?.length ?? 0;
      let taskId: string | undefined;
      let otherBytes = AUDIT_BYTES;
      let proofs = 0;
      if (tree.provesTransitions && (type === 'append' || type === 'update') && count > 0) {
        invariant(planChain && taskKey, 'a change to a tree that proves its transitions must have a chain planner');
        const history = { tree, read: pages.read, changes: [change] };
        const { chain, exceedsQuota } = await planChain(history, isRemoval);
        if (exceedsQuota) proofs = chain.items.length;
        taskId = await insertBatchWith(run, chain, taskKey);
        otherBytes += submissionBytes(chain.items, chain);
      }
      const detail = type === 'rollback' ? { to_version: change.toVersion } : { count };
      await audit(run, caller, `tree.${type}`, id, { version, ...detail });
      await lockQuota(run, owner, 'storage');
      // The stored bytes already include the chain and the audit row.
      const totalBytes = (await storedBytes(run, owner)) + addedBytes;
      const isOverQuota = totalBytes > quota.ownerBytesMax;
      if (isOverQuota && !isRemoval) throw storageQuotaExceeded(totalBytes, quota.ownerBytesMax);
      if (isOverQuota || proofs > 0) {
        const removalBytes = addedBytes + otherBytes;
        const removal = { storedBytes: totalBytes - removalBytes, bytes: isOverQuota ? removalBytes : 0, proofs };
        await drawReserve(run, owner, removal, quota.ownerBytesMax);
      }
      const { transition: _ofEarlierVersion, syncBase: _base, ...rest } = state;
      const sync = change.syncing && { syncBase: tree.syncBase ?? tree.version };
      const transition = taskId && { transition: { taskId, isProved: false } };
      const next = {
        ...rest,
        version,
        cursor,
        rowLength,
        storageBytes: storageBytes + addedBytes,
        ...transition,
        ...sync,
      };
      await insertVersion(run, key, next, record);
      return { tree: next, created: true, removedIndices };
    };
    return this.#writer.transaction('changing a tree', write);
  }

  /** Replaces the list of circuit versions that later chains may use. */
  setCircuitVersions(caller: TreeCaller, id: string, digests: readonly string[] | null): Promise<StoredTree> {
    const write = async (run: Run): Promise<StoredTree> => {
      await lockTree(run, caller.owner, id);
      await run(sql`UPDATE trees SET circuit_versions = ${digests} WHERE id = ${id}`);
      await audit(run, caller, 'tree.configure', id, { circuit_versions: digests });
      return (await this.#open(run, caller.owner, id)).tree;
    };
    return this.#writer.transaction('configuring a tree', write);
  }

  /** Gives a tag to a complete version, and returns that version. Can reject with `tree_syncing` or `storage_quota_exceeded`. */
  tag(caller: TreeCaller, id: string, tag: string, at: VersionSelector): Promise<StoredTree> {
    return this.#writer.transaction('tagging a tree', async (run) => {
      await lockTree(run, caller.owner, id);
      const { tree } = await this.#select(run, caller.owner, id, at);
      checkComplete(tree);
      await setTag(run, tree, tag);
      await audit(run, caller, 'tree.tag', id, { tag, version: tree.version });
      return { ...tree, tags: { ...tree.tags, [tag]: tree.version } };
    });
  }

  untag(caller: TreeCaller, id: string, tag: string): Promise<void> {
    return this.#writer.transaction('deleting a tag', async (run) => {
      await lockTree(run, caller.owner, id);
      await releaseTag(run, (await this.#open(run, caller.owner, id)).tree, tag);
      await audit(run, caller, 'tree.untag', id, { tag });
    });
  }

  /**
   * Deletes a tree and its key. `purge` removes the remaining rows of a large tree. Rejects with `tree_in_use` if the
   * tree has unfinished tasks, and with `tree_version_conflict` unless it is at `expectedVersion`.
   */
  async delete(caller: TreeCaller, id: string, expectedVersion?: number): Promise<void> {
    await this.#writer.transaction('deleting a tree', async (run) => {
      await lockTree(run, caller.owner, id);
      checkVersion(Number((await findTree(run, caller.owner, id)).newest_version), expectedVersion);
      const tasks = await run(sql`SELECT FROM task_trees WHERE tree_id = ${id} AND retained_version >= 0 LIMIT 1`);
      if (tasks.length > 0) {
        throw new ZkraftError('tree_in_use', 'the tree has unfinished tasks', {
          remedy: 'wait for the tasks or cancel them, then delete the tree',
        });
      }
      await run(sql`
        UPDATE trees SET deleted_at = now(), name = NULL, creation_key_hash = NULL, creation_request_hash = NULL
        WHERE id = ${id}`);
      await run(sql`DELETE FROM data_keys WHERE id = ${id}`);
      await audit(run, caller, 'tree.delete', id, {});
    });
    // The deletion is committed, so a failed step is not an error. Periodic maintenance repeats the step.
    for (let step = 0; step < DELETE_STEPS_MAX; step++) {
      const hasMore = await purgeDeleted(this.#writer, id).catch(() => false);
      if (!hasMore) break;
    }
  }

  /** Returns a tree's ID without decrypting anything, so that a damaged tree can still be deleted. */
  async idOf(owner: string, reference: string): Promise<string> {
    return (await findTree(this.#read, owner, reference)).id;
  }

  async get(owner: string, reference: string, at?: number | VersionSelector): Promise<StoredTree> {
    return (await this.#select(this.#read, owner, reference, typeof at === 'object' ? at : { version: at })).tree;
  }

  /** Says what became of the members at the positions that `updates` wrote when they created the version `tree`. */
  async replacements(owner: string, tree: StoredTree, updates: readonly LeafUpdate[]): Promise<Replacements> {
    const { tree: before, key } = await this.#open(this.#read, owner, tree.id, tree.version - 1);
    const { index } = new OpenVersion(this.#read, key, tree);
    return await replacementsOf(before, new VersionPages(this.#read, key, before).read, index, updates);
  }

  /** Lists trees, newest first. */
  list(owner: string, limit: number, after?: ListPosition): Promise<ListedTree[]> {
    return this.#inSnapshot(async (run) => {
      const afterTime = param(after?.created_at);
      const rows = await run(sql<TreeVersionColumns>`
        ${selectTrees(owner)} AND (${afterTime}::timestamptz IS NULL OR (t.created_at, t.id) < (${afterTime}, ${after?.id}::uuid))
        ORDER BY t.created_at DESC, t.id DESC LIMIT ${limit}`);
      const trees: ListedTree[] = [];
      for (const row of rows) {
        try {
          trees.push(treeOf(row, await this.#keyring.get(row.id, owner, run)));
        } catch (error) {
          if (ZkraftError.from(error).code !== 'data_corrupt') throw error;
          trees.push({ ...metadataOf(row), root: null, cursor: null });
        }
      }
      return trees;
    });
  }

  /** Lists retained versions below `before`, newest first. */
  async versions(owner: string, reference: string, limit: number, before = Infinity): Promise<TreeVersion[]> {
    const { tree, key, row } = await this.#open(this.#read, owner, reference);
    const end = Math.min(before, tree.version + 1);
    const rows = await this.#read(sql<VersionColumns>`
      SELECT ${VERSION_COLUMNS} FROM tree_versions
      WHERE tree_id = ${tree.id} AND pruned_at IS NULL AND version = ANY (ARRAY(
        SELECT generate_series(${end - limit}::bigint, ${end - 1})
        UNION SELECT version FROM tree_tags WHERE tree_id = ${tree.id} AND version < ${end}))
      ORDER BY version DESC LIMIT ${limit}`);
    return rows.map((version) => versionOf({ ...row, ...version }, key));
  }

  /** Returns one version, with the `updates` or `entries` of the change that created it, in request order. */
  version(
    owner: string,
    reference: string,
    version: number,
  ): Promise<TreeVersion & { updates?: LeafUpdate[]; entries?: EntryChanges }> {
    return this.#inSnapshot(async (run) => {
      const { key, row } = await this.#open(run, owner, reference, version);
      if (!['update', 'entries'].includes(row.change_type) || row.is_abandoned) return versionOf(row, key);
      const [stored] = await run(sql<{ updates: Buffer | null }>`
        SELECT updates FROM tree_versions WHERE tree_id = ${row.id} AND version = ${version}`);
      const content = key.decrypt(updatesIdentity(row.id, version), stored?.updates as Buffer);
      const change =
        row.change_type === 'update' ? { updates: unpackUpdates(content) } : { entries: unpackEntries(content) };
      return { ...versionOf(row, key), ...change };
    });
  }

  /** Returns the packed leaves in [from, to) of a version of a fixed or lean tree that `get` returned. */
  async leaves(tree: StoredTree, from: number, to: number): Promise<Uint8Array> {
    return readLeaves(tree, from, to, new VersionPages(this.#read, await this.#keyring.get(tree.id), tree).read);
  }

  /** Returns the entries at the positions [from, to), in path order, of a version of a sparse tree that `get` returned. */
  async entries(tree: StoredTree, from: number, to: number): Promise<SparseEntry[]> {
    return readEntries(tree, from, to, new VersionPages(this.#read, await this.#keyring.get(tree.id), tree).read);
  }

  /**
   * Reads the changes of leaves from a version that `get` returned up to `toVersion`. The caller must limit their size,
   * and check that none is a rollback or a truncation.
   */
  async history(tree: StoredTree, toVersion: number): Promise<TreeHistory> {
    const key = await this.#keyring.get(tree.id);
    const rows = await this.#read(sql<{ version: string; size: number; change_type: string; updates: Buffer | null }>`
      SELECT version, size, change_type, updates FROM tree_versions
      WHERE tree_id = ${tree.id} AND version > ${tree.version} AND version <= ${toVersion}
        AND pruned_at IS NULL AND NOT is_abandoned ORDER BY version`);
    if (rows.length !== toVersion - tree.version) throw versionRemoved(tree.version);
    const changes: LeafChange[] = [];
    let { size } = tree;
    for (const [i, row] of rows.entries()) {
      const version = Number(row.version);
      invariant(['append', 'update'].includes(row.change_type), 'a history must contain only appends and updates');
      if (row.change_type === 'update') {
        changes.push({
          type: 'update',
          updates: unpackUpdates(key.decrypt(updatesIdentity(tree.id, version), row.updates as Buffer)),
        });
      } else if (rows[i + 1]?.change_type !== 'append') {
        // Read consecutive appends from the last of their versions. A later update may have replaced those leaves.
        changes.push({
          type: 'append',
          leaves: await this.leaves({ ...tree, version, size: row.size }, size, row.size),
        });
        size = row.size;
      }
    }
    return { tree, read: new VersionPages(this.#read, key, tree).read, changes: changes.filter(changeCount) };
  }

  /**
   * Returns paths of one version, in the order of `selection`. A request that selects no path gets its error instead:
   * `wrong_tree_kind`, `invalid_leaf`, `invalid_leaf_index` or `leaf_not_found`. Errors about `at` name the field `version` or `root`.
   * Rejects with `tree_syncing` for an intermediate version of a sync, so that no task can use one.
   * `meter` follows the memory of a lookup of keys, which depends on the lengths of their paths.
   */
  paths<Request extends PathRequest | KeyRequest>(
    owner: string,
    reference: string,
    at: VersionSelector,
    selection: readonly Request[],
    hasher: TreeHasher,
    meter?: MemoryMeter,
  ): Promise<TreePaths<PathOf<Request> | ZkraftError>> {
    return this.#readVersion(owner, reference, at, async (tree, key, pages) => {
      const located = await locate(pages, key, tree, selection, hasher);
      const keys = located.filter((place) => typeof place === 'bigint');
      const leafIndices = located.filter((place) => typeof place === 'number');
      let found: readonly unknown[] = [];
      // Keep no pages of a sparse tree, because long paths have many.
      if (keys.length > 0) found = await lookupKeys(tree, keys, pages.readOnce, hasher, meter);
      if (leafIndices.length > 0) found = await readPaths(tree, leafIndices, pages.read, hasher);
      const remaining = found.values();
      const paths = located.map((place) =>
        place instanceof ZkraftError ? place : (remaining.next().value as PathOf<Request>),
      );
      const { id: treeId, shape, version, root } = tree;
      return { treeId, shape, version, root, paths };
    });
  }

  /** Returns the lowest `UPDATES_MAX` positions of a member, and the path of the first. Rejects as `path` does. */
  lookup(
    owner: string,
    reference: string,
    at: VersionSelector,
    member: MemberRequest,
    hasher: TreeHasher,
  ): Promise<VersionedPath & { readonly leafIndices: readonly number[] }> {
    return this.#readVersion(owner, reference, at, async (tree, key, pages) => {
      checkTreeKind(tree.shape, 'leaves', member.field);
      // Each position can be in another page.
      const index = new LookupIndex(pages, key, tree, pages.readOnce);
      const positionsOf = await findMembers(tree, index, [member], hasher, { eachMax: UPDATES_MAX });
      const leafIndices = positionsOf(member);
      const [path] = await readPaths(tree, [leafIndices[0]], pages.read, hasher);
      const { id: treeId, shape, version, root } = tree;
      return { treeId, shape, version, root, path: path as TreePath, leafIndices };
    });
  }

  /** Like `paths` for one request, but rejects with its error. */
  async path<Request extends PathRequest | KeyRequest>(
    owner: string,
    reference: string,
    at: VersionSelector,
    request: Request,
    hasher: TreeHasher,
    meter?: MemoryMeter,
  ): Promise<VersionedPath<PathOf<Request>>> {
    const { paths, ...version } = await this.paths(owner, reference, at, [request], hasher, meter);
    const [path] = paths;
    if (path instanceof ZkraftError) throw path;
    return { path: path as PathOf<Request>, ...version };
  }

  /** Removes a bounded number of expired versions. Returns whether more work may remain. */
  prune(retention: TreeRetention): Promise<boolean> {
    return pruneVersions(this.#writer, retention, this.#pruning);
  }

  /** Removes a bounded number of rows of deleted trees. Returns whether more work may remain. */
  purge(): Promise<boolean> {
    return purgeDeleted(this.#writer);
  }

  /** Counts the members of one tree's versions that have no count. Returns whether more work may remain. */
  countMembers(options: CountingOptions): Promise<boolean> {
    return this.#counter.countNextTree(options);
  }

  /** Calls `read` with the selected version, which must not be an intermediate version of a sync. */
  async #readVersion<T>(
    owner: string,
    reference: string,
    at: VersionSelector,
    read: (tree: StoredTree, key: DataKey, pages: VersionPages) => Promise<T>,
  ): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      const { tree, key } = await this.#select(this.#read, owner, reference, at);
      checkComplete(tree);
      try {
        return await read(tree, key, new VersionPages(this.#read, key, tree));
      } catch (error) {
        // Select again if the version was removed during the read.
        if (attempt === READ_ATTEMPTS_MAX || ZkraftError.from(error).code !== 'tree_version_not_found') throw error;
      }
    }
  }

  async #select(run: Run, owner: string, reference: string, { version, root, tag, tagField = 'tag' }: VersionSelector) {
    const [first, second] = Object.entries({ version, root, [tagField]: tag }).filter(
      ([, value]) => value !== undefined,
    );
    if (first && second) {
      throw new ZkraftError('invalid_request', `${second[0]} cannot be combined with ${first[0]}`, {
        field: second[0],
        remedy: 'send only one of them',
      });
    }
    const { tree, key, row } = await this.#open(run, owner, reference, version);
    const tagged = tag === undefined ? tree.version : taggedVersion(tree, tag, tagField);
    if (tagged !== tree.version) return await this.#open(run, owner, tree.id, tagged, tagField);
    const isCurrentRoot = root === tree.root && tree.syncBase === undefined;
    if (root === undefined || isCurrentRoot) return { tree, key };
    const [match] = await run(sql<VersionColumns>`
      SELECT ${VERSION_COLUMNS} FROM tree_versions WHERE root_tag = ${rootTag(key, root)} ORDER BY version DESC LIMIT 1`);
    const past = match && treeOf({ ...row, ...match }, key);
    if (past?.root === root) return { tree: past, key };
    throw unknownRoot(tree);
  }

  async #open(run: Run, owner: string, reference: string, version?: number, field = 'version') {
    const row = await findTree(run, owner, reference, version);
    if (row.version === null) {
      throw new ZkraftError(
        'tree_version_not_found',
        `the tree has no version ${version}; the retained versions are ${row.oldest_version} to ${row.newest_version}${row.tags ? ', and those with a tag' : ''}`,
        { field },
      );
    }
    const key = await this.#keyring.get(row.id, owner, run);
    return { tree: treeOf(row, key), key, row };
  }

  #inSnapshot<T>(work: (run: Run) => Promise<T>): Promise<T> {
    return this.#database.transaction('reading a tree', async (run) => {
      await run(sql`SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY`);
      return work(run);
    });
  }
}

/**
 * Serializes statements. An append indexes and hashes its leaves concurrently, but a connection accepts only one statement
 * at a time.
 */
function inOrder(run: Run): Run {
  let last: Promise<unknown> = Promise.resolve();
  return (statement) => {
    const rows = last.then(() => run(statement));
    last = rows;
    return rows;
  };
}

function unknownRoot({ shape, oldestVersion, version, tags }: StoredTree): ZkraftError {
  const causes = [
    'the tree has not reached it',
    ...(oldestVersion > 0 ? ['its version has been pruned'] : []),
    ...(shape.kind === 'sparse' ? [] : ['it arose within one append or import, of which only the last root is kept']),
  ].join(', ');
  const message = `root is not the root of any retained version (${oldestVersion} to ${version}${Object.keys(tags).length > 0 ? ', and those with a tag' : ''}): ${causes}, or it belongs to another tree`;
  const forEachLeaf = shape.kind === 'sparse' ? '' : '. To keep the root after each leaf, append one leaf at a time';
  const remedy = `omit root to use the current version, or choose a root from the tree's versions${forEachLeaf}`;
  return new ZkraftError('tree_version_not_found', message, { field: 'root', remedy });
}

/** Turns a tag into its version, and a removal of members into the update of their positions. The tree must be locked. */
async function resolveChange(
  pages: VersionPages,
  key: DataKey,
  tree: StoredTree,
  request: ChangeRequest,
  hasher: TreeHasher,
): Promise<{ change: ResolvedChange; removedIndices?: number[] }> {
  if ('tag' in request) return { change: { ...request, toVersion: taggedVersion(tree, request.tag) } };
  if (!('remove' in request)) return { change: request };
  const { remove, ...options } = request;
  const updates = await removalUpdates(tree, new LookupIndex(pages, key, tree), remove, hasher);
  return { change: { ...options, updates }, removedIndices: updates.map(({ leafIndex }) => leafIndex) };
}

/** Returns the result of the earlier request that created this version of the tree. */
function replayOf(tree: StoredTree, encryptedIndices: Buffer | null, key: DataKey): TreeWrite {
  const packed = encryptedIndices && key.decrypt(removedIdentity(tree.id, tree.version), encryptedIndices);
  return { tree, created: false, removedIndices: packed ? unpackIndices(packed) : undefined };
}

/** Computes the new pages of a change, and writes the rows of the lookup index. A sparse tree needs no index. */
async function applyChange(
  pages: VersionPages,
  key: DataKey,
  tree: StoredTree,
  change: LeafChange | Truncation | EntryChange,
  hasher: TreeHasher,
): Promise<TreeChange> {
  if (change.type === 'entries')
    return await changeEntries(tree, change, pages.read, hasher, { meter: checkReadBytes });
  const index = new LookupIndex(pages, key, tree);
  if (change.type === 'update') {
    const changed = await updateLeaves(tree, change.updates, pages.read, hasher);
    await index.update(changed);
    return changed;
  }
  if (change.type === 'truncate') {
    const changed = await truncateLeaves(tree, change.count, pages.read, hasher);
    await index.truncate(changed.state.size);
    return changed;
  }
  const hashing = appendLeaves(tree, change.leaves, pages.read, hasher);
  const indexing = index.append(change.leaves);
  // Wait for both operations even if one fails, so that no statement runs after the transaction has ended.
  await Promise.allSettled([hashing, indexing]);
  const changed = await hashing;
  await indexing;
  return changed;
}

function checkReadBytes(bytes: number): void {
  if (bytes <= CHANGE_READ_BYTES_MAX) return;
  const text = 'the change touches too many nodes, because its keys have very long paths';
  const remedy = 'split it into smaller changes';
  throw new ZkraftError('body_too_large', text, { remedy });
}

/** Returns, for each request, the key or the leaf index that it selects, or else its error. */
async function locate(
  pages: VersionPages,
  key: DataKey,
  tree: StoredTree,
  selection: readonly (PathRequest | KeyRequest)[],
  hasher: TreeHasher,
): Promise<(bigint | number | ZkraftError)[]> {
  const members = tree.shape.kind === 'sparse' ? [] : selection.filter(isMemberRequest);
  const positionsOf = await findMembers(
    tree,
    new LookupIndex(pages, key, tree),
    members,
    hasher,
    { eachMax: 1 },
    'invalid_leaf',
  );
  const locateOne = (request: PathRequest | KeyRequest): bigint | number => {
    checkTreeKind(tree.shape, 'key' in request ? 'entries' : 'leaves', request.field);
    if ('key' in request) return request.key;
    if (isMemberRequest(request)) return positionsOf(request)[0];
    checkLeafIndex(request.leafIndex, tree.size, request.field);
    return request.leafIndex;
  };
  return selection.map((request) => {
    try {
      return locateOne(request);
    } catch (error) {
      return ZkraftError.from(error);
    }
  });
}

/** The columns of a version that describe its change. `updates`, `cursor` and `removedIndices` are encrypted. */
interface ChangeRecord
  extends Partial<Record<'updates' | 'cursor' | 'removedIndices' | 'keyHash' | 'requestHash', Buffer | null>> {
  readonly type: string;
  readonly count: number;
  readonly pages: readonly number[];
  readonly toVersion?: number | null;
  readonly removedCount?: number | null;
}

/** Adds a version and makes it the current one. */
async function insertVersion(
  run: Run,
  key: DataKey,
  tree: Omit<VersionState, 'cursor'> & Pick<StoredTree, 'id' | 'storageBytes'>,
  { type, count, toVersion, updates, cursor, pages, keyHash, requestHash, removedCount, removedIndices }: ChangeRecord,
): Promise<void> {
  const { id, version, size, shape, root, sequence, transition, storageBytes, syncBase, memberCount, rowLength } = tree;
  const encryptedRoot = key.encrypt(rootIdentity(id, version, size, shape), toBytesBE(root));
  // An intermediate version must not hide a complete one with the same root.
  const tag = syncBase === undefined ? rootTag(key, root) : null;
  const treeId = param(id);
  const newVersion = param(version);
  const transitionId = param(transition?.taskId);
  await run(sql`
    WITH inserted AS (
      INSERT INTO tree_versions (
        tree_id, version, size, root, root_tag, cursor, sequence,
        change_type, change_count, to_version, updates, pages, key_hash, request_hash,
        transition_id, needs_proof, sync_base,
        member_count, row_length, removed_count, removed_indices)
      VALUES (
        ${treeId}, ${newVersion}, ${size}, ${encryptedRoot}, ${tag}, ${cursor}, ${sequence},
        ${type}, ${count}, ${toVersion}, ${updates}, ${pages}, ${keyHash}, ${requestHash},
        ${transitionId}, ${transitionId}::uuid IS NOT NULL, ${syncBase},
        ${memberCount}, ${rowLength}, ${removedCount}, ${removedIndices})
    )
    UPDATE trees SET version = ${newVersion}, storage_bytes = ${storageBytes} WHERE id = ${treeId}`);
}

/** Rejects unless the owner's quota has room for `addedBytes`. */
async function checkBytes(run: Run, owner: string, addedBytes: number, quota: TreeQuota): Promise<void> {
  const bytes = (await storedBytes(run, owner)) + addedBytes;
  if (bytes > quota.ownerBytesMax) throw storageQuotaExceeded(bytes, quota.ownerBytesMax);
}

async function findTree(run: Run, owner: string, reference: string, version?: number) {
  const column = isUuid(reference) ? sql`t.id` : sql`name`;
  const [row] = await run(sql<TreeVersionColumns | (TreeColumns & { version: null })>`
    ${selectTrees(owner, version)} AND ${column} = ${reference}`);
  if (row === undefined) throw treeNotFound();
  return row;
}

const audit = (run: Run, caller: TreeCaller, action: string, id: string, detail: object) =>
  writeAudit(run, { ...caller, actor: caller.owner }, action, id, detail);

const idempotencyConflict = (): ZkraftError =>
  new ZkraftError('idempotency_conflict', 'the Idempotency-Key was already used for a different request', {
    field: 'Idempotency-Key',
    remedy: 'use a new key',
  });

/**
 * Returns the identity under which a root is encrypted. The identity includes the tree's size and shape, so that
 * decryption authenticates those columns.
 */
const rootIdentity = (id: string, version: number, size: number, shape: TreeShape): string =>
  `tree_versions/${id}/${version}/root/${size}/${shape.kind}/${depthOf({ shape, size })}/${zeroValueOf(shape)}`;

const updatesIdentity = (id: string, version: number): string => `tree_versions/${id}/${version}/updates`;

const removedIdentity = (id: string, version: number): string => `tree_versions/${id}/${version}/removed_indices`;

const cursorIdentity = (id: string, version: number): string => `tree_versions/${id}/${version}/cursor`;

/** Each tree has its own key, so a tag also identifies the tree. */
const rootTag = (key: DataKey, root: bigint): Buffer =>
  key.mac('tree root', toBytesBE(root)).subarray(0, ROOT_TAG_BYTES);

/** Returns the packed leaves, updates or entries of a change. */
function contentOf(change: ResolvedChange): Uint8Array {
  if (change.type === 'append') return change.leaves;
  if (change.type === 'rollback' || change.type === 'truncate') return new Uint8Array();
  if (change.type === 'entries') {
    const entries = change.set.flatMap(({ key, value }) => [key, value]);
    return packElements([BigInt(change.delete.length), ...change.delete, ...entries]);
  }
  return packElements(change.updates.flatMap(({ leafIndex, leaf }) => [BigInt(leafIndex), leaf]));
}

function packIndices(indices: readonly number[]): Buffer {
  const bytes = Buffer.alloc(indices.length * INDEX_BYTES);
  for (const [i, index] of indices.entries()) bytes.writeUInt32BE(index, i * INDEX_BYTES);
  return bytes;
}

const unpackIndices = (bytes: Buffer): number[] =>
  Array.from({ length: bytes.length / INDEX_BYTES }, (_, i) => bytes.readUInt32BE(i * INDEX_BYTES));

function unpackUpdates(bytes: Uint8Array): LeafUpdate[] {
  const values = unpackElements(bytes, 'updates');
  return Array.from({ length: values.length / 2 }, (_, i) => ({
    leafIndex: Number(values[2 * i]),
    leaf: values[2 * i + 1] as bigint,
  }));
}

function unpackEntries(bytes: Uint8Array): EntryChanges {
  const [deletions, ...values] = unpackElements(bytes, 'entries');
  const deleted = values.splice(0, Number(deletions));
  const entryAt = (i: number) => ({ key: values[2 * i] as bigint, value: values[2 * i + 1] as bigint });
  return { set: Array.from({ length: values.length / 2 }, (_, i) => entryAt(i)), delete: deleted };
}

function shapeOf({ depth, zero_value: zeroValue }: TreeColumns): TreeShape {
  if (depth === null) return { kind: 'lean' };
  return zeroValue === null ? { kind: 'sparse', depth } : { kind: 'fixed', depth, zeroValue: fromBytesBE(zeroValue) };
}

function stateOf(row: TreeVersionColumns): Omit<VersionState, 'root' | 'cursor'> {
  const shape = shapeOf(row);
  const transition = row.transition_id && { transition: { taskId: row.transition_id, isProved: !row.needs_proof } };
  const sync = row.sync_base !== null && {
    syncBase: Number(row.sync_base),
    ...(row.version !== row.newest_version && { isReplaced: true }),
    ...(row.is_abandoned && { isAbandoned: true }),
  };
  return {
    shape,
    version: Number(row.version),
    size: row.size,
    sequence: Number(row.sequence),
    memberCount: row.member_count,
    rowLength: row.row_length,
    ...transition,
    ...sync,
  };
}

function decryptState(row: TreeVersionColumns, key: DataKey): Pick<VersionState, 'root' | 'cursor'> {
  const { version, size, shape } = stateOf(row);
  return {
    root: fromBytesBE(key.decrypt(rootIdentity(row.id, version, size, shape), row.root)),
    cursor: row.cursor && key.decrypt(cursorIdentity(row.id, version), row.cursor).toString(),
  };
}

const treeOf = (row: TreeVersionColumns, key: DataKey): StoredTree => ({
  ...metadataOf(row),
  ...decryptState(row, key),
});

const metadataOf = (row: TreeVersionColumns): Omit<StoredTree, 'root' | 'cursor'> => ({
  ...stateOf(row),
  id: row.id,
  name: row.name,
  publicLeaves: row.public_leaves,
  provesTransitions: row.prove_transitions,
  circuitVersions: row.circuit_versions,
  hasDefaultDepth: row.has_default_depth,
  tags: row.tags ?? {},
  oldestVersion: Number(row.oldest_version),
  storageBytes: Number(row.storage_bytes),
  createdAt: row.created_at,
});

function versionOf(row: TreeVersionColumns, key: DataKey): TreeVersion {
  const tags = Object.keys(row.tags ?? {}).filter((tag) => row.tags?.[tag] === Number(row.version));
  return { ...stateOf(row), ...decryptState(row, key), tags, createdAt: row.changed_at, change: changeOf(row) };
}

function changeOf(row: VersionColumns): TreeVersion['change'] {
  const { change_type: type, change_count: count, removed_count: removed } = row;
  if (type === 'create') return { type };
  if (type === 'append') return { type, start: row.size - count, count };
  if (type === 'rollback') return { type, toVersion: Number(row.to_version) };
  return type === 'update' && removed !== null ? { type, count, removed } : { type, count };
}
