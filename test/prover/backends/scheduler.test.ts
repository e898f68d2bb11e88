/** Tests the order of jobs and calls in the real scheduler and `wasm` backend, on the threads of model-threads.ts. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { BATCH_WINDOW } from '../../../src/prover/backends/backend.ts';
import { Scheduler } from '../../../src/prover/backends/scheduler.ts';
import type { SharedCircuit } from '../../../src/prover/backends/shared-circuits.ts';
import { withCodeBytes } from '../../../src/prover/witness/limits.ts';
import { collectGarbage } from '../../../src/prover/witness/node-host.ts';
import { inputOf, ModelThreads, modelCircuit, needsOf } from './model-threads.ts';

const MIB = 2 ** 20;
const small = modelCircuit('small', { domainSize: 64 });
const large = modelCircuit('large', { domainSize: 2 ** 18 });

const prove = ({ backend }: ModelThreads, circuit: SharedCircuit, signal = new AbortController().signal) =>
  backend.prove(circuit, inputOf('id'), { signal, timeoutMs: 60_000 });

async function proveBatch({ backend }: ModelThreads, circuit: SharedCircuit, items: number): Promise<void> {
  for await (const item of backend.proveBatch(circuit, Array(items).fill(inputOf('id')), {}))
    assert.ok('result' in item);
}

const countOf = ({ calls }: ModelThreads, kind: string): number =>
  calls.filter(({ call }) => call.kind === kind).length;

/** Ends all calls in order, and returns the largest number of simultaneous calls of each kind. */
async function finish(model: ModelThreads, ...jobs: Promise<unknown>[]): Promise<Record<string, number>> {
  const peaks: Record<string, number> = {};
  const record = (): boolean => {
    for (const { call } of model.calls) peaks[call.kind] = Math.max(peaks[call.kind] ?? 0, countOf(model, call.kind));
    return false;
  };
  await Promise.all([model.runExcept(record).then(() => model.assertIdle()), ...jobs]);
  return peaks;
}

it('a proof that starts with one thread gains the threads of the jobs that end [mutant:freed-threads-unused]', async () => {
  const model = new ModelThreads({ threads: 4 });
  const proofs = [small, small, small, large].map((circuit) => prove(model, circuit));
  await model.runExcept(({ kind }) => kind === 'prove' || kind === 'msm');
  assert.deepEqual([countOf(model, 'prove'), countOf(model, 'msm')], [3, 1]);
  await model.runExcept(({ kind }) => kind === 'msm');
  assert.equal(countOf(model, 'msm'), 4);
  await finish(model, ...proofs);
});

it('two proofs that arrive together get equal numbers of threads', async () => {
  const model = new ModelThreads({ threads: 8 });
  const proofs = [prove(model, large), prove(model, large)];
  await model.runExcept(({ kind }) => kind === 'msm');
  const areas = model.calls.map(({ call }) => call.kind === 'msm' && call.areaAt);
  assert.deepEqual([areas.length, areas.filter((at) => at === areas[0]).length], [8, 4]);
  await finish(model, ...proofs);
});

it('the MSMs over the witness run while the quotient is being computed', async () => {
  const model = new ModelThreads({ threads: 64 });
  const proof = prove(model, large);
  const names = new Set<string>();
  await model.runExcept((call) => {
    if (call.kind === 'msm') names.add(call.part.name);
    return call.kind === 'quotient';
  });
  assert.deepEqual(names, new Set(['a', 'b2', 'c']));
  assert.ok((await finish(model, proof)).wipe, 'the threads must wipe a large area');
});

it('a batch with an untrusted calculator splits its proofs, but runs one calculator at a time [mutant:chunk-takes-all-threads]', async () => {
  const model = new ModelThreads({ threads: 4 });
  const circuit = modelCircuit('untrusted', { domainSize: 2 ** 15, calculatorBytes: MIB });
  const peaks = await finish(model, proveBatch(model, circuit, 5));
  assert.deepEqual([peaks['write-witness'], peaks['prove-slice'], peaks.msm], [1, undefined, 4]);
});

it('a batch copies its key to further memories in order to use all threads', async () => {
  const model = new ModelThreads({ threads: 4, addressSpaceBytes: needsOf(large).addressBytes });
  const peaks = await finish(model, proveBatch(model, large, 100));
  assert.deepEqual([peaks['prove-slice'], model.memories.size, model.backend.loadedCircuits], [4, 4, ['large']]);
});

it('a batch that waits for its consumer makes way for another job [mutant:stalled-batch-keeps-memory]', async (t) => {
  const model = new ModelThreads({ threads: 1 });
  const batch = model.backend
    .proveBatch(small, Array(3 * BATCH_WINDOW).fill(inputOf('id')), {})
    [Symbol.asyncIterator]();
  t.after(() => Promise.all([batch.return?.(), model.runExcept()]));
  await Promise.all([batch.next(), model.runExcept()]);
  await finish(model, prove(model, small));
});

