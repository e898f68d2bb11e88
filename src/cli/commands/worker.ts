/** `zkraft worker`: runs a worker, which proves the tasks that a coordinator assigns to it. */
import { serviceCommand } from '../service-command.ts';

export const worker = serviceCommand({
  name: 'worker',
  describe: 'Run a proving worker',
  mainSettings: [
    'data.dir',
    'worker.coordinator_address',
    'worker.concurrency',
    'worker.token',
    'zkp.backend',
    'metrics.port',
  ],
  sections: ['worker', 'zkp'],
  examples: [
    ['$0 worker --worker-coordinator-address 127.0.0.1:9090', 'Connect to a local coordinator'],
    [
      'WORKER_TOKEN_FILE=/run/secrets/worker $0 worker --worker-concurrency 4',
      'Use four threads and read the worker token from a file',
    ],
  ],
  start: async (config, group, logger) => {
    const { createWorkerProver, launchWorker } = await import('../../launch/worker.ts');
    const prover = await createWorkerProver(config, logger);
    group.addClosable('prover', () => prover.close());
    return launchWorker(config, { prover, logger });
  },
});
