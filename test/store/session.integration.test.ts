/** The store on servers, databases and roles whose default settings are unusual. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { Client } from 'pg';
import { dumpDatabase, restoreDatabase } from '../../src/backup/database.ts';
import type { ZkraftError } from '../../src/common/index.ts';
import { migrate, withConnection } from '../../src/store/index.ts';
import { PROJECTION_CONNECTION } from '../../src/store/tasks/scheduling.ts';
import { HOSTILE_SETTINGS, hostileDatabase } from '../support/hostile-settings.ts';
import { WITHOUT_PGBOUNCER } from '../support/pgbouncer.ts';
import { until } from '../support/polling.ts';
import { type DedicatedPostgres, execute, NEEDS_SERVER, startDedicatedPostgres } from '../support/postgres.ts';
import { assigned, completed, sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, openTestStore } from './support.ts';

const CLUSTER_ID = '11111111-1111-4111-8111-111111111111';
const METADATA = { note: "证明 \\ ' é" };

/** Opens the store as a service does, and stores and completes one task. */
async function completeTask(connectionString: string): Promise<void> {
  const store = await openTestStore({
    connectionString,
    createsSchema: true,
    startsWithoutDatabase: true,
  });
  try {
    const { task } = await store.tasks.insert(sampleTask('hostile', { metadata: METADATA }));
    const claim = await store.scheduling.claimCluster(CLUSTER_ID);
    assert.ok(await store.scheduling.project(claim, 0, 1, [completed(task.id, 1)]));
    const stored = await store.tasks.find('alice', task.id);
    assert.equal(stored?.status, 'completed');
    assert.deepEqual(stored.metadata, METADATA);
    assert.ok(stored.created_at instanceof Date);
  } finally {
    await store.close();
  }
}

