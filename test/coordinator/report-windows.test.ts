import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import type { Http2Session } from 'node:http2';
import { test } from 'node:test';
import { ReportWindows } from '../../src/coordinator/service/report-windows.ts';

/** Returns a connection that records the windows of its streams, in KiB. */
function connection() {
  const windows: number[] = [];
  const settings = ({ initialWindowSize = 0 }) => windows.push(initialWindowSize / 1024);
  const session = Object.assign(new EventEmitter(), { settings, setLocalWindowSize: () => {} });
  return { session: session as unknown as Http2Session, windows };
}

test("a window grows with the worker's credit, on only one of its connections at a time", () => {
  const reports = new ReportWindows();
  const [first, second] = [connection(), connection()];
  for (const credit of [0, 100, 130, 200, 1_100, 15_000]) {
    for (const { session } of [first, second]) reports.widen(session, 'w', credit);
  }
  assert.deepEqual([first.windows, second.windows], [[128, 1_024, 5_120], []]);
  first.session.emit('close');
  reports.widen(second.session, 'w', 15_000);
  assert.deepEqual(second.windows, [5_120]);
});

test('a wide connection has one paused stream at a time, and a narrow one any number', () => {
  const reports = new ReportWindows();
  const { session } = connection();
  let isPaused = true;
  const [a, b] = [{ isPaused: () => isPaused }, { isPaused: () => true }];
  const mayPauseBoth = () => [reports.mayPause(session, a), reports.mayPause(session, b)];
  assert.deepEqual(mayPauseBoth(), [true, true]);
  reports.widen(session, 'w', 1_000);
  assert.deepEqual(mayPauseBoth(), [true, false]);
  isPaused = false;
  assert.deepEqual(mayPauseBoth(), [true, true]);
});
