/** A worker as the scheduler sees it. */
import { WORKER_LEASES_BASE, WORKER_PROTOCOL } from '../../src/common/rpc/index.ts';
import { WORKER_TASK_BYTES_MAX } from '../../src/coordinator/scheduler/chunks.ts';
import { RELIABILITY, type WorkerView } from '../../src/coordinator/scheduler/policy.ts';

export const workerView = (id: string, fields: Partial<WorkerView> = {}): WorkerView => ({
  id,
  sessionId: 1,
  slots: 2,
  freeSlots: 2,
  protocol: WORKER_PROTOCOL,
  softwareVersion: '0.1.9',
  chunkMax: 1,
  tasksMax: WORKER_LEASES_BASE,
  freeTaskBytes: WORKER_TASK_BYTES_MAX,
  memoryBytes: 100,
  freeBytes: 100,
  running: new Map(),
  loadedCircuits: new Set(),
  isConnected: true,
  isReserved: false,
  taskKinds: ['merkle'],
  cachedCircuits: new Set<string>(),
  identity: id,
  invitation: `certificate:${id}`,
  reliability: () => RELIABILITY.new,
  loadMax: 3,
  admits: () => true,
  ...fields,
});
