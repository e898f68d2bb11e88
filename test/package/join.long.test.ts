/** Joins a worker from the `npm pack` tarball to a local cluster, as an unprivileged user. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, chownSync, copyFileSync, mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { zkraft } from '../support/cli.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { Application } from './application.ts';

const NOBODY = 65_534;
const isRoot = process.getuid?.() === 0;
const UNIT = 'node_modules/zkraft/systemd/zkraft-worker.service';
const withoutSystemd = spawnSync('systemd-analyze', ['--version']).status === 0 ? false : 'systemd is not installed';

describe('a worker from the tarball', () => {
  const app = new Application();
  let cluster: ClusterUnderTest;
  let worker: ChildProcess | undefined;

  before(async () => {
    await app.install([]);
    cluster = await ClusterUnderTest.start(4, '--workers', '0');
  });
  after(async () => {
    worker?.kill('SIGKILL');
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
    const child = spawn('/bin/sh', ['-c', `exec ${command}`], {
      cwd: home,
      env: { PATH: app.path('node_modules/.bin'), HOME: home },
      ...(isRoot && { uid: NOBODY, gid: NOBODY }),
    });
    worker = child;
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
    const exited = once(child, 'close');

    const client = createClient({ url: cluster.gatewayUrl });
    const { task_id: taskId } = await client.submitMerkleTask({ leaves: [11n, 22n, 33n], leaf_index: 1, depth: 4 });
    const task = await Promise.race([client.waitForTask(taskId, { timeoutMs: 300_000 }), exited.then(() => undefined)]);
    assert.equal(task?.status, 'completed', output);
    assert.notEqual(statSync(join(home, '.zkraft/worker/identity.json')).uid, 0);

    const revoked = await zkraft(['admin', 'workers', 'revoke', task?.worker_id ?? '', '--dir', cluster.dir]);
    assert.equal(revoked.code, 0, revoked.stderr);
    assert.equal((await exited)[0], 2, output);
    assert.match(output, /\[worker_revoked\]/);
    assert.ok(!output.includes(command.split('.')[1] ?? ''), 'the worker must not log the secret');
  });

  it('systemd-analyze accepts the unit in the tarball without a warning', { skip: withoutSystemd }, () => {
    const { status, stderr } = spawnSync('systemd-analyze', ['verify', app.path(UNIT)], { encoding: 'utf8' });
    assert.deepEqual([status, stderr.split('\n').filter((line) => line.includes('zkraft'))], [0, []]);
  });
});
