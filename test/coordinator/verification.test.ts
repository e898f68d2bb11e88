/** Tests the checks that `ProofValidator` makes itself and those that it delegates to the verifier threads. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { toBytesBE, ZkraftError } from '../../src/common/index.ts';
import { createMetrics } from '../../src/coordinator/metrics.ts';
import { ProofValidator, type ProofVerdict, type SubmittedProof } from '../../src/coordinator/service/verification.ts';
import type { TaskSpec } from '../../src/coordinator/state/index.ts';
import { G1, G2, g1ToJson, g2ToJson } from '../../src/prover/bn254/index.ts';
import { createProver, type Groth16Proof, type Prover, proofToBytes } from '../../src/prover/internal.ts';
import { finite } from '../support/mutated-proofs.ts';
import { twistPointOutsideG2 } from '../support/twist-point.ts';

const TASK: TaskSpec = {
  id: 't1',
  requestId: 'r1',
  owner: 'alice',
  inputBytes: 0,
  circuitId: 'merkle-3',
  circuitDigest: 'ab'.repeat(32),
  payload: { kind: 'merkle', root: '7', externalHash: '0' },
};
const SIGNALS = [toBytesBE(7n), toBytesBE(0n)];

const submission = (proof: Uint8Array): SubmittedProof => ({ spec: TASK, proof, signals: SIGNALS });

/** Validates one report, and returns its verdicts in order. */
async function verdictsOf(
  validator: ProofValidator,
  proofs: readonly SubmittedProof[],
  { workerId = 'w1', isWanted = true } = {},
): Promise<(ProofVerdict | undefined)[]> {
  const verdicts = new Map<SubmittedProof, ProofVerdict>();
  const onVerdict = (proof: SubmittedProof, verdict: ProofVerdict) => verdicts.set(proof, verdict);
  await validator.validate({ workerId, proofs, isWanted: () => isWanted, onVerdict });
  return proofs.map((proof) => verdicts.get(proof));
}

const ONES = new Uint8Array(256).fill(1);

const g1 = g1ToJson(finite(G1.generator));
const g2 = g2ToJson(finite(G2.generator));
const KEY = {
  protocol: 'groth16' as const,
  curve: 'bn128' as const,
  nPublic: 2,
  vk_alpha_1: g1,
  vk_beta_2: g2,
  vk_gamma_2: g2,
  vk_delta_2: g2ToJson(finite(G2.multiply(G2.generator, 2n))),
  IC: [g1, g1, g1],
};
const proofWith = (b: Groth16Proof['pi_b']): Uint8Array =>
  proofToBytes({ pi_a: g1, pi_b: b, pi_c: g1, protocol: 'groth16', curve: 'bn128' });

function validatorWith(verifier: Pick<Prover, 'verifyPacked' | 'threads'>, metrics = createMetrics()): ProofValidator {
  const catalog = { verifying: async () => ({ verificationKey: KEY, publicSignals: ['root', 'externalHash'] }) };
  return new ProofValidator({ verifier, catalog, metrics });
}

