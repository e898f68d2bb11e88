/** The lock within one process. The waits for other hosts run on a simulated clock. */
import assert from 'node:assert/strict';
import {
  lstatSync,
  lutimesSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { Server } from 'node:net';
import { join } from 'node:path';
import { it, type TestContext } from 'node:test';
import { JobDirectory } from '../../src/client/job/resumable-directory.ts';
import { lockDir, lockHolder } from '../../src/common/index.ts';
import { checkDirectoryUnused } from '../../src/dev/data-directory.ts';
import { postgresDir } from '../../src/dev/local-network.ts';
import { LOCK_FILE } from '../../src/dev/postgres/layout.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const OPTIONS = { file: 'lock', field: 'dir', code: 'internal' } as const;

/** Writes the claim of a process on another host, and returns its path. */
function claimOfAnotherHost(dir: string, file = 'lock'): string {
  const path = join(dir, `${file}.${'0'.repeat(17)}-${process.pid}-1-${'a'.repeat(10)}-${'b'.repeat(10)}`);
  writeFileSync(path, '');
  return path;
}

/** Makes each reading of the monotonic clock take 2.5 s. Returns a function that gives the time so far. */
function simulateClock(t: TestContext, onTick = (_elapsedMs: number): void => {}): () => number {
  let elapsedMs = 0;
  t.mock.method(performance, 'now', () => {
    elapsedMs += 2_500;
    onTick(elapsedMs);
    return elapsedMs;
  });
  return () => elapsedMs;
}

function withoutSockets(t: TestContext): void {
  t.mock.method(Server.prototype, 'listen', () => {
    throw Object.assign(new Error('operation not supported'), { code: 'ENOTSUP' });
  });
}

it('of simultaneous callers exactly one gets the lock, and its release leaves nothing [mutant:lock-not-confirmed]', async () => {
  const dir = temporaryDirectory('lock');
  const outcomes = await Promise.allSettled(Array.from({ length: 8 }, () => lockDir(dir, OPTIONS)));
  const locks = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []));
  assert.equal(locks.length, 1);
  await assert.rejects(lockDir(dir, OPTIONS), { code: 'already_running', field: 'dir' });
  locks[0]?.release();
  assert.deepEqual(readdirSync(dir), []);
});

it("a user's file with a similar name is neither a lock nor removed", async () => {
  const dir = temporaryDirectory('lock');
  for (const name of ['lock', 'lock.txt']) writeFileSync(join(dir, name), 'mine');
  (await lockDir(dir, OPTIONS)).release();
  assert.deepEqual(readdirSync(dir).sort(), ['lock', 'lock.txt']);
});

it('Node still resolves linked packages, such as those of pnpm, after each use of a lock', async () => {
  const dir = realpathSync(temporaryDirectory('lock'));
  const { resolve } = createRequire(join(dir, 'main.js'));
  for (const name of ['first', 'locked', 'checked', 'probed']) {
    writeFileSync(join(dir, `${name}.js`), '');
    symlinkSync(`${name}.js`, join(dir, `link-${name}.js`));
  }
  const assertResolved = (name: string) => assert.equal(resolve(`./link-${name}.js`), join(dir, `${name}.js`));
  assertResolved('first');
  const lock = await lockDir(dir, OPTIONS);
  assertResolved('locked');
  lock.check();
  assertResolved('checked');
  await lockHolder(dir, 'lock');
  assertResolved('probed');
  lock.release();
});

it('on a file system without sockets, a holder refreshes its claim, and keeps it in its own PID namespace', async (t) => {
  const dir = temporaryDirectory('lock');
  withoutSockets(t);
  t.mock.timers.enable({ apis: ['setInterval'] });
  const lock = await lockDir(dir, OPTIONS);
  const path = join(dir, readdirSync(dir)[0] as string);
  assert.ok(lstatSync(path).isFile());
  lutimesSync(path, 0, 0);
  await assert.rejects(lockDir(dir, OPTIONS), { code: 'already_running' });
  t.mock.timers.tick(2_000);
  await until(() => lstatSync(path).mtimeMs > 0);
  lock.release();
});

it('a holder on another host loses the lock after 30 s without a refresh', async (t) => {
  const dir = temporaryDirectory('lock');
  claimOfAnotherHost(dir);
  assert.equal((await lockHolder(dir, 'lock'))?.isLocal, false);
  await assert.rejects(lockDir(dir, { ...OPTIONS, signal: AbortSignal.timeout(1) }), { code: 'cancelled' });
  const elapsedMs = simulateClock(t);
  (await lockDir(dir, OPTIONS)).release();
  assert.ok(elapsedMs() > 30_000);
  assert.deepEqual(readdirSync(dir), []);
});

it('a long wait for a holder on another host is announced once, and a short one is not', async (t) => {
  const dir = temporaryDirectory('lock');
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  simulateClock(t);
  lutimesSync(claimOfAnotherHost(dir), 0, 0);
  (await lockDir(dir, OPTIONS)).release();
  assert.equal(mock.callCount(), 0);
  claimOfAnotherHost(dir);
  (await lockDir(dir, OPTIONS)).release();
  assert.equal(mock.callCount(), 1);
  assert.ok(String(mock.calls[0]?.arguments[0]).includes(dir));
});

it('a holder on another host keeps the lock while it refreshes it, even if its clock is years behind', async (t) => {
  const dir = temporaryDirectory('lock');
  const path = claimOfAnotherHost(dir);
  lutimesSync(path, 0, 0);
  simulateClock(t, (elapsedMs) => lutimesSync(path, 0, elapsedMs / 1_000));
  await assert.rejects(lockDir(dir, OPTIONS), { code: 'already_running', message: /another container or host/ });
});

it('a dead claim from the future delays a local network, but does not stop it', async (t) => {
  const dir = temporaryDirectory('network');
  mkdirSync(postgresDir(dir));
  const tomorrow = new Date(Date.now() + 86_400_000);
  lutimesSync(claimOfAnotherHost(postgresDir(dir), LOCK_FILE), tomorrow, tomorrow);
  assert.equal(await lockHolder(postgresDir(dir), LOCK_FILE), undefined);
  claimOfAnotherHost(postgresDir(dir), LOCK_FILE);
  simulateClock(t);
  await checkDirectoryUnused(dir, 'dir', undefined);
});

it('a job that has lost its lock writes no further result', async () => {
  const dir = temporaryDirectory('job');
  const job = await JobDirectory.open(dir, 2, { rows: 'digest' });
  const running = job.run(async (pass) => {
    pass.append({ code: 'internal' });
    for (const name of readdirSync(dir)) if (name.startsWith('job.lock')) rmSync(join(dir, name));
    pass.append({ code: 'internal' });
  });
  await assert.rejects(running, { code: 'already_running' });
  job.close();
  assert.equal(readFileSync(job.resultsPath, 'utf8').trim().split('\n').length, 1);
});
