/** Tests the embedded database through `pg`. databases.release.test.ts runs `zkraft dev` on it. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readdirSync, rmSync, statSync } from 'node:fs';
import { connect as connectSocket } from 'node:net';
import { join } from 'node:path';
import { after, afterEach, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Client } from 'pg';
import { type EmbeddedPostgres, startEmbeddedPostgres } from '../../src/dev/postgres/embedded.ts';
import { LOCK_FILE } from '../../src/dev/postgres/layout.ts';
import { socketFile } from '../../src/dev/postgres/server-process.ts';
import { Connector } from '../../src/store/connection.ts';
import { openStore } from '../../src/store/index.ts';
import { until } from '../support/polling.ts';
import { putEmbeddedDatabase } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** Time in which a statement that is wrongly allowed to run would usually finish. */
const PAUSE_MS = 200;

describe('the embedded database', () => {
  const dir = temporaryDirectory('embedded');
  let database: EmbeddedPostgres;
  const clients: Client[] = [];

  async function connect(client = new Client(database.connectionString)): Promise<Client> {
    clients.push(client.on('error', () => {}));
    await client.connect();
    return client;
  }
  const two = () => Promise.all([connect(), connect()]);
  const scalar = async (client: Client, text: string, ...values: unknown[]) =>
    (await client.query({ text, values, rowMode: 'array' })).rows[0]?.[0];

  before(async () => {
    await putEmbeddedDatabase(dir);
    database = await startEmbeddedPostgres({ dir });
    await (await connect()).query('CREATE TABLE numbers (n int PRIMARY KEY)');
  });
  afterEach(() => {
    for (const client of clients.splice(0)) client.connection.stream.destroy();
  });
  after(() => database?.stop());

  it("keeps a client's statement out of another client's transaction, which a disconnection rolls back", async () => {
    const [a, b] = await two();
    await a.query('BEGIN; INSERT INTO numbers VALUES (1)');
    const inserted = b.query('INSERT INTO numbers VALUES ($1)', [2]);
    await sleep(PAUSE_MS);
    a.connection.stream.destroy();
    await inserted;
    assert.deepEqual(await scalar(b, 'SELECT array_agg(n) FROM numbers'), [2]);
  });

  it('separates prepared statements of the same name, and frees those of a client that has left', async () => {
    const [a, b] = await two();
    for (const [client, n] of [
      [a, 1],
      [b, 2],
      [a, 1],
      [b, 2],
    ] as const) {
      assert.deepEqual((await client.query({ name: 'same', text: `SELECT ${n} AS n` })).rows, [{ n }]);
    }
    await a.end();
    await until(async () => (await scalar(b, 'SELECT count(*)::int FROM pg_prepared_statements')) === 1);
  });

  it('keeps the settings of each client', async () => {
    const [a, b] = await two();
    await a.query('SET enable_sort = off');
    await b.query('SELECT set_config($1, $2, false)', ['application_name', "it's b"]);
    await b.query('BEGIN; SET enable_sort = off; ROLLBACK');
    const read = "SELECT ARRAY[current_setting('enable_sort'), current_setting('application_name')]";
    assert.deepEqual(await scalar(a, read), ['off', '']);
    assert.deepEqual(await scalar(b, read), ['on', "it's b"]);
    assert.deepEqual(await scalar(await connect(), read), ['on', '']);
  });

  it('grants an advisory lock to one client at a time, and releases it when the client leaves', async () => {
    const [a, b] = await two();
    await a.query('SELECT pg_advisory_lock(7), pg_advisory_lock(8)');
    const locked = b.query('SELECT pg_advisory_lock(7)');
    assert.equal(await Promise.race([locked, sleep(PAUSE_MS, 'waiting')]), 'waiting');
    await a.end();
    await locked;
    assert.deepEqual(await scalar(b, "SELECT array_agg(objid::int) FROM pg_locks WHERE locktype = 'advisory'"), [7]);
  });

  it('delivers committed notifications to the clients that listen, and only to them', async () => {
    const [a, b] = await two();
    const received: string[] = [];
    a.on('notification', ({ payload }) => received.push(`a ${payload}`));
    b.on('notification', ({ payload }) => received.push(`b ${payload}`));
    await a.query('LISTEN news');
    await b.query('LISTEN news; UNLISTEN *');
    await b.query("BEGIN; NOTIFY news, 'undone'; ROLLBACK");
    await b.query("SELECT pg_notify('news', $1)", ['done']);
    await a.query('SELECT');
    assert.deepEqual(received, ['a done']);
  });

  it("survives a client's timeouts, and lets the store wait for longer than its own", async () => {
    const a = await connect();
    const b = await connect(new (new Connector(database).clientClass('test', {}, 10))());
    await a.query('SET idle_in_transaction_session_timeout = 10');
    await a.query('BEGIN');
    const [value] = await Promise.all([scalar(b, 'SELECT 1'), sleep(PAUSE_MS).then(() => a.query('COMMIT'))]);
    assert.equal(value, 1);
  });

  it('sends binary values to the store', async (t) => {
    const store = await openStore({ connectionString: database.connectionString, createsSchema: true });
    t.after(() => store.close());
    const { blobs } = store.artifacts;
    const content = randomBytes(2 ** 20 + 1);
    assert.ok(content.equals(await blobs.get(await blobs.put(content))));
  });

  it('serves others while a client does not read a large result', async () => {
    const [a, b] = await two();
    const bytes = randomBytes(2 ** 21);
    a.connection.stream.pause();
    const echoed = scalar(a, 'SELECT $1::bytea', bytes);
    await sleep(PAUSE_MS);
    assert.equal(await scalar(b, 'SELECT 1'), 1);
    a.connection.stream.resume();
    assert.ok(bytes.equals(await echoed));
  });

  it('listens in a private directory, and disconnects a client that speaks another protocol', async () => {
    const a = await connect();
    for (const path of [a.host, join(dir, 'embedded')]) assert.equal(statSync(path).mode & 0o777, 0o700);
    const stranger = connectSocket(socketFile(a.host)).resume();
    stranger.write('GET / HTTP/1.1\r\n\r\n');
    await once(stranger, 'close');
    assert.equal(await scalar(a, 'SELECT 1'), 1);
  });

  it("is not opened by a second process, even if the first has lost the directory's lock", async () => {
    await assert.rejects(startEmbeddedPostgres({ dir }), { code: 'already_running' });
    for (const name of readdirSync(dir)) if (name.startsWith(LOCK_FILE)) rmSync(join(dir, name));
    const module = new URL('../../src/dev/postgres/embedded.js', import.meta.url);
    const open = `import('${module}').then((m) => m.startEmbeddedPostgres({ dir: '${dir}' }))`;
    await assert.rejects(promisify(execFile)(process.execPath, ['-e', open]), /is in use by another process/);
  });

  it('reports the cause of a fatal error, and keeps the committed rows', async () => {
    const a = await connect();
    await a.query('SET exit_on_error = on');
    await assert.rejects(a.query('SELECT 1 / $1::int', [0]));
    await database.stop();
    assert.match((await database.exited).message, /has failed \(division by zero.*start zkraft dev again/);
    database = await startEmbeddedPostgres({ dir, idleMsMax: 100, maintenanceMs: 300 });
    assert.deepEqual(await scalar(await connect(), 'SELECT array_agg(n) FROM numbers'), [2]);
  });

  it('rolls back a transaction whose client stays silent', async () => {
    const [a, b] = await two();
    await a.query('BEGIN; DELETE FROM numbers');
    assert.deepEqual(await scalar(b, 'SELECT array_agg(n) FROM numbers'), [2]);
    await assert.rejects(a.query('COMMIT'));
  });

  it('vacuums tables and makes checkpoints by itself', async () => {
    const a = await connect();
    await a.query('INSERT INTO numbers SELECT generate_series(10, 1000); DELETE FROM numbers');
    const position = await scalar(a, 'SELECT pg_current_wal_lsn()');
    const isDone = "SELECT pg_relation_size('numbers') = 0 AND redo_lsn >= $1 FROM pg_control_checkpoint()";
    await until(() => sleep(100).then(() => scalar(a, isDone, position)));
  });

  it('stops instead of leaving a statement unanswered if the WebAssembly code traps', async () => {
    const a = await connect();
    await assert.rejects(a.query("SELECT repeat('[', 1000000)::jsonb"), /Connection terminated/);
    await database.stop();
    assert.match((await database.exited).message, /has failed \(Maximum call stack size/);
  });
});
