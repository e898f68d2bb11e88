/**
 * A worker with a fast GPU and a slow link. Its link, intake, task runner and outbox are those of src/worker, and every
 * message is encoded and decoded. Only the prover and the sockets are simulated.
 */
import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { mock } from 'node:test';
import { Metadata, type MethodDefinition } from '@grpc/grpc-js';
import { Registry } from 'prom-client';
import { sha256Hex } from '../../../src/common/index.ts';
import { silentLogger as logger } from '../../../src/common/logging/index.ts';
import { registerMetrics } from '../../../src/common/metrics/index.ts';
import { CoordinatorServiceClient, type Lease } from '../../../src/common/rpc/index.ts';
import { DEFAULT_SETTINGS } from '../../../src/config/index.ts';
import { WorkerServiceDefinition } from '../../../src/coordinator/service/report-streams.ts';
import type { BatchItem, CircuitInput, ProveResult } from '../../../src/prover/types.ts';
import type { ScheduledVersion } from '../../../src/store/index.ts';
import { boundTask } from '../../../src/tasks/circuit.ts';
import { systemClock as clock } from '../../../src/worker/clock.ts';
import { WORKER_METRICS } from '../../../src/worker/health/metrics.ts';
import { Link } from '../../../src/worker/link/link.ts';
import { LIMITS } from '../../../src/worker/options.ts';
import { AssignmentIntake } from '../../../src/worker/tasks/intake.ts';
import { Reporter } from '../../../src/worker/tasks/result-reporter.ts';
import { TaskRunner } from '../../../src/worker/tasks/task-runner.ts';
import type { Network } from './network.ts';
import type { SimulatedTask } from './store.ts';
import type { WorkerSpec } from './worker.ts';

export interface FastWorkerSpec extends Pick<WorkerSpec, 'limits'> {
  readonly proofsPerSecond: number;
  /** Time that a message and its response take together. */
  readonly roundTripMs: number;
  readonly slots: number;
}

const WORKER_ID = 'fast';
/** The GPU ends a call at this interval. */
const CALL_MS = 50;
const TASK = boundTask('circuit', [], []);
const RESULT = {
  proof: {
    pi_a: ['1', '2', '1'],
    pi_b: [
      ['1', '2'],
      ['3', '4'],
      ['1', '0'],
    ],
    pi_c: ['1', '2', '1'],
    protocol: 'groth16',
    curve: 'bn128',
  },
  publicSignals: ['1', '2', '3', '4'],
  backend: 'webgpu',
  timings: { queueMs: 0, witnessMs: 0, proveMs: 0, verifyMs: 0 },
} as unknown as ProveResult;
const FIGURES = {
  threads: 1,
  busy_threads: 0,
  memory_used_bytes: 0,
  proofs_completed: 0,
  proofs_failed: 0,
  proofs_per_minute: 0,
  uptime_seconds: 0,
  cpus: 1,
  notes: [],
};

/** Submits tasks whose inputs the worker's intake accepts. */
export function submitValid(network: Network, circuit: ScheduledVersion, count: number): SimulatedTask[] {
  network.store.input = TASK.input;
  const tasks = network.submit('alice', circuit, count);
  for (const { row } of tasks) Object.assign(row, { payload: TASK.payload });
  return tasks;
}

/** Makes every gRPC client of this process call the network's service, until `mock.restoreAll`. */
function connectClients({ service, clock: virtual }: Network, oneWayMs: number, isUp: () => boolean): void {
  const transmit = (deliver: () => void) => virtual.after(oneWayMs, () => isUp() && deliver());
  for (const name of ['registerWorker', 'sendHeartbeat', 'receiveTasks', 'sendReports'] as const) {
    const method = WorkerServiceDefinition[name] as MethodDefinition<object, object>;
    const asRequest = (message: object) => method.requestDeserialize(method.requestSerialize(message));
    const asResponse = (message: object) => method.responseDeserialize(method.responseSerialize(message));
    const start = (...args: unknown[]) => {
      const metadata = args.find((arg) => arg instanceof Metadata);
      const done = args.find((arg) => typeof arg === 'function');
      const [client, server] = [new EventEmitter(), new EventEmitter()];
      Object.assign(client, {
        cancel: () => transmit(() => server.emit('cancelled')),
        write: (message: object) => transmit(() => server.emit('data', asRequest(message))),
      });
      Object.assign(server, {
        request: method.requestStream ? undefined : asRequest(args[0] as object),
        metadata,
        getAuthContext: () => ({ sslPeerCertificate: { subject: { CN: WORKER_ID } } }),
        write(message: object, onWritten: () => void) {
          onWritten();
          transmit(() => client.emit('data', asResponse(message)));
        },
        end() {},
        pause: () => assert.fail('the leader stopped reading the reports'),
        isPaused: () => false,
      });
      server.on('error', (error) => transmit(() => client.emit('error', error)));
      const respond = (error: unknown, response: object) =>
        transmit(() => done?.(error, error ?? asResponse(response)));
      transmit(() => service[name](server as never, respond as never));
      return client;
    };
    mock.method(CoordinatorServiceClient.prototype, name, start);
  }
}

