/** The family `merkle-sparse-<depth>`, which proves that a public key is present in a sparse tree, or absent from it. */
import type { SparsePath } from '../trees/path.ts';
import type { CircuitInput } from '../types.ts';
import type { CircuitFamily } from './family.ts';

export const sparseFamily: CircuitFamily<'depth'> = {
  type: 'merkle-sparse',
  parameters: ['depth'],
  limits: 'DEPTH from 2 to 254',
  accepts: ({ depth }) => depth >= 2 && depth <= 254,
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
