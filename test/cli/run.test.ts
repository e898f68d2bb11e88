/** Process exit and signal handling of the command runner. */

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, existsSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

const RUN_MODULE = new URL('../../src/cli/framework/run.js', import.meta.url);
/** An output size that exceeds the pipe buffer. */
const OUTPUT_BYTES = 1_000_000;
/**
 * Source code for the child process. The code makes `setTimeout` delays 100 times shorter and leaves a server
 * listening.
 */
const LEAK_HANDLE = `
  const realSetTimeout = setTimeout;
  globalThis.setTimeout = (callback, ms) => realSetTimeout(callback, ms / 100);
  (await import('node:net')).createServer().listen(0, '127.0.0.1');`;

/** Runs `body` as a command handler in a child process. */
function spawnCommand(body: string) {
  const script = `import { runAsProcess } from '${RUN_MODULE}'; await runAsProcess(async (signal) => { ${body} });`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', script], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  return { child, exitCode: once(child, 'exit').then(([code]) => code) };
}

test('the process exits with the code that the command returns, even if the command leaves a server open', async () => {
  assert.equal(await spawnCommand(`${LEAK_HANDLE} return 3;`).exitCode, 3);
});

test('a full disk under standard output is named and gives exit code 4, unless the command has its own code for a failure', {
  skip: !existsSync('/dev/full'),
}, () => {
  const command = (code: number) => `async () => { await new Promise(setImmediate); return ${code}; }`;
  for (const [parsed, expected] of [
    [command(0), 4],
    [command(3), 3],
    ['0', 4],
  ]) {
    const script = `import { runAsProcess } from '${RUN_MODULE}';
      setImmediate(() => { process.stdout.write('result'); void runAsProcess(${parsed}); });`;
    const full = openSync('/dev/full', 'w');
    const { status, stderr } = spawnSync(process.execPath, ['--input-type=module', '--eval', script], {
      stdio: ['ignore', full, 'pipe'],
    });
    closeSync(full);
    assert.equal(status, expected);
    assert.match(String(stderr), /^zkraft: not enough disk space for standard output .*\[disk_full\]\n$/);
  }
});

test('a disk that fills up during the last write fails the command', { skip: process.platform === 'win32' }, (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-run-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const script = `import { runAsProcess } from '${RUN_MODULE}';
    await runAsProcess(async () => { process.stdout.write('x'.repeat(${OUTPUT_BYTES})); return 0; });`;
  const shell = 'ulimit -f 1; exec "$0" --input-type=module --eval "$1" > out';
  const { status, stderr } = spawnSync('sh', ['-c', shell, process.execPath, script], { cwd: dir, encoding: 'utf8' });
  assert.equal(status, 4);
  assert.match(stderr, /\[disk_full\]\n$/);
});

test('a command does not exit until a slow reader has received all its output', async () => {
  const { child, exitCode } = spawnCommand(
    `${LEAK_HANDLE} process.stdout.write('x'.repeat(${OUTPUT_BYTES})); return 0;`,
  );
  await once(child.stdout, 'readable');
  await sleep(300);
  let length = 0;
  for await (const chunk of child.stdout) length += chunk.length;
  assert.equal(length, OUTPUT_BYTES);
  assert.equal(await exitCode, 0);
});

test('the command runner ignores a second SIGINT sent 20 ms after the first, but exits with code 130 if the gap is 3 s', async () => {
  for (const [gapMs, expected] of [
    [20, 7],
    [3_000, 130],
  ]) {
    const { child, exitCode } = spawnCommand(`
      let nowMs = 0;
      performance.now = () => nowMs;
      const keepAlive = setInterval(() => {}, 1_000);
      for (let i = 0; i < 2; i++) {
        await new Promise((resolve) => {
          process.once('SIGINT', resolve);
          console.log('ready');
        });
        nowMs += ${gapMs};
      }
      clearInterval(keepAlive);
      return 7;`);
    child.stdout.on('data', () => child.kill('SIGINT'));
    assert.equal(await exitCode, expected);
  }
});

test('after SIGHUP the command cleans up, also if it follows a SIGINT, and the process ends by that signal', {
  skip: process.platform === 'win32',
}, async () => {
  for (const first of ['SIGHUP', 'SIGINT']) {
    const { child } = spawnCommand(`
      let nowMs = 0;
      performance.now = () => nowMs;
      const keepAlive = setInterval(() => {}, 1_000);
      for (const name of ['${first}', 'SIGHUP']) {
        await new Promise((resolve) => {
          process.once(name, resolve);
          process.kill(process.pid, name);
        });
        nowMs += 3_000;
      }
      clearInterval(keepAlive);
      console.log(signal.aborted ? 'cleaned up' : 'not aborted');
      return 7;`);
    const [output, [, endedBy]] = await Promise.all([text(child.stdout), once(child, 'exit')]);
    assert.deepEqual([output, endedBy], ['cleaned up\n', 'SIGHUP']);
  }
});