/** Starts the worker, of which a process can run only one at a time. `kill` stops it without notifying the leader. */
export async function startFastWorker(
  network: Network,
  { proofsPerSecond, roundTripMs, slots, limits }: FastWorkerSpec,
) {
  const workerId = WORKER_ID;
  await network.admit(workerId, { ...(limits && { limits }) });
  let isUp = true;
  connectClients(network, roundTripMs / 2, () => isUp);
  const waiting: (() => void)[] = [];
  const gpu = network.clock.every(CALL_MS, () => {
    for (const finish of waiting.splice(0, (proofsPerSecond * CALL_MS) / 1_000)) finish();
  });
  const prove = () => new Promise<ProveResult>((resolve) => waiting.push(() => resolve(RESULT)));
  async function* proveBatch(_circuit: unknown, inputs: readonly CircuitInput[]): AsyncGenerator<BatchItem> {
    for (const [position, result] of inputs.map(prove).entries()) yield { position, result: await result };
  }
  const prover = { backend: 'webgpu', prove, proveBatch } as never;
  const shared = { clock, random: () => network.random.below(1_000) / 1_000, backoff: LIMITS.backoff, logger };
  const reporter: Reporter = new Reporter({
    ...shared,
    prover,
    metrics: registerMetrics(new Registry(), WORKER_METRICS),
    connected: (signal) => link.connected(signal),
    currentConnection: () => link.current,
    isActive: (key) => tasks.has(key),
    tasksAhead: (epoch) => tasks.tasksAhead(epoch),
  });
  const tasks: TaskRunner = new TaskRunner({
    concurrency: () => slots + 1,
    queueMax: () => LIMITS.queueMax,
    prover,
    circuit: async () => ({}) as never,
    downloadedAtMs: () => 0,
    clock,
    onStart() {},
    onLongRunning: (task) => reporter.reportStart(task),
    onEnd: (task, result, expectsMore) => reporter.reportResult(task, result, expectsMore),
    onStageMs() {},
  });
  const taskTimeoutMs = DEFAULT_SETTINGS['worker.task_timeout'];
  const intake = new AssignmentIntake({ workerId, taskTimeoutMs, tasks, reporter, clock, logger });
  const link: Link = new Link(
    {
      ...shared,
      workerId,
      workerKey: sha256Hex(workerId),
      addresses: ['127.0.0.1:1'],
      unjoinedDir: undefined,
      memoryBytes: 2 ** 40,
      chunkMax: LIMITS.chunkMax,
      backends: [{ name: 'webgpu', device: '' }],
      softwareVersion: '1.0.0',
      hostName: '',
      heartbeatIntervalMs: DEFAULT_SETTINGS['worker.heartbeat_interval'],
      registerRetries: 0,
      access: () => ({}),
      allowPlaintext: false,
    },
    {
      heldLeases: () => intake.heldLeases(),
      cachedCircuits: () => [],
      loadedCircuits: () => [],
      preparations: () => [],
      preloadResults: () => [],
      figures: () => FIGURES,
      backendProblem: () => undefined,
      slots: () => ({ now: slots, least: slots, peak: slots }),
      onAssignment: (assignment, connection) => intake.receive(assignment, connection),
      // The worker must learn of ended leases from its heartbeats alone.
      onCancellation() {},
      onDrop(leases) {
        for (const lease of leases) intake.revoke(lease, 'dropped');
      },
      onPreloads() {},
      onReconnect() {},
      onRestored() {},
      onHeartbeat() {},
    },
  );
  void link.run();
  return {
    id: workerId,
    heldLeases: () => intake.heldLeases(),
    /** Gives up a task without a report. */
    drop: (lease: Lease) => intake.revoke(lease, 'preempted'),
    /** Stops the GPU, but not the heartbeats. */
    stall: () => gpu.cancel(),
    kill(): void {
      isUp = false;
      gpu.cancel();
      reporter.outbox.close();
      link.close();
      mock.restoreAll();
    },
  };
}
