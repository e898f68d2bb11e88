/** Keyed hashes of many short values at once. */
import { createCipheriv } from 'node:crypto';
import { ELEMENT_BYTES } from '../../common/index.ts';
import type { DataKey } from '../encryption.ts';

export const MAC_BYTES = 16;

/** Returns a hash of `MAC_BYTES` for each of the packed values. */
export type KeyedHasher = (values: Uint8Array) => Buffer;

/**
 * Hashes values of `valueBytes` with the AES-256 CBC-MAC, which is a pseudorandom function for messages of one fixed length
 * (Bellare, Kilian and Rogaway, 2000). Each length therefore needs its own `purpose`. One ECB pass for each block of a value
 * computes all hashes without a native call per value.
 */
export function keyedHasher(key: DataKey, purpose: string, valueBytes = ELEMENT_BYTES): KeyedHasher {
  const cipher = createCipheriv('aes-256-ecb', key.mac(purpose), null).setAutoPadding(false);
  const blocks = valueBytes / MAC_BYTES;
  return (values) => {
    const input = new DataView(values.buffer, values.byteOffset, values.length);
    let macs = Buffer.alloc(values.length / blocks);
    for (let block = 0; block < valueBytes; block += MAC_BYTES) {
      const state = new DataView(macs.buffer, macs.byteOffset, macs.length);
      for (let at = 0; at < macs.length; at += 4) {
        const offset = at % MAC_BYTES;
        state.setInt32(at, state.getInt32(at) ^ input.getInt32(blocks * (at - offset) + block + offset));
      }
      macs = cipher.update(macs);
    }
    return macs;
  };
}
