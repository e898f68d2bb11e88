/** Checks hand-built witnesses, honest and forged, against the r1cs files from which the keys are generated. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { R } from '../../../../src/common/index.ts';
import { MerkleTree, type PlannedLink } from '../../../../src/prover/index.ts';
import { thrownCode } from '../../../support/coded-errors.ts';
import {
  assertAllGuarded,
  Constraints,
  type Forged,
  poseidon,
  type Signals,
  valuesOf,
  without,
} from '../../../support/hand-built.ts';
import { FULL_SIZE } from '../../../support/scale.ts';
import { APPEND, transitionCircuit, UPDATE } from './fixture.ts';
import { type AppendWitness, appendSignals, type UpdateWitness, updateSignals } from './hand-built.ts';

const [DEPTH, N, CHALLENGE] = [4, 4, 1_000n];

async function open(circuitId: string) {
  const { r1cs, names, witnessSources } = await transitionCircuit(circuitId);
  return { constraints: new Constraints(await r1cs(), names), ...(await witnessSources()) };
}
const circuits = { [APPEND]: await open(APPEND), [UPDATE]: await open(UPDATE) };

const leavesUpTo = (size: number): bigint[] => Array.from({ length: size }, (_, i) => BigInt(11 * (i + 1)));

/** Builds the tree with @zk-kit/imt, padded so that every position has a path. */
function imtOf(leaves: readonly bigint[]) {
  const padded = Array.from({ length: 2 ** DEPTH }, (_, i) => leaves[i] ?? 0n);
  const tree = new IMT(([left, right]: unknown[]) => poseidon(left as bigint, right as bigint), DEPTH, 0n, 2, padded);
  const siblings = (index: number): bigint[] => tree.createProof(index % 2 ** DEPTH).siblings.flat();
  return { root: BigInt(tree.root), siblings, padded };
}

/** Returns the witness for appending the leaves from `start` on. `leaves` is the whole tree after the append. */
function appendTo(leaves: readonly bigint[], start: number, count: number): AppendWitness {
  const { siblings, padded } = imtOf(leaves);
  const first = (start - (start % N)) % 2 ** DEPTH;
  const subtree = padded.slice(first, first + N);
  return { start, count, challenge: CHALLENGE, leaves: subtree, siblings: siblings(start).slice(Math.log2(N)) };
}

function updatesOf(initial: readonly bigint[], updates: readonly [index: number, leaf: bigint][]): UpdateWitness[] {
  const leaves = [...initial];
  return updates.map(([index, newLeaf]) => {
    const witness = { index, oldLeaf: leaves[index] ?? 0n, newLeaf, siblings: imtOf(leaves).siblings(index) };
    leaves[index] = newLeaf;
    return witness;
  });
}

/** Asserts that the r1cs accepts `signals`, and that both witness sources compute them from the planner's input. */
function assertHonest(circuitId: keyof typeof circuits, signals: Signals, { input }: PlannedLink): void {
  const { constraints, calculate, generate } = circuits[circuitId];
  assert.ok(constraints.accepts(signals));
  assert.deepEqual(valuesOf(calculate(input)), constraints.wiresOf(signals));
  assert.deepEqual(generate(input), calculate(input));
}

