/** The driver and the programs of a backup accept the same servers. Both connect to a real PostgreSQL with TLS. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { chmodSync, chownSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { promisify } from 'node:util';
import { findPgTool, libpqEnvironment } from '../../src/backup/pg-tools.ts';
import { chooseAccount, spawnIdentity } from '../../src/dev/postgres/account.ts';
import { describePostgresBinaries } from '../../src/dev/postgres/binaries.ts';
import { sql, withConnection } from '../../src/store/index.ts';
import { createTestCa, type Pair, type TestCa, WITHOUT_OPENSSL } from '../support/certificates.ts';
import { freePort } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { execute, NEEDS_SERVER } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const run = promisify(execFile);
const HAS_TLS = sql<{ ssl: boolean }>`SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()`;
/** An address that zkraft does not take for loopback, but that leads to this machine. No certificate names it. */
const REMOTE = '0.0.0.0';
/** Each role is named after its method of authentication. */
const HBA = `local all all trust
  hostssl all cert all cert
  ${['trust', 'password', 'md5', 'scram-sha-256'].map((method) => `host all ${method} all ${method}`).join('\n')}`;

describe('TLS for PostgreSQL', { skip: NEEDS_SERVER.skip || WITHOUT_OPENSSL }, () => {
  const dir = temporaryDirectory('tls');
  let ca: TestCa;
  let other: TestCa;
  let client: Pair;
  let port: number;
  let server: TestProcess;
  let psql: string;
  const socketUrl = (): string => `postgresql://postgres@/postgres?host=${encodeURIComponent(dir)}&port=${port}`;

  before(async () => {
    ca = createTestCa(dir, 'ca');
    other = createTestCa(dir, 'other');
    const { cert, key } = ca.issue('db');
    writeFileSync(join(dir, 'hba'), HBA);
    const account = chooseAccount(undefined);
    for (const name of ['.', ...readdirSync(dir)]) chownSync(join(dir, name), account.uid, account.gid);
    client = ca.issue('cert');
    for (const file of [key, client.key]) chmodSync(file, 0o600);
    const bin = (await describePostgresBinaries())?.source ?? assert.fail('PostgreSQL is not installed');
    const options = { cwd: dir, ...spawnIdentity(account) };
    await run(join(bin, 'initdb'), ['-D', 'data', '-U', 'postgres', '-E', 'UTF8', '--locale=C', '--no-sync'], options);
    writeFileSync(join(dir, 'data/postgresql.auto.conf'), 'ssl = on\n');
    port = await freePort();
    const settings = { hba_file: join(dir, 'hba'), ssl_cert_file: cert, ssl_key_file: key, ssl_ca_file: ca.cert };
    const flags = Object.entries(settings).map(([name, value]) => `--${name}=${value}`);
    const args = ['-D', 'data', '-F', '-h', '127.0.0.1', '-p', String(port), '-k', dir, ...flags];
    server = new TestProcess('postgres', args, { command: join(bin, 'postgres'), ...options });
    const isReady = (): boolean => server.stderr.includes('ready to accept connections');
    await until(() => isReady() || server.hasExited);
    assert.ok(isReady(), server.stderr);
    await execute(
      socketUrl(),
      `CREATE ROLE trust LOGIN; CREATE ROLE cert LOGIN;
       CREATE ROLE "scram-sha-256" LOGIN PASSWORD 'secret'; CREATE ROLE password LOGIN PASSWORD 'secret';
       SET password_encryption = md5; CREATE ROLE md5 LOGIN PASSWORD 'secret'`,
    );
    psql = (await findPgTool('psql', { majorMin: 15, because: 'it must verify an IP address' })).path;
  });

  after(async () => {
    server?.signal('SIGQUIT');
    await server?.closed;
  });

  /** Asserts whether both clients use TLS or, for a pattern, that both refuse the server, and zkraft with that error. */
  async function check(
    host: string,
    query: string,
    expected: boolean | RegExp,
    { role = 'scram-sha-256', env = {} } = {},
  ) {
    const options = { connectionString: `postgresql://${role}:secret@${host}:${port}/postgres?${query}` };
    const saved = process.env;
    process.env = { ...saved, ...env };
    const driver = withConnection(options, 'testing', async (query) => (await query(HAS_TLS))[0]?.ssl);
    const variables = libpqEnvironment(options, { host, port }, process.env);
    process.env = saved;
    const tool = () =>
      run(psql, ['-XwAtc', 'SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()'], { env: variables });
    const label = `${role} ${host} ${query}`;
    if (typeof expected === 'boolean') {
      assert.equal(await driver, expected, label);
      assert.equal((await tool()).stdout, expected ? 't\n' : 'f\n', label);
    } else {
      await assert.rejects(driver, { code: 'database_unavailable', message: expected }, label);
      await assert.rejects(tool(), { code: 2 }, label);
    }
  }

  test('without sslmode, the server is verified beyond loopback, and an explicit mode keeps its meaning', async () => {
    const untrusted = /could not be verified.*sslrootcert=FILE.*sslmode=disable/;
    await check('127.0.0.1', '', false);
    await check('127.0.0.1', `sslrootcert=${ca.cert}`, true);
    await check(REMOTE, '', untrusted);
    await check(REMOTE, `sslrootcert=${ca.cert}`, untrusted);
    await check(REMOTE, `sslmode=verify-ca&sslrootcert=${ca.cert}`, true);
    await check(REMOTE, 'sslmode=require', true);
    await check(REMOTE, `sslmode=require&sslrootcert=${other.cert}`, untrusted);
    await check(REMOTE, 'sslmode=disable', false);
    await check(REMOTE, `sslmode=require&sslcert=${client.cert}&sslkey=${client.key}`, true, { role: 'cert' });
  });

  test("sslrootcert=system trusts the system's CAs and those of Node.js, and no others", async () => {
    await check('localhost', 'sslrootcert=system', /could not be verified/);
    await check('localhost', 'sslrootcert=system', true, { env: { SSL_CERT_FILE: ca.cert } });
    await check('localhost', 'sslmode=verify-full&sslrootcert=system', true, { env: { NODE_EXTRA_CA_CERTS: ca.cert } });
  });

  test("libpq's variables have the same effect on both clients", async () => {
    await check('localhost', 'sslmode=verify-full', true, { env: { PGSSLROOTCERT: ca.cert } });
    await check('localhost', '', false, {
      env: { PGSSLROOTCERT: 'system', PGSERVICE: 'absent', PGHOSTADDR: 'invalid' },
    });
    await check(REMOTE, '', false, { env: { PGSSLMODE: 'disable' } });
    await check(REMOTE, '', /could not be verified/, { env: { PGSSLMODE: 'prefer' } });
    await check(REMOTE, 'sslmode=require', /channel binding/, { role: 'md5', env: { PGCHANNELBINDING: 'require' } });
  });

  test('channel_binding=require logs in only with bound SCRAM, and sends no password otherwise', async () => {
    const query = 'sslmode=require&channel_binding=require';
    await check(REMOTE, query, true);
    await check(REMOTE, 'sslmode=disable&channel_binding=require', /channel binding/);
    // The server logs each wrong password that it receives.
    await execute(socketUrl(), "ALTER ROLE password PASSWORD 'other'");
    for (const role of ['trust', 'password', 'md5']) await check(REMOTE, query, /channel binding/, { role });
    await check(REMOTE, 'sslmode=require', /authentication failed/, { role: 'password' });
    await execute(socketUrl(), 'DO $$ BEGIN RAISE LOG $m$end of the attempts$m$; END $$');
    await until(() => server.stderr.includes('end of the attempts'));
    assert.equal(server.stderr.match(/password authentication failed/g)?.length, 2);
  });

  test('a server without TLS is refused with the step that permits it, and each host of a list has its own mode', async () => {
    await execute(socketUrl(), 'ALTER SYSTEM SET ssl = off');
    server.signal('SIGHUP');
    await until(async () => (await execute(socketUrl(), 'SHOW ssl'))[0]?.ssl === 'off');
    await check(REMOTE, '', /does not support TLS.*add sslmode=disable/);
    const settings = { host: REMOTE, port, user: 'trust', database: 'postgres' };
    const hostOf = (options: object) => withConnection(options, 'testing', async (_, { host }) => host);
    await assert.rejects(hostOf(settings), /set database\.ssl_mode to disable/);
    assert.equal(await hostOf({ ...settings, sslMode: 'disable' }), REMOTE);
    const connectionString = `postgresql://trust@/postgres?host=${REMOTE},127.0.0.1&port=${port}`;
    assert.equal(await hostOf({ connectionString }), '127.0.0.1');
  });
});
