/** The rows of `trees` and `tree_versions`: their queries, their encrypted columns, and their conversion to the store's types. */
import { fromBytesBE, isUuid, packElements, toBytesBE, unpackElements } from '../../common/index.ts';
import { depthOf, type EntryChanges, type LeafUpdate, type TreeShape, zeroValueOf } from '../../prover/internal.ts';
import type { DataKey } from '../encryption.ts';
import { param, type Run, type Sql, sql } from '../sql.ts';
import { treeNotFound } from './lock.ts';
import { TAGS } from './tags.ts';
import type { ResolvedChange, StoredTree, TreeVersion, VersionState } from './types.ts';

const ROOT_TAG_BYTES = 16;
const INDEX_BYTES = 4;

export interface VersionColumns {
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

export const VERSION_COLUMNS = sql`version, size, root, cursor, change_type, change_count, to_version, sequence, transition_id,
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
  departure_bytes: string;
  derived_version: string | null;
  has_unknown_departures: boolean;
  creation_request_hash: Buffer | null;
  created_at: Date;
}

export type TreeVersionColumns = TreeColumns & VersionColumns;

/**
 * Builds a query for an owner's trees at `version`, or at their current versions. The version columns are null if the
 * requested version is not retained. A current version always is.
 */
export const selectTrees = (owner: string, version?: number): Sql => sql`
SELECT t.id, name, depth, zero_value, public_leaves, prove_transitions, circuit_versions, t.version AS newest_version,
  has_default_depth, ${TAGS} AS tags, oldest_version, storage_bytes, departure_bytes, derived_version,
  has_unknown_departures, creation_request_hash, t.created_at, v.*
FROM trees t LEFT JOIN LATERAL (
  SELECT ${VERSION_COLUMNS} FROM tree_versions
  WHERE tree_id = t.id AND version = coalesce(${version}, t.version) AND pruned_at IS NULL LIMIT 1
) v ON true
WHERE owner = ${owner} AND deleted_at IS NULL`;

export async function findTree(run: Run, owner: string, reference: string, version?: number) {
  const column = isUuid(reference) ? sql`t.id` : sql`name`;
  const [row] = await run(sql<TreeVersionColumns | (TreeColumns & { version: null })>`
    ${selectTrees(owner, version)} AND ${column} = ${reference}`);
  if (row === undefined) throw treeNotFound();
  return row;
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
export async function insertVersion(
  run: Run,
  key: DataKey,
  tree: Omit<VersionState, 'cursor'> & Pick<StoredTree, 'id' | 'storageBytes' | 'departureBytes'>,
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
    UPDATE trees SET version = ${newVersion}, storage_bytes = ${storageBytes}, departure_bytes = ${tree.departureBytes}
    WHERE id = ${treeId}`);
}

/**
 * Returns the identity under which a root is encrypted. The identity includes the tree's size and shape, so that
 * decryption authenticates those columns.
 */
const rootIdentity = (id: string, version: number, size: number, shape: TreeShape): string =>
  `tree_versions/${id}/${version}/root/${size}/${shape.kind}/${depthOf({ shape, size })}/${zeroValueOf(shape)}`;

export const updatesIdentity = (id: string, version: number): string => `tree_versions/${id}/${version}/updates`;

export const removedIdentity = (id: string, version: number): string =>
  `tree_versions/${id}/${version}/removed_indices`;

export const cursorIdentity = (id: string, version: number): string => `tree_versions/${id}/${version}/cursor`;

/** Each tree has its own key, so a tag also identifies the tree. */
export const rootTag = (key: DataKey, root: bigint): Buffer =>
  key.mac('tree root', toBytesBE(root)).subarray(0, ROOT_TAG_BYTES);

/** Returns the packed leaves, updates or entries of a change. */
export function contentOf(change: ResolvedChange): Uint8Array {
  if (change.type === 'append') return change.leaves;
  if (change.type === 'rollback' || change.type === 'truncate') return new Uint8Array();
  if (change.type === 'entries') {
    const entries = change.set.flatMap(({ key, value }) => [key, value]);
    return packElements([BigInt(change.delete.length), ...change.delete, ...entries]);
  }
  return packElements(change.updates.flatMap(({ leafIndex, leaf }) => [BigInt(leafIndex), leaf]));
}

export function packIndices(indices: readonly number[]): Buffer {
  const bytes = Buffer.alloc(indices.length * INDEX_BYTES);
  for (const [i, index] of indices.entries()) bytes.writeUInt32BE(index, i * INDEX_BYTES);
  return bytes;
}

export const unpackIndices = (bytes: Buffer): number[] =>
  Array.from({ length: bytes.length / INDEX_BYTES }, (_, i) => bytes.readUInt32BE(i * INDEX_BYTES));

export function unpackUpdates(bytes: Uint8Array): LeafUpdate[] {
  const values = unpackElements(bytes, 'updates');
  return Array.from({ length: values.length / 2 }, (_, i) => ({
    leafIndex: Number(values[2 * i]),
    leaf: values[2 * i + 1] as bigint,
  }));
}

export function unpackEntries(bytes: Uint8Array): EntryChanges {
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

export const treeOf = (row: TreeVersionColumns, key: DataKey): StoredTree => ({
  ...metadataOf(row),
  ...decryptState(row, key),
});

export const metadataOf = (row: TreeVersionColumns): Omit<StoredTree, 'root' | 'cursor'> => ({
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
  departureBytes: Number(row.departure_bytes),
  isRecordDerived: row.derived_version === null,
  hasUnknownDepartures: row.has_unknown_departures,
  createdAt: row.created_at,
});

export function versionOf(row: TreeVersionColumns, key: DataKey): TreeVersion {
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
