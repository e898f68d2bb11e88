import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Grant, SharedResource } from '../../src/common/index.ts';

const HOUR_MS = 3_600_000;
const REJECTED = { code: 'rate_limited' };

test('each owner gets half of what the others leave, and the total is never exceeded [mutant:admission-share]', () => {
  const slots = new SharedResource({ total: 16, unit: 'slots' });
  const fill = (owner: string): number => {
    let count = 0;
    for (; slots.hasRoom(owner); count++) slots.acquire(owner);
    return count;
  };
  assert.deepEqual([...'abcdef'].map(fill), [8, 4, 2, 1, 1, 0]);
});

test('a rejection names the resource, the share and the remedy, and takes nothing', () => {
  let rejections = 0;
  const onRejected = () => rejections++;
  const memory = new SharedResource({ total: 100, ownerMax: 30, unit: 'bytes', remedy: 'send less', onRejected });
  const grant = memory.acquire('a', 20);
  assert.throws(() => grant.grow(11), {
    ...REJECTED,
    message: /share of the bytes, which is now 30 of 100; send less/,
  });
  assert.throws(() => memory.acquire('a', 11), REJECTED);
  assert.deepEqual([memory.used, rejections], [20, 2]);
  grant.release();
  grant.release();
  grant.grow(5);
  assert.equal(memory.used, 0);
});

test('an owner whose share has shrunk below its holding can still acquire nothing', () => {
  const memory = new SharedResource({ total: 100, unit: 'bytes' });
  memory.acquire('a', 50);
  memory.acquire('b', 20);
  assert.throws(() => memory.acquire('a', 1), REJECTED);
  memory.acquire('a', 0);
});

test('owners take turns, whatever the lengths of their queues', async () => {
  const slots = new SharedResource({ total: 1, unit: 'slots' });
  const first = slots.acquire('a');
  const order: string[] = [];
  const waits = [...'aaabbc'].map(async (owner) => {
    const grant = await slots.wait(owner, HOUR_MS);
    order.push(owner);
    grant.release();
  });
  first.release();
  await Promise.all(waits);
  assert.equal(order.join(''), 'abcaba');
});

test('callers with one key run in order, and do not delay other keys', async () => {
  const slots = new SharedResource({ total: 4, unit: 'slots' });
  const grants = new Map<string, Grant>();
  for (const name of ['x1', 'x2', 'x3', 'y1'])
    slots.wait('a', HOUR_MS, name[0]).then((grant) => grants.set(name, grant));
  await nextTurn();
  assert.deepEqual([...grants.keys()], ['x1', 'y1']);
  for (const name of ['x1', 'x2']) {
    grants.get(name)?.release();
    await nextTurn();
  }
  assert.deepEqual([...grants.keys()], ['x1', 'y1', 'x2', 'x3']);
});

test('a wait is bounded in time and in the number of waiters, and a rejected waiter is never served', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const slots = new SharedResource({ total: 2, unit: 'slots' });
  const grant = slots.acquire('a');
  const waits = Array.from({ length: 1_024 }, () => assert.rejects(slots.wait('a', 1_000), REJECTED));
  await assert.rejects(slots.wait('a', 1_000), REJECTED);
  t.mock.timers.tick(1_000);
  await Promise.all(waits);
  grant.release();
  assert.equal(slots.used, 0);
});
