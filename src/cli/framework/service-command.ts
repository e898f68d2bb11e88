/**
 * Shared implementation of the `gateway`, `coordinator` and `worker` commands. Each command runs one service until a
 * termination signal arrives or the service stops by itself. The command then closes the service's resources.
 */
import type { Argv, CommandModule } from 'yargs';
import type { Logger } from '../../common/index.ts';
import type { Config, SettingKey } from '../../config/index.ts';
import type { ServiceCommand } from '../../launch/check-settings.ts';
import type { RunningService, ServiceStack } from '../../launch/lifecycle.ts';
import { defineService } from './exit-log.ts';
import { printConfig, printConfigFlag, settingsFlags, settingsOf } from './options.ts';
import { runAsService, stopped } from './run.ts';
import { Terminal } from './terminal.ts';

function readyLine({ name, addresses: { http, grpc }, readyText }: RunningService): string {
  const where = name === 'gateway' ? `Console and API: ${http}` : `Health: ${http}/health`;
  return `The ${name} ${readyText?.() ?? 'is ready'}. ${grpc ? `Workers connect to ${grpc}. ` : ''}${where}`;
}

export function serviceCommand(definition: {
  readonly name: ServiceCommand;
  readonly describe: string;
  /**
   * Sections and single keys of the settings table that the command accepts as flags, in addition to `data`, `logging`
   * and `metrics`.
   */
  readonly sections: readonly string[];
  /** Settings whose flags `--help` lists. `--help-all` also lists the others. */
  readonly mainSettings: readonly SettingKey[];
  readonly examples: readonly (readonly [string, string])[];
  /** Adds flags that are not derived from the settings table. */
  readonly flags?: (yargs: Argv) => void;
  /** Converts those flags to settings flags. */
  readonly settingsFrom?: (argv: Readonly<Record<string, unknown>>) => Promise<Record<string, unknown>>;
  /** Starts the service. Adds each opened resource to `services`, which closes the resources on shutdown. */
  readonly start: (
    config: Config,
    services: ServiceStack,
    logger: Logger,
    signal: AbortSignal,
    terminal: Terminal,
  ) => Promise<RunningService>;
}): CommandModule {
  return defineService(
    definition.name,
    definition.describe,
    (yargs) => {
      for (const [command, text] of definition.examples) yargs.example(command, text);
      definition.flags?.(yargs);
      const sections = ['data', ...definition.sections, 'logging', 'metrics'];
      return printConfigFlag(settingsFlags(yargs, sections, definition.mainSettings)).option('json', {
        type: 'boolean',
        default: false,
        describe: 'Print a JSON line when the service is ready and when it has stopped',
      });
    },
    async (argv, { terminal, signal, log }) => {
      const config = settingsOf({ ...argv, ...(await definition.settingsFrom?.(argv)) });
      if (argv['print-config'] === true) return await printConfig(definition.name, config, terminal);
      runAsService();
      const { logFormatOf } = await import('../../common/logging/index.ts');
      const logging = {
        level: config.get('logging.level'),
        format: config.get('logging.format'),
        output: config.get('logging.output'),
      };
      const logger = log.open(logging);
      // Log collectors merge standard output and standard error, so neither may contain plain text beside JSON logs.
      const hasJsonLogs = logFormatOf(logging) === 'json' && ['stdout', 'stderr'].includes(logging.output);
      const events = hasJsonLogs ? new Terminal(true) : terminal;
      const { ServiceStack } = await import('../../launch/lifecycle.ts');
      const services = new ServiceStack(logger);
      log.onFailure((error) => {
        // A signal that interrupts the start is an ordinary stop.
        if (!signal.aborted) services.recordFailure(error);
      });
      try {
        const service = services.add(await definition.start(config, services, logger, signal, events));
        const fields = { service: service.name, ...service.addresses };
        // Only a program needs this event. A person sees the steps of the start.
        if (service.ready !== undefined && events.json) events.event({ event: 'started', ...fields }, []);
        void Promise.resolve(service.ready).then(() =>
          events.event({ event: 'ready', ...fields }, [readyLine(service)]),
        );
        await Promise.race([stopped(signal), service.done ?? stopped(signal)]);
      } catch (thrown) {
        return log.fail(thrown);
      } finally {
        await services.close();
      }
      events.event({ event: 'stopped', service: definition.name }, [`The ${definition.name} has stopped.`]);
      return 0;
    },
  );
}
