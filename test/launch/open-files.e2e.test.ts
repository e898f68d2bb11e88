/** Runs a gateway and a coordinator under a low limit on open files, and fills their ports with idle connections. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { FakeWorker } from '../coordinator/fake-worker.ts';
import { callCli, MAIN, succeeded } from '../support/cli.ts';
import { ZKRAFT_ENCRYPTION_KEY } from '../support/encryption.ts';
import { freePort } from '../support/free-port.ts';
import { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const LINUX_ONLY = { skip: process.platform !== 'linux' && 'the limit is read from /proc' };
const OPEN_FILES = 512;

let postgres: TestPostgres;
let databaseUrl: string;
before(async () => {
  postgres = await startTestPostgres();
  databaseUrl = await postgres.createDatabase();
});
after(() => postgres?.stop());

async function startLimited(t: TestContext, args: readonly string[]): Promise<TestProcess> {
  const shell = ['-c', `ulimit -n ${OPEN_FILES} && exec "$@"`, 'sh', process.execPath, MAIN, ...args, '--json'];
  const env = { ...process.env, DATABASE_URL: databaseUrl, ZKRAFT_ENCRYPTION_KEY };
  const service = new TestProcess(`zkraft ${args[0]}`, shell, { command: 'sh', env });
  t.after(() => service.stop());
  await service.untilReady();
  await until(() => service.stderr.includes(`limit of ${OPEN_FILES} open files`));
  return service;
}

/** Opens more idle connections than the service has descriptors, from an address that no other client uses. */
async function flood(t: TestContext, port: number): Promise<void> {
  for (let i = 0; i <= OPEN_FILES; i++) {
    const socket = connect({ port, host: '127.0.0.1', localAddress: '127.0.0.9' }).on('error', () => {});
    t.after(() => socket.destroy());
    await once(socket.resume(), 'connect');
  }
}

const portOf = (address: string | undefined): number => Number(address?.split(':').at(-1));

test('a gateway with idle connections still serves another address from its database', LINUX_ONLY, async (t) => {
  const { ready } = await startLimited(t, ['gateway', '--server-port=0', '--auth-mode=local']);
  await flood(t, portOf(ready.http));
  assert.equal((await fetch(`${ready.http}/api/v1/tasks`)).status, 200);
});

test(
  'a coordinator with idle connections on every port admits a worker and takes a snapshot',
  LINUX_ONLY,
  async (t) => {
    const raftPort = await freePort();
    const { ready } = await startLimited(t, [
      'coordinator',
      '--coordinator-grpc-port=0',
      '--coordinator-http-port=0',
      `--coordinator-raft-raft-port=${raftPort}`,
      `--coordinator-raft-raft-dir=${join(temporaryDirectory('open-files'), 'raft')}`,
      '--coordinator-raft-snapshot-interval=1s',
    ]);
    for (const port of [portOf(ready.grpc), portOf(ready.http), raftPort]) await flood(t, port);
    const raftStatus = async () =>
      succeeded(await callCli(['admin', 'raft', 'status', '--address', `127.0.0.1:${raftPort}`, '--json'])).json();
    const indexBefore = Number((await raftStatus()).applied_index);
    const worker = new FakeWorker(portOf(ready.grpc), 'w1');
    t.after(() => worker.disconnect());
    await worker.register();
    await until(async () => Number((await raftStatus()).snapshot_index) > indexBefore);
    assert.equal((await fetch(`${ready.http}/livez`)).status, 200);
  },
);
