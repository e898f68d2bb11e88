/** Converts non-negative integers to signed binary digits: the non-adjacent form (NAF) and its windowed variant. */

/** Returns the non-adjacent form of n: digits -1, 0 and 1, least significant first, with no adjacent nonzero digits. */
export const nonAdjacentForm = (n: bigint): number[] => windowForm(n, 2);

/**
 * Returns the windowed non-adjacent form of `n`: signed base-2 digits, least significant first. Nonzero digits are odd,
 * below 2^(width - 1) in magnitude, and at least `width` positions apart.
 */
export function windowForm(n: bigint, width: number): number[] {
  const digits: number[] = [];
  const modulus = 1n << BigInt(width);
  const half = 1n << BigInt(width - 1);
  for (let rest = n; rest > 0n; rest >>= 1n) {
    let digit = 0n;
    if (rest & 1n) {
      const low = rest % modulus;
      digit = low >= half ? low - modulus : low;
      rest -= digit;
    }
    digits.push(Number(digit));
  }
  return digits;
}
