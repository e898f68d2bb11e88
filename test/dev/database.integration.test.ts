/** Tests how a local network chooses its database. */
import assert from 'node:assert/strict';
import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { installServer } from '../../src/deploy/postgres-programs.ts';
import { openStoreWithKeyFile } from '../../src/dev/data-directory.ts';
import { type DatabaseChoice, startLocalDatabase } from '../../src/dev/database.ts';
import { startPrivatePostgres } from '../../src/dev/postgres/index.ts';
import { newApiKey } from '../../src/store/index.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { sampleTask } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const postgres = await startTestPostgres();
after(() => postgres.stop());

const newDir = () => temporaryDirectory('database');
const open = async (dir: string, choice: DatabaseChoice) => await (await startLocalDatabase(dir, choice)).stop();

it('a directory keeps its kind of database, and the error names the option that starts it', async () => {
  const url = await postgres.createDatabase({ migrated: false });
  const [external, embedded] = [newDir(), newDir()];
  await open(external, { url });
  for (const choice of ['auto', 'embedded', 'server'] as const) {
    await assert.rejects(open(external, choice), { code: 'config_invalid', message: /dev --database-url URL/ });
  }
  mkdirSync(join(embedded, 'postgres/embedded/data'), { recursive: true });
  for (const choice of ['server', { url }] as const) {
    await assert.rejects(open(embedded, choice), { code: 'config_invalid', message: /dev --database embedded/ });
  }
  await assert.rejects(open(embedded, 'auto'), { message: /embedded database.*PG_VERSION is missing/ });
});

it('a failed start does not commit a directory to a kind of database', async () => {
  const dir = newDir();
  await assert.rejects(open(dir, { url: 'postgresql://a:b/c' }), {
    code: 'usage',
    message: /^--database-url is invalid/,
  });
  await assert.rejects(open(dir, { url: 'postgresql://127.0.0.1:1/none' }), { code: 'database_unavailable' });
  await assert.rejects(startPrivatePostgres({ dir: join(dir, 'postgres'), binDir: dir }), { code: 'postgres_missing' });
  assert.deepEqual(readdirSync(join(dir, 'postgres')), []);
});

for (const sign of ['a cluster', 'an API key'] as const) {
  it(`a database with ${sign} of another network is refused, even with its master key`, async (t) => {
    const [dir, url] = [newDir(), await postgres.createDatabase()];
    const store = await openStoreWithKeyFile(dir, { connectionString: url });
    t.after(store.close);
    await store.tasks.insert(sampleTask('private'));
    await open(dir, { url });
    await assert.rejects(open(newDir(), { url }), { code: 'foreign_cluster' });
    const key = { name: 'ann', hash: newApiKey().hash, scopes: ['read'] } as const;
    if (sign === 'a cluster') await store.scheduling.claimCluster('production');
    else await store.keys.create(key, { actor: 'test', requestId: 'test' });
    await assert.rejects(open(dir, { url }), { code: 'foreign_cluster', field: 'database-url' });
  });
}

it("the advice to install a server names the system's own command", () => {
  assert.match(installServer('darwin'), /brew install/);
  assert.match(installServer('NAME="Linux Mint"\nID=linuxmint\nID_LIKE="ubuntu debian"\n'), /apt-get install/);
  assert.match(installServer('ID="rocky"\nID_LIKE="rhel centos fedora"\n'), /dnf install/);
  assert.match(installServer('ID=nixos\nHOME_URL="https://example.org/debian"\n'), /postgresql\.org\/download/);
});
