/** Tests how the schemas of the releases are migrated and restored, and how other schemas are refused. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { Client } from 'pg';
import { createBackup, restoreBackup } from '../../src/backup/index.ts';
import { encodeManifest, readManifest, syncAndDigest } from '../../src/backup/manifest.ts';
import { findPgTool } from '../../src/backup/pg-tools.ts';
import { PACKAGE_ROOT, sha256Hex } from '../../src/common/index.ts';
import { migrate } from '../../src/store/index.ts';
import { execute, NEEDS_SERVER, startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, openTestStore } from './support.ts';

const RC3_SQL = readFileSync(
  join(PACKAGE_ROOT, 'test/compatibility/data/1.0.0-rc.3/0003_initial_schema.up.sql'),
  'utf8',
);
/** Rows in the tables whose contents or columns the conversion changes. Both releases' schemas accept them. */
const ROWS = `
INSERT INTO trees (id, owner, depth, public_leaves, prove_transitions, storage_bytes)
VALUES (gen_random_uuid(), 'ann', 8, false, false, 0);
INSERT INTO webhooks (id, owner, endpoint, event_types, description, enabled, event_seq)
VALUES (gen_random_uuid(), 'ann', '', '{}', '', true, 0);
INSERT INTO blob_objects (id, bytes) VALUES (gen_random_uuid(), 1);`;

const postgres = await startTestPostgres();
after(() => postgres.stop());

const empty = () => postgres.createDatabase({ migrated: false });

/** Creates a database as rc.3's `migrate up` did, or as a build with another first migration did. */
async function rc3(sql = RC3_SQL): Promise<string> {
  const url = await empty();
  await migrate(url, 'up', { to: 0 });
  await execute(url, `SET search_path = zkraft; ${sql}; ${ROWS}`);
  const checksum = sha256Hex(sql.replaceAll(/^--.*\n/gm, ''));
  await execute(url, "INSERT INTO zkraft.schema_migrations VALUES (3, '0003_initial_schema', $1, now(), 3)", [
    checksum,
  ]);
  return url;
}

async function rc4(): Promise<string> {
  const url = await empty();
  await migrate(url, 'up', { to: 1 });
  await execute(url, ROWS);
  return url;
}

async function pgDump(url: string, ...args: string[]): Promise<string> {
  const [server] = await execute<{ server_version: string }>(url, 'SHOW server_version');
  const majorMin = Number.parseInt(server?.server_version ?? '', 10);
  const { path } = await findPgTool('pg_dump', { majorMin, because: 'the test runs it' });
  // Each dump has another random key in the lines that begin with a backslash.
  return execFileSync(path, ['--dbname', url, ...args], { encoding: 'utf8' }).replaceAll(/^\\(un)?restrict .*$/gm, '');
}

/** Returns the output of `pg_dump --schema-only`, with the columns of each table in alphabetical order. */
const schemaOf = async (url: string): Promise<string> =>
  (await pgDump(url, '--schema-only')).replaceAll(/(?<=^CREATE TABLE .*\(\n)[^;]*?(?=\n\)[;\n])/gm, (columns) =>
    `${columns},`.split('\n').sort().join('\n'),
  );

const migrationsOf = (url: string) => execute(url, 'SELECT version, name, checksum FROM schema_migrations ORDER BY 1');
const idsOf = (url: string) => execute(url, 'SELECT id FROM trees UNION ALL SELECT id FROM webhooks');

const waitersFor = (table: string): string => `pg_locks WHERE NOT granted AND relation = 'zkraft.${table}'::regclass
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`;

async function backUp(url: string): Promise<string> {
  const to = temporaryDirectory('backup');
  await createBackup({ to, database: { connectionString: url }, raftDir: undefined, env: process.env });
  return to;
}

function restore(from: string, url: string) {
  const target = { database: { connectionString: url }, replaceDatabase: new Client(url).database };
  return restoreBackup({
    from,
    only: undefined,
    raftDir: undefined,
    forceNewCluster: false,
    env: process.env,
    ...target,
  });
}

