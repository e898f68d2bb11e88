import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import v8 from 'node:v8';
import { withRoomForBuffers } from '../../src/common/index.ts';
import { keepHeapSmall } from '../../src/launch/gc-tuning.ts';
import { TUNE } from './tuning-script.ts';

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
});
