/**
 * The soak test's coordinator process, which uses gRPC, an on-disk Raft log and PostgreSQL. The Raft log is wrapped to
 * record snapshot sizes.
 *
 * The first argument is JSON with `connectionString` and `logDir`. The process sends `ready` over IPC, handles
 * `measure` and `stop`, and exits when the parent disconnects.
 */
import { createLogger } from '../../src/common/logging/index.ts';
import { type StateEvent, startCoordinator } from '../../src/coordinator/index.ts';
import { keepHeapSmall } from '../../src/launch/gc-tuning.ts';
import { createProver } from '../../src/prover/index.ts';
import type { ReplicatedLog, StateMachine } from '../../src/raft/index.ts';
import { openStore } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { diskLog } from '../support/single-node-log.ts';
import type { FromCoordinator, Measurement, ToCoordinator } from './coordinator.ts';

type Log = ReplicatedLog<readonly StateEvent[]>;

const { connectionString, logDir } = JSON.parse(process.argv[2] ?? '{}') as Record<string, string>;
if (connectionString === undefined || logDir === undefined) throw new Error('connectionString and logDir are required');

// Limit heap growth as zkraft coordinator does. Otherwise V8 can let 100 MB of garbage accumulate, which looks like a leak.
keepHeapSmall();

const emit = (message: FromCoordinator): void => void process.send?.(message);
const logger = createLogger({ level: 'warn', format: 'json', output: 'stderr' });
const store = await openStore({ encryptionKeys, connectionString, logger, applicationName: 'soak-coordinator' });
let readyScans = 0;
const readyTasks = store.scheduling.readyTasks.bind(store.scheduling);
store.scheduling.readyTasks = (positions, ...rest) => {
  readyScans += positions.length;
  return readyTasks(positions, ...rest);
};
const prover = await createProver({ backend: 'wasm', threads: 1 });
const watched = watchSnapshots();
const coordinator = await startCoordinator({
  'coordinator.id': 'soak',
  store: store.scheduling,
  artifacts: store.artifacts,
  verifier: prover,
  openLog: async (host) => watched.watch(await diskLog(logDir)(host)),
  'coordinator.grpc_port': 0,
  'coordinator.http_port': 0,
  logger,
  onFatal: (error) => {
    logger.fatal({ err: error }, 'the coordinator failed');
    process.exit(1);
  },
});

process.on('disconnect', () => process.exit(1));
process.on('message', (message: ToCoordinator) => {
  if (message.kind === 'measure') emit({ kind: 'measured', id: message.id, measurement: measure(message.collect) });
  else void stop();
});
emit({ kind: 'ready', port: coordinator.grpcPort });

function measure(collect: boolean): Measurement {
  const { user, system } = process.cpuUsage();
  const rssBytes = process.memoryUsage.rss();
  const light = { cpuMs: (user + system) / 1_000, rssBytes, readyScans };
  if (!collect) return { ...light, collected: undefined };
  // Run the garbage collector twice, because finalizers triggered by the first run can release more objects.
  for (let times = 0; times < 2; times++) globalThis.gc?.();
  const { rss, heapUsed, external } = process.memoryUsage();
  const snapshotBytes = watched.snapshotBytes();
  const snapshotBytesMax = watched.takeLargest();
  const { outbox } = coordinator.status();
  const after = process.cpuUsage();
  return {
    ...light,
    collected: {
      rssBytes: rss,
      heapBytes: heapUsed,
      externalBytes: external,
      snapshotBytes,
      snapshotBytesMax,
      outbox,
      appliedIndex: watched.status()?.appliedIndex ?? 0,
      snapshotIndex: watched.status()?.snapshotIndex ?? 0,
      cpuMs: (after.user + after.system) / 1_000,
    },
  };
}

async function stop(): Promise<void> {
  await coordinator.close();
  await prover.close();
  await store.close();
  process.disconnect();
}

/** Creates a Raft log wrapper that tracks the size of the largest state snapshot. */
function watchSnapshots() {
  let machine: StateMachine<readonly StateEvent[]> | undefined;
  let largest = 0;
  let log: Log | undefined;
  const recordSize = (snapshot: Uint8Array): Uint8Array => {
    largest = Math.max(largest, snapshot.length);
    return snapshot;
  };
  const watch = (real: Log): Log => {
    log = {
      start: (given) => {
        machine = given;
        return real.start({
          apply: (entry) => given.apply(entry),
          snapshot: () => recordSize(given.snapshot()),
          restore: (snapshot, index) => given.restore(snapshot, index),
        });
      },
      propose: (data) => real.propose(data),
      readIndex: () => real.readIndex(),
      status: () => real.status(),
      briefStatus: () => real.briefStatus(),
      onStateChange: (listener) => real.onStateChange(listener),
      peers: async () => [],
      handOver: () => real.handOver(),
      close: () => real.close(),
    };
    return log;
  };
  return {
    watch,
    status: () => log?.status(),
    snapshotBytes: () => recordSize(machine?.snapshot() ?? new Uint8Array()).length,
    takeLargest: () => {
      const taken = largest;
      largest = 0;
      return taken;
    },
  };
}