for (const [release, create] of Object.entries({ 'rc.3': rc3, 'rc.4': rc4 })) {
  test(`a database of ${release} must be migrated, and then has the schema of a new one`, NEEDS_SERVER, async () => {
    const [url, fresh] = [await create(), await postgres.createDatabase()];
    await assert.rejects(openTestStore({ connectionString: url }), { code: 'schema_outdated', message: /migrate up/ });
    const { migrations } = await migrate(url, 'status');
    assert.deepEqual(
      migrations.map(({ appliedAt }) => appliedAt !== undefined),
      migrations.map((_, i) => i === 0),
    );
    await migrate(url, 'up');
    assert.equal(await schemaOf(url), await schemaOf(fresh));
    assert.deepEqual(await migrationsOf(url), await migrationsOf(fresh));
    await (await openTestStore({ connectionString: url })).close();
  });

  test(`a migration from ${release} that is killed at any table changes nothing`, NEEDS_SERVER, async (t) => {
    const url = await create();
    const before = await pgDump(url);
    const holder = new Client({ connectionString: url });
    await holder.connect();
    t.after(() => holder.end());
    const converted = ['blob_objects', 'uploads', 'circuit_files', 'blobs', 'webhooks', 'trees', 'cluster_status'];
    for (const table of [
      ...(release === 'rc.3' ? converted : []),
      'tree_versions',
      'idempotency_keys',
      'schema_migrations',
    ]) {
      await holder.query(`BEGIN; LOCK zkraft.${table} IN SHARE MODE`);
      const migrating = assert.rejects(migrate(url, 'up'), { code: 'database_unavailable' });
      const kill = `SELECT pg_terminate_backend(pid) FROM ${waitersFor(table)}`;
      await eventually(async () => assert.equal((await holder.query(kill)).rowCount, 1));
      await migrating;
      await holder.query('COMMIT');
      assert.equal(await pgDump(url), before, table);
    }
    const { current, latest } = await migrate(url, 'up');
    assert.equal(current, latest);
  });

  test(`a backup of ${release} replaces a database of this build, and is migrated`, NEEDS_SERVER, async () => {
    const [old, url] = [await create(), await postgres.createDatabase()];
    const schema = await migrationsOf(url);
    await execute(
      url,
      `${ROWS} CREATE TYPE zkraft.later_kind AS ENUM (); CREATE SEQUENCE zkraft.later_ids;
       CREATE TABLE zkraft.later_table (tree_id uuid REFERENCES trees, kind later_kind);
       CREATE VIEW zkraft.later_view AS TABLE later_table`,
    );
    const { migratedVersion } = await restore(await backUp(old), url);
    assert.equal(migratedVersion, schema.at(-1)?.version);
    assert.deepEqual([await idsOf(url), await migrationsOf(url)], [await idsOf(old), schema]);
    assert.doesNotMatch(await schemaOf(url), /later_/);
  });

  test(`a restore keeps revocations between ${release} and this build, in both directions`, NEEDS_SERVER, async () => {
    const urls = [await create(), await postgres.createDatabase()];
    const backups: string[] = [];
    for (const url of urls) {
      await execute(
        url,
        "INSERT INTO api_keys (id, name, hash, scopes) VALUES (gen_random_uuid(), 'a', sha256(''), '{read}')",
      );
      backups.push(await backUp(url));
      await execute(url, 'UPDATE api_keys SET revoked_at = now()');
    }
    for (const url of urls) {
      await restore(backups.pop() as string, url);
      assert.deepEqual(await execute(url, 'SELECT revoked_at IS NULL AS is_live FROM api_keys'), [{ is_live: false }]);
    }
  });
}

test("the conversion keeps the counts that need no leaves, and drops rc.3's request hashes and status", async () => {
  const url = await rc3();
  await execute(
    url,
    `INSERT INTO trees (id, owner, public_leaves, prove_transitions, storage_bytes) VALUES (gen_random_uuid(), 'bob', false, false, 0);
     INSERT INTO tree_versions (tree_id, version, size, root, change_type, change_count, sequence, needs_proof, pages, request_hash)
     SELECT id, size, size, '', 'append', 0, 0, false, '{}', 'hash' FROM trees, unnest(ARRAY[0, 5]) AS size;
     INSERT INTO cluster_status (generation, term, status) VALUES (1, 1, '{}')`,
  );
  await migrate(url, 'up');
  const versions =
    'SELECT member_count, request_hash FROM tree_versions JOIN trees ON id = tree_id ORDER BY owner, size';
  // Ann's tree is sparse, and Bob's is lean.
  assert.deepEqual(
    await execute(url, versions),
    [0, 5, 0, null].map((count) => ({ member_count: count, request_hash: null })),
  );
  assert.deepEqual(await execute(url, 'TABLE cluster_status'), []);
});

test('the migration keeps the chains whose trees exist', async () => {
  const url = await rc4();
  await execute(
    url,
    `INSERT INTO batches (id, owner, content_hash, fresh, circuit_id, circuit_digest, priority, request_id, size, from_version, trees)
     SELECT gen_random_uuid(), 'ann', sha256(''), true, 'c', sha256(''), 0, kind, 1, start,
       jsonb_build_array(jsonb_build_object('id', tree, 'version', 1))
     FROM trees, LATERAL (VALUES ('chain', 0, id), ('batch', NULL, id), ('orphan', 0, gen_random_uuid())) AS v (kind, start, tree)`,
  );
  await migrate(url, 'up');
  const kept = await execute(url, 'SELECT request_id FROM batches WHERE kept_for IS NOT NULL');
  assert.deepEqual(kept, [{ request_id: 'chain' }]);
});

