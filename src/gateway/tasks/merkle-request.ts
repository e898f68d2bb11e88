/**
 * The body of `POST /tasks/merkle`: its validation and its resolution to one Merkle path per task.
 *
 * A request has one source (`leaves`, `tree_id` or `path`) and one selection (`leaf`, `row`, `leaf_index`, `leaf_indices`, `key`
 * or `items`). A request with `path` has no selection field, because the path identifies the leaf. Leaves, rows, leaf indices
 * and keys are private, so errors name the field but never its value.
 */

import type { MerkleBody } from '../../api/submissions.ts';
import {
  ELEMENT_BYTES,
  type ErrorCode,
  packElements,
  parseTreeValue,
  plural,
  sha256Hex,
  ZkraftError,
  zeroLeafError,
} from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import {
  checkProvableShape,
  depthFor,
  MerkleTree,
  pathFromJson,
  type SparsePath,
  sparseInput,
  type TreeHasher,
  type TreeShape,
} from '../../prover/internal.ts';
import type { MerklePath } from '../../prover/types.ts';
import {
  isMemberRequest,
  type KeyRequest,
  memberLeaves,
  type NewBatchItem,
  type PathRequest,
  type TreeReference,
  type TreeStore,
} from '../../store/index.ts';
import { circuitTask, encodeSignals, merkleTask } from '../../tasks/index.ts';
import type { Resources } from '../admission.ts';
import type { Circuits } from '../circuits/cache.ts';
import type { ItemChecks } from './item-checks.ts';
import { provingOrder } from './item-order.ts';
import { ENCODED_COPIES } from './prove-request.ts';
import { fieldError, readTarget, readVersion } from './references.ts';
import { contentOf, type Submitter, type TaskRequest } from './submission.ts';

/** Errors that are specific to Merkle requests. */
export const MERKLE_ERRORS: readonly ErrorCode[] = [
  'invalid_leaves',
  'invalid_leaf',
  'invalid_leaf_index',
  'invalid_depth',
  'invalid_external_hash',
  'invalid_entry',
  'leaf_not_found',
  'wrong_path',
  'wrong_tree_kind',
  'tree_not_found',
  'tree_version_not_found',
  'tree_syncing',
  'prover_crashed',
  'out_of_memory',
];

export interface MerkleDependencies extends Pick<Settings, 'zkp.merkle_tree_depth'> {
  readonly circuits: Circuits;
  readonly trees: Pick<TreeStore, 'get' | 'paths'>;
  readonly hasher: TreeHasher;
  readonly resources: Pick<Resources, 'inline_trees'>;
}

/** Memory for one selected leaf: the pages of its path, the path and the task. A key reserves what its path needs. */
const ITEM_BYTES = 16 * 1024;
const INLINE_TREE_TTL_MS = 30_000;

interface Selected {
  readonly target: PathRequest | KeyRequest;
  readonly externalHash: bigint;
}

/** The items of a request, with `undefined` for each one that has been rejected. */
type Selection = readonly (Selected | undefined)[];

/** Where the paths come from. */
interface Source {
  /** The source's part of `TaskRequest.parsedFields`. */
  readonly parsedFields?: object;
  /** Returns the path of each item, and the circuit for the depth of those paths. Throws if any item is rejected. */
  read(): Promise<{ circuit: PinnedCircuit; paths: readonly (MerklePath | SparsePath)[]; trees?: TreeReference[] }>;
}

export class MerkleRequests {
  readonly #deps: MerkleDependencies;
  /**
   * Trees built from `leaves`. The trees are cached because clients often submit several tasks for one tree. Entries
   * expire quickly, because they hold private leaves. Caching the promise lets concurrent requests share one build.
   * Each owner has its own entries, so that response times do not reveal another owner's leaves.
   */
  readonly #inlineTrees = new Map<string, Promise<MerkleTree>>();

  constructor(deps: MerkleDependencies) {
    this.#deps = deps;
  }

