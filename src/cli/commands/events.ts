/** `zkraft tasks watch`: prints the caller's event stream. */
import type { EventType } from '../../client/index.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from '../gateway-calls.ts';
import { stringOption } from '../options.ts';

/** Splits a `--types` flag. The gateway validates the names. */
export const eventTypesOf = (flag: string | undefined) => flag?.split(',').map((type) => type.trim() as EventType);

export const events = gatewayCommand(
  'watch',
  'Print an event for each task or batch that finishes',
  (yargs) =>
    gatewayFlags(yargs)
      .option('after', stringOption('Resume after the event with this ID [default: only new events]'))
      .option('types', stringOption('Comma-separated event types, such as task.failed,batch.completed [default: all]'))
      .option('count', stringOption('Exit after this many events [default: run until interrupted]'))
      .example('$0 tasks watch --json', 'Print one line of JSON for each event'),
  async (argv, { client, terminal, signal }) => {
    let remaining = integerFlag(argv, 'count') ?? Number.POSITIVE_INFINITY;
    if (remaining === 0) return;
    let hasOpened = false;
    const stream = client.events({
      after: argv.after,
      types: eventTypesOf(argv.types),
      signal,
      onOpen: (position) => {
        hasOpened = true;
        terminal.note(`Waiting for events after ${position}.`);
      },
      onDisconnect: (error) => {
        // A failure of the first connection probably means a wrong URL.
        if (!hasOpened) throw error;
        terminal.note(`Reconnecting: ${error.message}`);
      },
    });
    // A closed pipe, as with `| head`, ends the command at the next event.
    process.stdout.once('error', () => {
      remaining = 0;
    });
    for await (const event of stream) {
      const { timestamp, id, type, data } = event;
      terminal.event(event, [
        [timestamp, id, type.padEnd(15), data.task_id, data.circuit_id, data.code].join('  ').trimEnd(),
      ]);
      if (--remaining <= 0) return;
    }
  },
);
