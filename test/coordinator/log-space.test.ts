/** Tests the two limits that bound an owner's space in the Raft log: the size of an entry, and the number of entries. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { ELEMENT_BYTES } from '../../src/common/index.ts';
import { ChunkPlan, plannedSize } from '../../src/coordinator/scheduler/chunks.ts';
import type { WorkerView } from '../../src/coordinator/scheduler/index.ts';
import { encodeCommand } from '../../src/coordinator/state/index.ts';
import { PUBLIC_SIGNALS_MAX } from '../../src/prover/artifacts/types.ts';
import { systemRuntime } from '../../src/raft/node/index.ts';
import { DiskStallWatch } from '../../src/raft/storage/index.ts';
import type { ReadyTask, ScheduledVersion } from '../../src/store/index.ts';
import { createTestNode, MemoryNodeStorage } from '../raft/node/memory-node.ts';
import { completionOf } from './completion.ts';

/** The limit that docs/reference/bounds.md states. */
const ENTRY_BYTES_MAX = 176 * 1024;
const NAME = 'n'.repeat(128);
const DIGEST = 'd'.repeat(64);
const NOW_MS = 2e12;

/** Encodes the largest assignment that the scheduler plans for tasks that `failedWorkers` workers have failed. */
function largestAssignment(failedWorkers: number, signals = 1): Uint8Array {
  const worker = {
    slots: 1,
    chunkMax: 1e9,
    tasksMax: 1e9,
    freeTaskBytes: 1e9,
    freeBytes: 1e9,
    running: new Map(),
  } as WorkerView;
  const cost = { measured: true, witnessMs: 0, proveMs: 1, keyBytes: 1, proofBytes: 1 };
  const circuit = { cost, manifest: { publicSignals: new Array(signals).fill('out') } } as unknown as ScheduledVersion;
  const failure = {
    workerId: NAME,
    identity: NAME,
    invitation: `certificate:${NAME}`,
    fault: 'circuit',
    epoch: 1e12,
    index: 1e12,
  };
  const item = {
    id: randomUUID(),
    requestId: 'r'.repeat(64),
    payload: { kind: 'circuit', bound: 'f'.repeat(Math.ceil(signals / 4)), digest: DIGEST },
    inputBytes: 8_192,
    attempt: 25,
    failures: { excused: 20, recent: new Array(failedWorkers).fill({ ...failure, code: 'c'.repeat(32) }) },
  } as unknown as ReadyTask;
  const plan = new ChunkPlan();
  plan.start(item, worker, plannedSize(item, circuit, worker));
  while (plan.join(item));
  const items = plan.take().flatMap(({ rows }) => rows);
  const retry = { attemptsMax: 5, backoffBaseMs: 1_000, backoffCapMs: 60_000 };
  const names = { owner: NAME, circuitId: NAME, circuitDigest: DIGEST, workerId: NAME };
  return encodeCommand({ kind: 'chunk_assigned', ...names, items, retry, sessionId: 1e12 }, NOW_MS);
}

const lease = { taskId: randomUUID(), workerId: NAME, attempt: 25, epoch: 1e12 };
const base64 = (bytes: number): string => Buffer.alloc(bytes).toString('base64');
const completion = (signals: number): Uint8Array =>
  encodeCommand(completionOf(lease, base64(256), base64(signals * ELEMENT_BYTES)), NOW_MS);

test("the largest entries that an owner's tasks can cause are within the limit [mutant:log-entries-unbounded]", () => {
  const entries = [
    completion(PUBLIC_SIGNALS_MAX),
    encodeCommand({ kind: 'tasks_preempted', leases: new Array(512).fill(lease) }, NOW_MS),
    encodeCommand({ kind: 'chunk_expired', leases: new Array(128).fill(lease), code: NAME, message: NAME }, NOW_MS),
    // A chunk of 128 tasks has at most 190 public signals.
    ...[1, 190, PUBLIC_SIGNALS_MAX].flatMap((signals) =>
      [0, 1, 2, 8].map((failed) => largestAssignment(failed, signals)),
    ),
  ];
  for (const { length } of entries) assert.ok(length <= ENTRY_BYTES_MAX, `an entry has ${length} bytes`);
});

test("an owner's largest entries are discarded as fast as they are added, and keep out no other entry [mutant:log-not-compacted]", async (t) => {
  const stall = new DiskStallWatch({ electionTimeoutMs: 60_000, now: systemRuntime.now });
  const storage = new MemoryNodeStorage('n1', stall);
  const create = t.mock.method(storage, 'create');
  const snapshots = { intervalMs: 1e9, threshold: 8, trailingEntries: 10 };
  const node = createTestNode<number>({ name: 'n1', raftAddress: '', bootstrap: true }, { storage, stall, snapshots });
  await node.open();
  t.after(() => node.close());
  await node.start({ apply: ({ data }) => data.length, snapshot: () => new Uint8Array(1), restore: () => {} });
  while (node.status().state !== 'Leader') await turn();
  const { log } = (await create.mock.calls[0]?.result) ?? assert.fail();
  const [large, small] = [largestAssignment(1), completion(2)];
  for (let i = 1; i <= 100; i++) {
    const entry = i % 10 === 0 ? small : large;
    const { index, result } = await node.propose(entry);
    assert.equal(result, entry.length);
    while (index - node.status().snapshotIndex >= snapshots.threshold) await turn();
    const retained = index - log.firstIndex() + 1;
    assert.ok(retained <= snapshots.threshold + snapshots.trailingEntries, `${retained} entries are retained`);
  }
});
