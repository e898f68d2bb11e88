import { R } from '../../../src/common/index.ts';
import { Fr } from '../../../src/prover/bn254/prime-field.ts';
import type { SparsePath } from '../../../src/prover/internal.ts';
import { Assignment, at, type Forged, mod, poseidon, range, type Signals } from '../../support/hand-built.ts';

export const [DEPTH, CIRCUIT, EXTERNAL_HASH] = [4, 'merkle-sparse-4', 7n];

export type Entries = readonly (readonly [key: bigint, value: bigint])[];

export const bitOf = (value: bigint, i: number): bigint => (value >> BigInt(i)) & 1n;
const divide = (a: bigint, b: bigint): bigint => mod(a * Fr.inverse(mod(b)));
const leaf = (key: bigint, value: bigint): bigint => poseidon(key, value, 1n);
const half = (entries: Entries, level: number, bit: bigint) => entries.filter(([key]) => bitOf(key, level) === bit);

function nodeOf(entries: Entries, level = 0): bigint {
  if (entries.length <= 1) return entries[0] ? leaf(...entries[0]) : 0n;
  return poseidon(...[0n, 1n].map((bit) => nodeOf(half(entries, level, bit), level + 1)));
}

/** Looks up a key by the definition of the tree. */
export function lookup(entries: Entries, key: bigint): SparsePath {
  const siblings = range(DEPTH).map(() => 0n);
  let below = entries;
  for (let level = 0; below.length > 1; level++) {
    siblings[level] = nodeOf(half(below, level, 1n - bitOf(key, level)), level + 1);
    below = half(below, level, bitOf(key, level));
  }
  const exists = below[0]?.[0] === key;
  const [oldKey, oldValue] = (exists ? undefined : below[0]) ?? [0n, 0n];
  const value = exists ? (below[0]?.[1] as bigint) : 0n;
  return { root: nodeOf(entries), key, exists, value, siblings, oldKey, oldValue, isOld0: below.length === 0 };
}

/** Builds the witness of a path. The circuit decomposes the key into the bits of `route`. */
export function signalsOf(path: SparsePath, forged: Forged = {}, route = path.key): Signals {
  const a = new Assignment(forged);
  a.set('root', path.root);
  a.set('externalHash', EXTERNAL_HASH);
  a.set('externalHashSquared', EXTERNAL_HASH ** 2n);
  const [key, exists, value, oldKey, oldValue, isOld0] = (
    ['key', 'exists', 'value', 'oldKey', 'oldValue', 'isOld0'] as const
  ).map((name) => a.set(name, path[name])) as [bigint, bigint, bigint, bigint, bigint, bigint];
  const siblings = a.array('siblings', path.siblings);

  const bits = range(254).map((i) => a.set(`keyBits.bits[${i}]`, bitOf(route, i)));
  bits.reduceRight(
    (isTight, bit, i) => a.set(`keyBits.isTight[${i}]`, isTight * (bitOf(R - 1n, i) === 1n ? bit : 1n)),
    a.set('keyBits.isTight[254]', 1),
  );

  a.set('claim.inverse', key === oldKey ? 0n : divide(1n - exists - isOld0, key - oldKey));
  const leafKey = a.set('claim.leafKey', oldKey + exists * (key - oldKey));
  const leafValue = a.set('claim.leafValue', oldValue + exists * (value - oldValue));
  const end = a.set('claim.end', a.hash('claim.leaf', leafKey, leafValue, 1n) * (1n - isOld0));

  const length = siblings.findLastIndex((sibling) => sibling !== 0n) + 1;
  const nodeAt = (level: number, hash: bigint): bigint =>
    a.set(`path.node[${level}]`, level === length ? end : hash * BigInt(level < length));
  const top = range(DEPTH - 1).reduceRight(
    (node, level) => {
      a.set(`path.isInner[${level}]`, level < length);
      const left = a.set(`path.left[${level}]`, node + at(bits, level) * (at(siblings, level) - node));
      return nodeAt(level, a.hash(`path.hash[${level}]`, left, node + at(siblings, level) - left));
    },
    nodeAt(DEPTH - 1, 0n),
  );
  a.set('path.root', top);
  return a.finish();
}

/** Keys 2 and 6 are at the deepest level. The paths of keys 0 and 4 end at an empty subtree. */
export const TREE: Entries = [
  [2n, 20n],
  [3n, 30n],
  [6n, 60n],
];
export const PAIR = TREE.slice(0, 2);

