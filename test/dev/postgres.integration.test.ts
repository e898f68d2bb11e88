import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { isProcessAlive, PACKAGE_ROOT } from '../../src/common/index.ts';
import { chooseAccount } from '../../src/dev/postgres/account.ts';
import {
  describePostgresBinaries,
  type PrivatePostgresOptions,
  startPrivatePostgres,
} from '../../src/dev/postgres/index.ts';
import { chooseLayout } from '../../src/dev/postgres/layout.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { listeningSockets } from '../support/open-ports.ts';
import { until } from '../support/polling.ts';
import { execute } from '../support/postgres.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { scaled } from '../support/scale.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const CHILD = fileURLToPath(new URL('../support/postgres-child.js', import.meta.url));
const isRoot = process.getuid?.() === 0;
const NOBODY = 65534;

interface Started {
  readonly connectionString: string;
  readonly pid: number;
  readonly serverDir: string;
  readonly uid: number;
  readonly code?: string;
  readonly message?: string;
}

describe('private PostgreSQL', () => {
  let scratch: string;
  // initdb is slow, so tests that do not need a newly initialized database share this data directory.
  let sharedDir: string;
  const dirs: string[] = [];
  const children: ChildProcess[] = [];
  // This timer keeps the event loop alive while a test waits for PostgreSQL, because the handle of the server process
  // is unreferenced.
  let alive: NodeJS.Timeout;

  before(() => {
    alive = setInterval(() => {}, 1_000);
    scratch = temporaryDirectory('test-private');
    chmodSync(scratch, 0o755);
    sharedDir = newDir('shared');
  });
  after(async () => {
    clearInterval(alive);
    for (const child of children) child.kill('SIGKILL');
    for (const dir of dirs) await removePrivatePostgres(dir).catch(() => {});
  });

  /** Starts a server without fsync, since no test simulates power loss. */
  const start = (options: PrivatePostgresOptions) => startPrivatePostgres({ durable: false, ...options });
  const newDir = (name: string): string => {
    const dir = join(scratch, name);
    mkdirSync(dir, { recursive: true });
    dirs.push(dir);
    return dir;
  };
  /** Starts a server from a child process, which runs as `uid` if given. */
  const startChild = async (dir: string, { uid }: { uid?: number } = {}) => {
    const child = spawn(process.execPath, [CHILD, dir], {
      cwd: PACKAGE_ROOT,
      stdio: ['pipe', 'pipe', 'inherit'],
      env: { ...process.env, HOME: '/nonexistent', TMPDIR: tmpdir() },
      ...(uid === undefined ? {} : { uid, gid: uid }),
    });
    children.push(child);
    const line = await new Promise<string>((resolve) => {
      let text = '';
      child.stdout.on('data', (part) => {
        text += part;
        if (text.includes('\n')) resolve(text);
      });
      child.once('exit', () => resolve(text));
    });
    const exited = new Promise<void>((resolve) => {
      if (child.exitCode !== null || child.signalCode !== null) resolve();
      else child.once('exit', () => resolve());
    });
    const stop = async (): Promise<void> => {
      child.stdin.end();
      await exited;
    };
    return { child, exited, stop, ...(JSON.parse(line) as Started) };
  };

  test('by default, the private PostgreSQL server enables fsync, opens no TCP port and leaves no processes after it stops', async () => {
    const dir = sharedDir;
    const first = await startPrivatePostgres({ dir });
    await execute(
      first.connectionString,
      'DROP TABLE IF EXISTS kept; CREATE TABLE kept (x int); INSERT INTO kept VALUES (17)',
    );
    const settings = await execute(
      first.connectionString,
      `SELECT name, setting FROM pg_settings
       WHERE name IN ('fsync', 'synchronous_commit', 'full_page_writes', 'listen_addresses') ORDER BY name`,
    );
    assert.deepEqual(
      settings.map(({ setting }) => setting),
      ['on', 'on', '', 'on'],
    );
    assert.deepEqual(listeningSockets(first.pid), []);
    const socket = new URL(first.connectionString.replace('@/', '@x/')).searchParams.get('host') ?? '';
    assert.equal(statSync(socket).mode & 0o777, 0o700);
    assert.ok(Buffer.byteLength(socket) <= 90);
    if (isRoot) assert.notEqual(statSync(first.serverDir).uid, 0);
    await Promise.all([first.stop(), first.stop()]);
    await first.exited;
    assert.equal(isProcessAlive(first.pid), false);
    await eventually(async () => (await leftovers(first.serverDir)).length === 0);

    const second = await startPrivatePostgres({ dir });
    assert.deepEqual(await execute(second.connectionString, 'SELECT x FROM kept'), [{ x: 17 }]);
    await second.stop();
  });

  test('neither this process nor another can start a second server on a data directory that is in use', async () => {
    const dir = sharedDir;
    const first = await start({ dir });
    await assert.rejects(start({ dir }), { code: 'already_running', field: 'data_dir' });
    const other = await startChild(dir);
    assert.equal(other.code, 'already_running');
    await assert.rejects(removePrivatePostgres(dir), { code: 'already_running' });
    await execute(first.connectionString, 'SELECT 1');
    await first.stop();
    const starts = await Promise.allSettled([1, 2, 3, 4].map(() => start({ dir })));
    const won = starts.filter((start) => start.status === 'fulfilled');
    assert.equal(won.length, 1);
    await won[0]?.value.stop();
  });

  test('the PostgreSQL server stops when its parent process is killed, and committed data survives', async () => {
    const dir = sharedDir;
    const first = await startChild(dir);
    await execute(
      first.connectionString,
      'DROP TABLE IF EXISTS kept; CREATE TABLE kept (x int); INSERT INTO kept VALUES (1)',
    );
    first.child.kill('SIGKILL');
    await waitForExit(first.pid);
    const next = await start({ dir });
    assert.deepEqual(await execute(next.connectionString, 'SELECT x FROM kept'), [{ x: 1 }]);
    await next.stop();
  });

  test('before starting a new server, startPrivatePostgres cleanly stops a server that a killed process left running', async () => {
    const dir = sharedDir;
    const first = await startChild(dir);
    await execute(
      first.connectionString,
      'DROP TABLE IF EXISTS kept; CREATE TABLE kept (x int); INSERT INTO kept VALUES (2)',
    );
    // When the parent dies, a watchdog process signals the server to stop. Pause the server, so that the signal is not
    // handled and the server survives as an orphan.
    process.kill(first.pid, 'SIGSTOP');
    first.child.kill('SIGKILL');
    await first.exited;
    assert.equal(isProcessAlive(first.pid), true);
    const next = await start({ dir });
    assert.notEqual(next.pid, first.pid);
    assert.equal(isProcessAlive(first.pid), false);
    assert.deepEqual(await execute(next.connectionString, 'SELECT x FROM kept'), [{ x: 2 }]);
    await next.stop();
    assert.doesNotMatch(readFileSync(join(dir, 'postgres.log'), 'utf8').split('\n').slice(-6).join('\n'), /recovery/);
  });

  test('killing the PostgreSQL server resolves its "exited" promise, and a restart recovers the data', async () => {
    const dir = sharedDir;
    const first = await start({ dir });
    await execute(
      first.connectionString,
      'DROP TABLE IF EXISTS kept; CREATE TABLE kept (x int); INSERT INTO kept VALUES (3)',
    );
    process.kill(first.pid, 'SIGKILL');
    await first.exited;
    await first.stop();
    const next = await start({ dir });
    assert.deepEqual(await execute(next.connectionString, 'SELECT x FROM kept'), [{ x: 3 }]);
    await next.stop();
  });

  test('with restart, a killed PostgreSQL server returns on the same socket, even if its lock file names a live process', async () => {
    const server = await start({ dir: sharedDir, restart: true });
    const { connectionString, pid } = server;
    await execute(
      connectionString,
      'DROP TABLE IF EXISTS kept; CREATE TABLE kept (x int); INSERT INTO kept VALUES (4)',
    );
    // To PostgreSQL, a killed server that is still a zombie looks like any other live process of its account.
    const { uid, gid } = statSync(server.serverDir);
    const zombie = spawn('sleep', ['600'], { uid, gid });
    children.push(zombie);
    const socketDir = new URL(connectionString.replace('@/', '@x/')).searchParams.get('host') ?? '';
    writeFileSync(join(socketDir, '.s.PGSQL.5432.lock'), `${zombie.pid}\n`);
    process.kill(pid, 'SIGKILL');
    try {
      await eventually(() => server.pid !== pid);
      assert.deepEqual(await execute(connectionString, 'SELECT x FROM kept'), [{ x: 4 }]);
    } finally {
      await server.stop();
    }
    assert.equal(isProcessAlive(server.pid), false);
  });

  test('PostgreSQL startup succeeds if a stale PID file names an unrelated live process, and does not kill that process', async () => {
    const dir = sharedDir;
    const first = await start({ dir });
    await first.stop();
    // Put the PID of an unrelated process in postmaster.pid. That process runs under the server's user account, so
    // PostgreSQL would mistake it for a running server.
    const owner = statSync(first.serverDir);
    const data = join(first.serverDir, 'data');
    // The unrelated process also has the server's working directory, as a user's shell might.
    const unrelated = spawn('sleep', ['3600'], { cwd: data, ...(isRoot ? { uid: owner.uid, gid: owner.gid } : {}) });
    children.push(unrelated);
    writeFileSync(join(data, 'postmaster.pid'), `${unrelated.pid}\n${data}\n1700000000\n5432\n\n\n  1 2\nready\n`);
    chownSync(join(data, 'postmaster.pid'), owner.uid, owner.gid);
    const next = await start({ dir });
    await next.stop();
    assert.equal(isProcessAlive(unrelated.pid ?? 0), true);
  });

  test('PostgreSQL is not started while a server that cannot be signalled from here listens on its socket', {
    skip: process.platform !== 'linux' && 'needs /proc',
  }, async (t) => {
    const dir = newDir('foreign');
    const first = await start({ dir });
    await first.stop();
    const foreign = createServer((connection) => connection.destroy());
    await once(foreign.listen(join(first.serverDir, 'socket', '.s.PGSQL.5432')), 'listening');
    t.after(() => void foreign.close());
    await assert.rejects(start({ dir }), { code: 'already_running', message: /another container/ });
  });

  test("if the data directory's path is too long for a Unix socket, the socket is placed in a directory that stop() removes", async () => {
    const dir = newDir(join('long', 'x'.repeat(120)));
    const server = await start({ dir });
    const socket = new URL(server.connectionString.replace('@/', '@x/')).searchParams.get('host') ?? '';
    assert.ok(Buffer.byteLength(socket) <= 90);
    assert.equal(statSync(socket).mode & 0o777, 0o700);
    await server.stop();
    assert.equal(existsSync(socket), false);
  });

  test('PostgreSQL can be started after earlier startups were cancelled partway through', async () => {
    const dir = newDir('interrupted');
    for (const delayMs of scaled([0, 100, 300], [0, 30, 100, 200, 300, 400])) {
      const controller = new AbortController();
      setTimeout(() => controller.abort(), delayMs);
      await start({ dir, signal: controller.signal }).then(
        (server) => server.stop(),
        (error) => assert.equal(error.code, 'cancelled'),
      );
    }
    const server = await start({ dir });
    await server.stop();
  });

  test('data from another major version of PostgreSQL is rejected, and the error advises renaming the data directory', async (t) => {
    const server = await start({ dir: sharedDir });
    await server.stop();
    const versionFile = join(server.serverDir, 'data', 'PG_VERSION');
    const original = readFileSync(versionFile);
    t.after(() => writeFileSync(versionFile, original));
    writeFileSync(versionFile, '9\n');
    await assert.rejects(start({ dir: sharedDir }), {
      code: 'postgres_failed',
      message: /created by PostgreSQL 9, .*rename the zkraft data directory/,
    });
  });

  test('the error for a failed PostgreSQL startup includes the end of the server log', async (t) => {
    const server = await start({ dir: sharedDir });
    await server.stop();
    const globalDir = join(server.serverDir, 'data', 'global');
    renameSync(globalDir, `${globalDir}.hidden`);
    t.after(() => renameSync(`${globalDir}.hidden`, globalDir));
    await assert.rejects(start({ dir: sharedDir }), {
      code: 'postgres_failed',
      message: /postgres\.log.*The PostgreSQL log ends with:\n.*pg_control/s,
    });
  });

  test('PostgreSQL startup fails if postgres.json is corrupt or points to a missing directory', async () => {
    const dir = newDir('note');
    writeFileSync(join(dir, 'postgres.json'), '{"version":1');
    await assert.rejects(start({ dir }), {
      code: 'postgres_failed',
      message: /postgres\.json is corrupt/,
    });
    const record = { version: 1, place: '/nowhere/at/all', uid: isRoot ? NOBODY : process.getuid?.() };
    writeFileSync(join(dir, 'postgres.json'), JSON.stringify(record));
    await assert.rejects(start({ dir }), { code: 'postgres_failed', message: /does not exist/ });
    rmSync(join(dir, 'postgres.json'));
  });

  test('the PostgreSQL version and location are reported, and the error for missing binaries explains how to install them', async () => {
    const found = await describePostgresBinaries();
    assert.match(found?.version ?? '', /^\d+\.\d+$/);
    assert.ok(existsSync(join(found?.source ?? '', 'postgres')));
    await assert.rejects(start({ dir: newDir('no-programs'), binDir: join(scratch, 'nothing-here') }), {
      code: 'postgres_missing',
      message: /install PostgreSQL 14 or later \(\w.*--database embedded.*nothing-here/,
    });
  });

  test('the database is stored outside the data directory if only root can access that directory', {
    skip: !isRoot && 'needs root',
  }, async () => {
    const outer = join(scratch, 'closed');
    mkdirSync(outer, { mode: 0o700 });
    const dir = newDir(join('closed', 'data'));
    const server = await start({ dir });
    assert.equal(server.serverDir.startsWith(outer), false);
    assert.equal(statSync(server.serverDir).mode & 0o777, 0o700);
    await execute(server.connectionString, 'CREATE TABLE kept (x int)');
    await server.stop();
    const again = await start({ dir });
    assert.equal(again.serverDir, server.serverDir);
    assert.deepEqual(await execute(again.connectionString, 'SELECT x FROM kept'), []);
    await again.stop();
    await removePrivatePostgres(dir);
    assert.equal(existsSync(server.serverDir), false);
    assert.equal(existsSync(join(dir, 'postgres.json')), false);

    // A new server directory of this kind removes those whose data directory was temporary and has been deleted.
    const serverDirOf = (name: string) =>
      chooseLayout(newDir(join('closed', name)), chooseAccount(undefined), undefined).serverDir;
    const serverDirs = ['deleted', 'kept'].map(serverDirOf);
    rmSync(join(outer, 'deleted'), { recursive: true });
    serverDirs.push(serverDirOf('new'));
    assert.deepEqual(serverDirs.map(existsSync), [false, true, true]);
    for (const serverDir of serverDirs) rmSync(serverDir, { recursive: true, force: true });
  });

  test('PostgreSQL runs as the non-root user who starts it, and root can later restart the server with the same data', {
    skip: !isRoot && 'needs root',
  }, async () => {
    const home = join(scratch, 'home');
    mkdirSync(home, { mode: 0o700 });
    chownSync(home, NOBODY, NOBODY);
    const dir = join(home, 'data');
    dirs.push(dir);
    const own = await startChild(dir, { uid: NOBODY });
    assert.deepEqual([own.code, own.uid], [undefined, NOBODY], own.message);
    assert.equal(statSync(own.serverDir).uid, NOBODY);
    assert.equal(own.serverDir.startsWith(home), true);
    assert.equal(statSync(`/proc/${own.pid}`).uid, NOBODY);
    await execute(own.connectionString, 'CREATE TABLE kept (x int)');
    await own.stop();
    assert.equal(isProcessAlive(own.pid), false);
    const root = await start({ dir });
    assert.equal(statSync(`/proc/${root.pid}`).uid, NOBODY);
    assert.deepEqual(await execute(root.connectionString, 'SELECT x FROM kept'), []);
    await root.stop();
  });

  test('PostgreSQL startup fails if another OS user owns the database files', {
    skip: !isRoot && 'needs root',
  }, async () => {
    const dir = sharedDir;
    chmodSync(dir, 0o777);
    const server = await start({ dir });
    await server.stop();
    if (statSync(server.serverDir).uid === NOBODY) return;
    const other = await startChild(dir, { uid: NOBODY });
    assert.equal(other.code, 'postgres_failed');
    assert.match(other.message ?? '', /belongs to the account with uid/);
  });
});

const waitForExit = (pid: number) => until(() => !isProcessAlive(pid), `process ${pid} has exited`);

/** Lists the processes whose command line contains `serverDir`. */
async function leftovers(serverDir: string): Promise<string[]> {
  const { stdout } = spawnSync('ps', ['-eo', 'pid=,args='], { encoding: 'utf8' });
  return stdout.split('\n').filter((line) => line.includes(serverDir));
}
