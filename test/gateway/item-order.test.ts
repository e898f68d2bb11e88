import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type PathEnd, provingOrder } from '../../src/gateway/tasks/item-order.ts';
import { fc } from '../support/fast-check.ts';

/** Returns the orders that a batch can get. Each has a probability of 1/8 or more, so 300 draws find them all. */
function ordersOf(leafIndices: readonly number[]): string[] {
  const items = leafIndices.map((leafIndex) => [{ leafIndex }]);
  return [...new Set(Array.from({ length: 300 }, () => provingOrder(items).join('')))].sort();
}

test('the order of a batch keeps neighbours together, and does not show which leaf is the left one', () => {
  for (const mirror of [0, 1, 2, 3]) {
    const mirrored = (leafIndices: number[]) => leafIndices.map((leafIndex) => leafIndex ^ mirror);
    assert.deepEqual(ordersOf(mirrored([0, 2, 1, 3])), [
      '0213',
      '0231',
      '1302',
      '1320',
      '2013',
      '2031',
      '3102',
      '3120',
    ]);
    assert.deepEqual(ordersOf(mirrored([0, 1, 2, 3])), ['0123']);
  }
});

test('items with several paths stay together at every level of every path', () => {
  const path = fc.record({ treeNumber: fc.nat(1), leafIndex: fc.constantFrom(0, 1, 2, 2 ** 23, 2 ** 24 - 1) });
  const key = fc.record({ treeNumber: fc.constant(2), key: fc.constantFrom(0n, 1n, 2n, 3n, 2n ** 23n, 2n ** 200n) });
  const items = fc.array(fc.array(fc.oneof(path, key), { minLength: 3, maxLength: 3 }), {
    minLength: 1,
    maxLength: 40,
  });
  const bits = (value: number | bigint) => [...BigInt.asUintN(24, BigInt(value)).toString(2).padStart(24, '0')];
  const routeOf = (end: PathEnd) => [
    bits(end.treeNumber ?? 0),
    end.key === undefined ? bits(end.leafIndex ?? 0) : bits(end.key).reverse(),
  ];
  fc.assert(
    fc.property(items, (items) => {
      const order = provingOrder(items);
      assert.deepEqual(
        order.toSorted((a, b) => a - b),
        [...items.keys()],
      );
      const routes = order.map((position) => (items[position] ?? []).map(routeOf).flat(2).join(''));
      for (let length = 1; length <= 3 * 48; length++) {
        const prefixes = routes.map((route) => route.slice(0, length));
        const runs = prefixes.filter((prefix, i) => prefix !== prefixes[i - 1]);
        assert.equal(runs.length, new Set(prefixes).size);
      }
    }),
    { numRuns: 30 },
  );
});
