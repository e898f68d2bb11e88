/** `zkraft status`: shows what the console's overview shows, through a gateway. */
import type { ClusterStatus, Statistics } from '../../client/index.ts';
import { gatewayCommand, gatewayFlags } from '../gateway-calls.ts';
import { table } from '../terminal.ts';

export const status = gatewayCommand(
  'status',
  'Show your identity, your statistics and the state of the cluster',
  (yargs) =>
    gatewayFlags(yargs)
      .option('window', {
        choices: ['15m', '1h', '6h', '24h'] as const,
        default: '15m' as const,
        describe: 'Period that the statistics cover',
      })
      .option('network', { type: 'boolean', default: false, describe: 'Cover all owners (requires the admin scope)' })
      .example('$0 status --window 24h --json', 'Print the time series of the last day as JSON'),
  async ({ window, network }, { client, terminal, signal }) => {
    const identity = await client.identity({ signal });
    const statistics = await client.statistics({ window, network, signal });
    const cluster = identity.is_admin ? await client.clusterStatus({ signal }) : undefined;
    terminal.result({ success: true, identity, statistics, cluster }, [
      ...table(undefined, [
        ['owner', `${identity.owner} (${identity.scopes.join(', ')})`],
        ...statisticsRows(statistics, window),
      ]),
      ...(cluster === undefined ? [] : clusterLines(cluster)),
    ]);
  },
);

function statisticsRows({ points, queue }: Statistics, window: string): string[][] {
  const sum = (value: (point: Statistics['points'][number]) => number) => points.reduce((n, p) => n + value(p), 0);
  const completed = sum((point) => point.completed);
  const meanMs = Math.round(sum((point) => point.completed * (point.latency_mean_ms ?? 0)) / completed);
  const maxMs = Math.max(...points.map((point) => point.latency_max_ms ?? 0));
  return [
    [`last ${window}`, `${completed} completed, ${sum((p) => p.failed)} failed, ${sum((p) => p.cancelled)} cancelled`],
    ...(completed === 0 ? [] : [['latency', `mean ${meanMs} ms, maximum ${maxMs} ms`]]),
    ['queue', queue === null ? 'unknown' : `${queue.pending} pending, ${queue.running} running`],
  ];
}

function clusterLines({
  is_stale: isStale,
  updated_at: updatedAt,
  members,
  workers,
  worker_count: workerCount,
}: ClusterStatus): string[] {
  return [
    ...(isStale ? ['', `No leader has published a status${updatedAt === null ? '' : ` since ${updatedAt}`}.`] : []),
    '',
    ...table(
      ['COORDINATOR', 'ROLE', 'STATE', 'LAG'],
      members.map(({ name, role, is_leader: isLeader, is_active: isActive, lag_entries: lagEntries }) => [
        name,
        isLeader ? 'leader' : role.replace(/^voter$/, 'follower'),
        isActive ? 'active' : 'unreachable',
        String(lagEntries),
      ]),
    ),
    '',
    ...table(
      ['WORKER', 'STATE', 'LOAD', 'BACKENDS', 'PROOFS/MIN', 'SPEED', 'UNSCHEDULABLE REASON'],
      workers.map((worker) => [
        worker.worker_id,
        worker.liveness,
        `${worker.used}/${worker.slots}`,
        worker.backends.join(','),
        String(worker.proofs_last_minute),
        worker.speed === null ? '' : `${worker.speed.ms_per_proof} ms (${worker.speed.circuit_id})`,
        worker.unschedulable_reason ?? '',
      ]),
    ),
    ...(workerCount > workers.length ? [`${workerCount - workers.length} more; run zkraft admin workers ls.`] : []),
  ];
}
