/**
 * The body of `POST /tasks/merkle`: its validation and its resolution to one Merkle path per task.
 *
 * A request has one source (`leaves`, `tree_id` or `path`) and one selection (`leaf_index`, `leaf_indices`, `key` or
 * `items`). A request with `path` has no selection field, because the path identifies the leaf. Leaves, leaf indices and
 * keys are private, so errors name the field but never its value.
 */

import type { MerkleBody } from '../../api/submissions.ts';
import {
  ELEMENT_BYTES,
  type ErrorCode,
  packElements,
  parseElement,
  plural,
  sha256,
  sha256Hex,
  ZkraftError,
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
} from '../../prover/internal.ts';
import type { MerklePath } from '../../prover/types.ts';
import type { NewBatchItem, TreeReference, TreeStore } from '../../store/index.ts';
import { circuitTask, encodeSignals, merkleTask } from '../../tasks/index.ts';
import type { Resources } from '../admission.ts';
import type { Circuits } from '../circuits/cache.ts';
import { ENCODED_COPIES, mapItems } from './prove-request.ts';
import { contentOf, type Submitter, type TaskRequest } from './submission.ts';

/** Errors that are specific to Merkle requests. */
export const MERKLE_ERRORS: readonly ErrorCode[] = [
  'invalid_leaves',
  'invalid_leaf',
  'invalid_leaf_index',
  'invalid_depth',
  'invalid_external_hash',
  'invalid_entry',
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
  readonly trees: Pick<TreeStore, 'paths'>;
  readonly hasher: TreeHasher;
  readonly resources: Pick<Resources, 'inline_trees'>;
}

/** Memory for one selected leaf: the pages of its path, the path and the task. A key reserves what its path needs. */
const ITEM_BYTES = 16 * 1024;
const INLINE_TREE_TTL_MS = 30_000;

type Selected = ({ readonly leafIndex: number } | { readonly key: bigint }) & {
  readonly externalHash: bigint;
  /** The request field that selects the leaf or the key, for error messages. */
  readonly field: string;
};

type SelectedLeaf = Extract<Selected, { leafIndex: number }>;

/** Where the paths come from. `MerkleRequests.#source` in src/gateway/tasks/merkle-request.ts selects the implementation. */
interface Source {
  /** Canonical form of the source that the client specified. This value is part of the request hash. */
  readonly identity: readonly unknown[];
  /** Returns the path of each selected leaf or key, and the circuit for the depth of those paths. */
  read(): Promise<{ circuit: PinnedCircuit; paths: readonly (MerklePath | SparsePath)[]; trees?: TreeReference[] }>;
}

export class MerkleRequests {
  readonly #deps: MerkleDependencies;
  /**
   * Trees built from `leaves`. The trees are cached because clients often submit several tasks for one tree. Entries
   * expire quickly, because they hold private leaves. Caching the promise lets concurrent requests share one build.
   */
  readonly #inlineTrees = new Map<string, Promise<MerkleTree>>();

  constructor(deps: MerkleDependencies) {
    this.#deps = deps;
  }

  /** Validates a body that matches `merkleBody`. A list of leaf indices or items is a batch, even if its length is 1. */
  parse(body: MerkleBody, submitter: Submitter): TaskRequest {
    const { admission } = submitter;
    checkCombination(body);
    const selection = readSelection(body);
    // The proof of a key publishes its entry. The check precedes the replay of an idempotency key.
    const hasKeys = selection.some((item) => 'key' in item);
    if (hasKeys) submitter.requireScope('leaves');
    else admission.reserve(selection.length * ITEM_BYTES);
    const isBatch = body.items !== undefined || body.leaf_indices !== undefined;
    const source = this.#source(body, submitter, selection);
    const selected = selection.map((item) => [
      'key' in item ? String(item.key) : item.leafIndex,
      item.externalHash.toString(16),
    ]);
    return {
      hash: sha256(JSON.stringify(['merkle', source.identity, isBatch, selected, body.circuit_version])),
      // Called by `submit` in src/gateway/tasks/submission.ts.
      resolve: async () => {
        const { paths, ...found } = await source.read();
        const items = await mapItems<Selected, NewBatchItem>(
          selection,
          false,
          async ({ externalHash, field }, position) => {
            const path = paths[position] as MerklePath | SparsePath;
            if ('key' in path) {
              admission.reserve(ENCODED_COPIES * ELEMENT_BYTES * path.siblings.length);
              // Every public signal is an input, so an ordinary circuit task binds the whole statement.
              return circuitTask(found.circuit.manifest, await encodeSignals(sparseInput(path, externalHash)));
            }
            if (path.leaf !== 0n) return merkleTask(path, externalHash);
            throw fieldError(
              'invalid_leaf',
              field,
              'selects a leaf that is zero, which marks a removed or empty position and cannot be proved',
              'select another leaf',
            );
          },
        );
        // Proofs of keys share the work for the levels below their paths, even if their roots differ.
        return { group: hasKeys ? '' : String(paths[0]?.root), content: contentOf(items, isBatch), ...found };
      },
    };
  }

