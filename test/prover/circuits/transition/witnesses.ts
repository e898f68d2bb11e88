import { IMT } from '@zk-kit/imt';
import { type Forged, poseidon, type Signals } from '../../../support/hand-built.ts';
import { APPEND, UPDATE } from './fixture.ts';
import { type AppendWitness, appendSignals, type UpdateWitness, updateSignals } from './hand-built.ts';

export const [DEPTH, N] = [4, 4];
const CHALLENGE = 1_000n;

export const leavesUpTo = (size: number): bigint[] => Array.from({ length: size }, (_, i) => BigInt(11 * (i + 1)));

/** Builds the tree with @zk-kit/imt, padded so that every position has a path. */
export function imtOf(leaves: readonly bigint[]) {
  const padded = Array.from({ length: 2 ** DEPTH }, (_, i) => leaves[i] ?? 0n);
  const tree = new IMT(([left, right]: unknown[]) => poseidon(left as bigint, right as bigint), DEPTH, 0n, 2, padded);
  const siblings = (index: number): bigint[] => tree.createProof(index % 2 ** DEPTH).siblings.flat();
  return { root: BigInt(tree.root), siblings, padded };
}

/** Returns the witness for appending the leaves from `start` on. `leaves` is the whole tree after the append. */
export function appendTo(leaves: readonly bigint[], start: number, count: number): AppendWitness {
  const { siblings, padded } = imtOf(leaves);
  const first = (start - (start % N)) % 2 ** DEPTH;
  const subtree = padded.slice(first, first + N);
  return { start, count, challenge: CHALLENGE, leaves: subtree, siblings: siblings(start).slice(Math.log2(N)) };
}

export function updatesOf(
  initial: readonly bigint[],
  updates: readonly [index: number, leaf: bigint][],
): UpdateWitness[] {
  const leaves = [...initial];
  return updates.map(([index, newLeaf]) => {
    const witness = { index, oldLeaf: leaves[index] ?? 0n, newLeaf, siblings: imtOf(leaves).siblings(index) };
    leaves[index] = newLeaf;
    return witness;
  });
}

/** Each constraint of the circuits, and the text that replaces it in a circuit without that constraint. */
export const GUARDS = {
  binary: ['bits[i] * (1 - bits[i]) === 0;', ''],
  bitSum: ['sum === in;', ''],
  swap: ['left[tree][level] <== ', 'left[tree][level] <-- '],
  countRange: ['countBits.in <== count - 1;', 'countBits.in <-- count - 1;'],
  prefix: ['mask[i] * (previous - mask[i]) === 0;', ''],
  maskLength: ['sum === length;', ''],
  zeroTail: ['leaves[i] * (1 - isUsed.mask[i]) === 0;', ''],
  oldLeaves: ['oldLeaves[i] <== ', 'oldLeaves[i] <-- '],
  horner: ['horner[i] <== ', 'horner[i] <-- '],
  sum: ['sum[i + 1] <== ', 'sum[i + 1] <-- '],
  evaluation: ['sum[n] === evaluation;', ''],
  oldRoot: ['replace.oldRoot === oldRoot;', ''],
  newRoot: ['replace.newRoot === newRoot;', ''],
  updateOldRoot: ['replace[i].oldRoot === root;', ''],
  updateNewRoot: ['    root === newRoot;', ''],
} as const;

interface Attack {
  readonly title: string;
  /** The only constraint that the witness violates. */
  readonly guard: keyof typeof GUARDS;
  readonly circuitId: typeof APPEND | typeof UPDATE;
  readonly signals: Signals;
}

const FIVE = leavesUpTo(5);
const onAppend = (title: string, guard: Attack['guard'], witness: AppendWitness, forged: Forged = {}): Attack => ({
  title,
  guard,
  circuitId: APPEND,
  signals: appendSignals(witness, forged),
});
const onUpdate = (title: string, guard: Attack['guard'], updates: UpdateWitness[], forged: Forged = {}): Attack => ({
  title,
  guard,
  circuitId: UPDATE,
  signals: updateSignals(updates, forged),
});
const appendTwo = appendTo([...FIVE, 66n, 77n], 5, 2);
const overwrite = appendTo(FIVE.with(4, 99n), 4, 1);
const updateTwo = updatesOf(FIVE, [
  [1, 7n],
  [4, 0n],
]);
const [first, second] = updateTwo as [UpdateWitness, UpdateWitness];

