/**
 * The process under attack: a coordinator or gateway, configured by `TargetOptions` as JSON in the first argument.
 * The parent calls it for its ports and its resource usage.
 */

import { serve } from '../../bench/harness/child.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type CoordinatorOptions, startCoordinator } from '../../src/coordinator/index.ts';
import { type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import { createProver, openDirectoryArtifacts, publishCircuit, TreeHasher } from '../../src/prover/internal.ts';
import { openStore } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { gatewayStores } from '../support/gateway-stores.ts';
import { diskLog } from '../support/single-node-log.ts';
import type { ResourceUsage, TargetOptions } from './target.ts';

const options = JSON.parse(process.argv[2] ?? '{}') as TargetOptions;
const store = await openStore({ encryptionKeys, connectionString: options.connectionString });
const artifacts = await openDirectoryArtifacts(options.artifactsDir);
for (const { circuitId } of await artifacts.circuits.list())
  await publishCircuit(artifacts, store.artifacts, circuitId);
const prover = await createProver({ threads: 1 });
const local = { 'server.port': 0, logger: silentLogger };

/** Starts the service and returns its ports. */
async function startService(): Promise<Record<string, number>> {
  if (options.role === 'gateway') {
    const { keyed = false, ...rest } = options.gateway ?? {};
    const hasher = await TreeHasher.create({ threads: 1 });
    const given: GatewayOptions = {
      ...local,
      ...gatewayStores(store),
      hasher,
      authentication: keyed ? { mode: 'keys', keys: [], lookup: store.keys } : { mode: 'none' },
      'circuits.allow_single_party_keys': true,
      ...rest,
    };
    const gateway = await startGateway(given);
    return { http: gateway.port };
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
  return { grpc: coordinator.grpcPort, http: coordinator.httpPort };
}

const ports = await startService();
let cpuAtLastTick = process.cpuUsage();
let blockingCpuMs = 0;

function sampleCpu(): void {
  const { user, system } = process.cpuUsage(cpuAtLastTick);
  cpuAtLastTick = process.cpuUsage();
  blockingCpuMs = Math.max(blockingCpuMs, (user + system) / 1_000);
}
setInterval(sampleCpu, 20).unref();

function usage(): ResourceUsage {
  sampleCpu();
  const measured = { rssBytes: process.memoryUsage.rss(), blockingCpuMs };
  blockingCpuMs = 0;
  return measured;
}

serve({ ports: () => ports, usage, close: () => {} });