  #source(body: MerkleBody, submitter: Submitter, selection: readonly Selected[]): Source {
    if (body.tree_id !== undefined) return this.#treeSource(body.tree_id, body, submitter, selection);
    const leaves = selection.map((item) => {
      if ('leafIndex' in item) return item;
      throw fieldError('invalid_request', item.field, 'applies only to a stored sparse tree: send its tree_id');
    });
    if (body.leaves === undefined) return this.#pathSource(body);
    return this.#leavesSource(body.leaves, body, submitter.owner, leaves);
  }

  #leavesSource(texts: readonly string[], body: MerkleBody, owner: string, selection: readonly SelectedLeaf[]): Source {
    const leaves = texts.map((text, i) => parseElement(text, `leaves[${i}]`, 'invalid_leaf'));
    const count = leaves.length;
    const outside = selection.find(({ leafIndex }) => leafIndex >= count);
    if (outside)
      throw fieldError(
        'invalid_leaf_index',
        outside.field,
        `must be 0 to ${count - 1} for ${plural(count, 'leaf', 'leaves')}`,
      );
    const depth = depthFor(count, body.depth, this.#deps['zkp.merkle_tree_depth']);
    const identity = ['leaves', depth, sha256Hex(packElements(leaves))];
    return {
      identity,
      read: async () => {
        const circuit = await this.#circuit(depth, body);
        // The cache key includes the owner. Otherwise, a fast response would reveal that another owner had submitted
        // the same leaves.
        const tree = await this.#inlineTree(owner, JSON.stringify([owner, identity]), leaves, depth);
        return { circuit, paths: selection.map(({ leafIndex }) => tree.path(leafIndex)) };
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

  #treeSource(idOrName: string, body: MerkleBody, submitter: Submitter, selection: readonly Selected[]): Source {
    const { trees, hasher } = this.#deps;
    return {
      identity: ['tree', idOrName, body.version, body.depth],
      read: async () => {
        const { owner, admission } = submitter;
        const found = await trees.paths(
          owner,
          idOrName,
          { version: body.version },
          selection,
          hasher,
          admission.reservePeak,
        );
        const { treeId, shape, version, paths } = found;
        if (shape.kind !== 'sparse') checkProvableShape(shape, 'tree_id');
        return { circuit: await this.#circuit(shape.depth, body, shape.kind), paths, trees: [{ id: treeId, version }] };
      },
    };
  }

  #pathSource(body: MerkleBody): Source {
    const path = pathFromJson(body.path);
    return {
      identity: ['path', body.depth, sha256Hex(packElements([path.root, path.leaf, ...path.siblings]))],
      read: async () => {
        const circuit = await this.#circuit(path.siblings.length, body);
        const root = await this.#deps.hasher.rootOf(path);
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
    ['leaf_index', 'leaf_indices', 'key', 'items', 'path'],
    body.path === undefined
      ? 'send leaf_index for one leaf, key for one key of a sparse tree, or either leaf_indices or items for several'
      : 'a path already selects its leaf, so send only the path',
  );
  if (body.version !== undefined && body.tree_id === undefined) {
    throw fieldError('invalid_request', 'version', 'applies only to a stored tree: send tree_id, or omit version');
  }
  if (body.items !== undefined) requireOne(['items', 'external_hash'], 'set external_hash only in each item');
}

function readSelection(body: MerkleBody): Selected[] {
  const keyAt = (text: string, field: string) => ({ key: parseElement(text, field, 'invalid_entry'), field });
  if (body.items !== undefined) {
    return body.items.map(({ leaf_index: leafIndex, key, external_hash: text }, i) => {
      const externalHash = parseElement(text, `items[${i}].external_hash`, 'invalid_external_hash');
      const field = `items[${i}].leaf_index`;
      if (key === undefined && leafIndex !== undefined) return { leafIndex, externalHash, field };
      if (key !== undefined && leafIndex === undefined) return { ...keyAt(key, `items[${i}].key`), externalHash };
      throw fieldError('invalid_request', field, 'or, for a sparse tree, key is required: send exactly one of them');
    });
  }
  const externalHash = parseElement(body.external_hash ?? '0', 'external_hash', 'invalid_external_hash');
  if (body.key !== undefined) return [{ ...keyAt(body.key, 'key'), externalHash }];
  if (body.path !== undefined) return [{ leafIndex: body.path.leaf_index, externalHash, field: 'path' }];
  if (body.leaf_index !== undefined) return [{ leafIndex: body.leaf_index, externalHash, field: 'leaf_index' }];
  return (body.leaf_indices ?? []).map((leafIndex, i) => ({ leafIndex, externalHash, field: `leaf_indices[${i}]` }));
}

const fieldError = (code: ErrorCode, field: string, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError(code, `${field} ${problem}`, { field, remedy });
