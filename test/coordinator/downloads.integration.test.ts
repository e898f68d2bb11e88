/** Tests a real worker and coordinator while the worker downloads a key, or has no space for it. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { afterEach, mock } from 'node:test';
import {
  decodeProofUnchecked,
  encodeManifest,
  MerkleTree,
  openDirectoryArtifacts,
  provingFiles,
} from '../../src/prover/internal.ts';
import type { ServiceReport } from '../../src/store/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { fakeProver, gate, type StartOverrides, startTestWorker } from '../support/worker-fixtures.ts';
import { type CoordinatorFixture, DEPTH, LEAVES } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

const dir = temporaryDirectory('downloads');
const task = merkleTask((await MerkleTree.build({ leaves: LEAVES, depth: DEPTH })).path(1), 0n);

afterEach(() => {
  mock.restoreAll();
  syncBuiltinESMExports();
});

/** Adds a version of the fixture's circuit with another key, which only the fake prover accepts. */
async function addCircuit(fixture: CoordinatorFixture, declaredBytes?: number) {
  const { blobs } = proofs.artifacts;
  const key = randomBytes(2 ** 20);
  const zkey = { digest: await blobs.put(key), bytes: declaredBytes ?? key.length };
  const original = await fixture.putVersion({});
  const manifest = { ...original.manifest, files: { ...original.manifest.files, zkey } };
  const digest = await blobs.put(encodeManifest(manifest));
  fixture.store.versions.set(digest, { ...original, manifest, digest, owner: 'alice' });
  return { digest, key, zkey, totalBytes: provingFiles(manifest).reduce((sum, { bytes }) => sum + bytes, 0) };
}

/** Starts a worker with one thread, whose prover returns the fixture's proof. */
async function startWorker(fixture: CoordinatorFixture, overrides: Partial<StartOverrides> = {}) {
  const prover = fakeProver(1);
  const { proveMerkle } = prover;
  prover.proveMerkle = async (...args) => ({
    ...(await proveMerkle(...args)),
    proof: decodeProofUnchecked(proofs.proof),
  });
  return await startTestWorker({
    coordinatorAddresses: [`127.0.0.1:${fixture.coordinator.grpcPort}`],
    artifacts: await openDirectoryArtifacts(join(dir, 'cache')),
    prover,
    flushMs: 0,
    ...overrides,
  });
}

coordinatorTest(
  "a download reports its progress, lets another owner's task pass, and resumes under the next leader in the same attempt",
  async (fixture) => {
    const { digest, key, zkey, totalBytes } = await addCircuit(fixture);
    const { blobs } = proofs.artifacts;
    const read = blobs.read.bind(blobs);
    const [stall, load, sentBytes] = [gate(), gate(), 2 ** 18];
    const offsets: number[] = [];
    mock.method(blobs, 'read', async function* (file: string, offset = 0) {
      if (file === zkey.digest) offsets.push(offset);
      if (file !== zkey.digest || offset > 0) return yield* read(file, offset);
      yield key.subarray(0, sentBytes);
      await stall.wait();
    });
    let report: ServiceReport | undefined;
    mock.method(fixture.store.leaderStatus, 'report', async (latest: ServiceReport) => {
      report = latest;
    });
    const untilReported = (downloadedBytes: number) =>
      fixture.until(() => report?.preparations?.[`w1/${digest}`]?.downloadedBytes === downloadedBytes);

    await using _worker = await startWorker(fixture, {
      loadCircuit: async (_, circuit) => {
        if (circuit.digest === digest) await load.wait();
        return circuit as never;
      },
    });
    const large = fixture.submit({ ...task, circuitDigest: digest });
    await fixture.until(() => offsets.length > 0);
    const small = fixture.submit({ ...task, owner: 'bob' });
    await fixture.until(() => small.status === 'completed');
    const wireNamesBytes = fixture.store.versions.get(digest)?.manifest.files.wireNames?.bytes ?? 0;
    await untilReported(totalBytes - wireNamesBytes - zkey.bytes + sentBytes);
    assert.equal(report?.preparations?.[`w1/${digest}`]?.totalBytes, totalBytes);

    const { grpcPort } = fixture.coordinator;
    await fixture.coordinator.close();
    stall.open();
    await fixture.startCoordinator({ 'coordinator.grpc_port': grpcPort });
    await untilReported(totalBytes);
    load.open();
    await fixture.until(() => large.status === 'completed');
    assert.deepEqual([offsets, large.attempt], [[0, sentBytes], 1]);
  },
);

coordinatorTest("a task's error gives the space that its worker needs and has, and the remedy", async (fixture) => {
  mock.method(fs, 'statfs', async () => ({ bavail: 2 ** 17, bsize: 4096 }));
  syncBuiltinESMExports();
  await using _worker = await startWorker(fixture, { 'worker.cache_bytes_max': 2 ** 31 });
  for (const [bytes, code, message] of [
    [2 ** 30, 'disk_full', /worker w1, .* needs .*1 GiB.* disk has room for .*512 MiB.*; free space in its data.dir/],
    [2 ** 32, 'artifact_too_large', /needs .*4 GiB.* limited to .*2 GiB.*; raise worker.cache_bytes_max/],
  ] as const) {
    const row = fixture.submit({ ...task, circuitDigest: (await addCircuit(fixture, bytes)).digest });
    await fixture.until(() => row.errorCode === code);
    assert.match(row.errorMessage ?? '', message);
    fixture.store.requestCancel(row.id);
  }
});
