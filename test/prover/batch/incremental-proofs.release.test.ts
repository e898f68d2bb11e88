/**
 * Tests long series of proofs, in which each proof is computed incrementally from the previous one. Sampled proofs are
 * compared with proofs that the wasm backend and the BigInt reference prover compute from scratch.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { parseWtns, parseZkey } from '../../../src/prover/formats/index.ts';
import { type LeafBatch, type LeafCircuit, leafBatches, leafCircuit } from '../../support/leaf-batches.ts';
import { proveGroth16Reference } from '../../support/reference-prover.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { ProofHarness } from '../../support/wasm-proofs.ts';

const DEPTH = scaled(4, 8);
const COUNT = 2 ** DEPTH;

const random = new SeededRandom(SEED);

/** Proves the entire batch incrementally and compares every `interval`-th proof with a proof computed from scratch. */
async function assertEqual(
  fixture: ProofHarness,
  circuit: LeafCircuit,
  { name, leafIndices }: LeafBatch,
  interval: number,
): Promise<void> {
  const prover = fixture.incremental();
  for (const [i, leafIndex] of leafIndices.entries()) {
    const wtns = circuit.witness(leafIndex);
    const blinding = { r: random.bigintBelow(R), s: random.bigintBelow(R) };
    const proof = JSON.stringify(prover.prove(wtns, blinding).proof);
    if (i % interval !== interval - 1) continue;
    assert.equal(proof, JSON.stringify(fixture.proveFrom(wtns, blinding)), `${name}: item ${i}, leaf ${leafIndex}`);
    // Compare only the last sample with the reference prover, which takes seconds per proof.
    if (i + interval < leafIndices.length) continue;
    const reference = proveGroth16Reference(parseZkey(circuit.zkey), parseWtns(wtns), blinding).proof;
    assert.equal(proof, JSON.stringify(reference), `${name}: item ${i} differs from the reference proof`);
  }
  prover.end();
}

describe('long series of proofs', () => {
  it(`sampled incremental proofs equal proofs computed from scratch for a full tree of ${COUNT} leaves`, async () => {
    const leaves = Array.from({ length: COUNT }, (_, i) => BigInt(i + 1) ** 30n);
    const circuit = await leafCircuit(leaves, DEPTH);
    const fixture = await ProofHarness.create('fma2', circuit.zkey, circuit.witness(0));
    const [inOrder, anyOrder] = leafBatches(random, COUNT, COUNT) as [LeafBatch, LeafBatch];
    await assertEqual(fixture, circuit, { ...inOrder, leafIndices: inOrder.leafIndices.slice(1) }, 3);
    await assertEqual(fixture, circuit, anyOrder, 4);
  });

  const longest = scaled(400, 4_096);

  it(`sampled incremental proofs equal proofs computed from scratch in batches of ${COUNT} and ${longest} items with repeated leaves`, async () => {
    const circuit = await leafCircuit([5n, R - 1n, 7n, 8n], 2);
    const fixture = await ProofHarness.create('fma2', circuit.zkey, circuit.witness(0));
    for (const batch of leafBatches(random, 4, COUNT)) await assertEqual(fixture, circuit, batch, 4);
    await assertEqual(fixture, circuit, leafBatches(random, 4, longest)[1] as LeafBatch, 16);
  });
});
