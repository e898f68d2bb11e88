/** Converts integers to signed binary digits: the non-adjacent form (NAF) and its windowed variant. */

/** Returns the non-adjacent form of n: digits -1, 0 and 1, least significant first, with no adjacent nonzero digits. */
export const nonAdjacentForm = (n: bigint): number[] => windowForm(n, 2);

/**
 * Returns the windowed non-adjacent form of `n`: signed base-2 digits, least significant first. Nonzero digits are odd,
 * below 2^(width - 1) in magnitude, and at least `width` positions apart.
 */
export function windowForm(n: bigint, width: number): number[] {
  const sign = n < 0n ? -1 : 1;
  // Reading the bits from text is several times faster than shifting a BigInt.
  const text = (n < 0n ? -n : n).toString(2);
  const bitAt = (i: number): number => (i < text.length ? text.charCodeAt(text.length - 1 - i) & 1 : 0);
  const digits: number[] = [];
  let carry = 0;
  for (let i = 0; i <= text.length; i++) {
    if (bitAt(i) === carry) continue;
    let window = carry;
    for (let j = 0; j < width; j++) window += bitAt(i + j) << j;
    carry = window >> (width - 1);
    while (digits.length < i) digits.push(0);
    digits.push(sign * (window - (carry << width)));
    i += width - 1;
  }
  return digits;
}
