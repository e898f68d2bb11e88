/** Runs a long-running command, and puts the error with which it exits into its log, once, whatever the cause. */
import type { Argv, CommandModule } from 'yargs';
import { type Logger, systemCodeOf, ZkraftError } from '../../common/index.ts';
import type { LoggingOptions } from '../../common/logging/index.ts';
import { type CommandBody, defineCommand } from './command.ts';
import { type CommandContext, report, stopped } from './run.ts';
import type { Terminal } from './terminal.ts';

export interface ExitLog {
  /** Opens the command's log. Until then, standard error is the log. Throws `config_invalid`. */
  open(options: LoggingOptions): Logger;
  /**
   * Logs and prints the error that ends the command, and returns the exit code. The command calls this before it closes
   * its resources, because closing can hang. Later errors are effects of the first one, and are ignored.
   */
  fail(thrown: unknown): number;
  /** Sets a function that receives that error. After an uncaught exception, only its synchronous part runs. */
  onFailure(listener: (error: ZkraftError) => void): void;
}

/** Defines a long-running command. An uncaught exception or an unhandled rejection ends its process at once. */
export function defineService<Args extends { readonly json: boolean }>(
  command: string,
  describe: string,
  builder: (yargs: Argv<object>) => Argv<Args>,
  body: CommandBody<NoInfer<Args>, CommandContext & { readonly log: ExitLog }>,
): CommandModule {
  return defineCommand(command, describe, builder, (argv, context) =>
    withExitLog(context.terminal, async (log) => (await body(argv, { ...context, log })) ?? 0),
  );
}

/** Waits until a signal arrives or a local network ends. Then closes the network, and returns the exit code. */
export async function runUntilStopped(
  network: { readonly done: Promise<unknown>; close(): Promise<unknown> },
  { terminal, signal, log }: CommandContext & { readonly log: ExitLog },
): Promise<number> {
  try {
    await Promise.race([stopped(signal), network.done]);
  } catch (thrown) {
    return log.fail(thrown);
  } finally {
    terminal.note('Stopping...');
    await network.close();
  }
  terminal.event({ event: 'stopped' }, ['Stopped.']);
  return 0;
}

async function withExitLog(terminal: Terminal, body: (log: ExitLog) => Promise<number>): Promise<number> {
  const { createLogger, logFormatOf } = await import('../../common/logging/index.ts');
  let options: LoggingOptions = { level: 'fatal', format: terminal.json ? 'json' : 'console', output: 'stderr' };
  let logger: Logger | undefined;
  let failure: ZkraftError | undefined;
  let listener: ((error: ZkraftError) => void) | undefined;

  const open = (wanted: LoggingOptions): Logger => {
    try {
      logger = createLogger(wanted);
    } catch (cause) {
      // The system's message would quote the path, which comes from the settings.
      throw new ZkraftError(
        'config_invalid',
        `logging.output cannot be opened (${systemCodeOf(cause) ?? 'unknown error'})`,
        {
          field: 'logging.output',
          remedy: 'name a file that this user can write, or stderr',
        },
      );
    }
    options = wanted;
    return logger;
  };
  const fail = (thrown: unknown): number => {
    if (failure !== undefined) return failure.row.exit;
    failure = ZkraftError.from(thrown);
    const { code, cause, message } = failure;
    logger ??= createLogger(options);
    // The error is normally both logged and printed. Without --json, it is printed to standard error as text, so:
    // - If standard error is a text log, the error is only printed, or it would appear there twice.
    // - If a standard stream is a JSON log, the error is only logged. Log collectors merge both streams, and cannot parse text.
    const isJsonLog = logFormatOf(options) === 'json' && logger.isLevelEnabled('fatal');
    const isOnlyPrinted = !terminal.json && !isJsonLog && options.output === 'stderr';
    const isOnlyLogged = !terminal.json && isJsonLog && ['stdout', 'stderr'].includes(options.output);
    terminal.stopProgress();
    if (!isOnlyPrinted) logger.fatal({ code, ...(code === 'internal' && { err: cause }) }, message);
    if (!isOnlyLogged) report(terminal, failure, { withStack: isOnlyPrinted });
    listener?.(failure);
    return failure.row.exit;
  };
  const crash = (thrown: unknown): void => {
    if (failure !== undefined) logger?.error({ err: thrown }, 'an uncaught exception interrupted the shutdown');
    process.exit(fail(thrown));
  };
  // A second signal, or a shutdown that takes too long, ends the process without an error.
  const cutShort = (exitCode: number): void => {
    if (failure === undefined) logger?.warn({ exit_code: exitCode }, 'exiting before the shutdown has finished');
  };
  process.on('uncaughtException', crash);
  process.on('exit', cutShort);
  try {
    const onFailure: ExitLog['onFailure'] = (added) => {
      listener = added;
    };
    return await body({ open, fail, onFailure });
  } catch (thrown) {
    return fail(thrown);
  } finally {
    process.off('uncaughtException', crash);
    process.off('exit', cutShort);
  }
}
