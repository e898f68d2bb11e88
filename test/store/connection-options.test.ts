/** Database URLs are read as libpq reads them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Client } from 'pg';
import { ZkraftError } from '../../src/common/index.ts';
import { loadConfig, resolveRootCert } from '../../src/config/index.ts';
import { databaseOptions, withDatabaseAddress } from '../../src/launch/database.ts';
import { type DatabaseOptions, parseDatabaseOptions } from '../../src/store/index.ts';

const parse = (connectionString: string) => parseDatabaseOptions({ connectionString });
const { port: DEFAULT } = new Client();

test('a URL lists hosts in its authority or in the parameters host and port', () => {
  for (const [url, expected] of [
    ['postgres://u:p@a:1/d', ['a 1']],
    ['postgres://u:p%2C,q@a:1,b,[::1]:3,[fe80::2]/d', ['a 1', `b ${DEFAULT}`, '::1 3', `fe80::2 ${DEFAULT}`]],
    ['postgresql://%2Frun%2Fa:1,%2Frun%2Fb:2/d', ['/run/a 1', '/run/b 2']],
    ['postgresql://u@/d?host=a,b&port=1,2', ['a 1', 'b 2']],
    ['postgresql://ignored:9/d?host=a,::1&port=7', ['a 7', '::1 7']],
    ['postgresql://a:1,b:2', ['a 1', 'b 2']],
  ] as const) {
    assert.deepEqual(
      parse(url).hosts.map(({ host, port }) => `${host} ${port}`),
      expected,
    );
  }
  const { user, password, database } = new Client(parse('postgres://u:p%2C,q@a:1,b:2/d').config);
  assert.deepEqual([user, password, database], ['u', 'p,,q', 'd']);
});

test('several hosts, or target_session_attrs, require a primary', () => {
  assert.equal(parse('postgres://a/d').needsPrimary, false);
  assert.equal(parse('postgres://a/d?target_session_attrs=read-write').needsPrimary, true);
  assert.equal(parse('postgres://a,b/d?target_session_attrs=any').needsPrimary, true);
});

test('a malformed host list and a request for a standby are rejected', () => {
  for (const url of [
    'postgres://a,b:x/d',
    'postgres://a,b:70000/d',
    'postgres://a,::1/d',
    'postgres://a,b,c/d?port=1,2',
  ]) {
    assert.throws(() => parse(url), { code: 'config_invalid', field: 'database.url' }, url);
  }
  assert.throws(() => parse('postgres://a,b/d?target_session_attrs=prefer-standby'), {
    code: 'config_invalid',
    message: /target_session_attrs=read-write/,
  });
});

function modesOf(options: string | DatabaseOptions, env: NodeJS.ProcessEnv = {}): string {
  const given = typeof options === 'string' ? { connectionString: `postgres://u@${options}` } : options;
  const { hosts, tls } = parseDatabaseOptions(given, undefined, env);
  return hosts.map(({ host }) => tls.modeOf(host)).join();
}

test('the default mode is verify-full beyond loopback, for each host on its own', () => {
  for (const [url, expected] of [
    [
      'db,localhost,127.0.0.2,[::1],%2Frun,localhost.example/d',
      'verify-full,disable,disable,disable,disable,verify-full',
    ],
    ['localhost/d?host=db', 'verify-full'],
    ['db/d?host=localhost&host=db2', 'verify-full'],
    ['db,localhost,%2Frun/d?sslmode=require', 'require,require,disable'],
    ['db/d?sslmode=disable', 'disable'],
    ['db/d?sslmode=disable&sslmode=verify-full', 'verify-full'],
    ...['ssl=true', 'channel_binding=require', 'sslnegotiation=direct'].map((is) => [
      `localhost/d?${is}`,
      'verify-full',
    ]),
  ] as const) {
    assert.equal(modesOf(url), expected, url);
  }
  const ofSettings = (env: Record<string, string>) => modesOf(databaseOptions(loadConfig({ env })));
  assert.equal(ofSettings({}), 'disable');
  assert.equal(ofSettings({ DATABASE_HOST: 'db' }), 'verify-full');
  assert.equal(ofSettings({ DATABASE_HOST: 'db', DATABASE_SSL_MODE: 'disable' }), 'disable');
});

test('PGSSLMODE applies to TCP hosts unless the URL has a TLS parameter, and the host in PGHOST gets its own mode', (t) => {
  assert.equal(modesOf('%2Frun,localhost/d', { PGSSLMODE: 'require' }), 'disable,verify-full');
  assert.equal(modesOf('db/d', { PGSSLMODE: 'allow' }), 'verify-full');
  assert.equal(modesOf('db/d', { PGSSLMODE: 'disable' }), 'disable');
  assert.equal(modesOf('db/d?sslrootcert=system', { PGSSLMODE: 'disable' }), 'verify-full');
  const { env } = process;
  t.after(() => Object.assign(process, { env }));
  process.env = { ...env, PGHOST: 'db' };
  assert.equal(modesOf('/d'), 'verify-full');
});

test('an unusable TLS parameter or path is refused with the reason, and without its value', () => {
  const cases: [string | DatabaseOptions, RegExp][] = [
    ['sslmode=hunter2', /invalid sslmode; it must be one of/],
    ['sslmode=prefer', /invalid sslmode/],
    ['channel_binding=hunter2', /invalid channel_binding/],
    ['ssl=0', /replace it with sslmode/],
    ['sslmode=verify-ca', /needs sslrootcert/],
    ['sslmode=require&sslrootcert=system', /needs sslmode=verify-full/],
    ['sslrootcert=/hunter2', /sslrootcert that cannot be read \(ENOENT\)/],
    ['sslrootcert=/dev/null', /empty file in sslrootcert/],
    ...['sslrootcert', 'sslcert', 'sslkey', 'host'].map((name): [string, RegExp] => [
      `${name}=~/hunter2`,
      /begins with ~/,
    ]),
    ['sslrootcert=a%0Ahunter2', /control character/],
    [{ host: '~/hunter2' }, /database\.host begins with ~/],
    [{ sslMode: 'require hunter2' }, /invalid sslmode/],
  ];
  for (const [given, message] of cases) {
    const attempt = () => modesOf(typeof given === 'string' ? resolveRootCert(`db/d?${given}`, '/') : given);
    assert.throws(attempt, { code: 'config_invalid', message });
    assert.throws(attempt, (error: Error) => !error.message.includes('hunter2'));
  }
});

test('a connection error does not quote the host of a settings file, which a mistake can join to a secret', async () => {
  const config = loadConfig({ file: 'zkraft.yaml', text: 'database:\n  host: db password:hunter2\n' });
  await assert.rejects(withDatabaseAddress(config, Promise.reject(new ZkraftError('database_unavailable', 'failed'))), {
    message: /^failed \(connecting to database\.host of the file zkraft\.yaml;/,
  });
});
