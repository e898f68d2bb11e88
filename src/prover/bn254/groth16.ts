/**
 * A BigInt Groth16 verifier (eprint 2016/260), which rechecks proofs that the leader's WebAssembly verifier rejects.
 *
 *   e(A, B) = e(alpha, beta) e(IC_0 + sum of s_i IC_i, gamma) e(C, delta)
 *
 * Here e is the pairing, A, B and C are the proof's points, and s_i are the public signals. Alpha, beta, gamma, delta
 * and IC_i are points of the verification key.
 *
 * This verifier shares no code with snarkjs and validates encodings, counts, curves and subgroups more strictly (see
 * decimal-points.ts).
 */
import type { ErrorCode, Groth16Proof, VerificationKey } from '../../common/core/index.ts';
import { G1 } from './bn254.ts';
import { readFieldElement, readG1, readG2, readList, rejectField } from './decimal-points.ts';
import { pairingProductIsOne } from './pairing.ts';
import { Fr } from './prime-field.ts';

function requireGroth16(of: { protocol: string; curve: string }, name: string, code: ErrorCode): void {
  if (of.protocol !== 'groth16') rejectField(code, `${name}.protocol`, 'must be "groth16"');
  if (of.curve !== 'bn128') rejectField(code, `${name}.curve`, 'must be "bn128"');
}

/**
 * Returns whether the proof is valid for the key and public signals. For malformed input, throws `vkey_invalid`,
 * `proof_malformed` or `public_signals_malformed`.
 */
export function verifyGroth16Reference(
  verificationKey: VerificationKey,
  proof: Groth16Proof,
  publicSignals: readonly string[],
): boolean {
  requireGroth16(verificationKey, 'verification key', 'vkey_invalid');
  requireGroth16(proof, 'proof', 'proof_malformed');
  const count = verificationKey.nPublic;
  const alpha = readG1(verificationKey.vk_alpha_1, 'vk_alpha_1', 'vkey_invalid');
  const beta = readG2(verificationKey.vk_beta_2, 'vk_beta_2', 'vkey_invalid');
  const gamma = readG2(verificationKey.vk_gamma_2, 'vk_gamma_2', 'vkey_invalid');
  const delta = readG2(verificationKey.vk_delta_2, 'vk_delta_2', 'vkey_invalid');
  const ic = readList(verificationKey.IC, count + 1, 'IC', 'vkey_invalid').map((point, i) =>
    readG1(point, `IC[${i}]`, 'vkey_invalid'),
  );
  const signals = readList(publicSignals, count, 'public signals', 'public_signals_malformed').map((signal, i) =>
    readFieldElement(signal, Fr, `public signals[${i}]`, 'public_signals_malformed'),
  );
  const a = readG1(proof.pi_a, 'pi_a', 'proof_malformed');
  const b = readG2(proof.pi_b, 'pi_b', 'proof_malformed');
  const c = readG1(proof.pi_c, 'pi_c', 'proof_malformed');

  const inputs = G1.msm(ic, [1n, ...signals]);
  return pairingProductIsOne([
    [G1.neg(a), b],
    [alpha, beta],
    [inputs, gamma],
    [c, delta],
  ]);
}
