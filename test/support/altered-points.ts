/** Copies of proving keys with points that loading accepts and the full check refuses. */
import { viewOf } from '../../src/common/index.ts';
import { G2, type G2Point } from '../../src/prover/bn254/index.ts';
import { G2_BYTES, g2ToMontgomery, openZkey, readG2Montgomery } from '../../src/prover/formats/index.ts';

/** Returns a copy of a key in which `component` is added to the B2 point of a wire. */
export function withB2Component(zkey: Uint8Array, wire: number, component: G2Point): Uint8Array {
  const copy = Uint8Array.from(zkey);
  const at = openZkey(copy).ranges.b2.offset + wire * G2_BYTES;
  copy.set(g2ToMontgomery([G2.add(readG2Montgomery(viewOf(copy), at) ?? null, component)]), at);
  return copy;
}

/** Returns a copy of a key whose point B1[0] is not on the curve. */
export function withDamagedB1(zkey: Uint8Array): Uint8Array {
  const { offset } = openZkey(zkey).ranges.b1;
  return Uint8Array.from(zkey).fill(1, offset, offset + 8);
}
