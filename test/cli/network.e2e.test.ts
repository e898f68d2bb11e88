/** Tests the rule by which commands find a network, and the administration of local networks without any settings. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chmodSync, chownSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import { RunRecord, readLocalWorker } from '../../src/cli/shared/network/local-worker.ts';
import { findGateway, findWorker } from '../../src/cli/shared/network/network.ts';
import { saveLogin } from '../../src/cli/shared/network/saved-login.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { checkAvailable } from '../../src/dev/network.ts';
import { startDev, succeeded, zkraft } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { describeLocalNetwork, networkDirs, root, workingDirectory } from './local-networks.ts';

describeLocalNetwork('dev');

describe('a network with API keys', () => {
  const operator = workingDirectory('operator');
  const configHome = join(root, 'config');
  const user = workingDirectory('user', { XDG_CONFIG_HOME: configHome });
  const dir = join(operator.cwd, '.zkraft');
  let network: Awaited<ReturnType<typeof startDev>>;
  let key: string;
  before(async () => {
    networkDirs.push(dir);
    network = await startDev(dir, ['--auth-mode=keys', '--threads=1'], [4]);
    [key = ''] = (await operator.run('admin keys create --name team')).stdout.split('\n');
  });
  after(() => network?.stop());

  it('without a network, a command says how to name one', async () => {
    assert.match((await user.run('tasks ls')).stderr, /zkraft dev.*--url.*zkraft login.*network_not_found/);
    assert.match((await user.run('tasks ls --url localhost:8080')).stderr, /as in http:\/\/localhost:8080/);
  });

  it('zkraft login saves a valid key in a file that only the user can read', async () => {
    const login = `login ${network.gatewayUrl}`;
    assert.match((await user.run(login)).stderr, /requires an API key/);
    assert.match((await user.run(login, { ZKRAFT_API_KEY: 'wrong' })).stderr, /unauthenticated/);
    const saved = await user.execute(login, { ZKRAFT_API_KEY: key });
    assert.match(saved.stdout, /as team/);
    assert.ok(!(saved.stdout + saved.stderr).includes(key));
    assert.equal(statSync(join(configHome, 'zkraft/login.json')).mode & 0o777, 0o600);
  });

  it('after a login, the commands that use a network work from another directory', async () => {
    await user.json('submit --leaves leaves.json --index 1 --depth 4');
    assert.equal((await user.taskIds()).length, 1);
    for (const line of ['status', 'circuits ls', 'trees create list --depth 4', 'trees ls', 'webhooks ls']) {
      assert.ok(succeeded(await user.execute(`${line} --json`)).json());
    }
  });

  it("an owner clears a circuit's pool, and the operator reads the accounts and the pools", async () => {
    assert.match((await user.run('circuits set merkle-4 --pool gpu')).stderr, /\[pool_not_found\]/);
    succeeded(await user.execute('circuits set merkle-4 --no-pool'));
    const [adminKey] = (await operator.run('admin keys create --name fleet --scopes admin,access')).stdout.split('\n');
    const admin = (line: string) => user.run(`admin ${line}`, { ZKRAFT_API_KEY: adminKey });
    assert.match((await admin('usage --by owner')).stderr, /^zkraft: by must be one of "worker", "pool", "circuit" /m);
    assert.match((await admin('pools rm gpu')).stderr, /\[pool_not_found\]/);
    assert.match((await admin('usage --by circuit')).stdout, /merkle-4 +1 +0 /);
  });

  it('after a login with a key that is not an administrator, the admin commands are refused', async () => {
    for (const line of ['keys ls', 'keys create --name x', 'owners ls', 'workers ls', 'workers invite']) {
      assert.match((await user.run(`admin ${line}`)).stderr, /\[forbidden\]/, line);
    }
    for (const line of ['tasks ls', 'migrate status', 'encryption status', 'backup --to x', 'raft status']) {
      assert.match((await user.run(`admin ${line}`)).stderr, /cannot use the gateway of zkraft login/, line);
    }
  });

  it("a login as an ordinary owner does not stop the operator from creating keys in the network's directory", async () => {
    await operator.json('admin keys create --name other', { XDG_CONFIG_HOME: configHome });
  });

  it('the saved key is sent only to its own URL', async (t) => {
    const seen: unknown[] = [];
    const other = createServer((request, response) => {
      seen.push(request.headers.authorization);
      response.writeHead(404).end();
    });
    t.after(() => other.close());
    const { url } = await listen(other);
    await user.run(`tasks ls --url ${url}`);
    await user.run('tasks ls', { ZKRAFT_URL: url });
    assert.deepEqual(seen, [undefined, undefined]);
    await user.json(`tasks ls --url ${network.gatewayUrl}/`);
  });

  it('zkraft login refuses a list with a gateway of another network', async (t) => {
    const other = createServer((_, response) => response.writeHead(401).end());
    t.after(() => other.close());
    const { url } = await listen(other);
    const { code, stderr } = await user.run(`login ${network.gatewayUrl},${url}`, { ZKRAFT_API_KEY: key });
    assert.ok(code !== 0 && stderr.includes(url), stderr);
    assert.ok(!readFileSync(join(configHome, 'zkraft/login.json'), 'utf8').includes(url));
  });

  it('a command does not use the local database if ZKRAFT_URL names another network', async () => {
    const { stderr } = await operator.run('admin tasks ls', { ZKRAFT_URL: 'https://zk.example' });
    assert.match(stderr, /cannot use the gateway of ZKRAFT_URL/);
    assert.match((await operator.run('admin tasks ls --dir . --database-host h')).stderr, /each name a network/);
  });

  it('a record is refused if it is stale or names another machine', async (t) => {
    const file = join(dir, 'dev.json');
    const text = readFileSync(file, 'utf8');
    t.after(() => writeFileSync(file, text));
    for (const [change, message] of [
      [{ pid: process.pid }, /is not running/],
      [{ gatewayUrl: 'http://zk.example' }, /not a loopback address.*config_invalid/],
      [{ databaseUrl: 'postgresql://u@db.example/zkraft' }, /not a loopback address.*config_invalid/],
    ] as const) {
      writeFileSync(file, JSON.stringify({ ...JSON.parse(text), ...change }));
      assert.match((await operator.run('tasks ls')).stderr, message);
    }
  });

  it("another user's network is refused", { skip: process.getuid?.() !== 0 }, async () => {
    for (const path of [dir, join(dir, 'postgres'), join(dir, 'dev.json')]) {
      chownSync(path, 12_345, 0);
      const { stderr } = await operator.run('tasks ls').finally(() => chownSync(path, 0, 0));
      assert.match(stderr, /belongs to another user.*config_invalid/, path);
    }
  });

  it('a network in a world-writable directory is refused', async (t) => {
    const { mode } = statSync(dir);
    chmodSync(dir, 0o1777);
    t.after(() => chmodSync(dir, mode));
    assert.match((await operator.run('tasks ls')).stderr, /every user may write to it.*config_invalid/);
  });

  it('a stopped network in the working directory is not replaced by the login', async (t) => {
    const stopped = join(user.cwd, '.zkraft');
    mkdirSync(join(stopped, 'postgres'), { recursive: true });
    t.after(() => rmSync(stopped, { recursive: true }));
    writeFileSync(join(stopped, 'postgres', 'postgres.json'), '{}');
    const { stderr } = await user.run('tasks ls');
    const [, flag = ''] = /is not running.*use your login with (--url \S+)/.exec(stderr) ?? assert.fail(stderr);
    await user.json(`tasks ls ${flag}`);
  });

  it('zkraft login --forget deletes the login', async () => {
    await user.json('login --forget');
    assert.match((await user.run('tasks ls')).stderr, /network_not_found/);
  });
});

describe('with a saved login', () => {
  const url = 'https://login.example';
  let count = 0;

  /** Creates a project with a stopped network. `find` returns the gateway's URL for one of its directories. */
  async function project(t: TestContext) {
    const { cwd } = workingDirectory(`project-${count++}`);
    const [env, previous] = [process.env, process.cwd()];
    t.after(() => {
      process.env = env;
      process.chdir(previous);
    });
    process.env = { XDG_CONFIG_HOME: cwd };
    await saveLogin({ urls: [url] });
    const addNetwork = (path: string): string => {
      mkdirSync(join(cwd, path, '.zkraft/postgres'), { recursive: true });
      writeFileSync(join(cwd, path, '.zkraft/postgres/postgres.json'), '{}');
      return join(cwd, path, '.zkraft');
    };
    const find = (path: string): string => {
      process.chdir(join(cwd, path));
      return findGateway({}).urls.join();
    };
    mkdirSync(join(cwd, 'a/b'), { recursive: true });
    return { cwd, dir: addNetwork('.'), addNetwork, find };
  }

  it('the nearest stopped network is an error in a subdirectory', async (t) => {
    const { dir, addNetwork, find } = await project(t);
    assert.throws(() => find('a/b'), new RegExp(`${dir} is not running`));
    assert.throws(() => find('a/b'), new RegExp(`${addNetwork('a')} is not running`));
  });

  it('a network in the home directory hides the login only in that directory', async (t) => {
    const { cwd, dir, find } = await project(t);
    t.mock.method(os, 'homedir', () => cwd);
    syncBuiltinESMExports();
    t.after(() => {
      t.mock.restoreAll();
      syncBuiltinESMExports();
    });
    assert.equal(find('a/b'), url);
    assert.throws(() => find('.'), new RegExp(`${dir} is not running`));
  });

  it('a stopped worker hides the login from zkraft status only if a flag selects it', async (t) => {
    const { cwd } = await project(t);
    process.chdir(join(cwd, 'a'));
    const dataDir = join(process.cwd(), '.zkraft');
    const record = await RunRecord.open(dataDir);
    record.close();
    assert.equal((await readLocalWorker(dataDir, t.signal)).state, 'stopped');
    const find = (flags: Parameters<typeof findWorker>[0]) => findWorker(flags, t.signal);
    assert.deepEqual(
      [await find({}), await find({ worker: true }), await find({ dir: '.' })],
      [undefined, dataDir, dataDir],
    );
  });

  it("a worker's record tells the next process whether this one died", async (t) => {
    const { cwd } = await project(t);
    const path = join(cwd, 'worker/run.json');
    /** Returns what a new process concludes if the previous one ends right after `act`. */
    const diedAfter = async (act: (record: RunRecord) => void): Promise<boolean | undefined> => {
      const record = await RunRecord.open(cwd);
      record.setRunning('w1', 'http://127.0.0.1:1');
      act(record);
      const left = readFileSync(path);
      record.close();
      writeFileSync(path, left);
      const next = await RunRecord.open(cwd);
      next.close();
      return next.previousProcessDied;
    };
    assert.equal(await diedAfter(() => {}), true);
    assert.equal(await diedAfter((record) => record.setFailed(new ZkraftError('internal', 'a bug'))), true);
    assert.equal(await diedAfter((record) => record.setStopping()), false);
    assert.equal(await diedAfter((record) => record.close()), false);
    assert.equal(await diedAfter((record) => record.setFailed(new ZkraftError('config_invalid', 'a typo'))), undefined);
  });

  it('an untrusted network is an error, except above the working directory in a directory like /tmp', async (t) => {
    const { cwd, dir, find } = await project(t);
    chmodSync(dir, 0o777);
    for (const path of ['.', 'a/b']) assert.throws(() => find(path), { code: 'config_invalid' });
    chmodSync(cwd, 0o1777);
    assert.throws(() => find('.'), { code: 'config_invalid' });
    assert.equal(find('a/b'), url);
  });

  it('a network that the user cannot read is an error', async (t) => {
    const { dir, find } = await project(t);
    const isRoot = process.getuid?.() === 0;
    chmodSync(root, 0o755);
    chmodSync(dir, 0);
    // Root can read everything.
    if (isRoot) process.seteuid?.(12_345);
    try {
      assert.throws(() => find('a'), { code: 'config_invalid', message: /permission/ });
    } finally {
      if (isRoot) process.seteuid?.(0);
      chmodSync(dir, 0o700);
    }
  });
});

