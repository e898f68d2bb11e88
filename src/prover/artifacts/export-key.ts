/** The verification key as snarkjs exports it. */
import { pairingValueToJson, readG1Unchecked, readG2Unchecked } from '../bn254/index.ts';
import { normalizeVerificationKey, type VerificationKey } from '../formats/index.ts';
import { createKernelMemory, instantiateKernels, RESERVED_BYTES } from '../kernels/index.ts';
import { type KernelChoice, selectKernels } from '../node/index.ts';
import { pairingProduct } from '../pairing/product.ts';

/**
 * Returns a copy of a loaded circuit's verification key. Its `vk_alphabeta_12` comes from the kernels, which takes a
 * fifth of the time of reading that property from `key`.
 */
export async function exportedKey(key: VerificationKey, choice?: KernelChoice): Promise<VerificationKey> {
  const { IC, ...head } = normalizeVerificationKey(key);
  const alpha = readG1Unchecked(head.vk_alpha_1, 'vk_alpha_1', 'vkey_invalid');
  const beta = readG2Unchecked(head.vk_beta_2, 'vk_beta_2', 'vkey_invalid');
  const kernels = await instantiateKernels((await selectKernels(choice)).kernel, createKernelMemory());
  return { ...head, vk_alphabeta_12: pairingValueToJson(pairingProduct(kernels, [[alpha, beta]], RESERVED_BYTES)), IC };
}
