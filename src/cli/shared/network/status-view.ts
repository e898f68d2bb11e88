/** Formats the text of `zkraft status`, which fits a terminal of 80 columns. */
import type {
  ClusterStatus,
  ClusterWorker,
  GatewayHealth,
  Identity,
  Pool,
  Problem,
  Statistics,
  Usage,
} from '../../../client/index.ts';
import { formatBytes, formatMs, plural, TUNING_NOTES } from '../../../common/index.ts';
import { table, wrapText } from '../../framework/terminal.ts';

/** The JSON result of the command. A part is absent if the API key lacks the scope for it, or if it cannot be read. */
export interface NetworkStatus extends Pick<GatewayHealth, 'can_prove' | 'problems'> {
  readonly identity?: Identity;
  /** The period that `statistics` covers. */
  readonly window: '15m' | '1h' | '6h' | '24h';
  /** Whether `statistics` counts the tasks of all owners, or only the caller's. */
  readonly covers_all_owners?: boolean;
  readonly statistics?: Statistics | undefined;
  readonly usage?: Usage | undefined;
  readonly cluster?: ClusterStatus | undefined;
}

const COLUMNS = 80;
const LABEL_COLUMNS = 11;
const NAME_CHARS_MAX = 30;
const WORKERS_SHOWN_MAX = 40;
const ENDED_SHOWN_MAX = 5;
const HOUR_MS = 3_600_000;
const SEVERITY_LABELS = { error: 'Error', warning: 'Warning', note: 'Note' };

/** Formats the status. `withDays` adds a table of the usage on each day. */
export function statusLines(status: NetworkStatus, { withDays }: { readonly withDays: boolean }): string[] {
  const { identity, statistics, usage, cluster } = status;
  const diagnosis = [
    status.can_prove === null
      ? 'The state of the network is unknown.'
      : `The network ${status.can_prove ? 'can' : 'cannot'} prove.`,
    ...status.problems.flatMap(problemLines),
  ];
  if (identity === undefined) return diagnosis;
  return [
    ...diagnosis,
    '',
    ...fact('Owner', `${identity.owner} (${identity.scopes.join(', ')})`),
    ...(statistics === undefined
      ? ['The queue and the usage require the read scope.']
      : statisticsLines(statistics, status)),
    ...(cluster === undefined || cluster.is_stale ? [] : fact('Capacity', capacityText(cluster))),
    ...(usage === undefined ? [] : usageLines(usage)),
    ...(usage !== undefined && withDays ? ['', ...dayLines(usage)] : []),
    ...(cluster === undefined || cluster.is_stale ? [] : clusterLines(cluster)),
  ];
}

/** Formats a label and a wrapped text. */
export const fact = (label: string, text: string): string[] =>
  wrapText(text, COLUMNS - LABEL_COLUMNS).map((line, i) => (i === 0 ? label : '').padEnd(LABEL_COLUMNS) + line);

/** A command has a line of its own and is never wrapped, so that it can be copied. */
export const remedyLines = (remedy: string, command: string | null | undefined): string[] => [
  ...fact('Remedy', remedy),
  ...(command ? [`${' '.repeat(LABEL_COLUMNS + 2)}${command}`] : []),
];

const problemLines = ({ severity, summary, detail = '', remedy, command }: Problem): string[] => [
  '',
  ...fact(SEVERITY_LABELS[severity] ?? 'Warning', `${summary}. ${detail}`.trim()),
  ...remedyLines(remedy, command),
];

function statisticsLines({ total, points, step_seconds, queue }: Statistics, status: NetworkStatus): string[] {
  const latencies = (['p50', 'p95', 'p99', 'max'] as const).map(
    (name) => `${name} ${formatMs(total[`latency_${name}_ms`] ?? 0)}`,
  );
  // The last step is still in progress, so take the rate from the one before it.
  const rate = Number(((points.at(-2)?.completed ?? 0) / step_seconds).toPrecision(3));
  const whose = status.covers_all_owners ? 'all owners' : 'your tasks';
  return [
    ...fact(
      'Queue',
      queue !== null
        ? `${queue.pending} pending, ${queue.running} assigned (${whose})`
        : 'unknown, because no leader has reported it recently',
    ),
    ...fact(
      `Last ${status.window}`,
      `${total.completed} completed, ${total.failed} failed, ${total.cancelled} cancelled; recently ${rate} proofs/s`,
    ),
    ...(total.completed === 0 ? [] : fact('Latency', latencies.join(', '))),
  ];
}

