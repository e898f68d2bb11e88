/** A worker with the real prover and circuit cache. Only the coordinator is fake. */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { join } from 'node:path';
import { it } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import type { SendHeartbeatRequest } from '../../src/common/rpc/index.ts';
import {
  circuitFromFiles,
  createProver,
  decodeProofUnchecked,
  loadCircuit,
  MerkleTree,
  openDirectoryArtifacts,
} from '../../src/prover/internal.ts';
import { circuitTask, encodeSignals } from '../../src/tasks/index.ts';
import { systemClock } from '../../src/worker/clock.ts';
import { startWorker } from '../../src/worker/index.ts';
import { TaskRunner } from '../../src/worker/tasks/task-runner.ts';
import { FakeCoordinator } from '../support/fake-coordinator.ts';
import { hostileCircuit, PRODUCT_MANIFEST } from '../support/hostile-calculators.ts';
import { until as poll } from '../support/polling.ts';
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
    const proof = decodeProofUnchecked(completion?.proof ?? new Uint8Array(0));
    assert.equal(await prover.verify(verificationKey, proof, [String(root), '99']), true);
    assert.equal(await prover.verify(verificationKey, proof, [String(root), '98']), false);

    // The prover proves neighbours together without sorting them, and announces each item by its position in the request.
    const events: string[] = [];
    const onItemStart = (position: number) => void events.push(`start ${position}`);
    const batch = { leaves, depth: DEPTH, leafIndices: [3, 1, 2], externalHash: 0n };
    for await (const item of prover.proveMerkleBatch(await loadCircuit(source, pinned), batch, { onItemStart }))
      events.push(`end ${item.position}`);
    const positionsOf = (kind: string) => [...new Set(events)].filter((event) => event.startsWith(kind)).join();
    assert.deepEqual([positionsOf('start'), positionsOf('end')], ['start 0,start 2,start 1', 'end 0,end 1,end 2']);

    // Heartbeats continue during the download and the proofs.
    const beats = leader.of<SendHeartbeatRequest>('sendHeartbeat').length;
    assert.ok(beats >= 2, `${beats} heartbeats`);
  } finally {
    await worker.close();
    leader.stop();
  }
});

it("while one task's witness occupies a thread, the worker's other thread proves the tasks that arrive later", async () => {
  // The witness for b = 666 never ends.
  const circuit = await circuitFromFiles(await hostileCircuit('loop'));
  await using prover = await createProver({ threads: 2 });
  const [events, emitter] = [[] as string[], new EventEmitter()];
  const record = (event: string): void => {
    events.push(event);
    emitter.emit(event);
  };
  const until = (event: string) => once(emitter, event, { signal: AbortSignal.timeout(60_000) });
  const prove = prover.prove.bind(prover);
  prover.prove = (artifacts, input, options) =>
    prove(artifacts, input, {
      ...options,
      onStage: (stage) => {
        options?.onStage?.(stage);
        record(`${input.b} ${stage}`);
      },
    });
  const runner = new TaskRunner({
    ...{ concurrency: () => 3, queueMax: () => 8, prover, circuit: async () => circuit, clock: systemClock },
    ...{ onStart() {}, onLongRunning() {}, onStageMs() {}, downloadedAtMs: () => 0 },
    onEnd: ({ lease }, { kind }) => record(`${lease.taskId} ${kind}`),
  });
  const assign = async (b: string, taskId = b): Promise<void> =>
    runner.add({
      ...circuitTask(PRODUCT_MANIFEST, await encodeSignals({ a: '6', b })),
      circuit: { circuitId: circuit.circuitId, manifestDigest: circuit.digest },
      lease: { taskId, workerId: 'w1', attempt: 1, epoch: 1n },
      ...{ requestId: '', ownerTag: '', leaseMs: 600_000, preparationMs: 600_000, timeoutMs: 600_000 },
      witnessLimits: { memoryBytes: 2 ** 24, timeoutMs: 600_000 },
    });
  try {
    // The worker is idle, so it plans to split this proof across both threads.
    await Promise.all([until('666 witness'), assign('666')]);
    for (const b of ['7', '8']) await Promise.all([until(`${b} proved`), assign(b)]);
    const stagesOf = (b: string) => ['witness', 'prove', 'verify', 'proved'].map((stage) => `${b} ${stage}`);
    assert.deepEqual(events, ['666 witness', ...stagesOf('7'), ...stagesOf('8')]);

    // A drain returns the task that has a slot but waits in the prover's queue, and keeps those that run.
    await Promise.all([until('666 witness'), assign('666', 'second')]);
    await assign('9');
    await poll(() => prover.usage.waiting === 1);
    const returned = until('9 failed');
    void runner.drain(new AbortController().signal);
    await returned;
    assert.deepEqual(
      runner.leases().map(({ taskId }) => taskId),
      ['666', 'second'],
    );
  } finally {
    runner.releaseAll();
  }
});
