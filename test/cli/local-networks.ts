/** Working directories, and the tests that apply to both kinds of local network. */
import assert from 'node:assert/strict';
import { mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { callCli, startDev, startService, succeeded, zkraft } from '../support/cli.ts';
import { freePorts } from '../support/free-port.ts';
import { initRepository, skipWithoutGit } from '../support/git.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

export const root = temporaryDirectory('discovery');
/** The directories of the networks whose database servers are removed after the tests. */
export const networkDirs: string[] = [];
after(async () => {
  for (const dir of networkDirs) await removePrivatePostgres(join(dir, 'postgres'));
});

/** Creates a working directory with a leaves file, and returns functions that run commands in it. */
export function workingDirectory(name: string, env: NodeJS.ProcessEnv = {}) {
  const cwd = join(root, name);
  mkdirSync(cwd);
  writeFileSync(join(cwd, 'leaves.json'), '["11","22","33"]');
  const run = (line: string, extra: NodeJS.ProcessEnv = {}) => callCli(line.split(' '), { ...env, ...extra }, cwd);
  /** Like `run`, but starts the executable. */
  const execute = (line: string, extra: NodeJS.ProcessEnv = {}) => zkraft(line.split(' '), { ...env, ...extra }, cwd);
  const json = async <T>(line: string, extra?: NodeJS.ProcessEnv) =>
    succeeded(await run(`${line} --json`, extra)).json() as T;
  const taskIds = async (command = 'tasks'): Promise<string[]> => {
    const page = await json<Partial<Record<'submissions' | 'tasks', { task_id: string }[]>>>(`${command} ls`);
    return (page.submissions ?? page.tasks ?? []).map((task) => task.task_id);
  };
  return { cwd, run, execute, json, taskIds };
}

const NETWORKS = {
  dev: { dir: '.zkraft', start: (dir: string) => startDev(dir, ['--threads=1'], [4]) },
  cluster: {
    dir: '.zkraft-cluster',
    firstPort: await freePorts(80),
    async start(dir: string) {
      await putMerkleKeys(join(dir, 'artifacts'), [4]);
      const size = `--workers 1 --depths 4 --first-port ${this.firstPort}`;
      return await startService('cluster', ['up', '--dir', dir, ...size.split(' ')]);
    },
  },
};

/** Declares the tests of one network. Those of `addTests` run before its backup, which is written to `KIND/saved`. */
export function describeLocalNetwork(
  kind: keyof typeof NETWORKS,
  addTests?: (directory: ReturnType<typeof workingDirectory>) => void,
): void {
  const definition = NETWORKS[kind];
  describe(`in the directory of a ${kind} network`, () => {
    const directory = workingDirectory(kind);
    const { cwd, run, execute, json, taskIds } = directory;
    const dir = join(cwd, definition.dir);
    let network: { stop(): Promise<unknown> };
    before(async () => {
      networkDirs.push(dir);
      network = await definition.start(dir);
    });
    after(() => network?.stop());

    it('commands find the network, also from a subdirectory, and name it on standard error', async () => {
      await json('submit --leaves leaves.json --index 1 --depth 4');
      const [id] = await taskIds();
      mkdirSync(join(cwd, 'a/b'), { recursive: true });
      const shown = await zkraft(['tasks', 'show', `${id}`, '--json'], {}, join(cwd, 'a/b'));
      assert.match(shown.stdout, /"completed"/);
      assert.match(shown.stderr, new RegExp(`^Using the .* in ${dir} \\(http://127.0.0.1:\\d+\\)\n$`));
      assert.deepEqual(await taskIds('admin tasks'), [id]);
      assert.match(
        (await run(`admin tasks show ${id?.slice(0, 8)}`)).stdout,
        new RegExp(`^Task +${id}.*${shown.json().circuit_version}`, 's'),
      );
      const keys = await run('admin encryption status', { ZKRAFT_ENCRYPTION_KEY: 'a'.repeat(64) });
      assert.match(keys.stderr, /^Using the /);
      assert.match(keys.stderr, /Ignoring environment ZKRAFT_ENCRYPTION_KEY: .* must be in .*encryption\.key/);
      const raft = await run('admin raft list-peers');
      assert.match(raft.stdout + raft.stderr, kind === 'dev' ? /no Raft port/ : /coordinator-1 +voter/);
    });

    addTests?.(directory);

    it('a worker is drained, and a waiting task is cancelled', async () => {
      const [worker] = (await json<{ workers: { worker_id: string }[] }>('admin workers ls')).workers;
      await json(`admin workers drain ${worker?.worker_id} --wait`);
      await json('submit --leaves leaves.json --index 0 --depth 4 --no-wait');
      const [task_id] = await taskIds();
      await json(`tasks cancel ${task_id}`);
      while (!(await run(`tasks show ${task_id} --json`)).stdout.includes('"status": "cancelled"'));
      await json(`admin workers release ${worker?.worker_id}`);
    });

    it('a backup is restored in place, and the network proves again', async () => {
      const saved = await taskIds();
      assert.equal((await execute('admin backup --to saved')).code, 0);
      await json('submit --leaves leaves.json --index 2 --depth 4');
      const restore = 'admin restore --from saved --replace-database zkraft';
      assert.match((await run(restore)).stderr, /must be stopped.*already_running/);
      await network.stop();
      assert.match(
        (await run('tasks ls')).stderr,
        /is not running, or is still starting; start it with zkraft .*network_not_found/,
      );
      const restored = await run(restore);
      assert.equal(restored.code, 0, restored.stderr);
      assert.doesNotMatch(restored.stdout + restored.stderr, /Raft/);
      network = await definition.start(dir);
      assert.deepEqual(await taskIds(), saved);
      await json('submit --leaves leaves.json --index 2 --depth 4');
    });

    it('Git sees neither the network, nor its backup, nor a join token, nor a worker', {
      skip: skipWithoutGit,
    }, async () => {
      // Remove the public circuit files that zkraft setup wrote beside the cluster.
      if (kind === 'cluster') rmSync(join(cwd, '.zkraft'), { recursive: true });
      const visible = initRepository(cwd);
      assert.deepEqual(visible(), ['leaves.json']);
      if (kind === 'dev') return;
      await json('admin workers invite --out join-token');
      assert.equal(statSync(join(cwd, 'join-token')).mode & 0o777, 0o600);
      await (
        await startService('worker', ['--join-file', join(cwd, 'join-token'), '--data-dir', join(cwd, 'data')])
      ).stop();
      assert.deepEqual(visible(), ['.gitignore', 'leaves.json']);
    });
  });
}
