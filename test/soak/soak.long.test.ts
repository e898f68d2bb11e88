/** The full-length soak test. See README.md for the measurements and thresholds. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findingLine, TABLE_HEAD, tableRow } from './report.ts';
import { soak } from './soak.ts';
import { evaluate, THRESHOLDS } from './verdict.ts';

const TASKS = 100_000;

test("a coordinator's state size, memory and cost per task stay bounded over 100,000 tasks", async (t) => {
  const { samples, tasksPerSecond } = await soak({
    tasks: TASKS,
    warmUp: 2_000,
    sampleInterval: TASKS / 10,
    window: 1_000,
    emit: () => {},
    onSample: () => {},
  });
  t.diagnostic(`${tasksPerSecond.toFixed(0)} tasks per second`);
  for (const line of [...TABLE_HEAD.split('\n'), ...samples.map(tableRow)]) t.diagnostic(line);
  const findings = evaluate(samples, THRESHOLDS);
  for (const finding of findings) t.diagnostic(findingLine(finding));
  assert.deepEqual(findings.filter(({ pass, isTimed }) => !pass && !isTimed).map(findingLine), []);
});
