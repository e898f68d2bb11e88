/** Tests the text of progress bars, that other output does not share a line with a bar, and that text stays text. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { report } from '../../src/cli/framework/run.ts';
import { ProgressMeter, Terminal, table } from '../../src/cli/framework/terminal.ts';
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
    terminal.event({}, [String(terminal.hasBars)]);
    terminal.event({}, [String(terminal.hasBars)]);`;
  const { stdout, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' });
  assert.equal(stdout, 'true\nfalse\n', stderr);
});

const NAME = 'a\x1b[2K\r\x9b\x7f\u202e\nProved \u00e9';
const SHOWN = 'a\\u001b[2K\\r\\u009b\\u007f\\u202e\\nProved \u00e9';

/** Returns what `print` writes to both streams. */
function printed(print: (terminal: Terminal) => unknown, { json = false, isTTY = false } = {}): string {
  let output = '';
  const stream = { isTTY, columns: 200, write: (text: string) => (output += text) } as unknown as never;
  const terminal = new Terminal(json, { stdout: stream, stderr: stream });
  print(terminal);
  terminal.stopProgress();
  return output;
}

test('a name can neither control the terminal nor start a line, in any kind of output', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const kinds: Record<string, (terminal: Terminal) => unknown> = {
    result: (terminal) => terminal.result({}, [NAME]),
    table: (terminal) => terminal.result({}, table(undefined, [[NAME]])),
    event: (terminal) => terminal.event({}, [NAME]),
    note: (terminal) => terminal.note(NAME),
    warning: (terminal) => terminal.warn(['first', NAME]),
    error: (terminal) => report(terminal, new ZkraftError('usage', NAME)),
    stack: (terminal) => report(terminal, new ZkraftError('internal', 'bug', { cause: new Error(NAME) })),
    status: (terminal) => terminal.statusLine()?.show([NAME]),
    bar: (terminal) => {
      terminal.progress(NAME).update(0, NAME);
      t.mock.timers.tick(100);
    },
  };
  for (const [kind, print] of Object.entries(kinds)) {
    const output = printed(print, { isTTY: true });
    assert.ok(output.includes(SHOWN) && !output.includes('\nProved'), `${kind}: ${JSON.stringify(output)}`);
  }
});

test('an error keeps its own line breaks, also when another error quotes it, but not those of a name', () => {
  const rows = new ZkraftError('usage', [`${NAME}, line 1`, `${NAME}, line 2`], { remedy: 'correct them' });
  const quoting = new ZkraftError('usage', `${rows.message}. Nothing was stored`, { quotes: rows });
  assert.equal(
    printed((terminal) => report(terminal, quoting)),
    `zkraft: ${SHOWN}, line 1\n${SHOWN}, line 2; correct them. Nothing was stored [usage]\n`,
  );
});

test('JSON has no control character but its line breaks, and keeps its values', () => {
  const value = { [NAME]: [NAME, '\u{e0041}\\'] };
  for (const kind of ['result', 'event'] as const) {
    const output = printed((terminal) => terminal[kind](value, []), { json: true });
    assert.match(output, /^[ -~\n\u00e9]+$/);
    assert.deepEqual(JSON.parse(output), value);
  }
});

test('a document is unchanged in a file or a pipe, and harmless on a terminal', () => {
  const print = (terminal: Terminal) => terminal.document({}, 'a\tb\r\n\x1b[8m');
  assert.equal(printed(print), 'a\tb\r\n\x1b[8m\n');
  assert.equal(printed(print, { isTTY: true }), 'a\\tb\\r\n\\u001b[8m\n');
});
