/** `zkraft gateway`: runs the HTTP gateway against an existing PostgreSQL database. */
import { serviceExitOf } from '../../common/index.ts';
import { serviceCommand } from '../framework/service-command.ts';

export const gateway = serviceCommand({
  name: 'gateway',
  describe: 'Run the HTTP gateway',
  mainSettings: ['server.host', 'server.port', 'auth.mode', 'database.url', 'logging.level'],
  sections: [
    'server',
    'trees',
    'auth',
    'database',
    'encryption',
    's3',
    'tls',
    'webhooks',
    'circuits',
    'rate_limit',
    'cors',
    'zkp',
  ],
  examples: [
    [
      'DATABASE_URL=postgres://... ZKRAFT_ENCRYPTION_KEY_FILE=encryption.key $0 gateway --server-port 8080',
      'Serve the API on port 8080',
    ],
  ],
  start: async (config, services, logger) => {
    const { keepOldHeapLarge, keepPausesShort } = await import('../../launch/gc-tuning.ts');
    keepPausesShort();
    keepOldHeapLarge();
    const { openServiceStore } = await import('../../launch/database.ts');
    const { checkKeyAtStartup } = await import('../../launch/encryption.ts');
    const { gatewayName, launchGateway } = await import('../../launch/gateway.ts');
    const { CLUSTER_DIR_VARIABLE } = await import('../../launch/lifecycle.ts');
    const store = await openServiceStore(config, logger);
    services.addClosable('store', () => store.close());
    const name = gatewayName(config.get('server.host'), config.get('server.port'));
    services.setFailureRecorder((error) =>
      store.monitoring.recordExit('gateway', name, serviceExitOf(error, new Date())),
    );
    await checkKeyAtStartup('gateway', config, store, logger);
    return launchGateway(config, { store, logger, clusterDir: process.env[CLUSTER_DIR_VARIABLE] });
  },
});
