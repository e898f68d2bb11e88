import assert from 'node:assert/strict';
import { it } from 'node:test';
import { chooseMemory, divideThreads, eligible, fits, type MemoryState } from '../../../src/prover/backends/policy.ts';
import { fc } from '../../support/fast-check.ts';

it('divideThreads gives the shares that dealing out one thread at a time would give', () => {
  fc.assert(
    fc.property(fc.array(fc.integer({ min: 1, max: 80 })), fc.nat(256), (demands, spare) => {
      const dealt = demands
        .flatMap((demand, job) => Array.from({ length: demand }, (_, round) => ({ job, round })))
        .sort((a, b) => a.round - b.round)
        .slice(0, demands.length + spare);
      const expected = demands.map((_, i) => dealt.filter(({ job }) => job === i).length);
      assert.deepEqual(divideThreads(demands, demands.length + spare), expected);
    }),
  );
});

it('a waiting job is overtaken only by other owners, and only while an earlier job is running', () => {
  const waiting = [...'aabbc'].map((owner, i) => ({ owner, number: 10 + i }));
  const order = (...running: number[]): number[] =>
    [
      ...eligible(
        waiting,
        running.map((number) => ({ number, owner: 'z' })),
      ),
    ].map(({ number }) => number);
  assert.deepEqual([order(), order(20), order(9, 20)], [[10], [10], [10, 12, 14]]);
});

it('an allocation fits in a gap, or at the end if both the address space and the limit allow the growth', () => {
  const free = { gapBytes: 30, tailBytes: 10, growthMax: 50 };
  for (const [roomBytes, bytesMax] of [
    [0, 30],
    [40, 50],
    [99, 60],
  ] as const)
    assert.deepEqual([fits(bytesMax, free, roomBytes), fits(bytesMax + 1, free, roomBytes)], [true, false]);
});

const memory = (hasKey: boolean, gapBytes: number, idleBytes = 0, growthMax = 0): MemoryState => ({
  hasKey,
  free: { gapBytes, tailBytes: 0, growthMax },
  freeAfterEviction: { gapBytes: gapBytes + idleBytes, tailBytes: 0, growthMax },
});
const EMPTY = memory(false, 0, 0, 100);
const [use, evict] = [
  (index: number) => ({ index, mustEvict: false }),
  (index: number) => ({ index, mustEvict: true }),
];

for (const [behaviour, memories, spareBytes, bytes, expected] of [
  ['prefers a memory that has the key', [memory(false, 99), memory(true, 10)], 0, 0, use(1)],
  ['copies the key if its memory is full', [memory(true, 9), EMPTY], 30, 30, use(1)],
  ['waits if a copy would exceed the limit', [memory(true, 9), EMPTY], 29, 29, undefined],
  ['evicts no key for a copy', [memory(true, 9), memory(false, 0, 99)], 0, 0, undefined],
  ['evicts a key for an area', [memory(true, 9, 1)], 0, 0, evict(0)],
  ['keeps idle keys while there is spare room', [memory(false, 0, 30), EMPTY], 30, 30, use(1)],
  ["evicts a key before it takes the calculators' room", [memory(false, 0, 30), EMPTY], 29, 30, evict(0)],
  ["takes the calculators' room if eviction would not help", [memory(false, 0, 29), EMPTY], 0, 30, use(1)],
] as const) {
  it(`chooseMemory ${behaviour}`, () => {
    assert.deepEqual(chooseMemory({ areaBytes: 10, keyBytes: 20 }, memories, { spareBytes, bytes }), expected);
  });
}
