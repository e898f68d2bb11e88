import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rejectionOf } from '../../src/client/job.ts';
import { mapItems } from '../../src/gateway/tasks/prove-request.ts';
import { signalError } from '../../src/tasks/input-signals.ts';

test('a job reports a rejected row without its position in the batch', async () => {
  const reject = () => Promise.reject(signalError('a', 'is missing'));
  const sent = await mapItems([0], true, reject).catch((error) => error);
  assert.equal(rejectionOf(sent).error, 'input.a is missing');
});
