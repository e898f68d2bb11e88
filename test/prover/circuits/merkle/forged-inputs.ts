import { Fr, poseidon2Reference as hash } from '../../../../src/prover/bn254/index.ts';
import { merkleInput } from '../../../../src/prover/circuits/merkle/index.ts';
import { parseR1cs, visitTerms } from '../../../../src/prover/formats/index.ts';
import type { CompiledCircuit } from '../../../../src/prover/setup/index.ts';
import type { CircuitInput } from '../../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { thrownCode } from '../../../support/coded-errors.ts';
import { SmallMerkleTree } from '../../../support/small-tree.ts';

export const DEPTH = 2;

const tree = new SmallMerkleTree(hash, [5n, 6n, 7n], DEPTH);

/** Position 3 of a three-leaf tree holds padding, so this path is valid for the value zero. */
export const ZERO_LEAF = merkleInput({
  leaf: 0n,
  leafIndex: 3,
  externalHash: 0n,
  path: { root: tree.root, siblings: [7n, hash(5n, 6n)] },
});

/**
 * With the path bit b = 95/189, node = 100 and sibling = -89, the circuit computes left = node + b * (sibling - node) = 5
 * and right = 6, which are the real leaves.
 */
export const NON_BINARY_BIT: CircuitInput = {
  root: tree.root.toString(),
  externalHash: '0',
  leaf: '100',
  siblings: [Fr.modulus - 89n, hash(7n, 0n)].map(String),
  pathBits: [Fr.mul(95n, Fr.inverse(189n)).toString(), '0'],
};

export const WRONG_LEAF = merkleInput({ leaf: 8n, leafIndex: 1, externalHash: 0n, path: tree.path(1) });

export const accepts = (circuit: CompiledCircuit, input: CircuitInput): boolean =>
  thrownCode(() => new WitnessCalculator(circuit.wasm).run(input)) === undefined;

/** Returns whether a wire appears in any constraint. */
export const occurs = (circuit: CompiledCircuit, wire: number): boolean => {
  let found = false;
  visitTerms(parseR1cs(circuit.r1cs), (_matrix, _row, at) => {
    found ||= at === wire;
  });
  return found;
};
