/**
 * The process under attack: a coordinator or gateway, configured by `TargetOptions` as JSON in the first argument.
 *
 * The process sends its ports over IPC, reports its resource usage in response to each message, and exits when the
 * parent disconnects.
 */
import { silentLogger } from '../../src/common/logging/index.ts';
import { type CoordinatorOptions, startCoordinator } from '../../src/coordinator/index.ts';
import { type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import { createProver, openDirectoryArtifacts, publishCircuit, TreeHasher } from '../../src/prover/index.ts';
import { openStore } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { diskLog } from '../support/single-node-log.ts';
import type { TargetOptions } from './target.ts';

const options = JSON.parse(process.argv[2] ?? '{}') as TargetOptions;
const store = await openStore({ encryptionKeys, connectionString: options.connectionString });
const artifacts = await openDirectoryArtifacts(options.artifactsDir);
for (const { circuitId } of await artifacts.circuits.list())
  await publishCircuit(artifacts, store.artifacts, circuitId);
const prover = await createProver({ threads: 1 });
const local = { 'server.port': 0, logger: silentLogger };

async function startService(): Promise<{ ports: Record<string, number>; close(): Promise<void> }> {
  if (options.role === 'gateway') {
    const { keyed = false, ...rest } = options.gateway ?? {};
    const hasher = await TreeHasher.create({ threads: 1 });
    const given: GatewayOptions = {
      ...local,
      tasks: store.tasks,
      batches: store.batches,
      health: store,
      monitoring: store.monitoring,
      keys: store.keys,
      workerRequests: store.workerRequests,
      artifacts: store.artifacts,
      trees: store.trees,
      uploads: store.uploads,
      hasher,
      authentication: keyed ? { mode: 'keys', keys: [], lookup: store.keys } : { mode: 'none' },
      ...rest,
    };
    const gateway = await startGateway(given);
    return { ports: { http: gateway.port }, close: () => gateway.close().then(() => hasher.close()) };
  }
  const given: CoordinatorOptions = {
    'coordinator.id': 'c1',
    store: store.scheduling,
    artifacts,
    verifier: prover,
    openLog: diskLog(options.logDir ?? ''),
    'coordinator.grpc_port': 0,
    'coordinator.http_port': 0,
    logger: silentLogger,
    ...options.coordinator,
  };
  const coordinator = await startCoordinator(given);
  return { ports: { grpc: coordinator.grpcPort, http: coordinator.httpPort }, close: () => coordinator.close() };
}

const service = await startService();
let cpuAtLastTick = process.cpuUsage();
let blockingCpuMs = 0;

function sampleCpu(): void {
  const { user, system } = process.cpuUsage(cpuAtLastTick);
  cpuAtLastTick = process.cpuUsage();
  blockingCpuMs = Math.max(blockingCpuMs, (user + system) / 1_000);
}
setInterval(sampleCpu, 20).unref();

process.on('message', () => {
  sampleCpu();
  process.send?.({ rssBytes: process.memoryUsage.rss(), blockingCpuMs });
  blockingCpuMs = 0;
});
process.on('disconnect', async () => {
  setTimeout(() => process.exit(1), 5_000).unref();
  await service.close();
  await prover.close();
  await store.close();
  process.exit(0);
});
process.send?.({ ports: service.ports });
