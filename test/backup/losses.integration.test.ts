/** Tests what a restore keeps of the database that it replaces, and which losses it asks the user to confirm. */
import assert from 'node:assert/strict';
import { symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, describe, test } from 'node:test';
import { Client as PgClient } from 'pg';
import { inspectTarget } from '../../src/backup/database.ts';
import { createBackup, type RestoreBackupOptions, restoreBackup } from '../../src/backup/index.ts';
import { findPgTool } from '../../src/backup/pg-tools.ts';
import { type Client, createClient } from '../../src/client/index.ts';
import type { ZkraftError } from '../../src/common/index.ts';
import type { Store } from '../../src/store/index.ts';
import { gatewayOn } from '../gateway/support.ts';
import { eventually, openTestStore } from '../store/support.ts';
import { zkraft } from '../support/cli.ts';
import { execute, NEEDS_SERVER, startTestPostgres } from '../support/postgres.ts';
import { putBuiltInKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

async function backUp(url: string): Promise<string> {
  const to = temporaryDirectory('backup');
  await createBackup({ to, database: { connectionString: url }, raftDir: undefined, env: process.env });
  return to;
}

const restore = (from: string, url: string, options: Partial<RestoreBackupOptions> = {}) =>
  restoreBackup({
    from,
    only: undefined,
    database: { connectionString: url },
    replaceDatabase: new PgClient(url).database,
    raftDir: undefined,
    forceNewCluster: false,
    env: process.env,
    ...options,
  });

/** Runs a gateway on a database for the duration of `work`. */
async function withNetwork(url: string, work: (client: Client, store: Store) => Promise<unknown>): Promise<void> {
  const store = await openTestStore({ connectionString: url });
  const gateway = await gatewayOn(store);
  try {
    await work(createClient({ url: gateway.url }), store);
  } finally {
    await gateway.close();
    await store.close();
  }
  await eventually(async () => assert.equal((await inspectTarget({ connectionString: url })).connections, 0));
}

const addKeys = (url: string, ...names: string[]) =>
  execute(
    url,
    `INSERT INTO api_keys (id, name, hash, scopes)
     SELECT gen_random_uuid(), name, sha256(name::bytea), '{read}' FROM unnest($1::text[]) AS name`,
    [names],
  );
const revoke = (url: string, ...names: string[]) =>
  execute(url, 'UPDATE api_keys SET revoked_at = now() WHERE name = ANY ($1)', [names]);
const keysOf = (url: string) => execute(url, 'SELECT name, revoked_at FROM api_keys ORDER BY name');

describe('a restore over a database', NEEDS_SERVER, () => {
  test('keeps its revocations, also of keys that only a later backup has', async () => {
    const url = await postgres.createDatabase();
    await addKeys(url, 'leaked', 'live');
    const monday = await backUp(url);
    await addKeys(url, 'new');
    const tuesday = await backUp(url);
    await revoke(url, 'leaked', 'new');
    const keys = await keysOf(url);
    for (const backup of [monday, tuesday]) {
      await restore(backup, url);
      assert.deepEqual(await keysOf(url), keys);
    }
    const audited = await execute(url, "SELECT FROM audit WHERE action = 'key.revoke' AND actor = 'admin restore'");
    assert.equal(audited.length, 2);
    assert.equal((await execute(url, "SELECT FROM audit WHERE action = 'backup.restore'")).length, 1);
  });

  test('commits the dump only together with the revocations', async () => {
    const url = await postgres.createDatabase();
    await addKeys(url, 'leaked');
    const backup = await backUp(url);
    await addKeys(url, 'new');
    await revoke(url, 'leaked');
    const keys = await keysOf(url);
    const { serverMajor: majorMin } = await inspectTarget({ connectionString: url });
    const { path } = await findPgTool('psql', { majorMin, because: 'the test runs it' });
    const binDir = temporaryDirectory('pg-bin');
    symlinkSync(join(dirname(path), 'pg_restore'), join(binDir, 'pg_restore'));
    // This psql loses its input after the dump.
    const script = `#!/bin/sh
      [ "$1" = --version ] && exec "${path}" "$1"
      sed '/^WITH revoked AS/,$d' | "${path}" "$@"; exit 1`;
    writeFileSync(join(binDir, 'psql'), script, { mode: 0o755 });
    await assert.rejects(restore(backup, url, { binDir }), { code: 'restore_failed' });
    assert.deepEqual(await keysOf(url), keys);
  });

  test('needs a confirmation if its keys or trees cannot be read', async () => {
    const url = await postgres.createDatabase();
    const backup = await backUp(url);
    await execute(url, 'DROP TABLE api_keys, tree_versions');
    await assert.rejects(restore(backup, url), { code: 'usage', message: /API keys: .*\n.*all trees: /s });
    await restore(backup, url, { confirmsLosses: true });
    assert.deepEqual(await keysOf(url), []);
  });

  test('needs a confirmation to end the retirement of a circuit version', async () => {
    const url = await postgres.createDatabase();
    await withNetwork(url, (_client, store) => putBuiltInKeys(store.artifacts, 'merkle-4'));
    const backup = await backUp(url);
    await execute(url, 'UPDATE circuit_versions SET retired_at = now(), is_default = false');
    assert.deepEqual((await restore(await backUp(url), url)).undone, []);
    await assert.rejects(restore(backup, url), /circuit merkle-4: version \w{8} has been retired/);
  });

  test('names the trees with later removals or entries, and changes nothing until that is confirmed', async () => {
    const url = await postgres.createDatabase();
    // pg_dump writes binary values in this form too.
    await execute(url, `ALTER DATABASE ${new PgClient(url).database} SET bytea_output = escape`);
    const entry = { set: [{ key: 5n, value: 1n }] };
    const lists = ['unchanged', 'appended', 'removed', 'replaced', 'rolled-back', 'repaired', 'expired', 'deleted'];
    await withNetwork(url, async (client) => {
      for (const name of lists) {
        await client.createTree({ name, depth: 4 });
        await client.appendLeaves(name, [11n, 22n]);
      }
      for (const name of ['deny', 'same-deny']) await client.createTree({ name, kind: 'sparse', depth: 16 });
    });
    const earlier = await backUp(url);
    await withNetwork(url, async (client, store) => {
      await client.removeMembers('expired', [{ leaf: 22n }]);
      await client.appendLeaves('expired', [33n]);
      while (await store.trees.prune({ versionsKept: 2, versionRetentionMs: 0 }));
      await client.appendLeaves('appended', [33n]);
      await client.removeMembers('removed', [{ leaf: 22n }]);
      await client.appendLeaves('removed', [33n]);
      await client.updateLeaves('replaced', [{ leaf_index: 0, leaf: 12n }]);
      await client.rollbackTree('rolled-back', 0);
      await client.removeMembers('repaired', [{ leaf: 22n }]);
      await client.rollbackTree('repaired', 1, { restore_members: true });
      await client.deleteTree('deleted');
      await client.changeEntries('deny', entry);
      await client.createTree({ name: 'new-deny', kind: 'sparse', depth: 16 });
      await client.changeEntries('new-deny', entry);
    });
    const later = await backUp(url);
    const versions = () => execute(url, 'SELECT name, version FROM trees ORDER BY name');
    const before = await versions();
    const named = ['deleted', 'deny', 'expired', 'new-deny', 'removed', 'replaced', 'rolled-back'];
    const namesIn = (text: string) => [...text.matchAll(/tree (\S+) of anonymous/g)].map(([, name]) => name);
    await assert.rejects(restore(earlier, url), ({ code, message }: ZkraftError) => {
      assert.deepEqual([code, namesIn(message)], ['usage', named]);
      return message.includes('--yes');
    });
    assert.deepEqual(await versions(), before);
    const args = ['--from', earlier, '--replace-database', `${new PgClient(url).database}`, '--skip-key-check'];
    const confirmed = await zkraft(['admin', 'restore', ...args, '--yes'], { DATABASE_URL: url });
    assert.deepEqual([confirmed.code, namesIn(confirmed.stdout)], [0, named], confirmed.stderr);

    // A later backup continues each tree's history, unless another change has taken the same version number.
    await withNetwork(url, (client) => client.removeMembers('appended', [{ leaf: 11n }]));
    const forward = await restore(later, url, { confirmsLosses: true });
    assert.deepEqual(namesIn(forward.undone.join('\n')), ['appended', 'expired', 'new-deny']);

    const other = await postgres.createDatabase();
    await withNetwork(other, (client) => client.createTree({ depth: 4 }));
    assert.deepEqual((await restore(later, other)).undone, []);
  });
});