/** Returns the listed workers that have not ended, and the number of all such workers. */
const presentWorkers = ({ workers, worker_count, ended_count }: ClusterStatus) => ({
  workers: workers.filter(({ ended_at }) => ended_at === null),
  count: worker_count - ended_count,
});

/** Counts only the slots of workers that can receive tasks. */
function capacityText(cluster: ClusterStatus): string {
  const { workers, count } = presentWorkers(cluster);
  const available = workers.filter((worker) => worker.state === 'active' && worker.unschedulable_reason === null);
  const sum = (field: 'used' | 'slots'): number => available.reduce((n, worker) => n + worker[field], 0);
  const counted = count > workers.length ? `the first ${workers.length}` : workers.length;
  const slots = `${sum('used')} of ${plural(sum('slots'), 'slot')}`;
  return `${slots} in use; workers available: ${available.length} of ${counted}`;
}

function usageLines(usage: Usage): string[] {
  const limit = (count: number | null): string => String(count ?? 'unlimited');
  const outcomes = `${plural(usage.proofs, 'proof')}, ${usage.failed} failed, ${usage.cancelled} cancelled`;
  const time = formatMs(1_000 * usage.proving_seconds);
  const storage = [
    `${formatBytes(usage.task_bytes)} of tasks`,
    `${formatBytes(usage.log_bytes)} of logs`,
    `${formatBytes(usage.tree_bytes)} of trees`,
    `${formatBytes(usage.file_bytes)} of circuit files`,
  ];
  const quotas = [
    ...(usage.dedicated_workers ? ['dedicated workers'] : []),
    `weight ${usage.weight}`,
    `pending proofs: ${limit(usage.pending_proofs_max)}`,
    `proofs per day: ${limit(usage.daily_proofs_max)}`,
    `storage: ${formatBytes(usage.storage_bytes_max)}`,
  ];
  return [
    ...fact('Usage', `${outcomes}, ${time} of proving (${usage.from} to ${usage.to})`),
    ...fact('Storage', storage.join(', ')),
    ...fact('Quotas', quotas.join('; ')),
  ];
}

const dayLines = ({ days }: Usage): string[] =>
  table(
    ['DAY (UTC)', 'PROOFS', 'FAILED', 'CANCELLED', 'PROVING TIME'],
    days.map(({ day, proofs, failed, cancelled, proving_seconds }) => [
      day,
      `${proofs}`,
      `${failed}`,
      `${cancelled}`,
      formatMs(1_000 * proving_seconds),
    ]),
  );

export const poolLines = (pools: readonly Pool[]): string[] =>
  table(
    ['POOL', 'WORKERS', 'SLOTS', 'PENDING', 'WANTED'],
    pools.map(({ name, workers, used, slots, pending, workers_wanted }) => [
      name,
      workers,
      `${used}/${slots}`,
      pending,
      workers_wanted,
    ]),
  );

function clusterLines(cluster: ClusterStatus): string[] {
  const { members, pools = [], failures_tolerated: tolerated } = cluster;
  const { workers, count } = presentWorkers(cluster);
  const shown = workers.slice(0, WORKERS_SHOWN_MAX);
  return [
    '',
    ...table(
      ['COORDINATOR', 'ROLE', 'STATE', 'LAG', 'RELEASE'],
      members.map(({ name, role, is_leader, is_active, is_disk_full, lag_entries, software_version }) => [
        name,
        is_leader ? 'leader' : role.replace(/^voter$/, 'follower'),
        is_disk_full ? 'disk full' : is_active ? 'active' : 'unreachable',
        is_active ? String(lag_entries) : '-',
        software_version ?? '',
      ]),
    ),
    `Coordinators that can still be lost: ${tolerated}.`,
    '',
    ...(pools.length > 0 ? [...poolLines(pools), ''] : []),
    ...table(
      ['WORKER', 'STATE', 'SLOTS', 'LAST MINUTE', 'PER PROOF'],
      shown.map((worker) => [
        shorten(worker.worker_id),
        worker.state,
        `${worker.used}/${worker.slots}`,
        String(worker.proofs_last_minute),
        worker.speed === null ? '' : formatMs(worker.speed.ms_per_proof),
      ]),
    ),
    ...(count > shown.length ? [`${count - shown.length} more; run zkraft admin workers ls.`] : []),
    ...releaseLines(workers, members.find((member) => member.is_leader)?.software_version),
    ...reasonLines(workers),
    ...fleetNoteLines(workers),
    ...returnedLines(cluster),
    ...endedLines(cluster),
  ];
}

