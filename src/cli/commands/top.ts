/** `zkraft top`: shows a live view of a cluster. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { CommandModule } from 'yargs';
import { parseDurationMs, ZkraftError } from '../../common/index.ts';
import { settingsOf } from '../options.ts';
import { run } from '../run.ts';

interface Args {
  readonly json: boolean;
  readonly once: boolean;
  readonly interval: string;
  readonly coordinator?: readonly string[];
  readonly gateway?: readonly string[];
  readonly worker?: readonly string[];
  readonly dir?: string;
  readonly 'coordinator-admin-token'?: string;
}

const INTERVAL_MS_MIN = 200;
const INTERVAL_MS_MAX = 3_600_000;
const LIST_MS = 3_000;

const urls = (describe: string) => ({ type: 'string', array: true, requiresArg: true, describe }) as const;

export const top: CommandModule<object, Args> = {
  command: 'top',
  describe: 'Show live cluster health, queue depth and throughput',
  builder: (yargs) =>
    yargs
      .option('coordinator', urls('Coordinator URL, such as http://host:8090 (repeatable)'))
      .option('gateway', urls('Gateway URL, such as http://host:8080 (repeatable)'))
      .option('worker', urls('Worker URL, such as http://host:9464 (repeatable)'))
      .option('dir', {
        type: 'string',
        requiresArg: true,
        describe: 'Read the service URLs from this directory, created by zkraft cluster up',
      })
      .option('interval', {
        type: 'string',
        requiresArg: true,
        default: '2s',
        describe: 'Time between refreshes of the display',
      })
      .option('once', {
        type: 'boolean',
        default: false,
        describe: 'Measure for one interval, print the result and exit',
      })
      .option('coordinator-admin-token', {
        type: 'string',
        requiresArg: true,
        describe:
          'Admin token for listing workers [env: COORDINATOR_ADMIN_TOKEN]. For TLS, also set WORKER_TLS_CA_FILE',
      })
      .option('config', { type: 'string', requiresArg: true, describe: 'YAML settings file' })
      .option('json', { type: 'boolean', default: false, describe: 'Print one JSON line per refresh' })
      .example('$0 top', 'Watch the local coordinator and gateway')
      .example('$0 top --dir ./.zkraft-cluster', 'Watch a cluster started by zkraft cluster up')
      .example('$0 top --coordinator c1:8090 --coordinator c2:8090 --gateway gw:8080', 'Watch remote services')
      .example('$0 top --once --json', 'Print one sample as JSON'),
  handler: (argv) =>
    run(argv.json, async ({ terminal, signal }) => {
      const intervalMs = intervalOf(argv.interval);
      const { pollCluster, frameOf, topTargets } = await import('../../ops/top/index.ts');
      const { listWorkers } = await import('../admin-calls.ts');
      const { Screen, topLines } = await import('../top-view.ts');
      const { config: file, 'coordinator-admin-token': token } = argv as unknown as Record<string, string | undefined>;
      const settings = settingsOf({
        config: file,
        ...(token === undefined ? {} : { 'coordinator-admin-token': token }),
      });
      const { coordinator = [], gateway = [], worker = [], dir } = argv;
      const targets = topTargets({ coordinators: coordinator, gateways: gateway, workers: worker, dir }, settings);
      const { adminToken, credentials } = targets;
      const stopSignal = AbortSignal.any([signal, outputClosed()]);
      const list = (address: string) => listWorkers({ address, token: adminToken, credentials, deadlineMs: LIST_MS });
      const poll = () => pollCluster(targets, list, stopSignal);
      const screen = terminal.json ? undefined : new Screen(process.stdout, !argv.once);
      try {
        let previous: Awaited<ReturnType<typeof poll>> | undefined;
        for (let frames = 0; !stopSignal.aborted; ) {
          const startedMs = performance.now();
          const current = await poll();
          if (stopSignal.aborted) break;
          // With --once, print nothing until the second sample, because a rate is computed from two samples.
          if (!argv.once || previous !== undefined) {
            const frame = frameOf(current, previous);
            if (screen === undefined) terminal.event({ ...frame }, []);
            else screen.show(topLines(frame, screen.paint));
            frames += 1;
          }
          if (argv.once && frames > 0) break;
          previous = current;
          const remainingMs = Math.max(0, intervalMs - (performance.now() - startedMs));
          await sleep(remainingMs, undefined, { signal: stopSignal }).catch(() => {});
        }
      } finally {
        screen?.close();
      }
      return 0;
    }),
};

function intervalOf(text: string): number {
  const intervalMs = parseDurationMs(text, 'interval');
  if (intervalMs >= INTERVAL_MS_MIN && intervalMs <= INTERVAL_MS_MAX) return intervalMs;
  throw new ZkraftError(
    'usage',
    `--interval must be from ${INTERVAL_MS_MIN}ms to ${INTERVAL_MS_MAX / 3_600_000}h, got ${text}`,
    {
      field: 'interval',
    },
  );
}

/** Returns a signal that aborts when a write to standard output fails, for example after `| head` has exited. */
function outputClosed(): AbortSignal {
  const closed = new AbortController();
  process.stdout.once('error', () => closed.abort());
  return closed.signal;
}
