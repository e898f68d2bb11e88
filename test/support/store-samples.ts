/** Sample data for store tests: new tasks, and the task state updates that the leader writes to the database. */
import { fromBytesBE, sha256 } from '../../src/common/index.ts';
import type { NewBatch, NewTask, TaskProjection, WorkerStatus } from '../../src/store/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';

const element = (seed: string, name: string): bigint => fromBytesBE(sha256(seed, name).subarray(1));

/** Builds the payload and input of a depth-8 Merkle task. The task is unprovable: the path does not match the root. */
export function sampleContent(seed: string, leafIndex = 1): Pick<NewTask, 'payload' | 'input'> {
  const siblings = new Array<bigint>(8).fill(element(seed, 'sibling'));
  return merkleTask({ root: element(seed, 'root'), leaf: element(seed, 'leaf'), leafIndex, siblings }, 0n);
}

/** Builds a batch from `seed`, with one item for each leaf index. */
export function sampleBatch(seed: string, leafIndices: readonly number[], overrides: Partial<NewBatch> = {}): NewBatch {
  const { payload: _payload, input: _input, ...shared } = sampleTask(seed);
  const items = leafIndices.map((leafIndex) => sampleContent(seed, leafIndex));
  return { ...shared, contentHash: sha256(seed, ` batch ${leafIndices}`), items, ...overrides };
}

/** Builds a task from `seed`. Equal seeds produce identical requests. */
export function sampleTask(seed: string, overrides: Partial<NewTask> = {}): NewTask {
  return {
    owner: 'alice',
    contentHash: sha256(seed),
    circuitId: 'merkle-8',
    circuitDigest: 'ab'.repeat(32),
    ...sampleContent(seed),
    group: seed,
    priority: 5,
    requestId: `request-${seed}`,
    fresh: false,
    ...overrides,
  };
}

const EMPTY_PROJECTION: Omit<TaskProjection, 'taskId' | 'fenceIndex' | 'status'> = {
  attempt: 0,
  workerId: null,
  leaseEpoch: null,
  notBeforeMs: null,
  startedAtMs: null,
  completedAtMs: null,
  proof: null,
  publicSignals: null,
  errorCode: null,
  errorMessage: null,
};

export function pending(taskId: string, fenceIndex: number, overrides: Partial<TaskProjection> = {}): TaskProjection {
  return { ...EMPTY_PROJECTION, taskId, fenceIndex, status: 'pending', ...overrides };
}

export function assigned(taskId: string, fenceIndex: number, overrides: Partial<TaskProjection> = {}): TaskProjection {
  const lease = { attempt: 1, workerId: 'worker-1', leaseEpoch: fenceIndex };
  return { ...EMPTY_PROJECTION, taskId, fenceIndex, status: 'assigned', ...lease, ...overrides };
}

export function completed(taskId: string, fenceIndex: number, overrides: Partial<TaskProjection> = {}): TaskProjection {
  return {
    ...EMPTY_PROJECTION,
    taskId,
    fenceIndex,
    status: 'completed',
    attempt: 1,
    workerId: 'worker-1',
    startedAtMs: 1_700_000_000_123,
    completedAtMs: 1_700_000_000_456,
    proof: new Uint8Array(256).fill(7),
    publicSignals: new Uint8Array(64).fill(9),
    ...overrides,
  };
}

export function failed(taskId: string, fenceIndex: number, overrides: Partial<TaskProjection> = {}): TaskProjection {
  return {
    ...EMPTY_PROJECTION,
    taskId,
    fenceIndex,
    status: 'failed',
    attempt: 3,
    workerId: 'worker-1',
    completedAtMs: 1_700_000_000_456,
    errorCode: 'attempts_exhausted',
    errorMessage: 'three times',
    ...overrides,
  };
}

/** A drained worker, as the leader describes it. */
export const sampleWorker = (id: string, changes: Partial<WorkerStatus> = {}): WorkerStatus => ({
  worker_id: id,
  state: 'drained',
  liveness: 'active',
  host: 'host',
  software_version: '1.0.0',
  backends: ['wasm'],
  slots: 1,
  owners: null,
  slots_max: null,
  used: 0,
  proofs_last_minute: 0,
  speed: null,
  drained: true,
  quarantined: false,
  identity: id,
  reason: 'An administrator drained the worker.',
  unschedulable_reason: 'drained',
  notes: ['short_of_cpu'],
  bad_proofs: 0,
  cached_circuits: 0,
  session_id: 1,
  certificate_expires_at: null,
  ended_at: null,
  tasks_retried: null,
  ...changes,
});
