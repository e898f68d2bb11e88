/** `zkraft admin pools`: lists and removes the pools of workers, through a gateway. */
import { ZkraftError } from '../../../common/index.ts';
import { parentCommand } from '../../framework/command.ts';
import { argument } from '../../framework/options.ts';
import { gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { poolLines } from '../../shared/network/status-view.ts';

const ls = gatewayCommand(
  'ls',
  'List the pools with their workers and pending tasks',
  (yargs) => gatewayFlags(yargs).example('$0 admin pools ls', 'See which pool needs more workers'),
  async (_argv, { client, terminal }) => {
    const { pools, is_stale: isStale } = await client.clusterStatus();
    if (isStale)
      throw new ZkraftError('no_leader', 'no leader has described the pools recently', { remedy: 'run zkraft status' });
    terminal.result({ success: true, pools }, poolLines(pools));
    if (pools.length === 0) terminal.note('To create a pool, run zkraft admin workers invite --pool NAME');
  },
);

const rm = gatewayCommand(
  'rm <name>',
  'Remove a pool that has no invitation, worker or unfinished task',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('name', argument('Name of the pool'))
      .example('$0 admin pools rm spot', 'Refuse later tasks for it'),
  async ({ name }, { client, terminal }) => {
    await client.removePool(name);
    terminal.result({ success: true, pool: name }, [
      `Removed pool ${name}. Tasks that name it, or whose circuit does, are now refused.`,
    ]);
  },
);

export const pools = parentCommand(
  'pools',
  'List and remove the pools of workers',
  [ls, rm],
  ['$0 admin pools ls', 'List the pools'],
);
