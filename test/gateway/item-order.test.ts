import assert from 'node:assert/strict';
import { test } from 'node:test';
import { provingOrder } from '../../src/gateway/tasks/item-order.ts';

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
