/** Checks hand-built witnesses, honest and forged, against the r1cs files from which the keys are generated. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { MerkleTree, type PlannedLink } from '../../../../src/prover/index.ts';
import { thrownCode } from '../../../support/coded-errors.ts';
import { assertAllGuarded, Constraints, type Signals, valuesOf } from '../../../support/hand-built.ts';
import { APPEND, transitionCircuit, UPDATE } from './fixture.ts';
import { appendSignals, updateSignals } from './hand-built.ts';
import { ATTACKS, appendTo, DEPTH, GUARDS, imtOf, leavesUpTo, N, updatesOf } from './witnesses.ts';

async function open(circuitId: string) {
  const { r1cs, names, witnessSources } = await transitionCircuit(circuitId);
  return { constraints: new Constraints(await r1cs(), names), ...(await witnessSources()) };
}
const circuits = { [APPEND]: await open(APPEND), [UPDATE]: await open(UPDATE) };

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

describe('forged witnesses', () => {
  for (const { title, circuitId, signals } of ATTACKS) {
    it(`${circuitId} rejects ${title}`, () => {
      assert.ok(!circuits[circuitId].constraints.accepts(signals));
    });
  }

  it('every constraint that is an assertion or a product has an attack', () => {
    assertAllGuarded(
      APPEND,
      ATTACKS.map(({ guard }) => GUARDS[guard]),
    );
  });
});
