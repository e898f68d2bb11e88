/**
 * Checks that an incremental proof, which is derived from the previous proof, equals a proof computed from
 * scratch with the same blinding factors r and s.
 */
import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { parseWtns, parseZkey } from '../../../src/prover/formats/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { TIER_NAMES } from '../../support/kernels.ts';
import { type LeafCircuit, leafBatches, leafCircuit } from '../../support/leaf-batches.ts';
import { type Blinding, proveGroth16Reference } from '../../support/reference-prover.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { ProofHarness } from '../../support/wasm-proofs.ts';
import { writeWtns } from '../../support/wtns.ts';

const random = new SeededRandom(SEED);
const blinding = (): Blinding => ({ r: random.bigintBelow(R), s: random.bigintBelow(R) });
const json = (proof: unknown): string => JSON.stringify(proof);

const DIFFERENT = [5n, 6n, R - 1n, 7n];
/** Identical leaves, whose paths differ only in their path bits. */
const EQUAL = [9n, 9n, 9n, 9n];

let circuits: readonly { readonly name: string; readonly circuit: LeafCircuit }[];
before(async () => {
  circuits = [
    { name: 'distinct leaves', circuit: await leafCircuit(DIFFERENT, 2) },
    { name: 'equal leaves', circuit: await leafCircuit(EQUAL, 2) },
    { name: 'a single leaf', circuit: await leafCircuit([3n], 1) },
  ];
});

describe('incremental proofs of a custom circuit', () => {
  it('incrementally computed proofs equal the BigInt reference proofs for similar and dissimilar witnesses', async () => {
    const circuit = chainCircuit(6);
    const { zkey } = await cachedSetup(circuit.r1cs);
    // The sequence includes a repeated value, values that differ by 1, a negated value, zero and large values. The last
    // difference is 2^32 - 1 modulo R, so that its lowest word is the largest that does not carry.
    const witnesses = [3n, 3n, 4n, R - 4n, 0n, 1n, R - 1n, 2n ** 200n, R - 1n, 2n ** 32n - 2n].map((x) =>
      writeWtns(circuit.witness(x, x === 1n ? 0n : 12345n)),
    );
    const fixture = await ProofHarness.create('fma2', zkey, witnesses[0] as Uint8Array);
    const prover = fixture.incremental();
    witnesses.forEach((wtns, i) => {
      const blindings = [blinding(), { r: 1n, s: 0n }, { r: R - 1n, s: 1n }];
      for (const each of scaled([blindings[i % 3] as Blinding], blindings)) {
        const expected = proveGroth16Reference(parseZkey(zkey), parseWtns(wtns), each).proof;
        assert.equal(json(prover.prove(wtns, each).proof), json(expected), `witness ${i}, r = ${each.r}`);
      }
    });
    prover.end();
  });
});

for (const name of TIER_NAMES) {
  it(`incrementally computed Merkle proofs equal proofs computed from scratch (${name} kernels)`, async () => {
    const sampled = name === TIER_NAMES[0] ? circuits : circuits.slice(0, 1);
    for (const { name: label, circuit } of scaled(sampled, circuits)) {
      const fixture = await ProofHarness.create(name, circuit.zkey, circuit.witness(0));
      const leaves = label === 'a single leaf' ? 1 : 4;
      // Cache the proofs that are computed from scratch. These proofs depend only on the witness and the blinding
      // factors.
      const blindings = Array.from({ length: scaled(1, 3) }, blinding);
      const cache = new Map<string, string>();
      const independent = (leafIndex: number, blindingIndex: number): string => {
        const known = cache.get(`${leafIndex} ${blindingIndex}`);
        const proof =
          known ?? json(fixture.proveFrom(circuit.witness(leafIndex), blindings[blindingIndex] as Blinding));
        cache.set(`${leafIndex} ${blindingIndex}`, proof);
        return proof;
      };
      for (const count of scaled([3], [1, 2, 3, 7])) {
        for (const batch of leafBatches(random, leaves, count)) {
          const prover = fixture.incremental();
          batch.leafIndices.forEach((leafIndex, i) => {
            const blindingIndex = random.below(blindings.length);
            const { proof } = prover.prove(circuit.witness(leafIndex), blindings[blindingIndex] as Blinding);
            assert.equal(
              json(proof),
              independent(leafIndex, blindingIndex),
              `${label}, ${count} items ${batch.name}, item ${i}`,
            );
          });
          prover.end();
        }
      }
    }
  });
}