/** Each constraint of the circuit, and the text that replaces it in a circuit without that constraint. */
export const GUARDS = {
  binary: ['bits[i] * (largest - bits[i]) === 0;', ''],
  canonical: ['var largest = 1 - (1 - limit) * isTight[i + 1];', 'var largest = 1;'],
  tightStart: ['isTight[254] <== ', 'isTight[254] <-- '],
  tight: ['isTight[i] <== ', 'isTight[i] <-- '],
  bitSum: ['sum === in;', ''],
  exists: ['exists * (1 - exists) === 0;', ''],
  isOld0: ['isOld0 * (1 - exists - isOld0) === 0;', ''],
  absentValue: ['value * (1 - exists) === 0;', ''],
  otherKey: ['inverse * (key - oldKey) === 1 - exists - isOld0;', ''],
  leafKey: ['leafKey <== ', 'leafKey <-- '],
  leafValue: ['leafValue <== ', 'leafValue <-- '],
  empty: ['end <== leaf.out', 'end <-- leaf.out'],
  swap: ['left[level] <== ', 'left[level] <-- '],
  parent: ['isInner[level] * (node[level] - hash[level].out) === 0;', ''],
  end: ['(above - here) * (node[level] - end) === 0;', ''],
  root: ['path.root === root;', ''],
  externalHash: ['externalHashSquared <== ', 'externalHashSquared <-- '],
} as const;

/** The forgery that circomlib's SMTVerifier accepts: an isOld0 that turns the leaf (4, 1) into the leaf (2, 20). */
export const SCALED_LEAF = { oldKey: 4n, oldValue: 1n, isOld0: mod(1n - divide(leaf(2n, 20n), leaf(4n, 1n))) };
const ABSENT = { exists: 0n, value: 0n };
const EMPTY = { ...ABSENT, isOld0: 1n };
const { root: ROOT } = lookup(TREE, 2n);

/** A witness for the path of `key` in `TREE`, with forged signals. */
const forge = (key: bigint, forged: Forged): Signals => signalsOf(lookup(TREE, key), forged);
/** A witness that shows key 2 to be absent, because the path of `route` ends at the leaf of key 3. */
const detour = (route: bigint, forged: Forged = {}): Signals =>
  signalsOf({ ...lookup(TREE, 1n), key: 2n }, forged, route);

/** Each false statement, the only constraint that its witness violates, and the witness. */
export const ATTACKS: readonly [title: string, guard: keyof typeof GUARDS, signals: Signals][] = [
  ['the forgery that SMTVerifier accepts', 'isOld0', signalsOf(lookup(PAIR, 2n), { ...ABSENT, ...SCALED_LEAF })],
  ['a present key whose own leaf is the other entry', 'otherKey', forge(2n, { ...ABSENT, oldKey: 2n, oldValue: 20n })],
  [
    'a present key whose leaf passes for an empty subtree',
    'empty',
    forge(2n, { ...EMPTY, 'claim.end': leaf(2n, 20n) }),
  ],
  [
    'a present key whose path does not reach the claimed end',
    'end',
    forge(2n, { ...EMPTY, 'path.node[3]': leaf(2n, 20n) }),
  ],
  [
    'the root passed off as an empty subtree',
    'end',
    signalsOf({ ...lookup([], 2n), root: ROOT }, { 'path.node[0]': ROOT }),
  ],
  [
    'an inner node passed off as the leaf of another key',
    'end',
    signalsOf({ ...lookup([[4n, 1n]], 2n), root: ROOT }, { 'path.node[0]': ROOT }),
  ],
  [
    'a path that skips a level',
    'end',
    forge(2n, { ...EMPTY, 'path.isInner[1]': 0n, 'path.node[1]': nodeOf(half(TREE, 0, 0n), 1) }),
  ],
  ['a node that is not the hash of its children', 'parent', forge(2n, { ...EMPTY, 'path.node[0]': ROOT })],
  ['a present key that is absent from another tree', 'root', signalsOf({ ...lookup([], 2n), root: ROOT })],
  ['a present key on the path of another key', 'bitSum', detour(1n)],
  ['a present key with a bit that is not 0 or 1', 'binary', detour(1n, { 'keyBits.bits[9]': divide(1n, 2n ** 9n) })],
  [
    'a present key whose path takes the wrong child',
    'swap',
    detour(2n, { 'path.left[0]': nodeOf(half(TREE, 0, 0n), 1) }),
  ],
  ['the aliased key 2 + r', 'canonical', detour(2n + R)],
  ['the aliased key 2 + r with a comparison that stops early', 'tight', detour(2n + R, { 'keyBits.isTight[28]': 0n })],
  ['the aliased key 2 + r with no comparison', 'tightStart', detour(2n + R, { 'keyBits.isTight[254]': 0n })],
  ['an absent key claimed present at an empty subtree', 'isOld0', forge(4n, { exists: 1n, value: 40n })],
  [
    'an absent key claimed present with the leaf of a key that has the same low bits',
    'leafKey',
    forge(10n, { exists: 1n, value: 20n, 'claim.leafKey': 2n }),
  ],
  ['an absent key with exists = 2', 'exists', forge(10n, { exists: 2n, oldKey: 18n, oldValue: -20n })],
  ['an absent key with a value', 'absentValue', forge(4n, { value: 40n })],
  ['a wrong value with the right leaf', 'leafValue', forge(2n, { value: 21n, 'claim.leafValue': 20n })],
  ['a wrong value with its own leaf', 'root', forge(2n, { value: 21n })],
  ['the witness of another external hash', 'externalHash', forge(2n, { externalHash: 8n })],
];
