/** A worker with the real prover and circuit cache. Only the coordinator is fake. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { it } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { SendHeartbeatRequest } from '../../src/common/rpc/index.ts';
import {
  createProver,
  loadCircuit,
  MerkleTree,
  openDirectoryArtifacts,
  proofFromBytes,
} from '../../src/prover/index.ts';
import { startWorker } from '../../src/worker/index.ts';
import { FakeCoordinator } from '../support/fake-coordinator.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assignmentFor } from '../support/worker-fixtures.ts';

const DEPTH = 4;
const dir = temporaryDirectory('real');

it('a worker downloads the keys and proves a chunk, reporting wrong_path only for the item with an incorrect root', async () => {
  const source = await putMerkleKeys(join(dir, 'made'), [DEPTH]);
  const pinned = await source.circuits.find(`merkle-${DEPTH}`);
  assert.ok(pinned);
  const leader = await FakeCoordinator.start();
  const { r1cs: _, ...needed } = pinned.manifest.files;
  assert.ok(needed.wireNames, 'the Merkle circuit manifest should include wire names');
  for (const digest of [pinned.digest, ...Object.values(needed).map((file) => file.digest)]) {
    leader.blobs.set(digest, await source.blobs.get(digest));
  }
  await using prover = await createProver({ threads: 1 });
  const worker = await startWorker({
    id: 'w1',
    coordinatorAddresses: [leader.address],
    prover,
    artifacts: await openDirectoryArtifacts(join(dir, 'cache')),
    keyDir: dir,
    softwareVersion: '0.0.0',
    logger: silentLogger,
  });
  try {
    const leaves = [11n, 22n, 33n, 44n, 55n];
    const path = (await MerkleTree.build({ leaves, depth: DEPTH })).path(4);
    const { root } = path;
    const circuit = { ...pinned, depth: DEPTH };
    const right = assignmentFor('w1', circuit, { path, externalHash: 99n });
    const invalid = assignmentFor('w1', circuit, { path: { ...path, root: root + 1n }, externalHash: 99n });
    // The fake coordinator drops assignments while the worker is disconnected, so wait immediately before assigning.
    await leader.until(() => leader.streams === 1, 'the worker is registered');
    leader.assign({ ...invalid, items: [...invalid.items, ...right.items] });
    await leader.until(
      () => leader.completions.length > 0 && leader.failures.length > 0,
      'both tasks are reported',
      60_000,
    );
    assert.deepEqual([leader.failures[0]?.lease, leader.failures[0]?.code], [invalid.lease, 'wrong_path']);

    const [completion] = leader.completions;
    const signals = completion?.publicSignals.map((signal) => BigInt(`0x${Buffer.from(signal).toString('hex')}`));
    assert.deepEqual(signals, [root, 99n]);
    const { verificationKey } = await loadCircuit(source, pinned);
    const proof = proofFromBytes(completion?.proof ?? new Uint8Array(0));
    assert.equal(await prover.verify(verificationKey, proof, [String(root), '99']), true);
    assert.equal(await prover.verify(verificationKey, proof, [String(root), '98']), false);

    // Heartbeats continue during the download and the proofs.
    const beats = leader.of<SendHeartbeatRequest>('sendHeartbeat').length;
    assert.ok(beats >= 2, `${beats} heartbeats`);
  } finally {
    await worker.close();
    leader.stop();
  }
});
