/** Checks that `npm run postgres` installs working binaries from each of its sources. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readdirSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { fetchPostgres } from '../../scripts/setup/postgres.ts';
import { startPrivatePostgres } from '../../src/dev/postgres/index.ts';
import { execute } from '../support/postgres.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';

const lacks = (command: string): string | false =>
  spawnSync(command, ['--version']).status !== 0 && `${command} is not installed`;

describe('PostgreSQL download', () => {
  const scratch = realpathSync(mkdtempSync(join(tmpdir(), 'zkraft-test-fetched-')));
  // Make the directory accessible to all users, because PostgreSQL may run under another user account.
  chmodSync(scratch, 0o755);
  after(() => rmSync(scratch, { recursive: true, force: true }));

  const check = async (link: string, conda: string | null): Promise<string[]> => {
    const messages: string[] = [];
    const binDir = await fetchPostgres((line) => messages.push(line), { link, conda });
    for (const executable of ['pg_dump', 'pg_restore']) {
      assert.match(spawnSync(join(binDir, executable), ['--version'], { encoding: 'utf8' }).stdout, /PostgreSQL/);
    }
    assert.equal(
      await fetchPostgres(assert.fail, { link, conda }),
      binDir,
      'the second call should reuse the installation',
    );

    const dir = `${link}-data`;
    const server = await startPrivatePostgres({ dir, binDir, durable: false });
    const query = "SELECT gen_random_uuid() AS id, timestamptz '2026-01-02 03:04Z' AS at";
    const [row] = await execute(server.connectionString, query);
    assert.deepEqual(row?.at, new Date('2026-01-02T03:04:00Z'));
    await server.stop();
    await removePrivatePostgres(dir);
    return messages;
  };

  it('PostgreSQL is installed from conda-forge', { skip: lacks('micromamba') }, async () => {
    const messages = await check(join(scratch, 'conda'), 'micromamba');
    assert.match(messages.join(), /^Fetching PostgreSQL from conda-forge[^,]*$/);
  });

  it('if the conda installation fails, its partial directory is removed and PostgreSQL is installed from system packages', {
    skip: lacks('apt-get'),
  }, async () => {
    const messages = await check(join(scratch, 'debian'), 'false');
    assert.match(messages.join(), /from conda-forge.*from the system package repository/);
    assert.equal(readdirSync(scratch).filter((name) => /^debian-\w{6}$/.test(name)).length, 1);
  });

  it('fetchPostgres fails with installation advice if no source is available', async () => {
    const { PATH } = process.env;
    process.env.PATH = '/nowhere';
    try {
      await assert.rejects(
        fetchPostgres(assert.fail, { link: join(scratch, 'none') }),
        /Install PostgreSQL 14 or newer/,
      );
    } finally {
      process.env.PATH = PATH;
    }
  });
});
