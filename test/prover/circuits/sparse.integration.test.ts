/** Checks hand-built witnesses of `merkle-sparse-4`, honest and forged, against the r1cs file of its keys. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R } from '../../../src/common/index.ts';
import { wireNamesOf } from '../../../src/prover/circuits/wire-names.ts';
import { builtInSource, type CircomSource, parseR1cs, sparseInput } from '../../../src/prover/internal.ts';
import type { CircuitInput } from '../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { cachedCompile } from '../../support/compiled-circuits.ts';
import { assertAllGuarded, Constraints, range, valuesOf } from '../../support/hand-built.ts';
import {
  ATTACKS,
  bitOf,
  CIRCUIT,
  DEPTH,
  type Entries,
  EXTERNAL_HASH,
  GUARDS,
  lookup,
  PAIR,
  SCALED_LEAF,
  signalsOf,
  TREE,
} from './sparse-witnesses.ts';

async function open(source: CircomSource) {
  const { r1cs, wasm, symbols } = await cachedCompile(source);
  const calculator = new WitnessCalculator(wasm);
  return {
    count: parseR1cs(r1cs).constraints,
    constraints: new Constraints(r1cs, wireNamesOf(symbols, parseR1cs(r1cs).wires)),
    calculate: (input: CircuitInput) => valuesOf(calculator.run(input)),
  };
}
const { count, constraints, calculate } = await open(builtInSource(CIRCUIT));

describe('honest lookups', () => {
  it('the sparse circuit has 243 * (depth - 1) + 620 constraints', () => assert.equal(count, 243 * (DEPTH - 1) + 620));

  it('the sparse circuit accepts every lookup, and its calculator computes the hand-built witness', () => {
    const trees: Entries[] = [[], [[0n, 0n]], [[R - 1n, R - 1n]], TREE, range(8).map((i) => [BigInt(i), 0n])];
    for (const entries of trees) {
      for (const key of [...range(11).map(BigInt), 2n ** 253n + 2n, R - 2n, R - 1n]) {
        const path = lookup(entries, key);
        const wires = constraints.wiresOf(signalsOf(path));
        assert.ok(constraints.accepts(wires), `key ${key} among ${entries.length} entries`);
        assert.deepEqual(calculate(sparseInput(path, EXTERNAL_HASH)), wires);
        assert.deepEqual(wires.slice(1, 6), [path.root, key, BigInt(path.exists), path.value, EXTERNAL_HASH]);
      }
    }
  });

  it('the sparse circuit accepts the bits of a number that first differs from r - 1 at any bit only if it is smaller', () => {
    for (const i of range(254)) {
      const [prefix, low] = [((R - 1n) >> BigInt(i)) ^ 1n, 2n ** BigInt(i) - 1n];
      const route = (prefix << BigInt(i)) + (bitOf(prefix, 0) === 0n ? low : 0n);
      assert.equal(constraints.accepts(signalsOf(lookup([], route % R), {}, route)), route < R, `bit ${i}`);
    }
  });
});

describe('forged witnesses [mutant:sparse-is-old0] [mutant:sparse-key-alias]', () => {
  for (const [title, , signals] of ATTACKS) {
    it(`${CIRCUIT} rejects ${title}`, () => {
      assert.ok(!constraints.accepts(signals));
    });
  }

  it('every constraint that is an assertion or a product has an attack', () => {
    assertAllGuarded(
      CIRCUIT,
      ATTACKS.map(([, guard]) => GUARDS[guard]),
    );
  });

  it("circomlib's unmodified SMTVerifier accepts a false proof of absence if isOld0 is not a bit", async () => {
    const { root, siblings } = lookup(PAIR, 2n);
    assert.equal(root, 11606692050559608095702647258508531758259986718515225490151807408482732812453n);
    const verifier = await open({
      text: 'pragma circom 2.1.6; include "smt/smtverifier.circom"; component main {public [root, key, fnc]} = SMTVerifier(4);',
    });
    const input = { enabled: 1, fnc: 1, root, siblings, key: 2, value: 0, ...SCALED_LEAF };
    assert.ok(verifier.constraints.accepts(verifier.calculate(input)));
  });
});
