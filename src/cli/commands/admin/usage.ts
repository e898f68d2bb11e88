/** `zkraft admin usage`: the accounts by worker, pool or circuit, through a gateway. */
import { formatMs } from '../../../common/index.ts';
import { parseTimeFlag, stringOption } from '../../framework/options.ts';
import { table } from '../../framework/terminal.ts';
import { gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';

export const usage = gatewayCommand(
  'usage',
  'Show the proofs and proving time of each worker, pool or circuit',
  (yargs) =>
    gatewayFlags(yargs)
      .option('by', {
        choices: ['worker', 'pool', 'circuit'] as const,
        default: 'worker' as const,
        describe: 'What a row stands for',
      })
      .option(
        'since',
        stringOption(
          "Start, as a date, a time or an age, rounded down to a UTC day [default: the first of the last day's month]",
        ),
      )
      .option('until', stringOption('Exclusive end, rounded up to a UTC day [default: the end of today]'))
      .example('$0 admin usage --by pool --since 2026-03-01 --until 2026-04-01', 'Show what each pool did in March'),
  async (argv, { client, terminal }) => {
    const timeOf = (flag: 'since' | 'until') => argv[flag] && parseTimeFlag(argv[flag], flag).toISOString();
    const result = await client.networkUsage({ group_by: argv.by, since: timeOf('since'), until: timeOf('until') });
    const lastDay = new Date(Date.parse(result.until) - 1).toISOString().slice(0, 10);
    terminal.result(result, [
      `Usage from ${result.since.slice(0, 10)} to ${lastDay} (UTC)`,
      ...table(
        [argv.by.toUpperCase(), 'PROOFS', 'FAILED ATTEMPTS', 'PROVING TIME', argv.by === 'circuit' ? '' : 'CONNECTED'],
        result.rows.map(({ name, proofs, failed_attempts, proving_seconds, connected_seconds }) => [
          name,
          proofs,
          failed_attempts,
          formatMs(1_000 * proving_seconds),
          connected_seconds === undefined ? '' : formatMs(1_000 * connected_seconds),
        ]),
      ),
    ]);
  },
);
