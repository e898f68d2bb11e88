/** Compares peak heap size in child processes with and without the garbage collector tuning. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { describe, it } from 'node:test';
import { TUNE } from './tuning-script.ts';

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
  it('the garbage collector tuning reduces the peak heap size', () => {
    const tuned = measurePeakHeap(TUNE);
    const untuned = measurePeakHeap('');
    assert.equal(tuned.output, '');
    assert.ok(tuned.peak < 0.85 * untuned.peak, `peak heap: ${tuned.peak} bytes with tuning, ${untuned.peak} without`);
  });
});
