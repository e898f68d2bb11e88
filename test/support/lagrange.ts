/**
 * Evaluates the Lagrange basis of a power-of-two domain at one point, tau.
 *
 * The domain consists of the powers of w, a root of unity of order n. The basis polynomial for the point w^i has the
 * value L_i(tau) = w^i * (tau^n - 1) / (n * (tau - w^i)). The n divisions share one field inversion.
 */
import { rootOfUnity } from '../../src/prover/bn254/bn254.ts';
import { batchInverse, Fr } from '../../src/prover/bn254/prime-field.ts';

/**
 * Returns the value at `tau` of each Lagrange basis polynomial of the domain with `size` points. Throws a RangeError if
 * `tau` is in the domain, where the formula divides by zero.
 */
export function lagrangeAt(size: number, tau: bigint): bigint[] {
  const w = rootOfUnity(size);
  const powers: bigint[] = new Array(size);
  let power = 1n;
  for (let i = 0; i < size; i++) {
    powers[i] = power;
    power = Fr.mul(power, w);
  }
  const n = BigInt(size);
  const vanishing = Fr.sub(Fr.pow(tau, n), 1n);
  if (vanishing === 0n) throw new RangeError('lagrangeAt: the evaluation point tau must not be in the domain');
  const scale = Fr.mul(vanishing, Fr.inverse(n));
  const inverses = batchInverse(
    Fr,
    powers.map((wi) => Fr.sub(tau, wi)),
  );
  return powers.map((wi, i) => Fr.mul(Fr.mul(scale, wi), inverses[i] as bigint));
}