  /** Validates a body that matches `merkleBody`. A list of leaf indices or items is a batch, even if its length is 1. */
  async parse(body: MerkleBody, submitter: Submitter): Promise<TaskRequest> {
    const { admission, itemChecks } = submitter;
    const { isBatch } = itemChecks;
    checkCombination(body);
    const hasKeys = (body.items ?? [body]).some((item) => item.key !== undefined);
    const hasLeaves = (body.items ?? [body]).some((item) => (item.leaf ?? item.row) !== undefined);
    // The proof of a key publishes its entry, and the response for a member shows whether the tree has it. The check
    // precedes every read, and the replay of an idempotency key.
    const revealsContents = body.tree_id !== undefined && (hasKeys || hasLeaves);
    if (revealsContents) submitter.requireScope('leaves');
    const selection = await readSelection(body, itemChecks);
    const leafItems = selection.filter((item) => item !== undefined && !('key' in item.target));
    admission.reserve(leafItems.length * ITEM_BYTES);
    const source = await this.#source(body, submitter, selection);
    return {
      parsedFields: { external_hash: body.external_hash ?? '0', ...source.parsedFields },
      resolve: async () => {
        const { paths, ...found } = await source.read();
        const items = await itemChecks.map(selection, async ({ externalHash }, position): Promise<NewBatchItem> => {
          const path = paths[position] as MerklePath | SparsePath;
          if (!('key' in path)) return merkleTask(path, externalHash);
          admission.reserve(ENCODED_COPIES * ELEMENT_BYTES * path.siblings.length);
          // Every public signal is an input, so an ordinary circuit task binds the whole statement.
          return circuitTask(found.circuit.manifest, await encodeSignals(sparseInput(path, externalHash)));
        });
        const order = isBatch ? await admission.parse(() => provingOrder(paths.map((path) => [path]))) : undefined;
        const content = contentOf(itemChecks.requireAll(items), isBatch, order);
        // A key without the leaves scope could otherwise try each index until it received another key's task.
        const onlyKeyId = submitter.mayReadLeaves ? undefined : submitter.keyId;
        // Proofs of keys share the work for the levels below their paths, even if their roots differ.
        return { group: hasKeys ? '' : String(paths[0]?.root), content, onlyKeyId, ...found };
      },
    };
  }