describe('honest transitions', () => {
  it('the append circuit accepts exactly the starts and counts that stay inside one subtree of the tree', async () => {
    let accepted = 0;
    for (let start = 0; start <= 2 ** DEPTH + 1; start++) {
      for (let count = -1; count <= N + 1; count++) {
        const after = leavesUpTo(Math.max(0, start + count));
        const witness = appendTo(after, start, count);
        if (start >= 2 ** DEPTH || count < 1 || (start % N) + count > N) {
          const signals = appendSignals(witness);
          const { constraints, calculate, generate } = circuits[APPEND];
          assert.ok(!constraints.accepts(signals), `start ${start}, count ${count}`);
          const derived = ['oldRoot', 'newRoot', 'evaluation'].map((name) => [name, signals.get(name)]);
          const input = { ...witness, ...Object.fromEntries(derived) };
          assert.deepEqual(
            [thrownCode(() => calculate(input)), generate(input)],
            ['unsatisfied_constraint', undefined],
          );
          continue;
        }
        const tree = await MerkleTree.build({ depth: DEPTH, leaves: leavesUpTo(start), threads: 0 });
        const [planned] = await tree.applyChanges([{ type: 'append', leaves: after.slice(start) }], {
          circuits: [APPEND],
        });
        assert.ok(planned);
        const signals = appendSignals({ ...witness, challenge: BigInt(planned.input.challenge as string) });
        assert.deepEqual(
          [signals.get('oldRoot'), signals.get('newRoot')],
          [imtOf(leavesUpTo(start)).root, imtOf(after).root],
        );
        assertHonest(APPEND, signals, planned);
        accepted += 1;
      }
    }
    assert.equal(accepted, 4 * (4 + 3 + 2 + 1));
  });

  it('the update circuit accepts every index, a removal, a repeated index and a padded batch', async () => {
    const full = leavesUpTo(2 ** DEPTH);
    const batches: [number, bigint][][] = [
      ...[0, 1, 2, 3, 4, 5, 6, 7].map((i): [number, bigint][] => [
        [i, R - 1n],
        [15 - i, 0n],
      ]),
      [
        [6, 1n],
        [6, 2n],
      ],
      [[9, 3n]],
    ];
    for (const batch of batches) {
      const tree = await MerkleTree.build({ depth: DEPTH, leaves: full, threads: 0 });
      const updates = batch.map(([leafIndex, leaf]) => ({ leafIndex, leaf }));
      const [planned] = await tree.applyChanges([{ type: 'update', updates }], { circuits: [UPDATE] });
      const signals = updateSignals(updatesOf(full, [...batch, ...batch].slice(0, 2)));
      assert.equal(signals.get('newRoot'), imtOf(Object.assign([...full], Object.fromEntries(batch))).root);
      assertHonest(UPDATE, signals, planned as PlannedLink);
    }
  });

  it('the witness generator declines every input that has one wrong, missing or extra signal', async () => {
    const tree = await MerkleTree.build({ depth: DEPTH, leaves: leavesUpTo(5), threads: 0 });
    const updates = [1, 4].map((leafIndex) => ({ leafIndex, leaf: 7n }));
    const changes = [{ type: 'append', leaves: [66n, 77n] } as const, { type: 'update', updates } as const];
    for (const { link, input } of await tree.applyChanges(changes, { circuits: [APPEND, UPDATE] })) {
      const { generate } = circuits[link.circuit_id as keyof typeof circuits];
      assert.ok(generate(input));
      assert.equal(generate({ ...input, extra: 1 }), undefined);
      for (const [name, value] of Object.entries(input)) {
        const values = [value].flat();
        assert.equal(generate({ ...input, [name]: values.slice(1) }), undefined, name);
        for (const [i, each] of values.entries()) {
          assert.equal(generate({ ...input, [name]: values.with(i, String(BigInt(each) + 1n)) }), undefined, name);
        }
      }
    }
  });
});

/** Each constraint of the circuits, and the text that replaces it in a circuit without that constraint. */
const GUARDS = {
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
  readonly circuitId: keyof typeof circuits;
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

const ATTACKS: readonly Attack[] = [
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

describe('forged witnesses', () => {
  for (const { title, guard, circuitId, signals } of ATTACKS) {
    it(`${circuitId} rejects ${title}`, async () => {
      assert.ok(!circuits[circuitId].constraints.accepts(signals));
      if (!FULL_SIZE) return;
      assert.ok((await without(circuitId, GUARDS[guard])).accepts(signals), `the attack must succeed without ${guard}`);
    });
  }

  it('every constraint that is an assertion or a product has an attack', () => {
    assertAllGuarded(
      APPEND,
      ATTACKS.map(({ guard }) => GUARDS[guard]),
    );
  });
});
