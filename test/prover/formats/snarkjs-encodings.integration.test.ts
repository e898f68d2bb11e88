/** Checks which unusual encodings zkraft accepts, among those that snarkjs accepts. See docs/guides/prove-locally.md. */

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import type { Groth16Proof, VerificationKey } from '../../../src/prover/formats/index.ts';
import { createProver, type Prover } from '../../../src/prover/index.ts';
import { createVerifier, type ProofVerifier } from '../../../src/prover/verifier/node.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { snarkjsDifferences } from '../../support/snarkjs-differences.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';

const differences = snarkjsDifferences(17);

describe('input that snarkjs accepts', () => {
  let provers: (Prover | ProofVerifier)[];
  before(async () => {
    provers = [
      await createVerifier(),
      await createProver({ threads: 0 }),
      await createProver({ backend: 'snarkjs', threads: 1 }),
    ];
  });
  after(async () => {
    await closeSnarkjs();
    for (const prover of provers) await prover.close();
  });

  for (const { name, code, examples } of differences) {
    it(`zkraft ${code === 'accepted' ? 'verifies' : `reports ${code} for`} input that snarkjs accepts: ${name}`, async () => {
      assert.ok(examples.length > 0);
      for (const { key, proof, publicSignals } of examples) {
        const claim = [key as VerificationKey, proof as Groth16Proof, publicSignals as string[]] as const;
        assert.equal(await snarkjsVerify(claim[0], claim[2], claim[1]), true, 'snarkjs must accept the example');
        for (const prover of provers) {
          const items = [{ proof: claim[1], publicSignals: claim[2] }];
          if (code === 'accepted' || code === 'key_refused') {
            const options = { allowInsecureKey: code === 'key_refused' };
            assert.equal(await prover.verify(...claim, options), true);
            assert.deepEqual(await prover.verifyBatch(claim[0], [...items, ...items], options), []);
            if (code === 'accepted') continue;
          }
          await assert.rejects(prover.verify(...claim), isCodedError(code));
          const batch = prover.verifyBatch(claim[0], items);
          if (code === 'vkey_invalid' || code === 'key_refused') await assert.rejects(batch, isCodedError(code));
          else assert.equal((await batch)[0]?.error?.code, code);
        }
      }
    });
  }
});