  async #source(body: MerkleBody, submitter: Submitter, selection: Selection): Promise<Source> {
    if (body.tree_id !== undefined) return this.#treeSource(body.tree_id, body, submitter, selection);
    if (body.leaves === undefined) return this.#pathSource(body);
    return await this.#leavesSource(body.leaves, body, submitter, selection);
  }

  async #leavesSource(
    texts: readonly string[],
    body: MerkleBody,
    submitter: Submitter,
    selection: Selection,
  ): Promise<Source> {
    const { owner, itemChecks } = submitter;
    const leaves = texts.map((text, i) => parseTreeValue(text, `leaves[${i}]`, 'invalid_leaf'));
    const findLeaf = await leafFinder(leaves, selection, this.#deps.hasher);
    const leafIndices = itemChecks.requireAll(await itemChecks.map(selection, findLeaf));
    const depth = depthFor(leaves.length, body.depth, this.#deps['zkp.merkle_tree_depth']);
    const parsedFields = { depth, leaves: packElements(leaves) };
    return {
      parsedFields,
      read: async () => {
        const circuit = await this.#circuit(depth, body);
        // The cache key includes the owner. Otherwise, a fast response would reveal that another owner had submitted
        // the same leaves.
        const key = JSON.stringify([owner, depth, sha256Hex(parsedFields.leaves)]);
        const tree = await this.#inlineTree(owner, key, leaves, depth);
        return { circuit, paths: leafIndices.map((leafIndex) => tree.path(leafIndex)) };
      },
    };
  }

  /** Builds a tree or finds it in the cache. An owner at its share of the cache is served without caching. */
  #inlineTree(owner: string, key: string, leaves: readonly bigint[], depth: number): Promise<MerkleTree> {
    const cached = this.#inlineTrees.get(key);
    if (cached) return cached;
    const tree = MerkleTree.build({ leaves, depth, hasher: this.#deps.hasher });
    const { inline_trees: entries } = this.#deps.resources;
    if (!entries.hasRoom(owner)) return tree;
    const entry = entries.acquire(owner);
    const evict = (): void => {
      clearTimeout(timer);
      entry.release();
      if (this.#inlineTrees.get(key) === tree) this.#inlineTrees.delete(key);
    };
    const timer = setTimeout(evict, INLINE_TREE_TTL_MS).unref();
    this.#inlineTrees.set(key, tree);
    tree.catch(evict);
    return tree;
  }

  #treeSource(idOrName: string, body: MerkleBody, submitter: Submitter, selection: Selection): Source {
    const { trees, hasher } = this.#deps;
    const at = readVersion(body, '');
    return {
      read: async () => {
        const { owner, admission, itemChecks } = submitter;
        // The root of a lean tree can be a leaf, so the error for such a tree must not depend on `root`.
        if (at.root !== undefined) checkShape((await trees.get(owner, idOrName)).shape);
        const targets = selection.filter((item) => item !== undefined).map(({ target }) => target);
        const found = await trees.paths(owner, idOrName, at, targets, hasher, admission.reservePeak);
        const { treeId, shape, version } = found;
        checkShape(shape);
        const outcomes = new Map(targets.map((target, i) => [target, found.paths[i]]));
        const checked = await itemChecks.map(selection, ({ target }) => {
          const outcome = outcomes.get(target) as MerklePath | SparsePath | ZkraftError;
          if (outcome instanceof ZkraftError) throw outcome;
          if (!('key' in outcome)) checkLeaf(outcome.leaf, target.field);
          return outcome;
        });
        const paths = itemChecks.requireAll(checked);
        return { circuit: await this.#circuit(shape.depth, body, shape.kind), paths, trees: [{ id: treeId, version }] };
      },
    };
  }

  #pathSource(body: MerkleBody): Source {
    const path = pathFromJson(body.path);
    return {
      // A path can have fields that are ignored, such as the ID of the request that fetched it.
      parsedFields: { path },
      read: async () => {
        const circuit = await this.#circuit(path.siblings.length, body);
        const root = await this.#deps.hasher.rootOf(path);
        checkLeaf(path.leaf, 'path');
        if (root === path.root) return { circuit, paths: [path] };
        throw fieldError(
          'wrong_path',
          'path',
          'does not lead to its root',
          'check that root, leaf, leaf_index and siblings come from the same version of a Poseidon tree, and that siblings are ordered from the leaf upwards',
        );
      },
    };
  }

  #circuit(depth: number, body: MerkleBody, kind?: 'fixed' | 'sparse'): Promise<PinnedCircuit> {
    const matchesDepth = body.depth === undefined || body.depth === depth;
    if (matchesDepth) return this.#deps.circuits.merkle(depth, body.circuit_version, kind);
    throw fieldError('invalid_depth', 'depth', `is ${body.depth}, but the tree has depth ${depth}`, 'omit depth');
  }
}

/** Checks that the body has one source, one selection and no field that would be ignored. */
function checkCombination(body: MerkleBody): void {
  const requireOne = (fields: readonly [keyof MerkleBody, ...(keyof MerkleBody)[]], remedy: string): void => {
    const [first, second] = fields.filter((field) => body[field] !== undefined);
    if (first === undefined) throw fieldError('invalid_request', fields[0], `is missing: ${remedy}`);
    if (second) throw fieldError('invalid_request', second, `and ${first} were sent together: ${remedy}`);
  };
  requireOne(['leaves', 'tree_id', 'path'], 'send exactly one of leaves, tree_id (a stored tree) and path');
  requireOne(
    ['leaf_index', 'leaf', 'row', 'leaf_indices', 'key', 'items', 'path'],
    body.path === undefined
      ? 'send leaf, row or leaf_index for one leaf, key for one key of a sparse tree, or either leaf_indices or items for several'
      : 'a path already selects its leaf, so send only the path',
  );
  for (const field of ['version', 'root', 'tree_tag'] as const) {
    if (body[field] === undefined || body.tree_id !== undefined) continue;
    throw fieldError('invalid_request', field, `applies only to a stored tree: send tree_id, or omit ${field}`);
  }
  if (body.items !== undefined) requireOne(['items', 'external_hash'], 'set external_hash only in each item');
}

async function readSelection(body: MerkleBody, itemChecks: ItemChecks): Promise<Selection> {
  if (body.items !== undefined) {
    return await itemChecks.map(body.items, (item, i) => ({
      externalHash: parseTreeValue(item.external_hash, `items[${i}].external_hash`, 'invalid_external_hash'),
      target: readTarget(item, `items[${i}]`),
    }));
  }
  const externalHash = parseTreeValue(body.external_hash ?? '0', 'external_hash', 'invalid_external_hash');
  if (body.path !== undefined) return [{ target: { leafIndex: body.path.leaf_index, field: 'path' }, externalHash }];
  if (body.leaf_indices === undefined) return [{ target: readTarget(body, ''), externalHash }];
  return await itemChecks.map(body.leaf_indices, (leafIndex, i) => ({
    target: { leafIndex, field: `leaf_indices[${i}]` },
    externalHash,
  }));
}

/** Returns a function that finds the index of an item among the `leaves` of the request, or throws the item's error. */
async function leafFinder(
  leaves: readonly bigint[],
  selection: Selection,
  hasher: TreeHasher,
): Promise<(item: Selected) => number> {
  const members = selection.flatMap((item) => (item && isMemberRequest(item.target) ? [item.target] : []));
  const named = await memberLeaves(members, hasher);
  const indices = firstIndices(members.length === 0 ? [] : leaves);
  const indexOf = new Map(named.map((leaf, i) => [members[i], indices.get(leaf.toString(16))]));
  return ({ target }) => {
    const { field } = target;
    if ('key' in target) {
      throw fieldError('invalid_request', field, 'applies only to a stored sparse tree: send its tree_id');
    }
    if (isMemberRequest(target)) {
      if ('leaf' in target && target.leaf === 0n) throw zeroLeafError(field, 'invalid_leaf');
      const found = indexOf.get(target);
      if (found !== undefined) return found;
      const problem = 'row' in target ? 'has a hash that is not among leaves' : 'is not among leaves';
      throw fieldError('leaf_not_found', field, problem, 'check the value');
    }
    const leaf = leaves[target.leafIndex];
    if (leaf === undefined) {
      const problem = `must be 0 to ${leaves.length - 1} for ${plural(leaves.length, 'leaf', 'leaves')}`;
      throw fieldError('invalid_leaf_index', field, problem);
    }
    checkLeaf(leaf, field);
    return target.leafIndex;
  };
}

/**
 * Maps each leaf, in hexadecimal, to its first index. V8 hashes only the low 64 bits of a bigint, so with bigint
 * keys a client could make the map take quadratic time.
 */
function firstIndices(leaves: readonly bigint[]): Map<string, number> {
  const indices = new Map<string, number>();
  for (const [index, leaf] of leaves.entries()) {
    const text = leaf.toString(16);
    if (!indices.has(text)) indices.set(text, index);
  }
  return indices;
}

function checkShape(shape: TreeShape): asserts shape is TreeShape & { kind: 'fixed' | 'sparse' } {
  if (shape.kind !== 'sparse') checkProvableShape(shape, 'tree_id');
}

function checkLeaf(leaf: bigint, field: string): void {
  if (leaf !== 0n) return;
  const problem = 'selects a leaf that is zero, which marks a removed or empty position and cannot be proved';
  throw fieldError('invalid_leaf', field, problem, 'select another leaf');
}
