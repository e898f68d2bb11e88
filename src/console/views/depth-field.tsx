/** The field that chooses the depth of a new tree, and says for which depths the network has circuits. */
import { type ReactNode, useState } from 'react';
import type { Tree } from '../../client/index.ts';
import { SPARSE_DEPTH_DEFAULT, SPARSE_DEPTH_MAX } from '../../common/inputs/core.ts';
import { useAccess, useCircuits } from '../api.ts';
import { Field } from '../forms.tsx';

/** The depths that a kind of tree allows, and the type of its built-in circuits. */
const DEPTHS = {
  fixed: { min: 1, max: 32, usual: 20, circuitType: 'merkle' },
  sparse: { min: 2, max: SPARSE_DEPTH_MAX, usual: SPARSE_DEPTH_DEFAULT, circuitType: 'merkle-sparse' },
};
const KEY_NOTE = 'Keys must differ in their low (depth − 1) bits, so use 161 for addresses and 254 for hashes.';
const ROOT_NOTE =
  'The root depends on the depth. zkraft trees root chooses a depth that fits the file, so to compare, pass it --depth';
const DEFAULT_NOTE = `Without a depth, the tree has depth ${SPARSE_DEPTH_DEFAULT} and refuses keys of more than ${SPARSE_DEPTH_DEFAULT - 1} bits.`;

/**
 * Returns the field and its value. `stated` is the depth that the file states. The depth of a sparse tree is never
 * suggested, because the gateway refuses keys that could collide only if the request has no depth.
 */
export function useDepthField(
  kind: Tree['kind'],
  stated: number | undefined,
): { depth: number | undefined; field: ReactNode } {
  const [texts, setTexts] = useState<Partial<Record<Tree['kind'], string>>>({});
  const circuits = useCircuits().data ?? [];
  const generatesKeys = useAccess().health?.generates_keys;
  if (kind === 'lean') return { depth: undefined, field: undefined };
  const { min, max, usual, circuitType } = DEPTHS[kind];
  const depths = circuits
    .flatMap(({ circuit_type: type, depth }) => (type === circuitType && depth ? [depth] : []))
    .sort((a, b) => a - b);
  const available = generatesKeys ? 'any depth' : depths.length > 0 ? `depth ${depths.join(', ')}` : 'no depth';
  const suggested = generatesKeys || depths.includes(usual) ? usual : (depths.at(-1) ?? usual);
  const isSparse = kind === 'sparse';
  // The default would give a tree that the network cannot prove if it has circuits only for other depths.
  const isOptional = isSparse && suggested === usual;
  const text = texts[kind] ?? String(stated ?? (isSparse ? '' : suggested));
  const notes = [isSparse ? KEY_NOTE : `${ROOT_NOTE} ${text || 'N'}.`, isOptional && DEFAULT_NOTE];
  const field = (
    <Field
      label="Depth"
      type="number"
      {...{ min, max }}
      required={!isOptional}
      value={text}
      onChange={({ target }) => setTexts({ ...texts, [kind]: target.value })}
      hint={[...notes.filter(Boolean), `This network has ${circuitType} circuits for ${available}.`].join(' ')}
    />
  );
  return { depth: text === '' ? undefined : Number(text), field };
}
