/** The family `merkle-<depth>`, which proves that a private leaf is in a tree. */
import { invariant } from '../../../common/core/index.ts';
import { type Witness, witnessValue } from '../../formats/index.ts';
import type { CircuitInput } from '../../types.ts';
import type { CircuitFamily } from '../family.ts';
import { explainMerkleFailure, MERKLE_IDS, MERKLE_PUBLIC_SIGNALS, merkleWires, readMerkleInputs } from './circuit.ts';
import { mapMerkleWires } from './wire-map.ts';
import { createMerkleGenerator, matchesCalculator } from './witness-generator.ts';

export const merkleFamily: CircuitFamily<'depth'> = {
  ...MERKLE_IDS,
  define: ({ depth }) => ({
    file: 'merkle/merkle-inclusion.circom',
    main: `MerkleInclusion(${depth})`,
    poseidonInputs: 2,
    publicInputs: MERKLE_PUBLIC_SIGNALS,
    witnesses: {
      generator: {
        create: createMerkleGenerator,
        mapWires: (names) => mapMerkleWires(names, depth),
        matchesCalculator,
      },
      explain: explainMerkleFailure,
      check: (witness, input) => checkStatement(witness, input, depth),
    },
  }),
};

/**
 * Checks that the witness contains the requested leaf, leaf index, root and external hash. Verifying the proof is not
 * enough: the leaf is private, so a proof for any other leaf of the tree would also verify.
 */
function checkStatement(witness: Witness, input: CircuitInput, depth: number): void {
  const wires = merkleWires(depth);
  const inputs = readMerkleInputs(input, depth);
  invariant(
    inputs !== undefined &&
      (['root', 'externalHash', 'leaf'] as const).every(
        (name) => witnessValue(witness, wires[name]) === inputs[name],
      ) &&
      wires.pathBits.every((wire, level) => witnessValue(witness, wire) === inputs.pathBits[level]),
    `the witness computed for merkle-${depth} must match the requested statement`,
  );
}
