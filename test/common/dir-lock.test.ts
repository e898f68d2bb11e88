import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { lockDir } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const OPTIONS = { file: 'lock', field: 'dir', code: 'internal' } as const;

test('lockDir takes over the lock of a killed process that is still a zombie', {
  skip: process.platform !== 'linux' && 'needs /proc',
}, async (t) => {
  const dir = temporaryDirectory('lock');
  // The shell becomes `sleep`, which never reaps the child that it inherits.
  const parent = spawn('/bin/sh', ['-c', '/bin/sleep 600 & echo $!; exec /bin/sleep 600']);
  t.after(() => {
    parent.kill('SIGKILL');
  });
  const pid = Number(await once(parent.stdout, 'data'));
  while (readFileSync(`/proc/${parent.pid}/comm`, 'utf8') !== 'sleep\n') await sleep(5);
  writeFileSync(join(dir, OPTIONS.file), JSON.stringify({ pid }));
  await assert.rejects(lockDir(dir, OPTIONS), { code: 'already_running' }).finally(() => process.kill(pid, 'SIGKILL'));
  while (!readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ')) await sleep(5);
  (await lockDir(dir, OPTIONS)).release();
});
