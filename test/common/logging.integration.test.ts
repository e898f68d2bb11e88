import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { createLogger } from '../../src/common/logging/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

it('the logger redacts leaves, witnesses, tokens and passwords', () => {
  for (const format of ['json', 'console'] as const) {
    const file = join(temporaryDirectory('log'), 'log');
    const log = createLogger({ level: 'info', format, output: file }).child({ service: 'test' });
    log.info(
      {
        leaves: ['hunter1'],
        password: 'hunter2',
        task: { witness: ['hunter3'], input: 'hunter4' },
        headers: { authorization: 'hunter5' },
      },
      'logged',
    );
    log
      .child({ leaf: 'hunter9' })
      .warn({ err: Object.assign(new Error('failed'), { secret: 'hunter10' }) }, 'it failed');
    log.warn({ err: null, cause: Object.assign(new Error(), { secret: 'hunter11' }) }, 'it failed again');
    log.info({ options: { token: 'hunter6', connectionString: 'hunter7', databaseUrl: 'hunter8' } }, 'logged again');
    log.debug('not logged');
    const text = readFileSync(file, 'utf8');
    assert.match(text, /logged again/);
    assert.match(text, /redacted/);
    assert.match(text, /failed.*logging\.integration\.test/s, 'errors are logged with their stack');
    assert.doesNotMatch(text, /hunter|not logged/);
  }
});

it('the logger does not crash the process if the disk is full, but throws if the log file cannot be opened', {
  skip: !existsSync('/dev/full'),
}, () => {
  const log = (output: string) => `
    import { createLogger } from '${new URL('../../src/common/logging/index.js', import.meta.url)}';
    for (const format of ['json', 'console']) {
      const log = createLogger({ level: 'info', format, output: '${output}' });
      for (let line = 0; line < 100; line += 1) {
        log.info({ text: 'x'.repeat(50_000) }, 'logged');
        await new Promise(setImmediate);
      }
      log.fatal('fatal error');
    }
    console.log('still running');`;
  const run = (output: string) =>
    spawnSync(process.execPath, ['--input-type=module', '--eval', log(output)], {
      encoding: 'utf8',
    });
  const full = run('/dev/full');
  assert.deepEqual([full.status, full.stdout], [0, 'still running\n'], full.stderr);
  assert.notEqual(run('/dev/null/log').status, 0);
});

it('the logger spends only a limited time waiting if the reader of its output pipe stalls', async () => {
  const program = `
    import { createLogger } from '${new URL('../../src/common/logging/index.js', import.meta.url)}';
    const log = createLogger({ level: 'info', format: 'json', output: 'stderr' });
    process.stderr;
    let waits = 0;
    Atomics.wait = () => { waits += 1; };
    for (let line = 0; line < 100; line += 1) log.info({ text: 'x'.repeat(10_000) }, 'logged');
    process.stdout.write(String(waits));`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program]);
  child.stderr.pause();
  let text = '';
  for await (const part of child.stdout) text += part;
  child.stderr.resume();
  // A logger that blocked on every line that does not fit in the pipe would call Atomics.wait about 3,000 times.
  assert.ok(Number(text) > 0 && Number(text) < 500, `${text} waits`);
});

it('the console format writes a record and its fields on one line, and an error with its stack trace', () => {
  const file = join(temporaryDirectory('log'), 'log');
  const log = createLogger({ level: 'info', format: 'console', output: file }).child({ service: 'worker' });
  log.info({ coordinators: ['a:9090'], slots: 2, host: 'a\nb' }, 'worker started');
  log.warn({ err: new Error('refused') }, 'no connection');
  const [first, second, ...rest] = readFileSync(file, 'utf8')
    .replaceAll(/^\[[\d:.]+\] /gm, '')
    .split('\n');
  assert.equal(first, 'INFO: worker started service=worker coordinators=["a:9090"] slots=2 host="a\\nb"');
  assert.equal(second, 'WARN: no connection service=worker');
  assert.match(rest.join('\n'), /Error: refused\n +at /);
});
