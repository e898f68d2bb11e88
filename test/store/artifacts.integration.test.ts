import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Client } from 'pg';
import { sha256Hex } from '../../src/common/index.ts';
import { openDirectoryArtifacts } from '../../src/prover/index.ts';
import type { Store } from '../../src/store/index.ts';
import { artifactStoreConformance, storeCircuit } from '../support/artifact-conformance.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { eventually, openTestStore } from './support.ts';

let postgres: TestPostgres;
let scratch: string;
const stores: Store[] = [];

before(async () => {
  scratch = temporaryDirectory('test-artifacts');
  postgres = await startTestPostgres();
});
after(async () => {
  for (const store of stores) await store.close();
  await postgres?.stop();
});

async function open() {
  const url = await postgres.createDatabase();
  const store = await openTestStore({ connectionString: url, maxConnections: 6, idleConnections: 0 });
  stores.push(store);
  return { url, artifacts: store.artifacts };
}

artifactStoreConformance('a directory', () => openDirectoryArtifacts(mkdtempSync(join(scratch, 'store-'))));
artifactStoreConformance('PostgreSQL', async () => (await open()).artifacts);

test('reading a blob with a modified or missing chunk fails with artifact_corrupt', async () => {
  const { url, artifacts } = await open();
  const digest = await artifacts.blobs.put(new Uint8Array(randomBytes(300_000)));
  await execute(url, `UPDATE blob_chunks SET content = set_byte(content, 9, get_byte(content, 9) # 1) WHERE seq = 1`);
  await assert.rejects(artifacts.blobs.get(digest), { code: 'artifact_corrupt' });
  await execute(url, 'DELETE FROM blob_chunks WHERE seq = 1');
  await assert.rejects(artifacts.blobs.get(digest), { code: 'artifact_corrupt' });
});

test("one owner's downloads of large blobs use two connections, and none while their readers wait [mutant:file-reads-unshared]", async () => {
  const { url, artifacts } = await open();
  const content = randomBytes(2 ** 20 + 1);
  const second = await artifacts.blobs.put(randomBytes(content.length));
  const digest = await artifacts.blobs.put(content);
  const client = new Client({ connectionString: url });
  await client.connect();
  await client.query('BEGIN; LOCK blob_chunks');
  const firstChunk = (blob: string, owner: string) =>
    artifacts.blobs.read(blob, 0, owner)[Symbol.asyncIterator]().next();
  const firstChunks = Array.from({ length: 8 }, (_, i) => firstChunk(i % 2 === 0 ? digest : second, 'alice'));
  const blocked = async () =>
    (await client.query(`SELECT FROM pg_locks WHERE relation = 'blob_chunks'::regclass AND NOT granted`)).rowCount ?? 0;
  await eventually(async () => assert.ok((await blocked()) >= 2));
  // This query enters the pool of six connections behind those of all readers.
  assert.equal(await artifacts.blobs.size(digest), content.length);
  try {
    assert.equal(await blocked(), 2);
    // Another owner does not wait behind them, even for the same file.
    firstChunks.push(firstChunk(digest, 'bob'));
    await eventually(async () => assert.equal(await blocked(), 3));
  } finally {
    await client.end();
  }
  await Promise.all(firstChunks);
  assert.ok(content.equals(await artifacts.blobs.get(digest)));
});

test('a circuit cannot be pinned if a file listed in its manifest is missing', async () => {
  const { url, artifacts } = await open();
  const digest = await storeCircuit(artifacts, 'square', 0);
  await execute(url, 'DELETE FROM blobs WHERE digest = $1', [
    Buffer.from(sha256Hex('zkey of square, variant 0'), 'hex'),
  ]);
  await assert.rejects(artifacts.circuits.pin('square', digest), { code: 'artifact_not_found' });
  assert.equal(await artifacts.circuits.find('square'), undefined);
});

test("a prefix selects one version, an ambiguous prefix is an error, and other owners' versions do not count", async () => {
  const { url, artifacts } = await open();
  const byPrefix = new Map<string, string>();
  let text = '0';
  for (; !byPrefix.has(sha256Hex(text).slice(0, 4)); text = `${byPrefix.size}`) {
    byPrefix.set(sha256Hex(text).slice(0, 4), text);
  }
  const prefix = sha256Hex(text).slice(0, 4);
  const digests = await Promise.all([text, `${byPrefix.get(prefix)}`].map((t) => artifacts.blobs.put(Buffer.from(t))));
  await execute(
    url,
    `INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, cost)
     SELECT decode(unnest($1::text[]), 'hex'), 'alice', 'c', '{"circuitId": "c", "owner": "alice"}', '{}'`,
    [digests],
  );
  const { circuits } = artifacts;
  for (const digest of digests)
    assert.equal((await circuits.findVersion('alice', 'c', digest.slice(0, 7)))?.digest, digest);
  await assert.rejects(circuits.findVersion('alice', 'c', prefix), {
    code: 'invalid_request',
    message: `circuit_version ${prefix} is ambiguous: it matches ${digests.sort().join(' and ')}; give more digits`,
  });
  assert.equal(await circuits.findVersion('bob', 'c', prefix), undefined);
  assert.equal(await circuits.findBuiltInVersion(prefix, 'version'), undefined);
});
