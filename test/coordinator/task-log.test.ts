/** Tests which tasks share a log line. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { taskLines } from '../../src/coordinator/task-log.ts';

const linesOf = (tasks: readonly { id: string; requestId: string; traceId?: string; attempt?: number }[]) =>
  taskLines(
    tasks,
    (task) => task,
    (a, b) => a.attempt === b.attempt,
  );

test('consecutive tasks share a line only if they have one request and trace, and are alike', () => {
  const lines = linesOf([
    { id: 'a', requestId: 'r' },
    { id: 'b', requestId: 'r' },
    { id: 'c', requestId: 's' },
    { id: 'd', requestId: 's', traceId: 't' },
    { id: 'e', requestId: 's', traceId: 't', attempt: 2 },
  ]);
  assert.deepEqual(
    lines.map(({ fields }) => [fields.request_id, fields.task_id, fields.task_ids]),
    [
      ['r', 'a', ['a', 'b']],
      ['s', 'c', undefined],
      ['s', 'd', undefined],
      ['s', 'e', undefined],
    ],
  );
});

test('a line names at most 256 tasks', () => {
  const lines = linesOf(Array.from({ length: 600 }, (_, i) => ({ id: String(i), requestId: 'r' })));
  assert.deepEqual(
    lines.map(({ tasks }) => tasks),
    [256, 256, 88],
  );
});
