/** Compares peak heap size in child processes with and without the garbage collector tuning. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import v8 from 'node:v8';
import { withRoomForBuffers } from '../../src/common/index.ts';
import { keepHeapSmall } from '../../src/launch/gc-tuning.ts';
import { FULL_SIZE } from '../support/scale.ts';

const MODULE = new URL('../../src/launch/gc-tuning.js', import.meta.url);
const TUNE = `import * as v8 from ${JSON.stringify(MODULE.href)}; v8.keepHeapSmall(); v8.keepPausesShort();`;

/**
 * A script that keeps about 40 MB of objects alive, and allocates other objects that become garbage only after
 * promotion to V8's old generation. The script prints the peak heap size in bytes.
 */
const CHURN = `
const live = Array.from({ length: 400_000 }, (_, i) => ({ i, text: 'x' + i }));
const recent = new Array(50_000);
let peak = 0;
for (let i = 0; i < 6_000_000; i++) {
  recent[i % recent.length] = { i, pair: [i, i + 1] };
  if (i % 10_000 === 0) peak = Math.max(peak, process.memoryUsage().heapTotal);
}
console.log(live.length > 0 ? peak : 0);
`;

function measurePeakHeap(first: string): { readonly peak: number; readonly output: string } {
  const args = ['--max-semi-space-size=4', '--input-type=module', '-e', `${first}\n${CHURN}`];
  const { stdout, stderr, status } = spawnSync(process.execPath, args, { encoding: 'utf8', timeout: 60_000 });
  assert.equal(status, 0, stderr);
  return { peak: Number(stdout), output: stderr };
}

describe('coordinator GC tuning', () => {
  it('the garbage collector tuning uses flags that V8 recognizes', () => {
    const { status, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', TUNE], { encoding: 'utf8' });
    assert.deepEqual([status, stderr], [0, '']);
  });

  it('the heap may grow further until the last transfer has ended or failed', async (t) => {
    const setFlags = t.mock.method(v8, 'setFlagsFromString', () => {});
    syncBuiltinESMExports();
    const growth = () => setFlags.mock.calls.at(-1)?.arguments[0];
    keepHeapSmall();
    const [first, second] = [1, 2].map(() => withRoomForBuffers(Readable.from(['chunk'])));
    await Promise.all([first?.next(), second?.next()]);
    await first?.next();
    assert.equal(growth(), '--heap-growing-percent=300');
    await second?.throw(new Error('failed')).catch(() => {});
    assert.equal(growth(), '--heap-growing-percent=120');
  });

  if (FULL_SIZE) {
    it('the garbage collector tuning reduces the peak heap size', () => {
      const tuned = measurePeakHeap(TUNE);
      const untuned = measurePeakHeap('');
      assert.equal(tuned.output, '');
      assert.ok(
        tuned.peak < 0.85 * untuned.peak,
        `peak heap: ${tuned.peak} bytes with tuning, ${untuned.peak} without`,
      );
    });
  }
});
