/** Tests how a service treats a stopped or closed terminal, and SIGHUP. `script` from util-linux provides the terminal. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const hasScript = /util-linux/.test(String(spawnSync('script', ['--version']).stdout));

/** A service that records its progress in files. On SIGUSR2, it prints more than any buffer holds. */
const service = (output: string): string => `
  import { writeFileSync } from 'node:fs';
  import { runAsProcess, runAsService, stopped } from '${new URL('../../src/cli/framework/run.js', import.meta.url)}';
  import { createLogger } from '${new URL('../../src/common/logging/index.js', import.meta.url)}';
  await runAsProcess(async (signal) => {
    runAsService();
    const logger = createLogger({ level: 'info', format: 'json', output: '${output}' });
    const keepAlive = setInterval(() => {}, 1_000);
    process.on('SIGUSR2', () => {
      for (let i = 0; i < 1_000; i++) {
        logger.info('x'.repeat(1_000));
        console.log('event');
        process.stderr.write('\\rstatus');
      }
      writeFileSync('printed', '');
    });
    process.on('SIGHUP', () => writeFileSync(signal.aborted ? 'aborted' : 'continued', ''));
    writeFileSync('pid', process.pid + '\\n');
    await stopped(signal);
    clearInterval(keepAlive);
    writeFileSync('stopped', '');
    return 7;
  });`;

/** Runs the service on a terminal. `command` is a line of shell code in which `run` starts the service. */
async function start(t: TestContext, output: string, command = 'run; echo $? > code') {
  const cwd = temporaryDirectory('service');
  const file = (name: string): string => join(cwd, name);
  writeFileSync(file('service.mjs'), service(output));
  const line = command.replace('run', `'${process.execPath}' service.mjs`);
  const terminal = spawn('script', ['-qc', line, '/dev/null'], { cwd, env: { ...process.env, SHELL: '/bin/sh' } });
  let screen = '';
  terminal.stdout.on('data', (text) => {
    screen += text;
  });
  const read = async (name: string): Promise<number> => {
    await until(() => existsSync(file(name)) && readFileSync(file(name), 'utf8').endsWith('\n'), name);
    return Number(readFileSync(file(name), 'utf8'));
  };
  const pid = await read('pid');
  t.after(() => {
    terminal.kill('SIGKILL');
    if (!existsSync(file('stopped'))) process.kill(pid, 'SIGKILL');
  });
  const waitFor = (name: string) => until(() => existsSync(file(name)), name);
  const close = async (): Promise<void> => {
    terminal.kill('SIGKILL');
    await once(terminal, 'exit');
  };
  return { terminal, pid, file, read, waitFor, close, screen: () => screen };
}

describe('a service on a terminal', { skip: !hasScript && 'needs script from util-linux', concurrency: 3 }, () => {
  test('continues after Ctrl-S, leaves the terminal in blocking mode, and reports the dropped lines', async (t) => {
    const { terminal, pid, waitFor, screen } = await start(t, 'stderr');
    terminal.stdin.write('\u0013');
    process.kill(pid, 'SIGUSR2');
    await waitFor('printed');
    terminal.stdin.write('\u0011');
    await until(() => /dropped [\d,]+ lines/.test(screen()));
    const flags = () => /flags:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/fdinfo/1`, 'utf8'))?.[1] ?? '';
    await until(() => (Number.parseInt(flags(), 8) & 0o4000) === 0, 'O_NONBLOCK is off');
  });

  test('exits on SIGTERM after Ctrl-S, also if the path of its log names the terminal', async (t) => {
    const { terminal, pid, waitFor, read } = await start(t, '/dev/stdout');
    terminal.stdin.write('\u0013');
    process.kill(pid, 'SIGUSR2');
    await waitFor('printed');
    process.kill(pid, 'SIGTERM');
    assert.equal(await read('code'), 7);
  });

  for (const command of ['exec run', 'run 2>&1 | cat']) {
    test(`stops when the terminal closes: ${command}`, async (t) => {
      const { close, waitFor } = await start(t, 'stderr', command);
      await close();
      await waitFor('stopped');
    });
  }

  test('reopens its log file on SIGHUP, and still stops when the terminal closes', async (t) => {
    const { pid, file, close, waitFor } = await start(t, 'log', 'exec run');
    renameSync(file('log'), file('log.1'));
    process.kill(pid, 'SIGHUP');
    await waitFor('continued');
    assert.ok(existsSync(file('log')));
    await close();
    await waitFor('stopped');
  });

  test('outlives the terminal if its output is redirected, and then exits normally', async (t) => {
    const { pid, close, waitFor, read } = await start(t, 'stderr', `trap '' HUP; run > out 2>&1; echo $? > code`);
    await close();
    process.kill(pid, 'SIGHUP');
    await waitFor('continued');
    process.kill(pid, 'SIGTERM');
    assert.equal(await read('code'), 7);
  });
});
