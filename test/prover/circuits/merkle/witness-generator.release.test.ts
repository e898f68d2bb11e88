/** Compares the built-in witness generator with circom's calculator with every kernel module, at full size at every depth. */
import { before, describe, it } from 'node:test';
import type { Hash2 } from '../../../../src/prover/bn254/index.ts';
import { MERKLE_DEPTH_MAX } from '../../../../src/prover/circuits/merkle/index.ts';
import { oraclePoseidon } from '../../../support/merkle-circuits.ts';
import {
  allGenerators,
  assertMatchesCalculator,
  compileDepth,
  type NamedGenerator,
  treeStatements,
} from '../../../support/merkle-witnesses.ts';
import { SEED, scaled } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';

const ALL_DEPTHS = Array.from({ length: MERKLE_DEPTH_MAX }, (_, i) => i + 1);

let hash: Hash2;
let generators: readonly NamedGenerator[];

before(async () => {
  hash = await oraclePoseidon();
  generators = await allGenerators();
});

describe('MerkleWitnessGenerator', () => {
  for (const depth of scaled([3, 20, MERKLE_DEPTH_MAX], ALL_DEPTHS)) {
    it(`MerkleWitnessGenerator matches the circom witness calculator at depth ${depth}`, async () => {
      const compiled = await compileDepth(depth);
      for (const statement of treeStatements(hash, depth, new SeededRandom(SEED + depth))) {
        for (const generator of generators) assertMatchesCalculator(compiled, generator, statement);
      }
    });
  }
});
