/** Tests the lines of a starting worker against a simulated clock. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StartSteps } from '../../src/worker/start-steps.ts';
import { FakeClock } from '../support/fake-clock.ts';

test('a step is printed when it begins, and every 10 s with its latest detail until it ends', async () => {
  const clock = new FakeClock();
  const lines: string[] = [];
  const changes: string[] = [];
  const steps = new StartSteps({ onLine: (text) => lines.push(text), onChange: (step) => changes.push(step) }, clock);
  steps.begin('opening');
  steps.setDetail('driver');
  await clock.advance(9_000);
  steps.begin('testing');
  await clock.advance(10_000);
  steps.setDetail('shader a');
  steps.setDetail('shader b');
  await clock.advance(10_000);
  steps.end();
  steps.setDetail('shader c');
  await clock.advance(60_000);
  assert.deepEqual(lines, ['opening', 'testing', 'still testing (10 s)', 'still testing (20 s); shader b']);
  assert.deepEqual(changes, ['opening', 'opening; driver', 'testing', 'testing; shader a', 'testing; shader b']);
});
