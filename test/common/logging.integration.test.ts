import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { it } from 'node:test';
import { createLogger } from '../../src/common/logging/index.ts';
import { LineWriter, LogFile, reportOutputProblemsTo } from '../../src/common/logging/outputs.ts';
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

it('a log has no control character from a message, a field or an error, and its JSON keeps the values', () => {
  const text = 'a\x1b[2K\r\x9b\u202e\nforged';
  for (const format of ['json', 'console'] as const) {
    const file = join(temporaryDirectory('log'), 'log');
    createLogger({ level: 'info', format, output: file }).warn({ [text]: text, err: new Error(text) }, text);
    const log = readFileSync(file, 'utf8');
    assert.doesNotMatch(log, /[^\P{C}\n]|^forged/mu);
    if (format === 'json') assert.equal(JSON.parse(log).msg, text);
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

it('the logger drops lines while the reader of its pipe stalls, and then says how many', async () => {
  const program = `
    import { createLogger } from '${new URL('../../src/common/logging/index.js', import.meta.url)}';
    const log = createLogger({ level: 'info', format: 'json', output: 'stderr' });
    for (let line = 0; line < 300; line += 1) log.info({ line, text: 'x'.repeat(10_000) }, 'logged');
    process.stdout.write('done');
    process.stdin.resume();`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program]);
  await once(child.stdout, 'data');
  const records: { line?: number; msg: string }[] = [];
  for await (const line of createInterface({ input: child.stderr })) {
    records.push(JSON.parse(line));
    if (records.at(-1)?.line === undefined) child.stdin.end();
  }
  const warning = records.pop();
  assert.deepEqual(
    records.map(({ line }) => line),
    [...records.keys()],
  );
  assert.match(warning?.msg ?? '', new RegExp(`^dropped ${300 - records.length} lines`));
});

it('a busy terminal later gets every line, but only the first and the last of consecutive status lines', () => {
  let screen: string | undefined;
  const writer = new LineWriter('the terminal', (bytes) => {
    if (screen === undefined) throw Object.assign(new Error(), { code: 'EAGAIN' });
    screen += bytes.toString('utf8', 0, 1);
    return 1;
  });
  for (const text of ['\rone', '\rtwo', '\r', 'note\n', '\rthree', '\rfour']) writer.write(text);
  screen = '';
  assert.equal(writer.flush(), true);
  assert.equal(screen, '\rone\rnote\n\rfour');
});

it('a renamed log file is used until a new file appears or it is reopened, and is kept if reopening fails', () => {
  const path = join(temporaryDirectory('log'), 'log');
  const warnings: string[] = [];
  reportOutputProblemsTo((message) => warnings.push(message));
  const file = new LogFile(path, 0o600);
  renameSync(path, `${path}.1`);
  file.write('a');
  file.reopen();
  file.write('b');
  renameSync(path, `${path}.2`);
  writeFileSync(path, '');
  file.write('c');
  renameSync(path, `${path}.3`);
  mkdirSync(path);
  file.reopen();
  file.write('d');
  file.close();
  assert.deepEqual(
    [1, 2, 3].map((n) => readFileSync(`${path}.${n}`, 'utf8')),
    ['a', 'b', 'cd'],
  );
  assert.equal(statSync(`${path}.2`).mode & 0o777, 0o600);
  assert.match(warnings.join(), /EISDIR/);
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
