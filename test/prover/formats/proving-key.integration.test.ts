import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { Fq, G1, G2, g2ToJson, verifyGroth16Reference } from '../../../src/prover/bn254/index.ts';
import {
  type Groth16Proof,
  parseProof,
  parseZkey,
  type VerificationKey,
  writeZkey,
  type Zkey,
  type ZkeyHeader,
} from '../../../src/prover/formats/index.ts';
import { checkProvingKey, checkVerificationKey } from '../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { forge } from '../../support/forged-proofs.ts';
import { verificationKeyFromZkey } from '../../support/key-request.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';

describe('checkProvingKey', () => {
  let zkey: Uint8Array;
  let parsed: Zkey;
  let key: VerificationKey;
  before(async () => {
    const generated = await cachedSetup(chainCircuit(40).r1cs);
    zkey = generated.zkey;
    key = generated.verificationKey;
    parsed = parseZkey(zkey);
  });
  after(closeSnarkjs);

  const withHeader = (change: Partial<ZkeyHeader>): Uint8Array =>
    writeZkey({ ...parsed, header: { ...parsed.header, ...change } });

  it('checkProvingKey rejects keys with delta = gamma or delta = -gamma, under which forged proofs verify', async () => {
    for (const sign of [1, -1] as const) {
      // Imitate `snarkjs zkey new`, which sets gamma and delta to the generator.
      const delta1 = sign === 1 ? G1.generator : G1.neg(G1.generator);
      const delta2 = sign === 1 ? G2.generator : G2.neg(G2.generator);
      const forgeable = withHeader({ gamma2: G2.generator, delta1, delta2 });
      const forgeableKey = verificationKeyFromZkey(forgeable);
      const signals = ['31337', '1'];
      const forged = forge(forgeableKey, signals, sign);
      assert.deepEqual(parseProof(forged), forged, 'the forged proof must be well-formed');
      assert.equal(await snarkjsVerify(forgeableKey, signals, forged), true);
      assert.equal(verifyGroth16Reference(forgeableKey, forged, signals), true);
      assert.throws(() => checkProvingKey(forgeable), isCodedError('key_refused', /delta.*contribute/i));
      assert.throws(() => checkVerificationKey(forgeableKey), isCodedError('key_refused', /delta/));
      // The same forgery fails under a valid key.
      assert.equal(verifyGroth16Reference(key, forge(key, signals, sign), signals), false);
    }
    assert.doesNotThrow(() => checkVerificationKey(key));
  });

  it('checkProvingKey rejects points at infinity, off the curve or outside the subgroup', () => {
    const stray = twistPointOutsideG2();
    for (const field of ['alpha1', 'beta1', 'delta1'] as const) {
      assert.throws(
        () => checkProvingKey(withHeader({ [field]: null })),
        isCodedError('key_refused', new RegExp(`${field} is the point at infinity`)),
      );
      assert.throws(
        () => checkProvingKey(withHeader({ [field]: { x: 1n, y: 1n } })),
        isCodedError('key_refused', new RegExp(`${field} is not on`)),
      );
    }
    for (const field of ['beta2', 'gamma2', 'delta2'] as const) {
      assert.throws(
        () => checkProvingKey(withHeader({ [field]: null })),
        isCodedError('key_refused', new RegExp(`${field} is the point at infinity`)),
      );
      assert.throws(
        () => checkProvingKey(withHeader({ [field]: { x: stray.x, y: stray.x } })),
        isCodedError('key_refused', new RegExp(`${field} is not on`)),
      );
      assert.throws(
        () => checkProvingKey(withHeader({ [field]: stray })),
        isCodedError('key_refused', new RegExp(`${field} is outside`)),
      );
    }
    const infiniteIc = Uint8Array.from(parsed.sections.ic).fill(0, 64, 128);
    const sections = { ...parsed.sections, ic: infiniteIc };
    assert.throws(() => checkProvingKey(writeZkey({ ...parsed, sections })), isCodedError('key_refused', /IC\[1\]/));
  });

  it('checkProvingKey rejects a key whose B2 section contains one point outside the G2 subgroup', () => {
    const stray = twistPointOutsideG2();
    const factor = 1n << 256n;
    const b2 = Uint8Array.from(parsed.sections.b2);
    [stray.x.c0, stray.x.c1, stray.y.c0, stray.y.c1].forEach((c, i) => {
      const stored = (c * factor) % Fq.modulus;
      b2.set(Buffer.from(stored.toString(16).padStart(64, '0'), 'hex').reverse(), 128 * 20 + 32 * i);
    });
    const sections = { ...parsed.sections, b2 };
    assert.throws(
      () => checkProvingKey(writeZkey({ ...parsed, sections })),
      isCodedError('key_refused', /B2 has points outside/),
    );
  });

  it('checkProvingKey rejects keys whose beta or delta differs between G1 and G2', () => {
    const other = { one: G1.multiply(G1.generator, 77n), two: G2.multiply(G2.generator, 78n) };
    assert.throws(() => checkProvingKey(withHeader({ beta1: other.one })), isCodedError('key_refused', /beta2/));
    assert.throws(() => checkProvingKey(withHeader({ beta2: other.two })), isCodedError('key_refused', /beta2/));
    assert.throws(() => checkProvingKey(withHeader({ delta1: other.one })), isCodedError('key_refused', /delta2/));
    assert.throws(() => checkProvingKey(withHeader({ delta2: other.two })), isCodedError('key_refused', /delta2/));
  });

  it('checkProvingKey rejects a verification key that does not match the zkey', async () => {
    const { verificationKey: other } = await cachedSetup(chainCircuit(1).r1cs);
    assert.throws(() => checkProvingKey(zkey, { verificationKey: other }), isCodedError('key_refused', /vk_alpha_1/));
    for (const field of ['vk_beta_2', 'vk_gamma_2', 'vk_delta_2', 'vk_alphabeta_12', 'IC'] as const) {
      const mixed = { ...key, [field]: other[field] };
      assert.throws(
        () => checkProvingKey(zkey, { verificationKey: mixed }),
        isCodedError('key_refused', new RegExp(field)),
      );
    }
    assert.throws(
      () => checkProvingKey(zkey, { verificationKey: { ...key, nPublic: 3 } }),
      isCodedError('key_refused', /nPublic/),
    );
    const { vk_alphabeta_12: _, ...without } = key;
    assert.deepEqual(checkProvingKey(zkey, { verificationKey: without }), key);
  });

  it('checkProvingKey reports malformed files as zkey_invalid', () => {
    assert.throws(() => checkProvingKey(zkey.subarray(1)), isCodedError('zkey_invalid'));
    const bad = Uint8Array.from(parsed.sections.coefficients);
    bad[4] = 9;
    const sections = { ...parsed.sections, coefficients: bad };
    assert.throws(() => checkProvingKey(writeZkey({ ...parsed, sections })), isCodedError('zkey_invalid', /matrix/));
  });
});

