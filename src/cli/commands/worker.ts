/** `zkraft worker`: runs a worker, which proves the tasks that a coordinator assigns to it. */
import { readFileSync } from 'node:fs';
import { parseJoinToken, ZkraftError } from '../../common/index.ts';
import { stringOption, usageError } from '../options.ts';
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
  sections: ['worker', 'tls', 'zkp'],
  flags: (yargs) =>
    yargs
      .option(
        'join',
        stringOption('Join a cluster with a token from zkraft admin workers invite [env: ZKRAFT_WORKER_TOKEN]'),
      )
      .option('join-file', stringOption('Read the join token from a file'))
      .conflicts('join', 'join-file'),
  settingsFrom: async ({ join, 'join-file': file }) => {
    const token = typeof file === 'string' ? readToken(file) : join;
    if (token === '') throw usageError('the join token is empty', 'join');
    if (typeof token !== 'string') return {};
    // A malformed token would otherwise be taken for the shared secret.
    parseJoinToken(token);
    return { 'worker-token': token };
  },
  examples: [
    ['$0 worker --join TOKEN', 'Join a cluster over mutual TLS'],
    ['$0 worker --worker-coordinator-address 127.0.0.1:9090', 'Connect to a local coordinator'],
    [
      'ZKRAFT_WORKER_TOKEN_FILE=/run/secrets/worker $0 worker --worker-concurrency 4',
      'Use four threads and read the worker token from a file',
    ],
  ],
  start: async (config, group, logger, signal) => {
    const { createWorkerProver, launchWorker, openJoinedIdentity } = await import('../../launch/worker.ts');
    const joined = await openJoinedIdentity(config, logger, signal);
    if (joined !== undefined) group.addClosable('certificate renewal', () => joined.close());
    const prover = await createWorkerProver(config, logger, signal);
    group.addClosable('prover', () => prover.close());
    return launchWorker(config, { prover, logger, joined });
  },
});

function readToken(file: string): string {
  try {
    return readFileSync(file, 'utf8').trim();
  } catch (cause) {
    const message = `--join-file cannot be read (${(cause as NodeJS.ErrnoException).code}); check the path and its permissions`;
    throw new ZkraftError('file_not_found', message, { field: 'join-file' });
  }
}
