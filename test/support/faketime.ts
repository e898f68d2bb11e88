/** Shifts the wall clock of child processes with libfaketime. The machine's clock and the monotonic clocks do not change. */
import { execFileSync, spawnSync } from 'node:child_process';
import { chmodSync, chownSync, mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { chooseAccount, spawnIdentity } from '../../src/dev/postgres/account.ts';
import { findBinaries } from '../../src/dev/postgres/binaries.ts';
import { TestProcess } from './network/process.ts';
import { until } from './polling.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const library = spawnSync('faketime', ['-m', '-f', '+0', 'printenv', 'LD_PRELOAD'], {
  encoding: 'utf8',
}).stdout?.trim();

/** The `skip` option for tests that need libfaketime. In CI a missing program fails the test instead of skipping it. */
export const WITHOUT_FAKETIME = library || process.env.CI === 'true' ? false : 'faketime was not found; install it';

/**
 * Starts a PostgreSQL server for the duration of a test. The server, and every process that is started with `env`,
 * follow `shift` within a second.
 */
export async function startShiftedMachine(t: TestContext) {
  const dir = temporaryDirectory('faketime');
  chmodSync(dir, 0o755);
  const [file, data] = [join(dir, 'offset'), join(dir, 'data')];
  const shift = (days: number): void => {
    writeFileSync(`${file}.new`, `${days < 0 ? '' : '+'}${days}d\n`);
    chmodSync(`${file}.new`, 0o644);
    renameSync(`${file}.new`, file);
  };
  shift(0);
  const env = {
    LD_PRELOAD: library,
    FAKETIME_TIMESTAMP_FILE: file,
    FAKETIME_CACHE_DURATION: '1',
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
  };
  const account = chooseAccount(undefined);
  const { bin } = findBinaries({ account, dataMajor: undefined });
  const options = { cwd: '/', ...spawnIdentity(account) };
  mkdirSync(data, 0o700);
  chownSync(data, account.uid, account.gid);
  execFileSync(
    join(bin, 'initdb'),
    ['-D', data, '-U', 'zkraft', '-A', 'trust', '-E', 'UTF8', '--locale=C', '--no-sync'],
    options,
  );
  const args = ['-D', data, '-k', data, '-F', '-c', 'listen_addresses='];
  const server = new TestProcess('postgres', args, { command: join(bin, 'postgres'), env, ...options });
  t.after(() => {
    server.signal('SIGQUIT');
    return server.closed;
  });
  await until(() => server.stderr.includes('ready to accept connections'));
  return { env, shift, url: `postgres://zkraft@localhost/postgres?host=${data}` };
}
