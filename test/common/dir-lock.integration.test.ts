/** The lock between real processes. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { lutimesSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { isProcessAlive, lockDir, lockHolder } from '../../src/common/index.ts';
import { clusterStatus, stopCluster, writeRecord } from '../../src/dev/cluster/control.ts';
import { postgresDir, readLocalNetwork } from '../../src/dev/local-network.ts';
import { LOCK_FILE, RECORD_FILE } from '../../src/dev/postgres/layout.ts';
import { containerSkip, contest, holderCommand, startHolder } from '../support/lock-holders.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const OPTIONS = { file: 'lock', field: 'dir', code: 'internal' } as const;

it('the lock of a killed process is free while it is still a zombie', {
  skip: process.platform !== 'linux' && 'needs /proc',
}, async (t) => {
  const dir = temporaryDirectory('lock');
  // The shell becomes `sleep`, which never reaps the child that it inherits.
  const script = 'exec 3<&0; "$@" <&3 & exec sleep 600';
  const parent = spawn('/bin/sh', ['-c', script, 'sh', ...holderCommand(dir, 'lock')]);
  t.after(() => void parent.kill('SIGKILL'));
  await once(parent.stdout, 'data');
  const pid = (await lockHolder(dir, 'lock'))?.pid as number;
  process.kill(pid, 'SIGKILL');
  await until(() => !isProcessAlive(pid));
  assert.match(readFileSync(`/proc/${pid}/stat`, 'utf8'), /\) Z /);
  (await lockDir(dir, OPTIONS)).release();
});

describe('between containers', { skip: containerSkip() }, () => {
  it('a paused holder keeps its lock, even with a full backlog, and a killed one loses it without a wait', async (t) => {
    const dir = join(temporaryDirectory('lock'), 'a path that is too long for a socket '.repeat(4));
    mkdirSync(dir);
    const holder = await startHolder(dir, 'lock', { inContainer: true });
    t.after(() => holder.kill());
    holder.signal('SIGSTOP');
    lutimesSync(join(dir, readdirSync(dir)[0] as string), 0, 0);
    for (let i = 0; i < 600; i++) assert.deepEqual((await lockHolder(dir, 'lock'))?.isLocal, false);
    await assert.rejects(lockDir(dir, OPTIONS), { code: 'already_running', message: /process 1 of another container/ });
    lutimesSync(join(dir, readdirSync(dir)[0] as string), new Date(), new Date());
    await holder.kill();
    await until(async () => (await lockHolder(dir, 'lock')) === undefined);
    t.mock.method(performance, 'now', () => 0);
    (await lockDir(dir, OPTIONS)).release();
    assert.deepEqual(readdirSync(dir), []);
  });

  it('processes that are killed and paused never hold the lock together', async () => {
    await contest({ processes: 4, acquisitions: 30, firstPauseMs: 100 });
  });

  it('the PIDs and addresses of a cluster in another container are not used', async (t) => {
    const dir = temporaryDirectory('cluster');
    mkdirSync(postgresDir(dir));
    writeFileSync(join(postgresDir(dir), RECORD_FILE), '{}');
    const supervisor = await startHolder(postgresDir(dir), LOCK_FILE, { inContainer: true });
    // In this namespace, the recorded PID belongs to the supervisor of another cluster.
    const other = spawn('sh', ['-c', 'read line', 'cluster', 'up']);
    t.after(() => Promise.all([other.kill('SIGKILL'), supervisor.kill()]));
    writeRecord(dir, { pid: other.pid as number, gatewayUrl: 'http://127.0.0.1:1', processes: [] });
    for (const command of [stopCluster, clusterStatus]) {
      await assert.rejects(command(dir), { code: 'network_not_found', message: /another container/ });
    }
    assert.equal(readLocalNetwork(dir)?.isElsewhere, true);
    await supervisor.kill();
    await assert.rejects(stopCluster(dir), { code: 'network_not_found' });
    assert.ok(isProcessAlive(other.pid as number));
  });
});
