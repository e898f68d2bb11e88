/**
 * Inspects and stops a local cluster from another process, using the `cluster.json` file that the cluster's supervisor
 * writes.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  describeExit,
  describeHolder,
  formatMs,
  isInThisNamespace,
  isProcessAlive,
  lockHolder,
  plural,
  replaceFileSync,
  type ServiceExit,
  tryReadFile,
  ZkraftError,
} from '../../common/index.ts';
import { type NetworkRecord, postgresDir, RECORD_FILES } from '../local-network.ts';
import { LOCK_FILE } from '../postgres/layout.ts';
import type { ProcessKind } from './plan.ts';

export interface ClusterRecord extends NetworkRecord {
  readonly processes: readonly RecordedProcess[];
}

export interface RecordedProcess {
  readonly name: string;
  readonly kind: ProcessKind;
  readonly url: string;
  readonly logFile: string;
  readonly settingsFile: string;
  /** Process ID, or undefined if the process was not running when the record was written. */
  readonly pid?: number;
  /** The error with which the process last exited, unless it has started since. */
  readonly exit?: ServiceExit | undefined;
}

const recordPath = (dir: string): string => join(dir, RECORD_FILES.cluster);

/** Replaces cluster.json atomically. The file has mode 0600 because it contains secrets. */
export function writeRecord(dir: string, record: ClusterRecord): void {
  replaceFileSync(recordPath(dir), `${JSON.stringify(record, null, 2)}\n`);
}

export function removeRecord(dir: string): void {
  rmSync(recordPath(dir), { force: true });
}

/**
 * Reads cluster.json, even if the cluster is no longer running. Returns undefined if the file does not exist; throws
 * `config_invalid` if it cannot be read or parsed.
 */
export function readClusterRecord(dir: string): ClusterRecord | undefined {
  try {
    return JSON.parse(readFileSync(recordPath(dir), 'utf8')) as ClusterRecord;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw new ZkraftError('config_invalid', `cannot read ${recordPath(dir)} (${(error as Error).message})`, {
      field: 'dir',
      remedy: 'remove the file',
    });
  }
}

/**
 * Returns whether the supervisor that wrote `record` is running, which it shows by holding the database's lock. Rejects
 * with `network_not_found` if the holder is in another container, where the recorded PIDs and addresses mean something else.
 */
async function isSupervisorRunning(dir: string, record: ClusterRecord): Promise<boolean> {
  const holder = await lockHolder(postgresDir(dir), LOCK_FILE);
  if (holder?.isLocal === false) {
    throw new ZkraftError('network_not_found', `the cluster in ${dir} is run by ${describeHolder(holder)}`, {
      field: 'dir',
      remedy: 'run this command there',
    });
  }
  return holder?.pid === record.pid;
}

/**
 * Returns the PIDs of recorded services that are still running. A PID may have been reused, or recorded in another
 * container, so a process counts only if it is in this PID namespace and its command line names the service's settings
 * file. The result is therefore empty on systems without /proc.
 */
function orphansOf(record: ClusterRecord): number[] {
  return record.processes.flatMap(({ pid, settingsFile }) =>
    pid !== undefined && isInThisNamespace(pid) && commandLineOf(pid).includes(settingsFile) ? [pid] : [],
  );
}

/** Returns a process's NUL-separated command line, or an empty string if /proc does not provide it. */
const commandLineOf = (pid: number): string => tryReadFile(`/proc/${pid}/cmdline`) ?? '';

export interface ProcessStatus extends RecordedProcess {
  /** Result of the /health request. `unavailable` means that there was no valid response. */
  readonly health: 'ok' | 'unhealthy' | 'unavailable';
  /** Short human-readable description of the current activity. */
  readonly activity: string;
  readonly problems: readonly string[];
  readonly isLeader: boolean;
}

export interface ClusterStatus {
  readonly gatewayUrl: string;
  /** Name of the coordinator that reports itself as leader. */
  readonly leader: string | undefined;
  readonly processes: readonly ProcessStatus[];
}

const RESPONSE_TIMEOUT_MS = 3_000;

/**
 * Returns the Raft state that each coordinator reports. The result is `Waiting` for a follower that knows no leader,
 * and undefined for a coordinator that does not respond.
 */
export async function raftStates(urls: readonly string[]): Promise<(string | undefined)[]> {
  return (await Promise.all(urls.map(fetchHealth))).map((health) => {
    const { state, leader_address } = (health?.body.raft ?? {}) as { state?: string; leader_address?: string };
    // A node that has not joined the cluster yet also reports `Follower`.
    return state === 'Follower' && leader_address === '' ? 'Waiting' : state;
  });
}

type Fields = Readonly<Record<string, unknown>>;

/** Returns undefined if there is no valid response. */
function fetchHealth(url: string): Promise<{ ok: boolean; body: Fields } | undefined> {
  // Unlike `AbortSignal.timeout`, this timer keeps the process alive. If another program has the port and closes the
  // connection at once, `fetch` can stay pending without any open handle.
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), RESPONSE_TIMEOUT_MS);
  return fetch(`${url}/health`, { signal: timeout.signal })
    .then(async (response) => ({ ok: response.ok, body: (await response.json()) as Fields }))
    .catch(() => undefined)
    .finally(() => clearTimeout(timer));
}

