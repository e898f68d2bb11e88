import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../../../src/common/index.ts';
import type { Hash2 } from '../../../../src/prover/bn254/index.ts';
import { poseidon2Reference } from '../../../../src/prover/bn254/index.ts';
import {
  explainMerkleFailure,
  merkleInput,
  merkleWires,
  STANDARD_DEPTHS,
} from '../../../../src/prover/circuits/merkle/index.ts';
import { parseR1cs, visitTerms } from '../../../../src/prover/formats/index.ts';
import type { CompiledCircuit } from '../../../../src/prover/setup/index.ts';
import type { CircuitInput } from '../../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { isCodedError, thrownCode } from '../../../support/coded-errors.ts';
import { cachedCompile, merkleSource } from '../../../support/compiled-circuits.ts';
import { FULL_SIZE, scaled } from '../../../support/scale.ts';
import { SmallMerkleTree } from '../../../support/small-tree.ts';

const DEPTH = 2;
const SOURCE = readFileSync(join(PACKAGE_ROOT, 'circuits/merkle/merkle-inclusion.circom'), 'utf8');

let hash: Hash2;
let real: CompiledCircuit;

before(async () => {
  hash = poseidon2Reference;
  real = await cachedCompile(merkleSource(DEPTH));
});

/**
 * Compiles the circuit with the constraint `text` replaced by `instead`, to show that an attack succeeds without that
 * constraint. Each variant takes seconds to compile, so only `npm run test:long` runs these control cases.
 */
async function without(text: string, instead = ''): Promise<CompiledCircuit> {
  assert.ok(SOURCE.includes(text), `the circuit source must contain "${text}"`);
  const main = `component main {public [root, externalHash]} = MerkleInclusion(${DEPTH});`;
  return await cachedCompile({ text: `${SOURCE.replace(text, instead)}\n${main}\n`, poseidonInputs: 2 });
}

const accepts = (circuit: CompiledCircuit, input: CircuitInput): boolean =>
  thrownCode(() => new WitnessCalculator(circuit.wasm).run(input)) === undefined;

describe('the Merkle circuit', () => {
  it('the Merkle circuit has 242 * depth + 2 constraints and two public signals', () => {
    assert.equal(parseR1cs(real.r1cs).constraints, 242 * DEPTH + 2);
    assert.equal(parseR1cs(real.r1cs).publics, 2);
  });

  it('the Merkle circuit rejects a zero leaf with a valid path to a padding position [mutant:zero-leaf-provable]', async () => {
    // Position 3 of a three-leaf tree holds padding, so this path is valid for the value zero.
    const leaves = [5n, 6n, 7n];
    const tree = new SmallMerkleTree(hash, leaves, DEPTH);
    const path = { root: tree.root, siblings: [7n, hash(5n, 6n)] };
    const forged = merkleInput({ leaf: 0n, leafIndex: 3, externalHash: 0n, path });
    assert.ok(!accepts(real, forged));
    if (FULL_SIZE)
      assert.ok(accepts(await without('NonZero()(leaf);'), forged), 'the attack must succeed without the constraint');
  });

  it('the Merkle circuit rejects non-binary path bits, which would allow proving an arbitrary leaf [mutant:path-bits-unconstrained]', async () => {
    const tree = new SmallMerkleTree(hash, [5n, 6n, 7n], DEPTH);
    // Forge a path with the non-binary path bit b = 95/189. With node = 100 and sibling = -89, the circuit computes
    // left = node + b * (sibling - node) = 5 and right = 6, which are the real leaves.
    const P = 21888242871839275222246405745257275088548364400416034343698204186575808495617n;
    const inverse = (a: bigint): bigint => power(((a % P) + P) % P, P - 2n);
    const power = (base: bigint, exponent: bigint): bigint =>
      exponent === 0n ? 1n : (power((base * base) % P, exponent >> 1n) * (exponent & 1n ? base : 1n)) % P;
    const leaf = 100n;
    const sibling = (((5n + 6n - leaf) % P) + P) % P;
    const bit = ((((5n - leaf) * inverse(sibling - leaf)) % P) + P) % P;
    const forged: CircuitInput = {
      root: tree.root.toString(),
      externalHash: '0',
      leaf: leaf.toString(),
      siblings: [sibling.toString(), hash(7n, 0n).toString()],
      pathBits: [bit.toString(), '0'],
    };
    assert.ok(!accepts(real, forged));
    if (FULL_SIZE)
      assert.ok(
        accepts(await without('pathBit * (1 - pathBit) === 0;'), forged),
        'the attack must succeed without the constraint',
      );
  });

  it('the Merkle circuit rejects a path that does not lead to the root', async () => {
    const tree = new SmallMerkleTree(hash, [5n, 6n, 7n], DEPTH);
    const forged = merkleInput({ leaf: 8n, leafIndex: 1, externalHash: 0n, path: tree.path(1) });
    const calculator = new WitnessCalculator(real.wasm);
    assert.throws(
      () => calculator.run(forged, { explain: explainMerkleFailure }),
      isCodedError('wrong_path', /lead to the root/),
    );
    if (FULL_SIZE)
      assert.ok(
        accepts(await without('TopIsRoot()(node[depth], root);'), forged),
        'the attack must succeed without the constraint',
      );
  });

  it('externalHash appears in at least one constraint of the Merkle circuit', async () => {
    const occurs = (circuit: CompiledCircuit, wire: number): boolean => {
      let found = false;
      visitTerms(parseR1cs(circuit.r1cs), (_matrix, _row, at) => {
        found ||= at === wire;
      });
      return found;
    };
    assert.ok(occurs(real, merkleWires(DEPTH).externalHash));
    if (!FULL_SIZE) return;
    const loose = await without('signal externalHashSquared <== externalHash * externalHash;');
    assert.ok(!occurs(loose, merkleWires(DEPTH).externalHash));
    assert.ok(occurs(loose, merkleWires(DEPTH).root), 'the check must detect constrained wires');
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
