/** `zkraft coordinator`: runs a coordinator, which leases tasks to workers and verifies their proofs. */
import { serviceExitOf } from '../../common/index.ts';
import { serviceCommand } from '../framework/service-command.ts';

export const coordinator = serviceCommand({
  name: 'coordinator',
  describe: 'Run a coordinator',
  mainSettings: [
    'coordinator.id',
    'coordinator.grpc_host',
    'coordinator.grpc_port',
    'coordinator.http_port',
    'coordinator.raft.raft_dir',
    'coordinator.raft.peers',
    'database.url',
  ],
  sections: ['coordinator', 'database', 'encryption', 's3', 'tls', 'worker.token', 'auth.first_key_sha256', 'zkp'],
  examples: [
    [
      'DATABASE_URL=postgres://... ZKRAFT_ENCRYPTION_KEY_FILE=encryption.key $0 coordinator --coordinator-raft-raft-dir ./raft',
      'Run a single-node coordinator',
    ],
  ],
  start: async (config, services, logger) => {
    const { keepHeapSmall, keepPausesShort } = await import('../../launch/gc-tuning.ts');
    keepHeapSmall();
    keepPausesShort();
    const { openServiceStore } = await import('../../launch/database.ts');
    const { checkKeyAtStartup } = await import('../../launch/encryption.ts');
    const { createLightProver } = await import('../../launch/light-prover.ts');
    const { launchCoordinator } = await import('../../launch/coordinator.ts');
    const { raftNodeId } = await import('../../launch/raft.ts');
    const store = await openServiceStore(config, logger);
    services.addClosable('store', () => store.close());
    const name = raftNodeId(config);
    services.setFailureRecorder(async (error) => {
      // This error means that the database belongs to another cluster, whose status must not show this coordinator.
      if (error.code === 'foreign_cluster') return;
      await store.monitoring.recordExit('coordinator', name, serviceExitOf(error, new Date()));
    });
    await checkKeyAtStartup('coordinator', config, store, logger);
    const verifier = await createLightProver(config);
    services.addClosable('verifier', () => verifier.close());
    const service = await launchCoordinator(config, { store, verifier, logger });
    // A coordinator that waits to be added to a cluster writes no report, which would have removed its last exit.
    store.monitoring.clearExit('coordinator', name).catch(() => {});
    return service;
  },
});
