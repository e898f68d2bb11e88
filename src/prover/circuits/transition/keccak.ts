/**
 * Keccak-256, as in the EVM. The build inlines the package into this module (see scripts/bundle.mjs), so that a browser
 * can load `zkraft/verifier` without a bundler or an import map.
 */
import { keccak_256 } from '@noble/hashes/sha3';
import { bytesToHex, hexToBytes } from '@noble/hashes/utils';

/** Hashes bytes that are given in hexadecimal, and returns the digest as 64 hexadecimal digits. */
export const keccakOfHex = (hex: string): string => bytesToHex(keccak_256(hexToBytes(hex)));

/** Returns the selector of a Solidity function as 8 hexadecimal digits. */
export function selectorOf(signature: string): string {
  // A signature is ASCII, and jsdom has no TextEncoder.
  const bytes = Uint8Array.from(signature, (char) => char.charCodeAt(0));
  return bytesToHex(keccak_256(bytes)).slice(0, 8);
}