/** Lists the workers that ended in the last hour and have returned, beginning with those that died most often. */
function returnedLines({ workers, updated_at }: ClusterStatus): string[] {
  const returned = workers
    .flatMap(({ worker_id, last_end, recent_deaths = 0 }) =>
      last_end ? { worker_id, recent_deaths, ...last_end } : [],
    )
    .filter(({ ended_at }) => Date.parse(updated_at ?? '') - Date.parse(ended_at) < HOUR_MS)
    .sort((a, b) => b.recent_deaths - a.recent_deaths || b.ended_at.localeCompare(a.ended_at));
  const shown = returned.slice(0, ENDED_SHOWN_MAX);
  if (shown.length === 0) return [];
  return [
    '',
    ...table(
      ['RETURNED WORKER', 'LAST END', 'AT', 'DEATHS (1H)'],
      shown.map(({ worker_id, state, ended_at, recent_deaths }) => [
        shorten(worker_id),
        state,
        ended_at,
        String(recent_deaths),
      ]),
    ),
    ...(returned.length > shown.length ? [`${returned.length - shown.length} more; run zkraft admin workers ls.`] : []),
  ];
}

function endedLines({ workers, ended_count }: ClusterStatus): string[] {
  const shown = workers.filter(({ ended_at }) => ended_at !== null).slice(0, ENDED_SHOWN_MAX);
  if (shown.length === 0) return [];
  return [
    '',
    ...table(
      ['ENDED WORKER', 'STATE', 'AT', 'RETRIED'],
      shown.map(({ worker_id, liveness, ended_at, tasks_retried }) => [
        shorten(worker_id),
        liveness,
        ended_at ?? '',
        String(tasks_retried),
      ]),
    ),
    ...(ended_count > shown.length ? [`${ended_count - shown.length} more; run zkraft admin workers ls --all.`] : []),
  ];
}

/** Counts the workers of each release. Returns no lines if all run the leader's release. */
function releaseLines(workers: readonly ClusterWorker[], leaderVersion: string | null | undefined): string[] {
  const versions = workers.flatMap((worker) => worker.software_version || []).sort();
  if (!leaderVersion || versions.every((version) => version === leaderVersion)) return [];
  const counts = [...new Set(versions)].map((one) => `${one} (${versions.filter((other) => other === one).length})`);
  return wrapText(`Releases of the workers: ${counts.slice(0, WORKERS_SHOWN_MAX).join(', ')}.`, COLUMNS);
}

/** Says why workers have no tasks. Each reason appears once, because a fleet usually shares it. */
function reasonLines(workers: readonly ClusterWorker[]): string[] {
  const byReason = new Map<string, { readonly first: string; others: number }>();
  for (const { worker_id, reason } of workers) {
    if (reason === null) continue;
    const known = byReason.get(reason);
    if (known) known.others += 1;
    else byReason.set(reason, { first: worker_id, others: 0 });
  }
  const lines = [...byReason]
    .slice(0, WORKERS_SHOWN_MAX)
    .flatMap(([reason, { first, others }]) => wrapText(`${nameWorkers(first, others)}: ${reason}`, COLUMNS));
  return lines.length === 0 ? [] : ['', ...lines, 'For details, run zkraft admin workers show WORKER.'];
}

/** Gives each tuning note once, however many workers have it. */
export function fleetNoteLines(workers: readonly ClusterWorker[]): string[] {
  const lines = Object.entries(TUNING_NOTES).flatMap(([code, { reason, remedy }]) => {
    const [first, ...others] = workers.filter(({ notes }) => notes.includes(code));
    return first ? fact('Note', `${nameWorkers(first.worker_id, others.length)}: ${reason} ${remedy}`) : [];
  });
  return lines.length === 0 ? [] : ['', ...lines];
}

const nameWorkers = (firstId: string, others: number): string =>
  `${shorten(firstId)}${others > 0 ? ` and ${plural(others, 'other')}` : ''}`;

/** Shortens a long worker ID in the middle, because generated IDs differ at the end. `withWorkerId` accepts the result. */
const shorten = (name: string): string =>
  name.length <= NAME_CHARS_MAX ? name : `${name.slice(0, NAME_CHARS_MAX - 13)}...${name.slice(-10)}`;