export const ATTACKS: readonly Attack[] = [
  onAppend('overwriting an occupied position', 'oldRoot', overwrite, { oldRoot: imtOf(FIVE).root }),
  onAppend('overwriting an occupied position with a forged old subtree', 'oldLeaves', overwrite, {
    'oldLeaves[0]': 55n,
  }),
  onAppend('changing a leaf before the start', 'oldLeaves', appendTo([...FIVE.with(4, 99n), 66n], 5, 1), {
    'oldLeaves[0]': 55n,
  }),
  onAppend('a new root that differs outside the subtree', 'newRoot', appendTwo, {
    newRoot: imtOf([...FIVE.with(0, 99n), 66n, 77n]).root,
  }),
  onAppend('a gap between two leaves', 'prefix', appendTo([...FIVE, 66n, 0n, 77n], 5, 2), {
    'isUsed.mask[2]': 0n,
    'isUsed.mask[3]': 1n,
  }),
  onAppend('a gap before the leaves', 'bitSum', appendTo([...FIVE, 0n, 66n], 6, 1), {
    start: 5n,
    'startBits.bits[0]': 0n,
    'startBits.bits[1]': 1n,
  }),
  onAppend('a hidden extra leaf', 'zeroTail', { ...appendTwo, count: 1 }),
  onAppend('an extra leaf that the count omits', 'maskLength', { ...appendTwo, count: 1 }, { 'isUsed.mask[2]': 1n }),
  onAppend('a changed published leaf', 'evaluation', appendTwo, { evaluation: 66n * CHALLENGE + 78n }),
  onAppend('reordered published leaves', 'evaluation', appendTwo, { evaluation: 77n * CHALLENGE + 66n }),
  onAppend("a forged step of Horner's rule", 'horner', appendTwo, { 'horner[2]': 77n * CHALLENGE + 66n }),
  onAppend('a forged partial sum', 'sum', appendTwo, { 'sum[2]': 67n }),
  onAppend('count 0', 'countRange', appendTo(FIVE, 5, 0), { 'countBits.in': 0n }),
  onAppend('count 0 with a bit of -1', 'binary', appendTo(FIVE, 5, 0), {
    'countBits.bits[0]': -1n,
    'countBits.bits[1]': 0n,
  }),
  onAppend('a negative count', 'countRange', appendTo(FIVE.slice(0, 4), 5, -1), { 'countBits.in': 0n }),
  onAppend('crossing a subtree', 'maskLength', appendTo(leavesUpTo(8), 7, 2)),
  onAppend('crossing a subtree with a mask entry of 2', 'prefix', appendTo(leavesUpTo(7), 7, 2), {
    'isUsed.mask[3]': 2n,
  }),
  onAppend('a start beyond the tree', 'bitSum', { ...appendTwo, start: 16 + 5 }),
  onAppend(
    'a start beyond the tree with a bit of 2',
    'binary',
    { ...appendTwo, start: 16 + 5 },
    {
      'startBits.bits[3]': 2n,
    },
  ),
  onUpdate('an index beyond the tree', 'bitSum', [{ ...first, index: 16 + 1 }, second]),
  onUpdate('an update of another position than the public one', 'bitSum', updateTwo, {
    'indices[0]': 0n,
    'indexBits[0].bits[0]': 1n,
  }),
  // The leaf equals its sibling, so the forged bit does not affect the hashes.
  onUpdate(
    'an index beyond the tree with a bit of 16',
    'binary',
    [first, { index: 16 + 6, oldLeaf: 0n, newLeaf: 0n, siblings: imtOf(FIVE.with(1, 7n)).siblings(6) }],
    { 'indexBits[1].bits[0]': 16n },
  ),
  onUpdate('writing other leaves than the public one', 'swap', updateTwo, { 'replace[1].left[1][0]': 99n }),
  onUpdate('a first update of another tree', 'updateOldRoot', updateTwo, { oldRoot: imtOf(FIVE.with(0, 99n)).root }),
  onUpdate('a hidden change between two updates', 'updateOldRoot', [
    first,
    ...updatesOf(FIVE.with(1, 7n).with(0, 99n), [[4, 0n]]),
  ]),
  onUpdate('a new root that the updates do not produce', 'updateNewRoot', updateTwo, { newRoot: imtOf(FIVE).root }),
];
