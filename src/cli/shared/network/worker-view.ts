/** Formats a worker for `zkraft worker`, `zkraft status` and `zkraft admin workers show`, within 80 columns. */
import {
  BACKEND_ADVICE,
  describeBackend,
  describeFigures,
  describeNotes,
  describeShares,
  formatBytes,
  plural,
  type WorkerAdvice,
  type WorkerHealth,
} from '../../../common/index.ts';
import { fact, remedyLines } from './status-view.ts';

/** Formats labelled values, without those that are absent or empty. */
export const factLines = (values: Readonly<Record<string, string | null | undefined>>): string[] =>
  Object.entries(values).flatMap(([label, value]) => (value ? fact(label, value) : []));

export const conditionLines = ({
  state,
  reason,
  remedy,
  command,
}: WorkerAdvice & { readonly state: string }): string[] => [
  ...factLines({ State: state, Reason: reason }),
  ...(remedy === null ? [] : remedyLines(remedy, command)),
];

export const noteLines = (notes: readonly string[]): string[] =>
  describeNotes(notes).flatMap(({ reason, remedy }) => fact('Note', `${reason} ${remedy}`));

function gpuFailureLines({ gpu_failure }: WorkerHealth): string[] {
  const { reason, remedy, command } = BACKEND_ADVICE.gpu_stopped;
  if (gpu_failure === undefined) return [];
  return [...fact('Warning', `${reason} Cause: ${gpu_failure}.`), ...remedyLines(remedy as string, command)];
}

/** Formats what a worker says about itself. */
export const healthLines = (health: WorkerHealth): string[] => [
  ...fact('Worker', health.worker_id),
  ...conditionLines(health),
  ...gpuFailureLines(health),
  ...factLines({
    ...describeFigures(health, health.memory_bytes),
    Slots: `${health.running + health.queued} of ${health.slots} in use`,
    Backend: describeBackend([health.backend], health.kernel),
    Adapter: health.gpu_adapter,
    Shares: describeShares(health),
    Version: health.version,
    Leader: health.coordinator,
  }),
  ...noteLines(health.notes),
];

/** Formats what a starting worker will offer the leader. */
export const offerLines = (threads: number, memoryBytes: number): string[] =>
  fact('Offers', `${plural(threads, 'thread')} and ${formatBytes(memoryBytes)} of memory`);

/** Formats what a starting worker knows only after it has created its prover and joined. */
export const identityLines = ({ worker_id, backend, kernel }: WorkerHealth): string[] =>
  factLines({ Worker: worker_id, Backend: describeBackend([backend], kernel) });

/** Formats the lines with which a worker ends on a terminal. The rate covers the whole run, without its idle time. */
export function closingLines(health: WorkerHealth): string[] {
  const { proofs_completed: proofs, busy_seconds: seconds } = health;
  const rate = seconds > 0 ? Number(((60 * proofs) / seconds).toPrecision(3)) : 0;
  const { Proofs, Rate, Uptime } = describeFigures({ ...health, proofs_per_minute: rate }, health.memory_bytes);
  return factLines({ Proofs, Shares: describeShares(health), Rate: rate > 0 ? `${Rate} while working` : null, Uptime });
}

export const eventLines = (text: string, time: Date): string[] => fact(time.toLocaleTimeString('en-GB'), text);

/** Formats a change of state that happened at `time`. */
export const newsLines = ({ state, reason, remedy, command }: WorkerHealth, time: Date): string[] => [
  ...eventLines(reason === null ? state : `${state}: ${reason}`, time),
  ...(remedy === null ? [] : remedyLines(remedy, command)),
];

/** Returns the parts of the live line, the most important first. */
export const statusLineParts = (health: WorkerHealth): string[] => [
  health.state === 'active' && health.reason !== null ? 'active, idle' : health.state,
  ...(health.gpu_failure === undefined ? [] : ['GPU stopped']),
  `${health.busy_threads}/${health.threads} threads busy`,
  plural(health.proofs_completed, 'proof'),
  `${health.proofs_per_minute.toLocaleString('en')}/min`,
  ...[describeShares(health) ?? []].flat(),
  `${health.proofs_failed.toLocaleString('en')} failed`,
  `${formatBytes(health.memory_used_bytes)} reserved`,
];
