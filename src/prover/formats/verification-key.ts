/**
 * Detects verification keys that allow forged proofs. The check has its own module so that the browser verifier can
 * import it without the rest of the setup code.
 */

import type { VerificationKey } from '../../common/core/index.ts';
import { ZkraftError } from '../../common/core/index.ts';
import type { KeyPolicy } from '../claims.ts';
import { normalizeVerificationKey } from './core.ts';

/**
 * Validates a verification key and returns a canonical copy. Throws `vkey_invalid` if the key is malformed. Throws
 * `key_refused` if the key allows forged proofs, unless `allowInsecureKey` is set. Every public verification method
 * must call this function, because the backends accept any well-formed key.
 */
export function admitVerificationKey(json: unknown, { allowInsecureKey }: KeyPolicy = {}): VerificationKey {
  const key = normalizeVerificationKey(json);
  if (allowInsecureKey !== true) checkVerificationKey(key);
  return key;
}

/**
 * Throws `key_refused` if the key's point delta equals gamma or -gamma, which allows forging proofs. `key` must
 * be in the canonical encoding.
 */
export function checkVerificationKey(key: VerificationKey): void {
  const same = (a: readonly string[], b: readonly string[]): boolean => a.every((value, i) => value === b[i]);
  const [gammaX] = key.vk_gamma_2;
  const [deltaX] = key.vk_delta_2;
  // Comparing the x coordinates detects both delta = gamma and delta = -gamma: points with the same x are equal or
  // negations of each other.
  if (same(gammaX, deltaX)) {
    throw new ZkraftError(
      'key_refused',
      'delta equals gamma or its negation: the key has no phase 2 contribution, so anyone can forge proofs',
      {
        field: 'delta',
        remedy:
          'first run zkraft ceremony contribute KEY --out FILE (library: contributeToKey), or pass --allow-insecure-key (library: allowInsecureKey) for local development',
      },
    );
  }
}
