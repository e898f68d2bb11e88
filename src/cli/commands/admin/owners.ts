/** `zkraft admin owners`: the usage, weights and quotas of owners, through a gateway. */
import type { Argv } from 'yargs';
import type { OwnerUsage } from '../../../client/index.ts';
import { formatBytes, formatMs } from '../../../common/index.ts';
import { parentCommand } from '../../framework/command.ts';
import { argument, stringOption, usageError } from '../../framework/options.ts';
import { table } from '../../framework/terminal.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';

const PAGE_OWNERS = 100;
const USAGE_COLUMNS = ['PROOFS', 'FAILED', 'CANCELLED', 'PROVING TIME', 'TASKS', 'LOGS', 'TREES', 'FILES'];

const periodFlags = (yargs: Argv<object>) =>
  gatewayFlags(yargs)
    .option('from', stringOption('First UTC day, as YYYY-MM-DD [default: the first day of the month]'))
    .option('to', stringOption('Last UTC day, as YYYY-MM-DD [default: today]'));

const limitText = (limit: number | null) => limit ?? 'default';

const ls = gatewayCommand(
  'ls',
  'List the usage, weight and quotas of all owners',
  periodFlags,
  async ({ from, to }, { client, terminal }) => {
    let page = await client.owners({ from, to, limit: PAGE_OWNERS });
    const period = { from: page.from, to: page.to };
    const all: OwnerUsage[] = [...page.owners];
    while (page.next_cursor !== undefined) {
      page = await client.owners({ ...period, limit: PAGE_OWNERS, cursor: page.next_cursor });
      all.push(...page.owners);
    }
    terminal.result({ success: true, ...period, owners: all }, [
      `Usage from ${period.from} to ${period.to} (UTC)`,
      ...table(
        ['OWNER', 'WEIGHT', 'WORKERS', 'PENDING MAX', 'DAILY MAX', ...USAGE_COLUMNS],
        all.map((owner) => [
          owner.owner,
          owner.weight,
          owner.dedicated_workers ? 'dedicated' : 'shared',
          limitText(owner.pending_proofs_max),
          limitText(owner.daily_proofs_max),
          ...[owner.proofs, owner.failed, owner.cancelled, formatMs(1_000 * owner.proving_seconds)],
          ...[owner.task_bytes, owner.log_bytes, owner.tree_bytes, owner.file_bytes].map(formatBytes),
        ]),
      ),
    ]);
  },
);

const set = gatewayCommand(
  'set <owner>',
  "Change an owner's weight, quotas or use of dedicated workers",
  (yargs) =>
    gatewayFlags(yargs)
      .positional('owner', argument("The name of the owner's API keys"))
      .option('weight', stringOption('Share of proving time relative to other owners, 1 to 1000'))
      .option('pending-proofs-max', stringOption('Limit on pending proofs, or "default" for server.pending_tasks_max'))
      .option('daily-proofs-max', stringOption('Limit on proofs per UTC day, or "default" for server.daily_proofs_max'))
      .option('dedicated-workers', {
        type: 'boolean',
        describe:
          "Send the owner's tasks only to workers whose invitation names it; --no-dedicated-workers reverts this. Needs the access scope",
      })
      .example(
        '$0 admin owners set acme --dedicated-workers',
        "Keep acme's private inputs on the workers invited for it",
      )
      .example(
        '$0 admin owners set acme --weight 3',
        'Give acme three times the proving time of an owner with weight 1',
      ),
  async (argv, { client, terminal }) => {
    const limitFlag = (flag: 'pending-proofs-max' | 'daily-proofs-max') =>
      argv[flag] === 'default' ? null : integerFlag(argv, flag);
    const changes = {
      dedicated_workers: argv['dedicated-workers'],
      weight: integerFlag(argv, 'weight'),
      pending_proofs_max: limitFlag('pending-proofs-max'),
      daily_proofs_max: limitFlag('daily-proofs-max'),
    };
    if (Object.values(changes).every((value) => value === undefined))
      throw usageError(
        'nothing to change; pass --weight, --pending-proofs-max, --daily-proofs-max or --dedicated-workers',
      );
    const caller = await client.identity();
    const settings = await client.updateOwner(argv.owner, changes);
    if (caller.authentication === 'none' && caller.owner !== settings.owner) {
      terminal.warn(
        `this gateway ignores API keys and gives all tasks to the owner ${caller.owner}; set auth.mode to keys so that the settings of ${settings.owner} apply`,
      );
    }
    const parts = [
      ...(settings.dedicated_workers ? ['dedicated workers'] : []),
      `weight ${settings.weight}`,
      `limit on pending proofs: ${limitText(settings.pending_proofs_max)}`,
      `on proofs per day: ${limitText(settings.daily_proofs_max)}`,
    ];
    terminal.result(settings, [`${settings.owner} has ${parts.join('; ')}`]);
  },
);

export const owners = parentCommand(
  'owners',
  'List the usage of owners, and set their weights and quotas',
  [ls, set],
  ['$0 admin owners ls', 'Show what each owner has used this month'],
);