it('a key that exceeds its estimate waits for memory, and is rejected only if it can never fit', async () => {
  const circuit = modelCircuit('dense', { domainSize: 1024, coefficientBytes: 200 * MIB });
  const starts = [
    prove,
    (model: ModelThreads) => proveBatch(model, circuit, 2),
    ({ backend }: ModelThreads) => backend.warm(circuit, {}),
  ];
  for (const start of starts) {
    const model = new ModelThreads({ threads: 2, memoryBytesMax: needsOf(circuit).totalBytes });
    await finish(model, prove(model, modelCircuit('other', { domainSize: 2 ** 16 })), start(model, circuit));
    const tight = new ModelThreads({ threads: 2, memoryBytesMax: 200 * MIB });
    await finish(tight, assert.rejects(start(tight, circuit), { code: 'overloaded', message: /worker\.memory_mb/ }));
  }
});

it('a cancelled proof keeps its key until the tables that it was building are no longer written', async () => {
  const model = new ModelThreads({ threads: 2 });
  const [circuit, stop] = [modelCircuit('used', { domainSize: 2 ** 13 }), new AbortController()];
  await finish(model, prove(model, circuit));
  const cancelled = assert.rejects(prove(model, circuit, stop.signal), { code: 'prover_aborted' });
  await model.runExcept(({ kind }) => kind === 'prepare');
  stop.abort();
  await model.runExcept(({ kind }) => kind === 'prepare');
  assert.ok(countOf(model, 'prepare') > 0);
  assert.equal(model.scheduler.memories.idleBytes, 0);
  await finish(model, cancelled);
});

const dense = modelCircuit('dense', { domainSize: 1024, coefficientBytes: 200 * MIB });
for (const [name, start] of Object.entries({
  batch: (model: ModelThreads) => proveBatch(model, small, 100),
  proof: (model: ModelThreads) => prove(model, dense),
  load: ({ backend }: ModelThreads) => backend.warm(dense, {}),
})) {
  it(`a ${name} that queues again does not keep a replaced memory alive`, async () => {
    const memoryBytesMax = needsOf(dense).totalBytes;
    const model = new ModelThreads({ threads: 1, memoryBytesMax });
    const calculatorBytes = memoryBytesMax - needsOf(small).totalBytes - 32 * 64;
    const greedy = modelCircuit('greedy', { domainSize: 64, calculatorBytes });
    // This leaves no spare room for the dense key, and a memory that is too large for the calculator.
    await finish(model, prove(model, greedy), prove(model, modelCircuit('other', { domainSize: 2 ** 13 })));
    const old = Array.from(model.memories.values(), ({ memory }) => new WeakRef(memory));
    const jobs = [start(model), prove(model, greedy)];
    await model.runExcept(() => model.replacements > 0);
    // The engine itself can hold an object for a moment, so one collection is not enough. The jobs do not advance meanwhile.
    let isAlive = true;
    for (let i = 0; i < 20 && isAlive; i++) {
      await sleep(10 * i);
      collectGarbage();
      isAlive = old.some((memory) => memory.deref());
    }
    const outcome = [model.replacements, model.scheduler.waiting, isAlive];
    await finish(model, ...jobs);
    assert.deepEqual(outcome, [1, 1, false]);
  });
}

const admit = (scheduler: Scheduler, circuit: SharedCircuit, options = {}) =>
  scheduler.admit({ circuit, allocate: () => null }, options);
const withCalculator = (mib: number) => modelCircuit(`${mib}`, { domainSize: 0, calculatorBytes: mib * MIB });

it('a bounded number of jobs wait, until their timeout, their cancellation or the end of the prover', async () => {
  const scheduler = new Scheduler(
    { threads: 1, replaceThreads: async () => {} },
    { queueMax: 2, memoryBytesMax: 2 ** 30 },
  );
  await admit(scheduler, small);
  const stop = new AbortController();
  const codes = [{ timeoutMs: 1 }, { signal: stop.signal }, {}, { accepted: true }].map((options) =>
    admit(scheduler, small, options).catch(({ code }) => code),
  );
  stop.abort();
  await codes[0];
  scheduler.close();
  assert.deepEqual(await Promise.all(codes), ['prover_timeout', 'prover_aborted', 'overloaded', 'shutting_down']);
});

it('running calculators limit the memories, and the spare room excludes past calculators up to half of the limit', async () => {
  const { scheduler } = new ModelThreads({ threads: 4, memoryBytesMax: 100 * MIB });
  const reservations = [await admit(scheduler, withCalculator(30)), await admit(scheduler, withCalculator(40))];
  assert.deepEqual(scheduler.room(), { bytes: 30 * MIB, spareBytes: 30 * MIB });
  for (const { release } of reservations) release();
  assert.deepEqual(scheduler.room(), { bytes: 100 * MIB, spareBytes: 50 * MIB });
});

it('a large calculator that stays compiled is counted once, until the threads are replaced [mutant:kept-calculator-not-counted]', async () => {
  const wasm = new SharedArrayBuffer(32 * MIB);
  const model = new ModelThreads({ threads: 2, memoryBytesMax: withCodeBytes(10 * MIB, wasm.byteLength) });
  const kept = { ...withCalculator(10), wasm };
  const replacements: number[] = [];
  for (const circuit of [kept, kept, withCalculator(9), withCalculator(11), withCalculator(11)])
    replacements.push(await model.scheduler.run(circuit, {}, async () => model.replacements));
  assert.deepEqual(replacements, [0, 0, 0, 1, 1]);
});
