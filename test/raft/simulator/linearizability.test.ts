import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { fc } from '../../support/fast-check.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { hasOrder, isOrderOf, sequentialHistory } from './histories.ts';
import { type KvInput, type KvOperation, kvModel } from './kv-model.ts';
import { checkHistory, type Model, type Operation } from './linearizability.ts';
import { TakenSet, VisitedStates } from './visited-states.ts';

const NEVER = Number.POSITIVE_INFINITY;

const op = (client: number, input: KvInput, output: string | undefined, call: number, end: number): KvOperation => ({
  client,
  input,
  output,
  call,
  return: end,
});
const put = (value: string, key = 'k'): KvInput => ({ kind: 'put', key, value });
const append = (value: string, key = 'k'): KvInput => ({ kind: 'append', key, value });
const get = (key = 'k'): KvInput => ({ kind: 'get', key });
const verdict = (history: readonly KvOperation[]): string => checkHistory(kvModel, history).verdict;

describe('linearizable histories', () => {
  const good: Readonly<Record<string, readonly KvOperation[]>> = {
    'an empty history': [],
    'sequential operations': [op(1, put('a'), '', 0, 1), op(1, get(), 'a', 2, 3), op(2, append('b'), 'a', 4, 5)],
    'a read of the new value concurrent with the write': [op(1, put('a'), '', 0, 10), op(2, get(), 'a', 1, 2)],
    'a read of the old value concurrent with the write': [op(1, put('a'), '', 0, 10), op(2, get(), '', 8, 9)],
    'two concurrent writes that take effect in reverse call order': [
      op(1, put('a'), 'b', 0, 10),
      op(2, put('b'), '', 1, 9),
      op(3, get(), 'a', 11, 12),
    ],
    'a read of the old value called at the instant the write returns': [
      op(1, put('a'), '', 0, 5),
      op(2, get(), '', 5, 6),
    ],
    'a write of unknown outcome that took effect much later': [
      op(1, put('a'), undefined, 0, NEVER),
      op(2, get(), '', 5, 6),
      op(2, put('b'), '', 7, 8),
      op(2, get(), 'a', 20, 21),
    ],
    'a write of unknown outcome that never took effect': [
      op(1, put('a'), undefined, 0, NEVER),
      op(2, append('b'), '', 5, 6),
      op(2, get(), 'b', 7, 8),
    ],
    'a completed write whose output is unknown': [
      op(1, put('a'), '', 0, 1),
      op(1, append('b'), undefined, 2, 3),
      op(2, get(), 'ab', 4, 5),
    ],
    'a deletion': [op(1, put('a'), '', 0, 1), op(1, { kind: 'delete', key: 'k' }, 'a', 2, 3), op(2, get(), '', 4, 5)],
    'operations on independent keys': [
      op(1, put('a', 'x'), '', 0, 1),
      op(1, put('b', 'y'), '', 2, 3),
      op(2, get('x'), 'a', 4, 5),
      op(2, get('y'), 'b', 6, 7),
    ],
  };
  for (const [name, history] of Object.entries(good))
    it(`checkHistory accepts ${name}`, () => assert.equal(verdict(history), 'linearizable'));
});

describe('non-linearizable histories', () => {
  const bad: Readonly<Record<string, readonly KvOperation[]>> = {
    'a read of a value that was overwritten before the read started': [
      op(1, put('a'), '', 0, 1),
      op(1, put('b'), 'a', 2, 3),
      op(2, get(), 'a', 4, 5),
    ],
    'a lost update: two appends that both saw the same previous value': [
      op(1, append('a'), '', 0, 10),
      op(2, append('b'), '', 1, 9),
      op(3, get(), 'a', 11, 12),
    ],
    'a lost acknowledged write': [op(1, put('a'), '', 0, 1), op(2, get(), '', 2, 3)],
    'a read of a value that was never written': [op(1, put('a'), '', 0, 10), op(2, get(), 'c', 1, 9)],
    'a read of a value that is only written afterwards': [op(2, get(), 'a', 0, 1), op(1, put('a'), '', 2, 3)],
    'an append that was applied twice': [op(1, append('a'), '', 0, 1), op(2, get(), 'aa', 2, 3)],
    'a read of the old value after a read of the new one': [
      op(1, put('a'), '', 0, 100),
      op(2, get(), 'a', 1, 2),
      op(3, get(), '', 3, 4),
    ],
    'a write of unknown outcome that is observed and then disappears': [
      op(1, put('a'), undefined, 0, NEVER),
      op(2, get(), 'a', 5, 6),
      op(3, get(), '', 7, 8),
    ],
    'an append of unknown outcome that took effect twice': [
      op(1, append('a'), undefined, 0, NEVER),
      op(2, get(), 'a', 5, 6),
      op(3, get(), 'aa', 7, 8),
    ],
    'a write of unknown outcome that was seen before its call': [
      op(2, get(), 'a', 0, 1),
      op(1, put('a'), undefined, 2, NEVER),
    ],
    'a lost write that completed with an unknown output': [
      op(1, put('a'), '', 0, 1),
      op(1, append('b'), undefined, 2, 3),
      op(2, get(), 'a', 4, 5),
    ],
  };
  for (const [name, history] of Object.entries(bad))
    it(`checkHistory rejects ${name}`, () => assert.equal(verdict(history), 'violation'));

  it('checkHistory reports a stale read together with the operations that it could order before that read', () => {
    const history = [
      op(1, put('a'), '', 0, 1),
      op(2, get('other'), '', 0, 9),
      op(1, put('b'), 'a', 2, 5),
      op(2, get(), 'b', 3, 4),
      op(3, get(), 'a', 6, 7),
      op(3, get(), 'b', 8, 9),
    ];
    const found = checkHistory(kvModel, history);
    assert.ok(found.verdict === 'violation');
    assert.deepEqual(found.linearized, [history[0], history[2], history[3]]);
    assert.deepEqual(found.unplaced, [history[4]]);
  });

  it('checkHistory reports an invalid read together with a concurrent write that it could not order', () => {
    const history = [op(1, put('a'), undefined, 0, NEVER), op(2, get(), 'c', 1, 9), op(3, put('b'), 'b', 2, 20)];
    const found = checkHistory(kvModel, history);
    assert.ok(found.verdict === 'violation');
    assert.equal(found.unplaced[0], history[1]);
    assert.ok(found.unplaced.includes(history[2] as KvOperation));
  });
});

