/** Tests exit handling and the libpq environment for pg_dump and pg_restore. */

import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { describe, it } from 'node:test';
import { rootCertificates } from 'node:tls';
import { findPgTool, libpqEnvironment, runPgTool } from '../../src/backup/pg-tools.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

describe('PostgreSQL tool execution', () => {
  const run = (script: string, signal?: AbortSignal) =>
    runPgTool({
      path: process.execPath,
      args: ['-e', script],
      env: process.env,
      code: 'restore_failed',
      consequence: 'nothing changed',
      signal,
    });

  it('runPgTool succeeds if the tool exits with code 0, even after cancellation was requested', async () => {
    const controller = new AbortController();
    const { child, exited } = run(
      `process.on('SIGTERM', () => process.exit(0)); setInterval(() => {}, 1_000); console.log('ready')`,
      controller.signal,
    );
    child.stdout?.once('data', () => controller.abort());
    await exited;
  });

  it('runPgTool rejects with the code "cancelled" after an abort, and reports the tool\'s stderr output if the tool fails', async () => {
    const controller = new AbortController();
    const { child, exited } = run(`setInterval(() => {}, 1_000); console.log('ready')`, controller.signal);
    child.stdout?.once('data', () => controller.abort());
    await assert.rejects(exited, { code: 'cancelled' });
    await assert.rejects(run(`console.error('no such role'); process.exit(3)`).exited, {
      code: 'restore_failed',
      message: /nothing changed\. Output:\nno such role/,
    });
  });

  it('findPgTool returns the oldest suitable tool, and runs none after one of the required version', async (t) => {
    const root = temporaryDirectory('pg-tools');
    const directories = ['903', '901', '902'].map((major) => {
      const directory = join(root, major);
      mkdirSync(directory);
      const script = `#!/bin/sh\n: > "$0.ran"\necho 'psql (PostgreSQL) ${major}.1'\n`;
      writeFileSync(join(directory, 'psql'), script, { mode: 0o755 });
      return directory;
    });
    const { PATH } = process.env;
    t.after(() => Object.assign(process.env, { PATH }));
    process.env.PATH = directories.join(delimiter);
    const find = async (majorMin: number) => (await findPgTool('psql', { majorMin, because: 'of the test' })).major;
    assert.equal(await find(901), 901);
    assert.equal(existsSync(join(root, '902', 'psql.ran')), false);
    assert.equal(await find(900), 901);
  });

  it("libpqEnvironment passes Node's trusted CAs to libpq in SSL mode verify-full, unless PGSSLROOTCERT is set", () => {
    const extra = { NODE_EXTRA_CA_CERTS: join(PACKAGE_ROOT, 'LICENSE') };
    const recorded = (sslMode: 'disable' | 'verify-full', base: NodeJS.ProcessEnv) =>
      libpqEnvironment({ host: 'h', database: 'd', user: 'u', sslMode }, { host: 'h', port: 5432 }, base).PGSSLROOTCERT;
    assert.match(readFileSync(recorded('verify-full', extra) ?? '', 'utf8'), /BEGIN CERTIFICATE[\s\S]*MIT License/);
    const theirs = recorded('verify-full', { ...extra, PGSSLROOTCERT: join(PACKAGE_ROOT, 'NOTICE') });
    assert.equal(readFileSync(theirs ?? '', 'utf8'), readFileSync(join(PACKAGE_ROOT, 'NOTICE'), 'utf8'));
    assert.equal(recorded('disable', extra), undefined);
    const own = readFileSync(recorded('verify-full', { NODE_EXTRA_CA_CERTS: '/nowhere.pem' }) ?? '', 'utf8');
    assert.equal(own.match(/BEGIN CERTIFICATE/g)?.length, rootCertificates.length);
    assert.equal(recorded('disable', {}), undefined);
  });
});
