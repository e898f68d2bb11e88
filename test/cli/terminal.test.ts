/** Tests the text of progress bars, and that other output does not share a line with a bar. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { report } from '../../src/cli/framework/run.ts';
import { ProgressMeter, Terminal } from '../../src/cli/framework/terminal.ts';
import { ZkraftError } from '../../src/common/index.ts';

test('a count shows the rate and the time remaining, without the work of an earlier run', () => {
  const meter = new ProgressMeter();
  assert.equal(meter.describeCount(500, 1_000, 'proofs', 0), '500/1000 proofs');
  assert.equal(meter.describeCount(505, 1_000, 'proofs', 2_000), '505/1000 proofs, 2.5/s, 3 min left');
  assert.equal(meter.describeCount(900, 1_000, 'proofs', 100_000), '900/1000 proofs, 4/s, 25 s left');
});

test('the time remaining is measured again when a new stage restarts the bar', () => {
  const meter = new ProgressMeter();
  meter.describeStage(0, 'compile', 0);
  assert.equal(meter.describeStage(0.5, 'compile', 4_000), 'compile, 4 s left');
  assert.equal(meter.describeStage(0, 'setup', 8_000), 'setup');
  assert.equal(meter.describeStage(0.25, 'setup', 10_000), 'setup, 6 s left');
});

test('without a terminal, stages become occasional lines on request, whose estimate ignores the preparation', (t) => {
  let [nowMs, output] = [0, ''];
  t.mock.method(performance, 'now', () => nowMs);
  const stream = { write: (text: string) => (output += text) } as unknown as never;
  const terminal = new Terminal(false, { stdout: stream, stderr: stream });
  const bars = [terminal.progress('Silent'), terminal.progress('Bench', { logsStages: true })];
  for (; nowMs <= 40_000; nowMs += 1_000) {
    for (const bar of bars) bar.update(Math.max(0, nowMs - 10_000) / 64_000, 'timing');
  }
  assert.equal(output, 'Bench: timing\nBench: timing, 59 s left\nBench: timing, 39 s left\n');
});

test('a note erases the bar first, and an error removes a bar that the command did not stop', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let output = '';
  const stream = { isTTY: true, columns: 80, write: (text: string) => (output += text) } as unknown as never;
  const terminal = new Terminal(false, { stdout: stream, stderr: stream });
  terminal.progress('Proving').count(1, 4, 'proofs');
  t.mock.timers.tick(100);
  assert.match(output, /Proving \[.*\] 25% 1\/4 proofs/);
  output = '';
  terminal.note('Waiting');
  assert.equal(output, '\r\u001b[KWaiting\n');
  output = '';
  report(terminal, new ZkraftError('usage', 'wrong'));
  t.mock.timers.tick(1_000);
  assert.ok(output.endsWith('\u001b[0Jzkraft: wrong [usage]\n'), JSON.stringify(output));
});

test('no bar is drawn once an event has gone into a pipe, whose reader may print it on the same terminal', () => {
  const script = `import { Terminal } from '${new URL('../../src/cli/framework/terminal.js', import.meta.url)}';
    const terminal = new Terminal(false, { stdout: process.stdout, stderr: { isTTY: true } });
    terminal.event({}, [terminal.hasBars]);
    terminal.event({}, [terminal.hasBars]);`;
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' });
  assert.equal(stdout, 'true\nfalse\n', stderr);
});
