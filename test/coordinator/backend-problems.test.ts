/** The leader's record of what workers report about their backends. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { BackendProblems } from '../../src/coordinator/backend-problems.ts';

const worker = (id: string, identity = id, host = id) => ({ id, identity, host, invitation: 'token:shared' });

it('a failed test is listed until a replacement registers or ten minutes pass, and a stopped GPU during its session', () => {
  let nowMs = 0;
  const problems = new BackendProblems(() => nowMs);
  const listed = () => problems.list().map(({ worker_id }) => worker_id);
  for (const each of [worker('a'), worker('b', 'pool'), worker('c', 'pool'), worker('d')])
    problems.record(each, 'test_failed');
  for (const id of ['e', 'f']) problems.record(worker(id), 'gpu_stopped');
  problems.record(worker('g'), 'constructor');
  problems.registered(worker('unrelated'));
  assert.deepEqual(listed(), [...'abcdef']);
  for (const id of 'abcde') problems.removed(id);
  problems.record(worker('f'));
  assert.deepEqual(listed(), [...'abcd']);
  for (const each of [worker('a'), worker('new', 'pool'), worker('new', 'new', 'd')]) problems.registered(each);
  assert.deepEqual(problems.list(), [{ worker_id: 'b', problem: 'test_failed' }]);
  nowMs = 600_000;
  assert.deepEqual(listed(), []);
});
