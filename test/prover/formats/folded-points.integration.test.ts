/**
 * Tests the folded points section, a zkraft-specific part of a zkey that lets the prover skip the H points of unused
 * domain rows. See `FoldedPoints`.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { G1 } from '../../../src/prover/bn254/index.ts';
import { foldedPointsOf, G1_BYTES, g1ToMontgomery, parseWtns, parseZkey } from '../../../src/prover/formats/index.ts';
import { circuitFromFiles, createProver } from '../../../src/prover/index.ts';
import { checkProvingKey } from '../../../src/prover/setup/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { withFolded, withoutFolded } from '../../support/folded-points.ts';
import { chainCase, type ProofCase } from '../../support/proof-cases.ts';
import { proveGroth16Reference } from '../../support/reference-prover.ts';
import { closeSnarkjs, inMemory, loadSnarkjs } from '../../support/snarkjs-oracle.ts';
import { ProofHarness } from '../../support/wasm-proofs.ts';

/** Number of used rows in the 32-row domain: 21 for constraints, 2 for public signals and 1 for the constant wire. */
const ROWS = 24;
const BLINDING = { r: 123n, s: 456n };

let testCase: ProofCase;
before(async () => {
  testCase = await chainCase(20, 7n);
});
after(closeSnarkjs);

const fixtureFor = (zkey: Uint8Array): Promise<ProofHarness> => ProofHarness.create('fma2', zkey, testCase.wtns);
const referenceProof = (zkey: Uint8Array) =>
  proveGroth16Reference(parseZkey(zkey), parseWtns(testCase.wtns), BLINDING).proof;

describe('a key with folded points', () => {
  it('a key with folded points needs H points only for the used domain rows, and gives the same proof as a standard key', async () => {
    const [folded, plain] = [await fixtureFor(testCase.zkey), await fixtureFor(withoutFolded(testCase.zkey))];
    assert.equal(folded.circuit.tables.h.points, ROWS);
    assert.equal(plain.circuit.tables.h.points, 32);
    assert.deepEqual(folded.prove(BLINDING), plain.prove(BLINDING));
  });

  it('a proving key remains usable after a phase 2 contribution with snarkjs, which removes the folded points', async () => {
    const { zKey } = (await loadSnarkjs()) as unknown as {
      zKey: { contribute(from: unknown, to: unknown, name: string, entropy: string): Promise<unknown> };
    };
    const next = inMemory();
    await zKey.contribute(inMemory(testCase.zkey), next, 'another', 'entropy of a test');
    const zkey = next.data as Uint8Array;
    assert.notDeepEqual(parseZkey(zkey).header.delta1, parseZkey(testCase.zkey).header.delta1);
    assert.equal(parseZkey(zkey).sections.folded, undefined);
    checkProvingKey(zkey);
    assert.deepEqual((await fixtureFor(zkey)).prove(BLINDING), referenceProof(zkey));
  });

  it('the prover ignores the folded points section of a key if that section was computed for a different delta point', async () => {
    const stale = withFolded(testCase.zkey, (folded) => {
      folded.set(g1ToMontgomery([G1.generator]));
      return folded;
    });
    assert.equal(foldedPointsOf(parseZkey(stale)), undefined);
    const fixture = await fixtureFor(stale);
    assert.equal(fixture.circuit.tables.h.points, 32);
    assert.deepEqual(fixture.prove(BLINDING), referenceProof(stale));
  });
});

describe('invalid folded points', () => {
  it('a zkey is rejected if its folded points section has the wrong length or contains a point that is off the curve', () => {
    for (const change of [
      () => new Uint8Array(),
      (folded: Uint8Array) => folded.subarray(0, folded.length - 1),
      // In the next case, the section covers fewer rows than there are public wires. In the last case, the section
      // covers more rows than the domain has.
      (folded: Uint8Array) => folded.subarray(0, folded.length - (ROWS - 2) * G1_BYTES),
      (folded: Uint8Array) => Buffer.concat([folded, folded.subarray(0, 9 * G1_BYTES)]),
    ]) {
      assert.throws(
        () => parseZkey(withFolded(testCase.zkey, change)),
        isCodedError('zkey_invalid', /"folded points" section .* has \d+ bytes/),
      );
    }
    const stray = withFolded(testCase.zkey, (folded) => {
      folded[5 * G1_BYTES] = (folded[5 * G1_BYTES] as number) ^ 1;
      return folded;
    });
    assert.throws(() => parseZkey(stray), isCodedError('zkey_invalid', /folded points\[5\] is not on the curve/));
    assert.throws(() => checkProvingKey(stray), isCodedError('key_refused', /folded points\[5\]/));
  });

  it('a zkey is rejected if its folded points section does not cover every row that has coefficients', async () => {
    const short = withFolded(testCase.zkey, (folded) => folded.subarray(0, folded.length - G1_BYTES));
    await assert.rejects(fixtureFor(short), isCodedError('zkey_invalid', /cover 23 rows.*extend to row 23/));
  });

  it("proving fails with self_check_failed if the key's folded points section contains a wrong point that is on the curve", async () => {
    const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
    const { zkey } = await cachedSetup(r1cs);
    const wrong = withFolded(zkey, (folded) => {
      folded.set(g1ToMontgomery([G1.generator]), folded.length - 2 * G1_BYTES);
      return folded;
    });
    const prover = await createProver({ threads: 0 });
    try {
      const valid = await circuitFromFiles({ zkey, wasm });
      assert.deepEqual((await prover.prove(valid, { a: '5' })).publicSignals, ['25']);
      const circuit = await circuitFromFiles({ zkey: wrong, wasm });
      await assert.rejects(
        prover.prove(circuit, { a: '5' }),
        isCodedError('self_check_failed', /run the circuit setup again/),
      );
    } finally {
      await prover.close();
    }
  });
});