/**
 * Queries /health of every process in the cluster. Rejects with `network_not_found` if the supervisor is not running.
 */
export async function clusterStatus(dir: string): Promise<ClusterStatus> {
  const record = readClusterRecord(dir);
  if (record === undefined || !(await isSupervisorRunning(dir, record))) {
    throw new ZkraftError('network_not_found', `no cluster is running in ${dir}`, {
      field: 'dir',
      remedy: 'start one with zkraft cluster up',
    });
  }
  const processes = await Promise.all(record.processes.map(fetchStatus));
  return { gatewayUrl: record.gatewayUrl, leader: processes.find(({ isLeader }) => isLeader)?.name, processes };
}

async function fetchStatus(process: RecordedProcess): Promise<ProcessStatus> {
  const { ok, body } = (await fetchHealth(process.url)) ?? {};
  const problems = ((body?.problems ?? []) as Fields[]).map((problem) =>
    String(problem.message ?? problem.code ?? problem),
  );
  return {
    ...process,
    health: body ? (ok ? 'ok' : 'unhealthy') : 'unavailable',
    activity: body ? describeActivity(process.kind, body) : '',
    problems: process.exit ? [describeExit('It', process.exit)] : problems,
    isLeader: (body?.raft as Fields | undefined)?.is_leader === true,
  };
}

function describeActivity(kind: RecordedProcess['kind'], body: Fields): string {
  if (kind === 'coordinator') {
    const raft = (body.raft ?? {}) as Fields;
    const workers = (body.workers ?? {}) as Fields;
    const capacity = (body.capacity ?? {}) as Fields;
    const leases = raft.is_leader === true ? `, ${capacity.used} of ${capacity.total} slots in use` : '';
    const workerCount = plural(Number(workers.total), 'worker');
    return `${raft.state}, term ${raft.term}, applied ${raft.applied_index}, ${workerCount}${leases}`;
  }
  if (kind === 'worker')
    return `${body.state}, ${body.running} of ${body.slots} slots in use, coordinator ${body.coordinator ?? 'none'}`;
  return '';
}

/** Time allowed for the whole cluster to stop. */
const STOP_MS_MAX = 90_000;
/** Time after which a service without a supervisor gets a second signal, because a worker could drain for minutes. */
const ORPHAN_DRAIN_MS = 20_000;
const POLL_INTERVAL_MS = 50;

/**
 * Stops a cluster, even if its supervisor was killed, and returns the number of services stopped. Rejects with
 * `network_not_found` or `request_timeout`.
 */
export async function stopCluster(dir: string): Promise<number> {
  const record = readClusterRecord(dir);
  const deadlineMs = performance.now() + STOP_MS_MAX;
  let count = 0;
  if (record !== undefined && (await isSupervisorRunning(dir, record))) {
    count = record.processes.filter(({ pid }) => pid !== undefined).length;
    await stopAll([record.pid], deadlineMs);
  }
  // Stop any processes that outlived the supervisor.
  const last = readClusterRecord(dir) ?? record;
  const orphans = last === undefined ? [] : orphansOf(last);
  await stopAll(orphans, performance.now() + ORPHAN_DRAIN_MS).catch(() =>
    stopAll(orphans.filter(isProcessAlive), deadlineMs),
  );
  if (count + orphans.length === 0) {
    throw new ZkraftError('network_not_found', `no cluster is running in ${dir}`, { field: 'dir' });
  }
  removeRecord(dir);
  return Math.max(count, orphans.length);
}

/**
 * Kills a coordinator that has started and whose Raft directory has since been moved aside, so that its supervisor starts
 * it with an empty one. It would otherwise keep using the old files, and could not join again.
 */
export function restartIfLogMoved(dir: string, name: string): void {
  const record = readClusterRecord(dir);
  if (record === undefined || existsSync(join(dir, name, 'raft'))) return;
  const processes = record.processes.filter((one) => one.name === name && one.exit === undefined);
  for (const pid of orphansOf({ ...record, processes })) terminate(pid, 'SIGKILL');
}

/** Kills the services that outlived their supervisor. They cannot stop gracefully, because their database is gone. */
export async function killOrphans(record: ClusterRecord): Promise<void> {
  await stopAll(orphansOf(record), performance.now() + STOP_MS_MAX, 'SIGKILL');
}

async function stopAll(pids: readonly number[], deadlineMs: number, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
  for (const pid of pids) terminate(pid, signal);
  while (pids.some(isProcessAlive)) {
    if (performance.now() > deadlineMs) {
      throw new ZkraftError(
        'request_timeout',
        `process ${pids.find(isProcessAlive)} did not stop within ${formatMs(STOP_MS_MAX)} after ${signal}`,
        { remedy: 'stop it manually' },
      );
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

function terminate(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ESRCH') return;
    throw new ZkraftError('cluster_failed', `cannot stop process ${pid}: ${(error as Error).message}`);
  }
}
