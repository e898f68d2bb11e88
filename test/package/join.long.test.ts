/** Joins a worker from the `npm pack` tarball to a local cluster, as an unprivileged user. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, chownSync, copyFileSync, mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { zkraft } from '../support/cli.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { TestProcess } from '../support/network/process.ts';
import { Application } from './application.ts';

const NOBODY = 65_534;
const isRoot = process.getuid?.() === 0;
const UNIT = 'node_modules/zkraft/systemd/zkraft-worker.service';
const withoutSystemd = spawnSync('systemd-analyze', ['--version']).status === 0 ? false : 'systemd is not installed';

describe('a worker from the tarball', () => {
  const app = new Application();
  let cluster: ClusterUnderTest;
  let worker: TestProcess | undefined;

  before(async () => {
    await app.install([]);
    cluster = await ClusterUnderTest.start(4, '--workers', '0');
  });
  after(async () => {
    await worker?.kill();
    await cluster?.remove();
    app.remove();
  });

  it('the command that zkraft admin workers invite prints joins a worker, which proves a task and exits when it is revoked', async () => {
    const home = app.path('home');
    mkdirSync(home);
    chmodSync(app.directory, 0o755);
    if (isRoot) chownSync(home, NOBODY, NOBODY);
    // Copy Node, because the unprivileged user may have no access to its directory.
    copyFileSync(process.execPath, app.path('node_modules/.bin/node'));
    const command = await app.node('node_modules/.bin/zkraft', 'admin', 'workers', 'invite', '--dir', cluster.dir);
    assert.match(command, /^zkraft worker --join \S+$/);
    worker = new TestProcess('the worker', ['-c', `exec ${command}`], {
      command: '/bin/sh',
      cwd: home,
      env: { PATH: app.path('node_modules/.bin'), HOME: home },
      ...(isRoot && { uid: NOBODY, gid: NOBODY }),
    });

    const client = createClient({ url: cluster.gatewayUrl });
    const { task_id: taskId } = await client.submitMerkleTask({ leaves: [11n, 22n, 33n], leaf_index: 1, depth: 4 });
    const task = await Promise.race([
      client.waitForTask(taskId, { timeoutMs: 300_000 }),
      worker.closed.then(() => undefined),
    ]);
    assert.equal(task?.status, 'completed', worker.tail());
    assert.notEqual(statSync(join(home, '.zkraft/worker/identity.json')).uid, 0);

    const revoked = await zkraft(['admin', 'workers', 'revoke', task?.worker_id ?? '', '--dir', cluster.dir]);
    assert.equal(revoked.code, 0, revoked.stderr);
    assert.equal(await worker.closed, 2, worker.tail());
    const output = worker.stdout + worker.stderr;
    assert.match(output, /"level":"fatal".*"code":"worker_revoked"/);
    assert.ok(!output.includes(command.split('.')[1] ?? ''), 'the worker must not log the secret');
  });

  it('systemd-analyze accepts the unit in the tarball without a warning', { skip: withoutSystemd }, () => {
    const { status, stderr } = spawnSync('systemd-analyze', ['verify', app.path(UNIT)], { encoding: 'utf8' });
    assert.deepEqual([status, stderr.split('\n').filter((line) => line.includes('zkraft'))], [0, []]);
  });
});
