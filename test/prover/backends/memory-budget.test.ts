/** Tests how the kernels' memory and the witness calculators share a limit of 100 bytes. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { MemoryBudget } from '../../../src/prover/backends/memory-budget.ts';

function setUp(bytes: number) {
  const memory = { bytes, size: () => memory.bytes, replace: async () => void Object.assign(memory, { bytes: 1 }) };
  const budget = new MemoryBudget(100, memory);
  return { memory, budget, admit: (calculatorBytes: number) => budget.admit(calculatorBytes, undefined) };
}

it('running calculators limit the kernels, and idle keys leave room for past calculators up to half of the limit', async () => {
  const { budget, admit } = setUp(10);
  const releases = [await admit(30), await admit(40)];
  assert.deepEqual([budget.kernelBytesMax, budget.cacheBytesMax], [30, 30]);
  await assert.rejects(admit(31), { code: 'overloaded' });
  for (const release of releases) release();
  assert.deepEqual([budget.kernelBytesMax, budget.cacheBytesMax], [Number.POSITIVE_INFINITY, 50]);
});

it('new work waits while running work finishes and the memory is replaced', async () => {
  const { memory, admit } = setUp(80);
  const release = await admit(0);
  const sizesAtAdmission: number[] = [];
  const waiting = [30, 0].map((bytes) => admit(bytes).then(() => sizesAtAdmission.push(memory.bytes)));
  await nextTurn();
  assert.deepEqual([sizesAtAdmission, memory.bytes], [[], 80]);
  release();
  await Promise.all(waiting);
  assert.deepEqual(sizesAtAdmission, [1, 1]);
});

it('if running work does not finish, only the calculator that does not fit is rejected', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const { memory, admit } = setUp(80);
  await admit(0);
  const [large, small] = [admit(30), admit(10)];
  t.mock.timers.tick(3_000);
  await assert.rejects(large, { code: 'overloaded' });
  await small;
  assert.equal(memory.bytes, 80);
});
