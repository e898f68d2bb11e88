/** Installs a host's folder with its `start` script, as a normal user and with stand-ins for systemd and zkraft. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { initHosts } from '../../src/deploy/init.ts';
import { createTestCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const NOBODY = 65_534;
const skip = (process.platform !== 'linux' && 'the script installs only on Linux') || WITHOUT_OPENSSL;

it('start deletes the copy that it has installed, but neither other files nor the original', { skip }, async () => {
  const home = temporaryDirectory('start');
  const at = (path: string): string => join(home, path);
  const databaseUrl = `postgres://zk:secret@db.example/zk?sslrootcert=${createTestCa(home, 'ca').cert}`;
  await initHosts({ out: at('cluster'), now: new Date(), choices: { hosts: ['a'] }, databaseUrl });
  const script = readFileSync(at('cluster/a/start'), 'utf8');
  writeFileSync(at('cluster/a/start'), script.replace('/run/systemd/system', '/'));
  mkdirSync(at('bin'));
  for (const name of ['zkraft', 'systemctl', 'loginctl', 'sleep', 'sync'])
    writeFileSync(at(`bin/${name}`), '#!/bin/sh\nexit $FAILURE\n', { mode: 0o755 });
  for (const copy of ['copy', 'shared']) cpSync(at('cluster/a'), at(copy), { recursive: true });
  writeFileSync(at('shared/notes'), '');
  const identity = process.getuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : {};
  if (identity.uid !== undefined) execFileSync('chown', ['-R', `${NOBODY}:${NOBODY}`, home]);
  const start = (folder: string, FAILURE = '0') => {
    const env = { HOME: home, PATH: `${at('bin')}:/usr/bin:/bin`, FAILURE };
    return spawnSync(at(`${folder}/start`), { env, cwd: home, encoding: 'utf8', ...identity });
  };
  const files = readdirSync(at('cluster/a'));

  assert.equal(start('copy', '2').status, 2);
  assert.deepEqual(readdirSync(at('copy')), files, 'a folder that was not installed is kept');
  const { status, stderr } = start('copy');
  assert.deepEqual([status, stderr, existsSync(at('copy'))], [0, '', false]);
  assert.ok(existsSync(at('.config/systemd/user/zkraft-gateway.service')));
  for (const folder of ['.config/zkraft-host', 'cluster/a']) {
    assert.equal(start(folder).status, 0);
    assert.deepEqual(readdirSync(at(folder)), files);
  }
  assert.match(start('shared').stderr, /kept the other files/);
  assert.deepEqual(readdirSync(at('shared')), ['.gitignore', 'notes']);
});