describe('default settings', NEEDS_SERVER, () => {
  let postgres: DedicatedPostgres;
  before(async () => {
    postgres = await startDedicatedPostgres();
  });
  after(() => postgres?.stop());

  // The release tier has every combination.
  for (const [level, isPooled] of [
    ['server', false],
    ['database', false],
    ['role', true],
  ] as const) {
    const title = `hostile defaults of the ${level} are overridden${isPooled ? ' behind PgBouncer' : ''}`;
    test(title, { skip: isPooled && WITHOUT_PGBOUNCER }, async (t) => {
      const connectionString = await hostileDatabase(t, postgres, level, { isPooled });
      const { migrations } = await migrate(connectionString, 'up');
      assert.ok(migrations[0]?.appliedAt instanceof Date);
      await completeTask(connectionString);
      const { rows: remaining } = await withConnection({ connectionString }, 'testing', (_, client) =>
        client.query('SELECT key FROM json_each_text($1) WHERE current_setting(key, true) = value', [HOSTILE_SETTINGS]),
      );
      assert.deepEqual(remaining, []);
    });
  }

  test('a dump and a restore keep the data under hostile defaults', async (t) => {
    const connectionString = await hostileDatabase(t, postgres, 'database', { isPooled: !WITHOUT_PGBOUNCER });
    const database = { connectionString };
    const readTasks = () =>
      withConnection(database, 'testing', async (_, client) => (await client.query('TABLE tasks')).rows);
    await completeTask(connectionString);
    const tasks = await readTasks();
    const options = { database, file: join(temporaryDirectory('dump'), 'dump'), env: process.env };
    const { pgDumpVersion } = await dumpDatabase(options);
    await migrate(database, 'down', { to: 0 });
    await restoreDatabase({ ...options, pgDumpMajor: Number.parseInt(pgDumpVersion, 10), replace: true });
    assert.deepEqual(await readTasks(), tasks);
    const unguarded = `SELECT relname FROM pg_class WHERE relnamespace = 'zkraft'::regnamespace AND relkind = 'r'
      AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = pg_class.oid AND tgname = relname || '_check_role' AND tgenabled = 'R')`;
    const { rows } = await withConnection(database, 'testing', (_, client) => client.query(unguarded));
    assert.deepEqual(rows, [{ relname: 'schema_migrations' }], 'each table needs its trigger against the replica role');
  });

  /** Checks that a service and a migration are refused with the setting's name, and runs the remedy's SQL. */
  async function followRemedy(url: string, setting: string): Promise<void> {
    const code = setting === 'default_transaction_read_only' ? 'database_unavailable' : 'config_invalid';
    const refusal = { code, message: new RegExp(`setting ${setting} is`) };
    await assert.rejects(completeTask(url), refusal);
    const migration = migrate(url, 'up');
    await assert.rejects(migration, refusal);
    await migration.catch(({ remedy }: ZkraftError) => execute(url, remedy?.split(': ')[1] ?? ''));
  }

  for (const [name, value] of Object.entries({
    session_replication_role: 'replica',
    default_transaction_read_only: 'on',
  })) {
    test(`${name} = ${value} is refused, with a remedy that works`, async () => {
      const url = await postgres.createDatabase();
      await execute(url, `ALTER DATABASE ${new Client(url).database} SET ${name} = ${value}`);
      await followRemedy(url, name);
      await completeTask(url);
    });
  }

  test('open connections cannot write while a reload has set the replica role, so no input is left behind', async (t) => {
    const url = await postgres.createDatabase();
    const store = await openTestStore({ connectionString: url });
    const observer = new Client(url);
    await observer.connect();
    const setRole = async (role: string): Promise<void> => {
      await observer.query(`ALTER SYSTEM SET session_replication_role = ${role}`);
      await observer.query('SELECT pg_reload_conf()');
      await until(
        async () => (await observer.query('SHOW session_replication_role')).rows[0]?.session_replication_role === role,
      );
    };
    t.after(async () => {
      await setRole('origin');
      await Promise.all([observer.end(), store.close()]);
    });
    const { task } = await store.tasks.insert(sampleTask('replica'));
    const claim = await store.scheduling.claimCluster(CLUSTER_ID);
    assert.ok(await store.scheduling.project(claim, 0, 1, [assigned(task.id, 1)]));
    const complete = () => store.scheduling.project(claim, 1, 2, [completed(task.id, 2)]);

    await setRole('replica');
    // A manual repair chooses the role for its own session. The server accepts this connection only after it has told all
    // others to reload.
    await execute(url, 'SET session_replication_role = replica; UPDATE tasks SET priority = priority');
    await assert.rejects(complete(), { message: /session_replication_role is replica/ });

    await setRole('origin');
    await eventually(async () => assert.ok(await complete()));
    assert.equal((await observer.query('SELECT FROM zkraft.task_inputs WHERE ciphertext IS NOT NULL')).rowCount, 0);
  });

  test('an encoding other than UTF8 is refused, with a remedy that works', async () => {
    const urlOf = (name: string) => postgres.connectionString().replace('@/zkraft?', `@/${name}?`);
    await execute(urlOf('zkraft'), "CREATE DATABASE latin ENCODING 'LATIN1' TEMPLATE template0");
    await followRemedy(urlOf('latin'), 'server_encoding');
    await completeTask(urlOf('zkraft_utf8'));
  });

  test("a leader ends its predecessor's connection, whatever role and application_name are", async () => {
    const url = await postgres.createDatabase({ migrated: false });
    await execute(
      url,
      `CREATE ROLE keeper; CREATE ROLE visitor LOGIN IN ROLE keeper; ALTER ROLE visitor SET role = keeper;
       ALTER DATABASE ${new Client(url).database} OWNER TO keeper`,
    );
    const connectionString = `${url.replace('//zkraft@', '//visitor@')}&application_name=other`;
    const predecessor = async (_: unknown, client: Client): Promise<void> => {
      await completeTask(connectionString);
      await assert.rejects(client.query('SELECT pg_sleep(5)'));
    };
    await withConnection({ connectionString }, 'testing', predecessor, PROJECTION_CONNECTION);
  });
});
