import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, realpathSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { runFile } from '../runner/run-file.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const directory = realpathSync(temporaryDirectory('scripts'));

function write(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

describe('test runner', () => {
  const root = join(directory, 'runner');
  write(join(root, 'package.json'), '{"type":"module"}');
  for (const [name, body] of Object.entries({
    passing: "it('a', () => {}); it('b', { skip: 'no GPU' }, () => {});",
    failing:
      "describe('suite', () => { it('a', () => {}); it('b', () => { throw new Error('expected failure'); }); });",
    'hook.integration': "describe('suite', () => { after(() => { throw new Error('hook'); }); it('a', () => {}); });",
    'syntax.e2e': 'not JavaScript',
    'tool.long': "it('a', () => {}); it('b', { skip: 'no buildah' }, () => {});",
    'platform.long': "it('a', () => {}); it('b', { skip: 1 > 0 }, () => {});",
    'raft/passing.long': "it('a', () => {});",
    'raft/traced.long': "it('a', () => {}); it('b', { skip: 'no strace' }, () => {});",
    'hanging.long': 'setInterval(() => {}, 1000);',
  })) {
    write(join(root, `test/${name}.test.ts`), '');
    write(join(root, `dist/test/${name}.test.js`), `import { after, describe, it } from 'node:test';\n${body}`);
  }
  write(join(root, 'test/runner/long-durations.json'), '{ "test/hanging.long.test.ts": 100 }');
  const runner = [join(PACKAGE_ROOT, 'dist/test/runner/main.js'), '--database=embedded'];
  const from = (path: string) => ({ cwd: root, env: { ...process.env, INIT_CWD: join(root, path) } });
  const runFrom = (path: string, ...args: string[]) =>
    spawnSync(process.execPath, [...runner, ...args], { ...from(path), encoding: 'utf8' });
  const run = (...args: string[]) => runFrom('.', ...args);

  /** Starts the runner, and returns a function that waits until its output matches. */
  function start(t: TestContext, ...args: string[]) {
    const child = spawn(process.execPath, [...runner, ...args], from('.'));
    t.after(() => child.kill());
    const chunks: Buffer[] = [];
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => chunks.push(chunk));
    return (pattern: RegExp) => until(() => pattern.test(chunks.join('')), `the runner prints ${pattern}`);
  }

  it('the test runner exits with code 0 if no test fails, and prints the reason for a skipped test', () => {
    const { status, stdout } = run('passing');
    assert.equal(status, 0);
    assert.match(stdout, /Skipped \(no GPU\):\n +test\/passing.test.ts: b\n.*\n1 passed, 0 failed, 1 skipped\n$/s);
  });

  it('the test runner counts a failed test, a failed hook and an unloadable file as failures, and exits with code 1', () => {
    const { status, stdout } = run('--tier', 'fast,integration,e2e');
    assert.equal(status, 1);
    assert.match(stdout, /expected failure.*\n3 passed, 3 failed, 1 skipped\n$/s);
  });

  it("the test runner repeats the start of a failed test's error in its summary", () => {
    assert.match(run('failing').stdout, /\nFailed:\n +test\/failing.test.ts: .*\n +Error: expected failure\n/);
  });

  it('the test runner selects only the fast tier by default', () => {
    assert.equal(run('--list').stdout, 'test/failing.test.ts\ntest/passing.test.ts\n');
  });

  it('the test runner accepts every form of the path of a file', () => {
    symlinkSync(root, join(directory, 'link'));
    const file = 'test/passing.test.ts';
    const forms = [file, `./${file}`, '../passing.test.ts', `${file}:3`, `${root}/${file}:3:14`];
    forms.push(
      `${directory}/link/${file}`,
      '../../dist/test/passing.test.js',
      `file://${root}/dist/test/passing.test.js:1:1`,
    );
    // The runner fails if any argument selects nothing.
    assert.equal(runFrom('test/raft', '--list', ...forms).stdout, `${file}\n`);
  });

  it('a directory selects the files below it, and the path of a long file selects the long tier', () => {
    assert.match(runFrom('test/raft', '.', '--tier=long', '--list').stdout, /\n\nraft: 2 files.*\n$/);
    assert.match(run('./test/tool.long.test.ts', '--list').stdout, /\n\ncommands: 1 files.*\n$/);
  });

  it('files without a recorded duration start first, then the slowest, and --record saves those that pass', () => {
    const path = join(root, 'test/runner/durations.json');
    write(path, '{ "test/failing.test.ts": 900, "test/passing.test.ts": 901, "test/deleted.test.ts": 1 }');
    const { stdout } = run('--tier=fast,integration', '--jobs=1', '--record');
    assert.deepEqual(stdout.match(/(?<=\d\/3 .*test\/)\w+/g), ['hook', 'passing', 'failing']);
    const { 'test/passing.test.ts': seconds, ...others } = JSON.parse(readFileSync(path, 'utf8'));
    assert.ok(seconds > 0 && seconds !== 901);
    assert.deepEqual(others, { 'test/failing.test.ts': 900 });
  });

  it('--watch builds and runs again after an edit, also if the last build failed', async (t) => {
    write(join(root, 'src/deep/edited.js'), 'not JavaScript');
    write(
      join(root, 'scripts/run.mjs'),
      `import '../src/deep/edited.js'; process.argv.splice(2, 1); await import('${runner[0]}');`,
    );
    const printed = start(t, '--watch', 'passing');
    await printed(/SyntaxError.*Waiting/s);
    write(join(root, 'src/deep/edited.js'), '');
    await printed(/Waiting.*1 passed.*Waiting/s);
  });

  it('--inspect prints the address at which the test process waits for a debugger', async (t) => {
    await start(t, '--inspect', 'passing', '--inspect-port=0')(/Debugger listening on ws:\/\/127\.0\.0\.1:\d+/);
  });

  it('the test runner fails if no file or no test matches the filter', () => {
    assert.equal(run('hanging').status, 2);
    assert.equal(run('passing', '--grep', 'nothing').status, 1);
  });

  it('a long test that is selected by name fails if its tool is missing, but not if it is for another platform', () => {
    const { status, stdout } = run('--tier', 'long', 'tool', 'platform');
    assert.equal(status, 1);
    assert.match(stdout, /cannot run: no buildah.*\n2 passed, 1 failed, 1 skipped\n$/s);
    assert.equal(run('--tier', 'long', 'tool', '--skip').status, 0);
  });

  it('the list of the long tier shows the recorded duration of each file that passed in full', () => {
    run('--tier', 'long', 'tool', 'platform', '--record');
    assert.match(
      run('--tier', 'long', '--list').stdout,
      /^commands\n +100 s +test.hanging.*\n +\d+ s +test.platform.*\n +unknown +test.tool.*\n\nraft: 2 files.*\ncommands: 3 files, about \d+ min without 1 unrecorded; needs/m,
    );
  });

  it('a group runs only its own files, fails if a tool is missing, and keeps the durations of the other groups', () => {
    const { status, stdout } = run('--tier', 'long', '--group', 'raft', '--record');
    assert.equal(status, 1);
    assert.match(stdout, /cannot run: no strace.*\n2 passed, 1 failed, 0 skipped\n$/s);
    const recorded = JSON.parse(readFileSync(join(root, 'test/runner/long-durations.json'), 'utf8'));
    assert.ok('test/raft/passing.long.test.ts' in recorded && 'test/hanging.long.test.ts' in recorded);
  });

  it('the test runner kills the process of a test file that exceeds its timeout, and reports a failure', async () => {
    const { tests } = await runFile('test/hanging.long.test.ts', { root, timeoutMs: 100 });
    assert.deepEqual(
      tests.map(({ status }) => status),
      ['failed'],
    );
  });
});
