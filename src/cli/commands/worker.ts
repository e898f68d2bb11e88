/** `zkraft worker`: runs a worker, which proves the tasks that a coordinator assigns to it. */
import { readFileSync } from 'node:fs';
import { messageOf, parseJoinToken, THREADS_MAX, type WorkerHealth, ZkraftError } from '../../common/index.ts';
import { BACKEND_CHOICES } from '../../prover/backends/registry.ts';
import { parseThreads } from '../inputs.ts';
import { isWorkerDirectory, recordFailure, recordWorker } from '../local-worker.ts';
import { stringOption, usageError } from '../options.ts';
import { extendShutdown } from '../run.ts';
import { serviceCommand } from '../service-command.ts';
import { bannerLines, closingLines, factLines, newsLines, statusLineParts } from '../worker-view.ts';

export const worker = serviceCommand({
  name: 'worker',
  describe: 'Run a proving worker',
  mainSettings: ['data.dir', 'worker.coordinator_address', 'worker.memory_mb'],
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
      .epilogue('To see the state of a worker, run zkraft status in its directory.'),
  settingsFrom: async ({ join, 'join-file': file, threads, backend }) => {
    const settings = {
      ...(threads !== undefined && { 'worker-concurrency': parseThreads(String(threads)) }),
      ...(backend !== undefined && { 'zkp-backend': backend }),
    };
    const token = typeof file === 'string' ? readToken(file) : join;
    if (token === '') throw usageError('the join token is empty', 'join');
    if (typeof token !== 'string') return settings;
    // A malformed token would otherwise be taken for the shared secret.
    parseJoinToken(token);
    return { ...settings, 'worker-token': token };
  },
  examples: [
    ['$0 worker --join TOKEN', 'Join a cluster over mutual TLS'],
    ['$0 worker --worker-coordinator-address 127.0.0.1:9090', 'Connect to a local coordinator'],
    ['$0 worker --threads 4 --worker-memory-mb 8192', 'Leave CPUs and memory to other programs'],
  ],
  start: async (config, services, logger, signal, terminal) => {
    extendShutdown(config.settings['worker.drain_timeout']);
    const line = terminal.statusLine();
    const output = config.get('logging.output');
    const logsToTerminal = line !== undefined && (output === 'stdout' || output === 'stderr') && process[output].isTTY;
    // The terminal shows in a shorter form what the log would say at the info level.
    if (logsToTerminal && config.sourceOf('logging.level') === 'default') logger.level = 'warn';
    const { createWorkerProver, kernelHint, launchWorker, openJoinedIdentity, whileStarting } = await import(
      '../../launch/worker.ts'
    );
    const recordAndThrow = async (thrown: unknown): Promise<never> => {
      const error = ZkraftError.from(thrown);
      const dataDir = config.get('data.dir');
      // A mistyped setting does not make this a worker's directory, and with `already_running` it is another worker's.
      const isOurs = isWorkerDirectory(dataDir)
        ? error.code !== 'already_running'
        : error.code === 'backend_unavailable';
      if (isOurs && !signal.aborted) await recordFailure(dataDir, error);
      throw thrown;
    };
    const { joined, prover } = await whileStarting(config, async () => {
      // A worker that cannot prove must not use its invitation.
      const prover = await createWorkerProver(config, logger, signal).catch(recordAndThrow);
      services.addClosable('prover', () => prover.close());
      await recordFailure(config.get('data.dir'), undefined);
      const joined = await openJoinedIdentity(config, logger, signal).catch(recordAndThrow);
      if (joined !== undefined) services.addClosable('identity', () => joined.close());
      return { joined, prover };
    });
    const display = line && {
      healthLogger: logsToTerminal ? logger.child({}, { level: 'silent' }) : undefined,
      onHealth: (health: WorkerHealth, isNews: boolean): void => {
        if (isNews) terminal.note(newsLines(health, new Date()).join('\n'));
        line.show(statusLineParts(health));
      },
    };
    const service = await launchWorker(config, { prover, logger, joined, display });
    if (line !== undefined) {
      const hint = logsToTerminal && !logger.isLevelEnabled('info') ? kernelHint(config, prover) : undefined;
      terminal.note([...bannerLines(service.health()), ...factLines({ Hint: hint })].join('\n'));
      services.addClosable('status line', async () => {
        line.stop();
        terminal.note(closingLines(service.health()).join('\n'));
      });
    }
    await recordWorker(config.get('data.dir'), service.health().worker_id, service.addresses.http ?? '').catch(
      (error) =>
        logger.warn(`zkraft status will not find this worker, because data.dir is not writable: ${messageOf(error)}`),
    );
    return { ...service, done: service.done.catch(recordAndThrow) };
  },
});

function readToken(file: string): string {
  try {
    return readFileSync(file, 'utf8').trim();
  } catch (cause) {
    const message = `--join-file cannot be read (${(cause as NodeJS.ErrnoException).code})`;
    const remedy = 'check the path and its permissions';
    throw new ZkraftError('file_not_found', message, { field: 'join-file', remedy });
  }
}
