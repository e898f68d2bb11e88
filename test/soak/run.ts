/**
 * Runs the soak test with a chosen number of tasks: `node dist/test/soak/run.js [--tasks N] [--cpu-prof DIR]`.
 *
 * `--cpu-prof` writes a CPU profile of the coordinator to DIR. The script exits with status 1 if any threshold is
 * exceeded.
 */
import { parseArgs } from 'node:util';
import { findingLine, TABLE_HEAD, tableRow } from './report.ts';
import { soak } from './soak.ts';
import { evaluate, THRESHOLDS } from './verdict.ts';

const { values } = parseArgs({
  options: { tasks: { type: 'string', default: '100000' }, 'cpu-prof': { type: 'string' } },
});
const tasks = Number(values.tasks);
// Reject short runs, in which all tasks may be inserted before the last sampling interval begins. The last sample would
// then contain no latency measurements.
if (!Number.isSafeInteger(tasks) || tasks < 10_000) {
  process.stderr.write(`--tasks must be an integer of at least 10000, got ${values.tasks}\n`);
  process.exit(2);
}
const profileDir = values['cpu-prof'];
const emit = (line: string): void => void process.stdout.write(`${line}\n`);
const interrupted = new AbortController();
// The first signal stops the run cleanly. A second signal of the same kind terminates the process.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => interrupted.abort());
const sampleInterval = Math.floor(tasks / 10);
const { samples, tasksPerSecond } = await soak({
  tasks,
  warmUp: Math.min(2_000, Math.floor(sampleInterval / 2)),
  sampleInterval,
  window: Math.max(100, Math.min(1_000, Math.floor(sampleInterval / 5))),
  nodeFlags: profileDir === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${profileDir}`],
  signal: interrupted.signal,
  emit: (line) => process.stderr.write(`${line}\n`),
  onSample: (sample) => {
    if (sample.tasks < sampleInterval * 1.5) emit(TABLE_HEAD);
    emit(tableRow(sample));
  },
});
emit('');
const findings = evaluate(samples, THRESHOLDS);
for (const finding of findings) emit(findingLine(finding));
emit('');
emit(`${tasks} tasks, ${tasksPerSecond.toFixed(0)} per second`);
process.exitCode = findings.every(({ pass }) => pass) ? 0 : 1;