describe('the start-up checks of zkraft dev', () => {
  it('a data directory of another user, such as a mount, can be used again', {
    skip: process.getuid?.() !== 0,
  }, async () => {
    const dir = join(root, 'mounted');
    mkdirSync(join(dir, 'postgres'), { recursive: true });
    writeFileSync(join(dir, 'postgres', 'postgres.json'), '{}');
    chownSync(dir, 12_345, 0);
    await assert.doesNotReject(checkAvailable(loadConfig({ flags: { 'data-dir': dir, 'server-port': 0 } })));
  });

  it('a chosen port that is in use is an error before any slow step, and a default internal port is not', async (t) => {
    // If this listener fails, another program has the port, which serves the test equally well.
    const occupant = createServer().listen(9090, '127.0.0.1');
    t.after(() => occupant.close());
    await once(occupant, 'listening').catch(() => {});
    const flags = { 'data-dir': join(root, 'ports'), 'server-port': 0 };
    await assert.doesNotReject(checkAvailable(loadConfig({ flags })));
    const { stdout, stderr } = await zkraft(['dev', '--data-dir', flags['data-dir'], '--port', '9090']);
    assert.deepEqual([stdout, /^zkraft: port 9090 is in use.*--server-port/.test(stderr)], ['', true]);
  });
});
