/** Conformance tests for `ArtifactStore`, shared by the directory and PostgreSQL implementations. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { describe, test } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import {
  type ArtifactStore,
  type CircuitManifest,
  encodeManifest,
  type ManifestFile,
} from '../../src/prover/internal.ts';

const CHUNK_BYTES = 256 * 1024;

/** Registers the tests. `open` must return an empty store on each call. */
export function artifactStoreConformance(name: string, open: () => Promise<ArtifactStore>): void {
  describe(`artifacts in ${name}`, () => {
    for (const bytes of [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 5 * CHUNK_BYTES + 17]) {
      test(`a blob of ${bytes} bytes can be read in full and from an offset`, async () => {
        const { blobs } = await open();
        const content = new Uint8Array(randomBytes(bytes));
        const digest = await blobs.put(content);
        assert.equal(digest, sha256Hex(content));
        assert.equal(await blobs.has(digest), true);
        assert.equal(await blobs.size(digest), bytes);
        assert.deepEqual(new Uint8Array(await blobs.get(digest)), content);
        for (const offset of new Set([0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, bytes - 1, bytes])) {
          if (offset < 0 || offset > bytes) continue;
          const parts: Uint8Array[] = [];
          for await (const part of blobs.read(digest, offset)) {
            assert.ok(part.length > 0 && part.length <= CHUNK_BYTES);
            parts.push(part);
          }
          assert.ok(Buffer.concat(parts).equals(content.subarray(offset)), `from offset ${offset}`);
        }
      });
    }

    test('blobs.write() adds a blob only if the stream has the declared size and digest', async () => {
      const { blobs } = await open();
      const content = new Uint8Array(randomBytes(2 * CHUNK_BYTES + 5));
      const file = { digest: sha256Hex(content), bytes: content.length };
      const [head, tail] = [content.subarray(0, CHUNK_BYTES + 7), content.subarray(CHUNK_BYTES + 7)];
      for (const chunks of [[head], [tail, head], [head, tail, tail]]) {
        await assert.rejects(blobs.write(file, chunks), { code: 'artifact_corrupt' });
        assert.equal(await blobs.has(file.digest), false);
      }
      await blobs.write(file, [head, tail]);
      assert.deepEqual(await blobs.get(file.digest), content);
    });

    test('concurrent blobs.put() calls with the same bytes return the same digest', async () => {
      const { blobs } = await open();
      const content = new Uint8Array(randomBytes(CHUNK_BYTES + 5));
      const digests = await Promise.all(Array.from({ length: 8 }, () => blobs.put(content)));
      assert.deepEqual([...new Set(digests)], [sha256Hex(content)]);
      assert.deepEqual(new Uint8Array(await blobs.get(sha256Hex(content))), content);
    });

    test('reading a blob by an unknown or malformed digest fails with artifact_not_found', async () => {
      const { blobs } = await open();
      assert.equal(await blobs.has('00'.repeat(32)), false);
      for (const digest of ['00'.repeat(32), 'no digest', '../../etc/passwd', '']) {
        await assert.rejects(blobs.size(digest), { code: 'artifact_not_found' });
        await assert.rejects(blobs.get(digest), { code: 'artifact_not_found' });
        await assert.rejects(
          async () => {
            for await (const _ of blobs.read(digest));
          },
          { code: 'artifact_not_found' },
        );
      }
    });

    test('concurrent circuits.pin() calls with different manifests for one circuit ID all return the same manifest', async () => {
      const store = await open();
      assert.equal(await store.circuits.find('square'), undefined);
      const digests = await Promise.all(Array.from({ length: 6 }, (_, i) => storeCircuit(store, 'square', i)));
      const pinned = await Promise.all(digests.map((digest) => store.circuits.pin('square', digest)));
      const winner = pinned[0];
      assert.ok(winner && digests.includes(winner.digest));
      for (const other of pinned) assert.deepEqual(other, winner);
      assert.deepEqual(await store.circuits.find('square'), winner);
      const manifest = JSON.parse(Buffer.from(await store.blobs.get(winner.digest)).toString('utf8'));
      assert.deepEqual(winner.manifest, manifest);
    });

    test('circuits.list() returns the circuits sorted by ID', async () => {
      const store = await open();
      assert.deepEqual(await store.circuits.list(), []);
      for (const id of ['square', 'cube', 'a.b_c-1']) {
        await store.circuits.pin(id, await storeCircuit(store, id, 0));
      }
      assert.deepEqual(
        (await store.circuits.list()).map(({ circuitId }) => circuitId),
        ['a.b_c-1', 'cube', 'square'],
      );
    });

    test('circuits.pin() rejects a manifest for a different circuit, a malformed manifest and a malformed circuit ID', async () => {
      const store = await open();
      const digest = await storeCircuit(store, 'square', 0);
      await assert.rejects(store.circuits.pin('cube', digest), { code: 'invalid_request', field: 'circuitId' });
      for (const text of ['{', '7', '{"version":2}']) {
        const garbage = await store.blobs.put(new TextEncoder().encode(text));
        await assert.rejects(store.circuits.pin('cube', garbage), { code: 'artifact_corrupt' });
      }
      await assert.rejects(store.circuits.pin('../x', digest), { code: 'invalid_request' });
      assert.deepEqual(await store.circuits.list(), []);
    });

    test('circuits.pin() fails with artifact_not_found if the manifest is not in the blob store', async () => {
      const { circuits } = await open();
      await assert.rejects(circuits.pin('merkle-8', '00'.repeat(32)), { code: 'artifact_not_found' });
      assert.equal(await circuits.find('square'), undefined);
    });
  });
}

/** Stores four placeholder files and a manifest that are unique to `variant`. Returns the manifest's digest. */
export async function storeCircuit(store: ArtifactStore, circuitId: string, variant: number): Promise<string> {
  const file = async (text: string): Promise<ManifestFile> => {
    const content = new TextEncoder().encode(`${text} of ${circuitId}, variant ${variant}`);
    return { digest: await store.blobs.put(content), bytes: content.length };
  };
  const manifest: CircuitManifest = {
    version: 1,
    circuitId,
    circuitType: 'custom',
    proofSystem: 'groth16',
    curve: 'bn254',
    trustedSetup: 'single-party',
    setupCheck: 'made-here',
    publicSignals: ['root', 'externalHash'],
    constraints: 3,
    wires: 4,
    createdAt: '2026-01-02T03:04:05Z',
    files: {
      r1cs: await file('r1cs'),
      wasm: await file('wasm'),
      zkey: await file('zkey'),
      vkey: await file('vkey'),
    },
  };
  return store.blobs.put(encodeManifest(manifest));
}
