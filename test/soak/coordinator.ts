/** Starts, measures and stops the soak test's coordinator process. */
import { type ChildProcess, spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { withTimeout } from '../../src/common/index.ts';

/** Resource usage of the process. `collected` is present only if garbage collection was requested. */
export interface Measurement {
  /** Cumulative CPU time of all threads, read before any forced garbage collection. */
  readonly cpuMs: number;
  /** Resident set size, read before any forced garbage collection. */
  readonly rssBytes: number;
  /** Cumulative number of index scans that ready-task queries requested: one for each owner and priority. */
  readonly readyScans: number;
  readonly collected: Collected | undefined;
}

export interface Collected {
  readonly rssBytes: number;
  readonly heapBytes: number;
  readonly externalBytes: number;
  /** Size of a snapshot of the current state. */
  readonly snapshotBytes: number;
  /** Size of the largest snapshot since the previous sample. Snapshots that the Raft log took also count. */
  readonly snapshotBytesMax: number;
  readonly outbox: number;
  readonly appliedIndex: number;
  readonly snapshotIndex: number;
  /**
   * Cumulative CPU time, read after the garbage collection and snapshot so that their cost is not charged to later
   * tasks.
   */
  readonly cpuMs: number;
}

export type ToCoordinator =
  | { readonly kind: 'measure'; readonly id: number; readonly collect: boolean }
  | { readonly kind: 'stop' };

export type FromCoordinator =
  | { readonly kind: 'ready'; readonly port: number }
  | { readonly kind: 'measured'; readonly id: number; readonly measurement: Measurement };

const READY_MS = 60_000;
const RESPONSE_MS = 30_000;
const STOP_MS = 15_000;
const LOG_CHARS_MAX = 20_000;

export interface CoordinatorProcess {
  readonly port: number;
  measure(collect?: boolean): Promise<Measurement & { readonly collected: undefined }>;
  measure(collect: true): Promise<Measurement & { readonly collected: Collected }>;
  /** Returns the tail of the process's stderr, which contains its warnings and errors. */
  log(): string;
  stop(): Promise<void>;
}

/**
 * Flag that starts V8's young generation at full size. Without it, the young generation grows at an unpredictable time,
 * which would look like a memory leak.
 */
const FULL_YOUNG_GENERATION = '--min-semi-space-size=16';

/** Starts the process. `nodeFlags` are extra Node.js options, such as `--cpu-prof`. */
export async function startCoordinatorProcess(
  options: { connectionString: string; logDir: string },
  nodeFlags: readonly string[] = [],
): Promise<CoordinatorProcess> {
  const script = fileURLToPath(new URL('./coordinator-process.js', import.meta.url));
  const args = ['--expose-gc', FULL_YOUNG_GENERATION, ...nodeFlags, script, JSON.stringify(options)];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'inherit', 'pipe', 'ipc'] });
  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = `${stderr}${text}`.slice(-LOG_CHARS_MAX);
  });
  const waiting = new Map<number, (measurement: Measurement) => void>();
  const ready = new Promise<number>((resolve) => {
    child.on('message', (message: FromCoordinator) => {
      if (message.kind === 'ready') return resolve(message.port);
      waiting.get(message.id)?.(message.measurement);
      waiting.delete(message.id);
    });
  });
  const exited = new Promise<never>((_, reject) => {
    child.once('error', reject);
    child.once('exit', (code, signal) => reject(new Error(`the coordinator exited (${signal ?? code}): ${stderr}`)));
  });
  // `exited` also rejects after a normal stop, which must not cause an unhandled rejection.
  exited.catch(() => {});
  let calls = 0;
  const measure = async (collect = false): Promise<Measurement> => {
    calls += 1;
    const id = calls;
    const response = new Promise<Measurement>((resolve) => waiting.set(id, resolve));
    send(child, { kind: 'measure', id, collect });
    return await within(Promise.race([response, exited]), RESPONSE_MS, 'the coordinator did not respond');
  };
  try {
    const port = await within(Promise.race([ready, exited]), READY_MS, 'the coordinator did not start');
    return {
      port,
      measure: measure as CoordinatorProcess['measure'],
      log: () => stderr,
      stop: () => stop(child, exited),
    };
  } catch (error) {
    child.kill('SIGKILL');
    throw error;
  }
}

const send = (child: ChildProcess, message: ToCoordinator): void => {
  if (child.connected) child.send(message);
};

async function stop(child: ChildProcess, exited: Promise<never>): Promise<void> {
  const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS);
  send(child, { kind: 'stop' });
  if (child.exitCode !== null || child.signalCode !== null) return clearTimeout(timer);
  await exited.catch(() => {});
  clearTimeout(timer);
}

const within = <T>(promise: Promise<T>, ms: number, otherwise: string): Promise<T> =>
  withTimeout(promise, ms, () => new Error(`${otherwise} within ${ms} ms`));
