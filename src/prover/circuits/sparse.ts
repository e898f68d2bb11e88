/** The family `merkle-sparse-<depth>`, which proves that a public key is present in a sparse tree, or absent from it. */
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
