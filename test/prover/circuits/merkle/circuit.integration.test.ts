import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { explainMerkleFailure, merkleWires, STANDARD_DEPTHS } from '../../../../src/prover/circuits/merkle/index.ts';
import { parseR1cs } from '../../../../src/prover/formats/index.ts';
import type { CompiledCircuit } from '../../../../src/prover/setup/index.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { isCodedError } from '../../../support/coded-errors.ts';
import { cachedCompile, merkleSource } from '../../../support/compiled-circuits.ts';
import { scaled } from '../../../support/scale.ts';
import { accepts, DEPTH, NON_BINARY_BIT, occurs, WRONG_LEAF, ZERO_LEAF } from './forged-inputs.ts';

let real: CompiledCircuit;

before(async () => {
  real = await cachedCompile(merkleSource(DEPTH));
});

describe('the Merkle circuit', () => {
  it('the Merkle circuit has 242 * depth + 2 constraints and two public signals', () => {
    assert.equal(parseR1cs(real.r1cs).constraints, 242 * DEPTH + 2);
    assert.equal(parseR1cs(real.r1cs).publics, 2);
  });

  it('the Merkle circuit rejects a zero leaf with a valid path to a padding position [mutant:zero-leaf-provable]', () => {
    assert.ok(!accepts(real, ZERO_LEAF));
  });

  it('the Merkle circuit rejects non-binary path bits, which would allow proving an arbitrary leaf [mutant:path-bits-unconstrained]', () => {
    assert.ok(!accepts(real, NON_BINARY_BIT));
  });

  it('the Merkle circuit rejects a path that does not lead to the root', () => {
    const calculator = new WitnessCalculator(real.wasm);
    assert.throws(
      () => calculator.run(WRONG_LEAF, { explain: explainMerkleFailure }),
      isCodedError('wrong_path', /lead to the root/),
    );
  });

  it('externalHash appears in at least one constraint of the Merkle circuit', () => {
    assert.ok(occurs(real, merkleWires(DEPTH).externalHash));
  });

  it('the Merkle circuit places its inputs on the wires that merkleWires returns', async () => {
    for (const depth of scaled([1, 8], [1, ...STANDARD_DEPTHS])) {
      const { symbols, r1cs } = await cachedCompile(merkleSource(depth));
      const wireOf = new Map(symbols.split('\n').map((line) => [line.split(',')[3], Number(line.split(',')[1])]));
      const wires = merkleWires(depth);
      assert.equal(wireOf.get('main.root'), wires.root);
      assert.equal(wireOf.get('main.externalHash'), wires.externalHash);
      assert.equal(wireOf.get('main.leaf'), wires.leaf);
      for (let level = 0; level < depth; level++) {
        assert.equal(wireOf.get(`main.siblings[${level}]`), wires.siblings[level]);
        assert.equal(wireOf.get(`main.pathBits[${level}]`), wires.pathBits[level]);
      }
      assert.equal(parseR1cs(r1cs).constraints, 242 * depth + 2);
    }
  });
});
