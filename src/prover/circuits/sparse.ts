/** The family `merkle-sparse-<depth>`, which proves that a public key is present in a sparse tree, or absent from it. */
import { parseElement } from '../../common/core/index.ts';
import type { SparsePath } from '../trees/path.ts';
import { checkDepth, SPARSE_DEPTHS } from '../trees/shape.ts';
import type { CircuitInput } from '../types.ts';
import type { CircuitFamily } from './family.ts';

export const sparseFamily: CircuitFamily<'depth'> = {
  type: 'merkle-sparse',
  parameters: ['depth'],
  limits: `DEPTH from ${SPARSE_DEPTHS.min} to ${SPARSE_DEPTHS.max}`,
  accepts: ({ depth }) => depth >= SPARSE_DEPTHS.min && depth <= SPARSE_DEPTHS.max,
  define: ({ depth }) => ({
    file: 'sparse/merkle-sparse.circom',
    main: `MerkleSparse(${depth})`,
    poseidonInputs: [2, 3],
    publicInputs: ['root', 'key', 'exists', 'value', 'externalHash'],
  }),
};

/** Returns `merkle-sparse-<depth>`, without checking the depth. */
export const sparseCircuitId = (depth: number): string => `${sparseFamily.type}-${depth}`;

/** Builds the input of `merkle-sparse-<depth>` from a lookup in a tree of that depth. */
export const sparseInput = (path: SparsePath, externalHash: bigint): CircuitInput => ({
  root: path.root,
  key: path.key,
  exists: BigInt(path.exists),
  value: path.value,
  externalHash,
  siblings: path.siblings,
  oldKey: path.oldKey,
  oldValue: path.oldValue,
  isOld0: BigInt(path.isOld0),
});

/**
 * Parses the JSON form of a lookup, ignoring unknown properties. Returns undefined for other JSON, such as the path of a
 * leaf. Throws `invalid_request` or `invalid_depth`.
 */
export function sparsePathFromJson(json: unknown): SparsePath | undefined {
  const { siblings, ...path } = (json ?? {}) as Record<string, unknown>;
  if (path.is_old0 === undefined || !Array.isArray(siblings)) return undefined;
  checkDepth(siblings.length, SPARSE_DEPTHS);
  const element = (name: string, text = path[name]): bigint => parseElement(text, `path.${name}`, 'invalid_request');
  return {
    root: element('root'),
    key: element('key'),
    exists: path.exists === true,
    value: element('value'),
    siblings: siblings.map((sibling, i) => element(`siblings[${i}]`, sibling)),
    oldKey: element('old_key'),
    oldValue: element('old_value'),
    isOld0: path.is_old0 === 1,
  };
}