describe('the reference verifier', () => {
  let key: VerificationKey;
  const proof: Groth16Proof = {
    pi_a: ['1', '2', '1'],
    pi_b: g2ToJson(G2.generator as NonNullable<typeof G2.generator>),
    pi_c: ['1', '2', '1'],
    protocol: 'groth16',
    curve: 'bn128',
  };
  before(async () => {
    key = (await cachedSetup(chainCircuit(1).r1cs)).verificationKey;
  });

  it('the reference verifier returns false for an invalid proof and throws for malformed input', () => {
    assert.equal(verifyGroth16Reference(key, proof, ['1', '2']), false);
    const other = (change: object) => ({ ...proof, ...change }) as Groth16Proof;
    assert.throws(
      () => verifyGroth16Reference(key, other({ protocol: 'plonk' }), ['1', '2']),
      isCodedError('proof_malformed'),
    );
    assert.throws(
      () => verifyGroth16Reference(key, other({ pi_a: ['1', '3', '1'] }), ['1', '2']),
      isCodedError('proof_malformed'),
    );
    assert.throws(() => verifyGroth16Reference(key, proof, ['1']), isCodedError('public_signals_malformed'));
    assert.throws(() => verifyGroth16Reference(key, proof, ['1', '-2']), isCodedError('public_signals_malformed'));
    assert.throws(
      () => verifyGroth16Reference({ ...key, IC: key.IC.slice(1) }, proof, ['1', '2']),
      isCodedError('vkey_invalid'),
    );
  });
});
