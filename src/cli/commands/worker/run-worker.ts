/** Starts the worker of `zkraft worker`, and shows what it does on the terminal, in the log and to `zkraft status`. */
import { resolve } from 'node:path';
import { type Logger, VERSION, type WorkerHealth, ZkraftError } from '../../../common/index.ts';
import type { Config } from '../../../config/index.ts';
import type { RunningService, ServiceStack } from '../../../launch/lifecycle.ts';
import { extendShutdown } from '../../framework/run.ts';
import type { Terminal } from '../../framework/terminal.ts';
import { RunRecord } from '../../shared/network/local-worker.ts';
import {
  closingLines,
  eventLines,
  factLines,
  identityLines,
  newsLines,
  noteLines,
  offerLines,
  statusLineParts,
} from '../../shared/network/worker-view.ts';

export async function runWorker(
  config: Config,
  services: ServiceStack,
  logger: Logger,
  signal: AbortSignal,
  terminal: Terminal,
): Promise<RunningService> {
  extendShutdown(config.settings['worker.drain_timeout']);
  const line = terminal.statusLine();
  const output = config.get('logging.output');
  const logsToTerminal = line !== undefined && (output === 'stdout' || output === 'stderr') && process[output].isTTY;
  // The terminal shows in a shorter form what the log would say at the info level.
  if (logsToTerminal && config.sourceOf('logging.level') === 'default') logger.level = 'warn';
  const healthLogger = logsToTerminal ? logger.child({}, { level: 'silent' }) : undefined;
  const stepLogger = healthLogger ?? logger;
  const show = (lines: readonly string[]): void => {
    if (line !== undefined) terminal.note(lines);
  };

  // On a busy machine, even loading the worker's code takes seconds. The banner and the record therefore come first.
  const dataDir = resolve(config.get('data.dir'));
  show(factLines({ Version: VERSION, Data: dataDir }));
  stepLogger.info({ version: VERSION, data_dir: dataDir }, 'the worker is starting');
  const opened = await RunRecord.open(dataDir, signal).catch((thrown) => ZkraftError.from(thrown));
  const record = opened instanceof RunRecord ? opened : undefined;
  if (record !== undefined) {
    services.addClosable('record', async () => record.close());
    services.setFailureRecorder(async (error) => record.setFailed(error));
    signal.addEventListener('abort', () => record.setStopping(), { once: true });
  }
  const launch = await import('../../../launch/worker.ts');
  if (opened instanceof ZkraftError) {
    // A joined worker needs the directory for its identity, so it would get the same error after its test proof.
    if (launch.usesJoinedIdentity(config)) throw opened;
    logger.warn(`zkraft status will not find this worker, because ${opened.message}`);
  }

  const steps = new launch.StartSteps({
    onLine: (text) => {
      stepLogger.info(text);
      show(eventLines(`starting: ${text}`, new Date()));
    },
    onChange: (step) => record?.setStep(step),
  });
  let isIdentityShown = false;
  const onHealth = (health: WorkerHealth, isNews: boolean, newNotes: readonly string[]): void => {
    if (!isIdentityShown) show(identityLines(health));
    isIdentityShown = true;
    if (newNotes.length > 0) show(noteLines(newNotes));
    if (isNews) show(newsLines(health, new Date()));
    line?.show(statusLineParts(health));
  };
  const endSteps = (thrown: unknown): never => {
    steps.end();
    throw thrown;
  };

  try {
    // A worker that cannot run or cannot prove must not use its invitation.
    launch.checkWorkerSettings(config);
    show(offerLines(launch.threadsOf(config), launch.memoryBytesOf(config)));
    await launch.testCircuitCache(config, logger);
    const { joined, prover } = await launch.whileStarting(config, async () => {
      const prover = await launch.createWorkerProver(config, logger, signal, { steps });
      services.addClosable('prover', () => prover.close());
      const joined = await launch.openJoinedIdentity(config, logger, signal, steps);
      if (joined !== undefined) services.addClosable('identity', () => joined.close());
      return { joined, prover };
    });
    const display = { steps, onHealth, healthLogger };
    const previousProcessDied = record?.previousProcessDied;
    const service = await launch.launchWorker(config, { prover, logger, joined, display, previousProcessDied });
    services.addClosable('status line', async () => {
      line?.stop();
      show(closingLines(service.health()));
    });
    record?.setRunning(service.health().worker_id, service.addresses.http ?? '');
    return { ...service, done: service.done.catch(endSteps) };
  } catch (thrown) {
    return endSteps(thrown);
  }
}
