import assert from 'node:assert/strict';
import { appendFileSync, cpSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Client } from 'pg';
import { sha256Hex } from '../../src/common/index.ts';
import { pruneHistory } from '../../src/store/admin/prune.ts';
import { advisoryLockKey } from '../../src/store/advisory-locks.ts';
import { migrate, newApiKey, withConnection } from '../../src/store/index.ts';
import { sql } from '../../src/store/sql.ts';
import { until } from '../support/polling.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { completed, sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, openTestStore } from './support.ts';

const SQL = fileURLToPath(new URL('../../src/store/migrations/sql/', import.meta.url));

/** Names of this build's migrations, in order. */
const NAMES = readdirSync(SQL)
  .filter((file) => file.endsWith('.up.sql'))
  .map((file) => file.replace('.up.sql', ''))
  .sort();
const LATEST = Number.parseInt(NAMES.at(-1) as string, 10);
/** Returns the four-digit file name prefix for the migration whose version is the latest version plus `after`. */
const number = (after: number): string => String(LATEST + after).padStart(4, '0');

describe('migrations', () => {
  let postgres: TestPostgres;
  let scratch: string;

  before(async () => {
    postgres = await startTestPostgres();
    scratch = temporaryDirectory('test-sql');
  });
  after(async () => {
    await postgres?.stop();
  });

  const empty = () => postgres.createDatabase({ migrated: false });
  const copyOfFiles = (name: string): string => {
    const dir = join(scratch, name);
    cpSync(SQL, dir, { recursive: true });
    return dir;
  };
  /** Copies this build's migrations and appends one more. */
  const withExtraMigration = (name: string): string => {
    const dir = copyOfFiles(name);
    for (const direction of ['up', 'down']) writeFileSync(join(dir, `${number(1)}_more.${direction}.sql`), 'SELECT 1;');
    return dir;
  };
  /** Returns the columns, constraints, indexes, triggers and functions of a database as text. */
  const describeSchema = async (url: string): Promise<string> => {
    const query = `
      SELECT 'column ' || table_name || '.' || column_name || ' ' || data_type AS line FROM information_schema.columns
        WHERE table_schema = 'zkraft'
      UNION ALL SELECT 'constraint ' || conname || ' ' || pg_get_constraintdef(oid) FROM pg_constraint
        WHERE connamespace = to_regnamespace('zkraft')
      UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'zkraft'
      UNION ALL SELECT 'trigger ' || tgname FROM pg_trigger WHERE NOT tgisinternal
      UNION ALL SELECT 'function ' || proname FROM pg_proc WHERE pronamespace = to_regnamespace('zkraft')
      ORDER BY line`;
    return (await execute(url, query)).map((row) => row.line).join('\n');
  };

  test('migrating up, fully down and up again produces the same schema', async () => {
    const url = await empty();
    const first = await migrate(url, 'up');
    assert.equal(first.current, first.latest);
    assert.ok(first.migrations.every(({ appliedAt }) => appliedAt instanceof Date));
    const created = await describeSchema(url);
    const down = await migrate(url, 'down', { to: 0 });
    assert.equal(down.current, 0);
    const left = await describeSchema(url);
    assert.doesNotMatch(left, /tasks|blobs|circuits|cluster|function|trigger/);
    await migrate(url, 'up');
    assert.equal(await describeSchema(url), created);
  });

  test("another application's tables of the same names, and the role's own search path, do not matter", async () => {
    const url = await empty();
    await execute(
      url,
      `CREATE TABLE schema_migrations (version bigint, dirty boolean); INSERT INTO schema_migrations VALUES (1, false);
       CREATE TABLE owners (name text); ALTER DATABASE ${new Client(url).database} SET search_path = public`,
    );
    assert.equal((await migrate(url, 'status')).current, 0);
    await migrate(url, 'up');
    await (await openTestStore({ connectionString: url })).close();
    await migrate(url, 'down', { to: 0 });
    assert.deepEqual(await execute(url, 'TABLE schema_migrations'), [{ version: '1', dirty: false }]);
    assert.deepEqual(await execute(url, 'TABLE owners'), []);
  });

  test('a role that may not create the schema is told the statement that lets it migrate', async () => {
    const url = await empty();
    const role = `Guest of ${new Client(url).database}`;
    await execute(url, `CREATE ROLE "${role}" LOGIN`);
    const guest = url.replace('//zkraft@', `//${encodeURIComponent(role)}@`);
    const followRemedy = async (): Promise<unknown> =>
      execute(
        url,
        await migrate(guest, 'up').then(
          () => assert.fail(),
          (error) => error.message.split('run: ')[1],
        ),
      );
    await followRemedy();
    await execute(url, 'ALTER SCHEMA zkraft OWNER TO zkraft');
    await followRemedy();
    assert.equal((await migrate(guest, 'up')).current, LATEST);
  });

  test('reverting the first migration requires an explicit target version of 0', async () => {
    const url = await empty();
    await migrate(url, 'up', { to: 1 });
    await assert.rejects(migrate(url, 'down'), { code: 'usage', field: 'to', message: /--to 0/ });
    assert.equal((await migrate(url, 'status')).current, 1);
    assert.equal((await migrate(url, 'down', { to: 0 })).current, 0);
  });

  test('"migrate down" reverts one migration by default, and both "up" and "down" stop at a given target version', async () => {
    const url = await empty();
    const dir = withExtraMigration('steps');
    const { latest } = await migrate(url, 'up', { dir });
    assert.equal((await migrate(url, 'down', { dir })).current, latest - 1);
    assert.equal((await migrate(url, 'up', { dir })).current, latest);
    assert.equal((await migrate(url, 'down', { dir, to: 0 })).current, 0);
    assert.equal((await migrate(url, 'up', { dir, to: 1 })).current, 1);
    assert.equal((await migrate(url, 'up', { dir, to: 1 })).current, 1);
    for (const to of [-1, latest + 1])
      await assert.rejects(migrate(url, 'down', { dir, to }), { code: 'invalid_request', field: 'to' });
  });

  test('"migrate status" lists all migrations as pending on an empty database and does not modify it', async () => {
    const url = await empty();
    const status = await migrate(url, 'status');
    assert.equal(status.current, 0);
    assert.ok(status.migrations.every(({ appliedAt }) => appliedAt === undefined));
    assert.equal(NAMES[0], '0001_initial_schema');
    assert.deepEqual(
      status.migrations.map(({ name }) => name),
      NAMES,
    );
    assert.equal(await describeSchema(url), '');
  });

  test('ten concurrent migration runs all reach the latest version', async () => {
    const url = await empty();
    const results = await Promise.all(Array.from({ length: 10 }, () => migrate(url, 'up')));
    assert.ok(results.every(({ current, latest }) => current === latest));
  });

  test('"migrate up" and "migrate down" fail if more than the comments of an applied migration have been edited', async () => {
    const url = await empty();
    const dir = copyOfFiles('changed');
    await migrate(url, 'up', { dir });
    const file = join(dir, `${NAMES[1]}.up.sql`);
    appendFileSync(file, '-- later\n');
    await migrate(url, 'up', { dir });
    appendFileSync(file, 'SELECT 1;\n');
    await assert.rejects(migrate(url, 'up', { dir }), {
      code: 'migration_failed',
      message: new RegExp(`different ${NAMES[1]}`),
    });
    await assert.rejects(migrate(url, 'down', { dir }), { code: 'migration_failed' });
  });

  test('a failed migration is rolled back, and earlier migrations stay applied', async () => {
    const url = await empty();
    const dir = copyOfFiles('failing');
    writeFileSync(join(dir, `${number(1)}_broken.up.sql`), 'CREATE TABLE half (x int); SELECT 1 / 0;');
    writeFileSync(join(dir, `${number(1)}_broken.down.sql`), 'DROP TABLE half;');
    await assert.rejects(migrate(url, 'up', { dir }), { code: 'migration_failed', message: /_broken\.up\.sql/ });
    assert.equal((await migrate(url, 'status', { dir })).current, LATEST);
    assert.doesNotMatch(await describeSchema(url), /half/);
  });

  test('migrate fails if the migration numbers have a gap or a migration has no .down.sql file', async () => {
    const url = await empty();
    const gap = copyOfFiles('gap');
    writeFileSync(join(gap, `${number(2)}_late.up.sql`), 'SELECT 1;');
    writeFileSync(join(gap, `${number(2)}_late.down.sql`), 'SELECT 1;');
    await assert.rejects(migrate(url, 'up', { dir: gap }), { code: 'migration_failed', message: /_late/ });
    const oneWay = copyOfFiles('one-way');
    rmSync(join(oneWay, '0001_initial_schema.down.sql'));
    await assert.rejects(migrate(url, 'up', { dir: oneWay }), {
      code: 'migration_failed',
      message: /0001_initial_schema\.down/,
    });
  });

  test('an upgrade erases the inputs that disabled triggers have left behind', async () => {
    const url = await postgres.createDatabase();
    const store = await openTestStore({ connectionString: url });
    const ids: string[] = [];
    for (const name of ['done', 'failed', 'deleted', 'pending'])
      ids.push((await store.tasks.insert(sampleTask(name))).task.id);
    const claim = await store.scheduling.claimCluster('11111111-1111-4111-8111-111111111111');
    const [done, failed, deleted, pending] = ids as [string, string, string, string];
    await execute(url, 'ALTER TABLE tasks DISABLE TRIGGER tasks_end_inputs');
    await store.scheduling.project(claim, 0, 1, [completed(done, 1)]).finally(() => store.close());
    await migrate(url, 'down', { to: 8 });
    await execute(
      url,
      `SET session_replication_role = replica; DELETE FROM tasks WHERE id = '${deleted}';
       UPDATE tasks SET status = 'failed', error_code = 'internal', completed_at = now() WHERE id = '${failed}'`,
    );
    await migrate(url, 'up');
    const kept =
      'SELECT task_id, ended_at IS NOT NULL AS expires FROM task_inputs WHERE ciphertext IS NOT NULL ORDER BY 2';
    assert.deepEqual(await execute(url, kept), [
      { task_id: pending, expires: false },
      { task_id: failed, expires: true },
    ]);
  });

  test('a service that starts while another creates the schema waits for it', async () => {
    const url = await empty();
    await migrate(url, 'up', { to: 4 });
    const waiting = `SELECT FROM pg_locks WHERE locktype = 'advisory' AND NOT granted
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`;
    const started = await withConnection({ connectionString: url }, 'testing', async (run) => {
      await run(sql`SELECT pg_advisory_lock(${advisoryLockKey('migration')})`);
      const migrating = migrate(url, 'up');
      await until(async () => (await execute(url, waiting)).length === 1);
      const opening = openTestStore({ connectionString: url, createsSchema: true });
      await Promise.race([opening, until(async () => (await execute(url, waiting)).length === 2)]);
      return [opening, migrating] as const;
    });
    const [store] = await Promise.all(started);
    await store.close();
  });

  test('services that start together create the schema, and the first key is stored once', async () => {
    const [url, { key, hash }] = [await empty(), newApiKey()];
    const options = { connectionString: url, createsSchema: true };
    const stores = await Promise.all(Array.from({ length: 6 }, () => openTestStore(options)));
    await Promise.all(stores.map((store) => store.keys.createFirst(sha256Hex(key))));
    const { name, scopes } = (await stores[0]?.keys.findLive(hash)) ?? {};
    await Promise.all(stores.map((store) => store.close()));
    assert.deepEqual([name, scopes], ['operator', ['admin', 'access']]);
    assert.deepEqual(await execute(url, 'SELECT action FROM audit'), [{ action: 'key.create' }]);
  });

  test('a revoked first key stays revoked after the history has been pruned [mutant:first-key-pruned]', async () => {
    const [url, { key, hash }] = [await empty(), newApiKey()];
    const options = { connectionString: url, createsSchema: true };
    const first = await openTestStore(options);
    await first.keys.createFirst(sha256Hex(key));
    await first.keys.create({ name: 'acme', ...newApiKey(), scopes: ['read'] }, { actor: 'test', requestId: 'test' });
    await first.close();
    await execute(url, `UPDATE api_keys SET revoked_at = now() - interval '10 years'`);
    await withConnection({ connectionString: url }, 'testing', (run) => pruneHistory(run, 0));
    const second = await openTestStore(options);
    await second.keys.createFirst(sha256Hex(key));
    const [live, kept] = [await second.keys.findLive(hash), await second.keys.list(undefined, 10)];
    await second.close();
    assert.deepEqual([live, kept.map(({ name }) => name)], [undefined, ['operator', 'acme']]);
  });

  test('a running service does not create the schema again in a database that has been emptied [mutant:emptied-database-migrated]', async () => {
    const url = await empty();
    const store = await openTestStore({ connectionString: url, createsSchema: true });
    await migrate(url, 'down', { to: 0 });
    await execute(
      url,
      'SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()',
    );
    await eventually(() => assert.rejects(store.ping(), { code: 'schema_outdated' })).finally(() => store.close());
    assert.equal((await migrate(url, 'status')).current, 0);
  });

  test('openStore rejects a schema that is too old or too new for this build', async () => {
    const url = await empty();
    await assert.rejects(openTestStore({ connectionString: url }), { code: 'schema_outdated', message: /migrate up/ });
    await migrate(url, 'up', { to: 0 });
    await assert.rejects(openTestStore({ connectionString: url }), { code: 'schema_outdated', message: /migrate up/ });
    const dir = withExtraMigration('newer');
    await migrate(url, 'up', { dir });
    await assert.rejects(openTestStore({ connectionString: url }), { code: 'schema_outdated', message: /too new/ });
    await assert.rejects(migrate(url, 'up'), { code: 'migration_failed', message: /_more/ });
  });

  test('the store opens a newer schema that declares itself compatible with this build, but this build cannot revert the newer migration', async () => {
    const url = await empty();
    const dir = copyOfFiles('compatible');
    const add = (after: number, from: number): void => {
      writeFileSync(join(dir, `${number(after)}_more.up.sql`), `-- compatible from: ${from}\nSELECT 1;`);
      writeFileSync(join(dir, `${number(after)}_more.down.sql`), 'SELECT 1;');
    };
    add(1, LATEST + 2);
    await assert.rejects(migrate(url, 'up', { dir }), { code: 'migration_failed', message: /compatible from/ });
    add(1, LATEST);
    await migrate(url, 'up', { dir });
    const store = await openTestStore({ connectionString: url });
    await store.ping();
    await store.close();
    assert.equal((await migrate(url, 'up')).current, LATEST + 1);
    await assert.rejects(migrate(url, 'down'), { code: 'migration_failed', message: /_more/ });
    // This migration requires a build that is one schema version ahead.
    add(2, LATEST + 1);
    await migrate(url, 'up', { dir });
    await assert.rejects(openTestStore({ connectionString: url }), { code: 'schema_outdated', message: /too new/ });
    await assert.rejects(migrate(url, 'up'), { code: 'migration_failed' });
  });

  test('queries on the tasks table still complete while a migration waits for a lock that a backup holds', async () => {
    const url = await empty();
    await migrate(url, 'up');
    const [backup, user] = [new Client({ connectionString: url }), new Client({ connectionString: url })];
    await Promise.all([backup.connect(), user.connect()]);
    await backup.query('BEGIN; SELECT FROM schema_migrations; SELECT FROM tasks LIMIT 1');
    await migrate(url, 'up');
    const dir = copyOfFiles('waiting');
    writeFileSync(join(dir, `${number(1)}_column.up.sql`), 'ALTER TABLE tasks ADD COLUMN more text;');
    writeFileSync(join(dir, `${number(1)}_column.down.sql`), 'ALTER TABLE tasks DROP COLUMN more;');
    const migrating = migrate(url, 'up', { dir });
    const waitingLocks = `SELECT FROM pg_locks WHERE NOT granted AND relation = 'tasks'::regclass
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`;
    await eventually(async () => assert.equal((await user.query(waitingLocks)).rowCount, 1));
    // This query queues behind the migration, which is waiting for the backup's lock. The query therefore returns only
    // if the migration withdraws its lock request.
    await user.query('SELECT FROM tasks LIMIT 1');
    await backup.query('COMMIT');
    assert.equal((await migrating).current, LATEST + 1);
    await Promise.all([backup.end(), user.end()]);
  });
});
