/**
 * Converts every form of Merkle proof request to validated paths, which are the only form that proving threads receive.
 * The leaf, its index and its siblings are private, so no error message contains them.
 */
import { requireObject, ZkraftError } from '../../../common/core/index.ts';
import { checkPathFormat, indexBits, type TreePath } from '../../trees/path.ts';
import { checkProvableShape, ELEMENT_RANGE, isElement } from '../../trees/shape.ts';
import type {
  CircuitInput,
  MerkleBatch,
  MerkleItem,
  MerkleLeaves,
  MerkleStatement,
  PathStatement,
  ReadonlyMerkleTree,
} from '../../types.ts';
import { merkleCircuitDepth } from './circuit.ts';

/** A valid statement, or the reason why a batch item cannot be proved. */
export type ResolvedItem = PathStatement | ZkraftError;

export type BuildTree = (source: MerkleLeaves) => Promise<ReadonlyMerkleTree>;

/** Returns the circuit input of a validated statement. Unlike `merkleInput`, it spares both threads a decimal conversion. */
export function statementInput({ path, externalHash }: PathStatement): CircuitInput {
  const { root, leaf, leafIndex, siblings } = path;
  return { root, externalHash, leaf, siblings, pathBits: indexBits(leafIndex, siblings.length) };
}

/** Converts a statement to a validated `PathStatement`. Rejects if the statement is invalid for the circuit. */
export async function resolveStatement(
  circuitId: string,
  statement: MerkleStatement,
  build: BuildTree,
): Promise<PathStatement> {
  requireObject(statement, 'statement', '{ path, externalHash } or { leaves, depth, leafIndex, externalHash }');
  if ('path' in statement) return readPathStatement(circuitId, statement);
  const tree = await treeOf(circuitId, statement, build);
  const path = tree.path(statement.leafIndex);
  return readPathStatement(circuitId, { path, externalHash: statement.externalHash });
}

/** Returns a generator that converts each item to a path on demand. Rejects if the batch as a whole is invalid. */
export async function resolveBatch(
  circuitId: string,
  batch: MerkleBatch,
  build: BuildTree,
): Promise<Generator<ResolvedItem, void>> {
  requireObject(batch, 'batch', '{ paths } or { tree, leafIndices, externalHash }');
  if ('paths' in batch) return resolveEach(batch.paths, (statement) => readPathStatement(circuitId, statement));
  const tree = 'tree' in batch ? batch.tree : await treeOf(circuitId, batch, build);
  checkProvableShape(tree.shape, 'tree');
  checkCircuitDepth(circuitId, tree.depth);
  const { root } = tree;
  const resolve = ({ leafIndex, externalHash }: MerkleItem): PathStatement => {
    if (tree.root !== root) {
      const message = 'the tree changed during the batch';
      const remedy = 'change the tree only after the batch has ended';
      throw new ZkraftError('wrong_path', message, { field: 'tree', remedy });
    }
    return readPathStatement(circuitId, { path: tree.path(leafIndex), externalHash });
  };
  if ('items' in batch) return resolveEach(batch.items, resolve);
  const { leafIndices, externalHash } = batch;
  checkExternalHash(externalHash);
  for (const leafIndex of leafIndices) checkProvableLeaf(tree.leaf(leafIndex));
  return resolveEach(leafIndices, (leafIndex) => resolve({ leafIndex, externalHash }));
}

function* resolveEach<T>(items: Iterable<T>, resolve: (item: T) => PathStatement): Generator<ResolvedItem, void> {
  for (const item of items) {
    let resolved: ResolvedItem;
    try {
      resolved = resolve(item);
    } catch (error) {
      resolved = ZkraftError.from(error);
    }
    yield resolved;
  }
}

async function treeOf(circuitId: string, source: MerkleLeaves, build: BuildTree): Promise<ReadonlyMerkleTree> {
  checkCircuitDepth(circuitId, source.depth);
  if (source.leaves.length === 0) {
    throw new ZkraftError('invalid_leaves', 'leaves is empty', { field: 'leaves', remedy: 'pass at least one leaf' });
  }
  const tree = await build(source);
  if (source.root === undefined || source.root === tree.root) return tree;
  throw new ZkraftError('wrong_path', 'the root computed from the leaves does not match the given root', {
    field: 'root',
  });
}

/**
 * Validates a statement and returns a copy, so that the caller may reuse the original. Whether the path leads to its
 * root is checked later, during witness generation.
 */
function readPathStatement(circuitId: string, { path, externalHash }: PathStatement): PathStatement {
  checkPathFormat(path, 'leafIndex');
  const { root, leaf, leafIndex, siblings } = path;
  const { zeroValue = 0n } = path as Partial<TreePath>;
  checkProvableShape({ kind: 'fixed', depth: siblings.length, zeroValue }, 'path');
  checkCircuitDepth(circuitId, siblings.length);
  checkExternalHash(externalHash);
  if (![root, leaf, ...siblings].every(isElement)) {
    const message = `the root, leaf and siblings of path must be bigint values that are ${ELEMENT_RANGE}`;
    throw new ZkraftError('invalid_input', message, { field: 'path' });
  }
  checkProvableLeaf(leaf);
  const capacity = 2 ** siblings.length;
  if (!Number.isInteger(leafIndex) || leafIndex < 0 || leafIndex >= capacity) {
    const message = `leaf_index must be an integer from 0 to ${capacity - 1} in a tree of depth ${siblings.length}`;
    throw new ZkraftError('invalid_leaf_index', message, { field: 'leaf_index' });
  }
  return { path: { root, leaf, leafIndex, siblings: [...siblings] }, externalHash };
}

/** Throws `invalid_leaf` if the leaf is zero. `field` names the part of the request that selected the leaf. */
export function checkProvableLeaf(leaf: bigint, field = 'leaf_index'): void {
  if (leaf !== 0n) return;
  const message = `the leaf at ${field} is zero, which marks a removed leaf or an empty position`;
  throw new ZkraftError('invalid_leaf', message, { field, remedy: 'choose a non-zero leaf' });
}

function checkExternalHash(externalHash: bigint): void {
  if (isElement(externalHash)) return;
  const remedy = typeof externalHash === 'bigint' ? undefined : 'pass externalHash as a bigint, such as 0n';
  throw new ZkraftError('invalid_external_hash', `external_hash must be ${ELEMENT_RANGE}`, {
    field: 'external_hash',
    remedy,
  });
}

function checkCircuitDepth(circuitId: string, depth: number): void {
  if (merkleCircuitDepth(circuitId) === depth) return;
  const message = `depth ${depth} does not match the circuit ${circuitId}`;
  const remedy = 'use the Merkle circuit of that depth; with circuitFromFiles, pass its circuitId';
  throw new ZkraftError('invalid_depth', message, { field: 'depth', remedy });
}
