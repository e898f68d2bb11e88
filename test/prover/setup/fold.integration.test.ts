/** Adds folded points to finished keys, and checks that the keys then give the same proofs. */

import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { checkFoldedPoints, verifyCeremony } from '../../../src/prover/setup/index.ts';
import { assertSameBytes, ours, snarkjs, withPtau, zkraftWith } from '../../support/ceremonies.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, cachedSetup, merkleSource } from '../../support/compiled-circuits.ts';
import { withoutFolded } from '../../support/folded-points.ts';
import { verificationKeyFromZkey } from '../../support/key-request.ts';
import { merkleCase } from '../../support/proof-cases.ts';
import { scaled } from '../../support/scale.ts';
import { closeSnarkjs, snarkjsProve, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { ProofHarness } from '../../support/wasm-proofs.ts';
import { writeWtns } from '../../support/wtns.ts';
import { ALL_CIRCUITS, FEW_CIRCUITS, randomCircuit } from './odd-circuits.ts';

after(closeSnarkjs);

const onThreads = zkraftWith({ threads: 2 });
const chain = chainCircuit(9);
const chainFiles = async () => ({ r1cs: chain.r1cs, wtns: writeWtns(chain.witness(5n, 6n)) });
const merkleFiles = async () => ({ ...(await cachedCompile(merkleSource(4))), ...(await merkleCase(4)) });

// Each kind of key has another highest power of tau in its H points.
const KEYS = [
  ['a key that fills its ptau file', chainFiles, {}, ours.contribute],
  ['a key from a larger ptau file', chainFiles, { capacity: 64 }, snarkjs.contribute],
  ['a key that was imported from bellman', chainFiles, { capacity: 64 }, snarkjs.contributeAsBellman],
  ['a key for merkle-4', merkleFiles, {}, onThreads.contribute],
] as const;
for (const [name, filesOf, options, contribute] of scaled(KEYS.slice(0, 1), [...KEYS])) {
  it(`${name} gives the same proof after folding, and snarkjs verifies it and proves with it`, async () => {
    const { r1cs, wtns } = await filesOf();
    const inputs = await withPtau(r1cs, options);
    const original = await contribute(await ours.init(inputs));
    const folded = await ours.fold(original, r1cs);
    assert.equal(openZkey(folded).isFolded, true);
    const proofWith = async (zkey: Uint8Array) =>
      (await ProofHarness.create('int2', zkey, wtns, 'plain')).prove({ r: R / 3n, s: R / 7n });
    assert.deepEqual(await proofWith(folded), await proofWith(original));

    assert.deepEqual(await snarkjs.verify(folded, inputs), await ours.verify(original, inputs));
    const { proof, publicSignals } = await snarkjsProve(folded, wtns);
    assert.equal(await snarkjsVerify(verificationKeyFromZkey(original), publicSignals, proof), true);
    assert.equal((await verifyCeremony({ zkey: folded, ...inputs }, { threads: 0 })).isFolded, true);
  });
}

const CIRCUITS = scaled(FEW_CIRCUITS, {
  ...ALL_CIRCUITS,
  'more than 2^14 rows': () => randomCircuit(2 ** 14 + 100, 500),
});
for (const [name, r1csOf] of Object.entries(CIRCUITS)) {
  it(`folding restores the points that the development setup computed from its secrets, which pass the check: ${name}`, async () => {
    const r1cs = r1csOf();
    const { zkey } = await cachedSetup(r1cs);
    assertSameBytes(await scaled(ours, onThreads).fold(withoutFolded(zkey), r1cs), zkey);
    await checkFoldedPoints({ zkey, r1cs }, { threads: 0 });
  });
}

const inputs = await withPtau(chain.r1cs);
const initial = await ours.init(inputs);
const folded = await ours.fold(initial, chain.r1cs);

it('folding a folded key changes nothing', async () => {
  assertSameBytes(await ours.fold(folded, chain.r1cs), folded);
});

it('a contribution and a beacon drop the folded points', async () => {
  assert.equal(openZkey(await ours.contribute(folded)).ranges.folded, undefined);
  assertSameBytes(await ours.beacon(folded), await ours.beacon(initial));
});

it("folding rejects another circuit's r1cs file, even if it has the same sizes", async () => {
  const { zkey } = await cachedSetup(randomCircuit(13, 9));
  for (const r1cs of [chain.r1cs, randomCircuit(12, 9)]) {
    await assert.rejects(ours.fold(zkey, r1cs), isCodedError('zkey_invalid', /another circuit/));
  }
});
