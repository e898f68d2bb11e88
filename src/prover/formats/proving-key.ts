/**
 * Checks that throw `key_refused` for proving keys that are well-formed but unsafe.
 *
 * If the key's point delta equals its point gamma or the negation of gamma, anyone can forge a proof. The output of
 * `snarkjs zkey new` has this flaw until a phase 2 contribution is added. The other checks cover invalid points, G1 and
 * G2 elements that encode different secrets, and a mismatched verification key. The key alone cannot show whether it
 * belongs to a given circuit (that needs the r1cs and ptau files) or whether its trapdoor was destroyed.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { G1, type G1Point, G2, type G2Point, pairingProductIsOne } from '../bn254/index.ts';
import type { KeyPolicy } from '../claims.ts';
import {
  checkZkeyPoints,
  openZkey,
  parseZkey,
  readRange,
  type VerificationKey,
  verificationKeyOf,
  type Zkey,
  type ZkeyFile,
} from './index.ts';
import { checkVerificationKey } from './verification-key.ts';

function fail(field: string, reason: string, remedy?: string): never {
  throw new ZkraftError('key_refused', `${field} ${reason}`, { field, remedy });
}

export interface KeyCheckOptions extends KeyPolicy {
  /** The verification key that the proving key must contain. */
  readonly verificationKey?: VerificationKey | undefined;
}

/**
 * Validates the header and the IC points of a key, and returns its verification key. The cost does not depend on the
 * number of constraints. Throws `zkey_invalid` if an IC point is invalid and `key_refused` if the key is unsafe.
 */
export function checkKeyHeader({ file, header, ranges }: ZkeyFile, options: KeyCheckOptions = {}): VerificationKey {
  const sections = { ic: readRange(file, ranges.ic) };
  const contained = verificationKeyOf({ header, sections }, 'key_refused');
  if (options.allowInsecureKey !== true) checkVerificationKey(contained);
  if (options.verificationKey !== undefined) requireEqual(contained, options.verificationKey);
  return contained;
}

/**
 * Validates an entire .zkey file with BigInt arithmetic and returns its verification key. Throws `zkey_invalid` if the
 * file is malformed and `key_refused` if the key is unsafe. Blocks the thread for about one second per 25,000 points.
 * The `wasm` backend does not need this function, because the backend makes the same checks much faster while loading a
 * key.
 */
export function checkProvingKey(bytes: Uint8Array, options: KeyCheckOptions = {}): VerificationKey {
  const zkey = parseZkey(bytes, { level: 'coefficients' });
  checkZkeyPoints(zkey, 'key_refused');
  checkG1MatchesG2(zkey);
  return checkKeyHeader(openZkey(bytes), options);
}

/**
 * Throws `key_refused` unless the key's G1 and G2 points for beta encode the same scalar, and likewise for delta.
 * Completeness and zero knowledge depend on both equalities.
 */
function checkG1MatchesG2({ header }: Zkey): void {
  const agree = (in1: G1Point, in2: G2Point) =>
    pairingProductIsOne([
      [in1, G2.generator],
      [G1.neg(G1.generator), in2],
    ]);
  if (!agree(header.beta1, header.beta2)) fail('beta2', 'does not match beta1');
  if (!agree(header.delta1, header.delta2)) fail('delta2', 'does not match delta1');
}

/**
 * Throws `key_refused`, naming the first property that differs, unless the two verification keys are equal. `given` may
 * omit vk_alphabeta_12.
 */
function requireEqual(contained: VerificationKey, given: VerificationKey): void {
  for (const field of Object.keys(contained) as (keyof VerificationKey)[]) {
    const other = given[field];
    if (field === 'vk_alphabeta_12' && other === undefined) continue;
    if (JSON.stringify(other) !== JSON.stringify(contained[field])) {
      fail(field, 'of the verification key does not match the proving key', 'use two keys from the same setup');
    }
  }
}
