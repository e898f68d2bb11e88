import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { test } from 'node:test';
import { TaskStreams } from '../../src/coordinator/service/index.ts';

test('thousands of cancellations leave a slow stream open, with room for assignments', () => {
  const streams = new TaskStreams();
  const unread = Object.assign(new EventEmitter(), { write: () => true });
  streams.open('w', 1, unread as never);
  const push = ($case: string) => streams.push('w', { term: 1n, event: { $case, value: { items: [] } } } as never);
  const sent = Array.from({ length: 5_000 }, () => push('cancellation'));
  assert.deepEqual([sent[0], sent.at(-1), push('assignment'), streams.isOpen('w')], [true, false, true, true]);
});
