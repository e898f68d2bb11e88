/** The rules that a change must meet, and that need no page of the tree. comparisons.ts has the others. */
import { checkRowLength, checkSynced, checkTreeKind, fittingDepth, plural, ZkraftError } from '../../common/index.ts';
import { capacityOf, depthOf, type EntryChanges, type TreeState, zeroValueOf } from '../../prover/internal.ts';
import { countOthers } from './member-counts.ts';
import { type ChangeRequest, changeCount, type StoredTree } from './types.ts';

export function checkResult({ root, size }: TreeState, { resultingRoot }: ChangeRequest): void {
  if (resultingRoot === undefined || resultingRoot === root) return;
  throw new ZkraftError(
    'tree_root_mismatch',
    `the change would give a tree of size ${size} whose root is not resulting_root, so nothing was changed`,
    {
      field: 'resulting_root',
      remedy: 'check its contents and their order, and the kind, depth and zero value of the tree',
    },
  );
}

export function checkComplete({ id, name, version, syncBase, isReplaced }: StoredTree): void {
  if (isReplaced) {
    // The sync may have ended long ago, and a rollback would then undo all later changes.
    throw new ZkraftError('tree_syncing', `version ${version} of the tree is only a step of an import or a sync`, {
      remedy: `use version ${syncBase}, which precedes it, or a later version without a sync_base`,
    });
  }
  checkSynced({ tree_id: id, name, version, sync_base: syncBase });
}

export function checkVersion(version: number, expected: number | undefined): void {
  if (expected === undefined || expected === version) return;
  throw new ZkraftError(
    'tree_version_conflict',
    `expected_version is ${expected}, but the tree is at version ${version}`,
    {
      field: 'expected_version',
      remedy: 'read the tree again before changing it',
    },
  );
}

export function checkChange(tree: StoredTree, change: ChangeRequest): void {
  if (change.type !== 'rollback') checkTreeKind(tree.shape, change.type === 'entries' ? 'entries' : 'leaves', 'tree');
  if (change.type === 'rollback' && tree.provesTransitions) {
    throw new ZkraftError(
      'invalid_request',
      'a tree with prove_transitions cannot be rolled back, because its verifier accepts only appends and updates',
      { field: 'to_version', remedy: 'undo the change with an update' },
    );
  }
  if ((change.type === 'truncate' || change.syncing) && tree.provesTransitions) {
    throw new ZkraftError(
      'invalid_request',
      'a tree with prove_transitions cannot be truncated or synced, because its verifier accepts only appends and updates',
      { field: change.syncing ? 'syncing' : 'count', remedy: 'remove leaves with an update' },
    );
  }
  checkStep(tree, change);
  if (change.expectedRoot !== undefined && change.expectedRoot !== tree.root) {
    // Quote neither root, because the root of a lean tree with one leaf is that leaf.
    throw new ZkraftError(
      'tree_version_conflict',
      `the tree is at version ${tree.version}, whose root is not expected_root`,
      { field: 'expected_root', remedy: 'read the tree again before changing it' },
    );
  }
  checkRows(tree, change);
  if (change.type === 'entries' && tree.hasDefaultDepth) checkKeysFit(tree, change);
  if (change.type !== 'append') return;
  const count = changeCount(change);
  const capacity = capacityOf(tree.shape);
  if (tree.size + count <= capacity) return;
  throw new ZkraftError(
    'tree_full',
    `the tree holds ${tree.size} of at most ${capacity} leaves and cannot accept ${count} more`,
    { field: 'leaves', remedy: 'reuse removed positions with an update, or create another tree' },
  );
}

/**
 * Only its own steps continue or end a sync. The rest of the sync would overwrite any other change, and another change that
 * ended it would publish half a list. Anyone can abandon it with a rollback.
 */
function checkStep(tree: StoredTree, { type, syncing, syncBase, expectedVersion }: ChangeRequest): void {
  const isStep = syncing === true || (syncBase !== undefined && type !== 'rollback');
  if (!isStep && type !== 'rollback') checkComplete(tree);
  checkVersion(tree.version, expectedVersion);
  if (!isStep) return;
  if (tree.syncBase === undefined) {
    const begins = syncing === true && (syncBase ?? tree.version) === tree.version;
    if (begins) return;
    throw new ZkraftError('tree_version_conflict', `the tree has no unfinished sync whose sync_base is ${syncBase}`, {
      field: 'sync_base',
      remedy: 'read the tree again. To begin a sync, set syncing to true, and omit sync_base',
    });
  }
  if (syncing !== undefined && syncBase === tree.syncBase && expectedVersion !== undefined) return;
  const problem = `version ${tree.version} of the tree is part of an unfinished import or sync, which this change does not name`;
  throw new ZkraftError('tree_syncing', problem, {
    field: 'sync_base',
    remedy: `if the change is a step of that sync, send syncing, sync_base ${tree.syncBase} and expected_version ${tree.version}. Otherwise, wait for its end, or roll back to version ${tree.syncBase}`,
  });
}

/** A leaf that was not hashed as the others were is no member's leaf, so a tree of rows accepts only declared hashes. */
function checkRows(tree: StoredTree, change: ChangeRequest): void {
  if (change.rows !== undefined) {
    const { length, field } = change.rows;
    checkTreeKind(tree.shape, 'leaves', field);
    const isStep = change.syncing === true || (tree.syncBase !== undefined && change.type !== 'rollback');
    const replacesRows = isStep && (change.type !== 'append' || tree.memberCount === 0);
    if (!replacesRows) checkRowLength(tree.rowLength, length, field);
    return;
  }
  if (tree.rowLength === null) return;
  const zero = zeroValueOf(tree.shape);
  const appendsMember = change.type === 'append' && countOthers(change.leaves, zero) > 0;
  const updatesMember = 'updates' in change && change.updates.some(({ leaf }) => leaf !== zero);
  if (!appendsMember && !updatesMember) return;
  const problem = `the tree holds hashes of rows of ${plural(tree.rowLength, 'value')}, but the change has a leaf that is not declared as one`;
  throw new ZkraftError('invalid_leaf', problem, {
    field: 'row_length',
    remedy: `send rows instead or, if the leaves are such hashes, set row_length to ${tree.rowLength}`,
  });
}

/** Two keys collide only if they are equal in their low depth - 1 bits, which shorter keys cannot be. */
function checkKeysFit(tree: StoredTree, { set }: EntryChanges): void {
  const depth = depthOf(tree);
  const bits = set.map(({ key }) => key.toString(2).length);
  const at = bits.findIndex((length) => length >= depth);
  if (at < 0) return;
  const fitting = fittingDepth(Math.max(...bits));
  const field = `set[${at}].key`;
  const problem = `${field} has more than ${depth - 1} bits, so it could collide with another key in a tree of the default depth, ${depth}`;
  throw new ZkraftError('key_collision', problem, {
    field,
    remedy: `create a tree with a depth of at least ${fitting} (161 fits all addresses, and 254 all hashes). A tree that is created with depth ${depth} accepts such keys until two collide`,
  });
}
