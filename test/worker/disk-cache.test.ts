/** Tests the size limit of a worker's disk cache of circuit files. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { DiskCache } from '../../src/worker/circuits/disk-cache.ts';

/** Creates a cache for three files. Each letter that is passed to `use` names one file. */
function setUp() {
  const removed: string[] = [];
  const cache = new DiskCache(30, async (digest) => void removed.push(digest));
  const use = async (names: string, user = new AbortController(), owner?: string) => {
    await cache.reserve(
      [...names].map((digest) => ({ digest, bytes: 10 })),
      user.signal,
      owner,
    );
    return user;
  };
  return { removed, use };
}

test('the disk cache removes the least recently used file that is not in use', async () => {
  const { removed, use } = setUp();
  await use('a');
  for (const name of 'bcbde') (await use(name)).abort();
  assert.deepEqual(removed, ['c', 'b']);
});

test('a disk cache reservation waits until all users have released the files that must be evicted', async () => {
  const { removed, use } = setUp();
  const [first, second] = [await use('ab'), await use('ab')];
  let isReserved = false;
  const waiting = use('bcd').then(() => {
    isReserved = true;
  });
  first.abort();
  await nextTurn();
  assert.deepEqual([isReserved, removed], [false, []]);
  second.abort();
  await waiting;
  assert.deepEqual(removed, ['a']);
});

test('the disk cache rejects a reservation that exceeds the cache size or is cancelled while waiting', async () => {
  const { use } = setUp();
  await assert.rejects(use('abcd'), { code: 'artifact_too_large', field: 'worker.cache_bytes_max' });
  await use('abc');
  const user = new AbortController();
  const waiting = use('d', user);
  user.abort(new Error('cancelled'));
  await assert.rejects(waiting, /cancelled/);
});

test("an owner's second circuit waits beyond half of the cache, and another owner's does not [mutant:owner-fills-disk-cache]", async () => {
  const { use } = setUp();
  const first = await use('ab', undefined, 'eve');
  const order: string[] = [];
  const second = use('c', undefined, 'eve').then(() => order.push('eve'));
  await nextTurn();
  assert.deepEqual(order, []);
  await use('d', undefined, 'bob');
  first.abort();
  await second;
});

test("an owner's many circuits displace its own idle files, not another owner's [mutant:disk-cache-unshared]", async () => {
  const { removed, use } = setUp();
  (await use('a', undefined, 'bob')).abort();
  for (const name of 'bcdef') (await use(name, undefined, 'eve')).abort();
  assert.deepEqual(removed, ['b', 'c', 'd']);
});
