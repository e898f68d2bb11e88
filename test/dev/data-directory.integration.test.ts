/** Tests the format check, the master key file and the circuit keys of `zkraft dev` and `zkraft cluster up`. */
import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { openStoreWithKeyFile, publishKeys } from '../../src/dev/data-directory.ts';
import { encryptionKeyFile, postgresDir } from '../../src/dev/local-network.ts';
import { KIND_ENTRIES } from '../../src/dev/postgres/layout.ts';
import { openDirectoryArtifacts } from '../../src/prover/internal.ts';
import { generateMasterKey } from '../../src/store/index.ts';
import { createRaftDirectory, digestsOf, setFormat } from '../raft/storage/raft-directory.ts';
import { HOUR_MS } from '../store/support.ts';
import { FREE_PORTS, zkraft } from '../support/cli.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

it('a new data directory gets an owner-only master key file, and a lost, wrong or malformed key file is an error', async (t) => {
  const dir = temporaryDirectory('key-file');
  const postgres = await startTestPostgres();
  t.after(() => postgres.stop());
  const options = { connectionString: await postgres.createDatabase(), statementTimeoutMs: HOUR_MS };
  const insert = async (): Promise<string> => {
    const store = await openStoreWithKeyFile(dir, options);
    return (await store.tasks.insert(sampleTask('task')).finally(() => store.close())).task.id;
  };
  const id = await insert();
  const file = encryptionKeyFile(dir);
  assert.equal(statSync(file).mode & 0o777, 0o600);
  const key = readFileSync(file, 'utf8');

  rmSync(file);
  await assert.rejects(insert, { code: 'encryption_key_missing', message: /encryption\.key is missing; restore/ });
  assert.deepEqual(readdirSync(dir), []);
  writeFileSync(file, generateMasterKey());
  await assert.rejects(insert, { code: 'encryption_key_wrong' });
  writeFileSync(file, key + key.slice(1));
  await assert.rejects(
    insert,
    ({ message }: Error) => /key 2 .*64 hex/.test(message) && !message.includes(key.slice(1, 20)),
  );
  writeFileSync(file, `${generateMasterKey()}\r\n${key}`);
  assert.equal(await insert(), id);
});

for (const [command, flags, raft] of [
  ['dev', [...FREE_PORTS, '--data-dir'], 'raft'],
  ['cluster up', ['--dir'], 'coordinator-1/raft'],
  ['admin migrate up', ['--dir'], 'raft'],
] as const) {
  it(`${command} refuses a directory of a later format before it writes a file`, async () => {
    const dir = temporaryDirectory('later');
    cpSync((await createRaftDirectory(true, 1)).dir, join(dir, raft), { recursive: true });
    mkdirSync(join(postgresDir(dir), KIND_ENTRIES.embedded), { recursive: true });
    await setFormat(join(dir, raft), 3);
    const found = await digestsOf(dir);
    const { code, stderr } = await zkraft([...command.split(' '), ...flags, dir]);
    assert.equal(code, 2, stderr);
    assert.ok(stderr.includes(`move ${dir} aside`), stderr);
    assert.deepEqual(await digestsOf(dir), found);
  });
}

it('cluster up reads the kernel from the environment, and ignores the variables of other settings', async () => {
  // Without a valid port, no cluster starts even if the kernel is accepted.
  const args = ['cluster', 'up', '--dir', temporaryDirectory('cluster'), '--first-port', '0'];
  const { stderr } = await zkraft(args, { ZKRAFT_KERNEL: 'fast', ZKRAFT_AUTH_MODE: 'none of them' });
  assert.match(stderr, /Ignoring (?!.*ZKRAFT_KERNEL).*ZKRAFT_AUTH_MODE.*\n.*ZKRAFT_KERNEL.*config_invalid/);
});

it('keys that another directory has are published instead of new ones', async (t) => {
  const [dir, reusedKeysDir] = [temporaryDirectory('cluster'), temporaryDirectory('reused')];
  await putMerkleKeys(reusedKeysDir, [4]);
  const postgres = await startTestPostgres();
  t.after(() => postgres.stop());
  const connectionString = await postgres.createDatabase();
  const store = await openStoreWithKeyFile(dir, { connectionString, statementTimeoutMs: HOUR_MS });
  const published = await publishKeys(store, { dir, reusedKeysDir, depths: [4], onProgress: () => {} })
    .then(() => store.artifacts.circuits.find('merkle-4'))
    .finally(() => store.close());
  const original = await (await openDirectoryArtifacts(reusedKeysDir)).circuits.find('merkle-4');
  assert.equal(published?.digest, original?.digest ?? 'missing');
});