describe('ProofValidator', () => {
  test('ProofValidator delegates curve point validation to the verifier threads', async () => {
    const received: string[] = [];
    const verifyPacked: Prover['verifyPacked'] = async (_key, items) => {
      received.push(...items.map(({ proof }) => proof));
      return items.map((_, index) => ({ index, confirmed: true }));
    };
    // These points are not on the curve, but the validator must still pass them to the verifier, because curve
    // arithmetic must not run on the main thread.
    const validator = validatorWith({ threads: 1, verifyPacked });
    const [verdict] = await verdictsOf(validator, [submission(ONES)]);
    assert.deepEqual(verdict, { kind: 'invalid', reason: 'the proof does not verify' });
    assert.equal(received.length, 1);
  });

  test("ProofValidator reports a retryable internal error if the verifier rejects the task's public signals", async () => {
    const error = new ZkraftError('public_signals_malformed', 'public signals are 2, but the key has 1');
    const validator = validatorWith({ threads: 1, verifyPacked: async () => [{ index: 0, error, confirmed: true }] });
    const [verdict] = await verdictsOf(validator, [submission(ONES)]);
    assert.ok(verdict?.kind === 'failed' && verdict.error instanceof ZkraftError);
    // The error must be retryable, because the worker would otherwise discard its proof.
    assert.ok(verdict.error.retryable);
    assert.match(verdict.error.message, /public signals are 2/);
    assert.equal(verdict.error.code, 'internal');
  });

  test('ProofValidator checks each proof of a report against its own task, and returns its own bytes', async () => {
    const validator = validatorWith({ threads: 1, verifyPacked: async () => [] });
    const proofs: SubmittedProof[] = [1, 2, 3, 4].map((n) => ({
      spec: { ...TASK, payload: { kind: 'merkle' as const, root: '7', externalHash: String(n) } },
      proof: new Uint8Array(256).fill(n),
      signals: [toBytesBE(7n), toBytesBE(n === 2 ? 1n : BigInt(n))],
    }));
    const [first, , third, fourth] = proofs as [SubmittedProof, SubmittedProof, SubmittedProof, SubmittedProof];
    const valid = ({ proof, signals }: SubmittedProof) => ({
      kind: 'valid',
      claim: { proof: Buffer.from(proof).toString('base64'), publicSignals: Buffer.concat(signals).toString('base64') },
    });
    const ofOtherCircuit = { ...first, spec: { ...first.spec, circuitDigest: 'cd'.repeat(32) } };
    const verdicts = await verdictsOf(validator, [...proofs, ofOtherCircuit]);
    assert.equal(verdicts.pop()?.kind, 'failed');
    const mismatch = { kind: 'invalid', reason: 'a public signal does not match the task' };
    assert.deepEqual(verdicts, [valid(first), mismatch, valid(third), valid(fourth)]);
  });

  test('ProofValidator records verification time only for proofs that were found valid or invalid', async () => {
    const metrics = createMetrics();
    const validator = validatorWith(
      {
        threads: 1,
        verifyPacked: async (_key, [first]) => {
          if (first?.proof.startsWith('AAAA')) throw new ZkraftError('overloaded', 'full');
          return [];
        },
      },
      metrics,
    );
    const timed = async () => {
      const text = await metrics.registry.metrics();
      return Number(/^coordinator_verify_seconds_count(?:\{.*\})? (\d+)$/m.exec(text)?.[1]);
    };
    assert.equal((await verdictsOf(validator, [submission(new Uint8Array(256))]))[0]?.kind, 'failed');
    assert.deepEqual(await verdictsOf(validator, [submission(ONES)], { isWanted: false }), [{ kind: 'unwanted' }]);
    assert.equal(await timed(), 0);
    await verdictsOf(validator, [submission(ONES), submission(ONES)]);
    assert.equal(await timed(), 2);
  });

  test('ProofValidator accepts a burst of 1,000 proofs from 64 workers with the default queue size', async () => {
    const validator = validatorWith({ threads: 1, verifyPacked: async () => [] });
    const report = (i: number) => verdictsOf(validator, [submission(ONES)], { workerId: `w${i % 64}` });
    const verdicts = await Promise.all(Array.from({ length: 1_000 }, (_, i) => report(i)));
    assert.ok(verdicts.every(([verdict]) => verdict?.kind === 'valid'));
  });

  test('ProofValidator queues 1,024 proofs of a new worker, and 4,096 of one with that many valid proofs', async () => {
    const validator = validatorWith({ threads: 1, verifyPacked: async () => [] });
    const proofs = Array.from({ length: 5_000 }, () => submission(ONES));
    const valid: number[] = [];
    for (let i = 0; i < 5; i++)
      valid.push((await verdictsOf(validator, proofs)).filter((verdict) => verdict?.kind === 'valid').length);
    assert.deepEqual(valid, [1_024, 1_024, 2_048, 4_096, 4_096]);
  });

  test('ProofValidator gives the specific reason for rejecting a malformed or invalid proof', async () => {
    const prover = await createProver({ backend: 'wasm', threads: 1 });
    try {
      const validator = validatorWith(prover);
      const reasonOf = async (proof: Uint8Array): Promise<string> => {
        const [verdict] = await verdictsOf(validator, [submission(proof)]);
        assert.ok(verdict);
        return verdict.kind === 'invalid' ? verdict.reason : verdict.kind;
      };
      assert.match(await reasonOf(new Uint8Array(256).fill(1)), /pi_a is not a point of the curve/);
      assert.match(await reasonOf(proofWith(g2ToJson(finite(twistPointOutsideG2())))), /pi_b .*outside the subgroup/);
      assert.match(await reasonOf(new Uint8Array(256).fill(255)), /is not below the field's modulus/);
      assert.match(await reasonOf(proofWith(g2)), /does not verify/);
      assert.match(await reasonOf(new Uint8Array(255)), /255 bytes/);
    } finally {
      await prover.close();
    }
  });
});
