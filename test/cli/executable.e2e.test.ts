/** Tests the executable with commands that need no network: its output, its signals and its bundled libraries. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { describe, it, test } from 'node:test';
import { readLocalWorker } from '../../src/cli/shared/network/local-worker.ts';
import { MAIN, succeeded, zkraft } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('executable');

test('a service writes only JSON to a pipe, including its failure, unless the format is console', async (t) => {
  const occupant = createServer();
  t.after(() => occupant.close());
  const { port } = await listen(occupant);
  const args = ['worker', '--data-dir', dir, '--worker-concurrency', '1', '--metrics-port', String(port)];
  const piped = await zkraft(args);
  const lines = (piped.stdout + piped.stderr).trimEnd().split('\n');
  const fatal = lines.map((line) => JSON.parse(line)).find(({ level }) => level === 'fatal');
  const readable = await zkraft([...args, '--logging-format', 'console']);
  assert.ok(readable.stderr.endsWith(`zkraft: ${fatal.msg} [${fatal.code}]\n`), readable.stderr);
  assert.notEqual(piped.code, 0);
  assert.equal(piped.code, readable.code);
});

test('an error from before the log is open goes to standard error, also with --json', async () => {
  for (const flags of [
    ['--server-port', 'x'],
    ['--logging-output', dir],
  ]) {
    const { code, stderr, json } = await zkraft(['gateway', '--json', ...flags]);
    const entry = JSON.parse(stderr);
    assert.deepEqual([code, entry.level, entry.code], [2, 'fatal', 'config_invalid']);
    assert.equal((json().error as { message: string }).message, entry.msg);
  }
});

test("an unhandled rejection is once in a worker's log file, and zkraft status gives its time but not its text", async () => {
  const [data, file, preload] = ['crash', 'crash.log', 'crash.cjs'].map((name) => join(dir, name)) as [
    string,
    string,
    string,
  ];
  // The rejection comes at the hardest moment, which is when the worker first writes its record.
  const recordDir = join(data, 'worker');
  mkdirSync(recordDir, { recursive: true, mode: 0o700 });
  writeFileSync(
    preload,
    `require('fs').watch(${JSON.stringify(recordDir)}, (_, name) => {
      if (name.startsWith('run.json')) Promise.reject(new Error('a defect'));
    });`,
  );
  const args = ['worker', '--data-dir', data, '--metrics-port', '0', '--logging-output', file];
  const { code, stderr } = await zkraft(args, { NODE_OPTIONS: `--require ${preload}` });
  const entries = readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line.includes('a defect'));
  assert.deepEqual([code, entries.map((line) => JSON.parse(line).level)], [1, ['fatal']], stderr);
  assert.match(stderr, /a defect/);
  const { reason } = await readLocalWorker(data, new AbortController().signal);
  assert.match(reason ?? '', /exited at .*: an internal error/);
});

test('setup --circom finds included files in each directory of -l', async () => {
  const sources = {
    'a/square.circom': 'template Square() { signal input x; signal output y <== x * x; }',
    'b/empty.circom': '',
    'main.circom': 'include "square.circom"; include "empty.circom"; component main = Square();',
  };
  for (const library of ['a', 'b']) mkdirSync(join(dir, library));
  for (const [name, text] of Object.entries(sources)) writeFileSync(join(dir, name), `pragma circom 2.1.0;\n${text}\n`);
  const libraries = ['-l', join(dir, 'a'), '-l', join(dir, 'b')];
  const { code, stderr } = await zkraft(['setup', '--circom', join(dir, 'main.circom'), ...libraries, '--out', dir]);
  assert.equal(code, 0, stderr);
});

test('the executable creates a CA', async () => {
  succeeded(await zkraft(['admin', 'certs', 'init', '--dir', 'certs'], {}, dir));
  assert.ok(new X509Certificate(readFileSync(join(dir, 'certs/ca.crt'))).ca);
});

test('the executable writes the timing page', async () => {
  // With these files in its cache, the command generates no key.
  const cache = join(dir, 'data/bench/merkle-20');
  mkdirSync(cache, { recursive: true });
  for (const name of ['circuit.zkey', 'circuit.wasm', 'input.json']) writeFileSync(join(cache, name), name);
  succeeded(await zkraft(['bench', 'page', '--out', 'page', '--data-dir', 'data'], {}, dir));
  assert.ok(existsSync(join(dir, 'page/index.html')));
  assert.equal(readFileSync(join(dir, 'page/sample.zkey'), 'utf8'), 'circuit.zkey');
});

test('the executable exits with code 2 after a usage error', async () => {
  const { code, stderr } = await zkraft(['nothing']);
  assert.deepEqual([code, stderr], [2, 'zkraft: unknown command nothing; see zkraft --help [usage]\n']);
});

test('in bash, the completion script offers commands, flags and choices, and runs no command', () => {
  const lines = ['t', 'admin keys r', 'trees import x --ki', 'trees create --kind s', 'submit --leaves ', 'info '];
  const script = `zkraft() { "$NODE" "$MAIN" "$@" 2>&1; }
    eval "$(zkraft --completion)"
    for line; do
      read -ra COMP_WORDS <<< "zkraft $line"
      [[ $line == *' ' ]] && COMP_WORDS+=('')
      COMP_CWORD=$((\${#COMP_WORDS[@]} - 1))
      _zkraft_yargs_completions
      echo "\${COMPREPLY[*]}"
    done`;
  const env = { PATH: process.env.PATH, SHELL: 'bash', NODE: process.execPath, MAIN };
  const output = execFileSync('bash', ['--norc', '-c', script, 'bash', ...lines], { env, encoding: 'utf8' });
  // After an empty reply, bash completes file names.
  assert.deepEqual(output.split('\n').slice(0, -1), ['tasks trees', 'revoke', '--kind', 'sparse', '', '']);
});

describe('zkraft trees with a file of leaves', () => {
  it('zkraft trees exits with code 130 on SIGINT', { skip: process.platform === 'win32' }, async () => {
    const many = join(dir, 'long.txt');
    writeFileSync(many, Array.from({ length: 2 ** 19 }, (_, i) => i + 1).join('\n'));
    const args = [MAIN, 'trees', 'root', '--leaves', many, '--threads', '1'];
    // The process sends itself SIGINT when it starts its hashing thread.
    const interrupt = "data:text/javascript,process.once('worker', () => process.kill(process.pid, 'SIGINT'))";
    const [code] = await once(spawn(process.execPath, ['--import', interrupt, ...args], { stdio: 'ignore' }), 'close');
    assert.equal(code, 130);
  });
});
