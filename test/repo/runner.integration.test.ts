import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { runFile } from '../runner/run-file.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const directory = realpathSync(temporaryDirectory('runner'));

const runner = [join(PACKAGE_ROOT, 'dist/test/runner/main.js'), '--database=embedded'];

function write(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

describe('test runner', () => {
  const root = join(directory, 'runner');
  write(join(root, 'package.json'), '{"type":"module"}');
  const usesMachine = `import { mkdirSync, rmdirSync } from 'node:fs';
    it('a', (_, done) => { mkdirSync('machine'); setTimeout(() => done(rmdirSync('machine')), 300); });`;
  const printsScale = `import { scaled, SEED } from '${new URL('../support/scale.js', import.meta.url)}';
    it('a', () => console.log(scaled('small', 'full'), 'with', SEED));`;
  for (const [name, body] of Object.entries({
    passing: "it('a', () => {}); it('b', { skip: 'no GPU' }, () => {});",
    failing:
      "describe('suite', () => { it('a', () => {}); it('b', () => { throw new Error('expected failure'); }); });",
    'hook.integration': "describe('suite', () => { after(() => { throw new Error('hook'); }); it('a', () => {}); });",
    'syntax.e2e': 'not JavaScript',
    'tool.release': "it('a', () => {}); it('b', { skip: 'no buildah' }, () => {});",
    'platform.release': "it('a', () => {}); it('b', { skip: 1 > 0 }, () => {});",
    'scenarios/first.release': usesMachine,
    'scenarios/second.release': usesMachine,
    'search.release': printsScale,
    'capacity.nightly': "it('a', () => {});",
    'hanging.release': 'setInterval(() => {}, 1000);',
  })) {
    write(join(root, `test/${name}.test.ts`), '');
    write(join(root, `dist/test/${name}.test.js`), `import { after, describe, it } from 'node:test';\n${body}`);
  }
  write(join(root, 'test/search.release.test.ts'), "import { search } from './support/search.ts';");
  write(join(root, 'test/support/search.ts'), "import { SEED } from './scale.ts';");
  write(join(root, 'test/support/scale.ts'), '');
  const durations = { hanging: 600, search: 600, 'scenarios/first': 120, 'scenarios/second': 60 };
  const records = Object.entries(durations).map(([name, seconds]) => [`test/${name}.release.test.ts`, seconds]);
  write(join(root, 'test/runner/durations.json'), JSON.stringify(Object.fromEntries(records)));
  const run = (...args: string[]) =>
    spawnSync(process.execPath, [...runner, ...args], {
      cwd: root,
      env: { ...process.env, INIT_CWD: root },
      encoding: 'utf8',
    });
  const list = (...args: string[]) => run('--list', ...args).stdout.match(/(?<=test\/)[\w/]+/g);

  it('the test runner exits with code 0 if no test fails, and prints the reason for a skipped test', () => {
    const { status, stdout } = run('passing');
    assert.equal(status, 0);
    assert.match(stdout, /Skipped \(no GPU\):\n +test\/passing.test.ts: b\n.*\n1 passed, 0 failed, 1 skipped\n$/s);
  });

  it('the test runner counts a failed test, a failed hook and an unloadable file as failures, and exits with code 1', () => {
    const { status, stdout } = run('--tier', 'fast,integration,e2e');
    assert.equal(status, 1);
    assert.match(stdout, /expected failure.*\nFailed:.*\n3 passed, 3 failed, 1 skipped\n$/s);
  });

  it('the test runner selects only the fast tier by default', () => {
    assert.equal(run('--list').stdout, 'test/failing.test.ts\ntest/passing.test.ts\n');
  });

  it('a nightly run has the nightly files, and the other files that have a full size', () => {
    assert.deepEqual(list('--tier=nightly'), ['capacity', 'search']);
  });

  it('each nightly run prints a new seed, which --seed repeats, and other runs are small and use seed 1', () => {
    const seedOf = (...args: string[]) =>
      /^Seed (\d+)\..*full with \1\n/ms.exec(run('--tier=nightly', 'search', ...args).stdout)?.[1];
    assert.notEqual(seedOf(), seedOf());
    assert.equal(seedOf('--seed=77'), '77');
    assert.match(run('--tier=release', 'search').stdout, /small with 1\n/);
  });

  it('release files that inject faults run one at a time', () => {
    assert.match(run('--tier=release', 'scenarios').stdout, /\n2 passed, 0 failed/);
  });

  it('the shards together have each file that is not excluded once', () => {
    const shards = ['1/2', '2/2'].map((shard) => list('--tier=release', '--exclude=tool', '--shard', shard));
    assert.deepEqual(shards, [
      ['platform', 'scenarios/second', 'search'],
      ['hanging', 'scenarios/first'],
    ]);
    assert.match(run('--shard=3/2').stderr, /--shard must be/);
  });

  it('the test runner fails if no file or no test matches the filter', () => {
    const { status, stderr } = run('hanging');
    assert.equal(status, 2);
    assert.match(stderr, /Add --tier release/);
    assert.equal(run('passing', '--grep', 'nothing').status, 1);
  });

  it('a release test that is selected by name fails if its tool is missing, but not if it is for another platform', () => {
    const { status, stdout } = run('--tier', 'release', 'tool', 'platform');
    assert.equal(status, 1);
    assert.match(stdout, /cannot run: no buildah.*\n2 passed, 1 failed, 1 skipped\n$/s);
    assert.equal(run('--tier', 'release', 'tool', '--skip').status, 0);
  });

  it('the test runner kills the process of a test file that exceeds its timeout, and reports a failure', async () => {
    const { tests } = await runFile('test/hanging.release.test.ts', { root, timeoutMs: 100 });
    assert.deepEqual(
      tests.map(({ status }) => status),
      ['failed'],
    );
  });
});

describe('files that share a process', () => {
  /** Runs a directory with the given modules, and returns the runner's output. */
  function run(modules: Record<string, string>, ...args: string[]): string {
    const root = temporaryDirectory('shared');
    write(join(root, 'package.json'), '{"type":"module"}');
    for (const [name, body] of Object.entries(modules)) {
      const source = `import { after, beforeEach, it, mock } from 'node:test';\n${body}`;
      write(join(root, `test/area/${name}.ts`), source);
      write(join(root, `dist/test/area/${name}.js`), source.replaceAll('.ts', '.js'));
    }
    return spawnSync(process.execPath, [...runner, ...args], { cwd: root, encoding: 'utf8' }).stdout;
  }

  it('a failure names its file, and affects no later file', () => {
    const stdout = run({
      'a.test': 'not JavaScript',
      'b.test': "beforeEach(() => { throw new Error('hook'); }); it('b', () => {});",
      'c.test': "after(() => { throw new Error('hook'); }); it('c', () => {});",
      'd.test': "await new Promise(setImmediate); it('d', () => {});",
    });
    assert.match(stdout, /1\/1 FAIL .* test\/area\/a.test.ts and 3 more\n.*\n2 passed, 3 failed/s);
    assert.deepEqual(stdout.match(/(?<=^ {4}test\/area\/)\w(?=\.test\.ts: )/gm), ['a', 'b', 'c']);
  });

  it('a file that ends the process is a failure, because the later files have not run', () => {
    const stdout = run({ 'a.test': "it('a', () => process.exit(0));", 'b.test': "it('b', () => {});" });
    assert.match(stdout, /No result from \S+a.test.ts, \S+b.test.ts.* 1 failed/s);
  });

  it('a file with its own process fails if it exits with 0 before its last test, or has no test', () => {
    const exits = "it('a', () => {}); it('b', (_, done) => { setTimeout(process.exit, 100, 0); }); it('c', () => {});";
    assert.match(run({ 'exits.e2e.test': exits, 'empty.e2e.test': '' }, '--tier=e2e'), / 2 failed/);
  });

  it("a file's mocks and environment variables do not reach the next file", () => {
    const stdout = run({
      'a.test': "process.env.LEFT = '1'; mock.method(Math, 'sin', () => 1);",
      'b.test': "it('b', () => { if (process.env.LEFT || Math.sin(0)) throw new Error(); });",
    });
    assert.match(stdout, /\n1 passed, 0 failed/);
  });

  it("a helper's hooks apply to every file that imports it", () => {
    const test = "import './helper.ts';\nit('a', () => {});";
    const helper = "beforeEach(() => { throw new Error('hook'); });";
    assert.match(run({ helper, 'a.test': test, 'b.test': test }), /\n0 passed, 2 failed/);
  });
});
