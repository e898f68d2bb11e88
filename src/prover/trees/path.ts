/** Merkle paths and their JSON form, which the CLI and the gateway both write and read. */
import { parseElement, parseTreeValue, type TreePath, ZkraftError } from '../../common/core/index.ts';
import type { MerklePath } from '../types.ts';
import { checkProvableShape, MERKLE_DEPTH_MAX } from './shape.ts';

export type { TreePath };

/** A `TreePath` with field elements as decimal strings. */
export type PathJson = {
  root: string;
  leaf: string;
  leaf_index: number;
  siblings: string[];
  path_indices: number[];
  index?: number;
  zero_value?: string;
};

/** Converts a path to the JSON of the HTTP API, which `client.prove` accepts as `path`. */
export const pathToJson = (path: TreePath): PathJson => ({
  root: String(path.root),
  leaf: String(path.leaf),
  leaf_index: path.leafIndex,
  siblings: path.siblings.map(String),
  path_indices: [...path.pathIndices],
  ...(path.index === undefined ? {} : { index: path.index }),
  ...(path.zeroValue === undefined ? {} : { zero_value: String(path.zeroValue) }),
});

/** The proof that a key is present in a sparse tree, or absent from it. */
export interface SparsePath {
  readonly root: bigint;
  readonly key: bigint;
  readonly exists: boolean;
  /** The key's value, or 0 if the key is absent. */
  readonly value: bigint;
  /** One sibling for each level of the tree's depth, from the root downwards. Those below the end of the path are 0. */
  readonly siblings: readonly bigint[];
  /** If the path of an absent key ends at another entry, that entry's key and value. Otherwise 0. */
  readonly oldKey: bigint;
  readonly oldValue: bigint;
  /** Whether the path ends at an empty subtree. */
  readonly isOld0: boolean;
}

/** Returns a path with field elements as decimal strings. All fields but `exists` are inputs of circomlib's `SMTVerifier`. */
export const sparsePathToJson = (path: SparsePath) => ({
  root: String(path.root),
  key: String(path.key),
  exists: path.exists,
  value: String(path.value),
  siblings: path.siblings.map(String),
  old_key: String(path.oldKey),
  old_value: String(path.oldValue),
  is_old0: Number(path.isOld0),
  fnc: Number(!path.exists),
});

/**
 * Parses a path for the built-in Merkle circuits, ignoring unknown properties. Throws `invalid_request`, `invalid_leaf`
 * or `invalid_leaf_index`. Use `TreeHasher.rootOf` to check that the path leads to its root.
 */
export function pathFromJson(json: unknown): MerklePath {
  const invalid = (field: string, rule: string, code: 'invalid_request' | 'invalid_leaf_index' = 'invalid_request') =>
    new ZkraftError(code, `${field} must be ${rule}`, { field });
  const element = (text: unknown, name: string): bigint => parseElement(text, `path.${name}`, 'invalid_request');
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    throw invalid('path', 'a JSON object with root, leaf, leaf_index and siblings');
  }
  const path = json as Record<string, unknown>;
  const { siblings, leaf_index: leafIndex, path_indices: bits } = path;
  checkPathFormat(path);
  if (path.is_old0 !== undefined)
    throw invalid('path', 'the path of a leaf; to prove a key, give its tree and the key');
  if (!Array.isArray(siblings) || siblings.length < 1 || siblings.length > MERKLE_DEPTH_MAX) {
    throw invalid('path.siblings', `an array of 1 to ${MERKLE_DEPTH_MAX} field elements`);
  }
  const depth = siblings.length;
  checkProvableShape({ kind: 'fixed', depth, zeroValue: element(path.zero_value ?? '0', 'zero_value') }, 'path');
  if (typeof leafIndex !== 'number' || !Number.isInteger(leafIndex) || leafIndex < 0 || leafIndex >= 2 ** depth) {
    throw invalid('path.leaf_index', `an integer from 0 to ${2 ** depth - 1}`, 'invalid_leaf_index');
  }
  const hasBitsOfIndex =
    Array.isArray(bits) && bits.length === depth && indexBits(leafIndex, depth).every((bit, i) => bit === bits[i]);
  if (bits !== undefined && !hasBitsOfIndex) {
    throw invalid('path.path_indices', `omitted or list the ${depth} bits of leaf_index, least significant first`);
  }
  return {
    root: element(path.root, 'root'),
    leaf: parseTreeValue(path.leaf, 'path.leaf', 'invalid_leaf'),
    leafIndex,
    siblings: siblings.map((sibling, i) => element(sibling, `siblings[${i}]`)),
  };
}

/**
 * Throws `invalid_request` for a path that another library wrote, and says how to convert it. `indexField` is the name
 * that the caller expects for the leaf's index. Also throws for the path of a lean tree, which cannot be converted.
 */
export function checkPathFormat(given: unknown, indexField: 'leaf_index' | 'leafIndex' = 'leaf_index'): void {
  const path = Object(given);
  const foreign = (format: string, remedy: string) =>
    new ZkraftError('invalid_request', `path has the format of ${format}`, { field: 'path', remedy });
  const asStrings = indexField === 'leaf_index' ? ', with the nodes as strings' : ', with the nodes as bigints';
  if (path.index !== undefined || path.kind === 'lean') checkProvableShape({ kind: 'lean' }, 'path');
  if (path.siblings === undefined && path.pathElements !== undefined) {
    const converted = `{ root: pathRoot, leaf, ${indexField}, siblings: pathElements }`;
    throw foreign(
      'fixed-merkle-tree',
      `convert it to ${converted}${asStrings}; take the leaf and its index from your tree`,
    );
  }
  if (Array.isArray(path.siblings?.[0])) {
    const converted = `{ root, leaf, ${indexField}: leafIndex, siblings: siblings.flat() }`;
    throw foreign('@zk-kit/imt', `convert it to ${converted}${asStrings}`);
  }
  if (path[indexField] === undefined && path.leafIndex !== undefined) {
    throw foreign("zkraft's prover", 'convert it with pathToJson, or rename leafIndex to leaf_index');
  }
}

/** Returns the `depth` bits of a leaf index, least significant first. */
export const indexBits = (leafIndex: number, depth: number): number[] =>
  Array.from({ length: depth }, (_, level) => Math.floor(leafIndex / 2 ** level) % 2);
