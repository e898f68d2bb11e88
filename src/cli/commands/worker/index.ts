import {
  messageOf,
  parseJoinToken,
  readTextFile,
  systemCodeOf,
  THREADS_MAX,
  ZkraftError,
} from '../../../common/index.ts';
import { BACKEND_CHOICES } from '../../../prover/backends/registry.ts';
import { parseThreads } from '../../framework/numbers.ts';
import { ALLOW_PLAINTEXT_OPTION, stringOption, usageError } from '../../framework/options.ts';
import { serviceCommand } from '../../framework/service-command.ts';
import { runWorker } from './run-worker.ts';

export const worker = serviceCommand({
  name: 'worker',
  describe: 'Run a proving worker',
  mainSettings: ['data.dir', 'worker.coordinator_address', 'worker.memory_mb', 'zkp.kernel'],
  sections: ['worker', 'tls', 'zkp'],
  flags: (yargs) =>
    yargs
      .option(
        'join',
        stringOption('Join a cluster with a token from zkraft admin workers invite [env: ZKRAFT_WORKER_TOKEN]'),
      )
      .option('join-file', stringOption('Read the join token from a file'))
      .conflicts('join', 'join-file')
      .option('threads', {
        ...stringOption(
          `Number of threads that compute, up to ${THREADS_MAX}; sets worker.concurrency [default: one for each CPU, if memory allows]`,
        ),
        conflicts: 'worker-concurrency',
      })
      .option('backend', {
        ...stringOption(
          'Prove on the CPU (wasm, which auto selects), on the CPU and a GPU together (webgpu, experimental), or with another prover; sets zkp.backend [default: auto]',
        ),
        choices: BACKEND_CHOICES,
        conflicts: 'zkp-backend',
      })
      .option('allow-plaintext', { ...ALLOW_PLAINTEXT_OPTION, hidden: true, conflicts: 'worker-allow-plaintext' })
      .epilogue('To see the state of a worker, run zkraft status in its directory.'),
  settingsFrom: async ({ join, 'join-file': file, threads, backend, 'allow-plaintext': allowPlaintext }) => {
    const settings = {
      ...(threads !== undefined && { 'worker-concurrency': parseThreads(String(threads)) }),
      ...(backend !== undefined && { 'zkp-backend': backend }),
      ...(allowPlaintext !== undefined && { 'worker-allow-plaintext': allowPlaintext }),
    };
    const token = typeof file === 'string' ? readToken(file) : join;
    if (token === '') throw usageError('the join token is empty', 'join');
    if (typeof token !== 'string') return settings;
    // A malformed token would otherwise be taken for the shared secret.
    parseJoinToken(token);
    return { ...settings, 'worker-token': token };
  },
  examples: [
    ['$0 worker --join-file join-token', 'Join a cluster over mutual TLS'],
    ['$0 worker --worker-coordinator-address 127.0.0.1:9090', 'Connect to a local coordinator'],
    ['$0 worker --threads 4 --worker-memory-mb 8192', 'Leave CPUs and memory to other programs'],
  ],
  start: runWorker,
});

function readToken(file: string): string {
  try {
    return readTextFile(file).trim();
  } catch (cause) {
    const message = `--join-file cannot be read (${systemCodeOf(cause) ?? messageOf(cause)})`;
    const remedy = 'check the path and its permissions';
    throw new ZkraftError('file_not_found', message, { field: 'join-file', remedy });
  }
}