test("rc.4 can keep using its migrated database, but not one that has rc.3's records", async () => {
  const [ofRc3, ofRc4] = [await rc3(), await rc4()];
  for (const url of [ofRc3, ofRc4]) await migrate(url, 'up', { to: 4 });
  const oldestUser = 'SELECT compatible_from FROM schema_migrations WHERE version = 4';
  assert.deepEqual(await execute(ofRc4, oldestUser), [{ compatible_from: 1 }]);
  assert.deepEqual(await execute(ofRc3, oldestUser), [{ compatible_from: 4 }]);
  assert.equal((await migrate(ofRc4, 'down')).current, 1);
  await assert.rejects(migrate(ofRc3, 'down'), { code: 'migration_failed', message: /restore a backup/ });
});

test("a restore waits for a table's lock, whatever the database's own timeout", NEEDS_SERVER, async (t) => {
  const url = await postgres.createDatabase();
  const backup = await backUp(url);
  const holder = new Client({ connectionString: url });
  await holder.connect();
  t.after(() => holder.end());
  await holder.query(`${ROWS} ALTER DATABASE ${holder.database} SET lock_timeout = 1`);
  await holder.query('BEGIN; LOCK zkraft.trees IN ACCESS SHARE MODE');
  const release = async (): Promise<void> => {
    await eventually(async () => assert.equal((await holder.query(`SELECT FROM ${waitersFor('trees')}`)).rowCount, 1));
    await holder.query('COMMIT');
  };
  const [{ migratedVersion }] = await Promise.all([restore(backup, url), release()]);
  assert.deepEqual([await idsOf(url), migratedVersion], [[], undefined]);
});

test('a restore whose migration fails says that the data was restored', NEEDS_SERVER, async () => {
  const [old, url] = [await rc3(), await empty()];
  await execute(old, 'CREATE VIEW zkraft.report AS TABLE tree_versions');
  const message = /was restored, but not migrated.*admin migrate up/;
  await assert.rejects(restore(await backUp(old), url), { code: 'migration_failed', message });
  assert.deepEqual(await idsOf(url), await idsOf(old));
});

test("a restore changes nothing if another schema's view depends on a table", NEEDS_SERVER, async () => {
  const url = await postgres.createDatabase();
  const backup = await backUp(url);
  await execute(url, `${ROWS} CREATE VIEW public.report AS SELECT id FROM zkraft.trees`);
  const before = await pgDump(url);
  await assert.rejects(restore(backup, url), { code: 'restore_failed', message: /view (public\.)?report depends/ });
  assert.equal(await pgDump(url), before);
});

const unreleased = {
  "rc.3's number and another checksum": () => rc3(`${RC3_SQL}SELECT 1;`),
  "rc.4's number and another checksum": async () => {
    const url = await rc4();
    await execute(url, "UPDATE schema_migrations SET checksum = repeat('0', 64)");
    return url;
  },
  'its tables in the schema public': async () => {
    const url = await empty();
    await execute(url, `SET search_path = public; ${RC3_SQL}`);
    return url;
  },
};
for (const [kind, create] of Object.entries(unreleased)) {
  test(`a database with ${kind} is refused as unreleased, and is not changed`, NEEDS_SERVER, async () => {
    const url = await create();
    const before = await pgDump(url);
    for (const open of [
      () => migrate(url, 'status'),
      () => migrate(url, 'up'),
      () => migrate(url, 'down', { to: 0 }),
      () => openTestStore({ connectionString: url }),
      () => openTestStore({ connectionString: url, startsWithoutDatabase: true, createsSchema: true }),
      async () => restore(await backUp(await rc4()), url),
    ]) {
      await assert.rejects(
        open,
        { code: 'schema_outdated', message: /unreleased build.*Nothing was changed/ },
        `${open}`,
      );
    }
    assert.equal(await pgDump(url), before);
  });
}

for (const [kind, change, message] of [
  ['an unreleased build', "UPDATE schema_migrations SET checksum = repeat('0', 64)", /unreleased build/],
  ['a later release', "INSERT INTO schema_migrations VALUES (999, '0999_x', repeat('0', 64), now(), 999)", /too new/],
] as const) {
  test(`the backup of ${kind} is refused before anything is written`, NEEDS_SERVER, async () => {
    const source = await postgres.createDatabase();
    const from = await backUp(source);
    await execute(source, change);
    await pgDump(source, '--format=custom', '--schema=zkraft', `--file=${join(from, 'database.dump')}`);
    const files = [await syncAndDigest(from, 'database.dump')];
    writeFileSync(join(from, 'manifest.json'), encodeManifest({ ...(await readManifest(from)), files }));
    for (const url of [await empty(), await rc4()]) {
      const before = await pgDump(url);
      await assert.rejects(restore(from, url), { code: 'backup_invalid', message });
      assert.equal(await pgDump(url), before);
    }
  });
}
