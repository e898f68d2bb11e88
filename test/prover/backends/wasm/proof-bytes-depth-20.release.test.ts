/**
 * Checks that snarkjs and every kernel module produce the same proof as the reference prover for the depth-20 Merkle
 * circuit, given the same blinding factors r and s.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { parseWtns, parseZkey } from '../../../../src/prover/formats/index.ts';
import { TIER_NAMES } from '../../../support/kernels.ts';
import { merkleCase, type ProofCase } from '../../../support/proof-cases.ts';
import { proveGroth16Reference } from '../../../support/reference-prover.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { snarkjsProveWith } from '../../../support/snarkjs-blinding.ts';
import { closeSnarkjs } from '../../../support/snarkjs-oracle.ts';
import { ProofHarness } from '../../../support/wasm-proofs.ts';

const DEPTH = 20;

describe(`proofs at depth ${DEPTH} with fixed blinding`, () => {
  const random = new SeededRandom(2020);
  const blinding = { r: random.bigintBelow(R), s: random.bigintBelow(R) };
  let deep: ProofCase;
  let expected: string;
  before(async () => {
    deep = await merkleCase(DEPTH);
    expected = JSON.stringify(proveGroth16Reference(parseZkey(deep.zkey), parseWtns(deep.wtns), blinding).proof);
  });
  after(closeSnarkjs);

  it('the snarkjs proof is byte-identical to the reference proof', async () => {
    const { proof } = await snarkjsProveWith(deep.zkey, deep.wtns, blinding);
    assert.equal(JSON.stringify(proof), expected);
  });

  for (const name of TIER_NAMES) {
    it(`the ${name} kernels produce a valid proof that is byte-identical to the reference proof, whether or not the MSMs are split`, async () => {
      const harness = await ProofHarness.create(name, deep.zkey, deep.wtns);
      const proof = harness.prove(blinding);
      assert.equal(JSON.stringify(proof), expected);
      for (const threads of [2, 5]) {
        assert.equal(JSON.stringify(harness.proveInParts(blinding, threads)), expected, `${threads} threads`);
      }
      for (const tables of ['plain', 'streamed'] as const) {
        const other = await ProofHarness.create(name, deep.zkey, deep.wtns, tables);
        assert.equal(JSON.stringify(other.prove(blinding)), expected, tables);
      }
      assert.equal(await harness.verify(deep.verificationKey, proof, harness.publicSignals), true);
    });
  }
});
