import assert from 'node:assert/strict';
import { readdir, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { sha256Hex } from '../../../src/common/index.ts';
import {
  type ArtifactStore,
  type CircuitManifest,
  encodeManifest,
  openDirectoryArtifacts,
  parseManifest,
} from '../../../src/prover/internal.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

async function freshStore(): Promise<{ dir: string; store: ArtifactStore }> {
  const dir = temporaryDirectory('artifacts');
  return { dir, store: await openDirectoryArtifacts(dir) };
}

async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const all: Uint8Array[] = [];
  for await (const chunk of chunks) all.push(chunk);
  return all;
}

const FILE = { digest: 'a'.repeat(64), bytes: 10 };
const MERKLE: CircuitManifest = {
  version: 1,
  circuitId: 'merkle-8',
  circuitType: 'merkle',
  depth: 8,
  proofSystem: 'groth16',
  curve: 'bn254',
  trustedSetup: 'single-party',
  setupCheck: 'made-here',
  publicSignals: ['root', 'externalHash'],
  constraints: 1938,
  wires: 1949,
  createdAt: '2026-01-02T03:04:05.678Z',
  files: { r1cs: FILE, wasm: FILE, zkey: FILE, vkey: FILE },
};

describe('circuit manifests', () => {
  it('circuit manifests are encoded with sorted keys and no whitespace, regardless of property order', () => {
    const bytes = encodeManifest(MERKLE);
    const shuffled = Object.fromEntries(Object.entries(MERKLE).reverse()) as unknown as CircuitManifest;
    assert.deepEqual(encodeManifest(shuffled), bytes);
    assert.deepEqual(parseManifest(bytes), MERKLE);
    assert.match(
      new TextDecoder().decode(bytes),
      /^\{"circuitId":"merkle-8","circuitType":"merkle","constraints":1938,/,
    );
  });

  it('circuit manifests are rejected if the encoding is not canonical', () => {
    const canonical = new TextDecoder().decode(encodeManifest(MERKLE));
    for (const other of [
      `${canonical}\n`,
      canonical.replace(':', ': '),
      JSON.stringify(MERKLE),
      '',
      '[]',
      'null',
      '{',
    ]) {
      assert.throws(() => parseManifest(text(other)), isCodedError('artifact_corrupt'), other);
    }
    assert.throws(
      () => parseManifest(new Uint8Array(2 ** 21 + 1).fill(0x20)),
      isCodedError('artifact_corrupt', /at most/),
    );
    assert.throws(() => parseManifest(Uint8Array.of(0xff, 0xfe)), isCodedError('artifact_corrupt', /not JSON/));
  });

  it('circuit manifests are rejected if a field is missing, unknown or invalid', () => {
    const assertRejected = (change: object, message: RegExp): void => {
      assert.throws(
        () => encodeManifest({ ...MERKLE, ...change } as CircuitManifest),
        isCodedError('artifact_corrupt', message),
      );
    };
    for (const key of Object.keys(MERKLE).filter((name) => name !== 'createdAt')) {
      const { [key as 'version']: _, ...rest } = MERKLE;
      assert.throws(() => encodeManifest(rest as CircuitManifest), isCodedError('artifact_corrupt', new RegExp(key)));
    }
    assertRejected({ extra: 1 }, /unknown field manifest\.extra/);
    assertRejected({ version: 2 }, /version/);
    assertRejected({ circuitId: '../merkle-8' }, /circuitId/);
    assertRejected({ circuitId: 'merkle-9' }, /depth 8, which does not match its ID merkle-9/);
    assertRejected({ depth: 9 }, /depth 9, which does not match its ID merkle-8/);
    assertRejected({ publicSignals: ['externalHash', 'root'] }, /must list the public signals/);
    assertRejected({ circuitType: 'custom' }, /reserved ID merkle-8 for a custom circuit/);
    assertRejected({ circuitType: 'custom', circuitId: 'mine' }, /depth for a custom circuit/);
    assertRejected({ trustedSetup: 'trust me' }, /trustedSetup/);
    assertRejected({ setupCheck: '' }, /setupCheck/);
    assertRejected({ curve: 'bls12-381' }, /curve/);
    assertRejected({ constraints: -1 }, /constraints/);
    assertRejected({ wires: 1.5 }, /wires/);
    assertRejected(
      { publicInputs: [{ nameHash: '0'.repeat(16), position: 1, length: 2 }] },
      /publicInputs\[0\]\.length/,
    );
    assertRejected({ createdAt: 'yesterday' }, /createdAt/);
    assertRejected({ files: { ...MERKLE.files, zkey: { digest: 'A'.repeat(64), bytes: 1 } } }, /files\.zkey\.digest/);
    assertRejected(
      { files: { ...MERKLE.files, zkey: { digest: 'a'.repeat(64), bytes: 2 ** 40 } } },
      /files\.zkey\.bytes/,
    );
    assertRejected({ files: { ...MERKLE.files, more: FILE } }, /files\.more/);
    assertRejected({ files: { ...MERKLE.files, wireNames: { digest: '', bytes: 1 } } }, /files\.wireNames\.digest/);
    const { depth: _, ...custom } = { ...MERKLE, circuitType: 'custom', circuitId: 'mine' };
    assert.throws(
      () => encodeManifest({ ...custom, files: { ...MERKLE.files, wireNames: FILE } } as CircuitManifest),
      isCodedError('artifact_corrupt', /wire names for a custom circuit/),
    );
  });

  it('the manifest of a Merkle circuit is valid with or without a wire names file', () => {
    const named = { ...MERKLE, files: { ...MERKLE.files, wireNames: FILE } };
    assert.deepEqual(parseManifest(encodeManifest(named)), named);
    assert.equal(parseManifest(encodeManifest(MERKLE)).files.wireNames, undefined);
  });
});

describe('the directory blob store', () => {
  it('the blob store returns a stored blob in full, in chunks and from an offset, and reports its size', async () => {
    const { store } = await freshStore();
    const bytes = Uint8Array.from({ length: 600_000 }, (_, i) => (i * 7) % 251);
    const digest = await store.blobs.put(bytes);
    assert.equal(digest, sha256Hex(bytes));
    assert.equal(await store.blobs.put(bytes), digest);
    assert.deepEqual(await store.blobs.get(digest), bytes);
    assert.equal(await store.blobs.size(digest), bytes.length);
    assert.equal(await store.blobs.has(digest), true);
    const chunks = await collect(store.blobs.read(digest));
    assert.ok(chunks.every((chunk) => chunk.length <= 256 * 1024));
    assert.deepEqual(Buffer.concat(chunks), Buffer.from(bytes));
    assert.deepEqual(Buffer.concat(await collect(store.blobs.read(digest, 599_990))), Buffer.from(bytes.slice(-10)));
    assert.deepEqual(await collect(store.blobs.read(digest, 600_000)), []);
    assert.deepEqual(await store.blobs.get(await store.blobs.put(new Uint8Array())), new Uint8Array());
  });

  it('the blob store reports artifact_not_found for unknown and malformed digests', async () => {
    const { store } = await freshStore();
    for (const digest of ['0'.repeat(64), '', '../../etc/passwd', 'A'.repeat(64)]) {
      await assert.rejects(store.blobs.get(digest), isCodedError('artifact_not_found'));
      await assert.rejects(store.blobs.size(digest), isCodedError('artifact_not_found'));
      await assert.rejects(collect(store.blobs.read(digest)), isCodedError('artifact_not_found'));
    }
    assert.equal(await store.blobs.has('0'.repeat(64)), false);
  });

  it('reading a blob whose file was modified, truncated or extended fails until the blob is stored again', async () => {
    const { dir, store } = await freshStore();
    const bytes = text('original content');
    const digest = await store.blobs.put(bytes);
    const path = join(dir, 'blobs', digest.slice(0, 2), digest);
    for (const damage of ['original Content', 'original', 'original content, and more', '']) {
      await writeFile(path, damage);
      await assert.rejects(store.blobs.get(digest), isCodedError('artifact_corrupt', /remove/));
      await store.blobs.put(bytes);
      assert.deepEqual(await store.blobs.get(digest), bytes);
    }
  });

  it('the blob store uses owner-only permissions and leaves no temporary files', async () => {
    const { dir, store } = await freshStore();
    const digest = await store.blobs.put(text('private'));
    const path = join(dir, 'blobs', digest.slice(0, 2), digest);
    assert.equal((await stat(path)).mode & 0o777, 0o600);
    for (const directory of ['blobs', 'circuits', 'tmp', join('blobs', digest.slice(0, 2))]) {
      assert.equal((await stat(join(dir, directory))).mode & 0o777, 0o700, directory);
    }
    await store.circuits.pin('merkle-8', await store.blobs.put(encodeManifest(MERKLE)));
    assert.deepEqual(await readdir(join(dir, 'tmp')), []);
  });

  it('opening the artifact store deletes old temporary files and keeps recent ones', async () => {
    const { dir } = await freshStore();
    for (const name of ['left', 'new']) await writeFile(join(dir, 'tmp', name), 'half');
    const hours = Date.now() / 1_000 - 7_200;
    await utimes(join(dir, 'tmp', 'left'), hours, hours);
    await openDirectoryArtifacts(dir);
    assert.deepEqual(await readdir(join(dir, 'tmp')), ['new']);
  });

  it('openDirectoryArtifacts fails with file_not_found if its path is a regular file', async () => {
    const { dir } = await freshStore();
    await writeFile(join(dir, 'file'), '');
    await assert.rejects(openDirectoryArtifacts(join(dir, 'file')), isCodedError('file_not_found', /cannot be used/));
  });
});

describe('circuit pinning', () => {
  it('circuits.pin() keeps the first manifest registered for a circuit ID and returns that manifest to later callers', async () => {
    const { store } = await freshStore();
    const first = await store.blobs.put(encodeManifest(MERKLE));
    const second = await store.blobs.put(encodeManifest({ ...MERKLE, wires: 1950 }));
    assert.equal(await store.circuits.find('merkle-8'), undefined);
    assert.equal((await store.circuits.pin('merkle-8', first)).digest, first);
    assert.equal((await store.circuits.pin('merkle-8', second)).digest, first);
    assert.equal((await store.circuits.find('merkle-8'))?.manifest.wires, 1949);
    assert.deepEqual(
      (await store.circuits.list()).map(({ digest }) => digest),
      [first],
    );
  });

  it('concurrent circuits.pin() calls with different manifests for one circuit ID all return the same manifest', async () => {
    const { dir, store } = await freshStore();
    const digests = await Promise.all(
      Array.from({ length: 20 }, (_, i) => store.blobs.put(encodeManifest({ ...MERKLE, wires: 2000 + i }))),
    );
    const pinned = await Promise.all(
      digests.map(async (digest) => (await openDirectoryArtifacts(dir)).circuits.pin('merkle-8', digest)),
    );
    assert.equal(new Set(pinned.map(({ digest }) => digest)).size, 1);
  });

  it('the artifact store rejects a manifest for the wrong circuit, a malformed circuit ID and a corrupt circuit pin file', async () => {
    const { dir, store } = await freshStore();
    const digest = await store.blobs.put(encodeManifest(MERKLE));
    await assert.rejects(
      store.circuits.pin('merkle-9', digest),
      isCodedError('invalid_request', /merkle-8, not merkle-9/),
    );
    await assert.rejects(store.circuits.pin('merkle-8', '0'.repeat(64)), isCodedError('artifact_not_found'));
    await assert.rejects(
      store.circuits.pin('merkle-8', await store.blobs.put(text('{}'))),
      isCodedError('artifact_corrupt'),
    );
    for (const id of ['', '..', 'a/b', '.hidden', 'x'.repeat(64)]) {
      await assert.rejects(store.circuits.find(id), isCodedError('invalid_request'), id);
    }
    await store.circuits.pin('merkle-8', digest);
    await writeFile(join(dir, 'circuits', 'merkle-8'), 'nothing');
    await assert.rejects(store.circuits.find('merkle-8'), isCodedError('artifact_corrupt', /remove it/));
  });
});
