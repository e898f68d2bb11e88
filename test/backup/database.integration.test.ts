import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { dumpDatabase, inspectTarget, restoreDatabase } from '../../src/backup/database.ts';
import { findPgTool } from '../../src/backup/pg-tools.ts';
import { NEEDS_SERVER, startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test(
  'pg_restore 18 restores wholly or not at all, also to a server that lacks transaction_timeout',
  NEEDS_SERVER,
  async (t) => {
    const postgres = await startTestPostgres();
    t.after(() => postgres.stop());
    const database = { connectionString: await postgres.createDatabase({ migrated: false }) };
    const { serverMajor } = await inspectTarget(database);
    const binDir = temporaryDirectory('pg-bin');
    const options = { file: join(binDir, 'dump'), env: process.env };
    await dumpDatabase({ ...options, database: { connectionString: await postgres.createDatabase() } });
    const { path } = await findPgTool('pg_restore', { majorMin: serverMajor, because: 'the test runs it' });
    symlinkSync(join(dirname(path), 'psql'), join(binDir, 'psql'));

    /** Restores with an imitation of version 18, whose script passes through `ending`. */
    function restore(ending: string) {
      const script = `#!/bin/sh
      [ "$1" = --version ] && exec echo 'pg_restore (PostgreSQL) 18.0'
      [ "$1" = --file=- ] && echo 'SET transaction_timeout = 0;' && "${path}" "$@" ${ending}`;
      writeFileSync(join(binDir, 'pg_restore'), script, { mode: 0o755 });
      return restoreDatabase({ ...options, database, binDir, pgDumpMajor: serverMajor, replace: false });
    }
    await assert.rejects(restore('| head -n 1000 && exit 1'), { code: 'restore_failed' });
    await assert.rejects(restore("| sed 's/^CREATE TRIGGER/CREATE ERROR/'"), /psql failed.*syntax error/s);
    assert.ok((await inspectTarget(database)).isEmpty);
    assert.notEqual((await restore('')).schemaVersion, 0);
  },
);
