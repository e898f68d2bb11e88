/** Versioned, encrypted Merkle trees in PostgreSQL. See docs/design/trees.md. */

import { randomUUID } from 'node:crypto';
import {
  canonicalHash,
  checkTreeKind,
  invariant,
  isUuid,
  toBytesBE,
  UPDATES_MAX,
  ZkraftError,
} from '../../common/index.ts';
import {
  appendLeaves,
  changeEntries,
  checkLeafIndex,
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
  truncateLeaves,
  updateLeaves,
} from '../../prover/internal.ts';
import { writeAudit } from '../audit.ts';
import type { Database, PoolLimits } from '../database.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { isSameRequest } from '../repeated-requests.ts';
import { param, type Run, raw, sql } from '../sql.ts';
import { AUDIT_BYTES, lockQuota, storageQuotaExceeded, storedBytes, submissionBytes } from '../storage.ts';
import { Sweep } from '../sweep.ts';
import { insertBatchWith } from '../tasks/batches.ts';
import type { ListPosition } from '../tasks/lists.ts';
import { checkChange, checkComplete, checkResult, checkVersion } from './change-rules.ts';
import { purgeDeleted } from './cleanup.ts';
import { checkNoNewDuplicate, checkRestoresNoMember, OpenVersion } from './comparisons.ts';
import { additionsOf, checkUnaffected, countAffected } from './consent.ts';
import { DepartureRecord } from './departure-record.ts';
import { departuresBetween, deriveDepartures, onlyAdds, ownerDepartureBytes } from './departures.ts';
import { lockTree } from './lock.ts';
import { LookupIndex } from './lookup-index.ts';
import { type CountingOptions, MemberCounter, memberCountAfter, removedCount } from './member-counts.ts';
import { findMembers, type Replacements, removalUpdates, replacementsOf } from './members.ts';
import { VersionPages, versionRemoved } from './pages.ts';
import { drawReserve, reserveBytes } from './reserve.ts';
import { abandonSync, pruneVersions, VERSION_BYTES } from './retention.ts';
import {
  contentOf,
  cursorIdentity,
  findTree,
  insertVersion,
  metadataOf,
  packIndices,
  removedIdentity,
  rootTag,
  selectTrees,
  type TreeVersionColumns,
  treeOf,
  unpackEntries,
  unpackIndices,
  unpackUpdates,
  updatesIdentity,
  VERSION_COLUMNS,
  type VersionColumns,
  versionOf,
} from './rows.ts';
import { checkUntagged, releaseTag, setTag, taggedVersion } from './tags.ts';
import {
  type Additions,
  type Affected,
  type ChainPlanner,
  type ChangeRequest,
  changeCount,
  type Deletion,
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
/** Memory for the nodes that a change of a sparse tree reads. Random keys in the largest tree need about 40 MiB. */
const CHANGE_READ_BYTES_MAX = 64 * 2 ** 20;

interface Opened {
  readonly tree: StoredTree;
  readonly key: DataKey;
  readonly row: TreeVersionColumns;
}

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
      const empty = { ...state, id, storageBytes: VERSION_BYTES, departureBytes: 0 };
      await insertVersion(run, key, empty, { type: 'create', count: 0, pages: [] });
      await audit(run, caller, 'tree.create', id, { name, kind: shape.kind });
      const row = (await findTree(run, owner, id)) as TreeVersionColumns;
      return { tree: treeOf(row, key), created: true };
    });
  }

  /**
   * Adds one version atomically. The caller must limit concurrent calls to `TREE_WRITERS_MAX`. Can reject with
   * `tree_version_conflict`, `tree_syncing`, `tree_root_mismatch`, `tree_full`, `invalid_leaf`, `invalid_leaf_index`, `wrong_tree_kind`, `duplicate_leaf`, `rollback_restores_members`,
   * `change_restores_members`, `change_reuses_positions`, an error of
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
    return this.#withRecord('changing a tree', owner, id, async (run, { tree, key, row }) => {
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
      // Records of departures never stand in the way of a removal. What this change adds to one counts only for later changes.
      const exemptBytes = async () => (isRemoval ? await ownerDepartureBytes(run, owner) : 0);
      // Check an estimate of the size against the owner's quota before hashing or writing pages. A removal that is no
      // larger than the removal reserve skips this check, because it may exceed the quota. The exact size is checked below.
      const admit = async (bytes: number): Promise<void> => {
        const mayUseReserve = isRemoval && bytes <= reserveBytes(quota.ownerBytesMax);
        if (!mayUseReserve) await checkBytes(run, owner, bytes - (await exemptBytes()), quota);
      };

      const open = (version: StoredTree) => new OpenVersion(run, key, version, true);
      const base = await this.#lastComplete(run, owner, tree, key);
      const departures = new DepartureRecord(run, key, tree);

      let state: StoredTree;
      let { storageBytes, departureBytes } = tree;
      if (type === 'rollback') {
        state = (await this.#open(run, owner, id, change.toVersion, 'to_version')).tree;
        checkComplete(state);
        checkResult(state, change);
        const written = await base.pages.writtenSince(state.version);
        if (!change.restoreMembers) await checkRestoresNoMember(base, open(state), written);
        if (tree.syncBase !== undefined) storageBytes = await abandonSync(run, id, tree.syncBase);
        await pages.restore(change.toVersion, admit);
        if (!change.syncing) departureBytes += await departures.add(departuresBetween(base, open(state), written));
      } else {
        if (content.length > SMALL_CHANGE_BYTES || tree.provesTransitions) await admit(content.length);
        const changed = await applyChange(pages, key, tree, change, hasher);
        checkResult(changed.state, change);
        await pages.write(changed.pages);
        const memberCount =
          change.type === 'entries' ? changed.state.size : await memberCountAfter(tree, change, pages);
        state = { ...tree, ...changed.state, memberCount, sequence: tree.sequence + count };
        const endsSync = tree.syncBase !== undefined && !change.syncing;
        const earlier = endsSync ? await pages.writtenSince(base.tree.version) : [];
        const written = [...new Set([...earlier, ...pages.written.ids])];
        const after = open({ ...state, version: tree.version + 1 });
        const mayAddDuplicate = type !== 'entries' && (!isRemoval || endsSync);
        if (mayAddDuplicate && !change.syncing && !change.allowDuplicates)
          await checkNoNewDuplicate(base, after, written, caller.mayReadLeaves === true);
        if (change.type !== 'truncate' && !isRemoval)
          checkUnaffected(tree, await countAffected(base, departures, additionsOf(change, tree, base.tree), change));
        const mayLoseMembers = endsSync || !(change.syncing || onlyAdds(tree, state, type));
        if (mayLoseMembers) departureBytes += await departures.add(departuresBetween(base, after, written));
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
      const totalBytes = (await storedBytes(run, owner)) + addedBytes - (await exemptBytes());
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
        departureBytes,
        ...transition,
        ...sync,
      };
      await insertVersion(run, key, next, record);
      return { tree: next, created: true, removedIndices };
    });
  }

  /**
   * Counts the members that would return and the indices that would be reused if the last complete version got `additions`.
   * It counts as a change for `TREE_WRITERS_MAX`. Can reject with `wrong_tree_kind`.
   */
  preview(owner: string, id: string, additions: Additions): Promise<Affected> {
    return this.#withRecord('previewing a change', owner, id, async (run, { tree, key }) => {
      checkTreeKind(tree.shape, 'set' in additions ? 'entries' : 'leaves', 'tree');
      const base = await this.#lastComplete(run, owner, tree, key);
      return await countAffected(base, new DepartureRecord(run, key, tree), additions);
    });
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
   * tree has unfinished tasks, with `tree_version_conflict` unless it is at `expectedVersion`, and with `tree_has_tags`.
   */
  async delete(caller: TreeCaller, id: string, { expectedVersion, deleteTagged }: Deletion = {}): Promise<void> {
    await this.#writer.transaction('deleting a tree', async (run) => {
      await lockTree(run, caller.owner, id);
      const { newest_version: version, tags } = await findTree(run, caller.owner, id);
      checkVersion(Number(version), expectedVersion);
      const tasks = await run(sql`SELECT FROM task_trees WHERE tree_id = ${id} AND retained_version >= 0 LIMIT 1`);
      if (tasks.length > 0) {
        throw new ZkraftError('tree_in_use', 'the tree has unfinished tasks', {
          remedy: 'wait for the tasks or cancel them, then delete the tree',
        });
      }
      if (!deleteTagged) checkUntagged(tags ?? {});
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

  /** Derives a part of a record that is older than this schema. Returns whether more work may remain. */
  async deriveRecords(): Promise<boolean> {
    return await this.#writer.transaction("deriving a tree's record", async (run) => {
      const [tree] = await run(sql<{ id: string; owner: string }>`
        SELECT id, owner FROM trees WHERE derived_version IS NOT NULL AND deleted_at IS NULL LIMIT 1 FOR UPDATE SKIP LOCKED`);
      if (tree) await deriveDepartures(run, this.#keyring, tree.owner, tree.id);
      return tree !== undefined;
    });
  }

  /** Runs `work` under the tree's lock, once its record is derived. Each part of that commits, whatever `work` does. */
  async #withRecord<T>(operation: string, owner: string, id: string, work: (run: Run, current: Opened) => Promise<T>) {
    for (;;) {
      const done = await this.#writer.transaction(operation, async (run) => {
        await lockTree(run, owner, id);
        const current = await this.#open(run, owner, id);
        if (current.tree.isRecordDerived) return { result: await work(run, current) };
        await deriveDepartures(run, this.#keyring, owner, id);
        return undefined;
      });
      if (done) return done.result;
    }
  }

  /** Opens the version with which the rules compare a change of a locked tree. Nobody has seen the steps of a sync. */
  async #lastComplete(run: Run, owner: string, tree: StoredTree, key: DataKey): Promise<OpenVersion> {
    const base = tree.syncBase === undefined ? tree : (await this.#open(run, owner, tree.id, tree.syncBase)).tree;
    return new OpenVersion(run, key, base, true);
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

  async #open(run: Run, owner: string, reference: string, version?: number, field = 'version'): Promise<Opened> {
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

/** Rejects unless the owner's quota has room for `addedBytes`. */
async function checkBytes(run: Run, owner: string, addedBytes: number, quota: TreeQuota): Promise<void> {
  const bytes = (await storedBytes(run, owner)) + addedBytes;
  if (bytes > quota.ownerBytesMax) throw storageQuotaExceeded(bytes, quota.ownerBytesMax);
}

const audit = (run: Run, caller: TreeCaller, action: string, id: string, detail: object) =>
  writeAudit(run, { ...caller, actor: caller.owner }, action, id, detail);

const idempotencyConflict = (): ZkraftError =>
  new ZkraftError('idempotency_conflict', 'the Idempotency-Key was already used for a different request', {
    field: 'Idempotency-Key',
    remedy: 'use a new key',
  });
