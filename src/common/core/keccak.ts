/**
 * Keccak-256, as in the EVM. The build inlines the package into this module (see scripts/bundle.mjs), so that a browser
 * can load `zkraft/verifier` and `zkraft/client` without a bundler or an import map.
 */
import { keccak_256 } from '@noble/hashes/sha3';
import { bytesToHex, hexToBytes } from '@noble/hashes/utils';

/** Hashes bytes that are given in hexadecimal, and returns the digest as 64 hexadecimal digits. */
export const keccakOfHex = (hex: string): string => bytesToHex(keccak_256(hexToBytes(hex)));

/** Hashes ASCII text. It needs no TextEncoder, which jsdom lacks. */
export function keccakOfAscii(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  return keccak_256(bytes);
}

/** Returns the selector of a Solidity function as 8 hexadecimal digits. */
export const selectorOf = (signature: string): string => bytesToHex(keccakOfAscii(signature)).slice(0, 8);