/**
 * A compare-and-increment counter. Unlike the key-value model, this model can reject an operation whose output is
 * unknown.
 */
const counter: Model<number, number, 'stepped'> = {
  initial: 0,
  step: (state, from) => ({ ok: state === from, state: state + 1 }),
  key: String,
};

describe('checkHistory', () => {
  it('checkHistory supports a custom model and omits pending operations that cannot take effect', () => {
    const step = (from: number, call: number, end: number): Operation<number, 'stepped'> => ({
      ...{ client: call, input: from, output: end === NEVER ? undefined : 'stepped', call, return: end },
    });
    assert.equal(checkHistory(counter, [step(1, 0, 9), step(7, 1, NEVER), step(0, 2, 8)]).verdict, 'linearizable');
    assert.equal(checkHistory(counter, [step(1, 0, 1), step(0, 2, 8)]).verdict, 'violation');
  });

  it('checkHistory throws for an operation that returns before its call', () => {
    assert.throws(() => verdict([op(1, get(), '', 2, 1)]), { code: 'invalid_request' });
    assert.throws(() => verdict([op(1, get(), '', 2, Number.NaN)]), { code: 'invalid_request' });
  });

  it('checkHistory reports undecided when it reaches maxSteps', () => {
    const writes = Array.from({ length: 12 }, (_, i) => op(i, append(String.fromCharCode(97 + i)), undefined, 0, 100));
    const history = [...writes, op(99, get(), 'never', 101, 102)];
    const found = checkHistory(kvModel, history, { maxSteps: 1_000 });
    assert.equal(found.verdict, 'undecided');
    assert.equal(found.steps, 1_000);
    assert.ok(found.verdict === 'undecided' && found.unplaced.length > 0);
  });

  it('checkHistory finds a violation for one key even if the search for another key is undecided', () => {
    const writes = Array.from({ length: 12 }, (_, i) => op(i, append(String.fromCharCode(97 + i)), undefined, 0, 100));
    const history = [...writes, op(99, get(), 'never', 101, 102), op(1, get('other'), 'never', 0, 1)];
    assert.equal(checkHistory(kvModel, history, { maxSteps: 1_000 }).verdict, 'violation');
  });

  it('checkHistory examines ten identical concurrent writes without trying all 10! orders', () => {
    // All orders of a subset of these writes lead to the same state. The search therefore needs to visit only the 2^10
    // subsets, instead of all 10! orders.
    const writes = Array.from({ length: 10 }, (_, i) => op(i, put('same'), undefined, 0, 100));
    const found = checkHistory(kvModel, [...writes, op(99, get(), 'never', 101, 102)]);
    assert.equal(found.verdict, 'violation');
    assert.ok(found.steps < 2 ** 10 * 11, `${found.steps} steps`);
  });
});

