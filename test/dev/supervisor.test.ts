import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { appendFileSync, existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { getPriority } from 'node:os';
import { join } from 'node:path';
import { it, type TestContext } from 'node:test';
import { createLogger, silentLogger } from '../../src/common/logging/index.ts';
import { reopenLogFiles } from '../../src/common/logging/outputs.ts';
import { rotateLog, SupervisedProcess, setNiceness } from '../../src/dev/cluster/supervisor.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const READY = `process.stdout.write(JSON.stringify({ event: 'ready' }) + '\\n'); setInterval(() => {}, 1_000);`;

it('stopping a supervised process kills it even if it is paused', async () => {
  const dir = temporaryDirectory('supervised');
  const supervised = new SupervisedProcess({
    name: 'paused',
    command: process.execPath,
    args: ['-e', READY],
    env: process.env,
    logFile: join(dir, 'log'),
    logger: silentLogger,
    onSpawn: () => {},
    stopMsMax: 300,
  });
  await supervised.start();
  const pid = supervised.pid as number;
  process.kill(pid, 'SIGSTOP');
  await supervised.stop();
  assert.throws(() => process.kill(pid, 0), { code: 'ESRCH' });
});

it('a supervised process that keeps draining gets a second SIGTERM before it is killed', async () => {
  const logFile = join(temporaryDirectory('draining'), 'log');
  const onSecond = `() => { console.error('second signal'); process.exit(); }`;
  const supervised = new SupervisedProcess({
    ...{ name: 'draining', command: process.execPath, env: process.env, logFile, logger: silentLogger },
    args: ['-e', `let signals = 0; process.on('SIGTERM', () => signals++ && (${onSecond})()); ${READY}`],
    ...{ onSpawn: () => {}, drainMsMax: 500, stopMsMax: 10_000 },
  });
  await supervised.start();
  await supervised.stop();
  assert.match(readFileSync(logFile, 'utf8'), /second signal/);
});

it('the standard error of a supervised process goes to the new log file after a rotation', async () => {
  const logFile = join(temporaryDirectory('rotated'), 'log');
  const supervised = new SupervisedProcess({
    ...{ name: 'rotated', command: process.execPath, env: process.env, logFile, logger: silentLogger },
    args: ['-e', `process.on('SIGTERM', () => { throw new Error('last words'); }); ${READY}`],
    ...{ onSpawn: () => {}, stopMsMax: 60_000 },
  });
  await supervised.start();
  renameSync(logFile, `${logFile}.1`);
  reopenLogFiles();
  await supervised.stop();
  assert.match(readFileSync(logFile, 'utf8'), /last words/);
});

/** Supervises a script that can call `ready()` and `fail()`, which print what a service prints under --json. */
function supervise(t: TestContext, script: string) {
  const dir = temporaryDirectory('exits');
  const [logFile, warningFile] = [join(dir, 'log'), join(dir, 'warnings')];
  const failures: (string | undefined)[] = [];
  const prelude = `
    const ready = () => { ${READY} };
    const fail = () => { console.log('{"success":false,"error":{"code":"config_invalid","message":"a bad setting"}}'); process.exit(2); };
    const isFixed = require('fs').existsSync(${JSON.stringify(join(dir, 'fixed'))});`;
  const supervised = new SupervisedProcess({
    ...{ name: 'service', command: process.execPath, args: ['-e', prelude + script], env: process.env, logFile },
    logger: createLogger({ level: 'warn', format: 'json', output: warningFile }),
    ...{ onSpawn: () => {}, onFailure: (error) => void failures.push(error?.code), stopMsMax: 10_000 },
  });
  t.after(() => supervised.stop());
  const fix = () => writeFileSync(join(dir, 'fixed'), '');
  return {
    supervised,
    failures,
    fix,
    log: () => readFileSync(logFile, 'utf8'),
    warnings: () => readFileSync(warningFile, 'utf8'),
  };
}

it("the supervisor quotes a process's error, and restarts the process until the cause is corrected", async (t) => {
  const { supervised, failures, fix, log, warnings } = supervise(t, 'isFixed ? ready() : fail();');
  await assert.rejects(supervised.start(), { code: 'cluster_failed', message: /a bad setting/ });
  fix();
  supervised.keepRunning();
  await supervised.ready;
  assert.deepEqual(failures, ['config_invalid', undefined]);
  assert.match(warnings(), /a bad setting/);
  assert.equal(log(), '', 'a service logs its own error');
});

it("the supervisor adds a signal to the process's log, but not a stop that it requested", async (t) => {
  const { supervised, failures, log, warnings } = supervise(t, 'ready();');
  await supervised.start();
  process.kill(supervised.pid as number, 'SIGKILL');
  await until(() => failures.length === 3);
  await supervised.stop();
  assert.match(warnings(), /SIGKILL/);
  assert.match(JSON.parse(log()).msg, /SIGKILL/);
});

it('rotateLog moves the contents of a log to FILE.1 only when the log exceeds the size limit', async () => {
  const dir = temporaryDirectory('log');
  const file = join(dir, 'gateway.log');
  await rotateLog(file, 10);
  writeFileSync(file, 'ten bytes.');
  await rotateLog(file, 10);
  assert.equal(readFileSync(file, 'utf8'), 'ten bytes.');
  appendFileSync(file, 'more');
  await rotateLog(file, 10);
  appendFileSync(file, 'next');
  assert.deepEqual([readFileSync(file, 'utf8'), readFileSync(`${file}.1`, 'utf8')], ['next', 'ten bytes.more']);
});

const AUTOGROUP = '/proc/self/autogroup';

/** Spawns an idle process and returns its PID. Like a supervised process, the idle process runs in its own session. */
function spawnSessionLeader(t: TestContext): number {
  const child = spawn('/bin/sleep', ['60'], { detached: true, stdio: 'ignore' });
  t.after(() => void child.kill('SIGKILL'));
  return child.pid as number;
}

/**
 * Reads the nice value of the process's session from /proc/PID/autogroup, which has the format "/autogroup-12 nice 5".
 */
const sessionNiceness = (pid: number): number =>
  Number(readFileSync(AUTOGROUP.replace('self', String(pid)), 'utf8').split('nice ')[1]);

it('concurrent setNiceness calls prioritize gateways over coordinators, and coordinators over workers', async (t) => {
  const kinds = ['gateway', 'coordinator', 'worker', 'worker'] as const;
  const pids = kinds.map(() => spawnSessionLeader(t));
  await Promise.all(pids.map((pid, i) => setNiceness(pid, kinds[i] as (typeof kinds)[number])));
  const own = getPriority();
  const expected = [0, 2, 5, 5].map((steps) => Math.min(19, own + steps));
  assert.deepEqual(pids.map(getPriority), expected);
  if (existsSync(AUTOGROUP)) assert.deepEqual(pids.map(sessionNiceness), expected);
});

it('setNiceness ignores a process that does not exist', async () => {
  await setNiceness(2 ** 22 + 1, 'worker');
});
