/** Helpers that modify or remove a zkey's folded points: optional precomputed points that speed up proving. */
import { parseZkey, writeZkey } from '../../src/prover/formats/index.ts';

export function withFolded(zkey: Uint8Array, change: (folded: Uint8Array) => Uint8Array | undefined): Uint8Array {
  const { header, sections } = parseZkey(zkey, { level: 'header' });
  const { folded, ...others } = sections;
  if (folded === undefined) throw new Error('the key has no folded points to change');
  const changed = change(Uint8Array.from(folded));
  return writeZkey({ header, sections: changed === undefined ? others : { ...others, folded: changed } });
}

/** Removes the folded points, leaving only the standard snarkjs sections. */
export const withoutFolded = (zkey: Uint8Array): Uint8Array => withFolded(zkey, () => undefined);
