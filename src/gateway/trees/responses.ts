/** Converts trees, versions and paths to their form in responses. */
import type { FastifyRequest } from 'fastify';
import { depthOf, pathToJson, type TreeShape, zeroValueOf } from '../../prover/internal.ts';
import type { ListedTree, TreeVersion, VersionedPath } from '../../store/index.ts';

const describeShape = (shape: TreeShape) => ({ kind: shape.kind, zero_value: String(zeroValueOf(shape)) });

function describeState(request: FastifyRequest, state: ListedTree | TreeVersion) {
  const { shape, size, version, root, sequence, cursor, syncBase, transition } = state;
  const isLeaf = shape.kind === 'lean' && size === 1;
  return {
    size,
    ...(shape.kind !== 'sparse' && state.memberCount !== null && { member_count: state.memberCount }),
    row_length: state.rowLength,
    version,
    root: root === null || (isLeaf && !request.mayReadLeaves) ? null : String(root),
    sequence,
    cursor,
    sync_base: syncBase,
    transition_task_id: transition?.taskId,
    proved: transition?.isProved,
  };
}

function departuresOf({ hasUnknownDepartures, isRecordDerived, departureBytes }: ListedTree) {
  if (hasUnknownDepartures) return 'unknown' as const;
  return isRecordDerived && departureBytes === 0 ? ('none' as const) : ('recorded' as const);
}

export const describeTree = (request: FastifyRequest, tree: ListedTree) => ({
  tree_id: tree.id,
  name: tree.name,
  ...describeShape(tree.shape),
  depth: depthOf(tree),
  public_leaves: tree.publicLeaves,
  prove_transitions: tree.provesTransitions,
  circuit_versions: tree.circuitVersions,
  ...describeState(request, tree),
  tags: tree.tags,
  oldest_version: tree.oldestVersion,
  departures: departuresOf(tree),
  storage_bytes: tree.storageBytes + tree.departureBytes,
  created_at: tree.createdAt.toISOString(),
});

export const describeVersion = (request: FastifyRequest, version: TreeVersion) => ({
  ...describeState(request, version),
  tags: version.tags,
  created_at: version.createdAt.toISOString(),
  change:
    version.change.type === 'rollback'
      ? { type: version.change.type, to_version: version.change.toVersion }
      : version.change,
});

export const describePath = ({ treeId, shape, version, path }: VersionedPath) => ({
  tree_id: treeId,
  version,
  ...pathToJson(path),
  ...describeShape(shape),
});
