/**
 * Removes each safety constraint of the built-in circuits in turn. The forgery that the real circuit rejects must then
 * succeed, which shows that the constraint is needed and that the forgery tests it.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { merkleWires } from '../../../src/prover/circuits/merkle/index.ts';
import { wireNamesOf } from '../../../src/prover/circuits/wire-names.ts';
import { parseR1cs } from '../../../src/prover/formats/index.ts';
import { Constraints, type Guard, type Signals, without } from '../../support/hand-built.ts';
import { accepts, DEPTH, NON_BINARY_BIT, occurs, WRONG_LEAF, ZERO_LEAF } from './merkle/forged-inputs.ts';
import * as sparse from './sparse-witnesses.ts';
import * as transition from './transition/witnesses.ts';

const MERKLE = `merkle-${DEPTH}`;

for (const [title, constraint, input] of [
  ['a zero leaf', 'NonZero()(leaf);', ZERO_LEAF],
  ['a non-binary path bit', 'pathBit * (1 - pathBit) === 0;', NON_BINARY_BIT],
  ['a path that does not lead to the root', 'TopIsRoot()(node[depth], root);', WRONG_LEAF],
] as const) {
  it(`without one constraint, ${MERKLE} accepts ${title}`, async () => {
    assert.ok(accepts(await without(MERKLE, [constraint, '']), input));
  });
}

it(`without its square, externalHash appears in no constraint of ${MERKLE}`, async () => {
  const loose = await without(MERKLE, ['signal externalHashSquared <== externalHash * externalHash;', '']);
  assert.ok(!occurs(loose, merkleWires(DEPTH).externalHash));
  assert.ok(occurs(loose, merkleWires(DEPTH).root), 'the check must detect constrained wires');
});

function testAttack(circuitId: string, title: string, guard: Guard, signals: Signals): void {
  it(`without one constraint, ${circuitId} accepts ${title}`, async () => {
    const { r1cs, symbols } = await without(circuitId, guard);
    const constraints = new Constraints(r1cs, wireNamesOf(symbols, parseR1cs(r1cs).wires));
    assert.ok(constraints.accepts(signals), `the attack must succeed without "${guard[0]}"`);
  });
}

for (const [title, guard, signals] of sparse.ATTACKS) testAttack(sparse.CIRCUIT, title, sparse.GUARDS[guard], signals);
for (const { circuitId, title, guard, signals } of transition.ATTACKS)
  testAttack(circuitId, title, transition.GUARDS[guard], signals);
