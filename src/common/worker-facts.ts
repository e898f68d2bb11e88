/** The facts about a worker that its own host, the leader and the console all show, and their wording. */
import { formatBytes } from './core/units.ts';

/** Why a worker receives no tasks, and what to do about it. Each field is null if it does not apply. */
export interface WorkerAdvice {
  readonly reason: string | null;
  readonly remedy: string | null;
  /** A command line that belongs to the remedy. */
  readonly command: string | null;
}

/** What a worker measures about itself. The totals count from the start of the worker. */
export interface WorkerFigures {
  readonly threads: number;
  readonly busy_threads: number;
  readonly memory_used_bytes: number;
  readonly proofs_completed: number;
  readonly proofs_failed: number;
  readonly proofs_per_minute: number;
  readonly uptime_seconds: number;
  /** The kernel tier that computes the proofs. Absent if the backend has its own arithmetic. */
  readonly kernel?: string;
  /** The CPUs that the worker's affinity and quota allow, rounded up. */
  readonly cpus: number;
  /** The CPU time that the worker got, as a percentage of what it needed: the lowest measurement of the last minute. */
  readonly cpu_percent?: number;
  readonly notes: TuningNote[];
}

/** The ways in which a worker that has no fault could prove faster. src/worker/health/tuning.ts decides which apply. */
export const TUNING_NOTES = {
  excess_threads: {
    label: 'more threads than CPUs',
    reason: 'The worker has more threads than CPUs, so each proof takes longer.',
    remedy: 'Restart it without --threads and the setting worker.concurrency, or allow it more CPUs.',
  },
  short_of_cpu: {
    label: 'short of CPU',
    reason: 'The worker is short of CPU: its threads often wait for their turn.',
    remedy: 'Stop or move the other busy programs on its host, or raise its CPU quota.',
  },
  memory_near_offer: {
    label: 'memory near its offer',
    reason: "The worker's tasks need most of the memory that it offers, which can leave threads idle.",
    remedy:
      'Restart it without --worker-memory-mb and the setting worker.memory_mb. If it has neither, give its host or container more memory.',
  },
  unused_native: {
    label: 'native kernels unused',
    reason: 'The worker does not use the native kernels, with which its CPU would prove faster.',
    remedy: 'Restart it with --zkp-kernel native, or with ZKRAFT_KERNEL=native.',
  },
};
export type TuningNote = keyof typeof TUNING_NOTES;
export const TUNING_NOTE_CODES = Object.keys(TUNING_NOTES) as TuningNote[];

/** Returns each known code once. A worker or a leader of a later release may send others. */
export const knownNotes = (codes: readonly string[]): TuningNote[] =>
  TUNING_NOTE_CODES.filter((code) => codes.includes(code));

export const describeNotes = (codes: readonly string[]) => knownNotes(codes).map((code) => TUNING_NOTES[code]);

/** The body of a worker's `GET /health`. */
export interface WorkerHealth extends WorkerAdvice, WorkerFigures {
  /** The state in which the leader sees the worker, or `starting` or `disconnected`. */
  readonly state: string;
  readonly worker_id: string;
  readonly version: string;
  readonly backend: string;
  readonly connected: boolean;
  readonly coordinator: string | null;
  readonly term: number;
  readonly draining: boolean;
  readonly running: number;
  readonly queued: number;
  readonly slots: number;
  readonly memory_bytes: number;
  readonly reports_pending: number;
  /** The part of the uptime in which the worker was running a task, including the loading of its key. */
  readonly busy_seconds: number;
  /** The part of `proofs_completed` that the GPU proved. Present only with the experimental `webgpu` backend. */
  readonly proofs_on_gpu?: number;
  /** The name of the GPU. Present only with the `webgpu` backend. */
  readonly gpu_adapter?: string;
  /** Why the threads prove without the GPU. Present only while they do. */
  readonly gpu_failure?: string;
}

/** Formats the shares of the GPU and the threads in a worker's proofs. Returns undefined without a GPU or a proof. */
export function describeShares({ proofs_completed, proofs_on_gpu }: WorkerHealth): string | undefined {
  if (proofs_on_gpu === undefined || proofs_completed === 0) return undefined;
  const percent = Math.round((100 * proofs_on_gpu) / proofs_completed);
  return `GPU ${percent}%, threads ${100 - percent}%`;
}

/** The states in which a worker receives no tasks. An ejected worker still does if no other worker can take them. */
export const OUT_OF_SERVICE: readonly string[] = [
  'starting',
  'drained',
  'quarantined',
  'incompatible',
  'stopping',
  'disconnected',
  'paused',
];

export const workerAdvice = (reason?: string, remedy?: string, command?: string): WorkerAdvice => ({
  reason: reason || null,
  remedy: remedy || null,
  command: command || null,
});

export const STOPPING_ADVICE = workerAdvice('The worker is shutting down, and only finishes its running tasks.');

/** The problems that a worker can report about its backend. */
export const BACKEND_ADVICE = {
  test_failed: workerAdvice(
    "The worker's backend failed its test proof. The worker starts no task, and stops if the test still fails after its running proofs.",
    "Correct the cause that the worker's log gives. If the worker has stopped, start it again.",
  ),
  gpu_stopped: workerAdvice(
    "The worker's GPU has stopped, so only its CPU threads prove.",
    "If the GPU does not return with later tasks, restart the worker. To test the GPU, run this command on the worker's host:",
    'zkraft info --gpu-test',
  ),
};
export type BackendProblem = keyof typeof BACKEND_ADVICE;

/** Returns the `reason` of a worker that has failed its test proof or lost its GPU, and otherwise undefined. */
export const backendNote = ({ reason }: { readonly reason?: string | null }): string | undefined =>
  Object.values(BACKEND_ADVICE).find((advice) => advice.reason === reason)?.reason ?? undefined;

/** `name` is the worker ID or the identity that is quarantined. */
export const quarantineAdvice = (name: string): WorkerAdvice =>
  workerAdvice(
    'An administrator quarantined the worker, or the leader did after invalid proofs.',
    "Find the cause in the leader's log. Then release the worker, with an admin key:",
    `zkraft admin workers release ${name}`,
  );

export function formatUptime(seconds: number): string {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3_600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** Formats a worker's backends and its kernel tier, such as `wasm (avx2)`. */
export const describeBackend = (backends: readonly string[], kernel: string | undefined): string =>
  `${backends.join(', ')}${kernel ? ` (${kernel})` : ''}`;

const describeCpus = ({ cpus, cpu_percent: percent }: Pick<WorkerFigures, 'cpus' | 'cpu_percent'>): string =>
  percent === undefined ? `${cpus}` : `${cpus}; got ${percent}% of the CPU time that it needed`;

/** Formats a worker's figures by label. `memoryBytes` is the memory that the worker offers. */
export const describeFigures = (figures: Omit<WorkerFigures, 'notes'>, memoryBytes: number) => ({
  CPUs: describeCpus(figures),
  Threads: `${figures.busy_threads} of ${figures.threads} busy`,
  Proofs: `${figures.proofs_completed.toLocaleString('en')} completed, ${figures.proofs_failed.toLocaleString('en')} failed`,
  Rate: `${figures.proofs_per_minute.toLocaleString('en')} proofs/min`,
  Memory: `${formatBytes(figures.memory_used_bytes)} of ${formatBytes(memoryBytes)} for keys and proofs`,
  Uptime: formatUptime(figures.uptime_seconds),
});
