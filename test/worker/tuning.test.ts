/** Tests which tuning notes a worker shows, and the reading of its CPU use. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { test } from 'node:test';
import { readCpuUse } from '../../src/worker/health/cpu-use.ts';
import { Tuning } from '../../src/worker/health/tuning.ts';
import { until } from '../support/polling.ts';

/** A healthy worker at full load. `runnable` repeats from sample to sample, and `busy` is a part of the time. */
const LOADED = { allowedCpus: 4, usedCpus: 3.8, runnable: [4], busy: 1, provingBytes: 50 };

/** Returns a function that simulates a worker on four CPUs, which offers 100 bytes, and returns its notes. */
function simulated(threads = 4) {
  let load = LOADED;
  const now = { atMs: 0, busyMs: 0, cpuMs: 0, runnableThreads: 0 };
  const tuning = new Tuning(
    { threads, offeredBytes: 100, hasUnusedNative: false, readCpuUse: () => ({ ...now }) },
    { allowedThreads: () => load.allowedCpus, availableParallelism: () => 4 },
  );
  return (seconds: number, changes: Partial<typeof LOADED> = {}): string[] => {
    load = { ...LOADED, ...changes };
    for (let i = 0; i < seconds; i += 1) {
      now.atMs += 1_000;
      now.busyMs += 1_000 * load.busy;
      now.cpuMs += 1_000 * load.usedCpus;
      now.runnableThreads = load.runnable[i % load.runnable.length] ?? 0;
      tuning.sample({ ...now, provingBytes: load.provingBytes });
    }
    return tuning.figures.notes;
  };
}

const CASES: [string, Partial<typeof LOADED>, string[]][] = [
  ['is fully loaded', {}, []],
  ['has work for one thread', { usedCpus: 1, runnable: [1] }, []],
  ['runs a program with many threads', { runnable: [64] }, []],
  ['gets a short task just before each sample', { busy: 0.2, usedCpus: 0.8 }, []],
  ['computes briefly between waits for a GPU', { usedCpus: 0.5, runnable: [4, 0] }, []],
  ['downloads a key', { usedCpus: 0.05, runnable: [1, 1, 0, 0, 0] }, []],
  ['shares its CPUs with an equal load', { usedCpus: 2 }, ['short_of_cpu']],
  ['is given a quota of one CPU', { allowedCpus: 1, usedCpus: 1 }, ['excess_threads', 'short_of_cpu']],
  ['fills its memory with short proofs', { busy: 0.7, provingBytes: 90 }, ['memory_near_offer']],
];
for (const [situation, load, notes] of CASES) {
  test(`a worker that ${situation} shows ${notes.join(' and ') || 'no note'}`, () => {
    assert.deepEqual(simulated()(40, load), notes);
  });
}

test('excess threads are noted at once, and do not make the worker short of CPU', () => {
  const run = simulated(16);
  assert.deepEqual(run(0), ['excess_threads']);
  assert.deepEqual(run(40, { runnable: [16] }), ['excess_threads']);
});

test('a brief shortage gives no note, and a note outlasts a brief recovery', () => {
  const run = simulated();
  assert.deepEqual([run(4, { usedCpus: 0.5, provingBytes: 100 }), run(30)], [[], []]);
  run(30, { usedCpus: 1 });
  assert.deepEqual(run(40), ['short_of_cpu']);
  assert.deepEqual(run(30, { busy: 0 }), []);
});

test('the CPU use of a process includes its children', { skip: !readCpuUse() && 'needs /proc' }, async (t) => {
  const { pid } = spawn('sh', ['-c', 'while :; do :; done & wait'], { detached: true, stdio: 'ignore' });
  assert.ok(pid);
  t.after(() => process.kill(-pid, 'SIGKILL'));
  await until(() => (readCpuUse(pid)?.cpuMs ?? 0) >= 50, 'the child has computed');
  await until(() => readCpuUse(pid)?.runnableThreads === 1, 'only the child is runnable');
});
