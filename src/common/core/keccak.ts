/**
 * Keccak-256 of one block, for the checksums of addresses (FIPS 202, with the original padding that Ethereum uses).
 * `hashLeaf` is synchronous and must load in a browser without a bundler, so it cannot import a package for this.
 */

const RATE_BYTES = 136;
const ROUNDS = 24;

/** Each of the 25 lanes takes two words, the low half first. */
const state = new Int32Array(50);
const moved = new Int32Array(50);
const parities = new Int32Array(10);

/**
 * Keccak-f[1600], on `state`. The rotations and the round constants come from their definitions (algorithms 2 and 5),
 * so the module needs no table.
 */
function permute(): void {
  let register = 1;
  for (let round = 0; round < ROUNDS; round++) {
    // Theta.
    parities.fill(0);
    for (let row = 0; row < 50; row += 10)
      for (let i = 0; i < 10; i++) parities[i] = at(parities, i) ^ at(state, row + i);
    for (let x = 0; x < 10; x += 2) {
      const left = (x + 8) % 10;
      const right = (x + 2) % 10;
      const low = at(parities, left) ^ ((at(parities, right) << 1) | (at(parities, right + 1) >>> 31));
      const high = at(parities, left + 1) ^ ((at(parities, right + 1) << 1) | (at(parities, right) >>> 31));
      for (let i = x; i < 50; i += 10) {
        state[i] = at(state, i) ^ low;
        state[i + 1] = at(state, i + 1) ^ high;
      }
    }
    // Rho and pi. No lane rotates by a multiple of 32 bits, except the first, which stays in place.
    moved[0] = at(state, 0);
    moved[1] = at(state, 1);
    for (let step = 1, x = 1, y = 0, bits = 1; step <= 24; step++, bits = (bits + step) & 63) {
      const from = 2 * (x + 5 * y);
      const low = at(state, from + (bits >> 5));
      const high = at(state, from + 1 - (bits >> 5));
      const nextY = (2 * x + 3 * y) % 5;
      x = y;
      y = nextY;
      moved[2 * (x + 5 * y)] = (low << bits) | (high >>> -bits);
      moved[2 * (x + 5 * y) + 1] = (high << bits) | (low >>> -bits);
    }
    // Chi.
    for (let row = 0; row < 50; row += 10) {
      for (let i = 0; i < 10; i++) {
        const mask = ~at(moved, row + (i < 8 ? i + 2 : i - 8)) & at(moved, row + (i < 6 ? i + 4 : i - 6));
        state[row + i] = at(moved, row + i) ^ mask;
      }
    }
    // Iota.
    for (let j = 0; j < 7; j++) {
      const bit = (1 << j) - 1;
      state[bit >> 5] = at(state, bit >> 5) ^ ((register & 1) << bit);
      register = ((register << 1) ^ ((register >> 7) * 0x71)) & 0xff;
    }
  }
}

const at = (words: Int32Array, i: number): number => words[i] as number;

/** Returns the 32 bytes of the hash of ASCII text with fewer than 136 characters. */
export function keccakOfShortText(text: string): Uint8Array {
  const absorb = (i: number, byte: number): void => {
    state[i >> 2] = at(state, i >> 2) ^ (byte << (8 * (i & 3)));
  };
  state.fill(0);
  for (let i = 0; i < text.length; i++) absorb(i, text.charCodeAt(i));
  absorb(text.length, 0x01);
  absorb(RATE_BYTES - 1, 0x80);
  permute();
  const hash = new Uint8Array(32);
  for (let i = 0; i < hash.length; i++) hash[i] = at(state, i >> 2) >> (8 * (i & 3));
  return hash;
}
