/** Tests when the services store the key of `auth.first_key_sha256`. */
import assert from 'node:assert/strict';
import { after, type TestContext, test } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { newApiKey } from '../../src/store/index.ts';
import { LOCAL_GATEWAY, startService } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import { until } from '../support/polling.ts';
import { execute, startTestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

const hash = sha256Hex(newApiKey().key);
const empty = (): Promise<string> => postgres.createDatabase({ migrated: false });
const envOf = (url: string) => ({ DATABASE_URL: url, ZKRAFT_AUTH_FIRST_KEY_SHA256: hash });
const hashesIn = async (url: string) =>
  (await execute(url, "SELECT encode(hash, 'hex') AS hash FROM zkraft.api_keys")).map((row) => row.hash);

async function startCoordinator(t: TestContext, url: string, raftDir: string, ...flags: string[]) {
  const ports = ['grpc', 'http', 'raft-raft'].map((name) => `--coordinator-${name}-port=0`);
  const args = [...ports, '--coordinator-raft-raft-dir', raftDir, ...flags];
  const coordinator = await startService('coordinator', args, envOf(url));
  t.after(() => coordinator.stop());
  return coordinator;
}

test('a new cluster stores the first key, and no service stores it again in an empty database [mutant:first-key-returns]', async (t) => {
  const [original, replacement, raftDir] = [await empty(), await empty(), temporaryDirectory('raft')];
  const first = await startCoordinator(t, original, raftDir);
  assert.deepEqual(await hashesIn(original), [hash]);
  await first.stop();

  const restarted = await startCoordinator(t, replacement, raftDir);
  const joining = await startCoordinator(
    t,
    replacement,
    temporaryDirectory('raft'),
    '--coordinator-raft-bootstrap=false',
  );
  const gateway = await startService('gateway', LOCAL_GATEWAY, envOf(replacement));
  await Promise.all([restarted, joining, gateway].map((service) => service.stop()));
  assert.deepEqual(await hashesIn(replacement), []);
});

test('a cluster that was created without its database stores the first key after a restart', async (t) => {
  const [url, raftDir] = [await empty(), temporaryDirectory('raft')];
  const unreachable = `postgres://zkraft@127.0.0.1:${await freePort()}/zkraft`;
  await (await startCoordinator(t, unreachable, raftDir)).stop();
  await startCoordinator(t, url, raftDir);
  await until(async () => (await hashesIn(url)).includes(hash));
});
