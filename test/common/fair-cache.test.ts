/** Tests the cache that owners share. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FairCache, type FairCacheOptions, UNUSED_MS } from '../../src/common/index.ts';

/** The first letter of a key names its owner. */
function setUp(options: FairCacheOptions) {
  const clock = { nowMs: 0 };
  const cache = new FairCache<string>({ ...options, now: () => clock.nowMs });
  const add = (keys: string, size = 0): string => {
    for (const key of keys.split(' ')) cache.set(key, key, key[0], size);
    return cache.keys().join(' ');
  };
  return { clock, cache, add };
}

test('an owner that is alone uses the whole cache, and loses its least recently used entry', () => {
  const { cache, add } = setUp({ max: 3 });
  add('a1 a2 a3');
  assert.equal(cache.get('a1'), 'a1');
  assert.equal(add('a4 a4'), 'a3 a1 a4');
});

test('an owner displaces entries only of an owner that holds at least as many [mutant:cache-eviction-unfair]', () => {
  const { add } = setUp({ max: 4 });
  assert.equal(add('b1 e1 e2 e3 e4 e5'), 'b1 e3 e4 e5');
  assert.equal(add('b2 b3 b4'), 'e4 e5 b3 b4');
});

test('owners are compared by size if the sizes exceed the limit, and an oversized entry stays until the next one', () => {
  const { add } = setUp({ max: 100, sizeMax: 10 });
  add('b1 b2 b3', 1);
  assert.equal(add('e1 e2 e3', 4), 'b1 b2 b3 e3');
  assert.equal(add('e4', 11), 'e4');
  assert.equal(add('b4', 1), 'b4');
});

test("an idle owner's entries go first after a while, so that they do not confine an active owner", () => {
  const { clock, add } = setUp({ max: 3 });
  assert.equal(add('b1 c1 a1 a2'), 'b1 c1 a2');
  clock.nowMs = UNUSED_MS;
  assert.equal(add('a2 a1'), 'c1 a2 a1');
});

test('an entry expires after its time to live, even if it is used', () => {
  const { clock, cache, add } = setUp({ max: 3, ttlMs: 10 });
  add('a1');
  clock.nowMs = 9;
  assert.equal(cache.get('a1'), 'a1');
  clock.nowMs = 10;
  assert.deepEqual([cache.get('a1'), cache.keys()], [undefined, []]);
});
