/** Runs a real PgBouncer in front of a test database. */
import { chmodSync, existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import type { TestContext } from 'node:test';
import type { Pair } from './certificates.ts';
import { freePort } from './free-port.ts';
import { TestProcess } from './network/process.ts';
import { until } from './polling.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const directories = [...(process.env.PATH ?? '').split(delimiter), '/usr/sbin'];
const command = process.env.PGBOUNCER ?? directories.map((dir) => join(dir, 'pgbouncer')).find(existsSync);

/** The `skip` option for tests that need PgBouncer. In CI a missing program fails the test instead of skipping it. */
export const WITHOUT_PGBOUNCER =
  command || process.env.CI === 'true' ? false : 'PgBouncer was not found; install it or set PGBOUNCER to its path';

/**
 * Starts PgBouncer on 127.0.0.1 for the duration of a test, and returns its port. It serves the database of
 * `connectionString` under the name `db`, to the user `zkraft` with the password `secret`. Apart from `settings`, and
 * from TLS with the given certificate, it has its defaults.
 */
export async function startPgBouncer(
  t: TestContext,
  connectionString: string,
  settings: Readonly<Record<string, string | number>> = {},
  tls?: Pair,
): Promise<number> {
  const { pathname, searchParams } = new URL(connectionString.replace('@/', '@localhost/'));
  const socketDir = searchParams.get('host') ?? '';
  const port = await freePort();
  const dir = temporaryDirectory('pgbouncer');
  chmodSync(dir, 0o755);
  const file = (name: string, content: string | Buffer): string => {
    writeFileSync(join(dir, name), content);
    chmodSync(join(dir, name), 0o644);
    return join(dir, name);
  };
  const all = {
    listen_addr: '127.0.0.1',
    listen_port: port,
    unix_socket_dir: '',
    auth_type: 'scram-sha-256',
    auth_file: file('users.txt', '"zkraft" "secret"\n'),
    ...(tls && {
      client_tls_sslmode: 'require',
      client_tls_cert_file: file('tls.crt', readFileSync(tls.cert)),
      client_tls_key_file: file('tls.key', readFileSync(tls.key)),
    }),
    ...settings,
  };
  const lines = Object.entries(all).map(([name, value]) => `${name} = ${value}\n`);
  const database = `db = host=${socketDir} port=5432 dbname=${pathname.slice(1)}`;
  const config = file('pgbouncer.ini', `[databases]\n${database}\n[pgbouncer]\n${lines.join('')}`);
  // PgBouncer refuses to run as root, and only PostgreSQL's account can reach the socket.
  const { uid, gid } = statSync(socketDir);
  const identity = process.getuid?.() === 0 && { uid, gid };
  const bouncer = new TestProcess('pgbouncer', [config], { command: command ?? 'pgbouncer', cwd: dir, ...identity });
  t.after(() => bouncer.kill());
  let hasEnded = false;
  void bouncer.closed.then(() => {
    hasEnded = true;
  });
  await until(() => {
    if (hasEnded) throw bouncer.failure('did not start');
    return bouncer.stderr.includes('process up');
  });
  return port;
}