describe('checkHistory on random histories', () => {
  const shapes = fc.record({
    seed: fc.integer(),
    operations: fc.integer({ min: 1, max: 6 }),
    clients: fc.integer({ min: 1, max: 4 }),
    keys: fc.integer({ min: 1, max: 2 }),
    unknownFraction: fc.constantFrom(0, 0.3),
  });

  it('checkHistory finds a valid order for histories that are linearizable by construction', () => {
    fc.assert(
      fc.property(shapes, fc.integer({ min: 1, max: 120 }), (shape, operations) => {
        const history = sequentialHistory({
          ...shape,
          operations,
          clients: 5,
          unknownFraction: shape.unknownFraction / 3,
        });
        const found = checkHistory(kvModel, history);
        assert.ok(found.verdict === 'linearizable');
        const parts = kvModel.partition?.(history) ?? [];
        assert.equal(found.orders.length, parts.length);
        for (const [i, part] of parts.entries()) assert.ok(isOrderOf(kvModel, part, found.orders[i] ?? []));
      }),
      // Fix the seed, because a few random histories exceed the step limit and get the verdict `undecided`.
      { seed: 1 },
    );
  });

  it('checkHistory agrees with a brute-force search on random histories in which one output is altered', () => {
    let violations = 0;
    let orders = 0;
    fc.assert(
      fc.property(shapes, (shape) => {
        const random = new SeededRandom(shape.seed);
        const history = sequentialHistory(shape);
        const at = random.below(history.length);
        const other = history[random.below(history.length)] as KvOperation;
        const altered = random.below(2) === 0 ? (other.output ?? '') : `${other.output}x`;
        const changed = history.map((operation, i) =>
          i === at && operation.output !== undefined ? { ...operation, output: altered } : operation,
        );
        const expected = (kvModel.partition?.(changed) ?? []).every((part) => hasOrder(kvModel, part));
        if (expected) orders += 1;
        else violations += 1;
        assert.equal(verdict(changed), expected ? 'linearizable' : 'violation');
      }),
      { numRuns: 1_500 },
    );
    assert.ok(violations > 300 && orders > 300, `${violations} violations, ${orders} with an order`);
  });

  it('checkHistory identifies a read of a value that was never written', () => {
    for (let seed = 1; seed <= 20; seed += 1) {
      const history = sequentialHistory({ seed, operations: 200, clients: 5, keys: 10, unknownFraction: 0.02 });
      const at = history.findIndex(({ input, output }, i) => i > 100 && input.kind === 'get' && output !== undefined);
      const changed = history.map((operation, i) => (i === at ? { ...operation, output: 'never written' } : operation));
      const found = checkHistory(kvModel, changed);
      assert.ok(found.verdict === 'violation', `seed ${seed}`);
      assert.equal(found.unplaced[0], changed[at], `seed ${seed}`);
    }
  });

  it('checkHistory needs fewer than 20 search steps per operation on histories with 5 clients and 40 keys', () => {
    for (let seed = 1; seed <= 3; seed += 1) {
      const history = sequentialHistory({ seed, operations: 2_000, clients: 5, keys: 40, unknownFraction: 0.01 });
      const found = checkHistory(kvModel, history);
      assert.equal(found.verdict, 'linearizable');
      assert.ok(found.steps < 20 * history.length, `${found.steps} steps`);
    }
  });
});

/** Creates a set with a constant hash, so that every lookup collides. */
function setOf(size: number, ...members: readonly number[]): TakenSet {
  const set = new TakenSet(size);
  for (const member of members) set.toggle(member);
  set.hash = 7;
  return set;
}
const upTo = (end: number): number[] => Array.from({ length: end }, (_, i) => i);

describe("the search's visited-state cache", () => {
  it('VisitedStates distinguishes different operation sets and model states even if the set hashes collide', () => {
    const visited = new VisitedStates();
    const sets = [[], [0], [1], [31], [32], [33, 95], [95], upTo(32), upTo(33), upTo(64), upTo(65), upTo(96)];
    sets.push([...upTo(32), 33], [...upTo(64), 66], [0, ...upTo(64).slice(32)]);
    for (const members of sets) assert.equal(visited.add(setOf(96, ...members), 's'), true, String(members));
    for (const members of sets) assert.equal(visited.add(setOf(96, ...members), 's'), false, String(members));
    assert.equal(visited.add(setOf(96, 0), 't'), true);
  });

  it('changing a set after adding it to VisitedStates does not change the stored copy', () => {
    const visited = new VisitedStates();
    const set = setOf(64, 3);
    visited.add(set, 's');
    set.toggle(4);
    assert.equal(visited.add(setOf(64, 3), 's'), false);
    assert.equal(visited.add(setOf(64, 3, 4), 's'), true);
  });

  it('the hash of a TakenSet does not depend on insertion order and is 0 for the empty set', () => {
    const [item, two] = [new TakenSet(64), new TakenSet(64)];
    for (const member of [1, 40, 7]) item.toggle(member);
    for (const member of [7, 1, 40]) two.toggle(member);
    assert.equal(item.hash, two.hash);
    assert.notEqual(item.hash, 0);
    for (const member of [40, 1, 7]) item.toggle(member);
    assert.equal(item.hash, 0);
    assert.deepEqual([...item.words], [0, 0]);
  });
});
