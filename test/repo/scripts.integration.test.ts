import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, realpathSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { runFile } from '../runner/run-file.ts';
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
  const run = (...args: string[]) =>
    spawnSync(process.execPath, [join(PACKAGE_ROOT, 'dist/test/runner/main.js'), '--database=embedded', ...args], {
      cwd: root,
      encoding: 'utf8',
    });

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

  it('the test runner selects only the fast tier by default', () => {
    assert.equal(run('--list').stdout, 'test/failing.test.ts\ntest/passing.test.ts\n');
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
